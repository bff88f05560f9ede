//! The log as it was written, and the checks that compare a member with it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordError, RecordView};
use mqcontainer_store::{ReadMode, ReadRequest, View};

use super::{Roles, StoreDir};
use crate::brokers::load::TOPIC;

/// A record, or the blank that ends a file together with the padding after it.
pub(super) struct Record {
    pub range: Range<usize>,
    pub is_blank: bool,
    /// Set for a message of `TOPIC`.
    pub place: Option<Place>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub queue: QueueId,
    pub offset: QueueOffset,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadOutcome {
    Served,
    AwaitingRepair,
    /// The member does not have the message yet, or it has expired there.
    Absent,
}

/// A copy of the confirmed records that both the keeper and the victim have flushed.
pub struct Reference {
    pub roles: Roles,
    /// Indexed by commit log offset.
    bytes: Vec<u8>,
    pub(super) records: Vec<Record>,
    messages: BTreeMap<Place, Range<usize>>,
    /// The indexes of the records that were ever damaged.
    pub(super) damaged: BTreeSet<usize>,
}

pub(super) fn index_of(position: PhysicalOffset) -> usize {
    usize::try_from(position.0).unwrap()
}

impl StoreDir {
    pub(super) fn file_bytes(&self) -> usize {
        usize::try_from(self.options.commit_log_file_bytes).unwrap()
    }

    pub(super) fn log_file(&self, position: usize) -> PathBuf {
        self.options.commit_log.join(format!("{:020}", position - position % self.file_bytes()))
    }
}

impl Reference {
    pub fn new(roles: Roles) -> Reference {
        Reference { roles, bytes: Vec::new(), records: Vec::new(), messages: BTreeMap::new(), damaged: BTreeSet::new() }
    }

    pub fn end(&self) -> PhysicalOffset {
        PhysicalOffset(i64::try_from(self.bytes.len()).unwrap())
    }

    pub fn has_damage(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Returns whether a broker has exited because dispatch met a damaged record, which its next recovery lists.
    pub fn explains_exit(&self, reason: &str) -> bool {
        let names = |index: &usize| reason.contains(&format!("read back at {}:", self.records[*index].range.start));
        self.damaged.iter().any(names)
    }

    /// Returns log bytes from `at` with the originals in place of the damaged records, for the checks that compare logs
    /// before they are repaired.
    pub fn undo_damage(reference: Option<&Reference>, at: PhysicalOffset, bytes: Bytes) -> Bytes {
        let Some(reference) = reference.filter(|reference| at < reference.end()) else { return bytes };
        let at = index_of(at);
        let mut bytes = bytes.to_vec();
        for range in reference.damaged.iter().map(|index| &reference.records[*index].range) {
            let shared = range.start.max(at)..range.end.min(at + bytes.len());
            if !shared.is_empty() {
                bytes[shared.start - at..shared.end - at].copy_from_slice(&reference.bytes[shared]);
            }
        }
        bytes.into()
    }

    /// Copies the keeper's records up to `end`, unless `other` has different ones.
    pub(super) fn extend(&mut self, keeper: &View, other: &View, end: PhysicalOffset) {
        loop {
            let from = self.end().max(keeper.log_range().0);
            let len = usize::try_from(end - from).unwrap_or(0);
            let read = |view: &View| view.read_log_bytes(from, len, ReadMode::Blocking).unwrap();
            let Some(bytes) = read(keeper) else { return };
            if read(other).is_some_and(|other| other != bytes) {
                return;
            }
            self.bytes.resize(index_of(from), 0);
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let start = self.bytes.len();
                let record = match RecordView::parse(rest, BodyCrc::Check) {
                    Ok(view) => Record {
                        range: start..start + view.bytes.len(),
                        is_blank: false,
                        place: (view.topic == TOPIC)
                            .then_some(Place { queue: view.queue_id, offset: view.queue_offset }),
                    },
                    Err(RecordError::Blank { .. }) => {
                        Record { range: start..start + rest.len(), is_blank: true, place: None }
                    }
                    // `other` has a different log, so `end` is no record boundary.
                    Err(RecordError::NeedMore { .. }) => return,
                    Err(error) => panic!("the keeper has no record at {start}: {error}"),
                };
                if let Some(place) = record.place {
                    let earlier = self.messages.insert(place, record.range.clone());
                    assert!(earlier.is_none(), "the records at {earlier:?} and {start} both have {place:?}");
                }
                self.bytes.extend_from_slice(rest.split_off(..record.range.len()).unwrap());
                self.records.push(record);
            }
        }
    }

    /// Reads as a consumer at `from`, and checks that it gets every message that it moves past, unaltered.
    pub(super) fn check_read(&self, view: &View, from: Place, max_messages: usize) -> Result<ReadOutcome, String> {
        let request = ReadRequest {
            topic: TOPIC,
            queue: from.queue,
            from: from.offset,
            max_messages,
            max_bytes: 1 << 20,
            filter: None,
        };
        let read = match view.read(&request, ReadMode::Blocking) {
            Err(error) if error.is_awaiting_repair() => return Ok(ReadOutcome::AwaitingRepair),
            result => result.map_err(|error| format!("cannot read {from:?}: {error:?}"))?,
        };
        let passed = self.messages.range(from..Place { offset: read.next.max(from.offset), ..from });
        let mut served = read.messages.iter();
        for (place, range) in passed.filter(|(_, range)| range.start >= index_of(view.log_range().0)) {
            if served.next().is_none_or(|message| message[..] != self.bytes[range.clone()]) {
                let status = view.damage_status();
                return Err(format!("skips or alters {place:?} at {range:?}: {:?}, {status:?}", read.status));
            }
        }
        Ok(if read.messages.is_empty() { ReadOutcome::Absent } else { ReadOutcome::Served })
    }

    pub(super) fn check_all_served(&self, view: &View) -> Result<(), String> {
        let mut retained = self.messages.iter().filter(|(_, range)| range.start >= index_of(view.log_range().0));
        retained.try_for_each(|(place, range)| match self.check_read(view, *place, 1)? {
            ReadOutcome::Served => Ok(()),
            outcome => Err(format!("does not serve {place:?} at {range:?}: {outcome:?}")),
        })
    }

    /// Compares the files themselves, because a cache could hide damage. What is flushed must survive a power failure.
    pub(super) fn check_files(&self, view: &View, dir: &StoreDir) -> Result<(), String> {
        let first = self.records.first().map_or(0, |record| record.range.start).max(index_of(view.log_range().0));
        for start in (first..self.bytes.len()).step_by(dir.file_bytes()) {
            let path = dir.log_file(start);
            let check = |content: Option<Vec<u8>>, end: PhysicalOffset, kind: &str| {
                let original = &self.bytes[start..index_of(end.min(self.end())).clamp(start, start + dir.file_bytes())];
                let content = content.unwrap_or_default();
                if content.starts_with(original) {
                    return Ok(());
                }
                let equal = content.iter().zip(original).take_while(|(found, original)| found == original).count();
                Err(format!("has different {kind} bytes at {}", start + equal))
            };
            check(dir.disk.content(&path), self.end(), "written")?;
            check(dir.disk.durable_content(&path), view.flushed(), "flushed")?;
        }
        Ok(())
    }
}
