//! The low-load path, on which the actor does work itself instead of waking other tasks. Each turn (batch of requests)
//! decides anew whether to use it.
//!
//! ```text
//!              responses are written by    pulls and pops are read by    while the actor writes the commit log
//! high load    the connections' tasks      a reader task                 another thread serves the sockets
//! low load     the actor, after the turn   the actor                     no other thread is woken
//! ```
//!
//! A turn that wakes two tasks also wakes a second runtime thread, which costs more than the tasks' work. Without this
//! path, even a single message would wake two tasks: one for its response and one for the pull waiting for it. Under
//! high load, other threads should help, and each socket write should carry many responses.
//!
//! A slot (`ReplySlot`) is the handle through which the response to one request is sent.

use std::collections::VecDeque;
use std::time::Duration;

use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{ConnectionId, ReplySlot, UnsentResponse};

use super::{ActorHost, TaskResult};
use crate::basics::scan::Scan;
use crate::engine::machine::Input;
use crate::features::pull::long_poll::Pull;
use crate::messages::event::Event;
use crate::runtime::readers::InlineRead;

/// The maximum number of requests in a low-load turn when many connections are active.
const MANY_CONNECTIONS_REQUESTS_MAX: usize = 2;
/// The maximum number of requests in a low-load turn when few connections are active. This limit is higher because the
/// responses to one connection share a socket write, so the actor makes only a few writes.
const FEW_CONNECTIONS_REQUESTS_MAX: usize = 32;
/// The most replicated data that a follower writes in a low-load turn.
const REPLICATED_BYTES_MAX: usize = 64 << 10;
/// A turn leaves the low-load path when its responses outnumber its requests by more than this.
const EXTRA_RESPONSES_MAX: usize = 3;

/// The actor reads a pull of at most this many messages in any low-load turn.
const SMALL_PULL_MESSAGES_MAX: usize = 4;
/// In a turn without sends, which it would delay, the actor also reads pulls of the clients' default size. Reader tasks
/// would add a third to their cost.
const FULL_PULL_MESSAGES_MAX: usize = 32;
/// The actor starts no such pull once it has read this much in a turn, which takes about a third of a millisecond.
const FULL_PULL_BYTES_PER_TURN: usize = 512 << 10;
/// The maximum number of POP reads that the actor carries out in one turn. A message may wake any number of groups.
const SCANS_PER_TURN_MAX: usize = 2;
/// A commit log write that blocks the thread this long delays other brokers.
const SLOW_WRITE: Duration = Duration::from_millis(10);
/// For this long after a slow write, each write lets another thread take over the runtime's tasks.
const SLOW_WRITE_COOLDOWN: Duration = Duration::from_secs(10);

/// What the actor knows about a turn before it begins.
pub(super) struct TurnLoad {
    pub(super) requests: usize,
    pub(super) has_sends: bool,
    pub(super) has_many_connections: bool,
    pub(super) replicated_bytes: usize,
}

/// The state of the low-load path, with the responses and events buffered in the current turn.
#[derive(Default)]
pub(super) struct LowLoadPath {
    is_active: bool,
    /// The end of the cooldown that follows a slow write.
    cooldown_until: Duration,
    responses: Vec<UnsentResponse>,
    /// The number of buffered responses above which this turn leaves the low-load path.
    responses_max: usize,
    /// The bytes that the actor may still read for full pulls in this turn.
    full_pull_bytes_left: usize,
    scans_left: usize,
    /// Results of the pulls and scans that the actor has read itself. The machine (the broker's logic and store) handles them in
    /// the same turn.
    events: VecDeque<Event>,
}

