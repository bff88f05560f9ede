//! Delayed messages: when each is due, when it comes, and the other masters that take those of an acting slave.

use mqcontainer::broker::delayed_units;
use mqcontainer::broker::engine::action::AfterEscape;
use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::protocol::record::{BodyCrc, RecordView};

use super::*;
use crate::brokers::invariants::punctual;
use crate::brokers::load::TOPIC;
use crate::brokers::member::DELAYS;

/// What producers want to come later.
pub(super) struct Delays {
    chance: Chance,
    sent: BTreeMap<Vec<u8>, Delayed>,
    /// How far the wall clock of each machine is ahead, from when on.
    clocks: Vec<Vec<(i64, i64)>>,
}

struct Delayed {
    at: i64,
    /// By the steady clock, and by the wall clock that has stored it.
    due: [i64; 2],
    /// Where it is since it came; none of one that another master has.
    came: Vec<Option<i64>>,
}

impl Delays {
    pub(super) fn new(machines: usize, chance: Chance) -> Delays {
        Delays { chance, sent: BTreeMap::new(), clocks: vec![vec![(BEGIN, 0)]; machines] }
    }

    /// A producer sends one.
    pub(super) fn sent(&mut self, body: Vec<u8>, level: usize, now: Now) {
        let delay = DELAYS[level - 1];
        let due = [now.steady.0 + delay, now.wall.0 + delay];
        self.sent.insert(body, Delayed { at: now.steady.0, due, came: Vec::new() });
    }

    /// The clock of a machine was set.
    pub(super) fn clock_set(&mut self, node: usize, now: i64, ahead: i64) {
        self.clocks[node].push((now, ahead));
    }

    /// How far a machine's clock was ahead at the most since then: once it has said that a message is due, that may come.
    fn most_ahead(&self, node: usize, since: i64) -> i64 {
        let clocks = &self.clocks[node];
        let first = clocks.iter().rposition(|(at, _)| *at <= since).unwrap_or(0);
        clocks[first..].iter().map(|(_, ahead)| *ahead).max().unwrap_or(0)
    }

    /// The leader's disk is gone, and with it the copies of messages that had come: no follower need have them.
    pub(super) fn disk_changed(&mut self) {
        self.sent.values_mut().filter(|delayed| !delayed.came.is_empty()).for_each(|delayed| delayed.came.push(None));
    }
}

impl World {
    /// A broker reads a delay level.
    pub(super) fn read_delayed(
        &mut self,
        member: usize,
        life: u64,
        (level, from): (usize, QueueOffset),
    ) -> Result<(), String> {
        let now = self.time(member);
        let Some(living) = self.members[member].life.as_ref().filter(|living| living.number == life) else {
            return Ok(());
        };
        let units = delayed_units(&living.machine.store.view(), level, from, Patience::MayBlock);
        let waits = units.as_ref().is_ok_and(|units| units.first().is_some_and(|unit| unit.due > now.wall));
        if self.bug == Some(Bug::TrustWallClock) && waits {
            self.happens(1_000, Happening::ReadDelayed { member, life, level, from });
            return Ok(());
        }
        let units = units.map_err(|error| error.to_string());
        self.hear(member, life, Input::Event(Event::DelayedRead { level, from, units }))
    }

    /// A member has numbered messages in this part of its log: delayed ones that are under their real topic come now.
    pub(super) fn look_for_due(
        &mut self,
        member: usize,
        (from, to): (PhysicalOffset, PhysicalOffset),
    ) -> Result<(), String> {
        let Some(living) = &self.members[member].life else { return Ok(()) };
        let (view, mut at, mut due) = (living.machine.store.view(), from, Vec::new());
        while at < to {
            let length = usize::try_from(to - at).unwrap();
            let part = view.log_bytes(at, length, Patience::MayBlock).ok().flatten().unwrap_or_default();
            let mut rest = &part[..];
            // What ends a file is no record.
            while let Ok(record) = RecordView::parse(rest, BodyCrc::Trust) {
                if record.topic == TOPIC && self.delays.sent.contains_key(record.body) {
                    due.push((record.body.to_vec(), record.physical_offset.0));
                }
                rest = &rest[record.bytes.len()..];
            }
            at = PhysicalOffset(at.0 - at.0 % view.segment_bytes() + view.segment_bytes());
        }
        due.into_iter().try_for_each(|(body, physical)| self.comes(member, &body, Some(physical)))
    }

