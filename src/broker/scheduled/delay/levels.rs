//! Delay levels (Java: `ScheduleMessageService`, `delayOffset.json`).
//!
//! ```text
//! SCHEDULE_TOPIC_XXXX, queue level-1:  | delivered and flushed | delivered | being delivered | waits for its time |
//!                                      ^ durable (in the file)             ^ next
//! ```
//!
//! A message is delivered by appending it to its real topic. The file never holds an offset whose copy is not flushed, nor one behind
//! a message that is still being delivered: after a crash a message may come twice, never not at all (Java writes the file ahead of the flush).
//! Other masters, which store the messages of an acting slave, answer in any order.
//!
//! When a message is due its master has written down by the wall clock, which may be set meanwhile. So a message comes as soon as one of
//! two clocks says so: the wall clock, or the steady one, by which it waits as long as it was to wait when it came, and never longer than
//! its level says. That holds too when it was stored by the clock of another broker, or by this one's before that was set back.
//!
//! What has expired here may still be at the master for which a slave acts. So the slave calls nothing delivered that lies behind it. Nor does a leader of a
//! DLedger group whose log is damaged: the member that leads next begins with what this one lacked.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::broker::engine::change_counter::ChangeCounter;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::json;

/// How long a level waits after a delivery failed before it tries again.
const RETRY_MILLIS: i64 = 1_000;
/// The wall clock was set when it is off by so much from where the steady one expects it.
const CLOCK_STEP_MILLIS: i64 = 100;
/// So many settings of the clock are remembered for each level, while messages from before them wait.
const CLOCK_SAMPLES_MAX: usize = 64;
/// Queues of levels that are configured no more are looked for up to here.
const LEVELS_MAX: usize = 256;

/// How the clocks stood when messages came.
#[derive(Clone, Copy, Debug)]
struct ClockSample {
    /// The first of them.
    first_offset: QueueOffset,
    /// How far the wall clock that has stored them was ahead of the steady one here.
    wall_offset_millis: i64,
    /// When the first came.
    sampled_at: Moment,
}

/// One delay level's progress.
#[derive(Debug, Default)]
struct Level {
    /// None of a level that is configured no more: what waits in it still comes at its time.
    delay_millis: Option<i64>,
    /// The first message that was not handed to the log yet.
    next: QueueOffset,
    /// One after the newest message of the queue; kept here because it is asked for after every batch.
    end: QueueOffset,
    /// The first message whose copy may be lost in a crash.
    durable: QueueOffset,
    /// The first that was not found here, and that another copy may have.
    first_missing: Option<QueueOffset>,
    /// Messages from `durable` on that are being delivered, or whose copies wait for a flush below that end; in order of the queue.
    pending_deliveries: VecDeque<(QueueOffset, Option<PhysicalOffset>)>,
    /// When `next` comes due, as far as known.
    due: Now,
    /// Never empty; the first stands for all messages before it, too.
    clock_samples: VecDeque<ClockSample>,
    /// A read or deliveries are under way.
    is_reading: bool,
    delivering: usize,
    first_failed: Option<QueueOffset>,
}

impl Level {
    fn new(now: Now, delay_millis: Option<i64>) -> Level {
        let ahead = now.wall.0.saturating_sub(now.steady.0);
        let clocks = VecDeque::from([ClockSample {
            first_offset: QueueOffset(0),
            wall_offset_millis: ahead,
            sampled_at: now.steady,
        }]);
        Level { delay_millis, clock_samples: clocks, ..Level::default() }
    }

    fn is_idle(&self) -> bool {
        !self.is_reading && self.delivering == 0
    }

    /// Nothing is under way, and there are messages.
    fn has_waiting_messages(&self) -> bool {
        self.is_idle() && self.next < self.end
    }

    /// The time that a message was given, by the wall clock that has stored it, on both clocks of now.
    fn due_on_both_clocks(&self, offset: QueueOffset, due: Millis) -> Now {
        let to_steady = |sample: &ClockSample| Moment(due.0.saturating_sub(sample.wall_offset_millis));
        let from_sample = self.clock_samples.iter().rfind(|sample| sample.first_offset <= offset).map(to_steady);
        // One that came before: it has waited since then at least.
        let fallback =
            self.clock_samples.front().map(|first| to_steady(first).min(first.sampled_at.plus(self.max_wait_millis())));
        Now { wall: due, steady: from_sample.or(fallback).unwrap_or_default() }
    }

