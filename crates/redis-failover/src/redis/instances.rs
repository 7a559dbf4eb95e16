//! All servers that the loop knows, with their tasks and the connections that they lend to the loop.
//!
//! The loop sends probes on lent connections itself, and waits for all their answers with one epoll. For everything
//! else it returns the connection to the task first.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use failover_core::addr::Addr;
use failover_core::event::{Event, ProbeSeq};
use failover_core::node::GroupName;
use rustc_hash::FxHashMap;
use rustix::event::{Timespec, epoll};
use slab::Slab;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::connection::LentConnection;
use super::context::ProbeContext;
use super::login::Logins;
use super::order::Order;
use super::probe::{ProbeTask, to_event};
use super::slot::Backlog;
use crate::clock::Clock;
use crate::mutex::lock;

/// Maximum number of connections that are returned by one call of the epoll.
const EPOLL_EVENTS_MAX: usize = 64;
/// With more probes than this waiting for their tasks, the node is behind.
const BACKLOG_MAX: usize = 64;
/// The flags of a connection that has ended.
const CLOSED_FLAGS: epoll::EventFlags =
    epoll::EventFlags::RDHUP.union(epoll::EventFlags::HUP).union(epoll::EventFlags::ERR);
const NO_WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

pub(crate) struct Instances {
    probe_context: Arc<ProbeContext>,
    logins: Logins,
    index_by_addr: FxHashMap<Addr, usize>,
    all: Slab<InstanceEntry>,
    /// Waits for data on the lent connections. The data of an event is the index in `all`.
    poll: AsyncFd<OwnedFd>,
    /// More connections may have data than were read at once.
    has_more: bool,
    backlog: Backlog,
}

#[derive(Debug)]
struct InstanceEntry {
    lent: Option<LentConnection>,
    addr: Addr,
    task: ProbeTask,
}

