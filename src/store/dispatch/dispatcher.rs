//! From a record of the log to its unit, its keys and the news of its arrival (Java: `CommitLogDispatcherBuildConsumeQueue`,
//! `CommitLogDispatcherBuildIndex`). The running store and recovery use the same code.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::config::DelayLevels;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset, millis};
use crate::protocol::java_hash;
use crate::protocol::properties::{self, key};
use crate::protocol::record::RecordView;
use crate::protocol::sys_flag;
use crate::protocol::topic_name;
use crate::store::commit_log::append::{DigestedRecord, QueueAssignment};
use crate::store::consume_queue::lite;
use crate::store::consume_queue::lite_deletions;
use crate::store::consume_queue::queue::{OffsetSource, PushOutcome, Queue, Unit};
use crate::store::consume_queue::tombstones;
use crate::store::files::layout;
use crate::store::index::Key;
use crate::store::recovery::corruption;
use crate::store::shared::Shared;

/// The topic of delayed messages; its units carry the due time instead of a tags code.
const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
/// Between topic and tag in the index (5.5).
const TAG_INDEX: &str = "T";

/// A message became readable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its queue.
    pub queue: QueueId,
    /// Its number in the queue.
    pub queue_offset: QueueOffset,
    /// Java's hash of its tags.
    pub tags_code: i64,
    /// When it was appended.
    pub store_time: Millis,
    /// Bytes of its record.
    pub size: i32,
    /// Where its record starts in the commit log.
    pub physical: PhysicalOffset,
}

/// A record's queue misses messages before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueGap {
    pub(crate) topic: String,
    pub(crate) queue: QueueId,
    pub(crate) expected: i64,
    pub(crate) found: QueueOffset,
}

/// What became of a record.
pub(crate) enum Dispatched {
    /// It stands in its queue.
    Readable(Enqueued),
    /// It has no place in a queue (half or rolled back message, or a topic that cannot be a folder).
    Hidden,
}

/// A record in its queue.
pub(crate) struct Enqueued {
    pub(crate) arrival: Arrival,
    /// Units in memory, more or less than before.
    pub(crate) tail_growth: isize,
    /// The queue lost units that its files still hold: its topic was deleted and made anew.
    pub(crate) restarted: Option<Arc<Queue>>,
    /// The same record in the queue of its lite topic.
    pub(crate) lite: Option<Box<Enqueued>>,
}

/// Whether a record has a number in a queue: half and rolled back messages have none, but a lost one has.
pub(crate) fn has_queue_offset(record: &RecordView<'_>) -> bool {
    let transaction = sys_flag::transaction(record.sys_flag);
    let hidden = transaction == sys_flag::TRANSACTION_ROLLBACK || transaction == sys_flag::TRANSACTION_PREPARED;
    (!hidden || corruption::is_lost(record)) && layout::check_topic(record.topic).is_ok()
}

/// The queue a record has its number in.
pub(crate) fn queue_of(shared: &Shared, record: &RecordView<'_>) -> Option<Arc<Queue>> {
    has_queue_offset(record).then(|| shared.queues.get_or_create(record.topic, record.queue_id, || record.topic.into()))
}

/// Whether a record changes the tables of the DLedger group to which this log belongs.
pub(crate) fn is_metadata_change(shared: &Shared, record: &RecordView<'_>) -> bool {
    shared.options.commits.is_some() && matches!(record.topic, topic_name::DLEDGER_TABLES | topic_name::DLEDGER_OFFSETS)
}

/// Forgets the queues that a record deletes, those of a topic or of lite topics: their older messages
/// are dispatched, and what follows them counts from 0 again. Returns each topic with the number of units that memory
/// held of it; their files are still to be deleted.
pub(crate) fn remove_deleted_queues(
    shared: &Shared,
    record: &RecordView<'_>,
    offset_source: OffsetSource,
) -> Vec<(String, usize)> {
    if record.topic == topic_name::TOPIC_TOMBSTONES {
        return tombstones::apply(shared, record, offset_source).into_iter().collect();
    }
    if !is_metadata_change(shared, record) {
        return lite_deletions::apply(shared, record, offset_source);
    }
    let topic = record.property(key::DELETED_TOPIC).filter(|topic| layout::check_topic(topic).is_ok());
    let remove_queues =
        |topic: &str| (topic.to_owned(), shared.queues.remove(topic).iter().map(|queue| queue.delete()).sum());
    topic.map(remove_queues).into_iter().collect()
}

