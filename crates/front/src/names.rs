//! Looks up host names, once for all clients.
//!
//! After a change of master, thousands of clients connect at once, and retry while that fails. A lookup for each of them would
//! overload the name server, and every lost question costs five seconds.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// While the first name server is down, the system asks the second one after 5 s.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long an answer is used, also a negative one.
const ANSWER_AGE_MAX: Duration = Duration::from_millis(100);
/// After this time a question may have been lost. It is asked again, and the first answer counts.
const REPEAT_DELAY: Duration = Duration::from_secs(1);

static NAMES: Names = Names::new(ask_system);

/// The addresses of `host:port`, as a front finds them. All callers in the program share one lookup, and its answer for
/// 100 ms.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if the name does not exist. Another kind if `addr` has no port, or if the name server fails
/// or does not answer within 8 s.
pub async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(socket) = addr.parse() {
        return Ok(vec![socket]);
    }
    let parts = addr.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let Some((host, port)) = parts else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "its address is not host:port"));
    };
    let Ok(found) = timeout(RESOLVE_TIMEOUT, NAMES.look_up(host)).await else {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "the name server does not answer"));
    };
    let mut sockets = found.map_err(|(kind, why)| io::Error::new(kind, why))?;
    sockets.iter_mut().for_each(|socket| socket.set_port(port));
    Ok(sockets)
}

/// Addresses without a port, or the parts of an error.
type LookupResult = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

struct Names {
    /// Blocks until the name server has answered.
    ask: fn(&str) -> LookupResult,
    lookups: Mutex<BTreeMap<String, Lookup>>,
}

struct Lookup {
    asked_at: Instant,
    answer: watch::Sender<Option<(Instant, LookupResult)>>,
}

impl Names {
    const fn new(ask: fn(&str) -> LookupResult) -> Self {
        Self { ask, lookups: Mutex::new(BTreeMap::new()) }
    }

    async fn look_up(&self, host: &str) -> LookupResult {
        loop {
            let mut answers = self.join_lookup(host);
            if let Ok(Ok(answer)) = timeout(REPEAT_DELAY, answers.wait_for(Option::is_some)).await
                && let Some((_, answer)) = &*answer
            {
                return answer.clone();
            }
        }
    }

    /// Asks the name server, unless there is a recent question or answer.
    fn join_lookup(&self, host: &str) -> watch::Receiver<Option<(Instant, LookupResult)>> {
        let mut lookups = self.lookups.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = match lookups.get(host).filter(|lookup| !lookup.is_expired()) {
            Some(lookup) if lookup.is_overdue() => lookup.answer.clone(),
            Some(lookup) => return lookup.answer.subscribe(),
            None => watch::Sender::default(),
        };
        lookups.retain(|_, lookup| !lookup.is_expired());
        let lookup = Lookup { asked_at: Instant::now(), answer: answer.clone() };
        lookups.insert(host.to_owned(), lookup);
        let (ask, host, answers) = (self.ask, host.to_owned(), answer.subscribe());
        // A runtime would wait for its own threads when it ends. If no thread can be started, the question counts as lost.
        let _ = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let found = ask(&host);
            answer.send_modify(|first| _ = first.get_or_insert((Instant::now(), found)));
        });
        answers
    }
}

impl Lookup {
    fn is_overdue(&self) -> bool {
        self.answer.borrow().is_none() && self.asked_at.elapsed() >= REPEAT_DELAY
    }

    fn is_expired(&self) -> bool {
        self.answer.borrow().as_ref().is_some_and(|(at, _)| at.elapsed() >= ANSWER_AGE_MAX)
    }
}

/// The standard library does not tell a name that is gone from a name server that fails.
fn ask_system(host: &str) -> LookupResult {
    let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    match dns_lookup::getaddrinfo(Some(host), None, Some(hints)) {
        Ok(found) => Ok(found.flatten().map(|info| info.sockaddr).collect()),
        Err(error) if matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData) => {
            Err((io::ErrorKind::NotFound, "its name has no address".to_owned()))
        }
        Err(error) => Err((io::ErrorKind::Other, io::Error::from(error).to_string())),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn clients_share_a_failure_until_it_expires() {
        static ASKED: AtomicU32 = AtomicU32::new(0);
        static NAMES: Names = Names::new(|_| {
            ASKED.fetch_add(1, Ordering::Relaxed);
            Err((io::ErrorKind::NotFound, String::new()))
        });
        let start = Instant::now();
        let clients: JoinSet<_> = (0..1000).map(|_| NAMES.look_up("db")).collect();
        assert!(clients.join_all().await.iter().all(Result::is_err));
        let asked = ASKED.load(Ordering::Relaxed);
        assert!(ANSWER_AGE_MAX * (asked - 1) <= start.elapsed(), "{asked} lookups");

        tokio::time::sleep(ANSWER_AGE_MAX).await;
        assert!(NAMES.look_up("db").await.is_err());
        assert!(ASKED.load(Ordering::Relaxed) > asked);
    }

    #[test]
    fn a_lost_question_is_asked_again_and_does_not_delay_the_exit() {
        static ASKED: AtomicU32 = AtomicU32::new(0);
        let names = Names::new(|_| {
            if ASKED.fetch_add(1, Ordering::Relaxed) == 0 {
                std::thread::sleep(RESOLVE_TIMEOUT);
            }
            Ok(Vec::new())
        });
        let start = Instant::now();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        assert_eq!(runtime.expect("a runtime").block_on(names.look_up("db")), Ok(Vec::new()));
        assert!(start.elapsed() < RESOLVE_TIMEOUT);
    }

    #[tokio::test]
    async fn servers_of_one_host_keep_their_ports() {
        for port in [1, 2] {
            let found = resolve(&format!("localhost:{port}")).await.expect("it is known");
            assert!(found.contains(&([127, 0, 0, 1], port).into()), "{found:?}");
        }
        let error = resolve("localhost").await.expect_err("it has no port");
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
}
