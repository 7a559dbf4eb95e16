//! The named conclusion about a group, with a one-sentence reason. A pure function of what is known.

use std::time::Duration;

use crate::addr::Addr;
use crate::group::Diagnosis;
use crate::group::Watches;
use crate::group::conclusion::Veto;
use crate::group::elect::{Contest, Drawback, ago, drawbacks, judge};
use crate::group::fencing::not_durable;
use crate::group::identity::{follows_recorded, same_process};
use crate::group::quorum::Peers;
use crate::group::restart::{Restarted, describe_keys};
use crate::instance::{Link, Role};
use crate::node::NodeId;
use crate::policy::Policy;
use crate::record::{GroupEntry, Phase};
use crate::time::Time;
use crate::view::{How, State};
use crate::watch::{Death, Watch};

mod misconfigured;

use misconfigured::misconfigured;

/// How long a replica may wait for its first copy: a master begins it 5 s after the first request, for all replicas that
/// have asked by then (`repl-diskless-sync-delay`), and the link is down meanwhile.
const FIRST_COPY_WITHIN: Duration = Duration::from_secs(10);

/// What a diagnosis is made from.
#[derive(Clone, Copy)]
pub(crate) struct Symptoms<'a> {
    pub(crate) entry: &'a GroupEntry,
    pub(crate) watches: &'a Watches,
    pub(crate) policy: &'a Policy,
    pub(crate) now: Time,
    /// Whether a leader is known, or was a moment ago.
    pub(crate) led: bool,
    pub(crate) voters: &'a [NodeId],
    /// The voters that are known to be absent.
    pub(crate) absent: &'a [NodeId],
    /// Since when it is known who the recorded master is.
    pub(crate) master_since: Time,
    /// What the other nodes see.
    pub(crate) peers: &'a Peers,
    /// The objection of the other voters, or of a replica that still hears from the master, with its evidence.
    pub(crate) veto: Option<&'a Veto>,
    /// Until when the group counts as flapping.
    pub(crate) flapping: Option<Time>,
    /// The recorded master runs as another process than the recorded one.
    pub(crate) restarted: Option<&'a Restarted>,
}

impl<'a> Symptoms<'a> {
    fn watch(&self, addr: &Addr) -> Option<&'a Watch> {
        self.watches.get(addr)
    }

    fn others(&self) -> impl Iterator<Item = (&'a Addr, &'a Watch)> {
        self.watches.except(&self.entry.master)
    }

    fn contest(&self) -> Contest<'a> {
        Contest {
            entry: self.entry,
            watches: self.watches,
            policy: self.policy,
            peers: self.peers,
            tried: &[],
            dead_since: self
                .watch(&self.entry.master)
                .and_then(Watch::lost_since)
                .unwrap_or(self.now),
            read_after: None,
            emptied: self.restarted == Some(&Restarted::Emptied),
            now: self.now,
        }
    }

    /// Whether any instance could be promoted.
    fn candidate(&self) -> bool {
        let contest = self.contest();
        self.others().any(|(addr, _)| judge(&contest, addr).is_ok())
    }

    /// Why each instance but the master could not be promoted, as one list.
    fn not_eligible(&self) -> String {
        let contest = self.contest();
        let reasons = self.others().filter_map(|(addr, _)| {
            let why = judge(&contest, addr).err()?;
            Some(format!("{addr} {why}"))
        });
        reasons.collect::<Vec<String>>().join("; ")
    }
}

/// What was concluded. The sentence is made when it is read.
pub(crate) struct Finding<'a> {
    pub(crate) diagnosis: Diagnosis,
    words: Box<dyn FnOnce() -> String + 'a>,
}

impl<'a> Finding<'a> {
    fn new(diagnosis: Diagnosis, words: impl FnOnce() -> String + 'a) -> Self {
        Self { diagnosis, words: Box::new(words) }
    }

    /// The reason in one sentence.
    pub(crate) fn reason(self) -> String {
        (self.words)()
    }
}

