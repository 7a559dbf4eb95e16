//! Ports for tests that need an address before a listener exists, or after it is closed.

use std::cell::RefCell;
use std::net::SocketAddr;

use tokio::net::TcpSocket;

thread_local! {
    /// Dropped with the thread, and each test has one.
    static RESERVED: RefCell<Vec<TcpSocket>> = const { RefCell::new(Vec::new()) };
}

/// An address on loopback that refuses connections, except while this test listens on it.
///
/// A socket stays bound to it without listening, so the system does not choose the port for another test.
pub(crate) fn reserve() -> SocketAddr {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("a listener may share its port");
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let addr = socket.local_addr().expect("it is bound");
    RESERVED.with_borrow_mut(|reserved| reserved.push(socket));
    addr
}