/// Adds a record to its queue, which may be `known` since the record was written, and to the index.
pub(crate) fn dispatch(
    shared: &Shared,
    record: &RecordView<'_>,
    offset_source: OffsetSource,
    known_queue: Option<Arc<Queue>>,
) -> Result<Dispatched, QueueGap> {
    if matches!(offset_source, OffsetSource::Recovered)
        && shared.deleted_topics.covers(record.topic, record.physical_offset, record.store_timestamp)
    {
        return Ok(Dispatched::Hidden);
    }
    let props = DispatchProperties::parse(record.properties);
    let known_queue = known_queue.filter(|queue| !queue.is_deleted());
    let dispatched = match known_queue.or_else(|| queue_of(shared, record)) {
        Some(queue) => {
            let enqueued = enqueue(shared, (&queue, record.queue_offset), record, &props, offset_source)?;
            Dispatched::Readable(Enqueued { lite: enqueue_lite(shared, record, &props, offset_source), ..enqueued })
        }
        None => Dispatched::Hidden,
    };
    let rolled_back = sys_flag::transaction(record.sys_flag) == sys_flag::TRANSACTION_ROLLBACK;
    if shared.index.is_enabled() && !rolled_back {
        let key = |hash| Key { hash, physical: record.physical_offset, store_time: record.store_timestamp };
        shared.index.push(key_hashes(record.topic, &props).map(key));
    }
    Ok(dispatched)
}

/// What queue and index take from a message's properties.
#[derive(Clone, Debug)]
pub(crate) struct DispatchDigest {
    tags_code: i64,
    key_hashes: SmallVec<[i32; 3]>,
}

impl DispatchDigest {
    /// None for a message of which dispatch has to know more.
    pub(crate) fn new(topic: &str, properties: &[u8]) -> Option<DispatchDigest> {
        let props = DispatchProperties::parse(properties);
        let is_special = matches!(
            topic,
            SCHEDULE_TOPIC
                | topic_name::DLEDGER_TABLES
                | topic_name::DLEDGER_OFFSETS
                | topic_name::TOPIC_TOMBSTONES
                | topic_name::LITE_JOURNAL
        );
        let is_plain = !is_special && lite::queue_name(topic, properties).is_none();
        let tags_code = java_hash::tags_code(props.tags);
        is_plain.then(|| DispatchDigest { tags_code, key_hashes: key_hashes(topic, &props).collect() })
    }

    pub(crate) fn add_unique_key(&mut self, topic: &str, unique_key: &str) {
        self.key_hashes.insert(0, java_hash::index_key_hash(topic, unique_key));
    }
}

/// As [`dispatch`], without a look at the record.
pub(super) fn dispatch_digested(
    shared: &Shared,
    assignment: &QueueAssignment,
    record: &DigestedRecord,
    offset_source: OffsetSource,
) -> Result<Dispatched, QueueGap> {
    let &DigestedRecord { position: physical, size, store_time, ref digest } = record;
    let unit = Unit { physical, size, tags_code: digest.tags_code };
    let enqueued = push(shared, (&assignment.queue, assignment.offset), (unit, store_time), offset_source)?;
    if shared.index.is_enabled() {
        shared.index.push(digest.key_hashes.iter().map(|&hash| Key { hash, physical, store_time }));
    }
    Ok(Dispatched::Readable(enqueued))
}

fn enqueue_lite(
    shared: &Shared,
    record: &RecordView<'_>,
    props: &DispatchProperties<'_>,
    offset_source: OffsetSource,
) -> Option<Box<Enqueued>> {
    let (name, offset) = props.lite_offset.and_then(|_| lite::record_queue_and_offset(record))?;
    let offset_source = match offset_source {
        OffsetSource::Recovered
            if shared.deleted_topics.covers(name, record.physical_offset, record.store_timestamp) =>
        {
            return None;
        }
        // Java may have let the queue expire: what the log says counts.
        OffsetSource::Recovered => OffsetSource::Replicated,
        offset_source => offset_source,
    };
    let enqueued = enqueue(shared, (&lite::queue(shared, name), offset), record, props, offset_source);
    enqueued
        .inspect_err(|gap| tracing::error!(?gap, "a message is missing in the queue of its lite topic"))
        .ok()
        .map(Box::new)
}