    /// How long a message waits at most.
    fn max_wait_millis(&self) -> i64 {
        self.delay_millis.unwrap_or(i64::MAX)
    }

    /// A message comes: the wall clock may have been set since the last one, or since it was stored.
    fn sample_clocks(&mut self, now: Now, offset: QueueOffset, due: Millis) {
        // It was stored before now, so its clock was ahead of this one if it says something else.
        let stored = Millis(due.0.saturating_sub(self.max_wait_millis()));
        let wall_offset_millis = now.wall.max(stored).0.saturating_sub(now.steady.0);
        // The queue was cut back.
        while self.clock_samples.len() > 1 && self.clock_samples.back().is_some_and(|last| last.first_offset > offset) {
            self.clock_samples.pop_back();
        }
        let is_known = |last: &ClockSample| {
            last.first_offset <= offset && (wall_offset_millis - last.wall_offset_millis).abs() < CLOCK_STEP_MILLIS
        };
        if self.clock_samples.back().is_some_and(is_known) {
            return;
        }
        self.clock_samples.push_back(ClockSample { first_offset: offset, wall_offset_millis, sampled_at: now.steady });
        while self.clock_samples.len() > CLOCK_SAMPLES_MAX
            || self.clock_samples.get(1).is_some_and(|next| next.first_offset <= self.durable)
        {
            self.clock_samples.pop_front();
        }
    }

    /// Everything before `next` is delivered, as far as it was here.
    fn advance_durable(&mut self, next: QueueOffset) {
        self.durable = self.first_missing.map_or(next, |first_missing| first_missing.min(next));
    }

    /// One delivery has ended; after the last one the level goes back to the first that failed.
    fn finish_delivery(&mut self, now: Now) {
        assert!(self.delivering > 0, "a delivery ends once");
        self.delivering -= 1;
        if self.delivering == 0
            && let Some(first) = self.first_failed.take()
        {
            self.next = first;
            self.due = now.plus(RETRY_MILLIS);
            self.pending_deliveries.retain(|(offset, _)| *offset < first);
        }
    }

    /// Takes the first copy out if it is below `flushed`, and nothing before it is to be delivered again.
    fn pop_flushed(&mut self, flushed: PhysicalOffset) -> bool {
        let Some((offset, Some(end))) = self.pending_deliveries.front().copied() else { return false };
        let is_safe = end <= flushed && self.first_failed.is_none_or(|failed| offset < failed);
        if is_safe {
            self.advance_durable(offset + 1);
            self.pending_deliveries.pop_front();
        }
        is_safe
    }
}

/// The levels of a broker; level numbers start at 1.
#[derive(Debug, Default)]
pub struct Delays {
    levels: Vec<Level>,
    /// So many of them are configured.
    configured_count: usize,
    version: DataVersion,
    changes: ChangeCounter,
    /// What retention wanted at the last [`Delays::wake_for_retention`].
    expiring: Option<PhysicalOffset>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DelayFile {
    #[serde(default)]
    data_version: DataVersion,
    offset_table: BTreeMap<String, i64>,
}

/// What to do with the first message of a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Deliver it now.
    Now,
    /// Not before this time.
    At(Now),
}

impl Delays {
    /// Levels with these delays, all at the start of their queues.
    #[must_use]
    pub fn new(now: Now, delays_millis: &[i64]) -> Delays {
        let levels = delays_millis.iter().map(|delay| Level::new(now, Some(*delay))).collect();
        Delays { levels, configured_count: delays_millis.len(), ..Delays::default() }
    }

    /// Whether the file can be read.
    ///
    /// # Errors
    /// When it is not JSON of Java's form.
    pub fn validate_file(content: &[u8]) -> Result<(), json::JsonError> {
        json::from_java::<DelayFile>(content).map(drop)
    }

