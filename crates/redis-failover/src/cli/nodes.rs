//! Sends the requests of a command to nodes, over HTTP.
//!
//! Any node can answer. They are tried in turn, and the one that answers is asked first the next time. A change is sent
//! to another node only if the one before certainly did nothing. So a node first has to show that it does not hang.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use clap::{Arg, ArgMatches};
use failover_core::addr::Addr;
use hyper::body::Incoming;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::exchange::{NoAnswer, REFUSED, Recipient, exchange, send, until_ctrl_c};
use super::known_members::KnownMembers;
use super::login::{self, NodeLogin};
use super::node_answer::NodeAnswer;
use super::output::clean;
use super::{Environment, Exit, Failure};
use crate::config::{ConfigError, Origin};
use crate::http_addr::HttpAddr;
use crate::race::first_success;
use crate::resolve::LastAnswers;

/// The flag that names nodes, and its variable.
pub(super) const NODES: &str = "nodes";
const NODES_ENVIRONMENT: &str = "REDIS_FAILOVER_NODES";
/// The variable with the address of the node on this host.
const ADDR_ENVIRONMENT: &str = "REDIS_FAILOVER_ADDR";
/// The default address of a node.
const ADDR_DEFAULT: &str = "127.0.0.1:11000";

/// Maximum time until a node begins to answer a simple question.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a change other than a switchover or failover. A node answers it within 10 s.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// After this time without a sign of life, the next node is tried as well.
const HEAD_START: Duration = Duration::from_millis(500);
/// For how long the node that was put first needs no new sign of life.
const CHOSEN_FOR: Duration = Duration::from_secs(3);
/// Maximum number of nodes that are asked for one answer, including those that others name as the leader.
const ASKED_MAX: usize = 16;
/// How long a leader that could not be reached is not preferred. A firewall may allow only the nodes that the user named.
const UNREACHABLE_FOR: Duration = Duration::from_secs(60);

/// Nodes of one cluster, by their HTTP addresses.
#[derive(Clone, Debug)]
pub(super) struct Nodes {
    /// In the order in which they are tried.
    addrs: RefCell<Vec<HttpAddr>>,
    members: KnownMembers,
    /// When the first of them was put there.
    chosen_at: Cell<Option<Instant>>,
    /// When each node last could not be reached.
    unreachable: RefCell<BTreeMap<String, Instant>>,
    names: LastAnswers,
    has_keepalive: bool,
    login: NodeLogin,
}

/// Why a node did not do what it was asked.
enum NodeRefusal {
    /// It refused, and other nodes would do the same.
    Final(Failure),
    /// It did nothing, because it is not the leader. It may name the leader.
    NotLeader(Failure, Option<HttpAddr>),
    Silent(NoAnswer),
}

/// An error in the format of the API.
#[derive(Deserialize)]
struct ErrorBody {
    error: ProblemText,
}

#[derive(Deserialize)]
struct ProblemText {
    message: String,
    leader: Option<HttpAddr>,
}

/// The flag `--nodes`, and those for the login.
pub(super) fn args() -> impl IntoIterator<Item = Arg> {
    let nodes = Arg::new(NODES).long(NODES).value_name("URL[,URL...]").help(
        "HTTP addresses of nodes, which are tried in turn [env: REDIS_FAILOVER_NODES] [default: the node on this host, \
         http://127.0.0.1:11000]",
    );
    std::iter::once(nodes).chain(login::args())
}

impl Nodes {
    /// From the flag, or the environment, or else the node on this host.
    pub(super) fn read(
        matches: &ArgMatches,
        environment: Environment<'_>,
    ) -> Result<Self, ConfigError> {
        let login = NodeLogin::read(matches, environment)?;
        if let Some(given) = matches.get_one::<String>(NODES) {
            return Self::parse(given, &Origin::Flag { name: NODES }, login);
        }
        for name in [NODES_ENVIRONMENT, ADDR_ENVIRONMENT] {
            let given = environment(name).and_then(|value| value.into_string().ok());
            if let Some(given) = given.filter(|given| !given.is_empty()) {
                return Self::parse(&given, &Origin::Environment { name: name.to_owned() }, login);
            }
        }
        Self::parse(ADDR_DEFAULT, &Origin::Flag { name: NODES }, login)
    }

