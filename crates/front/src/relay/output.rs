//! Writes to the client: the frames of its server, and the front's own replies.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Relay, RelayEvent};

impl<C: AsyncRead + AsyncWrite + Unpin> Relay<C> {
    /// Sends the front's own replies that are next in request order.
    pub(super) fn send_front_replies(&mut self, cx: &mut Context<'_>) -> Result<bool, RelayEvent> {
        let mut has_replied = false;
        while self.refused_until.is_none()
            && self.replies.is_between_replies()
            && let Some(reply) = self.requests.take_front_reply()
        {
            self.write_client(cx, reply.to_resp(self.session.is_resp3()))?;
            has_replied = true;
        }
        if has_replied {
            self.stop_tracing_if_needed()?;
        }
        Ok(has_replied)
    }

    /// Writes bytes to the client, and buffers the part that cannot be written now.
    pub(super) fn write_client(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Result<(), RelayEvent> {
        let mut rest = bytes;
        self.client_has_to_flush |= !bytes.is_empty();
        while self.to_client.is_empty() && !rest.is_empty() {
            match Pin::new(&mut self.client).poll_write(cx, rest) {
                Poll::Pending => break,
                Poll::Ready(Ok(written @ 1..)) => rest = &rest[written..],
                Poll::Ready(_) => return Err(RelayEvent::Finished),
            }
        }
        self.to_client.extend_from_slice(rest);
        Ok(())
    }

    pub(super) fn write_buffered(&mut self, cx: &mut Context<'_>) -> Result<bool, RelayEvent> {
        match Pin::new(&mut self.client).poll_write(cx, &self.to_client) {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(written @ 1..)) => {
                self.to_client.advance(written);
                if self.to_client.is_empty() {
                    self.to_client = BytesMut::new();
                }
                Ok(true)
            }
            Poll::Ready(_) => Err(RelayEvent::Finished),
        }
    }
}
