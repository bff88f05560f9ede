//! Selection of the records in a retry topic that belong to a consumer group. This module does no I/O.
//!
//! Clients derive the names of retry topics, and the names are ambiguous: `%RETRY%a_b_c` holds the POP retries of group
//! `a` for topic `b_c`, those of group `a_b` for topic `c`, and the pull retries of group `a_b_c`. Each group has its
//! own offsets in such a topic and skips the records of the others. The group that the topic is named after (here
//! `a_b_c`) is called its pull group.
//!
//! A group also skips the retries that an admin operation has discarded. A [`Discard`] selects the retries that were
//! already in the commit log when the operation ran. It is stored as an attribute of the retry topic, so it is saved
//! and replicated with the topic table in every HA mode. Java and older releases keep the attribute unchanged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_auth::{RecordScope, Selection, possible_group_topic_pairs};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::pop::Source;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::RETRY_PREFIX;
use mqcontainer_store::{GetStatus, NewMessage, ReadBatch, ReadResult};

use crate::basics::error::Error;
use crate::tables::metadata::Metadata;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

const ATTRIBUTE_PREFIX: &str = "discarded:";
const ANY: &str = "*";

/// The property of a record in a retry topic that no consumer has received yet. It was copied there, because the owner
/// of its queue does not subscribe to it (`handlers/pull/diversion.rs`).
pub(crate) const DIVERTED: &str = "DIVERTED";

/// The property that counts how often a record has been put back into its retry topic for another member.
pub(crate) const REQUEUED: &str = "REQUEUED";

pub(crate) fn is_diverted(record: &RecordView<'_>) -> bool {
    record.property(DIVERTED).is_some()
}

/// The owner of a subset of the retries in a retry topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RetryOwner {
    /// The POP retries of this group.
    Pop(Arc<str>),
    /// The retries of the pull group, which is the group that the topic is named after. `Some` selects only the retries
    /// of that original topic.
    Pull(Option<Arc<str>>),
}

/// A rule that selects retries which are no longer delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Discard {
    /// The owner of the discarded retries.
    pub(crate) owner: RetryOwner,
    /// If set, only retries from these queues of the original topic are discarded.
    pub(crate) queues: Option<Range<i32>>,
    /// Only retries stored before this commit log offset are discarded.
    pub(crate) log_end: PhysicalOffset,
    /// Only retries stored no later than this time are discarded. The offset alone is not enough: after a failover has
    /// truncated the log, new retries may be stored at offsets below `log_end`.
    pub(crate) discarded_at: Millis,
}

impl Discard {
    /// Adds this discard to a retry topic's attributes, and removes discards whose records all lie before `log_start`.
    ///
    /// Also evicts the oldest discards until the attributes fit in `bytes_max`, and returns how many were evicted.
    pub(crate) fn add_to(
        &self,
        attributes: &mut BTreeMap<String, String>,
        log_start: PhysicalOffset,
        bytes_max: usize,
    ) -> usize {
        attributes.retain(|name, value| Discard::parse(name, value).is_none_or(|discard| discard.log_end > log_start));
        attributes.insert(self.attribute_name(), format!("{}:{}", self.log_end, self.discarded_at));
        let mut evicted = 0;
        while attributes.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > bytes_max
            && let Some(oldest) = Discard::from_attributes(attributes).min_by_key(|discard| discard.log_end)
            && attributes.remove(&oldest.attribute_name()).is_some()
        {
            evicted += 1;
        }
        evicted
    }

    /// Parses the discards stored in a retry topic's attributes.
    pub(crate) fn from_attributes(attributes: &BTreeMap<String, String>) -> impl Iterator<Item = Discard> {
        attributes.iter().filter_map(|(name, value)| Discard::parse(name, value))
    }

