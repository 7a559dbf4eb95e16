//! The transport: TCP with length-prefixed frames.
//!
//! No other module depends on the transport, on either side.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::SinkExt;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{ReadHalf, WriteHalf, split};
use tokio::net::TcpStream;
use tokio_io_timeout::TimeoutWriter;
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

use super::{
    HANDSHAKE_FRAME_BYTES_MAX, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, SEALED_FRAME_BYTES_MAX,
    USER_TIMEOUT, WRITE_TIMEOUT,
};

/// Incoming frames.
pub(super) type Reader = FramedRead<ReadHalf<TcpStream>, LengthDelimitedCodec>;
/// Outgoing frames; a write that makes no progress fails after a while.
pub(super) type Writer =
    FramedWrite<Pin<Box<TimeoutWriter<WriteHalf<TcpStream>>>>, LengthDelimitedCodec>;

/// Both directions of a connection, which takes only short frames until [`Wire::allow_large_frames`].
pub(super) struct Wire {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

/// Opens a connection.
pub(super) async fn connect(socket: SocketAddr) -> io::Result<Wire> {
    let stream = TcpStream::connect(socket).await?;
    if stream.local_addr()? == socket {
        // TCP self-connection: nothing listens on the target port, and the system chose that port as the source port.
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(Wire::new(stream))
}

impl Wire {
    /// Wraps a connection that was opened or accepted.
    pub(super) fn new(stream: TcpStream) -> Self {
        let raw = SockRef::from(&stream);
        let keepalive =
            TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
        // Without these it still works, only slower, and a vanished host is noticed later.
        let _ = raw.set_tcp_nodelay(true);
        let _ = raw.set_tcp_user_timeout(Some(USER_TIMEOUT));
        let _ = raw.set_tcp_keepalive(&keepalive);
        let (reader, writer) = split(stream);
        let mut writer = TimeoutWriter::new(writer);
        writer.set_timeout(Some(WRITE_TIMEOUT));
        Self {
            reader: FramedRead::new(reader, frames(HANDSHAKE_FRAME_BYTES_MAX)),
            writer: FramedWrite::new(Box::pin(writer), frames(HANDSHAKE_FRAME_BYTES_MAX)),
        }
    }

    /// Allows long frames, once the other side is known to be a node.
    pub(super) fn allow_large_frames(&mut self) {
        self.reader.decoder_mut().set_max_frame_length(SEALED_FRAME_BYTES_MAX);
        self.writer.encoder_mut().set_max_frame_length(SEALED_FRAME_BYTES_MAX);
    }
}

/// Flushes the buffered frames. Called when no more frames are queued.
pub(super) async fn flush(writer: &mut Writer) -> io::Result<()> {
    SinkExt::<Bytes>::flush(writer).await
}

fn frames(bytes_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(bytes_max).new_codec()
}
