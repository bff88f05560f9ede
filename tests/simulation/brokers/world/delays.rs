//! Tracking of delayed messages: when each is due and when it is delivered. Also simulates the other masters to which
//! an acting master forwards its due messages (Java: escape). A member is one broker of the group, and an incarnation
//! is one run of it.

use mqcontainer::broker::messages::action::AfterEscape;
use mqcontainer::protocol::record::{BodyCrc, RecordView};

use super::*;
use crate::brokers::invariants::delayed_delivery;
use crate::brokers::load::TOPIC;
use crate::brokers::member::DELAY_LEVEL_MILLIS;

/// The delayed messages that producers have sent.
pub(super) struct DelayedMessages {
    rng: SeededRng,
    sent: BTreeMap<Vec<u8>, DelayedMessage>,
    /// For each host (`node`), the history of its wall clock offset as pairs of start time and offset.
    clock_offsets: Vec<Vec<(i64, i64)>>,
}

struct DelayedMessage {
    sent_at: i64,
    /// The due time by the monotonic clock, and by the wall clock of the broker that stored the message.
    due: [i64; 2],
    /// The physical offset of each delivery, or `None` if the delivery is not expected in this group's log, as after an
    /// escape to another master.
    deliveries: Vec<Option<i64>>,
}

impl DelayedMessages {
    pub(super) fn new(machines: usize, rng: SeededRng) -> DelayedMessages {
        DelayedMessages { rng, sent: BTreeMap::new(), clock_offsets: vec![vec![(START_MILLIS, 0)]; machines] }
    }

    /// Records that a producer has sent a delayed message.
    pub(super) fn record_send(&mut self, body: Vec<u8>, level: usize, now: Now) {
        let delay = DELAY_LEVEL_MILLIS[level - 1];
        let due = [now.steady.0 + delay, now.wall.0 + delay];
        self.sent.insert(body, DelayedMessage { sent_at: now.steady.0, due, deliveries: Vec::new() });
    }

    /// Records a step of a host's wall clock.
    pub(super) fn on_clock_step(&mut self, node: usize, now: i64, clock_offset: i64) {
        self.clock_offsets[node].push((now, clock_offset));
    }

    /// Returns the largest offset that a host's wall clock has had since `since`. Once the clock has shown a message as
    /// due, the message may be delivered even if the clock is set back.
    fn max_clock_offset(&self, node: usize, since: i64) -> i64 {
        let clocks = &self.clock_offsets[node];
        let first_in_effect = clocks.iter().rposition(|(at, _)| *at <= since).unwrap_or(0);
        clocks[first_in_effect..].iter().map(|(_, clock_offset)| *clock_offset).max().unwrap_or(0)
    }

    /// Stops requiring past deliveries to be in the log, because the leader restarts with a different log. The
    /// delivered copies were in its old log, and no follower is required to have them.
    pub(super) fn on_leader_disk_change(&mut self) {
        self.sent
            .values_mut()
            .filter(|delayed| !delayed.deliveries.is_empty())
            .for_each(|delayed| delayed.deliveries.push(None));
    }
}

impl World {
    /// Scans a log range that the member has just appended. A delayed message that appears there under its real topic
    /// has been delivered.
    pub(super) fn scan_for_deliveries(
        &mut self,
        member: usize,
        (from, to): (PhysicalOffset, PhysicalOffset),
    ) -> Result<(), String> {
        let Some(running) = &self.members[member].running else { return Ok(()) };
        let (view, mut at, mut delivered) = (running.machine.store.view(), from, Vec::new());
        while at < to {
            let length = usize::try_from(to - at).unwrap();
            let part = view.read_log_bytes(at, length, ReadMode::Blocking).ok().flatten().unwrap_or_default();
            let mut rest = &part[..];
            // Parsing stops at the end-of-file marker, which is not a record.
            while let Ok(record) = RecordView::parse(rest, BodyCrc::Trust) {
                if record.topic == TOPIC && self.delayed_messages.sent.contains_key(record.body) {
                    delivered.push((record.body.to_vec(), record.physical_offset.0));
                }
                rest = &rest[record.bytes.len()..];
            }
            at = PhysicalOffset(at.0 - at.0 % view.segment_bytes() + view.segment_bytes());
        }
        delivered
            .into_iter()
            .try_for_each(|(body, physical_offset)| self.on_delayed_delivery(member, &body, Some(physical_offset)))
    }

