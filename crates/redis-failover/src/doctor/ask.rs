//! Asks all instances of a group at the same time, each on a connection of its own and with a time limit.

use std::collections::BTreeSet;
use std::time::Duration;

use failover_core::addr::Addr;
use failover_core::time::Time;
use futures_util::future::join_all;
use secrecy::ExposeSecret as _;
use tokio::time::{Instant, timeout_at};

use super::answers::{Allowed, Answers, Growth, Right, Topic, has_users, is_at_least};
use super::parameter::Parameter;
use crate::clock::Clock;
use crate::redis::{Frame, Interview, InterviewError, Login, SLAVEOF, ServerInfo, Version, fields};
use crate::resolve::Resolver;

/// Maximum time for the login and the first questions. It is longer than the limit for connecting.
const FIRST_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum time for the second questions. They begin after the slowest first answer, so a hanging server delays the
/// others only by that time.
const SECOND_TIMEOUT: Duration = Duration::from_millis(1000);
/// How long a master is observed to estimate its writes. A longer time would be more exact, but people wait for the
/// result.
const GROWTH_TIME: Duration = Duration::from_millis(500);
/// A server whose answers all took longer is timed once more.
const QUICK_ANSWER: Duration = Duration::from_millis(50);
/// Maximum number of users whose passwords are compared. A group has one, or one for each instance while they are being
/// changed.
const USERS_MAX: usize = 8;

/// The answers of one instance.
pub(super) struct Examined {
    pub(super) addr: Addr,
    pub(super) result: Result<Answers, InterviewError>,
}

/// What is needed to ask.
pub(super) struct Asker<'a> {
    pub(super) login: &'a Login,
    pub(super) resolver: &'a Resolver,
    pub(super) clock: Clock,
    /// A person has asked for this. Otherwise, questions that need additional rights are left out.
    pub(super) on_request: bool,
}

/// An instance that is being asked.
struct PendingInstance {
    addr: Addr,
    /// The connection is dropped while an answer is missing, because that would be mistaken for the answer to a later
    /// question.
    result: Result<(Option<Interview>, Answers), InterviewError>,
    /// When its reply to `INFO` arrived.
    info_received_at: Time,
}

