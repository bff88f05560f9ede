//! The manifest, which describes one upload. Without its manifest, an upload does not exist.
//!
//! A record ties an upload to its log, because epoch numbers repeat after a restore and are missing in a Java store.
//! Uploads from before the start of the log are recognized by the archive's id. Uploads from a file that is not full
//! are never merged, because that would delete objects on which followers and copies rely.
//!
//! A manifest has only the retention at the time of its upload, and does not say whether it was the topic's own. A lost
//! retention is therefore the topic attribute `retention.former`, which is saved and replicated with the change.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};

use super::entry::ENTRY_BYTES;
use super::names::{ArchiveId, Part, UploadName};
use super::{locator, seal, unseal};
use crate::files::layout;

/// The last character is the version of the format.
const MAGIC: &[u8; 8] = b"MQARCHV1";

/// The limit on the runs of one upload. With it, a manifest has less than [`MANIFEST_BYTES_MAX`].
pub(crate) const RUNS_MAX: usize = 16_384;
pub(crate) const MANIFEST_BYTES_MAX: u64 = 8 << 20;

/// Offsets in a manifest stay below this, so that sums of them cannot overflow.
const OFFSET_MAX: i64 = 1 << 60;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) name: UploadName,
    /// The offset at which the commit log file ends.
    pub(crate) end: PhysicalOffset,
    pub(crate) anchor: Anchor,
    pub(crate) topics: Vec<ArchivedTopic>,
    /// The data objects, by their number.
    pub(crate) objects: Vec<ObjectSummary>,
    pub(crate) locator: ObjectSummary,
    /// The first key of each page of the locator.
    pub(crate) locator_keys: Vec<u32>,
    pub(crate) runs: Vec<Run>,
}

/// The newest record of an upload. Commit log offsets are reused after a failover or a restore, but a log that has this
/// very record also has everything that preceded it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Anchor {
    pub(crate) position: PhysicalOffset,
    pub(crate) size: u32,
    pub(crate) checksum: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ArchivedTopic {
    pub(crate) name: Arc<str>,
    /// The topic's retention at the time of the upload. It applies if the topic loses its own.
    pub(crate) retention_millis: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObjectSummary {
    pub(crate) len: u32,
    pub(crate) checksum: u32,
}

/// Consecutive messages of one queue in one object: first their entries, then their records as the log had them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Run {
    /// An index into [`Manifest::topics`].
    pub(crate) topic: u32,
    pub(crate) queue: QueueId,
    pub(crate) first_offset: i64,
    pub(crate) count: u32,
    /// The number of messages in the upload's earlier runs. It is not stored.
    pub(crate) first_ordinal: u32,
    pub(crate) object: u32,
    /// Where the run starts in its object.
    pub(crate) start: u32,
    /// The total size of the records.
    pub(crate) bytes: u32,
    pub(crate) first_position: PhysicalOffset,
    pub(crate) last_position: PhysicalOffset,
    pub(crate) first_time: Millis,
    /// The latest store time, which is that of the last message unless the clock was set back.
    pub(crate) latest_time: Millis,
}

impl Run {
    pub(crate) fn offsets(&self) -> Range<i64> {
        self.first_offset..self.first_offset + i64::from(self.count)
    }

    /// Returns where the entries are in the object.
    pub(crate) fn entries(&self) -> Range<u64> {
        u64::from(self.start)..u64::from(self.start) + u64::from(self.count) * ENTRY_BYTES as u64
    }

    /// Returns where the records are in the object.
    pub(crate) fn records(&self) -> Range<u64> {
        self.entries().end..self.entries().end + u64::from(self.bytes)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.topic);
        out.put_i32(self.queue.0);
        out.put_i64(self.first_offset);
        out.put_u32(self.count);
        out.put_u32(self.object);
        out.put_u32(self.start);
        out.put_u32(self.bytes);
        out.put_i64(self.first_position.0);
        out.put_i64(self.last_position.0);
        out.put_i64(self.first_time.0);
        out.put_i64(self.latest_time.0);
    }

    fn decode(input: &mut &[u8], first_ordinal: u32) -> Option<Run> {
        Some(Run {
            topic: input.try_get_u32().ok()?,
            queue: QueueId(input.try_get_i32().ok()?),
            first_offset: get_offset(input)?,
            count: input.try_get_u32().ok()?,
            first_ordinal,
            object: input.try_get_u32().ok()?,
            start: input.try_get_u32().ok()?,
            bytes: input.try_get_u32().ok()?,
            first_position: PhysicalOffset(get_offset(input)?),
            last_position: PhysicalOffset(get_offset(input)?),
            first_time: Millis(input.try_get_i64().ok()?),
            latest_time: Millis(input.try_get_i64().ok()?),
        })
    }
}

impl ObjectSummary {
    pub(crate) fn of(bytes: &[u8]) -> ObjectSummary {
        ObjectSummary { len: u32::try_from(bytes.len()).unwrap_or(u32::MAX), checksum: crc32fast::hash(bytes) }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.len);
        out.put_u32(self.checksum);
    }

    fn decode(input: &mut &[u8]) -> Option<ObjectSummary> {
        Some(ObjectSummary { len: input.try_get_u32().ok()?, checksum: input.try_get_u32().ok()? })
    }
}