    /// Checks and records the delivery of a delayed message. `physical_offset` is `None` if it escaped to another
    /// master.
    fn on_delayed_delivery(&mut self, member: usize, body: &[u8], physical_offset: Option<i64>) -> Result<(), String> {
        let Some(delayed) = self.delayed_messages.sent.get(body) else { return Ok(()) };
        let clock_offset = self.delayed_messages.max_clock_offset(self.members[member].node, delayed.sent_at);
        // The milliseconds by which the delivery is early according to the monotonic clock and to the wall clock.
        let early = [delayed.due[0] - self.now, delayed.due[1] - self.now - clock_offset];
        if !self.corruption.is_body_corrupt(body) {
            delayed_delivery::check_not_early(&body_id(body), early)?;
        }
        self.trace(|| format!("{member} delivers {}, due {early:?} ms later, to {physical_offset:?}", body_id(body)));
        self.coverage.delayed += 1;
        if let Some(delayed) = self.delayed_messages.sent.get_mut(body) {
            delayed.deliveries.push(physical_offset);
        }
        Ok(())
    }

    /// Simulates an acting master that escapes a message to another master. Usually the message is stored, and usually
    /// the response arrives.
    pub(super) fn escape(
        &mut self,
        member: usize,
        incarnation: u64,
        (body, then): (Vec<u8>, AfterEscape),
    ) -> Result<(), String> {
        let (is_stored, is_acknowledged) =
            (self.delayed_messages.rng.percent(85), self.delayed_messages.rng.percent(90));
        if is_stored {
            self.coverage.escaped += 1;
            self.on_delayed_delivery(member, &body, None)?;
        }
        let result = if is_stored && is_acknowledged { Ok(()) } else { Err("no master has answered".to_owned()) };
        let latency = 1 + i64::try_from(self.delayed_messages.rng.below(50)).unwrap();
        self.schedule(latency, SimEvent::Escaped { member, incarnation, then, result });
        Ok(())
    }

    /// Returns the physical offset of the oldest delayed message that is undelivered, or whose delivered copy is not
    /// yet below `flushed`.
    pub(super) fn oldest_pending_delayed(&self, flushed: i64) -> Option<i64> {
        let is_durable_or_escaped =
            |position: &Option<i64>| position.is_none_or(|physical_offset| physical_offset < flushed);
        let is_pending = |body: &Vec<u8>| {
            self.delayed_messages
                .sent
                .get(body)
                .is_some_and(|delayed| !delayed.deliveries.iter().any(is_durable_or_escaped))
        };
        self.load
            .acknowledged
            .iter()
            .filter(|message| is_pending(&message.body))
            .map(|message| message.physical_offset)
            .min()
    }

    /// Checks, at the end of a run, that every delayed message that the leader had to keep was delivered.
    pub(super) fn check_delayed(&self) -> Result<(), String> {
        let Some(leader) = &self.members[LEADER].running else { return Ok(()) };
        let (view, log_start) = (leader.machine.store.view(), self.log_start(LEADER));
        let is_expired_or_corrupt =
            |physical_offset: i64| physical_offset < log_start || self.corruption.is_corrupt_at(physical_offset);
        let exists = |position: &Option<i64>, body: &[u8]| {
            position.is_none_or(|physical_offset| {
                let record = view.record_at(PhysicalOffset(physical_offset), ReadMode::Blocking).ok().flatten();
                is_expired_or_corrupt(physical_offset)
                    || record.is_some_and(|record| record.windows(body.len()).any(|part| part == body))
            })
        };
        let is_pending = |message: &&AcknowledgedMessage| {
            let delayed = self.delayed_messages.sent.get(&message.body);
            delayed.is_some_and(|delayed| !delayed.deliveries.iter().any(|position| exists(position, &message.body)))
        };
        // An acting slave that delivered the moved message has already passed its offset.
        let has_reused_offset = |physical_offset: i64| {
            let record = view.record_at(PhysicalOffset(physical_offset), ReadMode::Blocking).ok().flatten();
            record.is_some_and(|record| self.corruption.has_reused_offset(&record))
        };
        let acknowledged = self.load.acknowledged.iter().filter(|message| {
            !is_expired_or_corrupt(message.physical_offset) && !has_reused_offset(message.physical_offset)
        });
        delayed_delivery::check_all_delivered(
            &acknowledged.filter(is_pending).map(|message| message.physical_offset).collect::<Vec<_>>(),
        )
    }
}

/// Returns the message number at the start of a body.
fn body_id(body: &[u8]) -> String {
    body.iter().take_while(|byte| **byte != b':').map(|byte| char::from(*byte)).collect()
}
