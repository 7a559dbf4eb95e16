//! Connects to running Redis Sentinels, for `import` and `takeover`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use clap::{Arg, ArgAction, ArgMatches};
use failover_core::addr::Addr;

use super::Environment;
use super::login::tls_files;
use crate::config::{
    ConfigError, DISARMED, Origin, SecretString, TlsConfig, parse_servers, read_password,
};
use crate::redis::{Client, ENDED, Frame, Unanswered};
use crate::tls::Tls;

const FROM: &str = "from";
const USER: &str = "sentinel-user";
const TLS: &str = "sentinel-tls";
const SERVER_NAME: &str = "sentinel-server-name";
const PASSWORD_FILE: &str = "sentinel-password-file";
const PASSWORD_ENVIRONMENT: &str = "REDIS_FAILOVER_SENTINEL_PASSWORD";
/// Maximum number of Sentinels that know each other. Redis recommends three or five.
const SENTINELS_MAX: usize = 64;

/// The Sentinels to ask, and the login for them.
#[derive(Clone, Debug)]
pub(super) struct SentinelAccess {
    pub(super) from: Vec<Addr>,
    tls: Option<Tls>,
    user: Option<String>,
    password: Option<SecretString>,
}

/// A connected Sentinel.
#[derive(Debug)]
pub(super) struct Sentinel {
    pub(super) addr: Addr,
    client: Client,
}

/// The data of a Sentinel about a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Monitored {
    pub(super) name: String,
    pub(super) master: Addr,
    flags: BTreeSet<String>,
    pub(super) epoch: u64,
    quorum: u64,
    fields: BTreeMap<String, String>,
}

/// The flags for Sentinels.
pub(super) fn args() -> [Arg; 5] {
    [
        Arg::new(FROM)
            .long(FROM)
            .value_name("HOST:PORT[,HOST:PORT...]")
            .required(true)
            .help("running Sentinels; one is enough to find the others"),
        Arg::new(USER).long(USER).value_name("USER").help("user name for Sentinels"),
        Arg::new(PASSWORD_FILE).long(PASSWORD_FILE).value_name("FILE").help(
            "file with the password of Sentinels [env: REDIS_FAILOVER_SENTINEL_PASSWORD has the password itself]",
        ),
        Arg::new(TLS)
            .long(TLS)
            .action(ArgAction::SetTrue)
            .help("connect to Sentinels with TLS, with --ca-file, --cert-file and --key-file"),
        Arg::new(SERVER_NAME)
            .long(SERVER_NAME)
            .value_name("NAME")
            .requires(TLS)
            .help("the name in the certificates of Sentinels, or * for any [default: their host]"),
    ]
}

impl SentinelAccess {
    /// From the flags of a command and the environment.
    pub(super) fn read(
        matches: &ArgMatches,
        environment: Environment<'_>,
    ) -> Result<Self, ConfigError> {
        let from = addrs(matches, FROM)?;
        let in_environment = environment(PASSWORD_ENVIRONMENT)
            .and_then(|value| value.into_string().ok())
            .filter(|password| !password.is_empty());
        let password = match matches.get_one::<String>(PASSWORD_FILE) {
            Some(path) => Some(
                read_password(path.as_ref(), "password")
                    .map_err(|why| Origin::Flag { name: PASSWORD_FILE }.error(why))?,
            ),
            None => in_environment.map(SecretString::from),
        };
        let server_name = matches.get_one::<String>(SERVER_NAME).cloned();
        let files = TlsConfig { server_name, ..tls_files(matches, environment) };
        let tls = matches.get_flag(TLS).then(|| Tls::to_sentinels(&files)).transpose();
        let tls = tls.map_err(|fault| ConfigError::Invalid(fault.message))?;
        Ok(Self { from, tls, user: matches.get_one::<String>(USER).cloned(), password })
    }

