//! Connects to a name that stands for several nodes, or for several servers of a store. The host of the first may be gone.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::race::first_success;

/// After this time without an answer, the next address of a name is tried as well.
const HEAD_START: Duration = Duration::from_millis(100);

/// The first connection that is accepted, or the last error. The caller limits the time.
pub(crate) async fn connect_any(sockets: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let connected = first_success(sockets.into_iter().map(TcpStream::connect), HEAD_START).await;
    connected.map_err(|mut errors| errors.pop().unwrap_or(io::ErrorKind::NotFound.into()))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::reserved_port::reserve;

    #[tokio::test]
    async fn addresses_that_are_silent_or_refuse_are_passed_over() {
        let listeners = [0, 8].map(|queue| {
            let socket = TcpSocket::new_v4().expect("a socket");
            socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
            socket.listen(queue).expect("it listens")
        });
        let [silent, open] = listeners.each_ref().map(|it| it.local_addr().expect("it is bound"));
        // One connection fills the queue, and the system throws further attempts away.
        let _waiting = TcpStream::connect(silent).await.expect("there is room for one");
        let stream = connect_any(vec![silent, reserve(), open]).await.expect("the last accepts");
        assert_eq!(stream.peer_addr().ok(), Some(open));
        let error = connect_any(vec![reserve(), reserve()]).await.expect_err("both refuse");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
