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

use crate::broker::engine::change_counter::Changes;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::json;

/// How long a level waits after a delivery failed before it tries again.
const RETRY_MILLIS: i64 = 1_000;
/// The wall clock was set when it is off by so much from where the steady one expects it.
const STEP_MILLIS: i64 = 100;
/// So many settings of the clock are remembered for each level, while messages from before them wait.
const STEPS_MAX: usize = 64;
/// Queues of levels that are configured no more are looked for up to here.
const LEVELS_MAX: usize = 256;

/// How the clocks stood when messages came.
#[derive(Clone, Copy, Debug)]
struct Clocks {
    /// The first of them.
    from: QueueOffset,
    /// How far the wall clock that has stored them was ahead of the steady one here.
    ahead: i64,
    /// When the first came.
    since: Moment,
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
    gone: Option<QueueOffset>,
    /// Messages from `durable` on that are being delivered, or whose copies wait for a flush below that end; in order of the queue.
    copies: VecDeque<(QueueOffset, Option<PhysicalOffset>)>,
    /// When `next` comes due, as far as known.
    due: Now,
    /// Never empty; the first stands for all messages before it, too.
    clocks: VecDeque<Clocks>,
    /// A read or deliveries are under way.
    reading: bool,
    delivering: usize,
    failed: Option<QueueOffset>,
}

impl Level {
    fn new(now: Now, delay_millis: Option<i64>) -> Level {
        let ahead = now.wall.0.saturating_sub(now.steady.0);
        let clocks = VecDeque::from([Clocks { from: QueueOffset(0), ahead, since: now.steady }]);
        Level { delay_millis, clocks, ..Level::default() }
    }

    fn idle(&self) -> bool {
        !self.reading && self.delivering == 0
    }

    /// Nothing is under way, and there are messages.
    fn waits(&self) -> bool {
        self.idle() && self.next < self.end
    }

    /// The time that a message was given, by the wall clock that has stored it, on both clocks of now.
    fn on_both(&self, offset: QueueOffset, due: Millis) -> Now {
        let by = |clocks: &Clocks| Moment(due.0.saturating_sub(clocks.ahead));
        let known = self.clocks.iter().rfind(|clocks| clocks.from <= offset).map(by);
        // One that came before: it has waited since then at least.
        let before = self.clocks.front().map(|first| by(first).min(first.since.plus(self.longest())));
        Now { wall: due, steady: known.or(before).unwrap_or_default() }
    }

    /// How long a message waits at most.
    fn longest(&self) -> i64 {
        self.delay_millis.unwrap_or(i64::MAX)
    }

    /// A message comes: the wall clock may have been set since the last one, or since it was stored.
    fn look_at_clocks(&mut self, now: Now, offset: QueueOffset, due: Millis) {
        // It was stored before now, so its clock was ahead of this one if it says something else.
        let stored = Millis(due.0.saturating_sub(self.longest()));
        let ahead = now.wall.max(stored).0.saturating_sub(now.steady.0);
        // The queue was cut back.
        while self.clocks.len() > 1 && self.clocks.back().is_some_and(|last| last.from > offset) {
            self.clocks.pop_back();
        }
        let is_known = |last: &Clocks| last.from <= offset && (ahead - last.ahead).abs() < STEP_MILLIS;
        if self.clocks.back().is_some_and(is_known) {
            return;
        }
        self.clocks.push_back(Clocks { from: offset, ahead, since: now.steady });
        while self.clocks.len() > STEPS_MAX || self.clocks.get(1).is_some_and(|next| next.from <= self.durable) {
            self.clocks.pop_front();
        }
    }

    /// Everything before `next` is delivered, as far as it was here.
    fn is_durable(&mut self, next: QueueOffset) {
        self.durable = self.gone.map_or(next, |gone| gone.min(next));
    }

    /// One delivery has ended; after the last one the level goes back to the first that failed.
    fn one_done(&mut self, now: Now) {
        assert!(self.delivering > 0, "a delivery ends once");
        self.delivering -= 1;
        if self.delivering == 0
            && let Some(first) = self.failed.take()
        {
            self.next = first;
            self.due = now.plus(RETRY_MILLIS);
            self.copies.retain(|(offset, _)| *offset < first);
        }
    }

    /// Takes the first copy out if it is below `flushed`, and nothing before it is to be delivered again.
    fn pop_flushed(&mut self, flushed: PhysicalOffset) -> bool {
        let Some((offset, Some(end))) = self.copies.front().copied() else { return false };
        let is_safe = end <= flushed && self.failed.is_none_or(|failed| offset < failed);
        if is_safe {
            self.is_durable(offset + 1);
            self.copies.pop_front();
        }
        is_safe
    }
}