    /// From a list of URLs.
    pub(super) fn parse(
        given: &str,
        origin: &Origin,
        login: NodeLogin,
    ) -> Result<Self, ConfigError> {
        let urls = given.split(',').map(str::trim).filter(|url| !url.is_empty());
        let addrs: Result<Vec<HttpAddr>, String> = urls.map(parse_node_url).collect();
        match addrs {
            Ok(addrs) if addrs.is_empty() => {
                Err(origin.error("no node is named: write http://host:port"))
            }
            Ok(addrs) => Ok(Self {
                members: KnownMembers::of(&addrs),
                addrs: RefCell::new(addrs),
                chosen_at: Cell::default(),
                unreachable: RefCell::default(),
                names: LastAnswers::default(),
                has_keepalive: false,
                login,
            }),
            Err(why) => Err(origin.error(why)),
        }
    }

    /// Gives up connections to a host that is gone within seconds. That is too impatient for commands that change something.
    pub(super) fn with_keepalive(self) -> Self {
        Self { has_keepalive: true, ..self }
    }

    /// Asks for data that a node has already.
    ///
    /// # Errors
    /// If no node answers, or one refuses.
    pub(super) async fn get(&self, path: &str) -> Result<NodeAnswer, Failure> {
        self.ask(&Method::GET, path, None, READ_TIMEOUT).await
    }

    /// Asks this node first from now on, if it answers and belongs to the cluster. Returns whether it does.
    pub(super) async fn switch_to(&self, node: &HttpAddr) -> bool {
        let is_member = self.may_ask(node) && self.greet(node, READ_TIMEOUT).await.is_ok();
        if is_member {
            self.put_first(node);
        }
        is_member
    }

    /// Sends a request with an optional JSON `body`. Each node has up to `limit` to begin its answer.
    ///
    /// # Errors
    /// If no node answers, or one refuses. [`Exit::Unknown`]: the request may have been carried out, or may still be.
    pub(super) async fn ask(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
        limit: Duration,
    ) -> Result<NodeAnswer, Failure> {
        let may_change =
            *method != Method::GET && body.is_none_or(|body| body["dry_run"] != Value::Bool(true));
        let mut next = self.addrs.borrow().clone();
        let mut asked: Vec<HttpAddr> = Vec::new();
        let mut silent = Vec::new();
        // Errors that are reported only if no other node has a better answer.
        let (mut cut_off, mut undecided) = (None, None);
        let mut is_chosen = self.chosen_at.get().is_some_and(|at| at.elapsed() < CHOSEN_FOR);
        while asked.len() < ASKED_MAX {
            let node = match std::mem::take(&mut is_chosen) {
                true => next[0].clone(),
                false => match self.first_alive(&next, limit.min(READ_TIMEOUT)).await {
                    Ok(node) => node,
                    Err(all) => {
                        silent.extend(all);
                        break;
                    }
                },
            };
            next.retain(|other| *other != node);
            asked.push(node.clone());
            let exchange = exchange(self.recipient(&node), method, path, body, limit);
            let heard = if may_change { until_ctrl_c(exchange).await } else { exchange.await };
            match classify_response(&node, heard) {
                // A node without a leader may be cut off, and have old data.
                Ok(answer) if may_change || answer.knows_leader() => {
                    self.put_first(&answer.node);
                    return Ok(answer);
                }
                Ok(answer) => cut_off = cut_off.or(Some(answer)),
                Err(NodeRefusal::Final(failure)) => return Err(failure),
                Err(NodeRefusal::NotLeader(failure, leader)) => {
                    if let Some(leader) = leader
                        && self.may_ask(&leader)
                        && !asked.contains(&leader)
                    {
                        move_to_front(&mut next, &leader);
                    }
                    undecided = undecided.or(Some(failure));
                }
                Err(NodeRefusal::Silent(NoAnswer::Unknown(why))) if may_change => {
                    return Err(Failure::new(
                        Exit::Unknown,
                        format!(
                            "{node} got the request, but {why}: it may have been done, or may still be; see \
                             redis-failover history"
                        ),
                    ));
                }
                Err(NodeRefusal::Silent(no_answer)) => {
                    silent.push(self.note_silence(&node, no_answer));
                }
            }
        }
        match (cut_off, undecided) {
            (Some(answer), _) => Ok(answer),
            (None, Some(failure)) => Err(failure),
            (None, None) => Err(Failure::new(Exit::NotAsked, no_answer_message(&silent))),
        }
    }