fn enqueue(
    shared: &Shared,
    (queue, offset): (&Arc<Queue>, QueueOffset),
    record: &RecordView<'_>,
    props: &DispatchProperties<'_>,
    offset_source: OffsetSource,
) -> Result<Enqueued, QueueGap> {
    // A record is at most a commit log file long.
    let size = i32::try_from(record.bytes.len()).unwrap_or(i32::MAX);
    let tags_code = tags_code(record, props, &shared.options.delay_levels);
    let unit = Unit { physical: record.physical_offset, size, tags_code };
    push(shared, (queue, offset), (unit, record.store_timestamp), offset_source)
}

fn push(
    shared: &Shared,
    (queue, offset): (&Arc<Queue>, QueueOffset),
    (unit, store_time): (Unit, Millis),
    offset_source: OffsetSource,
) -> Result<Enqueued, QueueGap> {
    let Unit { physical, size, tags_code } = unit;
    let arrival = Arrival {
        topic: Arc::clone(&queue.topic),
        queue: queue.id,
        queue_offset: offset,
        tags_code,
        store_time,
        size,
        physical,
    };
    let push = queue.push(offset, unit, offset_source, &shared.queues.slabs);
    shared.queues.add_to_write_lists(queue, push.lists);
    let restarted = match push.outcome {
        PushOutcome::Appended => None,
        PushOutcome::Restarted => Some(Arc::clone(queue)),
        PushOutcome::Gap { expected } => {
            let topic = queue.topic.to_string();
            return Err(QueueGap { topic, queue: queue.id, expected, found: offset });
        }
    };
    Ok(Enqueued { arrival, tail_growth: push.tail_growth, restarted, lite: None })
}

/// The properties dispatch looks at, found in one pass; of equal names the last one counts.
#[derive(Default)]
struct DispatchProperties<'r> {
    unique_key: Option<&'r str>,
    keys: Option<&'r str>,
    tags: Option<&'r str>,
    delay_level: Option<&'r str>,
    lite_offset: Option<&'r str>,
}

impl<'r> DispatchProperties<'r> {
    fn parse(properties: &'r [u8]) -> DispatchProperties<'r> {
        const UNIQUE_KEY: &[u8] = key::UNIQ_KEY.as_bytes();
        const KEYS: &[u8] = key::KEYS.as_bytes();
        const TAGS: &[u8] = key::TAGS.as_bytes();
        const DELAY_LEVEL: &[u8] = key::DELAY_TIME_LEVEL.as_bytes();
        const LITE_OFFSET: &[u8] = key::INNER_MULTI_QUEUE_OFFSET.as_bytes();
        let mut props = DispatchProperties::default();
        for (name, value) in properties::pairs(properties) {
            let field = match name {
                UNIQUE_KEY => &mut props.unique_key,
                KEYS => &mut props.keys,
                TAGS => &mut props.tags,
                DELAY_LEVEL => &mut props.delay_level,
                LITE_OFFSET => &mut props.lite_offset,
                _ => continue,
            };
            *field = std::str::from_utf8(value).ok();
        }
        props
    }
}

/// The hash of the tags; for a delayed message the time when it is due.
fn tags_code(record: &RecordView<'_>, props: &DispatchProperties<'_>, levels: &DelayLevels) -> i64 {
    if record.topic == SCHEDULE_TOPIC
        && let Some(level) = props.delay_level.and_then(|level| level.parse().ok())
        && let Some(delay) = levels.delay(level)
    {
        return record.store_timestamp.0.saturating_add(millis(delay));
    }
    java_hash::tags_code(props.tags)
}

/// The keys of a record: its id, each word of KEYS, and since 5.5 its tag. That of a pop or an ack says only which of the two it is.
fn key_hashes(topic: &str, props: &DispatchProperties<'_>) -> impl Iterator<Item = i32> {
    let keys = props.keys.unwrap_or_default().split(' ').filter(|key_text| !key_text.is_empty());
    let hashes = props.unique_key.into_iter().chain(keys);
    let hashes = hashes.map(|key_text| java_hash::index_key_hash(topic, key_text));
    let tag = props.tags.filter(|_| !topic.starts_with(topic_name::REVIVE_LOG_PREFIX)).map(|tag| tag_hash(topic, tag));
    hashes.chain(tag)
}

/// The index hash of `topic#T#tag`.
pub(crate) fn tag_hash(topic: &str, tag: &str) -> i32 {
    java_hash::index_key_hash_of(topic, [TAG_INDEX, "#", tag])
}
