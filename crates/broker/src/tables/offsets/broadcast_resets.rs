//! Offset resets that the members of broadcasting groups have not received yet. The module performs no I/O.
//!
//! Each broadcasting consumer keeps its own offsets, so each must get a reset in the response to one of its own pulls.
//! RESET_CONSUMER_CLIENT_OFFSET would not do, because Java's pull consumers ignore it. Consumers are told apart by
//! connection, because those on one machine have the same client id by default.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_remoting::ConnectionId;

use super::{QueueOffsets, TopicGroup};
use crate::basics::error::Error;

/// Maximum number of pending resets, each of one queue for one consumer.
const PENDING_MAX: usize = 1_000_000;

/// The pending resets of each connection.
#[derive(Debug, Default)]
pub(crate) struct BroadcastResets {
    by_connection: BTreeMap<ConnectionId, BTreeMap<TopicGroup, QueueOffsets>>,
    count: usize,
}

impl BroadcastResets {
    /// Makes `offsets` pending for each of `consumers`, in place of earlier resets of the same queues.
    ///
    /// # Errors
    /// There is no room for them. Nothing is changed then.
    pub(crate) fn add(
        &mut self,
        pair: &TopicGroup,
        consumers: &[ConnectionId],
        offsets: &[(QueueId, QueueOffset)],
    ) -> Result<(), Error> {
        if self.count + consumers.len() * offsets.len() > PENDING_MAX {
            let reason = format!(
                "nothing was reset, because more than {PENDING_MAX} offsets would wait for broadcasting consumers; \
                 try again when those have pulled, or reset fewer queues"
            );
            return Err(Error::Failed { reason });
        }
        for connection in consumers {
            let pending = self.by_connection.entry(*connection).or_default().entry(pair.clone()).or_default();
            self.count -= pending.len();
            pending.extend(offsets.iter().copied());
            self.count += pending.len();
        }
        Ok(())
    }

    pub(crate) fn by_connection(&self) -> &BTreeMap<ConnectionId, BTreeMap<TopicGroup, QueueOffsets>> {
        &self.by_connection
    }

    /// Removes and returns a consumer's pending reset of one queue.
    pub(crate) fn take(
        &mut self,
        connection: ConnectionId,
        topic: &str,
        group: &str,
        queue: QueueId,
    ) -> Option<QueueOffset> {
        let pairs = self.by_connection.get_mut(&connection)?;
        let pair = TopicGroup::key(topic, group);
        let pending = pairs.get_mut(&pair)?;
        let offset = pending.remove(&queue)?;
        self.count -= 1;
        if pending.is_empty() {
            pairs.remove(&pair);
        }
        if pairs.is_empty() {
            self.by_connection.remove(&connection);
        }
        Some(offset)
    }

    /// Drops the resets in a deleted topic, which would skip messages of a new topic with its name.
    pub(crate) fn remove_topic(&mut self, topic: &str) {
        for pairs in self.by_connection.values_mut() {
            let removed = pairs.extract_if(.., |pair, _| *pair.topic == *topic);
            self.count -= removed.map(|(_, pending)| pending.len()).sum::<usize>();
        }
        self.by_connection.retain(|_, pairs| !pairs.is_empty());
    }

    /// Drops the resets of a consumer that has disconnected.
    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId) {
        let pairs = self.by_connection.remove(&connection).unwrap_or_default();
        self.count -= pairs.values().map(QueueOffsets::len).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONSUMERS: [ConnectionId; 3] = [ConnectionId(1), ConnectionId(2), ConnectionId(3)];

    #[test]
    fn each_consumer_takes_the_latest_reset_once_and_nothing_is_left_behind() {
        let mut resets = BroadcastResets::default();
        for offset in [9, 4] {
            resets.add(&TopicGroup::key("t", "g"), &CONSUMERS, &[(QueueId(0), QueueOffset(offset))]).unwrap();
        }
        assert_eq!(resets.take(CONSUMERS[0], "t", "other", QueueId(0)), None);
        assert_eq!(resets.take(CONSUMERS[0], "t", "g", QueueId(0)), Some(QueueOffset(4)));
        assert_eq!(resets.take(CONSUMERS[0], "t", "g", QueueId(0)), None);
        resets.on_connection_closed(CONSUMERS[1]);
        assert_eq!(resets.count, 1);
        resets.remove_topic("t");
        assert!(resets.count == 0 && resets.by_connection.is_empty());
    }

    #[test]
    fn a_reset_beyond_the_limit_is_refused_as_a_whole() {
        let mut resets = BroadcastResets { count: PENDING_MAX - 2, ..BroadcastResets::default() };
        assert!(resets.add(&TopicGroup::key("t", "g"), &CONSUMERS, &[(QueueId(0), QueueOffset(0))]).is_err());
        assert!(resets.by_connection.is_empty());
    }
}
