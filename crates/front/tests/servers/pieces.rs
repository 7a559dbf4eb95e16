//! Events between two pieces of one frame. The test simulates the server, because a real one does
//! not stop at a chosen byte.

use failover_front::{Front, Route, Settings, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::io::InspectReader;

use crate::rig::PATIENCE;

const SUBSCRIBE: &str = "*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\na\r\n";
const SUBSCRIBED: &str = "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n";
const MESSAGE: &str = "*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$5\r\nhello\r\n";
const PING: &str = "*1\r\n$4\r\nPING\r\n";

/// The client's or a server's end of a connection with the front.
struct Peer(DuplexStream);

impl Peer {
    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
        // The front runs on this thread, and gets the piece before the next one.
        tokio::task::yield_now().await;
    }

    async fn expect(&mut self, text: &str) {
        let mut got = vec![0; text.len()];
        timeout(PATIENCE, self.0.read_exact(&mut got)).await.expect(text).expect(text);
        assert_eq!(String::from_utf8_lossy(&got), text);
    }
}

/// A front, and the servers that it connects to.
fn front(route: watch::Receiver<Route>) -> (Front, mpsc::UnboundedReceiver<Peer>) {
    let (opened, servers) = mpsc::unbounded_channel();
    let front = Front::new(Settings::default(), route).dial_with(move |_| {
        let (near, far) = duplex(1024);
        let _ = opened.send(Peer(far));
        async { Ok(Stream::Right(Box::new(near))) }
    });
    (front, servers)
}

/// A client that has sent a request and got this reply, its server, and the servers after that one.
async fn after(request: &str, reply: &str) -> (Peer, Peer, mpsc::UnboundedReceiver<Peer>) {
    let (_, route) = watch::channel(Route::to_master("master:1"));
    let (front, mut servers) = front(route);
    let (near, far) = duplex(1024);
    tokio::spawn(front.carry(near));
    let mut client = Peer(far);
    client.send(request).await;
    let mut server = servers.recv().await.unwrap();
    server.expect(request).await;
    server.send(reply).await;
    client.expect(reply).await;
    (client, server, servers)
}

#[tokio::test]
async fn a_message_may_begin_while_the_subscription_is_renewed() {
    for cut in 0..MESSAGE.len() {
        let (mut client, server, mut servers) = after(SUBSCRIBE, SUBSCRIBED).await;
        drop(server);
        let mut next = servers.recv().await.unwrap();
        next.expect(&[PING, SUBSCRIBE].concat()).await;
        next.send(&["+PONG\r\n", SUBSCRIBED, &MESSAGE[..cut]].concat()).await;
        next.send(&MESSAGE[cut..]).await;
        client.expect(MESSAGE).await;
        next.send(MESSAGE).await;
        client.expect(MESSAGE).await;
    }
}

#[tokio::test]
async fn an_error_of_the_front_waits_for_the_end_of_a_message() {
    let (mut client, mut server, _) = after(SUBSCRIBE, SUBSCRIBED).await;
    let (begin, end) = MESSAGE.split_at(MESSAGE.len() - 4);
    server.send(begin).await;
    client.expect(begin).await;
    client.send("SYNC\r\n").await;
    server.send(end).await;
    client.expect(&[end, "-ERR "].concat()).await;
}

#[tokio::test]
async fn a_line_of_spaces_is_not_a_request() {
    let (mut client, server, mut servers) = after(" \t\r\nINCR a\r\n", ":1\r\n").await;
    drop(server);
    client.send("GET a\r\n").await;
    let mut next = servers.recv().await.unwrap();
    next.expect(PING).await;
    next.send("+PONG\r\n").await;
    next.expect("GET a\r\n").await;
    next.send("$1\r\n1\r\n").await;
    client.expect("$1\r\n1\r\n").await;
}

#[tokio::test]
async fn in_resp3_a_list_that_looks_like_a_message_is_a_reply() {
    let hello = "*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n";
    let requests = [hello, SUBSCRIBE, "LRANGE list 0 -1\r\n"].concat();
    let replies = ["%0\r\n>", &SUBSCRIBED[1..], MESSAGE].concat();
    let (mut client, _server, _) = after(&requests, &replies).await;
    // The front gives its own reply only when all earlier requests are answered.
    client.send("SYNC\r\n").await;
    client.expect("-ERR ").await;
}

#[tokio::test]
async fn a_resp2_client_gets_no_invalidation() {
    let tracking = "*3\r\n$6\r\nCLIENT\r\n$8\r\nTRACKING\r\n$2\r\nON\r\n";
    let (mut client, server, mut servers) = after(tracking, "+OK\r\n").await;
    drop(server);
    client.send("GET a\r\n").await;
    let mut next = servers.recv().await.unwrap();
    next.expect(&[tracking, PING].concat()).await;
    next.send("+OK\r\n+PONG\r\n").await;
    next.expect("GET a\r\n").await;
    next.send("$-1\r\n").await;
    client.expect("$-1\r\n").await;
}

