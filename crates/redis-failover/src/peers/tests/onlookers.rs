//! What others on the network see, and nodes of earlier releases, which cannot encrypt.

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::seal::{Side, Transcript};
use super::secrets::CapturedLog;
use super::wire::{Greeting, HelloReply};
use super::*;

const SECRET: &str = "correct-horse-battery";

/// The caller of the release before encryption, up to the first call.
async fn earlier_caller(node: &PeerNode, secret: &SecretString) -> (Wire, Seals) {
    let mut wire = stream::connect(node.socket()).await.expect("it listens");
    let hello = Greeting {
        lane: Lane::NodeCalls,
        has_secret: true,
        nonce: [7; wire::NONCE_BYTES],
        to: node.addr.to_string(),
        from: "127.0.0.1:1".to_owned(),
    }
    .encode();
    wire.writer.send(hello.clone().freeze()).await.expect("it reads");
    let welcome = wire.reader.next().await.expect("a welcome").expect("a frame");
    assert!(matches!(
        HelloReply::decode(&welcome),
        Ok(HelloReply::Welcome { has_secret: true, .. })
    ));
    let transcript = Transcript { secret, hello: &hello, welcome: &welcome };
    let proof = BytesMut::from(&transcript.proof(Side::Caller)[..]);
    wire.writer.send(proof.freeze()).await.expect("it reads");
    let proof = wire.reader.next().await.expect("a proof").expect("a frame");
    assert!(transcript.is_proof(Side::Answerer, &proof));
    let (outgoing, incoming) = (transcript.seal(Side::Caller), transcript.seal(Side::Answerer));
    (wire, Seals { outgoing, incoming })
}

/// The answering node of the release before encryption, up to the first call.
async fn earlier_answerer(listener: &TcpListener, secret: &SecretString) -> (Wire, Seals) {
    let (stream, _) = listener.accept().await.expect("somebody connects");
    let mut wire = Wire::new(stream);
    let hello = wire.reader.next().await.expect("a hello").expect("a frame");
    Greeting::decode(&hello).expect("it is understood");
    let welcome = HelloReply::Welcome { has_secret: true, nonce: [7; wire::NONCE_BYTES] }.encode();
    wire.writer.send(welcome.clone().freeze()).await.expect("it reads");
    let transcript = Transcript { secret, hello: &hello, welcome: &welcome };
    let proof = wire.reader.next().await.expect("a proof").expect("a frame");
    assert!(transcript.is_proof(Side::Caller, &proof));
    let proof = BytesMut::from(&transcript.proof(Side::Answerer)[..]);
    wire.writer.send(proof.freeze()).await.expect("it reads");
    let (outgoing, incoming) = (transcript.seal(Side::Answerer), transcript.seal(Side::Caller));
    (wire, Seals { outgoing, incoming })
}

/// A proxy between two nodes that can change the first frame of each side, and records all bytes.
struct RecordingProxy {
    socket: SocketAddr,
    seen: Arc<Mutex<Vec<u8>>>,
    task: JoinHandle<()>,
}

type Change = fn(BytesMut) -> BytesMut;

impl RecordingProxy {
    async fn start(node: SocketAddr, hello: Change, reply: Change) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let socket = listener.local_addr().expect("it is bound");
        let seen = Arc::new(Mutex::new(Vec::new()));
        let all = Arc::clone(&seen);
        let task = tokio::spawn(async move {
            let mut passing = JoinSet::new();
            loop {
                let (caller, _) = listener.accept().await.expect("a caller");
                let answerer = TcpStream::connect(node).await.expect("it listens");
                let (caller_in, caller_out) = caller.into_split();
                let (answerer_in, answerer_out) = answerer.into_split();
                passing.spawn(pass(caller_in, answerer_out, hello, Arc::clone(&all)));
                passing.spawn(pass(answerer_in, caller_out, reply, Arc::clone(&all)));
            }
        });
        Self { socket, seen, task }
    }

    fn saw(&self, text: &str) -> bool {
        let seen = self.seen.lock().expect("no panic");
        seen.windows(text.len()).any(|part| part == text.as_bytes())
    }
}

impl Drop for RecordingProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn pass(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    change: Change,
    seen: Arc<Mutex<Vec<u8>>>,
) {
    for count in 0_u64.. {
        let Ok(length) = from.read_u32().await else {
            return;
        };
        let mut frame = BytesMut::zeroed(length as usize);
        from.read_exact(&mut frame).await.expect("a whole frame");
        seen.lock().expect("no panic").extend_from_slice(&frame);
        if count == 0 {
            frame = change(frame);
        }
        let length = u32::try_from(frame.len()).expect("it is short");
        if to.write_all(&[&length.to_be_bytes()[..], &frame].concat()).await.is_err() {
            return;
        }
    }
}

fn unchanged(frame: BytesMut) -> BytesMut {
    frame
}

