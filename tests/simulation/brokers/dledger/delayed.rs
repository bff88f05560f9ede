//! Workload and checks for delayed messages in the DLedger simulation.
//!
//! Each message must be delivered at least once, never early, and not much too late once the faults have healed. This
//! must hold across leader changes and wall clock jumps.

use std::collections::BTreeMap;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_protocol::record::{BodyCrc, RecordHeader, RecordView};
use mqcontainer_protocol::topic_name::SCHEDULE;

use super::{FAULTS_MILLIS, World};
use crate::brokers::cluster::SEGMENT_BYTES;
use crate::brokers::invariants::delay_bounds;

/// Destination topic of the delayed messages.
pub const TOPIC: &str = "D";
/// `messageDelayLevel`, in milliseconds.
const LEVEL_DELAYS_MILLIS: [i64; 2] = [1_000, 2_000];
/// Maximum lateness after the faults have healed. It covers three waits: up to 10 s until the store notices that a full
/// disk has space again, the one-second pause of a delay level after a failure, and a leader election.
const MAX_LATENESS_MILLIS: i64 = 15_000;
/// A send that is not acknowledged within this time is assumed never to be acknowledged.
const RESPONSE_TIMEOUT_MILLIS: i64 = 3_000;

/// A delayed message that a leader has stored and that awaits delivery.
struct PendingMessage {
    /// Commit log offset of the record that waits in the schedule topic, not of the delivered copy.
    at: PhysicalOffset,
    /// Simulated time at which the message was stored.
    stored_at: i64,
    /// Delay in milliseconds.
    delay: i64,
    /// Milliseconds by which the leader's wall clock was ahead when it recorded the delivery time.
    clock_offset: i64,
    is_acknowledged: bool,
}

#[derive(Default)]
pub struct DelayedMessages {
    /// Number of messages sent. Each message has its sequence number in its body.
    sent: u64,
    /// Undelivered messages by sequence number.
    waiting: BTreeMap<u64, PendingMessage>,
    /// Offset up to which the committed log has been scanned.
    scanned_to: usize,
}

impl DelayedMessages {
    /// Returns whether all acknowledged messages have been delivered.
    pub fn are_all_acknowledged_delivered(&self) -> bool {
        !self.waiting.values().any(|message| message.is_acknowledged)
    }

    /// Stops tracking the message at this offset after an undetectable corruption. No checksum covers its destination
    /// or delivery time, so both are now unknown.
    pub fn stop_tracking(&mut self, at: PhysicalOffset) {
        self.waiting.retain(|_, message| message.at != at);
    }

    /// Returns the commit log offset of the oldest pending message. Simulated retention must keep it, because real
    /// retention is longer than any delay.
    pub fn oldest_pending_offset(&self, now: i64) -> Option<PhysicalOffset> {
        let is_pending =
            |message: &&PendingMessage| message.is_acknowledged || now - message.stored_at < RESPONSE_TIMEOUT_MILLIS;
        self.waiting.values().filter(is_pending).map(|message| message.at).min()
    }

    /// Stops tracking the messages whose delivery to `TOPIC` is in `log`, the committed part of the commit log.
    pub fn scan_committed(&mut self, log: &[u8]) {
        let segment = usize::try_from(SEGMENT_BYTES).unwrap();
        while let Ok(header) = RecordHeader::parse(log.get(self.scanned_to..).unwrap_or_default()) {
            let Some(record) = log.get(self.scanned_to..self.scanned_to + header.total_size) else { return };
            if let Ok(record) = RecordView::parse(record, BodyCrc::Trust)
                && record.topic == TOPIC
            {
                parse_message_number(record.body).and_then(|number| self.waiting.remove(&number));
            }
            self.scanned_to += header.total_size;
        }
        // The rest of this commit log file holds no record, so continue with the next file.
        let next = (self.scanned_to / segment + 1) * segment;
        if log.len() > next {
            self.scanned_to = next;
            self.scan_committed(log);
        }
    }
}

