//! Messages that are to wait: each comes at least once, not before its time, and not much later once everything is whole, whoever leads and whatever
//! the wall clocks say.

use std::collections::BTreeMap;

use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::read_delayed_entries;
use mqcontainer::protocol::codes::response;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::record::{BodyCrc, RecordHeader, RecordView};
use mqcontainer::store::ReadMode;

use super::clients::RequestKind;
use super::member::SEGMENT_BYTES;
use super::turn::DelayedEvent;
use super::{FAULTS_MILLIS, SimEvent, World};
use crate::brokers::invariants::delay_bounds;

/// Where they go.
pub const TOPIC: &str = "D";
/// `messageDelayLevel`, in milliseconds.
const LEVELS: [i64; 2] = [1_000, 2_000];
/// How late one may be when everything is whole: a store looks every 10 s whether a full disk has room again, a level that has failed rests for a second,
/// and a group elects its leader.
const MAX_LATENESS_MILLIS: i64 = 15_000;
/// What is not acknowledged after so long never will be.
const RESPONSE_TIMEOUT_MILLIS: i64 = 3_000;

/// A message in the log of whoever led when it came.
struct PendingMessage {
    at: PhysicalOffset,
    /// When it came.
    stored_at: i64,
    delay: i64,
    /// How far the wall clock was ahead by which its time was written down.
    clock_offset: i64,
    is_acknowledged: bool,
}

#[derive(Default)]
pub struct DelayedMessages {
    sent: u64,
    waiting: BTreeMap<u64, PendingMessage>,
    /// How far the agreed log was looked through.
    scanned_to: usize,
}

impl DelayedMessages {
    /// Whether none waits any more of which somebody was told that it is safe.
    pub fn is_empty(&self) -> bool {
        !self.waiting.values().any(|message| message.is_acknowledged)
    }

    /// Nobody can tell any more where the message at this place was to go, or when: no checksum covers that.
    pub fn stop_tracking(&mut self, at: PhysicalOffset) {
        self.waiting.retain(|_, message| message.at != at);
    }

    /// Where the oldest lies that waits: retention is longer than any delay.
    pub fn oldest_pending_offset(&self, now: i64) -> Option<PhysicalOffset> {
        let is_pending =
            |message: &&PendingMessage| message.is_acknowledged || now - message.stored_at < RESPONSE_TIMEOUT_MILLIS;
        self.waiting.values().filter(is_pending).map(|message| message.at).min()
    }

    /// Takes out what has come to its real topic, for good.
    pub fn scan_committed(&mut self, log: &[u8]) {
        let segment = usize::try_from(SEGMENT_BYTES).unwrap();
        while let Ok(head) = RecordHeader::parse(log.get(self.scanned_to..).unwrap_or_default()) {
            let Some(record) = log.get(self.scanned_to..self.scanned_to + head.total_size) else { return };
            if let Ok(record) = RecordView::parse(record, BodyCrc::Trust)
                && record.topic == TOPIC
            {
                number(record.body).and_then(|number| self.waiting.remove(&number));
            }
            self.scanned_to += head.total_size;
        }
        // The rest of a file has no record.
        let next = (self.scanned_to / segment + 1) * segment;
        if log.len() > next {
            self.scanned_to = next;
            self.scan_committed(log);
        }
    }
}

fn number(body: &[u8]) -> Option<u64> {
    std::str::from_utf8(body).ok()?.strip_prefix("delayed:")?.parse().ok()
}

impl World {
    pub(super) fn send_delayed(&mut self) {
        if self.is_load_finished() {
            return;
        }
        let pause = 50 + self.random_below(200);
        self.schedule(pause, SimEvent::SendDelayed);
        let Some(leader) = self.leader() else { return };
        self.delayed_messages.sent += 1;
        let number = self.delayed_messages.sent;
        let level = 1 + number % 2;
        let properties = format!("DELAY\u{1}{level}\u{2}");
        let body = format!("delayed:{number}").into_bytes();
        let command = self.send_command((TOPIC, QueueId(0), 1), body, Some(&properties));
        self.send_request(leader, command, RequestKind::Delayed { number });
    }

    pub(super) fn on_delayed_response(&mut self, number: u64, response: &Command) {
        if response.code == response::SUCCESS {
            self.coverage.record("delayed messages acknowledged");
            // Unless it has come already.
            if let Some(message) = self.delayed_messages.waiting.get_mut(&number) {
                message.is_acknowledged = true;
            }
        }
    }

    /// A reader looks at the queue of a level.
    pub(super) fn read_delayed(&mut self, member: usize, level: usize, from: QueueOffset) {
        let Some(running) = &self.nodes[member].running else { return };
        let units = read_delayed_entries(&running.machine.store.view(), level, from, ReadMode::Blocking);
        let units = units.map_err(|error| error.to_string());
        let found = units.as_ref().map_or(0, Vec::len);
        self.trace(|| format!("n{member} reads {found} of level {level} from {from}"));
        self.push_input(member, Input::Event(Event::DelayedRead { level, from, entries: units }));
    }

    /// What has come into the log of a member that leads.
    pub(super) fn track_delayed(&mut self, member: usize, delayed: Vec<DelayedEvent>) -> Result<(), String> {
        for message in delayed {
            match message {
                DelayedEvent::Stored(body, at) => {
                    let Some(number) = number(&body) else { continue };
                    let (stored_at, clock_offset) = (self.now, self.nodes[member].clock_offset());
                    let delay = LEVELS[usize::try_from(number % 2).unwrap()];
                    self.trace(|| format!("n{member} keeps {number} for {delay} ms, at {at}"));
                    self.delayed_messages
                        .waiting
                        .insert(number, PendingMessage { at, stored_at, delay, clock_offset, is_acknowledged: false });
                }
                DelayedEvent::Delivered(body) => self.on_delayed_delivery(member, &body)?,
            }
        }
        Ok(())
    }

    fn on_delayed_delivery(&mut self, member: usize, body: &[u8]) -> Result<(), String> {
        let Some(number) = number(body) else { return Err("a message came that nobody has delayed".to_owned()) };
        self.coverage.record("delayed messages delivered");
        let Some(message) = self.delayed_messages.waiting.get(&number) else {
            self.coverage.record("delayed messages delivered again");
            self.trace(|| format!("n{member} delivers {number} again"));
            return Ok(());
        };
        let waited = self.now - message.stored_at;
        let clock_offset = self.nodes[member]
            .clock_offsets_since(message.stored_at)
            .map(|clock_offset| clock_offset - message.clock_offset);
        let clock_offset: Vec<i64> = clock_offset.collect();
        self.trace(|| format!("n{member} delivers {number}, which has waited {waited} of {} ms", message.delay));
        delay_bounds::check(message.delay, waited, &clock_offset)
            .map_err(|error| format!("n{member}, message {number}: {error}"))
    }

    /// Once everything is whole none is late.
    pub(super) fn check_overdue(&self) -> Result<(), String> {
        if self.now < FAULTS_MILLIS + MAX_LATENESS_MILLIS {
            return Ok(());
        }
        let acknowledged = self.delayed_messages.waiting.iter().filter(|(_, message)| message.is_acknowledged);
        for (number, message) in acknowledged {
            let due = (message.stored_at + message.delay).max(FAULTS_MILLIS);
            delay_bounds::check_late(self.now - due, MAX_LATENESS_MILLIS)
                .map_err(|error| format!("delayed message {number}: {error}"))?;
        }
        Ok(())
    }
}