impl LowLoadPath {
    /// Decides whether the new turn uses the low-load path.
    pub(super) fn begin_turn(&mut self, load: TurnLoad) {
        let TurnLoad { requests, has_sends, has_many_connections, replicated_bytes } = load;
        self.full_pull_bytes_left = if has_sends { 0 } else { FULL_PULL_BYTES_PER_TURN };
        self.scans_left = SCANS_PER_TURN_MAX;
        let requests_max =
            if has_many_connections { MANY_CONNECTIONS_REQUESTS_MAX } else { FEW_CONNECTIONS_REQUESTS_MAX };
        self.is_active = requests <= requests_max && replicated_bytes <= REPLICATED_BYTES_MAX;
        self.responses_max = requests.max(1) + EXTRA_RESPONSES_MAX;
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Returns whether the actor may block its thread for a commit log write without first letting another thread serve
    /// the sockets.
    fn may_block_without_handoff(&self, now: Duration) -> bool {
        self.is_active && now >= self.cooldown_until
    }

    /// Starts the cooldown if a commit log write was slow.
    fn record_write(&mut self, started_at: Duration, elapsed: Duration) {
        if elapsed >= SLOW_WRITE {
            self.cooldown_until = started_at + elapsed + SLOW_WRITE_COOLDOWN;
        }
    }

    /// Writes the buffered responses and leaves the low-load path.
    pub(super) fn end_turn(&mut self) {
        self.is_active = false;
        self.responses.drain(..).for_each(UnsentResponse::send);
    }

    /// Takes the next event that the machine must handle in this turn.
    pub(super) fn take_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the most messages that the actor may now read for one pull.
    fn pull_messages_max(&self) -> usize {
        if self.full_pull_bytes_left > 0 { FULL_PULL_MESSAGES_MAX } else { SMALL_PULL_MESSAGES_MAX }
    }

    /// Returns the longest backlog from which the actor may now read a pull of `requested` messages. A filter may scan far
    /// more entries than that, so a long backlog needs budget even for a small pull.
    fn backlog_max(&self, requested: usize) -> usize {
        let is_full_pull = self.full_pull_bytes_left > 0 && requested <= FULL_PULL_MESSAGES_MAX;
        if is_full_pull { usize::MAX } else { self.pull_messages_max() }
    }

    /// Records the bytes that the actor has read for a pull. A pull without messages ends the turn's full pulls: if its
    /// filter matched nothing, it reads again in this turn and might scan a whole backlog, and if its messages are not
    /// cached, those of the consumer's other queues are probably not either.
    fn record_pull(&mut self, bytes: Option<usize>) {
        self.full_pull_bytes_left = bytes.map_or(0, |bytes| self.full_pull_bytes_left.saturating_sub(bytes));
    }

    /// Returns whether the actor may run a scan of at most `messages` messages now, and counts it if so.
    fn admit_scan(&mut self, messages: usize) -> bool {
        let is_admitted = self.is_active && self.scans_left > 0 && messages <= self.pull_messages_max();
        self.scans_left -= usize::from(is_admitted);
        is_admitted
    }

    fn buffer_response(&mut self, unsent: UnsentResponse) {
        self.responses.push(unsent);
        if self.responses.len() > self.responses_max {
            // Dropping the buffered responses makes their connections' tasks write them immediately.
            self.is_active = false;
            self.responses.clear();
        }
    }
}

impl ActorHost {
    /// Runs a commit log write on this thread, and returns its result and duration.
    pub(super) fn write_log<T>(&mut self, started_at: Duration, write: impl FnOnce() -> T) -> (T, Duration) {
        let env = &self.resources.env;
        let result = match self.low_load.may_block_without_handoff(started_at) {
            true => env.tasks.run_disk_io_at_low_load(write),
            false => env.tasks.run_disk_io(write),
        };
        let elapsed = env.clock.monotonic().saturating_sub(started_at);
        self.low_load.record_write(started_at, elapsed);
        (result, elapsed)
    }

    /// Sends a response. On the low-load path, the socket write is deferred to the end of the turn.
    pub(super) fn respond(&mut self, slot: ReplySlot, response: Command) {
        if !self.low_load.is_active {
            slot.respond(response);
        } else if let Some(unsent) = slot.respond_deferred(response) {
            self.low_load.buffer_response(unsent);
        }
    }

    /// Runs a short scan in this turn if possible, and returns whether it did.
    pub(super) fn try_scan_at_low_load(&mut self, scan: &dyn Scan<Event>, recipients: &[ConnectionId]) -> bool {
        if !scan.messages_max().is_some_and(|messages| self.low_load.admit_scan(messages)) {
            return false;
        }
        let recipients = recipients.iter().filter_map(|id| self.connections.get(id));
        let Some(result) = self.resources.readers.try_scan_inline(scan, recipients) else { return false };
        self.handle_in_this_turn(result);
        true
    }

    fn handle_in_this_turn(&mut self, result: TaskResult) {
        if let Some(Input::Event(event)) = self.translate_task_result(result) {
            self.low_load.events.push_back(event);
        }
    }

