//! What the actor does by itself while there is little to do.
//!
//! ```text
//! busy    answers -> their connections' tasks, many in one write    pull -> a task that reads    another thread serves the sockets
//! quiet   answers -> written by the actor when the turn is over     pull -> read in the turn     no other thread is woken
//! ```
//!
//! A turn that wakes two tasks wakes a second thread of the runtime too, and that costs more than all they have to do. With one message a turn, its
//! answer and the pull that waits for it are two. With many, other threads are to help, and each write is to carry many answers.

use std::collections::VecDeque;
use std::time::Duration;

use super::ActorHost;
use crate::broker::engine::event::Event;
use crate::broker::engine::machine::Input;
use crate::broker::pull::long_poll::Pull;
use crate::broker::runtime::readers::InlineRead;
use crate::protocol::command::Command;
use crate::remoting::{ReplySlot, UnsentResponse};

/// A turn with more requests is busy.
const REQUESTS_MAX: usize = 2;
/// The same while they come from a few connections: as few writes carry all answers.
const FEW_CONNECTIONS_REQUESTS_MAX: usize = 32;
/// And so is one that gives so many answers more than it has requests.
const EXTRA_RESPONSES_MAX: usize = 3;

/// While a write of the log takes longer, other brokers miss this thread.
const SLOW_WRITE: Duration = Duration::from_millis(10);
/// For so long after one another thread is there for them during each write.
const SLOW_WRITE_COOLDOWN: Duration = Duration::from_secs(10);

/// What a quiet turn has brought.
#[derive(Default)]
pub(super) struct LowLoadPath {
    is_active: bool,
    /// The disk was slow a moment ago, and may be so again.
    cooldown_until: Duration,
    responses: Vec<UnsentResponse>,
    responses_max: usize,
    /// What has come of reads: the machine hears of it in the same turn.
    events: VecDeque<Event>,
}

impl LowLoadPath {
    /// A turn begins.
    pub(super) fn begin_turn(&mut self, requests: usize, has_many_connections: bool) {
        self.is_active = requests <= if has_many_connections { REQUESTS_MAX } else { FEW_CONNECTIONS_REQUESTS_MAX };
        self.responses_max = requests.max(1) + EXTRA_RESPONSES_MAX;
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether the log may be written while no other thread serves the sockets.
    pub(super) fn may_block_in_place(&self, now: Duration) -> bool {
        self.is_active && now >= self.cooldown_until
    }

    /// The log was written.
    pub(super) fn record_write(&mut self, started_at: Duration, elapsed: Duration) {
        if elapsed >= SLOW_WRITE {
            self.cooldown_until = started_at + elapsed + SLOW_WRITE_COOLDOWN;
        }
    }

    /// The turn is over.
    pub(super) fn end_turn(&mut self) {
        self.is_active = false;
        self.responses.drain(..).for_each(UnsentResponse::send);
    }

    /// What the machine is to hear before the turn is over.
    pub(super) fn events(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    fn buffer_response(&mut self, unsent: UnsentResponse) {
        self.responses.push(unsent);
        if self.responses.len() > self.responses_max {
            // Their connections' tasks write them, at once.
            self.is_active = false;
            self.responses.clear();
        }
    }
}

impl ActorHost {
    pub(super) fn respond(&mut self, slot: ReplySlot, response: Command) {
        if !self.low_load.is_active {
            slot.respond(response);
        } else if let Some(unsent) = slot.respond_deferred(response) {
            self.low_load.buffer_response(unsent);
        }
    }

    pub(super) fn pull(&mut self, pull: Box<Pull>, slot: ReplySlot) {
        if !self.low_load.is_active {
            return self.resources.readers.pull(pull, slot);
        }
        match self.resources.readers.try_pull_inline(pull, slot) {
            InlineRead::Found { slot, response, pulled } => {
                self.low_load.events.push_back(Event::PullCompleted(pulled));
                self.respond(slot, response);
            }
            InlineRead::Empty(inbound) => {
                if let Some(Input::Event(event)) = self.to_input(inbound) {
                    self.low_load.events.push_back(event);
                }
            }
            InlineRead::Deferred => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_write_disables_blocking_in_place_during_cooldown() {
        let (millis, mut low_load) = (Duration::from_millis, LowLoadPath::default());
        let mut check = |requests: usize, wrote: (u64, u64), expected: [bool; 2]| {
            low_load.begin_turn(requests, true);
            low_load.record_write(millis(wrote.0), millis(wrote.1));
            assert_eq!(
                [11_000, 12_000].map(|now| low_load.may_block_in_place(millis(now))),
                expected,
                "{requests} {wrote:?}"
            );
        };
        check(1, (1_000, 9), [true, true]);
        check(3, (1_000, 9), [false, false]);
        check(1, (1_000, 20), [false, true]);
        check(2, (5_000, 1), [false, true]);
    }
}
