use failover_core::addr::Addr;
use failover_core::event::ProposalId;
use failover_core::node::{GroupName, Token};
use failover_core::record::{Change, GroupEntry, Revision};
use openraft::storage::RaftLogStorageExt;
use tempfile::TempDir;

use super::*;
use crate::broker::raft::store::Opened;
use crate::broker::raft::types::{Batch, Changes, ProcessRun};

const OWN: ProcessRun = ProcessRun(1);

fn addr() -> Addr {
    "127.0.0.1:12000".parse().expect("address")
}

fn open(dir: &TempDir) -> (Machine, Applied, mpsc::Receiver<Event>) {
    let Opened { store, .. } = Store::open(dir.path(), &addr()).expect("open");
    let (sender, events) = mpsc::channel(16);
    let ours = OpenProposals::new(OWN);
    for number in 1..4 {
        ours.begin(ProposalId::Fleet(number));
    }
    let (machine, applied) = Machine::restore(store, ours, sender).expect("restore");
    (machine, applied, events)
}

fn change(name: &str, expect: Revision) -> Change {
    Change {
        group: GroupName::new(name).expect("name"),
        expect,
        what: String::new(),
        entry: Some(GroupEntry::new(addr()).into()),
        history: None,
    }
}

fn proposal(origin: ProcessRun, number: u64, term: u64, changes: Vec<Change>) -> Proposal {
    let changes = Changes::new(changes).expect("as JSON");
    Proposal { origin, number, token: Token(term), changes }
}

/// Starts sending events, and returns the initial record.
fn go_live(machine: &Machine, applied: &Applied, events: &mut mpsc::Receiver<Event>) -> Record {
    applied.go_live(machine.to_driver.try_reserve().expect("room"));
    match events.try_recv() {
        Ok(Event::Restored(record)) => record,
        other => panic!("{other:?}"),
    }
}

fn entry(term: u64, index: u64, proposals: Vec<Proposal>) -> LogEntry {
    LogEntry {
        log_id: log_id(term, 7.into(), index),
        payload: EntryPayload::Normal(Batch { proposals: proposals.into() }),
    }
}

#[tokio::test]
async fn outcomes_are_reported_in_order_and_only_own_proposals_have_an_id() {
    let dir = TempDir::new().expect("directory");
    let (machine, applied, mut events) = open(&dir);
    go_live(&machine, &applied, &mut events);
    let proposals = vec![
        proposal(OWN, 1, 5, vec![change("a", 0)]),
        proposal(ProcessRun(2), 1, 5, vec![change("b", 0)]),
        proposal(OWN, 2, 5, vec![change("a", 0)]),
        proposal(ProcessRun(2), 2, 5, vec![change("a", 0)]),
        proposal(OWN, 3, 4, vec![change("c", 0)]),
    ];
    machine.apply_entries([entry(5, 1, proposals)]).await;
    let mut next = || events.try_recv().expect("told");
    let committed = |id: Option<u64>, name| Event::Committed {
        id: id.map(ProposalId::Fleet),
        changes: vec![change(name, 0)],
    };
    assert_eq!(next(), committed(Some(1), "a"));
    assert_eq!(next(), committed(None, "b"));
    let Event::NotCommitted { id, why } = next() else { panic!("conflict") };
    assert_eq!(id, ProposalId::Fleet(2));
    assert!(why.contains("another change of a came first"), "{why}");
    let Event::NotCommitted { id, why } = next() else { panic!("term") };
    assert_eq!(id, ProposalId::Fleet(3));
    assert!(why.contains("decided in term 4, and the cluster is in term 5"), "{why}");
    assert!(events.try_recv().is_err(), "what others proposed in vain is theirs");
    assert_eq!(applied.last().borrow().as_ref().map(|last| last.index), Some(1));
}

#[tokio::test]
async fn entries_applied_at_the_start_are_reported_as_one_record() {
    let dir = TempDir::new().expect("directory");
    let (machine, applied, mut events) = open(&dir);
    machine.apply_entries([entry(1, 1, vec![proposal(OWN, 1, 1, vec![change("a", 0)])])]).await;
    let record = go_live(&machine, &applied, &mut events);
    assert_eq!(record.len(), 1);
    assert!(events.try_recv().is_err());
    machine.apply_entries([entry(1, 2, vec![proposal(OWN, 2, 1, vec![change("b", 0)])])]).await;
    assert!(events.try_recv().is_ok());
}

#[tokio::test]
async fn a_snapshot_restores_the_record_on_another_member_and_after_a_restart() {
    let dir = TempDir::new().expect("directory");
    let (mut machine, applied, mut events) = open(&dir);
    machine.apply_entries([entry(1, 1, vec![proposal(OWN, 1, 1, vec![change("a", 0)])])]).await;
    let record = go_live(&machine, &applied, &mut events);
    let built = machine.get_snapshot_builder().await.build_snapshot().await.expect("build");

    let other = TempDir::new().expect("directory");
    let (mut behind, applied, mut events) = open(&other);
    assert!(go_live(&behind, &applied, &mut events).is_empty());
    behind.install_snapshot(&built.meta, built.snapshot.clone()).await.expect("install");
    assert_eq!(events.try_recv(), Ok(Event::Restored(record.clone())));
    let current = behind.get_current_snapshot().await.expect("read").expect("there is one");
    assert_eq!((current.meta, current.snapshot), (built.meta.clone(), built.snapshot));

    let again = TempDir::new().expect("directory");
    let name = "record.log";
    std::fs::copy(other.path().join(name), again.path().join(name)).expect("copy");
    let (mut restarted, applied, mut events) = open(&again);
    assert_eq!(go_live(&restarted, &applied, &mut events), record);
    assert_eq!(restarted.applied_state().await.expect("state").0, built.meta.last_log_id);
}

#[tokio::test]
async fn an_invalid_snapshot_changes_nothing() {
    let dir = TempDir::new().expect("directory");
    let (mut machine, applied, mut events) = open(&dir);
    let garbage = (*b"{}").into();
    let error = machine.install_snapshot(&SnapshotMeta::default(), garbage).await;
    assert!(error.expect_err("garbage").to_string().contains("cannot be read"));
    assert!(go_live(&machine, &applied, &mut events).is_empty());
}

#[tokio::test]
async fn the_first_entry_is_agreed_under_one_id_whichever_founder_wrote_it() {
    let mut agreed = Vec::new();
    for founder in [7, 8] {
        let dir = TempDir::new().expect("directory");
        let Opened { mut store, .. } = Store::open(dir.path(), &addr()).expect("open");
        let first = LogEntry { log_id: log_id(0, founder.into(), 0), payload: EntryPayload::Blank };
        store.blocking_append([first]).await.expect("append");
        agreed.push(replay(&store).expect("replay").last.expect("it counts as agreed"));
    }
    assert_eq!(agreed[0], agreed[1]);
}
