//! The named conclusion about a group, with a one-sentence reason. A pure function of what is known.

use std::time::Duration;

use crate::addr::Addr;
use crate::group::amounts::describe_keys;
use crate::group::conclusion::Dissent;
use crate::group::elect::{Drawback, ago, drawbacks, judge};
use crate::group::fencing::not_durable;
use crate::group::identity::{follows_recorded, same_process};
use crate::group::reign::Restarted;
use crate::group::{Context, Diagnosis, Group};
use crate::instance::{Link, Role};
use crate::record::Phase;
use crate::time::Time;
use crate::view::{How, State};
use crate::watch::{Death, Watch};

mod misconfigured;

use misconfigured::misconfigured;

/// How long a replica may wait for its first copy: a master begins it 5 s after the first request, for all replicas that
/// have asked by then (`repl-diskless-sync-delay`), and the link is down meanwhile.
const FIRST_COPY_WITHIN: Duration = Duration::from_secs(10);

impl Group {
    /// Whether any instance could be promoted.
    fn has_candidate(&self, now: Time) -> bool {
        self.others().any(|(addr, _)| self.eligible(now, addr).is_ok())
    }

    /// Why each instance but the master could not be promoted, as one list.
    fn describe_ineligible(&self, now: Time) -> String {
        let reasons = self.others().filter_map(|(addr, _)| {
            let why = self.eligible(now, addr).err()?;
            Some(format!("{addr} {why}"))
        });
        reasons.collect::<Vec<String>>().join("; ")
    }
}

/// What was concluded. The sentence is made when it is read.
pub(crate) struct Assessment<'a> {
    pub(crate) diagnosis: Diagnosis,
    words: Box<dyn FnOnce() -> String + 'a>,
}

impl<'a> Assessment<'a> {
    fn new(diagnosis: Diagnosis, words: impl FnOnce() -> String + 'a) -> Self {
        Self { diagnosis, words: Box::new(words) }
    }

    /// The reason in one sentence.
    pub(crate) fn reason(self) -> String {
        (self.words)()
    }
}

/// Returns the diagnosis and its reason.
pub(crate) fn diagnose<'a>(group: &'a Group, ctx: &Context<'a>) -> Assessment<'a> {
    let (master, now) = (&group.record.master, ctx.now);
    let Some(watch) = group.master() else {
        return Assessment::new(Diagnosis::NotYetSeen, move || {
            format!("{master} is not monitored yet")
        });
    };
    if !ctx.led {
        return Assessment::new(Diagnosis::QuorumLost, || {
            "no leader is known, so no node acts on any group; this node continues to monitor"
                .to_owned()
        });
    }
    if watch.state() != State::Down
        && let Some(assessment) = too_few_voters(group, ctx)
    {
        return assessment;
    }
    match watch.state() {
        State::Down => dead(group, now, watch),
        State::Unknown if watch.how() == How::Auth => auth(master, watch),
        State::Unknown => Assessment::new(Diagnosis::NotYetSeen, move || {
            format!("{master} has not answered yet{}", detail(watch))
        }),
        State::Up => match watch.how() {
            How::Auth => auth(master, watch),
            How::Busy => Assessment::new(Diagnosis::MasterBusy, move || {
                format!("the master {master} answers, but serves no clients{}", detail(watch))
            }),
            How::Misconf => Assessment::new(Diagnosis::MasterMisconfigured, move || {
                format!("the master {master} refuses writes{}", detail(watch))
            }),
            How::Loading => Assessment::new(Diagnosis::MasterLoading, move || {
                let since = ago(now, watch.since());
                format!("the master {master} has been loading its data for {since}")
            }),
            How::Replied | How::Refusing | How::Silent | How::Garbage | How::Unresolved => {
                alive(group, now, watch)
            }
        },
    }
}