impl Asker<'_> {
    /// Asks all instances. The offset of `growing` is read twice.
    pub(super) async fn ask(&self, addrs: Vec<Addr>, growing: &Addr) -> Vec<Examined> {
        let deadline = self.clock.now() + FIRST_TIMEOUT;
        let first = addrs.into_iter().map(|addr| self.first_round(addr, deadline));
        let instances = join_all(first).await;
        // A replica logs in to another server as one of its users, so all servers are asked about these users.
        let answers = instances.iter().filter_map(|instance| instance.result.as_ref().ok());
        let answers: Vec<&Answers> = answers.map(|(_, answers)| answers).collect();
        let users = match self.skips_privileged_questions() && !has_other_masterauth(&answers) {
            true => BTreeSet::new(),
            false => {
                users_to_compare(answers.iter().filter_map(|one| one.text(Parameter::MasterUser)))
            }
        };
        let deadline = self.clock.now() + SECOND_TIMEOUT;
        let second = instances
            .into_iter()
            .map(|instance| self.second_round(instance, &users, growing, deadline));
        join_all(second).await
    }

    async fn first_round(&self, addr: Addr, deadline: Time) -> PendingInstance {
        let until = self.clock.instant(deadline);
        let begun = Interview::begin(&addr, self.login, self.resolver, self.clock);
        let begun =
            timeout_at(until, begun).await.unwrap_or_else(|_| Err(timeout_error(FIRST_TIMEOUT)));
        let mut interview = match begun {
            Ok(interview) => interview,
            Err(why) => {
                return PendingInstance { addr, result: Err(why), info_received_at: Time::ZERO };
            }
        };
        let mut answers = Answers::new(
            interview.health.clone(),
            interview.facts.clone(),
            interview.server().cloned(),
        );
        answers.socket = Some(interview.socket());
        answers.other_sockets = self.resolver.last_answer(&addr);
        answers.other_sockets.retain(|socket| *socket != interview.socket());
        answers.near_ends = interview.near_ends();
        let questions = self.questions(&answers);
        let words: Vec<Vec<String>> =
            questions.iter().map(|question| question.words(self, &answers)).collect();
        let asked = timeout_at(until, interview.ask(&words)).await;
        let interview = match asked.unwrap_or_else(|_| Err(timeout_error(FIRST_TIMEOUT))) {
            Ok(frames) => {
                for (question, frame) in questions.iter().zip(&frames) {
                    question.read(&mut answers, frame);
                }
                Some(interview)
            }
            Err(why) => {
                for topic in questions.iter().filter_map(|question| question.topic()) {
                    answers.unanswered.insert(topic, describe_error(&why));
                }
                None
            }
        };
        let info_received_at = self.clock.now();
        PendingInstance { addr, result: Ok((interview, answers)), info_received_at }
    }

    async fn second_round(
        &self,
        instance: PendingInstance,
        users: &BTreeSet<String>,
        growing: &Addr,
        deadline: Time,
    ) -> Examined {
        let PendingInstance { addr, result, info_received_at } = instance;
        let (mut interview, mut answers) = match result {
            Ok((Some(interview), answers)) => (interview, answers),
            Ok((None, answers)) => return Examined { addr, result: Ok(answers) },
            Err(why) => return Examined { addr, result: Err(why) },
        };
        let until = self.clock.instant(deadline);
        if interview.round_trip > QUICK_ANSWER {
            // One of the two machines may just have been busy.
            let pinged = timeout_at(until, interview.ask(&[question(&["PING"])])).await;
            if !matches!(pinged, Ok(Ok(_))) {
                return Examined { addr, result: Ok(answers) };
            }
        }
        answers.round_trip = interview.round_trip;
        if matches!(answers.rights.get(&Right::Follow), Some(Allowed::No | Allowed::NoSuchCommand))
            && self.skips_privileged_questions()
        {
            let by_older_name = [Question::MayFollow(SLAVEOF).words(self, &answers)];
            if let Ok(Ok(frames)) = timeout_at(until, interview.ask(&by_older_name)).await {
                frames.iter().for_each(|frame| answers.read_follow_attempt(frame));
            }
        }
        if answers.server.as_ref().is_some_and(has_users) && !users.is_empty() {
            let questions: Vec<Vec<String>> =
                users.iter().map(|user| question(&["ACL", "GETUSER", user])).collect();
            let Some(frames) =
                ask_about(Topic::Accounts, &questions, &mut interview, &mut answers, until).await
            else {
                return Examined { addr, result: Ok(answers) };
            };
            users.iter().zip(&frames).for_each(|(user, frame)| answers.read_account(user, frame));
        }
        if answers.server.as_ref().is_some_and(can_try) && !self.skips_privileged_questions() {
            let questions: Vec<Vec<String>> =
                users.iter().flat_map(|user| may_copy(user)).collect();
            let Some(frames) =
                ask_about(Topic::Rights, &questions, &mut interview, &mut answers, until).await
            else {
                return Examined { addr, result: Ok(answers) };
            };
            users
                .iter()
                .zip(frames.chunks(2))
                .for_each(|(user, both)| answers.read_may_copy(user, both));
        }
        if self.on_request && answers.server.as_ref().is_some_and(has_users) {
            let questions = [question(&["ACL", "LIST"])];
            let Some(frames) =
                ask_about(Topic::Users, &questions, &mut interview, &mut answers, until).await
            else {
                return Examined { addr, result: Ok(answers) };
            };
            frames.iter().for_each(|frame| answers.read_users(frame));
        }
        if addr == *growing && self.on_request {
            let looked = self.growth(&mut interview, &answers, info_received_at);
            answers.growth = timeout_at(until, looked).await.ok().flatten();
        }
        Examined { addr, result: Ok(answers) }
    }

    /// How much data a master has written, by reading its offset again.
    async fn growth(
        &self,
        interview: &mut Interview,
        answers: &Answers,
        informed_at: Time,
    ) -> Option<Growth> {
        let before = answers.info_number("master_repl_offset")?;
        let history = answers.info_text("master_replid");
        tokio::time::sleep_until(self.clock.instant(informed_at + GROWTH_TIME)).await;
        let frames = interview.ask(&[question(&["INFO", "replication"])]).await.ok()?;
        let within = self.clock.now().since(informed_at);
        let text = frames.first()?.text()?;
        let find = |key: &str| fields(text).find(|(name, _)| *name == key).map(|(_, value)| value);
        let after = find("master_repl_offset")?.parse::<u64>().ok()?;
        // Offsets of different histories cannot be compared.
        let bytes = after.checked_sub(before).filter(|_| find("master_replid") == history)?;
        Some(Growth { bytes, within })
    }

    fn questions(&self, answers: &Answers) -> Vec<Question> {
        if answers.server.as_ref().is_some_and(|server| !server.commands.reports_settings) {
            return Vec::new();
        }
        let mut questions = vec![Question::Info];
        questions.extend(Parameter::ALL.map(Question::Setting));
        if self.skips_privileged_questions() {
            questions.push(Question::MayFollow(answers.words().replicaof));
            return questions;
        }
        questions.push(Question::Subscribers);
        if answers.server.as_ref().is_none_or(can_try) {
            questions.extend(Right::ALL.map(Question::Right));
            questions.push(Question::OlderRight);
        }
        questions.extend(Right::ALL.map(Question::Command));
        questions
    }

    /// Whether to leave out questions that the server would log as refused.
    fn skips_privileged_questions(&self) -> bool {
        !self.on_request && self.user() != "default"
    }

    /// The user name of this program.
    fn user(&self) -> &str {
        let user = self.login.user.as_deref().filter(|_| self.login.password.is_some());
        user.unwrap_or("default")
    }
}