    /// The first of these nodes that answers a harmless question in any way, or why each is silent.
    async fn first_alive(
        &self,
        nodes: &[HttpAddr],
        limit: Duration,
    ) -> Result<HttpAddr, Vec<(HttpAddr, String)>> {
        first_success(nodes.iter().map(|node| self.greet(node, limit)), HEAD_START).await
    }

    /// Returns the node if it answers and may belong to the cluster, or else with the reason.
    async fn greet(
        &self,
        node: &HttpAddr,
        limit: Duration,
    ) -> Result<HttpAddr, (HttpAddr, String)> {
        let no_answer =
            match exchange(self.recipient(node), &Method::GET, "/v1/cluster", None, limit).await {
                Ok((_, body)) if self.members.admits(node, &body) => return Ok(node.clone()),
                Ok(_) => NoAnswer::NotSent("it belongs to another cluster".to_owned()),
                Err(no_answer) => no_answer,
            };
        Err(self.note_silence(node, no_answer))
    }

    /// Remembers that a node could not be reached, and returns it with the reason.
    fn note_silence(&self, node: &HttpAddr, no_answer: NoAnswer) -> (HttpAddr, String) {
        self.unreachable.borrow_mut().insert(node.to_string(), Instant::now());
        let (NoAnswer::NotSent(why) | NoAnswer::Unknown(why)) = no_answer;
        (node.clone(), why)
    }