    /// Connects to one Sentinel.
    pub(super) async fn open(&self, addr: &Addr) -> Result<Sentinel, String> {
        let opened =
            Client::open(addr, self.tls.as_ref(), self.user.as_deref(), self.password.as_ref())
                .await;
        let client = opened.map_err(|why| {
            let may_need_tls = self.tls.is_none() && why == Unanswered::Silent(ENDED.to_owned());
            let advice = if may_need_tls { "; if it uses TLS, add --sentinel-tls" } else { "" };
            explain(addr, &why) + advice
        })?;
        Ok(Sentinel { addr: addr.clone(), client })
    }

    /// Connects to the given Sentinels and to all others that they know, except those in `gone`.
    ///
    /// # Errors
    /// A sentence for each Sentinel that does not answer. It may still act.
    pub(super) async fn open_all(&self, gone: &[Addr]) -> Result<Vec<Sentinel>, Vec<String>> {
        let mut next = VecDeque::from(self.from.clone());
        let (mut seen, mut ids) = (BTreeSet::new(), BTreeSet::new());
        let (mut sentinels, mut silent) = (Vec::new(), Vec::new());
        while let Some(addr) = next.pop_front() {
            if gone.contains(&addr) || !seen.insert(addr.clone()) {
                continue;
            }
            if seen.len() > SENTINELS_MAX {
                silent.push(format!("there are more than {SENTINELS_MAX} Sentinels"));
                break;
            }
            let asked = async {
                let mut sentinel = self.open(&addr).await?;
                let id = sentinel.id().await?;
                let is_ours = sentinel.is_node().await?;
                let others = if is_ours { BTreeSet::new() } else { sentinel.others().await? };
                Ok::<_, String>((sentinel, id, is_ours, others))
            };
            match asked.await {
                // Skip nodes of this program. Below, skip a Sentinel that was already seen at another address.
                Ok((_, _, true, _)) => {}
                Ok((sentinel, id, false, others)) => {
                    next.extend(others);
                    if ids.insert(id) {
                        sentinels.push(sentinel);
                    }
                }
                Err(why) => silent.push(why),
            }
        }
        if silent.is_empty() { Ok(sentinels) } else { Err(silent) }
    }
}

/// The addresses in a flag.
pub(super) fn addrs(matches: &ArgMatches, name: &'static str) -> Result<Vec<Addr>, ConfigError> {
    let given = matches.get_one::<String>(name).map_or("", String::as_str);
    parse_servers(given).map_err(|fault| Origin::Flag { name }.error(fault.to_string()))
}

impl Sentinel {
    /// Asks, and adds the address to errors.
    async fn ask(&mut self, words: &[&str]) -> Result<Frame, String> {
        self.client.ask(words).await.map_err(|why| explain(&self.addr, &why))
    }

    pub(super) async fn id(&mut self) -> Result<String, String> {
        let answer = self.ask(&["SENTINEL", "MYID"]).await.map_err(|why| {
            match why.contains("ERR Unknown") {
                true => format!(
                    "the Sentinel {} runs, but is older than Redis 6.2: upgrade it first",
                    self.addr
                ),
                false => why,
            }
        })?;
        text(&answer).ok_or_else(|| format!("{} is not a Sentinel: it has no id", self.addr))
    }

    /// Whether this is a node of this program, which answers like a Sentinel.
    pub(super) async fn is_node(&mut self) -> Result<bool, String> {
        let info = self.ask(&["INFO", "server"]).await?;
        Ok(text(&info).is_some_and(|info| info.contains("\nredis_failover_version:")))
    }

    /// Every master that it monitors.
    pub(super) async fn monitored(&mut self) -> Result<Vec<Monitored>, String> {
        let answer = self.ask(&["SENTINEL", "MASTERS"]).await?;
        let strange = || format!("{} describes its masters in an unknown way", self.addr);
        items(&answer).iter().map(|one| Monitored::read(one).ok_or_else(strange)).collect()
    }