/// Returns the diagnosis and its reason.
pub(crate) fn diagnose<'a>(symptoms: &'a Symptoms<'a>) -> Finding<'a> {
    let Symptoms { entry, now, .. } = *symptoms;
    let master = &entry.master;
    let Some(watch) = symptoms.watch(master) else {
        return Finding::new(Diagnosis::NotYetSeen, move || {
            format!("{master} is not monitored yet")
        });
    };
    if !symptoms.led {
        return Finding::new(Diagnosis::QuorumLost, || {
            "no leader is known, so no node acts on any group; this node continues to monitor"
                .to_owned()
        });
    }
    if watch.state() != State::Down
        && let Some(finding) = too_few_voters(symptoms)
    {
        return finding;
    }
    match watch.state() {
        State::Down => dead(symptoms, watch),
        State::Unknown if watch.how() == How::Auth => auth(master, watch),
        State::Unknown => Finding::new(Diagnosis::NotYetSeen, move || {
            format!("{master} has not answered yet{}", detail(watch))
        }),
        State::Up => match watch.how() {
            How::Auth => auth(master, watch),
            How::Busy => Finding::new(Diagnosis::MasterBusy, move || {
                format!("the master {master} answers, but serves no clients{}", detail(watch))
            }),
            How::Misconf => Finding::new(Diagnosis::MasterMisconfigured, move || {
                format!("the master {master} refuses writes{}", detail(watch))
            }),
            How::Loading => Finding::new(Diagnosis::MasterLoading, move || {
                let since = ago(now, watch.since());
                format!("the master {master} has been loading its data for {since}")
            }),
            How::Replied | How::Refusing | How::Silent | How::Garbage | How::Unresolved => {
                alive(symptoms, watch)
            }
        },
    }
}

/// Too few voters to agree that the master is dead, while it is not.
fn too_few_voters<'a>(symptoms: &'a Symptoms<'a>) -> Option<Finding<'a>> {
    let Symptoms { voters, absent, policy, .. } = *symptoms;
    if absent.is_empty() {
        return None;
    }
    let quorum = policy.quorum_of(voters.len()).ok()?;
    let there = voters.iter().filter(|node| !absent.contains(node)).count();
    (there < quorum).then(|| {
        Finding::new(Diagnosis::QuorumLost, move || {
            let names: Vec<String> = absent.iter().map(ToString::to_string).collect();
            format!(
                "too few nodes are running ({there} of {}): {quorum} must agree that a master is dead; start {}, or remove \
                 nodes that are gone for good with DELETE /v1/cluster/members/ADDRESS",
                voters.len(),
                names.join(" and ")
            )
        })
    })
}

fn auth<'a>(master: &'a Addr, watch: &'a Watch) -> Finding<'a> {
    Finding::new(Diagnosis::AuthenticationFailed, move || {
        format!(
            "the master {master} refuses the login{}; check redis_user, redis_password and the permissions of the user",
            detail(watch)
        )
    })
}

/// The error text from the server or the system, to be appended to a message.
pub(crate) fn detail(watch: &Watch) -> String {
    watch.detail().map(|detail| format!(" ({detail})")).unwrap_or_default()
}

/// Describes how the master failed.
pub(crate) fn describe_death(master: &Addr, death: Death, watch: &Watch, now: Time) -> String {
    let since = watch.lost_since().unwrap_or(now);
    let since = ago(now, since);
    match death {
        Death::Refusing => {
            format!("the master {master} crashed or was shut down: connection refused for {since}")
        }
        Death::Hung if watch.last_reply().is_none() => format!(
            "the master {master} accepts connections, but has never sent this node a valid reply: it hangs, only one side \
             uses TLS, or another program uses the port{}",
            detail(watch)
        ),
        Death::Hung => format!(
            "the master {master} hangs: it accepts connections, but has not sent a valid reply for {since}{}",
            detail(watch)
        ),
        Death::Unreachable => {
            format!("the master {master} has been unreachable for {since}{}", detail(watch))
        }
        Death::Loading => {
            format!("the master {master} restarted and has been loading its data for {since}")
        }
        Death::Emptied => format!(
            "the master {master} restarted {} ago without its data or with older data: it has {}, and other instances have more",
            ago(now, watch.process_since()),
            describe_keys(watch)
        ),
    }
}