#[tokio::test]
async fn a_server_that_is_busy_gets_the_session_later() {
    let select = "*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n";
    let (mut client, server, mut servers) = after(select, "+OK\r\n").await;
    drop(server);
    client.send("GET a\r\n").await;
    let mut busy = servers.recv().await.unwrap();
    busy.send(&"-BUSY Redis is busy running a script.\r\n".repeat(2)).await;
    let mut next = timeout(PATIENCE, servers.recv()).await.unwrap().unwrap();
    next.expect(&[select, PING].concat()).await;
    next.send("+OK\r\n+PONG\r\n").await;
    next.expect("GET a\r\n").await;
}

#[tokio::test]
async fn a_setting_that_failed_in_a_transaction_is_not_restored_however_the_results_are_split() {
    let select = |database| format!("*2\r\n$6\r\nSELECT\r\n$1\r\n{database}\r\n");
    let requests = ["MULTI\r\nMULTI\r\nLRANGE a 0 1\r\n", &select(3), &select(9)].concat();
    let queued =
        ["+OK\r\n-ERR MULTI calls can not be nested\r\n", &"+QUEUED\r\n".repeat(3)].concat();
    let results = "*3\r\n*2\r\n$2\r\n-1\r\n$0\r\n\r\n+OK\r\n-ERR DB index is out of range\r\n";
    for cut in 0..results.len() {
        let (mut client, mut server, mut servers) = after(&requests, &queued).await;
        client.send("EXEC\r\n").await;
        server.expect("EXEC\r\n").await;
        server.send(&results[..cut]).await;
        server.send(&results[cut..]).await;
        client.expect(results).await;
        drop(server);
        client.send("GET a\r\n").await;
        let mut next = timeout(PATIENCE, servers.recv()).await.unwrap().unwrap();
        next.expect(&[&select(3), PING].concat()).await;
    }
}

#[tokio::test]
async fn refused_requests_are_repeated_however_their_replies_are_split() {
    let requests = "INCR a\r\nEXISTS a\r\nINCR b\r\nEVAL x 0\r\n";
    let replies = "-REDIRECT master:2\r\n:1\r\n-REDIRECT master:2\r\n\
                   -READONLY You can't write against a read only replica. script: ad06, on @user_script:1.\r\n";
    for cut in 0..replies.len() {
        let (mut client, mut server, mut servers) = after(PING, "+PONG\r\n").await;
        client.send(requests).await;
        server.expect(requests).await;
        server.send(&replies[..cut]).await;
        server.send(&replies[cut..]).await;
        let mut next = timeout(PATIENCE, servers.recv()).await.unwrap().unwrap();
        next.expect(PING).await;
        next.send("+PONG\r\n").await;
        next.expect(requests).await;
        next.send(":1\r\n:1\r\n:1\r\n:2\r\n").await;
        client.expect(":1\r\n:1\r\n:1\r\n:2\r\n").await;
    }
}

#[tokio::test]
async fn a_write_that_was_being_read_during_a_change_goes_to_the_new_master() {
    let (route, known) = watch::channel(Route::to_master("master:1"));
    let (front, mut servers) = front(known);
    let (near, far) = duplex(1024);
    // As if the thread had waited for a processor right after it read the write.
    tokio::spawn(front.carry(InspectReader::new(near, move |read: &[u8]| {
        if read.starts_with(b"INCR") {
            route.send_replace(Route::to_master("master:2"));
        }
    })));
    let mut client = Peer(far);
    client.send(PING).await;
    let mut old = servers.recv().await.unwrap();
    old.expect(PING).await;
    old.send("+PONG\r\n").await;
    client.expect("+PONG\r\n").await;
    client.send("INCR a\r\n").await;
    let mut sent = String::new();
    timeout(PATIENCE, old.0.read_to_string(&mut sent)).await.unwrap().unwrap();
    assert_eq!(sent, "");
    let mut new = servers.recv().await.unwrap();
    new.expect(PING).await;
    new.send("+PONG\r\n").await;
    new.expect("INCR a\r\n").await;
}

#[tokio::test]
async fn a_write_is_dropped_if_its_client_disconnects_while_the_old_master_accepts_no_connection() {
    let (route, known) = watch::channel(Route::to_master("silent:1"));
    let (opened, mut servers) = mpsc::unbounded_channel();
    let front = Front::new(Settings::default(), known).dial_with(move |addr| {
        let (near, far) = duplex(1024);
        let _ = opened.send(far);
        async move {
            if &*addr == "silent:1" {
                std::future::pending::<()>().await;
            }
            Ok(Stream::Right(Box::new(near)))
        }
    });
    let (near, far) = duplex(1024);
    tokio::spawn(front.carry(near));
    let mut client = Peer(far);
    client.send("INCR a\r\n").await;
    servers.recv().await.unwrap();
    drop(client);
    route.send_replace(Route::to_master("next:1"));
    let mut next = servers.recv().await.unwrap();
    assert_eq!(timeout(PATIENCE, next.read(&mut [0; 64])).await.unwrap().unwrap(), 0);
}