impl Instances {
    /// Starts without servers.
    ///
    /// # Errors
    /// If the system refuses the epoll.
    pub(crate) fn new(probe_context: ProbeContext, logins: Logins) -> io::Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        #[expect(
            deprecated,
            reason = "the newer function is unsafe, and an owned descriptor keeps what that one asks for"
        )]
        let poll = AsyncFd::with_interest(poll, Interest::READABLE)?;
        let probe_context = Arc::new(probe_context);
        Ok(Self {
            probe_context,
            logins,
            index_by_addr: FxHashMap::default(),
            all: Slab::new(),
            poll,
            has_more: false,
            backlog: Backlog::default(),
        })
    }

    /// Whether too many probes are waiting for their tasks to run.
    pub(crate) fn is_behind(&self) -> bool {
        self.backlog.probes() > BACKLOG_MAX
    }

    /// Learns the names of instances from an event that changes the record.
    pub(crate) fn note_names(&self, event: &Event) {
        // Most events are answers of servers, which need no lock.
        if matches!(event, Event::Restored(_) | Event::Committed { .. }) {
            lock(&self.probe_context.own_names).note_event(event);
        }
    }

    /// Follows the host name of a master that was replaced, in case it is moved to the new one.
    pub(crate) fn note_replaced(&self, master: &Addr) {
        if let Some(index) = self.index_by_addr.get(master) {
            self.all[*index].task.name_check.repeat(master, &self.probe_context);
        }
    }

    /// Stops the task of a server and closes its connections.
    pub(crate) fn forget(&mut self, addr: &Addr) {
        if let Some(index) = self.index_by_addr.remove(addr) {
            self.all.remove(index);
        }
        self.probe_context.unannounced.remove(addr);
        lock(&self.probe_context.own_names).remove(addr);
        self.probe_context.resolver.forget(addr);
    }

    /// Probes a server. Replaces a probe that was not sent yet.
    pub(crate) fn probe(&mut self, group: &GroupName, addr: &Addr, seq: ProbeSeq, fresh: bool) {
        let (poll, clock) = (self.poll.get_ref(), self.probe_context.clock);
        if !fresh && let Some(index) = self.index_by_addr.get(addr) {
            let entry = &mut self.all[*index];
            if entry.lent.is_none() {
                entry.borrow_connection(poll, *index);
            }
            if entry.lent.as_mut().is_some_and(|lent| lent.send_probe(seq, clock.now())) {
                return;
            }
        }
        let backlog = self.backlog.clone();
        self.task(group, addr).slot.request_probe(seq, fresh, backlog);
    }

    /// Sends a command to a server.
    pub(crate) fn order(&mut self, group: &GroupName, addr: &Addr, order: Order) {
        self.task(group, addr).slot.order(order);
    }

    /// The task of a server, which gets its connection back. Starts the task if there is none.
    fn task(&mut self, group: &GroupName, addr: &Addr) -> &ProbeTask {
        let start = || {
            let logins = self.logins.clone();
            ProbeTask::start(group.clone(), addr.clone(), logins, Arc::clone(&self.probe_context))
        };
        let index = *self.index_by_addr.entry(addr.clone()).or_insert_with(|| {
            self.all.insert(InstanceEntry { lent: None, addr: addr.clone(), task: start() })
        });
        let entry = &mut self.all[index];
        if entry.task.is_finished() {
            tracing::error!(%group, "the probe task for {addr} crashed and was restarted; please report this");
            entry.task = start();
        }
        entry.give_back(self.poll.get_ref());
        &entry.task
    }

    /// Waits for data on lent connections, and adds the events for it.
    pub(crate) fn poll_events(
        &mut self,
        cx: &mut Context<'_>,
        events: &mut VecDeque<Event>,
    ) -> Poll<()> {
        loop {
            if !self.has_more {
                let Ok(mut ready) = ready!(self.poll.poll_read_ready(cx)) else {
                    // The program is stopping.
                    return Poll::Pending;
                };
                ready.clear_ready();
            }
            if self.read_events(events) {
                return Poll::Ready(());
            }
        }
    }

    /// Adds the events for all data that has arrived on lent connections.
    pub(crate) fn read_all_events(&mut self, events: &mut VecDeque<Event>) {
        for _ in 0..=self.all.len() / EPOLL_EVENTS_MAX {
            self.read_events(events);
            if !self.has_more {
                return;
            }
        }
    }

    /// Adds the events for data on some lent connections. Returns whether there was any.
    fn read_events(&mut self, events: &mut VecDeque<Event>) -> bool {
        let nothing =
            epoll::Event { flags: epoll::EventFlags::empty(), data: epoll::EventData::new_u64(0) };
        let mut woken = [nothing; EPOLL_EVENTS_MAX];
        let count = epoll::wait(self.poll.get_ref(), &mut woken, Some(&NO_WAIT)).unwrap_or(0);
        self.has_more = count == EPOLL_EVENTS_MAX;
        for event in &woken[..count] {
            let (flags, index) = (event.flags, usize::try_from(event.data.u64()));
            if let Some(entry) = index.ok().and_then(|index| self.all.get_mut(index)) {
                entry.read_events(
                    flags.intersects(CLOSED_FLAGS),
                    &self.probe_context.clock,
                    events,
                );
            }
        }
        count > 0
    }
}

impl InstanceEntry {
    /// Takes the connection of the task, if it is lent.
    fn borrow_connection(&mut self, poll: &OwnedFd, index: usize) {
        let Some(connection) = self.task.slot.borrow_connection() else { return };
        // If this fails, the connection is closed, and the task opens a new one.
        let Ok(lent) = connection.lend() else { return };
        let flags = epoll::EventFlags::IN | epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
        let data = epoll::EventData::new_u64(u64::try_from(index).unwrap_or(u64::MAX));
        if epoll::add(poll, &lent.stream, data, flags).is_ok() {
            self.lent = Some(lent);
        }
    }

    fn give_back(&mut self, poll: &OwnedFd) {
        if let Some(lent) = self.lent.take()
            && epoll::delete(poll, &lent.stream).is_ok()
            && let Ok(connection) = lent.give_back()
        {
            self.task.slot.give_back(connection);
        }
    }

    /// Adds the events for data on the lent connection. `is_over`: the connection has ended.
    fn read_events(&mut self, is_over: bool, clock: &Clock, events: &mut VecDeque<Event>) {
        if let Some(lent) = &mut self.lent {
            lent.receive(is_over);
        }
        while let Some(received) = self.lent.as_mut().and_then(|lent| lent.next_event(clock)) {
            let (event, is_usable) = to_event(&self.addr, received);
            events.push_back(event);
            if !is_usable {
                self.lent = None;
            }
        }
    }
}