    /// The replicas of a master.
    pub(super) async fn replicas(&mut self, name: &str) -> Result<Vec<Addr>, String> {
        let answer = self.ask(&["SENTINEL", "SLAVES", name]).await?;
        Ok(items(&answer).iter().filter_map(|one| addr(&fields(one))).collect())
    }

    /// The other Sentinels of all its masters.
    async fn others(&mut self) -> Result<BTreeSet<Addr>, String> {
        let mut others = BTreeSet::new();
        for monitored in self.monitored().await? {
            let answer = self.ask(&["SENTINEL", "SENTINELS", &monitored.name]).await?;
            others.extend(items(&answer).iter().filter_map(|one| addr(&fields(one))));
        }
        Ok(others)
    }

    /// Changes the quorum, and reads it back.
    pub(super) async fn set_quorum(&mut self, name: &str, quorum: u64) -> Result<(), String> {
        let value = quorum.to_string();
        self.ask(&["SENTINEL", "SET", name, "quorum", &value]).await?;
        let monitored = self.monitored().await?;
        match monitored.iter().find(|monitored| monitored.name == name) {
            Some(monitored) if monitored.quorum == quorum => Ok(()),
            _ => Err(format!("{} did not accept the quorum {quorum} for {name}", self.addr)),
        }
    }

    /// The connection, to send a hello message.
    pub(super) fn client(&mut self) -> &mut Client {
        &mut self.client
    }
}

impl Monitored {
    fn read(frame: &Frame) -> Option<Self> {
        let fields = fields(frame);
        let number = |name: &str| fields.get(name)?.parse().ok();
        Some(Self {
            name: fields.get("name")?.clone(),
            master: addr(&fields)?,
            flags: fields.get("flags")?.split(',').map(str::to_owned).collect(),
            epoch: number("config-epoch")?,
            quorum: number("quorum")?,
            fields,
        })
    }

    /// Whether it can act.
    pub(super) fn is_armed(&self) -> bool {
        self.quorum < u64::from(DISARMED)
    }

    /// The configured quorum, without the amount that `takeover` adds.
    pub(super) fn quorum(&self) -> u64 {
        self.quorum % u64::from(DISARMED)
    }

    /// The quorum with which it does not act.
    pub(super) fn disarmed_quorum(&self) -> u64 {
        u64::from(DISARMED) + self.quorum()
    }

    /// Whether it is replacing the master now. Without its quorum it cannot be elected to do so.
    pub(super) fn is_failing_over(&self) -> bool {
        let waits = !self.is_armed() && self.field("failover-state") == Some("wait_start");
        self.flags.contains("failover_in_progress") && !waits
    }

    /// Whether it sees the master down.
    pub(super) fn is_down(&self) -> bool {
        self.flags.contains("s_down") || self.flags.contains("o_down")
    }

    /// Another field as text.
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }
}

fn explain(addr: &Addr, why: &Unanswered) -> String {
    let advice = match why {
        Unanswered::Refused(words)
            if words.starts_with("NOAUTH") || words.starts_with("WRONGPASS") =>
        {
            "; give its password with --sentinel-password-file"
        }
        Unanswered::Refused(_) | Unanswered::Silent(_) => "",
    };
    format!("the Sentinel {addr} cannot be asked: {why}{advice}")
}

fn text(frame: &Frame) -> Option<String> {
    frame.text().map(|text| String::from_utf8_lossy(text).into_owned())
}

fn items(frame: &Frame) -> &[Frame] {
    if let Frame::Array(items) = frame { items } else { &[] }
}

/// Names and values of an instance.
fn fields(frame: &Frame) -> BTreeMap<String, String> {
    let (pairs, _) = items(frame).as_chunks();
    pairs.iter().filter_map(|[name, value]| Some((text(name)?, text(value)?))).collect()
}

fn addr(fields: &BTreeMap<String, String>) -> Option<Addr> {
    Addr::new(fields.get("ip")?, fields.get("port")?.parse().ok()?).ok()
}