/// A question of the first round.
#[derive(Clone, Copy)]
enum Question {
    Info,
    Setting(Parameter),
    Subscribers,
    Right(Right),
    /// Whether the older name of a command is allowed if the newer one is not.
    OlderRight,
    Command(Right),
    /// Whether the command with this name is allowed. The port is invalid, so nothing is changed.
    MayFollow(&'static str),
}

impl Question {
    fn words(self, asker: &Asker<'_>, answers: &Answers) -> Vec<String> {
        let known = answers.words();
        match self {
            Self::Info => question(&["INFO"]),
            Self::Setting(parameter) => question(&["CONFIG", "GET", &parameter.name(&known)]),
            // Sentinels use this channel to announce masters and to find each other.
            Self::Subscribers => question(&["PUBSUB", "NUMSUB", "__sentinel__:hello"]),
            Self::Right(right) => {
                let dry = question(&["ACL", "DRYRUN", asker.user()]);
                [dry, question(&right.command(&known))].concat()
            }
            Self::OlderRight => question(&["ACL", "DRYRUN", asker.user(), SLAVEOF, "NO", "ONE"]),
            Self::MayFollow(name) => question(&[name, "may-redis-failover", "do-this"]),
            Self::Command(right) => question(&["COMMAND", "INFO", right.command(&known)[0]]),
        }
    }

    fn read(self, answers: &mut Answers, frame: &Frame) {
        match self {
            Self::Info => answers.read_info(frame),
            Self::Setting(parameter) => answers.read_setting(parameter, frame),
            Self::Subscribers => answers.read_subscribers(frame),
            Self::Right(right) => answers.read_right(right, frame),
            Self::OlderRight => answers.read_older_right(frame),
            Self::MayFollow(_) => answers.read_follow_attempt(frame),
            Self::Command(right) => answers.read_command(right, frame),
        }
    }

    /// The information that is missing without this answer.
    fn topic(self) -> Option<Topic> {
        match self {
            Self::Info => Some(Topic::Info),
            Self::Setting(_) => Some(Topic::Settings),
            Self::Subscribers => Some(Topic::Subscribers),
            Self::Right(_) | Self::OlderRight => Some(Topic::Rights),
            Self::Command(_) | Self::MayFollow(_) => None,
        }
    }
}

/// Asks questions of the second round. `None`: the topic is noted as unanswered, and the connection must not be used again.
async fn ask_about(
    topic: Topic,
    questions: &[Vec<String>],
    interview: &mut Interview,
    answers: &mut Answers,
    until: Instant,
) -> Option<Vec<Frame>> {
    let asked = timeout_at(until, interview.ask(questions)).await;
    let frames = asked.unwrap_or_else(|_| Err(timeout_error(SECOND_TIMEOUT)));
    if let Err(why) = &frames {
        answers.unanswered.insert(topic, describe_error(why));
    }
    frames.ok()
}

/// Whether the server has `ACL DRYRUN`.
fn can_try(server: &ServerInfo) -> bool {
    is_at_least(server, Version::new(7, 0, 0))
}

/// Asks whether a user may replicate. A replica tries the second command if the first is refused.
fn may_copy(user: &str) -> [Vec<String>; 2] {
    [&["PSYNC", "?", "-1"][..], &["SYNC"]]
        .map(|words| question(&[&["ACL", "DRYRUN", user], words].concat()))
}

/// Whether a `masterauth` for the default user differs from a `requirepass`. Only the account shows whether that matters, because
/// `ACL SETUSER` leaves `requirepass` as it was.
fn has_other_masterauth(all: &[&Answers]) -> bool {
    fn password(answers: &Answers, parameter: Parameter) -> Option<&str> {
        Some(answers.passwords.get(&parameter)?.expose_secret()).filter(|text| !text.is_empty())
    }
    let as_default =
        all.iter().filter(|one| one.text(Parameter::MasterUser).is_none_or(str::is_empty));
    as_default.filter_map(|one| password(one, Parameter::MasterAuth)).any(|sent| {
        all.iter()
            .filter_map(|one| password(one, Parameter::RequirePass))
            .any(|wanted| wanted != sent)
    })
}

fn question(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn timeout_error(limit: Duration) -> InterviewError {
    InterviewError::Broken(format!("it did not answer completely within {} ms", limit.as_millis()))
}

/// Whether an instance was silent, as one is that has just begun to hang.
pub(super) fn is_timeout(why: &InterviewError) -> bool {
    *why == timeout_error(FIRST_TIMEOUT)
}

/// Why an instance did not answer, or not completely.
pub(super) fn describe_error(why: &InterviewError) -> String {
    match why {
        InterviewError::Refused => "connection refused".to_owned(),
        InterviewError::Unreachable(why)
        | InterviewError::Rejected(why)
        | InterviewError::Broken(why)
        | InterviewError::Local(why) => why.clone(),
    }
}

/// The default user, and the first of the users as which replicas log in.
fn users_to_compare<'a>(master_users: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let mut users = BTreeSet::from(["default".to_owned()]);
    for user in master_users.filter(|user| !user.is_empty()) {
        if users.len() < USERS_MAX {
            users.insert(user.to_owned());
        }
    }
    users
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_with_the_same_user_count_as_one_towards_the_limit() {
        let users = users_to_compare(["old"; USERS_MAX].into_iter().chain(["", "new"]));
        assert_eq!(Vec::from_iter(users), ["default", "new", "old"]);
    }
}
