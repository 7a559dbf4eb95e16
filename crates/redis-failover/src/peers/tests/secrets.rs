//! Authentication between nodes, and the messages when it fails.

use std::io;
use std::sync::OnceLock;

use tracing::Dispatch;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;

use super::*;

/// Captures the log of this thread, which is the whole log of a single-threaded test.
#[derive(Clone, Default)]
pub(super) struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl CapturedLog {
    pub(super) fn start() -> (Self, tracing::subscriber::DefaultGuard) {
        // `tracing` remembers for all threads whether a log statement is wanted. While there is only one subscriber, it asks
        // only the thread that comes to the statement first, which may run another test.
        static SECOND: OnceLock<Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| tracing_subscriber::fmt().with_max_level(LevelFilter::OFF).into());
        let log = Self::default();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(log.clone())
            .with_max_level(LevelFilter::TRACE)
            .with_ansi(false)
            .finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8(self.0.lock().expect("no panic").clone()).expect("it is text")
    }
}

impl io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for CapturedLog {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[test]
fn a_log_has_a_line_that_another_thread_wrote_first() {
    let warn = || tracing::warn!("a warning");
    let (log, _logging) = CapturedLog::start();
    std::thread::spawn(warn).join().expect("no panic");
    warn();
    assert_eq!(log.text().matches("a warning").count(), 1);
}

#[tokio::test]
async fn two_nodes_talk_only_when_both_have_the_same_secret_or_none() {
    const OURS: &str = "correct-horse-battery";
    const OTHER: &str = "wrong-horse-battery";
    for (caller, answerer, told, logged) in [
        (
            None,
            Some(OURS),
            "has a cluster_secret, but this node has none",
            "has no cluster_secret, but this node has one",
        ),
        (
            Some(OURS),
            None,
            "has no cluster_secret, but this node has one",
            "has a cluster_secret, but this node has none",
        ),
        (
            Some(OTHER),
            Some(OURS),
            "has a different cluster_secret from this node",
            "has a different cluster_secret from this node",
        ),
    ] {
        let (log, _logging) = CapturedLog::start();
        let node = PeerNode::start(answerer).await;
        let peers = peers(caller);
        for _ in 0..5 {
            let why = not_sent(say(&peers, &node.addr, "x").await);
            assert_eq!(why, format!("the node {} {told}", node.addr));
        }
        assert_eq!(node.heard(), 0);
        let warnings: Vec<_> =
            log.text().lines().filter(|line| line.contains("WARN")).map(str::to_owned).collect();
        assert_eq!(warnings.len(), 2, "each side once, however often it is tried: {warnings:?}");
        let by_caller = format!("the node {} {told}", node.addr);
        assert!(warnings.iter().any(|line| line.contains(&by_caller)), "{warnings:?}");
        let by_answerer = format!(
            "a connection from 127.0.0.1 is refused: it {logged} (it says that it is the node \
             127.0.0.1:1)"
        );
        assert!(warnings.iter().any(|line| line.contains(&by_answerer)), "{warnings:?}");
        let everything = format!("{}{peers:?}", log.text());
        assert!(!everything.contains("horse"), "{everything}");
    }
}

#[tokio::test]
async fn a_caller_trusts_no_node_that_only_says_it_has_the_secret() {
    let (listener, to) = listener().await;
    let caller = tokio::spawn(async move { say(&peers(Some("s3cret")), &to, "x").await });
    let (stream, _) = listener.accept().await.expect("it connects");
    let mut wire = Wire::new(stream);
    wire.reader.next().await.expect("a hello").expect("a frame");
    let welcome = wire::HelloReply::Welcome { has_secret: true, nonce: [0; wire::NONCE_BYTES] };
    wire.writer.send(welcome.encode().freeze()).await.expect("it reads");
    // The caller must reject its own proof when it is sent back.
    let proof = wire.reader.next().await.expect("a proof").expect("a frame");
    wire.writer.send(proof.freeze()).await.expect("it reads");
    let why = not_sent(caller.await.expect("it ends"));
    assert!(why.contains("a different cluster_secret"), "{why}");
}

#[tokio::test]
async fn a_caller_trusts_no_node_that_only_invites_it() {
    let (listener, to) = listener().await;
    let caller = tokio::spawn(async move { say(&peers(Some("s3cret")), &to, "x").await });
    let (stream, _) = listener.accept().await.expect("it connects");
    let mut wire = Wire::new(stream);
    let hello = wire.reader.next().await.expect("a hello").expect("a frame");
    let (_, key) = encryption::Invitation::new(&secret("a guess"), &hello).expect("a key");
    let invitation = wire::HelloReply::Invitation(key).encode();
    wire.writer.send(invitation.freeze()).await.expect("it reads");
    let key = wire.reader.next().await.expect("a key").expect("a frame");
    wire.writer.send(key.freeze()).await.expect("it reads");
    let why = not_sent(caller.await.expect("it ends"));
    assert!(why.contains("a different cluster_secret"), "{why}");
}

#[tokio::test]
async fn a_node_that_is_not_the_one_asked_for_does_not_answer() {
    let node = PeerNode::start(None).await;
    let to: Addr = "127.0.0.2:12000".parse().expect("an address");
    let peers = peers_by_way_of(&to, node.socket(), None);
    let why = not_sent(say(&peers, &to, "x").await);
    assert!(why.contains("another node answers at that address"), "{why}");
    assert_eq!(node.heard(), 0);
}

#[tokio::test]
async fn another_version_is_named() {
    let (listener, to) = listener().await;
    let caller = tokio::spawn(async move { say(&peers(None), &to, "x").await });
    let (stream, _) = listener.accept().await.expect("it connects");
    let mut wire = Wire::new(stream);
    let mut hello = wire.reader.next().await.expect("a hello").expect("a frame");
    let mut refusal = wire::HelloReply::Refused(wire::HandshakeRefusal::Version).encode();
    refusal[9] = 7;
    wire.writer.send(refusal.freeze()).await.expect("it reads");
    let why = not_sent(caller.await.expect("it ends"));
    assert!(why.contains("version 7 of the protocol between nodes, this node version 1"), "{why}");

    let node = PeerNode::start(None).await;
    let mut wire = stream::connect(node.socket()).await.expect("it listens");
    hello[9] = 7;
    wire.writer.send(hello.freeze()).await.expect("it reads");
    let reply = wire.reader.next().await.expect("a reply").expect("a frame");
    let expected = wire::HelloReply::Refused(wire::HandshakeRefusal::Version);
    assert_eq!(wire::HelloReply::decode(&reply), Ok(expected));
}

#[tokio::test]
async fn something_else_at_the_address_is_named() {
    use tokio::io::AsyncWriteExt as _;
    let (listener, to) = listener().await;
    let caller = tokio::spawn(async move { say(&peers(None), &to, "x").await });
    let (mut stream, _) = listener.accept().await.expect("it connects");
    stream.write_all(b"-ERR unknown command\r\n").await.expect("it reads");
    let why = not_sent(caller.await.expect("it ends"));
    assert!(why.contains("does not use the protocol of redis-failover"), "{why}");
}
