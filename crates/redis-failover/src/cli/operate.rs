//! What `pause`, `resume`, `rule`, `forget` and `members` have in common: no node plans them, so the plan is made here.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use failover_core::time::Time;
use hyper::Method;
use jiff::SignedDuration;
use serde_json::Value;

use super::answers::{OneGroup, ReadMetadata, ShownCluster, ShownGroup, ShownGroups};
use super::consent::{self, Consent, Preview};
use super::node_answer::NodeAnswer;
use super::nodes::{self, CHANGE_TIMEOUT, Nodes, segment};
use super::output::{self, Output};
use super::{Environment, Failure};
use crate::config::{ConfigError, Origin};

/// Maximum number of affected groups that are listed by name.
pub(super) const NAMED_MAX: usize = 5;

const GROUP: &str = "group";
const INSTANCE: &str = "instance";
const FOR: &str = "for";
const UNTIL: &str = "until";

/// How a command that changes something talks to nodes and people.
#[derive(Clone, Debug)]
pub(super) struct Operator {
    pub(super) nodes: Nodes,
    pub(super) consent: Consent,
}

/// A request that changes something.
#[derive(Clone, Debug)]
pub(super) struct ChangeRequest {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) body: Option<Value>,
}

/// When a pause or rule expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    Never,
    At(Time),
    After(Duration),
}

/// The flags of every such command.
pub(super) fn args(command: Command) -> Command {
    command.arg(consent::arg()).args(nodes::args()).arg(output::arg())
}

/// The argument GROUP.
pub(super) fn group_arg() -> Arg {
    Arg::new(GROUP).value_name("GROUP").help("its name, or the address of its master")
}

/// The argument INSTANCE.
pub(super) fn instance_arg() -> Arg {
    Arg::new(INSTANCE).value_name("INSTANCE").required(true).help("the address of a server")
}

/// The group that is named, if one is.
pub(super) fn group(matches: &ArgMatches) -> Option<String> {
    matches.get_one::<String>(GROUP).cloned()
}

/// The instance that is named.
pub(super) fn instance(matches: &ArgMatches) -> String {
    matches.get_one::<String>(INSTANCE).cloned().unwrap_or_default()
}

/// The name of a single group, or "all N groups".
pub(super) fn describe_groups(groups: &[ShownGroup]) -> String {
    match groups {
        [group] => group.name.clone(),
        groups => format!("all {} groups", groups.len()),
    }
}

impl Operator {
    pub(super) fn read(
        matches: &ArgMatches,
        environment: Environment<'_>,
    ) -> Result<Self, ConfigError> {
        let nodes = Nodes::read(matches, environment)?;
        Ok(Self { nodes, consent: Consent::read(matches) })
    }

    /// The named group, or all.
    pub(super) async fn groups(&self, named: Option<&str>) -> Result<Vec<ShownGroup>, Failure> {
        let Some(named) = named else {
            return Ok(self
                .nodes
                .get("/v1/groups")
                .await?
                .read::<ReadMetadata<ShownGroups>>()?
                .content
                .groups);
        };
        let answer = self.nodes.get(&format!("/v1/groups/{}", segment(named))).await?;
        Ok(vec![answer.read::<ReadMetadata<OneGroup>>()?.content.group])
    }

    /// Sends the change after the user has confirmed it.
    pub(super) async fn change(
        &self,
        change: &ChangeRequest,
        plan: &Preview,
        output: &Output,
    ) -> Result<NodeAnswer, Failure> {
        self.consent.ask(plan, output)?;
        let ChangeRequest { method, path, body } = change;
        self.nodes.ask(method, path, body.as_ref(), CHANGE_TIMEOUT).await
    }
}

impl Expiry {
    /// The flags that set the expiry.
    pub(super) fn args(command: Command) -> Command {
        command
            .arg(
                Arg::new(FOR)
                    .long(FOR)
                    .value_name("TIME")
                    .value_parser(|given: &str| {
                        let time: Result<SignedDuration, _> = given.parse();
                        let time = time.ok().and_then(|time| Duration::try_from(time).ok());
                        time.filter(|time| !time.is_zero()).ok_or("write a time as 30m or 2h")
                    })
                    .conflicts_with(UNTIL)
                    .help("ends automatically after this duration, such as 30m or 2h"),
            )
            .arg(
                Arg::new(UNTIL)
                    .long(UNTIL)
                    .value_name("MOMENT")
                    .help("ends automatically at this time, such as 2030-01-31T23:59:00Z"),
            )
    }

    pub(super) fn read(matches: &ArgMatches) -> Result<Self, ConfigError> {
        if let Some(after) = matches.get_one::<Duration>(FOR) {
            return Ok(Self::After(*after));
        }
        match matches.get_one::<String>(UNTIL).map(|until| Time::parse(until)) {
            None => Ok(Self::Never),
            Some(Some(at)) => Ok(Self::At(at)),
            Some(None) => {
                Err(Origin::Flag { name: UNTIL }.error("write a time as 2030-01-31T23:59:00Z"))
            }
        }
    }

    /// The expiry time by the clock of the nodes, because they evaluate it.
    pub(super) async fn resolve(self, nodes: &Nodes) -> Result<Option<Time>, Failure> {
        match self {
            Self::Never => Ok(None),
            Self::At(at) => Ok(Some(at)),
            Self::After(after) => Ok(Some(ShownCluster::find_leader(nodes).await?.as_of + after)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(args: &[&str]) -> Result<Expiry, String> {
        let command = Expiry::args(Command::new("pause"));
        let args = std::iter::once(&"pause").chain(args);
        let matches = command.try_get_matches_from(args).map_err(|error| error.to_string())?;
        Expiry::read(&matches).map_err(|error| error.to_string())
    }

    #[test]
    fn an_expiry_is_a_duration_or_a_timestamp() {
        assert_eq!(end(&[]), Ok(Expiry::Never));
        assert_eq!(end(&["--for", "30m"]), Ok(Expiry::After(Duration::from_secs(1800))));
        assert_eq!(end(&["--for", "1h 30m"]), Ok(Expiry::After(Duration::from_secs(5400))));
        let at = Time::from_millis(1_500);
        assert_eq!(end(&["--until", "1970-01-01T00:00:01.5Z"]), Ok(Expiry::At(at)));
        for wrong in ["2", "soon", "0s", "-5m"] {
            let error = end(&[&format!("--for={wrong}")]).expect_err(wrong);
            assert!(error.contains("write a time as 30m or 2h"), "{error}");
        }
        assert!(end(&["--until", "tomorrow"]).expect_err("no moment").contains("flag -until"));
        assert!(end(&["--for", "1h", "--until", "tomorrow"]).is_err());
    }
}
