//! The minimum failover time on this machine, measured with an ideal monitor.
//!
//! The monitor keeps a connection to each server. When a master's connection ends, it promotes the
//! master's replica at once. It does not confirm the death, vote, record or notify.

use std::io::Write as _;
use std::net::TcpStream;
use std::thread::JoinHandle;

use rustix::event::epoll;

use crate::common::{Group, Writer};
use crate::scenario::{Bench, RECOVERY_LIMIT, ms};

/// The form of the command that every kind of server supports.
const PROMOTE: &[u8] = b"*3\r\n$7\r\nSLAVEOF\r\n$2\r\nNO\r\n$3\r\nONE\r\n";

/// The write gap in milliseconds when the master of a lone group is killed.
pub(crate) fn gap(bench: &Bench) -> f64 {
    let mut groups = [Group::start(bench.kind, 2)];
    groups[0].wait_in_step();
    let promoter = start(&groups);
    let writer = Writer::start(&groups[0]);
    let old = groups[0].master.addr();
    let killed_at = groups[0].master.kill9();
    let gap = writer.wait_for_gap(killed_at, &old, RECOVERY_LIMIT);
    promoter.join().expect("it promotes");
    ms(gap.length)
}

/// Promotes the first replica of each group when its master ends, and returns when all have ended.
pub(crate) fn start(groups: &[Group]) -> JoinHandle<()> {
    let connect = |addr: String| TcpStream::connect(addr).expect("the servers listen");
    let mut pairs: Vec<(TcpStream, TcpStream)> = groups
        .iter()
        .map(|group| (connect(group.master.addr()), connect(group.replicas[0].addr())))
        .collect();
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll is there");
    for (number, (master, _)) in (0..).zip(&pairs) {
        // No requests are sent, so the only thing to read is the end of the connection.
        let events = epoll::EventFlags::IN | epoll::EventFlags::ONESHOT;
        epoll::add(&poll, master, epoll::EventData::new_u64(number), events)
            .expect("it can be watched");
    }
    std::thread::spawn(move || {
        let mut left = pairs.len();
        let mut events = Vec::with_capacity(left);
        while left > 0 {
            events.clear();
            // An interrupted wait returns no events.
            let _ = epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None);
            for event in &events {
                let number = usize::try_from(event.data.u64()).expect("it was one");
                pairs[number].1.write_all(PROMOTE).expect("the replica reads");
            }
            left -= events.len();
        }
    })
}