fn parse_message_number(body: &[u8]) -> Option<u64> {
    std::str::from_utf8(body).ok()?.strip_prefix("delayed:")?.parse().ok()
}

impl World {
    pub(super) fn send_delayed(&mut self) {
        if self.is_load_finished() {
            return;
        }
        let pause = 50 + self.load_rng.signed_below(200);
        self.schedule(pause, World::send_delayed);
        let Some(leader) = self.leader() else { return };
        self.mode.delayed_messages.sent += 1;
        let number = self.mode.delayed_messages.sent;
        let level = 1 + number % 2;
        let properties = format!("DELAY\u{1}{level}\u{2}");
        let body = format!("delayed:{number}").into_bytes();
        let command = self.send_command((TOPIC, QueueId(0), 1), body, Some(&properties));
        self.request(leader, command, move |world, response| world.on_delayed_response(number, &response));
    }

    fn on_delayed_response(&mut self, number: u64, response: &Command) {
        if response.code == response::SUCCESS {
            self.coverage.record("delayed messages acknowledged");
            // The message is no longer tracked if it has already been delivered.
            if let Some(message) = self.mode.delayed_messages.waiting.get_mut(&number) {
                message.is_acknowledged = true;
            }
        }
    }

    /// Tracks a record that a leader has appended, if it stores or delivers a delayed message.
    pub(super) fn track_delayed(&mut self, member: usize, record: &RecordView<'_>) -> Result<(), String> {
        if record.topic == TOPIC {
            return self.on_delayed_delivery(member, record.body);
        }
        let Some(number) = parse_message_number(record.body).filter(|_| record.topic == SCHEDULE) else {
            return Ok(());
        };
        let (at, stored_at, clock_offset) = (record.physical_offset, self.now, self.processes[member].clock_offset());
        let delay = LEVEL_DELAYS_MILLIS[usize::try_from(number % 2).unwrap()];
        self.trace(|| format!("n{member} stores message {number} with a delay of {delay} ms at {at}"));
        let message = PendingMessage { at, stored_at, delay, clock_offset, is_acknowledged: false };
        self.mode.delayed_messages.waiting.insert(number, message);
        Ok(())
    }

    fn on_delayed_delivery(&mut self, member: usize, body: &[u8]) -> Result<(), String> {
        let Some(number) = parse_message_number(body) else {
            return Err("a delayed message was delivered that was never sent".to_owned());
        };
        self.coverage.record("delayed messages delivered");
        let Some(message) = self.mode.delayed_messages.waiting.get(&number) else {
            self.coverage.record("delayed messages delivered again");
            self.trace(|| format!("n{member} delivers {number} again"));
            return Ok(());
        };
        let waited = self.now - message.stored_at;
        let relative_clock_offsets = self.processes[member]
            .clock_offsets_since(message.stored_at)
            .map(|clock_offset| clock_offset - message.clock_offset);
        let relative_clock_offsets: Vec<i64> = relative_clock_offsets.collect();
        self.trace(|| format!("n{member} delivers {number}, which has waited {waited} of {} ms", message.delay));
        delay_bounds::check(message.delay, waited, &relative_clock_offsets)
            .map_err(|error| format!("n{member}, message {number}: {error}"))
    }

    /// Checks that no acknowledged message is overdue once the faults have healed.
    pub(super) fn check_overdue(&self) -> Result<(), String> {
        if self.now < FAULTS_MILLIS + MAX_LATENESS_MILLIS {
            return Ok(());
        }
        let acknowledged = self.mode.delayed_messages.waiting.iter().filter(|(_, message)| message.is_acknowledged);
        for (number, message) in acknowledged {
            let due = (message.stored_at + message.delay).max(FAULTS_MILLIS);
            delay_bounds::check_late(self.now - due, MAX_LATENESS_MILLIS)
                .map_err(|error| format!("delayed message {number}: {error}"))?;
        }
        Ok(())
    }
}