    /// Returns the name of this discard's attribute, for example `discarded:pop:billing:*` or
    /// `discarded:pull:orders:2-3`. The last part is the range of queues, whose end is exclusive, or `*` for all.
    fn attribute_name(&self) -> String {
        let (kind, name) = match &self.owner {
            RetryOwner::Pop(group) => ("pop", &**group),
            RetryOwner::Pull(topic) => ("pull", topic.as_deref().unwrap_or(ANY)),
        };
        let queues = self.queues.as_ref().map_or(ANY.to_owned(), |queues| format!("{}-{}", queues.start, queues.end));
        format!("{ATTRIBUTE_PREFIX}{kind}:{name}:{queues}")
    }

    fn parse(name: &str, value: &str) -> Option<Discard> {
        let (owner, queues) = name.strip_prefix(ATTRIBUTE_PREFIX)?.rsplit_once(':')?;
        let owner = match owner.split_once(':')? {
            ("pop", group) => RetryOwner::Pop(group.into()),
            ("pull", topic) => RetryOwner::Pull((topic != ANY).then(|| topic.into())),
            _ => return None,
        };
        let queues = match queues.split_once('-') {
            Some((start, end)) => Some(start.parse().ok()?..end.parse().ok()?),
            None => None,
        };
        let (end, time) = value.split_once(':')?;
        Some(Discard {
            owner,
            queues,
            log_end: PhysicalOffset(end.parse().ok()?),
            discarded_at: Millis(time.parse().ok()?),
        })
    }

    /// Returns whether this discard applies to `record`, which must be a retry of its owner. A retry that does not name
    /// its original queue matches only a discard for all queues.
    fn covers(&self, record: &RecordView<'_>) -> bool {
        let queue = || record.property(key::ORIGIN_QUEUE_ID)?.parse().ok();
        let matches_topic = || match &self.owner {
            RetryOwner::Pull(Some(topic)) => record.property(key::RETRY_TOPIC) == Some(&**topic),
            RetryOwner::Pull(None) | RetryOwner::Pop(_) => true,
        };
        record.physical_offset < self.log_end
            && record.store_timestamp <= self.discarded_at
            && matches_topic()
            && self.queues.as_ref().is_none_or(|queues| queue().is_some_and(|queue: i32| queues.contains(&queue)))
    }
}

/// Selects the records that one group receives from one of its retry topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryFilter {
    topic: Arc<str>,
    /// The POP group that reads, or `None` if the reader is the group that the topic is named after.
    pop_group: Option<Arc<str>>,
    /// Whether the topic may also hold retries of the group that it is named after.
    may_hold_pull_retries: bool,
    discards: Vec<Discard>,
}

impl RetryFilter {
    /// Creates the filter for the group that the retry topic is named after.
    #[must_use]
    pub(crate) fn for_pull_group(topic: &Arc<str>, attributes: &BTreeMap<String, String>) -> RetryFilter {
        let discards = Discard::from_attributes(attributes)
            .filter(|discard| matches!(discard.owner, RetryOwner::Pull(_)))
            .collect();
        RetryFilter { topic: Arc::clone(topic), pop_group: None, may_hold_pull_retries: true, discards }
    }

    /// Creates the filter for a group whose POP retries the topic holds. A discard of pull retries in `attributes`
    /// shows that the topic may hold pull retries, even if `may_hold_pull_retries` is false.
    #[must_use]
    pub(crate) fn for_pop_group(
        topic: &Arc<str>,
        attributes: &BTreeMap<String, String>,
        group: &Arc<str>,
        may_hold_pull_retries: bool,
    ) -> RetryFilter {
        let owner = RetryOwner::Pop(Arc::clone(group));
        RetryFilter {
            topic: Arc::clone(topic),
            pop_group: Some(Arc::clone(group)),
            may_hold_pull_retries: may_hold_pull_retries
                || Discard::from_attributes(attributes).any(|discard| matches!(discard.owner, RetryOwner::Pull(_))),
            discards: Discard::from_attributes(attributes).filter(|discard| discard.owner == owner).collect(),
        }
    }