    /// Takes the offsets of the file, moved into what the queues hold: `range(queue)` gives (min, max).
    ///
    /// # Errors
    /// When it is not JSON of Java's form.
    pub fn load(
        &mut self,
        now: Now,
        content: Option<&[u8]>,
        range: impl Fn(QueueId) -> (QueueOffset, QueueOffset),
    ) -> Result<(), json::JsonError> {
        let file: DelayFile = content.map(json::from_java).transpose()?.unwrap_or_default();
        self.version = file.data_version;
        if let Some(last) = (self.configured_count + 1..=LEVELS_MAX).rfind(|level| range(queue_of(*level)).1.0 > 0) {
            self.ensure_levels(now, last);
        }
        for (index, level) in self.levels.iter_mut().enumerate() {
            let stored = file.offset_table.get(&(index + 1).to_string()).copied().unwrap_or(0);
            let (min, max) = range(queue_of(index + 1));
            level.next = QueueOffset(stored).clamp(min, max.max(min));
            // What has expired here is not delivered: another broker may have it.
            level.durable = QueueOffset(stored).min(level.next);
            level.end = max;
            level.clock_samples.iter_mut().for_each(|clocks| clocks.first_offset = max);
        }
        Ok(())
    }

    /// Takes the offsets of the master over. They may be beyond what this slave has of the queues; whoever is promoted loads
    /// them again.
    ///
    /// # Errors
    /// When it is not JSON of Java's form; nothing changes then.
    pub fn adopt_offsets(&mut self, content: &[u8]) -> Result<(), json::JsonError> {
        let file: DelayFile = json::from_java(content)?;
        for (index, level) in self.levels.iter_mut().enumerate() {
            let Some(stored) = file.offset_table.get(&(index + 1).to_string()) else { continue };
            self.changes.record_change_if(level.durable != QueueOffset(*stored));
            (level.next, level.durable, level.first_missing) = (QueueOffset(*stored), QueueOffset(*stored), None);
        }
        self.changes.record_change_if(self.version != file.data_version);
        self.version = file.data_version;
        Ok(())
    }

    /// Takes over how far a slave came that acted for this master: each level goes on where the one that is further ahead is.
    ///
    /// # Errors
    /// When it is not JSON of Java's form; nothing changes then.
    pub fn merge_offsets(&mut self, content: &[u8]) -> Result<(), json::JsonError> {
        let file: DelayFile = json::from_java(content)?;
        for (index, level) in self.levels.iter_mut().enumerate() {
            let stored = file.offset_table.get(&(index + 1).to_string()).copied().unwrap_or(0);
            if level.next.0 < stored {
                (level.next, level.durable) = (QueueOffset(stored), QueueOffset(stored));
                self.changes.record_change();
            }
        }
        Ok(())
    }

    /// Begins to deliver from positions that another broker has named, moved into what the queues hold here: `range(queue)`
    /// gives (min, max). `acts` is whether that is done for a master or a next leader, who may have what is not here.
    pub fn resume(&mut self, now: Now, is_acting: bool, range: impl Fn(QueueId) -> (QueueOffset, QueueOffset)) {
        for (index, level) in self.levels.iter_mut().enumerate() {
            let (min, max) = range(queue_of(index + 1));
            level.next = level.next.clamp(min, max.max(min));
            level.durable = level.durable.min(level.next);
            let expired = level.pending_deliveries.is_empty() && level.durable < level.next;
            level.first_missing = expired.then_some(level.durable).or(level.first_missing).filter(|_| is_acting);
            level.end = max;
            level.due = now;
        }
    }

    /// Goes back to what is safe: the copies behind it may be lost with the leadership in which they were made, or were never this
    /// broker's. What is being read or delivered still comes to its end.
    pub fn rewind_to_durable(&mut self) {
        for level in &mut self.levels {
            level.pending_deliveries.clear();
            if level.is_idle() {
                level.next = level.durable;
            }
        }
    }