    /// A delayed message comes; where it is in the log, unless another master has it.
    fn comes(&mut self, member: usize, body: &[u8], physical: Option<i64>) -> Result<(), String> {
        let Some(delayed) = self.delays.sent.get(body) else { return Ok(()) };
        let ahead = self.delays.most_ahead(self.members[member].node, delayed.at);
        let early = [delayed.due[0] - self.now, delayed.due[1] - self.now - ahead];
        if !self.damage.has_hit_body(body) {
            punctual::check_time(&name(body), early)?;
        }
        self.tell(|| format!("{member} delivers {}, due {early:?} ms later, to {physical:?}", name(body)));
        self.coverage.delayed += 1;
        if let Some(delayed) = self.delays.sent.get_mut(body) {
            delayed.came.push(physical);
        }
        Ok(())
    }

    /// An acting slave has another master store a message: mostly that works, and mostly the slave hears of it.
    pub(super) fn escape(
        &mut self,
        member: usize,
        life: u64,
        (body, then): (Vec<u8>, AfterEscape),
    ) -> Result<(), String> {
        let (is_stored, is_told) = (self.delays.chance.percent(85), self.delays.chance.percent(90));
        if is_stored {
            self.coverage.escaped += 1;
            self.comes(member, &body, None)?;
        }
        let result = if is_stored && is_told { Ok(()) } else { Err("no master has answered".to_owned()) };
        let takes = 1 + i64::try_from(self.delays.chance.below(50)).unwrap();
        self.happens(takes, Happening::Escaped { member, life, then, result });
        Ok(())
    }

    /// Where the oldest message is that waits for its time, or whose copy is not safe below `held`.
    pub(super) fn first_delayed(&self, held: i64) -> Option<i64> {
        let is_safe = |place: &Option<i64>| place.is_none_or(|physical| physical < held);
        let waits =
            |body: &Vec<u8>| self.delays.sent.get(body).is_some_and(|delayed| !delayed.came.iter().any(is_safe));
        self.load.acknowledged.iter().filter(|message| waits(&message.body)).map(|message| message.physical).min()
    }

    /// In the end all have come that the leader had to keep.
    pub(super) fn check_delayed(&self) -> Result<(), String> {
        let Some(leader) = &self.members[LEADER].life else { return Ok(()) };
        let (view, first) = (leader.machine.store.view(), self.first(LEADER));
        let is_gone = |physical: i64| physical < first || self.damage.hit(physical);
        let is_there = |place: &Option<i64>, body: &[u8]| {
            place.is_none_or(|physical| {
                let record = view.record_at(PhysicalOffset(physical), Patience::MayBlock).ok().flatten();
                is_gone(physical) || record.is_some_and(|record| record.windows(body.len()).any(|part| part == body))
            })
        };
        let waits = |message: &&Acknowledged| {
            let delayed = self.delays.sent.get(&message.body);
            delayed.is_some_and(|delayed| !delayed.came.iter().any(|place| is_there(place, &message.body)))
        };
        let acknowledged = self.load.acknowledged.iter().filter(|message| !is_gone(message.physical));
        punctual::check_all_came(&acknowledged.filter(waits).map(|message| message.physical).collect::<Vec<_>>())
    }
}

/// The number at the beginning of a body.
fn name(body: &[u8]) -> String {
    body.iter().take_while(|byte| **byte != b':').map(|byte| char::from(*byte)).collect()
}