/// The levels of a broker; level numbers start at 1.
#[derive(Debug, Default)]
pub struct Delays {
    levels: Vec<Level>,
    /// So many of them are configured.
    configured: usize,
    version: DataVersion,
    changes: Changes,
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
        Delays { levels, configured: delays_millis.len(), ..Delays::default() }
    }

    /// Whether the file can be read.
    ///
    /// # Errors
    /// When it is not JSON of Java's form.
    pub fn check(content: &[u8]) -> Result<(), json::JsonError> {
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
        if let Some(last) = (self.configured + 1..=LEVELS_MAX).rfind(|level| range(queue_of(*level)).1.0 > 0) {
            self.reach(now, last);
        }
        for (index, level) in self.levels.iter_mut().enumerate() {
            let stored = file.offset_table.get(&(index + 1).to_string()).copied().unwrap_or(0);
            let (min, max) = range(queue_of(index + 1));
            level.next = QueueOffset(stored).clamp(min, max.max(min));
            // What has expired here is not delivered: another broker may have it.
            level.durable = QueueOffset(stored).min(level.next);
            level.end = max;
            level.clocks.iter_mut().for_each(|clocks| clocks.from = max);
        }
        Ok(())
    }

    /// Takes the offsets of the master over. They may be beyond what this slave has of the queues; whoever is promoted loads
    /// them again.
    ///
    /// # Errors
    /// When it is not JSON of Java's form; nothing changes then.
    pub fn adopt(&mut self, content: &[u8]) -> Result<(), json::JsonError> {
        let file: DelayFile = json::from_java(content)?;
        for (index, level) in self.levels.iter_mut().enumerate() {
            let Some(stored) = file.offset_table.get(&(index + 1).to_string()) else { continue };
            self.changes.mark_if(level.durable != QueueOffset(*stored));
            (level.next, level.durable, level.gone) = (QueueOffset(*stored), QueueOffset(*stored), None);
        }
        self.changes.mark_if(self.version != file.data_version);
        self.version = file.data_version;
        Ok(())
    }

    /// Takes over how far a slave came that acted for this master: each level goes on where the one that is further ahead is.
    ///
    /// # Errors
    /// When it is not JSON of Java's form; nothing changes then.
    pub fn raise(&mut self, content: &[u8]) -> Result<(), json::JsonError> {
        let file: DelayFile = json::from_java(content)?;
        for (index, level) in self.levels.iter_mut().enumerate() {
            let stored = file.offset_table.get(&(index + 1).to_string()).copied().unwrap_or(0);
            if level.next.0 < stored {
                (level.next, level.durable) = (QueueOffset(stored), QueueOffset(stored));
                self.changes.mark();
            }
        }
        Ok(())
    }

    /// Begins to deliver from positions that another broker has named, moved into what the queues hold here: `range(queue)`
    /// gives (min, max). `acts` is whether that is done for a master or a next leader, who may have what is not here.
    pub fn resume(&mut self, now: Now, acts: bool, range: impl Fn(QueueId) -> (QueueOffset, QueueOffset)) {
        for (index, level) in self.levels.iter_mut().enumerate() {
            let (min, max) = range(queue_of(index + 1));
            level.next = level.next.clamp(min, max.max(min));
            level.durable = level.durable.min(level.next);
            let expired = level.copies.is_empty() && level.durable < level.next;
            level.gone = expired.then_some(level.durable).or(level.gone).filter(|_| acts);
            level.end = max;
            level.due = now;
        }
    }

    /// Goes back to what is safe: the copies behind it may be lost with the leadership in which they were made, or were never this
    /// broker's. What is being read or delivered still comes to its end.
    pub fn restart(&mut self) {
        for level in &mut self.levels {
            level.copies.clear();
            if level.idle() {
                level.next = level.durable;
            }
        }
    }

    /// Whether nothing is being read or delivered.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.levels.iter().all(Level::idle)
    }

    /// Another master has stored the message at `offset`: nothing of it waits for a flush here.
    pub fn taken(&mut self, now: Now, level: usize, offset: QueueOffset) {
        self.delivered(now, level, offset, PhysicalOffset(0));
        self.flushed(PhysicalOffset(0));
    }

    /// The message at `offset`, and perhaps some behind it, were not found, and another copy may have them.
    pub fn not_found(&mut self, level: usize, offset: QueueOffset) {
        let Some(level) = self.level_mut(level) else { return };
        level.gone = Some(level.gone.map_or(offset, |gone| gone.min(offset)));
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

    /// Whether something changed since the last [`Delays::persisting`].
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
    pub fn persisting(&mut self, now: Millis) -> Vec<u8> {
        self.changes.saving();
        self.version.next(now, 0);
        self.to_json()
    }

    /// How many levels messages may choose from.
    #[must_use]
    pub fn count(&self) -> usize {
        self.configured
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
            self.levels.iter_mut().filter(|level| level.waits()).for_each(|level| level.due = now);
        }
    }

    /// The levels that should read their queue now: (level, first offset).
    pub fn poll(&mut self, now: Now) -> Vec<(usize, QueueOffset)> {
        let mut reads = Vec::new();
        for (index, level) in self.levels.iter_mut().enumerate() {
            if level.waits() && has_come(level.due, now) {
                level.reading = true;
                reads.push((index + 1, level.next));
            }
        }
        reads
    }

    /// A message was put into a level's queue; without others before it, it comes due after the level's delay.
    pub fn arrived(&mut self, now: Now, queue: QueueId, offset: QueueOffset, due: Millis) {
        self.reach(now, level_of(queue));
        let Some(level) = self.level_mut(level_of(queue)) else { return };
        level.look_at_clocks(now, offset, due);
        level.end = level.end.max(offset + 1);
        if level.idle() && offset == level.next {
            level.due = level.on_both(offset, due);
        }
    }

    /// When some level has something to do: the earliest due time of the idle levels that have messages.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.levels.iter().filter(|level| level.waits()).map(|level| level.due.steady).min()
    }

    /// Whether the message at `offset` with this due time (the tags code of its unit) is delivered now.
    ///
    /// A time further away than the level's delay comes from a clock that went back before this broker's start, or from levels that were
    /// longer once. Java delivers such a message at once, which after a start with a wrong clock is all there is; here it waits as long as its level says.
    #[must_use]
    pub fn due(&self, now: Now, level: usize, offset: QueueOffset, due: Millis) -> Due {
        let Some(level) = level.checked_sub(1).and_then(|index| self.levels.get(index)) else { return Due::Now };
        let due = level.on_both(offset, due);
        if has_come(due, now) { Due::Now } else { Due::At(due) }
    }

    /// A read has ended: everything below `next` is being delivered, as `delivering` says, or was skipped; `due` is the time of the one
    /// at `next`.
    pub fn read_done(&mut self, level: usize, next: QueueOffset, delivering: &[QueueOffset], due: Option<Now>) {
        let Some(level) = self.level_mut(level) else { return };
        assert!(level.reading, "a read of a level ends once");
        level.reading = false;
        level.next = next;
        level.delivering += delivering.len();
        level.copies.extend(delivering.iter().map(|offset| (*offset, None)));
        level.due = due.unwrap_or_default();
        if level.delivering == 0 && level.copies.is_empty() && level.durable < next {
            // Units without a readable record were skipped; nothing of theirs waits for a flush.
            level.is_durable(next);
            self.changes.mark();
        }
    }

    /// The copy of the message at `offset` is in the log up to `end`.
    pub fn delivered(&mut self, now: Now, level: usize, offset: QueueOffset, end: PhysicalOffset) {
        let Some(level) = self.level_mut(level) else { return };
        if let Some((_, copy)) = level.copies.iter_mut().find(|(delivering, _)| *delivering == offset) {
            *copy = Some(end);
        }
        level.one_done(now);
    }

    /// The copy of the message at `offset` could not be written; the level goes back to it after a second.
    pub fn failed(&mut self, now: Now, level: usize, offset: QueueOffset) {
        let Some(level) = self.level_mut(level) else { return };
        level.failed = Some(level.failed.map_or(offset, |failed| failed.min(offset)));
        level.one_done(now);
    }

    /// Copies below `flushed` are safe.
    pub fn flushed(&mut self, flushed: PhysicalOffset) {
        for level in &mut self.levels {
            while level.pop_flushed(flushed) {
                self.changes.mark();
            }
        }
    }

    /// There are at least so many levels, those included that are configured no more.
    fn reach(&mut self, now: Now, count: usize) {
        while self.levels.len() < count.min(LEVELS_MAX) {
            self.levels.push(Level::new(now, None));
        }
    }

    fn level_mut(&mut self, level: usize) -> Option<&mut Level> {
        self.levels.get_mut(level.checked_sub(1)?)
    }
}