    /// Returns whether the record belongs to this filter's group and was not discarded. The record may also be a pull
    /// retry that still waits in a delay level's queue.
    #[must_use]
    pub(crate) fn accepts(&self, record: &RecordView<'_>) -> bool {
        let is_own = match (self.pop_group_of(record), &self.pop_group) {
            (Some(owner), reader) => reader.as_deref() == Some(owner),
            // The record names no POP group, so it is either a pull retry or a POP retry from an older Java broker. A
            // POP group receives it only if it cannot be a pull retry: there is no pull group, or the record lacks the
            // `RETRY_TOPIC` property that every pull retry has.
            (None, Some(_)) => !self.may_hold_pull_retries || record.property(key::RETRY_TOPIC).is_none(),
            (None, None) => true,
        };
        is_own && !self.discards.iter().any(|discard| discard.covers(record))
    }

    /// Returns the owning group if the record is a POP retry. `ORIGIN_GROUP` alone does not prove that, because a pull
    /// retry may have inherited the property. A pull retry is recognized by having this topic as its `REAL_TOPIC`.
    fn pop_group_of<'a>(&self, record: &RecordView<'a>) -> Option<&'a str> {
        let group = record.property(key::ORIGIN_GROUP)?;
        // `popped_topic` maps a POP retry topic of `group` to its original topic, and returns any other name unchanged.
        let is_pop_retry = Source::popped_topic(&self.topic, group) != &*self.topic
            && record.property(key::REAL_TOPIC) != Some(&*self.topic);
        is_pop_retry.then_some(group)
    }
}

