//! How a model server handles a client's write.

use std::time::Duration;

use failover_core::time::Time;

use super::{Denial, Effect, Message, ModelRole, Server, StreamPiece, Value};

impl Server {
    /// A client writes.
    pub(super) fn write(&mut self, now: Time, value: Value, out: &mut Vec<Effect>) {
        if let Some(why) = self.denial() {
            out.push(Effect::Deny { value, why });
        } else if self.paused_until.is_some_and(|until| now < until) {
            self.paused_writes.push(value);
        } else {
            match self.is_ledisdb() {
                true => self.append_to_log(now, StreamPiece::logged(self.offset, value), out),
                false => self.append(now, StreamPiece::after(self.offset, Some(value)), out),
            }
            out.push(Effect::Acknowledge { value });
        }
    }

    /// Why the server refuses writes. The checks have the same order as in real servers.
    pub(super) fn denial(&self) -> Option<Denial> {
        let fence = self.settings.min_replicas;
        if self.role == ModelRole::Master && self.cannot_hold(self.data.len()) {
            Some(Denial::OutOfMemory)
        } else if self.misconfigured {
            Some(Denial::Misconfigured)
        } else if self.role == ModelRole::Master
            && fence.is_on()
            && self.good_replicas < fence.to_write
        {
            Some(Denial::TooFewReplicas)
        } else if !self.takes_writes() {
            Some(Denial::ReadOnly)
        } else if self.loading {
            Some(Denial::Loading)
        } else {
            None
        }
    }

    /// Pauses writes. An existing pause that ends later is not shortened.
    pub(super) fn pause(&mut self, now: Time, ms: u64, out: &mut Vec<Effect>) {
        let until = now + Duration::from_millis(ms);
        self.paused_until = Some(self.paused_until.map_or(until, |before| before.max(until)));
        let after = Duration::from_millis(ms);
        out.push(Effect::Timer { after, message: Message::PauseOver });
    }

    /// Ends the write pause at once.
    pub(super) fn unpause(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.paused_until = None;
        self.end_pause(now, out);
    }

    /// Executes the writes that were held back, if the pause has expired.
    pub(super) fn end_pause(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.paused_until.is_some_and(|until| now < until) {
            return;
        }
        self.paused_until = None;
        for value in std::mem::take(&mut self.paused_writes) {
            self.write(now, value, out);
        }
    }
}
