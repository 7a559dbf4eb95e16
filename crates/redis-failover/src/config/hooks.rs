//! Settings of scripts and webhooks.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use failover_core::policy::GROUP_NAME_BYTES_MAX;
use failover_core::record::HookEvent;
use secrecy::{ExposeSecret, SecretString};

use super::{Config, InvalidSetting, RepeatedTable};

/// Maximum number of webhooks of a node.
pub const WEBHOOKS_MAX: usize = 64;
/// Maximum `timeout_ms` of a webhook, and maximum `script_timeout`.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The scripts of a group, or of all groups without their own. Each is the path of an executable file; `None`: no
/// script. Scripts run without a shell, in a process group of their own. No signal handler is needed (since Linux 5.3;
/// before that tokio uses SIGCHLD).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scripts {
    /// Runs for every event, with Sentinel's arguments: `TYPE MESSAGE`.
    pub notification: Option<PathBuf>,
    /// Runs after a change of master, with Sentinel's arguments: `GROUP leader|observer start FROM-IP FROM-PORT TO-IP
    /// TO-PORT`. It runs on every node; only the leader passes `leader`.
    pub client_reconfig: Option<PathBuf>,
    /// Runs on the leader before a failover: `GROUP leader before FROM-IP FROM-PORT TO-IP TO-PORT`. An exit status
    /// other than 0 is a veto, and its standard error is the reason.
    pub before_failover: Option<PathBuf>,
}

/// Settings of all scripts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptLimits {
    /// A script that runs longer is killed, with its child processes.
    pub timeout: Duration,
    /// The pause after the first failure of a script. Each pause is twice as long as the one before. After ten attempts
    /// the event is given up.
    pub retry_delay: Duration,
    /// Environment variables that scripts receive, in addition to PATH, HOME and a few for the user and the language.
    /// Other variables may contain passwords, and are left out.
    pub env: Vec<String>,
    /// The working directory of scripts; `None`: that of this process.
    pub dir: Option<PathBuf>,
}

impl Default for ScriptLimits {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(60),
            retry_delay: Duration::from_secs(30),
            env: Vec::new(),
            dir: None,
        }
    }
}

/// A service that receives events over HTTP.
///
/// It gets a POST request with a [`crate::HookCall`] as JSON and the headers `Idempotency-Key` (its `id`),
/// `Redis-Failover-Event`, `Redis-Failover-Attempt` (from 1) and, with a secret, `Redis-Failover-Signature`: `sha256=`
/// and the HMAC-SHA256 of the body in hexadecimal digits. A status of 200 to 299 confirms the event. After any other
/// result there are more attempts, for a day. If `before_failover` is among its events, it can veto a failover with the
/// status 409 and `{"reason": …}`. `Debug` shows neither its URL, which may contain a password, nor its secret.
#[derive(Clone, Debug)]
pub struct WebhookConfig {
    /// Its name in `GET /v1/hooks`, in logs and in the record. It must be the same on every node.
    pub name: String,
    /// Its address: `http://` or `https://`.
    pub url: SecretString,
    /// The events that it receives.
    pub events: BTreeSet<HookEvent>,
    /// The names of the groups whose events it receives; empty: all groups.
    pub groups: BTreeSet<String>,
    /// The key for signatures; `None`: no signatures.
    pub secret: Option<SecretString>,
    /// Maximum time for one attempt.
    pub timeout: Duration,
}

impl WebhookConfig {
    /// A webhook for all events of all groups, without signatures. It is not asked before failovers.
    pub fn new(name: &str, url: &str) -> Self {
        let events = HookEvent::ALL.into_iter();
        Self {
            name: name.to_owned(),
            url: SecretString::from(url),
            events: events.filter(|event| *event != HookEvent::BeforeFailover).collect(),
            groups: BTreeSet::new(),
            secret: None,
            timeout: Duration::from_secs(5),
        }
    }
}

impl Scripts {
    /// The scripts with the names of their settings.
    pub(super) fn paths(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        [
            ("notification_script", &self.notification),
            ("client_reconfig_script", &self.client_reconfig),
            ("before_failover_script", &self.before_failover),
        ]
        .into_iter()
        .filter_map(|(key, path)| Some((key, path.as_deref()?)))
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        for (key, path) in self.paths() {
            let why = match std::fs::metadata(path) {
                Err(error) => format!("cannot be run: {error}"),
                Ok(file) if !file.is_file() => "is not a file".to_owned(),
                Ok(file) if file.permissions().mode() & 0o111 == 0 => {
                    "is not executable; run chmod +x on it".to_owned()
                }
                Ok(_) => continue,
            };
            return Err((key, format!("{key} {} {why}", path.display())));
        }
        Ok(())
    }
}