fn dead<'a>(symptoms: &'a Symptoms<'a>, watch: &'a Watch) -> Finding<'a> {
    let Symptoms { entry, peers, now, policy, veto, .. } = *symptoms;
    let master = &entry.master;
    let Some(death) = watch.death() else {
        return Finding::new(Diagnosis::NotYetSeen, move || {
            format!("the state of {master} is not known yet")
        });
    };
    let words = move || describe_death(master, death, watch, now);
    let answering = symptoms.others().any(|(addr, watch)| {
        watch.state() == State::Up || peers.facts(now, policy, addr).is_some()
    });
    // The others may see the group, and this node is the one that is cut off.
    let contradicted = matches!(veto, Some(Veto::Contradicted(_)));
    if !answering && !contradicted {
        return Finding::new(Diagnosis::WholeGroupUnreachable, move || {
            match symptoms.others().count() {
                0 => format!("{}; no other instance of the group is known", words()),
                others => format!(
                    "{}; none of the other {others} instances of the group answers either",
                    words()
                ),
            }
        });
    }
    if let Some(veto) = veto {
        let diagnosis = match veto {
            Veto::QuorumLost(_) => Diagnosis::QuorumLost,
            Veto::Contradicted(_) => Diagnosis::MasterUnreachableFromHere,
        };
        return Finding::new(diagnosis, move || format!("{}, but {}", words(), veto.why()));
    }
    if !symptoms.candidate() {
        return Finding::new(Diagnosis::NoEligibleReplica, move || {
            let reasons = symptoms.not_eligible();
            format!("{}, and no replica can take over: {reasons}", words())
        });
    }
    let sign = watch.trouble_since().unwrap_or(watch.since());
    if let Some(until) = symptoms.flapping
        && now < sign + policy.max_down_time
    {
        return Finding::new(Diagnosis::Flapping, move || {
            format!(
                "{}; the master was replaced too often, so until {until} a dead master is only replaced after max_down_time",
                words()
            )
        });
    }
    Finding::new(Diagnosis::of_death(death), words)
}

fn alive<'a>(symptoms: &'a Symptoms<'a>, watch: &'a Watch) -> Finding<'a> {
    let Symptoms { entry, now, .. } = *symptoms;
    let master = &entry.master;
    match symptoms.restarted {
        Some(Restarted::Emptied) => {
            return Finding::new(Diagnosis::MasterRestartedEmpty, move || {
                let words = describe_death(master, Death::Emptied, watch, now);
                match symptoms.veto {
                    Some(veto) => format!("{words}, but {}", veto.why()),
                    None => words,
                }
            });
        }
        Some(Restarted::Waiting { why, .. } | Restarted::Held(why)) => {
            return Finding::new(Diagnosis::MasterRestartedEmpty, || why.clone());
        }
        Some(Restarted::Asking { .. } | Restarted::Kept) | None => {}
    }
    let follows = watch.facts().and_then(|facts| Some((facts.asked_at, facts.follows()?)));
    if let Some((_, of)) = follows.filter(|(asked_at, _)| *asked_at >= symptoms.master_since) {
        return Finding::new(Diagnosis::MasterBecameReplica, move || {
            format!("the recorded master {master} reports to be a replica of {of}")
        });
    }
    if let Some(saga) = entry.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted) {
        return Finding::new(Diagnosis::Healthy, move || {
            let epoch = saga.history.epoch;
            format!("{master} is the master since epoch {epoch}, and the change is being completed")
        });
    }
    if let Some(why) = misconfigured(entry, watch) {
        return Finding::new(Diagnosis::MasterMisconfigured, move || why.clone());
    }
    if follows.is_some() {
        return Finding::new(Diagnosis::NotYetSeen, move || {
            format!("{master} was promoted, and has not answered since")
        });
    }
    let Following { up, broken } = match following(symptoms, watch) {
        Ok(following) => following,
        Err(wrong) => return wrong,
    };
    if let Some(unheard) = unheard(symptoms, watch) {
        return Finding::new(Diagnosis::NotYetSeen, move || {
            let who = unheard.map_or("its replicas".to_owned(), Addr::to_string);
            format!("the master {master} answers; waiting for the first answer of {who}")
        });
    }
    if symptoms.others().next().is_none() {
        return Finding::new(Diagnosis::NoReplicas, move || {
            format!("the master {master} answers, but has no replica that could replace it")
        });
    }
    if let Some((addr, since_secs)) = broken {
        return Finding::new(Diagnosis::ReplicationBroken, move || match since_secs {
            Some(secs) => format!("the link of {addr} to its master has been down for {secs} s"),
            None => format!(
                "{addr} has not completed a synchronisation with its master since its start"
            ),
        });
    }
    if !symptoms.candidate() {
        return Finding::new(Diagnosis::NoEligibleReplica, move || {
            let reasons = symptoms.not_eligible();
            format!("the master {master} answers, but no replica could replace it: {reasons}")
        });
    }
    let reason = move || describe_healthy(symptoms, watch, up);
    if let Some(until) = symptoms.flapping {
        return Finding::new(Diagnosis::Flapping, move || {
            format!(
                "{}, but the masters before it died shortly after each other; this is watched until {until}",
                reason()
            )
        });
    }
    if let Some(not_durable) = not_durable(entry) {
        return Finding::new(Diagnosis::FencingNotDurable, move || {
            format!("{}, but {not_durable}", reason())
        });
    }
    Finding::new(Diagnosis::Healthy, reason)
}

