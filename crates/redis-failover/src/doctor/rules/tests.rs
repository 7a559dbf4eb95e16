//! Tests each rule with invented replies, especially those that the servers of the integration tests cannot give.

use std::time::Duration;

use failover_core::event::Health;
use failover_core::instance::{Facts, Flavor, Link, Role};
use failover_core::node::{GroupName, NodeId};
use failover_core::policy::{AcrossLocations, InstancePolicy, Policy};
use failover_core::time::Time;
use failover_core::view::{
    DiagnosisView, FencingView, GroupView, How, InstanceView, NodeView, State, StatusView,
};
use secrecy::SecretString;

use super::super::answers::{Account, Allowed, Answers, Growth, Right, Topic};
use super::super::ask::Examined;
use super::super::finding::{Code, Finding, FindingSeverity};
use super::super::parameter::Parameter;
use super::{Case, all, cli, common_host, listed, size};
use crate::broker::{MemberRole, MemberView};
use crate::cluster::{ClusterView, Timing};
use crate::redis::{Frame, InterviewError, ServerInfo};

/// A group with all inputs of the rules. Tests add problems to it.
struct TestGroup {
    group: GroupView,
    policy: Policy,
    cluster: ClusterView,
    examined: Vec<Examined>,
}

impl TestGroup {
    /// The master `10.0.0.1:1` and two replicas on Redis 7.0, all well, guarded by three nodes.
    fn healthy() -> Self {
        let addrs = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"].map(addr);
        let instances = addrs.iter().map(|addr| instance(addr, &addrs[0])).collect();
        let group = GroupView {
            name: GroupName::new("g").expect("a name"),
            flavor: Some(Flavor::Redis),
            epoch: 0,
            master: addrs[0].clone(),
            successor: None,
            status: StatusView::Active,
            status_reason: None,
            severity: failover_core::view::Severity::Ok,
            diagnosis: DiagnosisView {
                name: "Healthy",
                reason: "all is well".to_owned(),
                since_at: Time::from_millis(1),
                not_acting_because: None,
            },
            quorum: 2,
            instances,
            fencing: FencingView { mode: "none", min_replicas: None },
            settings: failover_core::record::GivenSettings::default(),
            last_history_id: None,
            history: Vec::new(),
        };
        let members = ["10.1.0.1:9", "10.1.0.2:9", "10.1.0.3:9"].map(|text| MemberView {
            id: NodeId::new(text),
            addr: Some(addr(text)),
            http: None,
            role: MemberRole::Follower,
            last_contact_ms: Some(1),
            log_index: None,
            reachable: true,
            problem: None,
        });
        let cluster = ClusterView {
            broker: "raft",
            term: Some(1),
            members: members.into(),
            problem: None,
            timing: Timing::default(),
        };
        let examined = addrs
            .iter()
            .map(|addr| Examined { addr: addr.clone(), result: Ok(answers(addr, &addrs[0])) })
            .collect();
        Self { group, policy: Policy::default(), cluster, examined }
    }

    fn answers(&mut self, number: usize) -> &mut Answers {
        let Ok(answers) = &mut self.examined[number].result else { panic!("it told something") };
        answers
    }

    fn set(&mut self, number: usize, parameter: Parameter, value: &str) {
        self.answers(number).settings.insert(parameter, value.to_owned());
    }