/// Too few voters to agree that the master is dead, while it is not.
fn too_few_voters<'a>(group: &'a Group, ctx: &Context<'a>) -> Option<Assessment<'a>> {
    let Context { voters, absent, .. } = *ctx;
    if absent.is_empty() {
        return None;
    }
    let quorum = group.policy.quorum_of(voters.len()).ok()?;
    let there = voters.iter().filter(|node| !absent.contains(node)).count();
    (there < quorum).then(|| {
        Assessment::new(Diagnosis::QuorumLost, move || {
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

fn auth<'a>(master: &'a Addr, watch: &'a Watch) -> Assessment<'a> {
    Assessment::new(Diagnosis::AuthenticationFailed, move || {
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

fn dead<'a>(group: &'a Group, now: Time, watch: &'a Watch) -> Assessment<'a> {
    let Group { record, policy, .. } = group;
    let (master, dissent) = (&record.master, group.conclusion.dissent());
    let Some(death) = watch.death() else {
        return Assessment::new(Diagnosis::NotYetSeen, move || {
            format!("the state of {master} is not known yet")
        });
    };
    let words = move || describe_death(master, death, watch, now);
    let answering = group.others().any(|(addr, watch)| {
        watch.state() == State::Up || group.term.peers.facts(now, policy, addr).is_some()
    });
    // The others may see the group, and this node is the one that is cut off.
    let contradicted = matches!(dissent, Some(Dissent::Contradicted(_)));
    if !answering && !contradicted {
        return Assessment::new(Diagnosis::WholeGroupUnreachable, move || {
            match group.others().count() {
                0 => format!("{}; no other instance of the group is known", words()),
                others => format!(
                    "{}; none of the other {others} instances of the group answers either",
                    words()
                ),
            }
        });
    }
    if let Some(dissent) = dissent {
        let diagnosis = match dissent {
            Dissent::QuorumLost(_) => Diagnosis::QuorumLost,
            Dissent::Contradicted(_) => Diagnosis::MasterUnreachableFromHere,
        };
        return Assessment::new(diagnosis, move || format!("{}, but {}", words(), dissent.why()));
    }
    if !group.has_candidate(now) {
        return Assessment::new(Diagnosis::NoEligibleReplica, move || {
            let reasons = group.describe_ineligible(now);
            format!("{}, and no replica can take over: {reasons}", words())
        });
    }
    let sign = watch.trouble_since().unwrap_or(watch.since());
    if let Some(until) = group.brakes.flapping_until(now, &group.policy)
        && now < sign + policy.max_down_time
    {
        return Assessment::new(Diagnosis::Flapping, move || {
            format!(
                "{}; the master was replaced too often, so until {until} a dead master is only replaced after max_down_time",
                words()
            )
        });
    }
    Assessment::new(Diagnosis::of_death(death), words)
}

fn alive<'a>(group: &'a Group, now: Time, watch: &'a Watch) -> Assessment<'a> {
    let entry = &group.record;
    let master = &entry.master;
    match group.reign.restarted() {
        Some(Restarted::Emptied) => {
            return Assessment::new(Diagnosis::MasterRestartedEmpty, move || {
                let words = describe_death(master, Death::Emptied, watch, now);
                match group.conclusion.dissent() {
                    Some(dissent) => format!("{words}, but {}", dissent.why()),
                    None => words,
                }
            });
        }
        Some(Restarted::Waiting { why, .. } | Restarted::Held(why)) => {
            return Assessment::new(Diagnosis::MasterRestartedEmpty, || why.clone());
        }
        Some(Restarted::Asking { .. } | Restarted::Kept) | None => {}
    }
    let follows = watch.facts().and_then(|facts| Some((facts.asked_at, facts.follows()?)));
    if let Some((_, of)) = follows.filter(|(asked_at, _)| *asked_at >= group.reign.since()) {
        return Assessment::new(Diagnosis::MasterBecameReplica, move || {
            format!("the recorded master {master} reports to be a replica of {of}")
        });
    }
    if let Some(saga) = entry.saga.as_ref().filter(|saga| saga.phase == Phase::Promoted) {
        return Assessment::new(Diagnosis::Healthy, move || {
            let epoch = saga.history.epoch;
            format!("{master} is the master since epoch {epoch}, and the change is being completed")
        });
    }
    if let Some(why) = misconfigured(entry, watch) {
        return Assessment::new(Diagnosis::MasterMisconfigured, move || why.clone());
    }
    if follows.is_some() {
        return Assessment::new(Diagnosis::NotYetSeen, move || {
            format!("{master} was promoted, and has not answered since")
        });
    }
    let Following { up, broken } = match following(group, now, watch) {
        Ok(following) => following,
        Err(wrong) => return wrong,
    };
    if let Some(unheard) = unheard(group, now, watch) {
        return Assessment::new(Diagnosis::NotYetSeen, move || {
            let who = unheard.map_or("its replicas".to_owned(), Addr::to_string);
            format!("the master {master} answers; waiting for the first answer of {who}")
        });
    }
    if group.others().next().is_none() {
        return Assessment::new(Diagnosis::NoReplicas, move || {
            format!("the master {master} answers, but has no replica that could replace it")
        });
    }
    if let Some((addr, since_secs)) = broken {
        return Assessment::new(Diagnosis::ReplicationBroken, move || match since_secs {
            Some(secs) => format!("the link of {addr} to its master has been down for {secs} s"),
            None => format!(
                "{addr} has not completed a synchronisation with its master since its start"
            ),
        });
    }
    if !group.has_candidate(now) {
        return Assessment::new(Diagnosis::NoEligibleReplica, move || {
            let reasons = group.describe_ineligible(now);
            format!("the master {master} answers, but no replica could replace it: {reasons}")
        });
    }
    let reason = move || describe_healthy(group, now, watch, up);
    if let Some(until) = group.brakes.flapping_until(now, &group.policy) {
        return Assessment::new(Diagnosis::Flapping, move || {
            format!(
                "{}, but the masters before it died shortly after each other; this is watched until {until}",
                reason()
            )
        });
    }
    if let Some(not_durable) = not_durable(entry) {
        return Assessment::new(Diagnosis::FencingNotDurable, move || {
            format!("{}, but {not_durable}", reason())
        });
    }
    Assessment::new(Diagnosis::Healthy, reason)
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
    group: &'a Group,
    now: Time,
    watch: &'a Watch,
) -> Result<Following<'a>, Assessment<'a>> {
    let Group { record: entry, policy, watches, .. } = group;
    let master = &entry.master;
    let others = || group.others().filter_map(|(addr, watch)| Some((addr, watch, watch.facts()?)));
    let second = others().find(|(_, other, facts)| {
        let itself = watch.facts().is_some_and(|master| same_process(master, facts));
        other.serves() && facts.takes_writes() && !itself
    });
    if let Some((addr, ..)) = second {
        return Err(Assessment::new(Diagnosis::TwoMasters, move || {
            format!("{addr} reports to be a master, in addition to the recorded master {master}")
        }));
    }
    let mut following = Following::default();
    for (addr, watch, facts) in others().filter(|(_, watch, _)| watch.serves()) {
        match &facts.role {
            Role::Master { .. } => {}
            Role::Replica { master: of, .. } if !follows_recorded(entry, watches, addr, facts) => {
                return Err(Assessment::new(Diagnosis::ReplicaOfWrongMaster, move || {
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
fn unheard<'a>(group: &'a Group, now: Time, watch: &'a Watch) -> Option<Option<&'a Addr>> {
    let attached = match watch.facts().map(|facts| &facts.role) {
        Some(Role::Master { replicas }) => replicas.len(),
        Some(Role::Replica { .. }) | None => 0,
    };
    let young = |watch: &Watch| {
        watch.state() == State::Unknown
            && watch.last_reply().is_none()
            && now.since(watch.since()) < group.policy.max_down_time
    };
    let named = group.others().find(|(_, watch)| young(watch)).map(|(addr, _)| Some(addr));
    named.or_else(|| (group.others().next().is_none() && attached > 0).then_some(None))
}

/// The description of a group that can be failed over.
fn describe_healthy(group: &Group, now: Time, watch: &Watch, up: usize) -> String {
    let master = &group.record.master;
    if let Some(since) = watch.trouble_since() {
        return format!("the master {master} has been in doubt for {}", ago(now, since));
    }
    let down: Vec<String> = group
        .others()
        .filter(|(_, watch)| watch.state() == State::Down)
        .map(|(addr, watch)| format!("{addr} has been down since {}", watch.since()))
        .collect();
    let mut reason = format!("the master {master} answers and {up} of its replicas follow it");
    let contest = group.contest_since_trouble(now);
    let poor = group.others().filter_map(|(addr, _)| {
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
