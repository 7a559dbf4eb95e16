//! Answers about all groups. The encoded answer to `SENTINEL MASTERS` is kept.
//!
//! redis-py and redis-rs ask for all masters with every new connection. With thousands of groups the answer has megabytes,
//! and most clients connect right after a failover, when the loop needs the processor. All clients therefore share one
//! encoded answer. Only groups that changed are encoded again, by one thread at a time.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use failover_core::view::GroupView;
use tokio::sync::Semaphore;

use super::SentinelState;
use super::maps::{self, SharedFields};
use super::reply::{ClientReply, Proto, put_array_head};
use crate::mutex::lock;

/// The newest answer to `SENTINEL MASTERS` for each version of the protocol.
#[derive(Debug)]
pub(super) struct Lists {
    kept: [Mutex<Arc<EncodedList>>; 2],
    permits: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct EncodedList {
    /// The version of the groups in it; `None` before the first answer.
    version: Option<u64>,
    others: usize,
    groups: Vec<(Arc<GroupView>, Range<usize>)>,
    answer: Bytes,
}

impl Default for Lists {
    fn default() -> Self {
        Self { kept: Default::default(), permits: Arc::new(Semaphore::new(1)) }
    }
}

impl Lists {
    fn newest(&self, proto: Proto) -> Arc<EncodedList> {
        Arc::clone(&lock(self.slot(proto)))
    }

    fn keep(&self, proto: Proto, kept: Arc<EncodedList>) {
        *lock(self.slot(proto)) = kept;
    }

    fn slot(&self, proto: Proto) -> &Mutex<Arc<EncodedList>> {
        match proto {
            Proto::Resp2 => &self.kept[0],
            Proto::Resp3 => &self.kept[1],
        }
    }
}

/// Makes an answer about all groups, one at a time, on a thread that neither the loop nor other clients need.
pub(super) async fn build_blocking(
    context: &Arc<SentinelState>,
    make: impl FnOnce(&SentinelState) -> ClientReply + Send + 'static,
) -> ClientReply {
    let turn = Arc::clone(&context.lists.permits).acquire_owned().await;
    let context = Arc::clone(context);
    let work = move || {
        let reply = make(&context);
        // The work continues when the client disconnects, so the permit must be held until here.
        drop(turn);
        reply
    };
    let stopping = |_| ClientReply::error("ERR the program is stopping");
    tokio::task::spawn_blocking(work).await.unwrap_or_else(stopping)
}

/// The answer to `SENTINEL MASTERS`.
pub(super) async fn masters(context: &Arc<SentinelState>, proto: Proto) -> ClientReply {
    let (version, others) = (context.version(), context.cluster.neighbours().len());
    let is_new = move |kept: &EncodedList| kept.version >= Some(version) && kept.others == others;
    let kept = context.lists.newest(proto);
    if is_new(&kept) {
        return ClientReply::Encoded(kept.answer.clone());
    }
    build_blocking(context, move |context| {
        let kept = context.lists.newest(proto);
        // Another client may have made it in the meantime.
        if is_new(&kept) {
            return ClientReply::Encoded(kept.answer.clone());
        }
        let kept = Arc::new(encode_masters(context, proto, others, &kept));
        context.lists.keep(proto, Arc::clone(&kept));
        ClientReply::Encoded(kept.answer.clone())
    })
    .await
}

fn encode_masters(
    context: &SentinelState,
    proto: Proto,
    others: usize,
    old: &EncodedList,
) -> EncodedList {
    let version = context.version();
    let groups = context.groups();
    let policies = context.policies.load();
    let common = SharedFields { proto, now: context.now(), others };
    let mut out = BytesMut::with_capacity(old.answer.len() + 1024);
    put_array_head(&mut out, groups.len());
    // Both lists are sorted by name.
    let mut before = old.groups.iter().peekable();
    let mut ranges = Vec::with_capacity(groups.len());
    for group in groups {
        while before.next_if(|(other, _)| other.name < group.name).is_some() {}
        let start = out.len();
        match before.peek() {
            Some((same, range)) if Arc::ptr_eq(same, &group) && old.others == others => {
                out.extend_from_slice(&old.answer[range.clone()]);
            }
            Some(_) | None => {
                maps::master(common, &group, &policies.in_force(&group), &mut out);
            }
        }
        let range = start..out.len();
        ranges.push((group, range));
    }
    EncodedList { version: Some(version), others, groups: ranges, answer: out.freeze() }
}
