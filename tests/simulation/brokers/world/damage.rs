//! Disks that turn a bit while a broker is down, and people who delete what is derived from its log.

use std::ops::Range;

use mqcontainer::protocol::record::{BodyCrc, RecordView};

use super::*;

/// Of a hundred starts behind which a bit is turned in runs that have this fault.
const TURNED_PERCENT: u64 = 30;

/// What became of the logs.
pub struct Damage {
    chance: Chance,
    /// Whether bits turn in this run.
    happens: bool,
    /// Records that are not what they were, in some log.
    hit: Vec<Range<i64>>,
    /// What they are now.
    damaged: Vec<Vec<u8>>,
    /// The queue of a message whose topic, queue or number was hit: of these there is no checksum.
    moved: Option<i32>,
}

/// Where a record has the number of its queue, and its own in it.
const QUEUE: Range<usize> = 12..16;
const NUMBER: Range<usize> = 20..28;

impl Damage {
    pub fn new(mut chance: Chance) -> Damage {
        let happens = chance.percent(30);
        Damage { chance, happens, hit: Vec::new(), damaged: Vec::new(), moved: None }
    }

    /// Whether the record that begins there was damaged.
    pub fn hit(&self, position: i64) -> bool {
        self.hit.iter().any(|hit| hit.contains(&position))
    }

    /// How far queues are, without one that may have another end where a bit has turned.
    pub fn comparable(&self, mut ends: counted::Ends) -> counted::Ends {
        if let Some(moved) = self.moved {
            ends.values_mut().for_each(|queues| queues.retain(|queue, _| *queue != moved));
        }
        ends
    }

    /// A part of a log without the records that may differ.
    pub fn without(&self, at: PhysicalOffset, log: Bytes) -> Bytes {
        if self.hit.is_empty() {
            return log;
        }
        let mut log = log.to_vec();
        for hit in &self.hit {
            let within = |position: i64| usize::try_from(position - at.0).unwrap_or(0).min(log.len());
            let (start, end) = (within(hit.start), within(hit.end));
            log[start..end].fill(0);
        }
        log.into()
    }
}

impl Damage {
    /// Whether the disk has damaged the record at a position.
    pub(super) fn has_hit(&self, position: i64) -> bool {
        self.hit.iter().any(|hit| hit.contains(&position))
    }

    /// Whether a message with this body was damaged: its times may be other ones.
    pub(super) fn has_hit_body(&self, body: &[u8]) -> bool {
        self.damaged.iter().any(|record| record.windows(body.len()).any(|part| part == body))
    }
}

impl World {
    /// One record at most is hit in a run, so that whatever else is lost was lost by the program.
    pub(super) fn damage_before_start(&mut self, member: usize, disk: &SimDisk) {
        let planted = self.bug == Some(Bug::EndAtDamage);
        let wanted = if self.bug.is_some() { planted } else { self.damage.happens };
        if !wanted || !self.damage.hit.is_empty() || !self.damage.chance.percent(TURNED_PERCENT) {
            return;
        }
        let store = self.members[member].config.store.clone();
        let records = disk.records(&store.commit_log);
        // The newest ones may be torn; and a log of few records has no middle.
        let Some(old) = records.len().checked_sub(10).filter(|old| *old > 0) else { return };
        let (path, base, hit) = records[usize::try_from(self.damage.chance.below(old as u64)).unwrap()].clone();
        let (within, position) = (self.damage.chance.below(hit.len() as u64) as usize, (base + hit.start) as i64);
        let record = &disk.content(&path).unwrap_or_default()[hit.clone()];
        if QUEUE.contains(&within) || NUMBER.contains(&within) || topic(record).contains(&within) {
            self.damage.moved = Some(i32::from_be_bytes(record[QUEUE].try_into().unwrap()));
        }
        if QUEUE.contains(&within) || topic(record).contains(&within) {
            self.load.numbers.forget(position);
        }
        disk.flip_bit(&path, hit.start + within, self.damage.chance.below(8) as u8);
        let derived = [store.consume_queue(), store.index_dir(), store.checkpoint()];
        let gone = self.damage.chance.below(8);
        for file in disk.paths() {
            if (0..).zip(&derived).any(|(bit, derived)| gone >> bit & 1 == 1 && file.starts_with(derived)) {
                disk.lose(&file);
            }
        }
        if planted {
            let file = disk.open(&path, OpenMode::Existing).unwrap();
            file.zero(hit.start as u64, store.commit_log_file_bytes - hit.start as u64).unwrap();
            disk.paths()
                .iter()
                .filter(|file| file.starts_with(&store.commit_log) && **file > path)
                .for_each(|f| disk.lose(f));
        }
        self.tell(|| {
            format!("a bit of {member} turns in byte {within} of the record at {position}; {gone:03b} of what is derived is gone")
        });
        self.coverage.turned_bits += 1;
        self.damage.damaged.push(disk.content(&path).unwrap_or_default()[hit.clone()].to_vec());
        self.damage.hit.push(position..position + hit.len() as i64);
    }
}

/// Where a record has its topic. With a turned bit there, or in its queue, it is a whole message of another queue.
fn topic(record: &[u8]) -> Range<usize> {
    let Ok(view) = RecordView::parse(record, BodyCrc::Trust) else { return 0..0 };
    let end = record.len() - view.properties.len() - 2;
    end - view.topic.len()..end
}