/// The state of the replicas that follow the recorded master.
#[derive(Default)]
struct Following<'a> {
    /// How many follow.
    up: usize,
    /// A replica whose link is down, and the duration in seconds that it reports.
    broken: Option<(&'a Addr, Option<u64>)>,
}

/// The replicas that follow the master; or what is wrong with one that does not.
fn following<'a>(
    symptoms: &'a Symptoms<'a>,
    watch: &'a Watch,
) -> Result<Following<'a>, Finding<'a>> {
    let Symptoms { entry, policy, now, watches, .. } = *symptoms;
    let master = &entry.master;
    let others =
        || symptoms.others().filter_map(|(addr, watch)| Some((addr, watch, watch.facts()?)));
    let second = others().find(|(_, other, facts)| {
        let itself = watch.facts().is_some_and(|master| same_process(master, facts));
        other.serves() && facts.takes_writes() && !itself
    });
    if let Some((addr, ..)) = second {
        return Err(Finding::new(Diagnosis::TwoMasters, move || {
            format!("{addr} reports to be a master, in addition to the recorded master {master}")
        }));
    }
    let mut following = Following::default();
    for (addr, watch, facts) in others().filter(|(_, watch, _)| watch.serves()) {
        match &facts.role {
            Role::Master { .. } => {}
            Role::Replica { master: of, .. } if !follows_recorded(entry, watches, addr, facts) => {
                return Err(Finding::new(Diagnosis::ReplicaOfWrongMaster, move || {
                    format!("{addr} follows {of} instead of the recorded master {master}")
                }));
            }
            Role::Replica { link: Link::Up { .. }, .. } => following.up += 1,
            Role::Replica { link: Link::Down { since_secs }, .. } => {
                // A link that was lost a moment ago normally recovers by itself.
                let patience = match since_secs {
                    Some(_) => policy.max_down_time,
                    None => policy.max_down_time.max(FIRST_COPY_WITHIN),
                };
                if now.since(watch.standing_since()) >= patience {
                    following.broken = Some((addr, *since_secs));
                }
            }
            Role::Replica { link: Link::Syncing, .. } => {}
        }
    }
    Ok(following)
}

/// An instance that has not answered yet and is new enough to wait for. `Some(None)`: the master lists replicas that are not
/// in the record.
fn unheard<'a>(symptoms: &'a Symptoms<'a>, watch: &'a Watch) -> Option<Option<&'a Addr>> {
    let attached = match watch.facts().map(|facts| &facts.role) {
        Some(Role::Master { replicas }) => replicas.len(),
        Some(Role::Replica { .. }) | None => 0,
    };
    let young = |watch: &Watch| {
        watch.state() == State::Unknown
            && watch.last_reply().is_none()
            && symptoms.now.since(watch.since()) < symptoms.policy.max_down_time
    };
    let named = symptoms.others().find(|(_, watch)| young(watch)).map(|(addr, _)| Some(addr));
    named.or_else(|| (symptoms.others().next().is_none() && attached > 0).then_some(None))
}

/// The description of a group that can be failed over.
fn describe_healthy(symptoms: &Symptoms<'_>, watch: &Watch, up: usize) -> String {
    let master = &symptoms.entry.master;
    if let Some(since) = watch.trouble_since() {
        return format!("the master {master} has been in doubt for {}", ago(symptoms.now, since));
    }
    let down: Vec<String> = symptoms
        .others()
        .filter(|(_, watch)| watch.state() == State::Down)
        .map(|(addr, watch)| format!("{addr} has been down since {}", watch.since()))
        .collect();
    let mut reason = format!("the master {master} answers and {up} of its replicas follow it");
    let contest = symptoms.contest();
    let poor = symptoms.others().filter_map(|(addr, _)| {
        let facts = judge(&contest, addr).ok()?;
        let against = drawbacks(&contest, addr, facts);
        Some((addr, against)).filter(|(_, against)| !against.is_empty())
    });
    for (addr, against) in poor {
        let against: Vec<String> = against.iter().map(Drawback::describe).collect();
        reason = format!("{reason}; {addr} {}", against.join(", and "));
    }
    if down.is_empty() { reason } else { format!("{reason}; {}", down.join(", ")) }
}