    /// Begins to read a stream, from the first node that sends it.
    ///
    /// # Errors
    /// If no node does within `limit`.
    pub(super) async fn listen(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<(HttpAddr, Incoming), Failure> {
        let open = |node: HttpAddr| async move {
            let why = match send(self.recipient(&node), &Method::GET, path, None, limit).await {
                Ok(response) => match response.status() {
                    status if status.is_success() => return Ok((node, response.into_body())),
                    StatusCode::CONFLICT => "it has too many event subscribers".to_owned(),
                    status => format!("it answers with {status}"),
                },
                Err(no_answer) => return Err(self.note_silence(&node, no_answer)),
            };
            Err((node, why))
        };
        let addrs = self.addrs.borrow().clone();
        first_success(addrs.into_iter().map(open), HEAD_START)
            .await
            .inspect(|(node, _)| self.put_first(node))
            .map_err(|silent| Failure::new(Exit::NotAsked, no_answer_message(&silent)))
    }

    /// Looks up the names of all nodes in advance. Never returns.
    pub(super) async fn keep_resolving(&self) {
        let addrs = self.addrs.borrow().iter().map(|node| node.addr.to_string()).collect();
        self.names.clone().keep_renewing(addrs).await;
    }

    fn recipient<'a>(&'a self, node: &'a HttpAddr) -> Recipient<'a> {
        Recipient {
            node,
            login: &self.login,
            names: &self.names,
            has_keepalive: self.has_keepalive,
        }
    }

    /// Whether a node that another one names may be asked. The token crosses a network without TLS only if the user named
    /// a node to which it does.
    fn may_ask(&self, node: &HttpAddr) -> bool {
        let failed_at = self.unreachable.borrow().get(&node.to_string()).copied();
        let is_as_open = |known: &HttpAddr| {
            !known.is_tls && (node.addr.is_loopback() || !known.addr.is_loopback())
        };
        failed_at.is_none_or(|at| at.elapsed() >= UNREACHABLE_FOR)
            && (node.is_tls
                || !self.login.has_token()
                || self.addrs.borrow().iter().any(is_as_open))
    }

    /// Whether this node is asked first, as the one that answered last.
    pub(super) fn is_first(&self, node: &HttpAddr) -> bool {
        self.addrs.borrow().first() == Some(node)
    }

    /// Asks this node first from now on.
    fn put_first(&self, node: &HttpAddr) {
        move_to_front(&mut self.addrs.borrow_mut(), node);
        self.chosen_at.set(Some(Instant::now()));
    }
}

fn move_to_front(nodes: &mut Vec<HttpAddr>, node: &HttpAddr) {
    nodes.retain(|other| other != node);
    nodes.insert(0, node.clone());
}

/// The meaning of an answer, or of a missing one.
fn classify_response(
    node: &HttpAddr,
    heard: Result<(StatusCode, Bytes), NoAnswer>,
) -> Result<NodeAnswer, NodeRefusal> {
    let (status, body) = heard.map_err(NodeRefusal::Silent)?;
    if status.is_success() {
        return Ok(NodeAnswer { node: node.clone(), body });
    }
    let Ok(ErrorBody { error }) = serde_json::from_slice(&body) else {
        // A proxy in between may have forwarded the request.
        return Err(NodeRefusal::Silent(NoAnswer::Unknown(format!(
            "unexpected HTTP status {status}; this may not be a redis-failover node"
        ))));
    };
    let exit = match status {
        StatusCode::SERVICE_UNAVAILABLE => Exit::NotAsked,
        StatusCode::GATEWAY_TIMEOUT => Exit::Unknown,
        StatusCode::CONFLICT | StatusCode::FORBIDDEN => Exit::Refused,
        _ => Exit::BadCall,
    };
    let hint = if status == StatusCode::UNAUTHORIZED { " (--token-file FILE)" } else { "" };
    let message = clean(&format!("the node at {node} says: {}{hint}", error.message));
    let failure = Failure { exit, message, answer: Some(body) };
    Err(match exit {
        Exit::NotAsked => NodeRefusal::NotLeader(failure, error.leader),
        Exit::Done | Exit::BadCall | Exit::Refused | Exit::Unknown => NodeRefusal::Final(failure),
    })
}

/// The message if no node could be asked.
fn no_answer_message(silent: &[(HttpAddr, String)]) -> String {
    let each = silent.iter().map(|(node, why)| format!("{node} ({why})"));
    // A node that hangs or has another certificate still runs. A second one must not be started beside it.
    let advice = match silent.iter().all(|(_, why)| why == REFUSED) {
        true => ": start the node, or name one that runs with --nodes",
        false => "; --nodes can name others",
    };
    format!("cannot reach a node at {}{advice}", each.collect::<Vec<_>>().join(", "))
}

/// The node for a URL, or for an address to listen on.
fn parse_node_url(given: &str) -> Result<HttpAddr, String> {
    let fail = |why: &str| Err(format!("{why}: write http://host:port"));
    if given.contains('@') {
        return fail("an address must not contain a login");
    }
    let (scheme, bare) = given.split_once("://").unwrap_or(("http", given));
    let is_tls = match scheme.to_ascii_lowercase().as_str() {
        "http" => false,
        "https" | "tls" => true,
        _ => return fail(&format!("{scheme}:// is not an address of a node")),
    };
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    let bare = if bare.starts_with(':') { format!("127.0.0.1{bare}") } else { bare.to_owned() };
    let addr: Addr = match bare.parse() {
        Ok(addr) => addr,
        Err(error) => return fail(&format!("{error}")),
    };
    // A node that listens on all interfaces also listens on this host.
    let everywhere = addr.socket().is_some_and(|socket| socket.ip().is_unspecified());
    let here = || Addr::new("127.0.0.1", addr.port()).map_err(|error| error.to_string());
    Ok(HttpAddr { addr: if everywhere { here()? } else { addr }, is_tls })
}

/// A name as a segment of a path.
pub(super) fn segment(name: &str) -> String {
    let mut encoded = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn a_node_is_named_by_url_or_by_what_it_listens_on() {
        for (given, addr) in [
            ("http://10.0.0.1:11000", "10.0.0.1:11000"),
            ("http://node-a:11000/", "node-a:11000"),
            ("node-a:80", "node-a:80"),
            (":11000", "127.0.0.1:11000"),
            ("0.0.0.0:7", "127.0.0.1:7"),
            ("[::]:7", "127.0.0.1:7"),
            ("http://[::1]:7", "[::1]:7"),
            ("HTTPS://node-a:7/", "https://node-a:7"),
            ("tls://:11000", "https://127.0.0.1:11000"),
        ] {
            assert_eq!(parse_node_url(given).expect(given).to_string(), addr);
        }
        for given in ["ftp://a:1", "http://a", "http://a:1/v1", "a", "http://u:p@a:1", "a:0", ""] {
            let error = parse_node_url(given).expect_err(given);
            assert!(error.ends_with("write http://host:port"), "{error}");
            assert!(!error.contains("u:p"), "{error}");
        }
    }

    #[test]
    fn several_nodes_are_separated_by_commas_and_the_one_that_answered_comes_first() {
        let origin = Origin::Flag { name: NODES };
        let parse = |given| Nodes::parse(given, &origin, NodeLogin::default());
        let nodes = parse("http://a:1, b:2,,c:3").expect("three nodes");
        let order = || nodes.addrs.borrow().iter().map(HttpAddr::to_string).collect::<Vec<_>>();
        assert_eq!(order(), ["a:1", "b:2", "c:3"]);
        nodes.put_first(&"c:3".parse().expect("an address"));
        assert_eq!(order(), ["c:3", "a:1", "b:2"]);
        nodes.put_first(&"d:4".parse().expect("an address"));
        assert_eq!(order(), ["d:4", "c:3", "a:1", "b:2"]);
        let error = parse(",").expect_err("no node").to_string();
        assert_eq!(error, "flag -nodes: no node is named: write http://host:port");
    }

    #[tokio::test]
    async fn a_node_that_hangs_does_not_hold_up_the_stream_of_another() {
        let bind = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let listeners = [bind().await, bind().await];
        let [hung, live] = listeners.each_ref().map(|one| one.local_addr().expect("it is bound"));
        let origin = Origin::Flag { name: NODES };
        let nodes = Nodes::parse(&format!("{hung},{live}"), &origin, NodeLogin::default());
        let nodes = nodes.expect("two nodes");
        let answer = async {
            let (mut client, _) = listeners[1].accept().await.expect("a client");
            client.readable().await.expect("a request");
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("it reads");
            client
        };
        let both = async { tokio::join!(nodes.listen("/", Duration::from_hours(1)), answer) };
        let (opened, _client) = timeout(Duration::from_secs(20), both).await.expect("no wait");
        assert_eq!(opened.expect("a stream").0.to_string(), live.to_string());
    }

    #[test]
    fn a_name_is_one_segment_of_the_path() {
        assert_eq!(segment("127.0.0.1:6379"), "127.0.0.1:6379");
        assert_eq!(segment("[::1]:6379"), "%5B::1%5D:6379");
        assert_eq!(segment("a%b?c#d\u{e9}"), "a%25b%3Fc%23d%C3%A9");
    }

    #[test]
    fn a_token_is_not_sent_to_a_leader_more_openly_than_to_the_named_nodes() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "ops 0123456789abcdef0123456789abcdef").expect("the file is ours");
        let token = format!("--token-file={}", file.path().display());
        for (flags, may_ask) in [
            (&["--nodes=https://a:1", &token][..], false),
            (&["--nodes=https://a:1,http://b:1", &token], true),
            (&["--nodes=https://a:1"], true),
            (&["--nodes=127.0.0.1:1", &token], false),
            (&["--nodes=127.0.0.1:1"], true),
        ] {
            let command = clap::Command::new("status").no_binary_name(true).args(args());
            let nodes = Nodes::read(&command.get_matches_from(flags), &|_| None).expect("valid");
            let [plain, secure] =
                ["c:1", "https://c:1"].map(|addr| addr.parse().expect("an address"));
            assert_eq!(
                (nodes.may_ask(&plain), nodes.may_ask(&secure)),
                (may_ask, true),
                "{flags:?}"
            );
        }
    }
}