    /// Whether nothing is being read or delivered.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.levels.iter().all(Level::is_idle)
    }

    /// Another master has stored the message at `offset`: nothing of it waits for a flush here.
    pub fn on_escaped(&mut self, now: Now, level: usize, offset: QueueOffset) {
        self.on_delivered(now, level, offset, PhysicalOffset(0));
        self.on_flushed(PhysicalOffset(0));
    }

    /// The message at `offset`, and perhaps some behind it, were not found, and another copy may have them.
    pub fn mark_missing(&mut self, level: usize, offset: QueueOffset) {
        let Some(level) = self.level_mut(level) else { return };
        level.first_missing = Some(level.first_missing.map_or(offset, |first_missing| first_missing.min(offset)));
    }

    /// The file's content.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let table = self.levels.iter().enumerate().filter(|(_, level)| level.durable.0 > 0);
        json::to_java(&DelayFile {
            data_version: self.version,
            offset_table: table.map(|(index, level)| ((index + 1).to_string(), level.durable.0)).collect(),
        })
    }

    /// Whether something changed since the last [`Delays::begin_persist`].
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.changes.is_dirty()
    }

    /// Changes since the start.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes.count()
    }

    /// The content is about to be written.
    pub fn begin_persist(&mut self, now: Millis) -> Vec<u8> {
        self.changes.begin_save();
        self.version.next(now, 0);
        self.to_json()
    }

    /// How many levels messages may choose from.
    #[must_use]
    pub fn level_count(&self) -> usize {
        self.configured_count
    }

    /// Up to where each level was delivered (`scheduleMessageOffset_N`): (level, delivered).
    pub fn progress(&self) -> impl Iterator<Item = (usize, QueueOffset)> {
        self.levels.iter().enumerate().map(|(index, level)| (index + 1, level.next))
    }

    /// For the queue of each level, the first message whose delivery is not safe yet.
    pub fn undelivered(&self) -> impl Iterator<Item = (QueueId, QueueOffset)> {
        self.levels.iter().enumerate().map(|(index, level)| (queue_of(index + 1), level.durable))
    }

    /// Has all waiting levels read again when retention wants another file, which may hold their messages.
    pub fn wake_for_retention(&mut self, now: Now, expiring: Option<PhysicalOffset>) {
        if std::mem::replace(&mut self.expiring, expiring) != expiring && expiring.is_some() {
            self.levels.iter_mut().filter(|level| level.has_waiting_messages()).for_each(|level| level.due = now);
        }
    }

    /// The levels that should read their queue now: (level, first offset).
    pub fn poll(&mut self, now: Now) -> Vec<(usize, QueueOffset)> {
        let mut reads = Vec::new();
        for (index, level) in self.levels.iter_mut().enumerate() {
            if level.has_waiting_messages() && is_due(level.due, now) {
                level.is_reading = true;
                reads.push((index + 1, level.next));
            }
        }
        reads
    }

    /// A message was put into a level's queue; without others before it, it comes due after the level's delay.
    pub fn on_arrival(&mut self, now: Now, queue: QueueId, offset: QueueOffset, due: Millis) {
        self.ensure_levels(now, level_of(queue));
        let Some(level) = self.level_mut(level_of(queue)) else { return };
        level.sample_clocks(now, offset, due);
        level.end = level.end.max(offset + 1);
        if level.is_idle() && offset == level.next {
            level.due = level.due_on_both_clocks(offset, due);
        }
    }

    /// When some level has something to do: the earliest due time of the idle levels that have messages.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.levels.iter().filter(|level| level.has_waiting_messages()).map(|level| level.due.steady).min()
    }

    /// Whether the message at `offset` with this due time (the tags code of its unit) is delivered now.
    ///
    /// A time further away than the level's delay comes from a clock that went back before this broker's start, or from levels that were
    /// longer once. Java delivers such a message at once, which after a start with a wrong clock is all there is; here it waits as long as its level says.
    #[must_use]
    pub fn due(&self, now: Now, level: usize, offset: QueueOffset, due: Millis) -> Due {
        let Some(level) = level.checked_sub(1).and_then(|index| self.levels.get(index)) else { return Due::Now };
        let due = level.due_on_both_clocks(offset, due);
        if is_due(due, now) { Due::Now } else { Due::At(due) }
    }

    /// A read has ended: everything below `next` is being delivered, as `delivering` says, or was skipped; `due` is the time of the one
    /// at `next`.
    pub fn on_read_done(&mut self, level: usize, next: QueueOffset, delivering: &[QueueOffset], due: Option<Now>) {
        let Some(level) = self.level_mut(level) else { return };
        assert!(level.is_reading, "a read of a level ends once");
        level.is_reading = false;
        level.next = next;
        level.delivering += delivering.len();
        level.pending_deliveries.extend(delivering.iter().map(|offset| (*offset, None)));
        level.due = due.unwrap_or_default();
        if level.delivering == 0 && level.pending_deliveries.is_empty() && level.durable < next {
            // Units without a readable record were skipped; nothing of theirs waits for a flush.
            level.advance_durable(next);
            self.changes.record_change();
        }
    }

    /// The copy of the message at `offset` is in the log up to `end`.
    pub fn on_delivered(&mut self, now: Now, level: usize, offset: QueueOffset, end: PhysicalOffset) {
        let Some(level) = self.level_mut(level) else { return };
        if let Some((_, copy)) = level.pending_deliveries.iter_mut().find(|(delivering, _)| *delivering == offset) {
            *copy = Some(end);
        }
        level.finish_delivery(now);
    }

    /// The copy of the message at `offset` could not be written; the level goes back to it after a second.
    pub fn on_delivery_failed(&mut self, now: Now, level: usize, offset: QueueOffset) {
        let Some(level) = self.level_mut(level) else { return };
        level.first_failed = Some(level.first_failed.map_or(offset, |failed| failed.min(offset)));
        level.finish_delivery(now);
    }

    /// Copies below `flushed` are safe.
    pub fn on_flushed(&mut self, flushed: PhysicalOffset) {
        for level in &mut self.levels {
            while level.pop_flushed(flushed) {
                self.changes.record_change();
            }
        }
    }

    /// There are at least so many levels, those included that are configured no more.
    fn ensure_levels(&mut self, now: Now, count: usize) {
        while self.levels.len() < count.min(LEVELS_MAX) {
            self.levels.push(Level::new(now, None));
        }
    }

    fn level_mut(&mut self, level: usize) -> Option<&mut Level> {
        self.levels.get_mut(level.checked_sub(1)?)
    }
}