/// Returns the records of a pull's batch that `select` delivers. The batch ends before a withheld record.
#[must_use]
pub(crate) fn filter_batch(batch: ReadBatch, select: impl Fn(&RecordView<'_>) -> Selection) -> ReadBatch {
    if batch.result.status != GetStatus::Found {
        return batch;
    }
    let (mut records, mut lengths, mut rest) = (Vec::new(), Vec::new(), &batch.records[..]);
    let mut next = batch.result.next;
    for length in &batch.lengths {
        let (bytes, remaining) = rest.split_at(*length);
        rest = remaining;
        let Ok(record) = RecordView::parse(bytes, BodyCrc::Trust) else { continue };
        match select(&record) {
            Selection::Deliver => {
                records.extend_from_slice(bytes);
                lengths.push(*length);
            }
            Selection::Skip => {}
            Selection::Withhold => {
                next = record.queue_offset;
                break;
            }
        }
    }
    let status = if lengths.is_empty() { GetStatus::NoMatchedMessage } else { GetStatus::Found };
    ReadBatch {
        result: ReadResult { status, next, bytes: records.len(), ..batch.result },
        records: records.into(),
        lengths,
    }
}

/// Refuses a retry that would be delivered as a message of a topic, or to a group, on which the caller lacks Sub.
pub(crate) fn check_may_store(metadata: &Metadata, scope: &RecordScope, message: &NewMessage) -> Result<(), Error> {
    if scope.may_store(&message.topic, &message.properties, |topic| metadata.topics.get(topic).is_some()) {
        return Ok(());
    }
    let reason = "the retry was not stored, because it needs Sub on its group and on its original topic".to_owned();
    Err(Error::MessageForbidden { reason })
}

/// Refuses to change or delete a retry topic if it may hold the POP retries of a group on which the caller lacks that
/// right. Access control has checked only the group that the topic is named after.
pub(crate) fn check_may_manage(offsets: &ConsumerOffsets, scope: &RecordScope, retry_topic: &str) -> Result<(), Error> {
    let is_foreign_consumer = |(group, topic): (&str, &str)| {
        !scope.allows_group(group) && offsets.contains(&TopicGroup { topic: topic.into(), group: group.into() })
    };
    if !possible_group_topic_pairs(retry_topic).any(is_foreign_consumer) {
        return Ok(());
    }
    let reason = format!(
        "{retry_topic} was not changed, because it is also the POP retry topic of another group; the request needs its \
         right on that group too"
    );
    Err(Error::MessageForbidden { reason })
}

/// Attribute that marks a retry topic whose pull group was deleted while POP groups still share the topic. `mqadmin
/// deleteSubGroup` sends two requests: one deletes the group, and the next its topic `%RETRY%group`. The attribute
/// makes the broker keep the shared topic on the second request and discard only the pull retries.
pub(crate) const PULL_GROUP_DELETED: &str = "pull.group.deleted";

/// Returns the group's filter for `pair.topic`, or `None` if that is not one of the group's retry topics.
pub(crate) fn retry_filter_for(
    metadata: &Metadata,
    offsets: &ConsumerOffsets,
    pair: &TopicGroup,
) -> Option<Arc<RetryFilter>> {
    let TopicGroup { topic, group } = pair;
    let pull_group = topic.strip_prefix(RETRY_PREFIX)?;
    let no_attributes = Default::default();
    let attributes = metadata.topics.get(topic).map_or(&no_attributes, |(_, config)| &config.attributes);
    if *pull_group == **group {
        return Some(Arc::new(RetryFilter::for_pull_group(topic, attributes)));
    }
    let is_pop_retry_topic = Source::popped_topic(topic, group) != &**topic;
    is_pop_retry_topic.then(|| {
        Arc::new(RetryFilter::for_pop_group(topic, attributes, group, may_hold_pull_retries(metadata, offsets, topic)))
    })
}

/// Returns whether `retry_topic` is the POP retry topic of any pair of group and topic that has consumer offsets.
pub(crate) fn has_pop_consumers(offsets: &ConsumerOffsets, retry_topic: &str) -> bool {
    possible_group_topic_pairs(retry_topic)
        .any(|(group, topic)| offsets.contains(&TopicGroup { topic: topic.into(), group: group.into() }))
}

/// Whether the group that a retry topic is named after exists, or may have left retries in it.
pub(crate) fn may_hold_pull_retries(metadata: &Metadata, offsets: &ConsumerOffsets, retry_topic: &Arc<str>) -> bool {
    let Some(group) = retry_topic.strip_prefix(RETRY_PREFIX) else { return false };
    metadata.groups.get(group).is_some()
        || offsets.contains(&TopicGroup { topic: Arc::clone(retry_topic), group: group.into() })
        || metadata.topics.get(retry_topic).is_some_and(|(_, topic)| topic.attributes.contains_key(PULL_GROUP_DELETED))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn discard(topic: &str, end: i64) -> Discard {
        Discard {
            owner: RetryOwner::Pull(Some(topic.into())),
            queues: None,
            log_end: PhysicalOffset(end),
            discarded_at: Millis(7),
        }
    }

    #[test]
    fn discards_are_read_back_from_attributes() {
        let all = [
            Discard { owner: RetryOwner::Pop("a-b".into()), queues: Some(2..3), ..discard("", 1) },
            Discard { owner: RetryOwner::Pull(None), ..discard("", 2) },
            discard("t", 3),
        ];
        let mut attributes = BTreeMap::from([("reserve.time".to_owned(), "1".to_owned())]);
        all.iter().for_each(|discard| assert_eq!(discard.add_to(&mut attributes, PhysicalOffset(0), 1_000), 0));
        assert_eq!((Discard::from_attributes(&attributes).collect::<Vec<_>>(), attributes.len()), (all.to_vec(), 4));
    }

    #[test]
    fn expired_discards_are_removed_before_the_oldest_is_evicted() {
        let mut attributes = BTreeMap::new();
        // The limit of 50 bytes fits two discards. `add` returns the number of evicted discards.
        let mut add =
            |topic, end, log_start| discard(topic, end).add_to(&mut attributes, PhysicalOffset(log_start), 50);
        assert_eq!([add("d", 10, 0), add("c", 20, 0), add("b", 30, 10), add("a", 40, 10)], [0, 0, 0, 1]);
        assert_eq!(Discard::from_attributes(&attributes).collect::<Vec<_>>(), [discard("a", 40), discard("b", 30)]);
    }
}