/// The hello of a release without encryption.
fn without_the_offer(frame: BytesMut) -> BytesMut {
    let mut hello = Greeting::decode(&frame).expect("a hello");
    assert!(hello.offers_encryption());
    hello.nonce = [7; wire::NONCE_BYTES];
    hello.encode()
}

/// The welcome of a release without encryption.
fn welcome(_: BytesMut) -> BytesMut {
    HelloReply::Welcome { has_secret: true, nonce: [7; wire::NONCE_BYTES] }.encode()
}

/// A name that leads to the node by way of this address.
fn name(node: &PeerNode) -> Addr {
    format!("node-b:{}", node.addr.port()).parse().expect("an address")
}

#[tokio::test]
async fn traffic_between_nodes_is_unreadable_when_they_have_a_secret() {
    for (secret, can_be_read) in [(Some(SECRET), false), (None, true)] {
        let node = PeerNode::start(secret).await;
        let between = RecordingProxy::start(node.socket(), unchanged, unchanged).await;
        let name = name(&node);
        let peers = peers_by_way_of(&name, between.socket, secret);
        for round in 0..3 {
            let text = format!("the master of carts is dead {round}");
            assert_eq!(say(&peers, &name, &text).await, echo(&text));
        }
        assert!(between.saw(&name.to_string()), "the first message says whom it is for");
        assert_eq!(between.saw("master of carts"), can_be_read);
        assert!(!between.saw(SECRET));
    }
}

#[tokio::test]
async fn a_node_of_an_earlier_release_calls_this_one() {
    let node = PeerNode::start(Some(SECRET)).await;
    let (mut wire, mut seals) = earlier_caller(&node, &secret(SECRET)).await;
    for number in 1..=3 {
        let mut call = wire::call(number, b"from before");
        seals.outgoing.seal(&mut call);
        wire.writer.send(call.freeze()).await.expect("it reads");
        let mut answer = wire.reader.next().await.expect("an answer").expect("a frame");
        assert!(seals.incoming.open(&mut answer));
        let expected = (number, wire::CallStatus::Answered, b"NodeCalls:from before".to_vec());
        assert_eq!(wire::take_answer(answer), Some(expected));
    }
}

#[tokio::test]
async fn this_node_calls_one_of_an_earlier_release_and_says_that_others_can_read_it() {
    let (log, _logging) = CapturedLog::start();
    let (listener, to) = listener().await;
    let peers = peers(Some(SECRET));
    for _ in 0..3 {
        let (peers, to) = (peers.clone(), to.clone());
        let caller = tokio::spawn(async move { say(&peers, &to, "to before").await });
        let (mut wire, mut seals) = earlier_answerer(&listener, &secret(SECRET)).await;
        let mut call = wire.reader.next().await.expect("a call").expect("a frame");
        assert!(seals.incoming.open(&mut call));
        let (number, body) = wire::take_call(call).expect("a call");
        assert_eq!(body, b"to before");
        let mut answer = wire::answer(number, wire::CallStatus::Answered, b"heard");
        seals.outgoing.seal(&mut answer);
        wire.writer.send(answer.freeze()).await.expect("it reads");
        assert_eq!(caller.await.expect("it ends"), Ok("heard".to_owned()));
        // The next call opens a new connection.
        drop(wire);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let log = log.text();
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("WARN")).collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    let expected = format!("the node {to} runs an earlier release, which cannot encrypt");
    assert!(warnings[0].contains(&expected), "{warnings:?}");
}

#[tokio::test]
async fn a_proxy_cannot_downgrade_two_nodes_to_plain_text() {
    let changes: [(Change, Change); 3] =
        [(without_the_offer, unchanged), (unchanged, welcome), (without_the_offer, welcome)];
    for (hello, reply) in changes {
        let node = PeerNode::start(Some(SECRET)).await;
        let between = RecordingProxy::start(node.socket(), hello, reply).await;
        let name = name(&node);
        let peers = peers_by_way_of(&name, between.socket, Some(SECRET));
        for _ in 0..3 {
            let why = not_sent(say(&peers, &name, "readable").await);
            assert!(why.contains("a different cluster_secret"), "{why}");
        }
        assert_eq!(node.heard(), 0);
        assert!(!between.saw("readable"));
    }
}

#[tokio::test]
async fn an_unencrypted_frame_closes_an_encrypted_connection() {
    let node = PeerNode::start(Some(SECRET)).await;
    let (mut wire, _) = by_hand(&node, Some(&secret(SECRET))).await.expect("it is open");
    wire.writer.send(wire::call(1, &[b'x'; 100]).freeze()).await.expect("it reads");
    let end = timeout(PATIENCE, wire.reader.next()).await.expect("it is closed");
    assert!(end.is_none_or(|end| end.is_err()));
    assert_eq!(node.heard(), 0);
}