impl Config {
    /// The scripts of a group.
    pub fn scripts_of(&self, group: &str) -> &Scripts {
        self.group(group).and_then(|group| group.scripts.as_ref()).unwrap_or(&self.scripts)
    }

    pub(super) fn check_hooks(&self) -> Result<(), InvalidSetting> {
        let whole = |key, message| InvalidSetting::new(&[key], message);
        self.scripts.check().map_err(|(key, message)| whole(key, message))?;
        for (index, group) in self.groups.iter().enumerate() {
            let Some(scripts) = &group.scripts else { continue };
            scripts.check().map_err(|(key, message)| {
                InvalidSetting::new(&[key], format!("group \"{}\": {message}", group.name))
                    .within(RepeatedTable::Group(index))
            })?;
        }
        let limits = &self.script_limits;
        if limits.timeout.is_zero() || limits.timeout > TIMEOUT_MAX {
            let message = format!(
                "script_timeout is {} s, but must be more than 0 and at most an hour",
                limits.timeout.as_secs_f64()
            );
            return Err(whole("script_timeout", message));
        }
        if limits.retry_delay.is_zero() || limits.retry_delay > TIMEOUT_MAX {
            let message = format!(
                "script_retry_delay is {} s, but must be more than 0 and at most an hour",
                limits.retry_delay.as_secs_f64()
            );
            return Err(whole("script_retry_delay", message));
        }
        let of_program = |name: &&String| name.starts_with("REDIS_FAILOVER_");
        if let Some(name) = limits.env.iter().find(of_program) {
            let message = format!(
                "script_env has {name}, which is a setting of this program and may be a password"
            );
            return Err(whole("script_env", message));
        }
        for (index, webhook) in self.webhooks.iter().enumerate() {
            let checked = webhook.check(&self.webhooks[..index]);
            checked.map_err(|message| {
                InvalidSetting::new(&[], message).within(RepeatedTable::Webhook(index))
            })?;
        }
        Ok(())
    }
}

impl WebhookConfig {
    fn check(&self, earlier: &[Self]) -> Result<(), String> {
        if earlier.len() >= WEBHOOKS_MAX {
            return Err(format!("a node has at most {WEBHOOKS_MAX} webhooks"));
        }
        let name = &self.name;
        // The default name is taken from the URL, so the URL is checked first.
        check_url(self.url.expose_secret()).map_err(|why| match name.as_str() {
            "" => format!("the url of this webhook {why}"),
            name => format!("the url of the webhook \"{name}\" {why}"),
        })?;
        let bad = |c: char| c.is_whitespace() || c.is_control();
        if name.is_empty() || name.len() > GROUP_NAME_BYTES_MAX || name.chars().any(bad) {
            return Err(format!(
                "the name of a webhook must have 1 to {GROUP_NAME_BYTES_MAX} bytes and no spaces: {name:?}"
            ));
        }
        let ours = name.starts_with("handler-")
            || name.ends_with("_script")
            || matches!(name.as_str(), "xcodis" | "codis");
        if ours || earlier.iter().any(|other| other.name == *name) {
            return Err(format!(
                "the webhook \"{name}\" needs another name: hook names must be unique"
            ));
        }
        if self.timeout.is_zero() || self.timeout > TIMEOUT_MAX {
            return Err(format!(
                "timeout_ms of the webhook \"{name}\" must be more than 0 and at most an hour"
            ));
        }
        if self.events.is_empty() {
            return Err(format!(
                "the webhook \"{name}\" has no events, so it would never be called"
            ));
        }
        Ok(())
    }
}

/// Checks a URL. The error does not repeat it.
fn check_url(url: &str) -> Result<(), String> {
    if url.is_empty() {
        return Err("is missing".to_owned());
    }
    let url: hyper::Uri = url.parse().map_err(|_| "is not a valid URL".to_owned())?;
    match url.scheme_str() {
        Some("http" | "https") => {}
        Some(_) | None => return Err("must begin with http:// or https://".to_owned()),
    }
    match url.authority() {
        None => Err("names no host".to_owned()),
        Some(authority) if authority.as_str().contains('@') => {
            Err("contains a login; set secret to sign the requests instead".to_owned())
        }
        Some(_) => Ok(()),
    }
}