/// Whether one of the clocks says that it is time.
fn has_come(due: Now, now: Now) -> bool {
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
    fn reads_java_and_stays_within_the_queue() {
        let delays = delays(r#"{"dataVersion":{"counter":2,"stateVersion":0,"timestamp":3},"offsetTable":{1:2,2:99}}"#);
        assert_eq!(durable(&delays), [2, 3]);
    }

    #[test]
    fn what_has_expired_is_not_called_delivered() {
        let mut delays = Delays::new(at(0), &[1_000]);
        let range = |queue: QueueId| if queue.0 == 0 { (QueueOffset(3), QueueOffset(9)) } else { Default::default() };
        delays.load(at(0), Some(br#"{"offsetTable":{1:1}}"#), range).unwrap();
        assert_eq!((durable(&delays), delays.progress().next()), (vec![1], Some((1, QueueOffset(3)))));
    }

    #[test]
    fn the_file_waits_for_the_flush() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        assert_eq!(delays.poll(at(0)), [(1, QueueOffset(0)), (2, QueueOffset(0))]);
        assert_eq!(delays.poll(at(0)), []);
        delays.read_done(1, QueueOffset(2), &[0, 1].map(QueueOffset), Some(at(900)));
        delays.delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.delivered(at(50), 1, QueueOffset(1), PhysicalOffset(200));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![0, 0], false));
        delays.flushed(PhysicalOffset(150));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![1, 0], true));
        delays.flushed(PhysicalOffset(200));
        assert_eq!(durable(&delays), [2, 0]);
        assert_eq!(delays.next_deadline(), Some(Moment(900)));
    }

    #[test]
    fn a_failed_delivery_goes_back() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        delays.poll(at(0));
        delays.read_done(1, QueueOffset(3), &[0, 1, 2].map(QueueOffset), None);
        delays.delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.failed(at(50), 1, QueueOffset(1));
        delays.failed(at(50), 1, QueueOffset(2));
        delays.read_done(2, QueueOffset(0), &[], Some(at(9_000)));
        assert_eq!(delays.next_deadline(), Some(Moment(1_050)));
        assert_eq!(delays.poll(at(1_050)), [(1, QueueOffset(1))]);
    }

    #[test]
    fn other_masters_answer_in_any_order() {
        let check = |ended: &[(i64, bool)], expected: &[i64]| {
            let mut delays = delays(r#"{"offsetTable":{}}"#);
            delays.poll(at(0));
            delays.read_done(1, QueueOffset(3), &[0, 1, 2].map(QueueOffset), None);
            let end = |(offset, is_taken): &(i64, bool)| {
                let offset = QueueOffset(*offset);
                if *is_taken {
                    delays.taken(at(5), 1, offset)
                } else {
                    delays.failed(at(5), 1, offset)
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
    fn what_was_here_before_waits_no_longer_than_its_level_says() {
        let delays = delays(r#"{"offsetTable":{}}"#);
        let due = |now: i64, due: i64| delays.due(at(now), 1, QueueOffset(0), Millis(due));
        assert_eq!([99, 100, 101].map(|time| due(100, time)), [Due::Now, Due::Now, Due::At(at(101))]);
        // The clock was an hour ahead when it was stored.
        let hour = Now { wall: Millis(3_600_000), steady: Moment(1_000) };
        assert_eq!([100, 999, 1_000].map(|now| due(now, 3_600_000)), [Due::At(hour), Due::At(hour), Due::Now]);
    }

    #[test]
    fn a_message_stored_by_another_clock_waits_as_long_as_its_level_says() {
        // Stored at 20 000 000 by a clock that is `behind` this one, which hears of it 50 ms later; the next comes 100 ms after it.
        let check = |behind: i64, expected: [i64; 2]| {
            let mut delays = delays(r#"{"offsetTable":{"1":3,"2":3}}"#);
            let here = |steady: i64| Now { wall: Millis(20_000_000 + steady + behind), steady: Moment(steady) };
            let dues = [20_005_000, 20_005_100].map(Millis);
            delays.arrived(here(50), QueueId(1), QueueOffset(3), dues[0]);
            delays.arrived(here(150), QueueId(1), QueueOffset(4), dues[1]);
            assert_eq!(delays.next_deadline(), Some(Moment(expected[0])), "{behind}");
            let comes = |index: i64| {
                let due = dues[usize::try_from(index).unwrap()];
                (150..).find(|at| delays.due(here(*at), 2, QueueOffset(3) + index, due) == Due::Now).unwrap()
            };
            assert_eq!([comes(0), comes(1)], expected, "{behind}");
        };
        check(0, [5_000, 5_100]);
        // As of a clock that was set back between the append and this, and of a master whose clock is ahead.
        check(-3_600_000, [5_050, 5_150]);
    }

    #[test]
    fn a_slave_calls_nothing_delivered_that_its_master_may_have() {
        let check = |acts: bool, expected: i64| {
            let mut delays = Delays::new(at(0), &[1_000]);
            let range =
                |queue: QueueId| if queue.0 == 0 { (QueueOffset(3), QueueOffset(9)) } else { Default::default() };
            delays.load(at(0), Some(br#"{"offsetTable":{1:1}}"#), range).unwrap();
            delays.resume(at(0), acts, range);
            assert_eq!(delays.poll(at(0)), [(1, QueueOffset(3))]);
            delays.read_done(1, QueueOffset(4), &[QueueOffset(3)], None);
            delays.taken(at(0), 1, QueueOffset(3));
            assert_eq!((durable(&delays), delays.progress().next()), (vec![expected], Some((1, QueueOffset(4)))));
        };
        check(true, 1);
        check(false, 4);
    }

    #[test]
    fn an_arrival_at_the_head_sets_the_due_time() {
        let mut delays = delays(r#"{"offsetTable":{"1":3}}"#);
        delays.arrived(at(0), QueueId(0), QueueOffset(3), Millis(1_000));
        delays.arrived(at(0), QueueId(0), QueueOffset(4), Millis(1_500));
        assert_eq!(delays.poll(at(0)), [(2, QueueOffset(0))]);
        assert_eq!(delays.next_deadline(), Some(Moment(1_000)));
    }

    #[test]
    fn a_clock_that_is_set_holds_nobody_back() {
        // Both messages of level 2 are to wait 5 s: one comes before the clock is set by `step`, one a second later.
        let check = |step: i64, expected: [i64; 2]| {
            let mut delays = delays(r#"{"offsetTable":{"1":3,"2":3}}"#);
            let by = |steady: i64| Now { wall: Millis(20_000_000 + steady + step), steady: Moment(steady) };
            delays.arrived(Now { wall: Millis(20_000_000), ..at(0) }, QueueId(1), QueueOffset(3), Millis(20_005_000));
            delays.arrived(by(1_000), QueueId(1), QueueOffset(4), by(6_000).wall);
            let (mut came, mut next) = ([0; 2], 0);
            for steady in (1_000..20_000).step_by(100) {
                if delays.poll(by(steady)).is_empty() {
                    continue;
                }
                let dues = [Millis(20_005_000), by(6_000).wall];
                let mut wait = None;
                while next < 2 && wait.is_none() {
                    match delays.due(by(steady), 2, QueueOffset(3) + next, dues[usize::try_from(next).unwrap()]) {
                        Due::Now => {
                            came[usize::try_from(next).unwrap()] = steady;
                            next += 1;
                        }
                        Due::At(due) => wait = Some(due),
                    }
                }
                delays.read_done(2, QueueOffset(3) + next, &[], wait);
            }
            assert_eq!(came, expected, "set by {step} ms");
        };
        check(0, [5_000, 6_000]);
        check(-2_000, [5_000, 6_000]);
        check(-10_000_000, [5_000, 6_000]);
        check(10_000_000, [1_000, 6_000]);
    }

    #[test]
    fn what_waits_in_a_level_that_is_configured_no_more_comes_at_its_time() {
        let mut delays = Delays::new(at(0), &[1_000]);
        let range = |queue: QueueId| (QueueOffset(0), QueueOffset(i64::from(queue.0 == 4)));
        delays.load(at(0), Some(br#"{"offsetTable":{"1":0}}"#), range).unwrap();
        assert_eq!((delays.count(), delays.poll(at(0))), (1, vec![(5, QueueOffset(0))]));
        assert_eq!(delays.due(at(0), 5, QueueOffset(0), Millis(9_000)), Due::At(at(9_000)));
        delays.read_done(5, QueueOffset(0), &[], Some(at(9_000)));
        // As a slave of a master with more levels sees it.
        delays.arrived(at(10), QueueId(7), QueueOffset(0), Millis(500));
        assert_eq!((delays.poll(at(499)), delays.poll(at(500))), (vec![], vec![(8, QueueOffset(0))]));
    }
}
