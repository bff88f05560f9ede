//! Tracking of delayed messages: when each is due and when it is delivered. Also simulates the other masters to which
//! an acting master forwards its due messages (Java: escape).

use mqcontainer_broker::messages::action::AfterEscape;

use super::*;
use crate::brokers::invariants::delayed_delivery;
use crate::brokers::load::TOPIC;

/// The delayed messages that producers have sent.
pub(super) struct DelayedMessages {
    rng: SeededRng,
    sent: BTreeMap<Vec<u8>, DelayedMessage>,
}

struct DelayedMessage {
    sent_at: i64,
    /// The due time in simulated time, and by the wall clock of the broker that stored the message.
    due: [i64; 2],
    /// The physical offset of each delivery, or `None` if the delivery is not expected in this group's log, as after an
    /// escape to another master.
    deliveries: Vec<Option<i64>>,
}

impl DelayedMessages {
    pub(super) fn new(rng: SeededRng) -> DelayedMessages {
        DelayedMessages { rng, sent: BTreeMap::new() }
    }

    /// Records that a producer has sent a delayed message.
    pub(super) fn record_send(&mut self, body: Vec<u8>, level: usize, now: i64, wall: Millis) {
        let delay = DELAY_LEVEL_MILLIS[level - 1];
        let due = [now + delay, wall.0 + delay];
        self.sent.insert(body, DelayedMessage { sent_at: now, due, deliveries: Vec::new() });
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
    /// Scans the records that the member has just appended. A delayed message that appears there under its real topic
    /// has been delivered.
    pub(super) fn scan_for_deliveries(&mut self, member: usize, effects: &TurnEffects) -> Result<(), String> {
        effects.for_each_appended(|record| match record.topic {
            TOPIC => self.on_delayed_delivery(member, record.body, Some(record.physical_offset.0)),
            _ => Ok(()),
        })
    }

    /// Checks and records the delivery of a delayed message. `physical_offset` is `None` if it escaped to another
    /// master.
    fn on_delayed_delivery(&mut self, member: usize, body: &[u8], physical_offset: Option<i64>) -> Result<(), String> {
        let Some(delayed) = self.mode.delayed_messages.sent.get(body) else { return Ok(()) };
        // Once the wall clock has shown a message as due, the message may be delivered even if the clock is set back.
        let clock_offset = self.processes[member].clock_offsets_since(delayed.sent_at).max().unwrap_or(0);
        // The milliseconds by which the delivery is early according to the monotonic clock and to the wall clock.
        let early = [delayed.due[0] - self.now, delayed.due[1] - self.wall().0 - clock_offset];
        if !self.mode.corruption.is_body_corrupt(body) {
            delayed_delivery::check_not_early(&body_id(body), early)?;
        }
        self.trace(|| format!("{member} delivers {}, due {early:?} ms later, to {physical_offset:?}", body_id(body)));
        self.coverage.record("delayed messages delivered");
        if let Some(delayed) = self.mode.delayed_messages.sent.get_mut(body) {
            delayed.deliveries.push(physical_offset);
        }
        Ok(())
    }

    /// Simulates an acting master that escapes a message to another master. Usually the message is stored, and usually
    /// the response arrives.
    pub(super) fn escape(&mut self, member: usize, body: &[u8], then: AfterEscape) -> Result<(), String> {
        let (is_stored, is_acknowledged) =
            (self.mode.delayed_messages.rng.percent(85), self.mode.delayed_messages.rng.percent(90));
        if is_stored {
            self.coverage.record("delayed messages escaped");
            self.on_delayed_delivery(member, body, None)?;
        }
        let result = if is_stored && is_acknowledged { Ok(()) } else { Err("no master has answered".to_owned()) };
        let latency = 1 + self.mode.delayed_messages.rng.signed_below(50);
        self.push_event_after(member, latency, Event::Escaped { then, result });
        Ok(())
    }

    /// Returns the physical offset of the oldest delayed message that is undelivered, or whose delivered copy is not
    /// yet below `flushed`.
    pub(super) fn oldest_pending_delayed(&self, flushed: i64) -> Option<i64> {
        let is_durable_or_escaped =
            |position: &Option<i64>| position.is_none_or(|physical_offset| physical_offset < flushed);
        let is_pending = |body: &Vec<u8>| {
            self.mode
                .delayed_messages
                .sent
                .get(body)
                .is_some_and(|delayed| !delayed.deliveries.iter().any(is_durable_or_escaped))
        };
        self.mode
            .load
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
            |physical_offset: i64| physical_offset < log_start || self.mode.corruption.is_corrupt_at(physical_offset);
        let exists = |position: &Option<i64>, body: &[u8]| {
            position.is_none_or(|physical_offset| {
                let record = view.record_at(PhysicalOffset(physical_offset), ReadMode::Blocking).ok().flatten();
                is_expired_or_corrupt(physical_offset)
                    || record.is_some_and(|record| record.windows(body.len()).any(|part| part == body))
            })
        };
        let is_pending = |message: &&AcknowledgedMessage| {
            let delayed = self.mode.delayed_messages.sent.get(&message.body);
            delayed.is_some_and(|delayed| !delayed.deliveries.iter().any(|position| exists(position, &message.body)))
        };
        // An acting slave that delivered the moved message has already passed its offset.
        let has_reused_offset = |physical_offset: i64| {
            let record = view.record_at(PhysicalOffset(physical_offset), ReadMode::Blocking).ok().flatten();
            record.is_some_and(|record| self.mode.corruption.has_reused_offset(&record))
        };
        let acknowledged = self.mode.load.acknowledged.iter().filter(|message| {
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