impl Manifest {
    pub(crate) fn topic_of(&self, run: &Run) -> &Arc<str> {
        &self.topics[run.topic as usize].name
    }

    pub(crate) fn summary_of(&self, part: Part) -> Option<ObjectSummary> {
        match part {
            Part::Data(number) => self.objects.get(number as usize).copied(),
            Part::Locator => Some(self.locator),
        }
    }

    /// Returns the objects that are still needed, given the floor of each topic. The locator is last.
    pub(crate) fn live_parts(&self, floor_of: impl Fn(&str) -> PhysicalOffset) -> Vec<Part> {
        let floors: Vec<_> = self.topics.iter().map(|topic| floor_of(&topic.name)).collect();
        let visible = self.runs.iter().filter(|run| run.last_position >= floors[run.topic as usize]);
        let mut parts: Vec<_> = visible.map(|run| Part::Data(run.object)).collect();
        parts.dedup();
        if !parts.is_empty() {
            parts.push(Part::Locator);
        }
        parts
    }

    pub(crate) fn parts(&self) -> Vec<Part> {
        self.live_parts(|_| PhysicalOffset(0))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_i64(self.name.base);
        out.put_u64(self.name.archive.0);
        out.put_u64(self.name.writer);
        out.put_u64(self.name.random);
        out.put_i64(self.end.0);
        out.put_i64(self.anchor.position.0);
        out.put_u32(self.anchor.size);
        out.put_u32(self.anchor.checksum);
        put_list(&mut out, &self.topics, |topic, out| {
            put_list(out, topic.name.as_bytes(), |byte, out| out.put_u8(*byte));
            out.put_i64(topic.retention_millis);
        });
        put_list(&mut out, &self.objects, ObjectSummary::encode);
        self.locator.encode(&mut out);
        put_list(&mut out, &self.locator_keys, |key, out| out.put_u32(*key));
        put_list(&mut out, &self.runs, Run::encode);
        seal(&mut out, 0);
        out
    }

    /// Returns `None` if the bytes are corrupt or of a later format.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Manifest> {
        let input = &mut unseal(bytes)?.strip_prefix(MAGIC)?;
        let mut message_count: u32 = 0;
        let manifest = Manifest {
            name: UploadName {
                base: get_offset(input)?,
                archive: ArchiveId(input.try_get_u64().ok()?),
                writer: input.try_get_u64().ok()?,
                random: input.try_get_u64().ok()?,
            },
            end: PhysicalOffset(get_offset(input)?),
            anchor: Anchor {
                position: PhysicalOffset(get_offset(input)?),
                size: input.try_get_u32().ok()?,
                checksum: input.try_get_u32().ok()?,
            },
            topics: get_list(input, |input| {
                let len = input.try_get_u32().ok()?;
                let name = str::from_utf8(input.split_off(..len as usize)?).ok()?;
                layout::check_topic(name).ok()?;
                Some(ArchivedTopic { name: name.into(), retention_millis: input.try_get_i64().ok()? })
            })?,
            objects: get_list(input, ObjectSummary::decode)?,
            locator: ObjectSummary::decode(input)?,
            locator_keys: get_list(input, |input| input.try_get_u32().ok())?,
            runs: get_list(input, |input| {
                let run = Run::decode(input, message_count)?;
                message_count = message_count.checked_add(run.count)?;
                Some(run)
            })?,
        };
        (input.is_empty() && manifest.is_consistent()).then_some(manifest)
    }

    /// Checks everything that readers use as an index or a bound.
    fn is_consistent(&self) -> bool {
        let file = PhysicalOffset(self.name.base)..self.end;
        let is_valid = |run: &Run| {
            (run.topic as usize) < self.topics.len()
                && run.queue.0 >= 0
                && run.count > 0
                && self.objects.get(run.object as usize).is_some_and(|object| run.records().end <= object.len.into())
                && file.start <= run.first_position
                && run.first_position <= run.last_position
                && run.last_position < file.end
        };
        (1..=RUNS_MAX).contains(&self.runs.len())
            && self.runs.iter().all(is_valid)
            && self.runs.is_sorted_by_key(|run| run.object)
            && file.contains(&self.anchor.position)
            && self.locator_keys.is_sorted()
            && self.locator_keys.len() as u64 == locator::page_count(self.locator.len)
    }
}

fn get_offset(input: &mut &[u8]) -> Option<i64> {
    input.try_get_i64().ok().filter(|offset| (0..OFFSET_MAX).contains(offset))
}

fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u32(u32::try_from(items.len()).unwrap_or(u32::MAX));
    items.iter().for_each(|item| put(item, out));
}

/// The list grows only with the items that are really there, so a wrong count allocates nothing.
fn get_list<T>(input: &mut &[u8], mut get: impl FnMut(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let count = input.try_get_u32().ok()?;
    let mut items: Vec<T> = (0..count).map(|_| get(input)).collect::<Option<_>>()?;
    items.shrink_to_fit();
    Some(items)
}