    fn set_for_all(&mut self, parameter: Parameter, value: &str) {
        for number in 0..self.examined.len() {
            self.set(number, parameter, value);
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let Self { group, policy, cluster, examined } = self;
        all(&Case { group, policy, cluster, examined })
    }

    fn codes(&self) -> Vec<(Code, FindingSeverity, Option<String>)> {
        let brief = |finding: Finding| {
            (finding.code, finding.severity, finding.addr.map(|addr| addr.to_string()))
        };
        self.findings().into_iter().map(brief).collect()
    }

    #[track_caller]
    fn assert_only(&self, code: Code, severity: FindingSeverity, addr: Option<&str>) -> Finding {
        let findings = self.findings();
        let [finding] = findings.as_slice() else { panic!("{findings:#?}") };
        assert_eq!((finding.code, finding.severity), (code, severity));
        assert_eq!(finding.addr.as_ref().map(ToString::to_string).as_deref(), addr);
        finding.clone()
    }
}

fn addr(text: &str) -> failover_core::addr::Addr {
    text.parse().expect("an address")
}

fn instance(addr: &failover_core::addr::Addr, master: &failover_core::addr::Addr) -> InstanceView {
    let is_master = addr == master;
    InstanceView {
        addr: addr.clone(),
        role: if is_master { "master" } else { "replica" },
        state: State::Up,
        how: How::Replied,
        since_at: Time::from_millis(1),
        follows: (!is_master).then(|| master.clone()),
        offset: Some(1),
        lag_bytes: Some(0),
        link: Some("up"),
        link_down_ms: None,
        priority: Some(100),
        run_id: None,
        replication_id: None,
        version: Some("7.0.15".to_owned()),
        rule: None,
        location: None,
        eligible: !is_master,
        not_eligible_because: is_master.then(|| "is the recorded master".to_owned()),
        views: Vec::new(),
    }
}

fn server(text: &str) -> ServerInfo {
    ServerInfo::parse(text.as_bytes()).expect("it names a server")
}

fn answers(addr: &failover_core::addr::Addr, master: &failover_core::addr::Addr) -> Answers {
    let server = server("redis_version:7.0.15\r\n");
    let role = if addr == master {
        Role::Master { replicas: vec![self::addr("10.0.0.2:1"), self::addr("10.0.0.3:1")] }
    } else {
        Role::Replica { master: master.clone(), link: Link::Up { last_io_secs: 0 } }
    };
    let text = match role {
        Role::Master { .. } => "role:master\r\nmaster_repl_offset:1\r\n".to_owned(),
        Role::Replica { .. } => format!(
            "role:slave\r\nmaster_host:{}\r\nmaster_port:{}\r\nmaster_repl_offset:1\r\n",
            master.host(),
            master.port()
        ),
    };
    let facts = crate::redis::replication(text.as_bytes(), &server, None, Time::from_millis(1));
    let facts = Facts { role, ..facts.expect("it is whole").facts };
    let mut answers = Answers::new(Health::Fine, Some(facts), Some(server));
    for (parameter, value) in [
        (Parameter::AppendOnly, "yes"),
        (Parameter::Save, ""),
        (Parameter::BacklogSize, "1048576"),
        (Parameter::PingPeriod, "10"),
        (Parameter::ReplTimeout, "60"),
        (Parameter::MaxMemory, "0"),
        (Parameter::MinReplicas, "0"),
        (Parameter::MasterUser, ""),
    ] {
        answers.settings.insert(parameter, value.to_owned());
    }
    for parameter in [Parameter::MasterAuth, Parameter::RequirePass] {
        answers.passwords.insert(parameter, SecretString::from("pass"));
    }
    answers.info.insert("config_file".to_owned(), "/etc/redis.conf".to_owned());
    answers.hello_subscribers = Some(0);
    answers.growth =
        (addr == master).then_some(Growth { bytes: 0, within: Duration::from_millis(500) });
    answers
}

#[test]
fn a_healthy_group_has_no_findings() {
    assert_eq!(TestGroup::healthy().codes(), []);
}

#[test]
fn the_nodes_are_counted() {
    let mut ward = TestGroup::healthy();
    ward.group.quorum = 1;
    ward.assert_only(Code::QuorumBelowMajority, FindingSeverity::Info, None);
    ward.group.quorum = 3;
    ward.assert_only(Code::QuorumOfAll, FindingSeverity::Warning, None);
    ward.group.settings.quorum = Some(3);
    let found = ward.assert_only(Code::QuorumOfAll, FindingSeverity::Warning, None);
    assert!(found.fix.starts_with("PATCH /v1/groups/"), "{}", found.fix);
    ward.group.quorum = 2;
    // A learner decides nothing.
    ward.cluster.members[0].role = MemberRole::Learner;
    ward.assert_only(Code::TwoNodes, FindingSeverity::Warning, None);

    let mut ward = TestGroup::healthy();
    ward.cluster.members[0].reachable = false;
    let found = ward.assert_only(Code::NodeUnreachable, FindingSeverity::Warning, None);
    assert!(found.message.contains("if one more goes down"), "{}", found.message);
    ward.cluster.members[1].reachable = false;
    ward.cluster.members[1].problem = Some("its disk hangs");
    let found = ward.assert_only(Code::NodeUnreachable, FindingSeverity::Error, None);
    let causes = "10.1.0.1:9 does not answer and 10.1.0.2:9 answers, but its disk hangs";
    assert!(found.message.contains(causes), "{}", found.message);

    let mut ward = TestGroup::healthy();
    for (number, member) in ward.cluster.members.iter_mut().enumerate() {
        member.addr = Some(addr(&format!("10.1.0.1:{}", number + 1)));
    }
    ward.assert_only(Code::NodesOnOneHost, FindingSeverity::Warning, None);
}

#[test]
fn nodes_on_several_machines_do_not_agree_on_a_loopback_address() {
    let mut ward = TestGroup::healthy();
    ward.group.master = addr("127.0.0.1:1");
    let is_found =
        |ward: &TestGroup| ward.codes().iter().any(|(code, ..)| *code == Code::LoopbackAddress);
    assert!(is_found(&ward));
    for (number, member) in ward.cluster.members.iter_mut().enumerate() {
        member.addr = Some(addr(&format!("127.0.0.1:{}", number + 10)));
    }
    assert!(!is_found(&ward));
}

#[test]
fn the_state_of_the_group_is_reported() {
    let mut ward = TestGroup::healthy();
    ward.group.status = StatusView::Halted;
    ward.group.status_reason = Some("nobody could be promoted".to_owned());
    let found = ward.assert_only(Code::Halted, FindingSeverity::Error, None);
    assert!(found.message.contains("nobody could be promoted"), "{}", found.message);
    ward.group.status = StatusView::Active;
    ward.group.diagnosis.name = "TwoMasters";
    ward.group.diagnosis.not_acting_because = Some("it waits".to_owned());
    let found = ward.assert_only(Code::Diagnosis, FindingSeverity::Warning, None);
    assert!(found.message.ends_with("it waits"), "{}", found.message);
}

#[test]
fn a_replica_that_cannot_take_over_is_reported_unless_that_is_intended() {
    let mut ward = TestGroup::healthy();
    ward.group.instances[1].eligible = false;
    ward.group.instances[1].not_eligible_because = Some("has lost its link".to_owned());
    let found = ward.assert_only(Code::NotEligible, FindingSeverity::Warning, Some("10.0.0.2:1"));
    assert!(found.message.ends_with("it has lost its link"), "{}", found.message);
    ward.group.instances[1].priority = Some(0);
    assert_eq!(ward.codes(), []);
    ward.group.instances[1].priority = Some(100);
    ward.group.instances[1].rule = Some("never");
    assert_eq!(ward.codes(), []);
    ward.group.instances[2].eligible = false;
    ward.group.instances[2].not_eligible_because = Some("is loading".to_owned());
    let found = ward.assert_only(Code::NoCandidate, FindingSeverity::Error, None);
    assert!(found.message.contains("10.0.0.3:1 is loading"), "{}", found.message);
    ward.group.instances[0].state = State::Down;
    let found = ward.assert_only(Code::NoCandidate, FindingSeverity::Error, None);
    assert!(found.message.starts_with("the master is down, and"), "{}", found.message);
    assert!(found.fix.ends_with("--force --to ADDR"), "{}", found.fix);

    let mut ward = TestGroup::healthy();
    ward.policy.across_locations = AcrossLocations::Deny;
    for (number, place) in ["east", "west", "north"].into_iter().enumerate() {
        ward.group.instances[number].location = Some(place.to_owned());
    }
    for number in [1, 2] {
        ward.group.instances[number].eligible = false;
    }
    ward.assert_only(Code::LocationsExcludeAll, FindingSeverity::Error, None);
}

#[test]
fn instances_on_one_host_are_reported_unless_it_is_loopback() {
    let of = |texts: &[&str]| {
        let addrs: Vec<_> = texts.iter().map(|text| addr(text)).collect();
        common_host(addrs.iter()).map(str::to_owned)
    };
    assert_eq!(of(&["10.0.0.1:1", "10.0.0.1:2"]).as_deref(), Some("10.0.0.1"));
    assert_eq!(of(&["10.0.0.1:1", "10.0.0.2:1"]), None);
    assert_eq!(of(&["10.0.0.1:1"]), None, "one alone has nothing in common");
    assert_eq!(of(&["127.0.0.1:1", "127.0.0.1:2"]), None);
    assert_eq!(of(&["localhost:1", "localhost:2"]), None);
    let mut ward = TestGroup::healthy();
    for (number, instance) in ward.group.instances.iter_mut().enumerate() {
        instance.addr = addr(&format!("10.0.0.1:{}", number + 1));
    }
    let codes = ward.codes();
    assert!(
        codes.contains(&(Code::InstancesOnOneHost, FindingSeverity::Warning, None)),
        "{codes:?}"
    );
}

#[test]
fn a_replica_of_a_replica_is_reported() {
    let mut ward = TestGroup::healthy();
    let facts = ward.answers(2).facts.as_mut().expect("it has facts");
    facts.role = Role::Replica { master: addr("10.0.0.2:1"), link: Link::Up { last_io_secs: 0 } };
    let found =
        ward.assert_only(Code::ChainedReplica, FindingSeverity::Warning, Some("10.0.0.3:1"));
    assert!(found.fix.contains("REPLICAOF 10.0.0.1 1"), "{}", found.fix);
}

#[test]
fn different_versions_are_reported_and_different_patch_levels_are_not() {
    let mut ward = TestGroup::healthy();
    ward.answers(1).server = Some(server("redis_version:7.0.11\r\n"));
    assert_eq!(ward.codes(), []);
    ward.answers(1).server = Some(server("redis_version:7.2.4\r\nvalkey_version:8.0.1\r\n"));
    let found = ward.assert_only(Code::VersionsApart, FindingSeverity::Warning, None);
    for words in ["redis 7.0 at 10.0.0.1:1 and 10.0.0.3:1", "valkey 8.0 at 10.0.0.2:1"] {
        assert!(found.message.contains(words), "{}", found.message);
    }
}

#[test]
fn an_old_servers_buffer_may_not_be_smaller_than_its_backlog() {
    let mut ward = TestGroup::healthy();
    let limits = "normal 0 0 0 slave 500000 0 0 pubsub 33554432 8388608 60";
    ward.set_for_all(Parameter::OutputBufferLimit, limits);
    assert_eq!(ward.codes(), [], "Redis 7 takes the backlog's size for the limit then");
    for number in 0..3 {
        ward.answers(number).server = Some(server("redis_version:6.2.1\r\n"));
    }
    let codes = ward.codes();
    assert_eq!(codes.len(), 3, "{codes:?}");
    assert!(codes.iter().all(|(code, ..)| *code == Code::BufferBelowBacklog), "{codes:?}");
}

#[test]
fn a_backlog_is_measured_in_seconds_of_writes() {
    let mut ward = TestGroup::healthy();
    let growth = |bytes| Some(Growth { bytes, within: Duration::from_millis(500) });
    // 13 s at 80 KiB/s are 1040 KiB.
    ward.answers(0).growth = growth(39 * 1024);
    assert_eq!(ward.codes(), []);
    ward.answers(0).growth = growth(40 * 1024);
    let found = ward.findings();
    assert_eq!(found.len(), 3, "every one of them feeds the others after a failover: {found:#?}");
    assert_eq!(
        (found[0].code, found[0].severity),
        (Code::BacklogTooSmall, FindingSeverity::Warning)
    );
    assert!(
        found[0].message.contains("1.0 MiB) holds the writes of 12.8 s"),
        "{}",
        found[0].message
    );
    assert!(found[0].fix.contains("CONFIG SET repl-backlog-size 5mb"), "{}", found[0].fix);
    // A longer wait for a silent master means more writes in that time.
    ward.answers(0).growth = growth(30 * 1024);
    ward.policy.max_down_time = Duration::from_secs(10);
    assert_eq!(ward.codes().len(), 3);
}

#[test]
fn a_rare_ping_matters_only_without_writes() {
    let mut ward = TestGroup::healthy();
    ward.set(0, Parameter::PingPeriod, "30");
    ward.assert_only(Code::SlowPing, FindingSeverity::Warning, Some("10.0.0.1:1"));
    ward.answers(0).growth = Some(Growth { bytes: 1000, within: Duration::from_millis(500) });
    assert_eq!(ward.codes(), []);
    ward.answers(0).growth = None;
    assert_eq!(ward.codes(), [], "has never answered");
}

#[test]
fn min_replicas_set_by_fencing_is_not_reported() {
    let mut ward = TestGroup::healthy();
    ward.set_for_all(Parameter::MinReplicas, "2");
    let codes = ward.codes();
    let of = |addr: &str| (Code::MinReplicasTooHigh, FindingSeverity::Error, Some(addr.to_owned()));
    assert_eq!(codes, [of("10.0.0.2:1"), of("10.0.0.3:1")], "the master has two");
    ward.group.fencing = FencingView { mode: "min-replicas", min_replicas: Some(2) };
    assert_eq!(ward.codes(), []);
    ward.group.fencing = FencingView { mode: "none", min_replicas: None };
    ward.set_for_all(Parameter::MinReplicasMaxLag, "0");
    assert_eq!(ward.codes(), [], "a lag of 0 switches it off");
}

#[test]
fn settings_for_an_address_that_no_server_has_are_reported() {
    let mut ward = TestGroup::healthy();
    let set = InstancePolicy { priority: Some(7), location: None, rule: None };
    ward.policy.instances.insert(addr("10.0.0.2:11"), set);
    ward.assert_only(Code::UnknownInstance, FindingSeverity::Warning, None);
    ward.group.instances[1].priority = Some(7);
    assert_eq!(ward.codes(), [], "it is another name of that server");
}

#[test]
fn a_dead_replica_does_not_count_for_min_replicas() {
    let mut ward = TestGroup::healthy();
    ward.set_for_all(Parameter::MinReplicas, "1");
    assert_eq!(ward.codes(), []);
    ward.group.instances[2].state = State::Down;
    let survivor = Some("10.0.0.2:1".to_owned());
    assert!(ward.codes().contains(&(Code::MinReplicasTooHigh, FindingSeverity::Error, survivor)));
}

#[test]
fn a_replica_may_throw_its_data_away_before_a_copy() {
    let mut ward = TestGroup::healthy();
    ward.set(1, Parameter::DisklessLoad, "swapdb");
    assert_eq!(ward.codes(), []);
    for mode in ["flush-before-load", "flushdb"] {
        ward.set(1, Parameter::DisklessLoad, mode);
        ward.assert_only(Code::LoadFlushesFirst, FindingSeverity::Warning, Some("10.0.0.2:1"));
    }
}

#[test]
fn passwords_are_compared_by_user_by_hash_and_by_text() {
    let account = |flags: &[&str], hash: &str| {
        let bulk = |text: &str| Frame::Bulk(text.to_owned().into());
        let hashes = if hash.is_empty() { Vec::new() } else { vec![bulk(hash)] };
        Frame::Array(vec![
            bulk("flags"),
            Frame::Array(flags.iter().map(|flag| bulk(flag)).collect()),
            bulk("passwords"),
            Frame::Array(hashes),
            bulk("commands"),
            bulk("+@all"),
        ])
    };
    // The hash of "pass".
    let hash = "d74ff0ee8da3b9806b18c877dbf29bbde50b5bd8e4dad7a3a725000feb82e8f1";
    let read = |frame: &Frame| Account::read(frame).expect("it is one");
    let (pass, other) = (SecretString::from("pass"), SecretString::from("other"));
    let known = read(&account(&["on"], hash));
    assert!(known.accepts_password(&pass, false) && !known.accepts_password(&other, true));
    assert!(!read(&account(&["off"], hash)).accepts_password(&pass, true));
    let open = read(&account(&["on", "nopass"], ""));
    assert!(open.needs_no_password() && open.accepts_password(&other, true));
    assert!(
        !open.accepts_password(&other, false),
        "servers refuse a password that nobody asked for"
    );
    assert!(Account::read(&Frame::Null).is_none());

    // Two passwords are set for the default user, and requirepass shows only one of them.
    let mut ward = TestGroup::healthy();
    for number in 0..3 {
        let answers = ward.answers(number);
        answers.passwords.insert(Parameter::RequirePass, other.clone());
        answers.read_account("default", &account(&["on"], hash));
    }
    assert_eq!(ward.codes(), []);
    // Without the permission to read users, the passwords are compared as text.
    for number in 0..3 {
        ward.answers(number).accounts.clear();
    }
    let codes = ward.codes();
    assert_eq!(codes.len(), 3, "{codes:?}");
    assert!(codes.iter().all(|(code, ..)| *code == Code::PasswordMismatch), "{codes:?}");
    // A named user that the other servers do not have.
    let mut ward = TestGroup::healthy();
    ward.set(1, Parameter::MasterUser, "copier");
    for number in 0..3 {
        ward.answers(number).accounts.insert("copier".to_owned(), None);
    }
    ward.assert_only(Code::PasswordMismatch, FindingSeverity::Error, Some("10.0.0.2:1"));
    // Nothing is known of that user: no finding, and a note when that was refused.
    for number in 0..3 {
        ward.answers(number).accounts.clear();
    }
    assert_eq!(ward.codes(), []);
    ward.answers(0).unanswered.insert(Topic::Accounts, "the server answered \"NOPERM\"".to_owned());
    let found = ward.assert_only(Code::NotAsked, FindingSeverity::Info, None);
    assert!(found.fix.contains("+acl|getuser"), "{}", found.fix);
}

#[test]
fn protected_mode_is_reported_only_if_it_can_refuse_other_hosts() {
    let mut ward = TestGroup::healthy();
    ward.examined[1].result =
        Err(InterviewError::Rejected("the server answered \"DENIED Redis is running\"".to_owned()));
    ward.assert_only(Code::ProtectedMode, FindingSeverity::Error, Some("10.0.0.2:1"));

    let mut ward = TestGroup::healthy();
    ward.set(1, Parameter::ProtectedMode, "yes");
    ward.answers(1).socket = Some(([127, 0, 0, 1], 1).into());
    assert_eq!(ward.codes(), [], "it has a password");
    for number in 0..3 {
        let answers = ward.answers(number);
        answers.passwords.insert(Parameter::MasterAuth, SecretString::from(""));
        answers.passwords.insert(Parameter::RequirePass, SecretString::from(""));
        let nobody = Frame::Array(
            ["flags", "passwords"]
                .into_iter()
                .flat_map(|name| {
                    let flags = if name == "flags" { vec!["on", "nopass"] } else { Vec::new() };
                    let bulk = |text: &str| Frame::Bulk(text.to_owned().into());
                    [bulk(name), Frame::Array(flags.into_iter().map(bulk).collect())]
                })
                .collect(),
        );
        answers.read_account("default", &nobody);
    }
    ward.assert_only(Code::ProtectedMode, FindingSeverity::Warning, Some("10.0.0.2:1"));
    ward.answers(1).socket = Some(([10, 0, 0, 2], 1).into());
    assert_eq!(ward.codes(), [], "it let us in from elsewhere");
}

#[test]
fn a_down_time_that_looks_like_milliseconds_is_reported() {
    let mut ward = TestGroup::healthy();
    ward.policy.max_down_time = Duration::from_secs(3000);
    let found = ward.assert_only(Code::LongDownTime, FindingSeverity::Warning, None);
    assert!(found.message.ends_with("after 50 min"), "{}", found.message);
}

#[test]
fn a_distant_server_is_reported_until_commands_have_the_advised_time() {
    let mut ward = TestGroup::healthy();
    ward.answers(2).round_trip = Duration::from_millis(100);
    assert_eq!(ward.codes(), []);
    for (round_trip, advised) in [(150, 500), (320, 1000)] {
        ward.answers(2).round_trip = Duration::from_millis(round_trip);
        let found =
            ward.assert_only(Code::DistantServer, FindingSeverity::Warning, Some("10.0.0.3:1"));
        assert!(found.fix.contains(&format!("command_timeout_ms = {advised} ")), "{}", found.fix);
        ward.policy.command_timeout = Duration::from_millis(advised);
        assert_eq!(ward.codes(), []);
    }
    ward.answers(2).round_trip = Duration::from_millis(350);
    let found = ward.assert_only(Code::DistantServer, FindingSeverity::Warning, Some("10.0.0.3:1"));
    assert!(found.fix.ends_with("run the nodes closer to it"), "{}", found.fix);
}

#[test]
fn a_node_that_is_too_far_from_all_servers_is_an_error() {
    let mut ward = TestGroup::healthy();
    for number in 0..3 {
        ward.answers(number).round_trip = Duration::from_millis(260);
    }
    let found = ward.findings();
    assert!(found.len() == 3 && found.iter().all(Finding::is_hidden_error), "{found:#?}");
}

#[test]
fn a_distant_node_is_reported_until_elections_have_the_advised_time() {
    let mut ward = TestGroup::healthy();
    let takes = |node, ms| (NodeId::new(node), Duration::from_millis(ms));
    ward.cluster.timing.round_trips = vec![takes("10.1.0.2:9", 150), takes("10.1.0.3:9", 240)];
    assert_eq!(ward.codes(), [], "with a store, the nodes do not elect each other");
    ward.cluster.timing.election_max = Some(Duration::from_millis(300));
    let found = ward.assert_only(Code::DistantNode, FindingSeverity::Warning, None);
    assert!(found.message.starts_with("the node 10.1.0.3:9 takes 240 ms"), "{}", found.message);
    assert!(found.fix.contains("min_ms = 500 and raft_election_max_ms = 1000 "), "{}", found.fix);
    ward.cluster.timing.election_max = Some(Duration::from_millis(1000));
    assert_eq!(ward.codes(), []);
}

#[test]
fn an_instance_that_does_not_answer_is_reported_by_cause_and_role() {
    let mut ward = TestGroup::healthy();
    ward.examined[2].result = Err(InterviewError::Refused);
    ward.assert_only(Code::NoNewConnections, FindingSeverity::Error, Some("10.0.0.3:1"));
    ward.group.instances[2].state = State::Down;
    let announced = ward.assert_only(
        Code::AnnouncedAddressUnreachable,
        FindingSeverity::Error,
        Some("10.0.0.3:1"),
    );
    assert!(announced.message.contains("a replica of 10.0.0.1:1 announces"), "{announced:?}");
    let flavor = ward.group.flavor.replace(Flavor::Ledisdb);
    assert!(ward.findings().iter().any(|found| found.fix.contains("check its -addr")));
    ward.group.flavor = flavor;
    ward.examined[2].result = Err(InterviewError::Broken("it is silent".to_owned()));
    ward.assert_only(Code::NoAnswer, FindingSeverity::Warning, Some("10.0.0.3:1"));
    ward.examined[2].result = Err(InterviewError::Local("no descriptors".to_owned()));
    ward.assert_only(Code::NoAnswer, FindingSeverity::Warning, Some("10.0.0.3:1"));
    let mut ward = TestGroup::healthy();
    ward.examined[0].result = Err(InterviewError::Refused);
    ward.group.instances[0].state = State::Down;
    ward.assert_only(Code::NoAnswer, FindingSeverity::Error, Some("10.0.0.1:1"));
}

#[test]
fn a_replica_whose_host_is_lost_is_not_said_to_announce_a_wrong_address() {
    let lost = |role, age_ms| {
        let mut ward = TestGroup::healthy();
        ward.set(0, Parameter::ReplTimeout, "20");
        ward.examined[2].result = Err(InterviewError::Unreachable("no answer".to_owned()));
        let (state, how) = (State::Down, How::Silent);
        let views = vec![NodeView { node: NodeId::new("10.1.0.1:9"), state, how, age_ms }];
        let replica = &mut ward.group.instances[2];
        (replica.role, replica.state, replica.how, replica.views) = (role, state, how, views);
        ward
    };
    let at = Some("10.0.0.3:1");
    lost("replica", 21_000).assert_only(Code::NoAnswer, FindingSeverity::Warning, at);
    // The master would have dropped it by now; and an address that never answered was not lost.
    for ward in [lost("replica", 30_000), lost("unknown", 3_000)] {
        ward.assert_only(Code::AnnouncedAddressUnreachable, FindingSeverity::Error, at);
    }
}

#[test]
fn missing_rights_are_reported_once_for_each_severity() {
    let mut ward = TestGroup::healthy();
    for (right, allowed) in [
        (Right::Follow, Allowed::No),
        (Right::Transaction, Allowed::No),
        (Right::Execute, Allowed::No),
        (Right::Ping, Allowed::Yes),
        (Right::KillClients, Allowed::NoSuchCommand),
    ] {
        ward.answers(1).rights.insert(right, allowed);
    }
    let at = Some("10.0.0.2:1".to_owned());
    assert_eq!(
        ward.codes(),
        [
            (Code::MissingRights, FindingSeverity::Error, at.clone()),
            (Code::MissingRights, FindingSeverity::Warning, at.clone()),
            (Code::MissingCommand, FindingSeverity::Warning, at),
        ]
    );
    let mut ward = TestGroup::healthy();
    ward.answers(1).rights.insert(Right::Configure, Allowed::No);
    assert_eq!(ward.codes(), [], "the program sets nothing");
    ward.group.fencing.mode = "min-replicas";
    let found = ward.assert_only(Code::MissingRights, FindingSeverity::Error, Some("10.0.0.2:1"));
    assert!(found.fix.contains("ACL SETUSER USER '+config|set'"), "{}", found.fix);
}

#[test]
fn ledisdb_gets_one_note_that_it_was_not_examined() {
    let mut ward = TestGroup::healthy();
    for number in 0..3 {
        let old = ward.answers(number);
        let ledis = server("ledisdb_version:0.5\r\n");
        *old = Answers::new(Health::Fine, old.facts.clone(), Some(ledis));
    }
    let found = ward.assert_only(Code::NotAsked, FindingSeverity::Info, None);
    assert!(
        found.message.contains("10.0.0.1:1, 10.0.0.2:1 and 10.0.0.3:1 are LedisDB"),
        "{found:?}"
    );
}

#[test]
fn names_are_listed_and_sizes_are_readable() {
    let names: Vec<String> = ["a", "b", "c", "d", "e", "f"].map(str::to_owned).into();
    assert_eq!(listed(&names[..1]), "a");
    assert_eq!(listed(&names[..3]), "a, b and c");
    assert_eq!(listed(&names), "a, b, c, d and 2 more");
    assert_eq!((size(17.0), size(1536.0)), ("17 B".to_owned(), "1.5 KiB".to_owned()));
    assert_eq!(size(500.0 * 1024.0 * 1024.0), "500 MiB");
    assert_eq!(cli(&addr("[::1]:7"), "PING"), "redis-cli -h ::1 -p 7 PING");
}

#[test]
fn old_servers_are_asked_with_the_old_parameter_names() {
    let old = server("redis_version:4.0.14\r\n").commands;
    let new = server("redis_version:7.0.15\r\n").commands;
    for (parameter, in_old, in_new) in [
        (Parameter::MinReplicas, "min-slaves-to-write", "min-replicas-to-write"),
        (Parameter::PingPeriod, "repl-ping-slave-period", "repl-ping-replica-period"),
        (Parameter::ReadOnly, "slave-read-only", "replica-read-only"),
        (Parameter::Save, "save", "save"),
    ] {
        assert_eq!(
            (parameter.name(&old).as_str(), parameter.name(&new).as_str()),
            (in_old, in_new)
        );
    }
    assert_eq!(Right::Follow.grant(&old), "+slaveof");
}

#[test]
fn no_server_reply_causes_a_panic_or_control_characters_in_a_finding() {
    let most = u64::MAX.to_string();
    for value in
        ["", "-1", "no", "yes", most.as_str(), "1 2 3", "\u{1b}[2J\r\n", "slave", "slave 1"]
    {
        let mut ward = TestGroup::healthy();
        for parameter in Parameter::ALL {
            for number in 0..3 {
                let pair = ["name", value].map(|text| Frame::Bulk(text.to_owned().into()));
                ward.answers(number).read_setting(parameter, &Frame::Array(pair.into()));
            }
        }
        ward.answers(0).server = Some(server("redis_version:2.8\r\n"));
        ward.answers(0).growth = Some(Growth { bytes: u64::MAX, within: Duration::ZERO });
        for field in ["used_memory", "connected_clients", "pubsub_channels"] {
            ward.answers(0).info.insert(field.to_owned(), value.to_owned());
        }
        for finding in ward.findings() {
            let shown = format!("{}{}", finding.message, finding.fix);
            assert!(!shown.contains(char::is_control), "{finding:?}");
        }
    }
}

#[test]
fn replication_with_tls_needs_tls_ports() {
    let mut ward = TestGroup::healthy();
    for number in 0..3 {
        ward.set(number, Parameter::Port, "1");
        ward.set(number, Parameter::TlsPort, "2");
        ward.set(number, Parameter::TlsReplication, "no");
    }
    assert_eq!(ward.codes(), []);
    ward.set(1, Parameter::TlsReplication, "yes");
    let found = ward.assert_only(Code::TlsMismatch, FindingSeverity::Error, Some("10.0.0.2:1"));
    assert!(found.message.contains("10.0.0.1:1 and 10.0.0.3:1"), "{}", found.message);
    for number in 0..3 {
        ward.set(number, Parameter::TlsReplication, "yes");
        ward.set(number, Parameter::TlsPort, "1");
        ward.set(number, Parameter::Port, "0");
    }
    assert_eq!(ward.codes(), []);
}

#[test]
fn kvrocks_is_not_taken_for_redis() {
    let mut group = TestGroup::healthy();
    group.answers(1).info.insert("kvrocks_version".to_owned(), "2.14.0".to_owned());
    let found =
        group.assert_only(Code::UnsupportedServer, FindingSeverity::Error, Some("10.0.0.2:1"));
    assert!(found.is_hidden_error());
}

#[test]
fn a_shell_does_not_change_the_value_in_an_advice() {
    for (value, written) in [("g$xK", "'g$xK'"), ("", "''")] {
        let mut ward = TestGroup::healthy();
        ward.set_for_all(Parameter::KeyspaceEvents, value);
        ward.set(1, Parameter::KeyspaceEvents, "AK");
        let found =
            ward.assert_only(Code::SettingsDiffer, FindingSeverity::Warning, Some("10.0.0.2:1"));
        assert!(found.fix.contains(&format!("notify-keyspace-events {written},")), "{}", found.fix);
    }
}

#[test]
fn a_replica_that_is_never_promoted_need_not_be_fit_to_be_the_master() {
    let mut ward = TestGroup::healthy();
    ward.set(1, Parameter::MaxMemory, "1");
    ward.set(1, Parameter::MinReplicas, "2");
    assert_eq!(ward.codes().len(), 2, "{:?}", ward.codes());
    ward.group.instances[1].priority = Some(0);
    assert_eq!(ward.codes(), []);
    ward.set_for_all(Parameter::Databases, "16");
    ward.set(1, Parameter::Databases, "1");
    ward.assert_only(Code::SettingsDiffer, FindingSeverity::Warning, Some("10.0.0.2:1"));
}

#[test]
fn a_paused_group_with_sentinels_is_to_be_taken_over_and_not_resumed() {
    let mut ward = TestGroup::healthy();
    ward.group.status = StatusView::Paused;
    for (sentinels, advice) in [(0, "redis-failover resume g"), (3, "redis-failover takeover g")] {
        ward.answers(0).hello_subscribers = Some(sentinels);
        let found = ward.findings().into_iter().find(|finding| finding.code == Code::Paused);
        assert!(found.as_ref().is_some_and(|found| found.fix.contains(advice)), "{found:?}");
    }
}

#[test]
fn a_script_that_would_look_like_a_hang_is_reported_if_the_group_has_scripts() {
    let mut ward = TestGroup::healthy();
    ward.set_for_all(Parameter::ScriptTimeLimit, "1500");
    ward.set(1, Parameter::ScriptTimeLimit, "5000");
    assert_eq!(ward.codes(), []);
    ward.answers(0).info.insert("number_of_functions".to_owned(), "1".to_owned());
    for limit in ["5000", "0"] {
        ward.set(1, Parameter::ScriptTimeLimit, limit);
        let found =
            ward.assert_only(Code::ScriptLooksHung, FindingSeverity::Info, Some("10.0.0.2:1"));
        assert!(found.fix.contains("CONFIG SET lua-time-limit 1500"), "{}", found.fix);
    }
}

#[test]
fn modules_that_come_with_a_newer_server_are_not_to_be_loaded() {
    let mut ward = TestGroup::healthy();
    ward.answers(1).modules = Some([].into());
    ward.answers(0).modules = Some(["lua".to_owned()].into());
    assert_eq!(ward.codes(), []);
    ward.answers(0).modules = Some(["vectorset".to_owned()].into());
    let found =
        ward.assert_only(Code::MissingModules, FindingSeverity::Warning, Some("10.0.0.2:1"));
    assert!(found.fix.starts_with("it is a part of Redis 8"), "{}", found.fix);
}