/// Whether one of the clocks says that it is time.
fn is_due(due: Now, now: Now) -> bool {
    due.wall <= now.wall || due.steady <= now.steady
}

/// The queue of a level.
#[must_use]
pub fn queue_of(level: usize) -> QueueId {
    QueueId(i32::try_from(level).unwrap_or(i32::MAX) - 1)
}

/// The level of a queue; 0 for a queue that belongs to none.
#[must_use]
pub fn level_of(queue: QueueId) -> usize {
    usize::try_from(i64::from(queue.0) + 1).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: QueueOffset = QueueOffset(3);

    fn at(millis: i64) -> Now {
        Now::default().plus(millis)
    }

    fn delays(stored: &str) -> Delays {
        let mut delays = Delays::new(at(0), &[1_000, 5_000]);
        let range = |queue: QueueId| (QueueOffset(0), if queue.0 < 2 { END } else { QueueOffset(0) });
        delays.load(at(0), Some(stored.as_bytes()), range).unwrap();
        delays
    }

    fn durable(delays: &Delays) -> Vec<i64> {
        delays.levels.iter().map(|level| level.durable.0).collect()
    }

    #[test]
    fn loads_java_file_and_clamps_offsets_to_the_queue() {
        let delays = delays(r#"{"dataVersion":{"counter":2,"stateVersion":0,"timestamp":3},"offsetTable":{1:2,2:99}}"#);
        assert_eq!(durable(&delays), [2, 3]);
    }

    #[test]
    fn expired_messages_are_not_marked_delivered() {
        let mut delays = Delays::new(at(0), &[1_000]);
        let range = |queue: QueueId| if queue.0 == 0 { (QueueOffset(3), QueueOffset(9)) } else { Default::default() };
        delays.load(at(0), Some(br#"{"offsetTable":{1:1}}"#), range).unwrap();
        assert_eq!((durable(&delays), delays.progress().next()), (vec![1], Some((1, QueueOffset(3)))));
    }

    #[test]
    fn saved_offset_advances_only_after_flush() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        assert_eq!(delays.poll(at(0)), [(1, QueueOffset(0)), (2, QueueOffset(0))]);
        assert_eq!(delays.poll(at(0)), []);
        delays.on_read_done(1, QueueOffset(2), &[0, 1].map(QueueOffset), Some(at(900)));
        delays.on_delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.on_delivered(at(50), 1, QueueOffset(1), PhysicalOffset(200));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![0, 0], false));
        delays.on_flushed(PhysicalOffset(150));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![1, 0], true));
        delays.on_flushed(PhysicalOffset(200));
        assert_eq!(durable(&delays), [2, 0]);
        assert_eq!(delays.next_deadline(), Some(Moment(900)));
    }

    #[test]
    fn failed_delivery_is_retried() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        delays.poll(at(0));
        delays.on_read_done(1, QueueOffset(3), &[0, 1, 2].map(QueueOffset), None);
        delays.on_delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.on_delivery_failed(at(50), 1, QueueOffset(1));
        delays.on_delivery_failed(at(50), 1, QueueOffset(2));
        delays.on_read_done(2, QueueOffset(0), &[], Some(at(9_000)));
        assert_eq!(delays.next_deadline(), Some(Moment(1_050)));
        assert_eq!(delays.poll(at(1_050)), [(1, QueueOffset(1))]);
    }

    #[test]
    fn escapes_may_complete_in_any_order() {
        let check = |ended: &[(i64, bool)], expected: &[i64]| {
            let mut delays = delays(r#"{"offsetTable":{}}"#);
            delays.poll(at(0));
            delays.on_read_done(1, QueueOffset(3), &[0, 1, 2].map(QueueOffset), None);
            let end = |(offset, is_stored): &(i64, bool)| {
                let offset = QueueOffset(*offset);
                if *is_stored {
                    delays.on_escaped(at(5), 1, offset)
                } else {
                    delays.on_delivery_failed(at(5), 1, offset)
                }
                delays.levels[0].durable.0
            };
            assert_eq!(ended.iter().map(end).collect::<Vec<_>>(), expected, "{ended:?}");
        };
        check(&[(0, true), (1, true), (2, true)], &[1, 2, 3]);
        check(&[(2, true), (0, true), (1, true)], &[0, 1, 3]);
        check(&[(1, true), (2, true), (0, true)], &[0, 0, 3]);
        check(&[(2, true), (1, false), (0, true)], &[0, 0, 1]);
        check(&[(0, false), (1, true), (2, true)], &[0, 0, 0]);
    }

    #[test]
    fn message_from_before_startup_waits_at_most_its_level_delay() {
        let delays = delays(r#"{"offsetTable":{}}"#);
        let due = |now: i64, due: i64| delays.due(at(now), 1, QueueOffset(0), Millis(due));
        assert_eq!([99, 100, 101].map(|time| due(100, time)), [Due::Now, Due::Now, Due::At(at(101))]);
        // The clock was an hour ahead when it was stored.
        let hour = Now { wall: Millis(3_600_000), steady: Moment(1_000) };
        assert_eq!([100, 999, 1_000].map(|now| due(now, 3_600_000)), [Due::At(hour), Due::At(hour), Due::Now]);
    }

    #[test]
    fn message_stored_with_a_skewed_clock_waits_its_level_delay() {
        // Stored at 20 000 000 by a clock that is `behind` this one, which hears of it 50 ms later; the next comes 100 ms after it.
        let check = |behind: i64, expected: [i64; 2]| {
            let mut delays = delays(r#"{"offsetTable":{"1":3,"2":3}}"#);
            let local_time = |steady: i64| Now { wall: Millis(20_000_000 + steady + behind), steady: Moment(steady) };
            let dues = [20_005_000, 20_005_100].map(Millis);
            delays.on_arrival(local_time(50), QueueId(1), QueueOffset(3), dues[0]);
            delays.on_arrival(local_time(150), QueueId(1), QueueOffset(4), dues[1]);
            assert_eq!(delays.next_deadline(), Some(Moment(expected[0])), "{behind}");
            let delivery_time = |index: i64| {
                let due = dues[usize::try_from(index).unwrap()];
                (150..).find(|at| delays.due(local_time(*at), 2, QueueOffset(3) + index, due) == Due::Now).unwrap()
            };
            assert_eq!([delivery_time(0), delivery_time(1)], expected, "{behind}");
        };
        check(0, [5_000, 5_100]);
        // As of a clock that was set back between the append and this, and of a master whose clock is ahead.
        check(-3_600_000, [5_050, 5_150]);
    }

    #[test]
    fn acting_slave_does_not_skip_messages_its_master_may_have() {
        let check = |is_acting: bool, expected: i64| {
            let mut delays = Delays::new(at(0), &[1_000]);
            let range =
                |queue: QueueId| if queue.0 == 0 { (QueueOffset(3), QueueOffset(9)) } else { Default::default() };
            delays.load(at(0), Some(br#"{"offsetTable":{1:1}}"#), range).unwrap();
            delays.resume(at(0), is_acting, range);
            assert_eq!(delays.poll(at(0)), [(1, QueueOffset(3))]);
            delays.on_read_done(1, QueueOffset(4), &[QueueOffset(3)], None);
            delays.on_escaped(at(0), 1, QueueOffset(3));
            assert_eq!((durable(&delays), delays.progress().next()), (vec![expected], Some((1, QueueOffset(4)))));
        };
        check(true, 1);
        check(false, 4);
    }

    #[test]
    fn an_arrival_at_the_head_sets_the_due_time() {
        let mut delays = delays(r#"{"offsetTable":{"1":3}}"#);
        delays.on_arrival(at(0), QueueId(0), QueueOffset(3), Millis(1_000));
        delays.on_arrival(at(0), QueueId(0), QueueOffset(4), Millis(1_500));
        assert_eq!(delays.poll(at(0)), [(2, QueueOffset(0))]);
        assert_eq!(delays.next_deadline(), Some(Moment(1_000)));
    }

    #[test]
    fn clock_step_does_not_delay_delivery() {
        // Both messages of level 2 are to wait 5 s: one comes before the clock is set by `step`, one a second later.
        let check = |step: i64, expected: [i64; 2]| {
            let mut delays = delays(r#"{"offsetTable":{"1":3,"2":3}}"#);
            let time_at = |steady: i64| Now { wall: Millis(20_000_000 + steady + step), steady: Moment(steady) };
            delays.on_arrival(
                Now { wall: Millis(20_000_000), ..at(0) },
                QueueId(1),
                QueueOffset(3),
                Millis(20_005_000),
            );
            delays.on_arrival(time_at(1_000), QueueId(1), QueueOffset(4), time_at(6_000).wall);
            let (mut delivered_at, mut next) = ([0; 2], 0);
            for steady in (1_000..20_000).step_by(100) {
                if delays.poll(time_at(steady)).is_empty() {
                    continue;
                }
                let dues = [Millis(20_005_000), time_at(6_000).wall];
                let mut wait = None;
                while next < 2 && wait.is_none() {
                    match delays.due(time_at(steady), 2, QueueOffset(3) + next, dues[usize::try_from(next).unwrap()]) {
                        Due::Now => {
                            delivered_at[usize::try_from(next).unwrap()] = steady;
                            next += 1;
                        }
                        Due::At(due) => wait = Some(due),
                    }
                }
                delays.on_read_done(2, QueueOffset(3) + next, &[], wait);
            }
            assert_eq!(delivered_at, expected, "set by {step} ms");
        };
        check(0, [5_000, 6_000]);
        check(-2_000, [5_000, 6_000]);
        check(-10_000_000, [5_000, 6_000]);
        check(10_000_000, [1_000, 6_000]);
    }

    #[test]
    fn messages_of_a_removed_level_are_delivered_on_time() {
        let mut delays = Delays::new(at(0), &[1_000]);
        let range = |queue: QueueId| (QueueOffset(0), QueueOffset(i64::from(queue.0 == 4)));
        delays.load(at(0), Some(br#"{"offsetTable":{"1":0}}"#), range).unwrap();
        assert_eq!((delays.level_count(), delays.poll(at(0))), (1, vec![(5, QueueOffset(0))]));
        assert_eq!(delays.due(at(0), 5, QueueOffset(0), Millis(9_000)), Due::At(at(9_000)));
        delays.on_read_done(5, QueueOffset(0), &[], Some(at(9_000)));
        // As a slave of a master with more levels sees it.
        delays.on_arrival(at(10), QueueId(7), QueueOffset(0), Millis(500));
        assert_eq!((delays.poll(at(499)), delays.poll(at(500))), (vec![], vec![(8, QueueOffset(0))]));
    }
}