    /// Serves a pull. On the low-load path, the actor first tries to read the messages itself.
    pub(super) fn pull(&mut self, pull: Box<Pull>, slot: ReplySlot) {
        if !self.low_load.is_active {
            return self.resources.readers.pull(pull, slot);
        }
        let backlog_max = self.low_load.backlog_max(pull.read_limit());
        match self.resources.readers.try_pull_inline(pull, slot, backlog_max) {
            InlineRead::Found { slot, response, completion } => {
                self.low_load.record_pull(Some(completion.bytes));
                self.low_load.events.push_back(Event::PullCompleted(completion));
                self.respond(slot, response);
            }
            InlineRead::Empty(task_result) => {
                self.low_load.record_pull(None);
                self.handle_in_this_turn(task_result);
            }
            InlineRead::Deferred => self.low_load.record_pull(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_pulls_are_read_only_without_sends_and_within_the_budget() {
        let mut low_load = LowLoadPath::default();
        let turn = |has_sends| TurnLoad { requests: 8, has_sends, has_many_connections: false, replicated_bytes: 0 };
        low_load.begin_turn(turn(true));
        assert_eq!(low_load.pull_messages_max(), SMALL_PULL_MESSAGES_MAX);

        low_load.begin_turn(turn(false));
        low_load.record_pull(Some(FULL_PULL_BYTES_PER_TURN - 1));
        assert_eq!(low_load.pull_messages_max(), FULL_PULL_MESSAGES_MAX);
        low_load.record_pull(Some(100));
        assert_eq!(low_load.pull_messages_max(), SMALL_PULL_MESSAGES_MAX);

        low_load.begin_turn(turn(false));
        assert_eq!(low_load.pull_messages_max(), FULL_PULL_MESSAGES_MAX);
        assert_eq!([1, 33].map(|requested| low_load.backlog_max(requested)), [usize::MAX, FULL_PULL_MESSAGES_MAX]);
        low_load.record_pull(None);
        assert_eq!(low_load.backlog_max(1), SMALL_PULL_MESSAGES_MAX);
        assert_eq!(low_load.pull_messages_max(), SMALL_PULL_MESSAGES_MAX);
    }

    #[test]
    fn only_a_few_short_scans_run_in_a_turn() {
        let mut low_load = LowLoadPath::default();
        let turn = |requests| TurnLoad { requests, has_sends: true, has_many_connections: true, replicated_bytes: 0 };
        low_load.begin_turn(turn(1));
        let messages = [SMALL_PULL_MESSAGES_MAX + 1, SMALL_PULL_MESSAGES_MAX, 1, 1];
        assert_eq!(messages.map(|messages| low_load.admit_scan(messages)), [false, true, true, false]);
        low_load.begin_turn(turn(MANY_CONNECTIONS_REQUESTS_MAX + 1));
        assert!(!low_load.admit_scan(1));
    }

    #[test]
    fn a_follower_hands_off_before_it_writes_a_backlog() {
        let mut low_load = LowLoadPath::default();
        for (replicated_bytes, may_block) in [(REPLICATED_BYTES_MAX, true), (REPLICATED_BYTES_MAX + 1, false)] {
            low_load.begin_turn(TurnLoad {
                requests: 0,
                has_sends: false,
                has_many_connections: false,
                replicated_bytes,
            });
            assert_eq!(low_load.may_block_without_handoff(Duration::ZERO), may_block);
        }
    }

    #[test]
    fn a_slow_write_forces_a_handoff_during_the_cooldown() {
        let (millis, mut low_load) = (Duration::from_millis, LowLoadPath::default());
        // `write` is the start time and the duration of a commit log write, in milliseconds. `expected` says whether
        // the actor may block without handing the sockets to another thread, at 11 s and at 12 s.
        let mut check = |requests: usize, write: (u64, u64), expected: [bool; 2]| {
            let has_many_connections = true;
            low_load.begin_turn(TurnLoad { requests, has_sends: true, has_many_connections, replicated_bytes: 0 });
            low_load.record_write(millis(write.0), millis(write.1));
            assert_eq!(
                [11_000, 12_000].map(|now| low_load.may_block_without_handoff(millis(now))),
                expected,
                "{requests} {write:?}"
            );
        };
        check(1, (1_000, 9), [true, true]);
        check(3, (1_000, 9), [false, false]);
        check(1, (1_000, 20), [false, true]);
        check(2, (5_000, 1), [false, true]);
    }
}
