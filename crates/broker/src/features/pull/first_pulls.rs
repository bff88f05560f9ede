//! Recognizes the pull with which a consumer starts at the end of a queue. `engine/group_starts/` then moves it back.
//!
//! Such a consumer learns the end from GET_MAX_OFFSET, which names no group and so must get the true end. The connection
//! links that request to the consumer. Stock clients send these requests for a queue:
//!
//! | The consumer | Its requests | Starts at the end |
//! |---|---|---|
//! | Is clustering, and its group has no offset | Offset query (not found), max offset, pull | Yes |
//! | Is broadcasting, and has saved no offset | Max offset, pull | Yes |
//! | Has an offset | Offset query or none, pull | No |
//! | Seeks | Min offset, max offset, pull | No |
//! | Jumps to the end later | Pull, max offset, pull | No |
//!
//! All consumers of a process may share a connection, so each group uses an end once, and leaves it to the others.
//!
//! If the master changes between the two requests, the new one sees only the pull, as it would of a running consumer.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, Moment, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::ConnectionId;

use super::long_poll::Pull;
use crate::basics::error::Error;
use crate::basics::request::RequestId;

/// The number of queues that all connections together use. Beyond it, a consumer starts at the offset that it asks for.
/// Running consumers may fill only half of it.
const USES_MAX: usize = 1 << 18;

/// A full table forgets what has been unused for this long.
const UNUSED_MILLIS: i64 = 120_000;

/// The number of groups, and that of ends, which are remembered for a connection's queue.
const CONSUMERS_PER_USE_MAX: usize = 32;

/// The time within which the two requests of a seek arrive. A client waits that long for a response.
const SEEK_MILLIS: i64 = 3_000;

const WAITING_MAX: usize = 10_000;

/// A queue as one connection uses it.
pub(crate) type QueueOnConnection = (ConnectionId, Arc<str>, QueueId);

/// How far a group's consumer is in finding its position in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// The broker has answered that the group has no offset.
    Unplaced,
    /// The consumer has then asked for the end of the queue.
    Starting,
    Placed,
}

/// The first pull of a queue by a consumer whose group has no position there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstPull {
    AtFetchedEnd,
    /// The consumer has saved its offset, or has fetched the end from another replica.
    Unexplained,
}

#[derive(Debug)]
struct Reader {
    group: Arc<str>,
    standing: Standing,
    since: Moment,
}

#[derive(Debug, Default)]
struct QueueUse {
    /// The responses to GET_MAX_OFFSET, oldest first.
    ends: Vec<QueueOffset>,
    min_asked_at: Option<Moment>,
    has_sought: bool,
    readers: Vec<Reader>,
    last_used: Moment,
}

impl QueueUse {
    fn standing(&self, group: &str) -> Option<Standing> {
        self.readers.iter().find(|reader| *reader.group == *group).map(|reader| reader.standing)
    }

    /// Returns whether there was room for the group.
    fn set_standing(&mut self, group: &str, standing: Standing) -> bool {
        if let Some(reader) = self.readers.iter_mut().find(|reader| *reader.group == *group) {
            reader.standing = standing;
        } else if self.readers.len() < CONSUMERS_PER_USE_MAX {
            self.readers.push(Reader { group: group.into(), standing, since: self.last_used });
        } else {
            return false;
        }
        true
    }

    fn change_standings(&mut self, from: Standing, to: Standing) {
        self.readers.iter_mut().filter(|reader| reader.standing == from).for_each(|reader| reader.standing = to);
    }
}

/// A first pull that waits until the broker knows where its consumer starts.
#[derive(Debug)]
pub(crate) struct WaitingPull {
    pub(crate) pull: Box<Pull>,
    pub(crate) arrived_at: Moment,
    /// The time from which the consumer gets all messages, unless the other brokers must be asked.
    pub(crate) start_time: Option<Millis>,
    /// Whether the store is looking for the offset.
    pub(crate) is_searching: bool,
}

/// What each connection has asked about its queues, and the first pulls that wait.
#[derive(Debug, Default)]
pub(crate) struct FirstPulls {
    uses: BTreeMap<QueueOnConnection, QueueUse>,
    pub(crate) waiting: BTreeMap<RequestId, WaitingPull>,
    /// When the waiting pulls must next be looked at.
    pub(crate) next_check: Option<Moment>,
}

fn queue_of(pull: &Pull) -> QueueOnConnection {
    (pull.connection, Arc::clone(&pull.topic), pull.queue)
}

impl FirstPulls {
    /// Nobody starts at the end of a retry topic, and the readers of light message queues keep their own positions.
    fn use_of(&mut self, queue: QueueOnConnection, uses_max: usize, now: Moment) -> Option<&mut QueueUse> {
        if topic_name::is_retry(&queue.1) || topic_name::is_lmq(&queue.1) {
            return None;
        }
        let used =
            if self.uses.len() < uses_max { self.uses.entry(queue).or_default() } else { self.uses.get_mut(&queue)? };
        used.last_used = now;
        Some(used)
    }

    /// Notes the response to QUERY_CONSUMER_OFFSET.
    pub(crate) fn on_offset_query(&mut self, queue: QueueOnConnection, group: &str, is_found: bool, now: Moment) {
        let uses_max = if is_found { USES_MAX / 2 } else { USES_MAX };
        let Some(used) = self.use_of(queue, uses_max, now) else { return };
        used.min_asked_at = None;
        used.set_standing(group, if is_found { Standing::Placed } else { Standing::Unplaced });
    }

    pub(crate) fn on_min_offset(&mut self, queue: QueueOnConnection, now: Moment) {
        if let Some(used) = self.use_of(queue, USES_MAX, now) {
            used.min_asked_at = Some(now);
        }
    }

    pub(crate) fn on_max_offset(&mut self, queue: QueueOnConnection, end: QueueOffset, now: Moment) {
        let Some(used) = self.use_of(queue, USES_MAX, now) else { return };
        if used.min_asked_at.take().is_some_and(|asked_at| now.since(asked_at) <= SEEK_MILLIS) {
            used.has_sought = true;
            return used.ends.clear();
        }
        used.change_standings(Standing::Unplaced, Standing::Starting);
        if !used.ends.contains(&end) {
            if used.ends.len() == CONSUMERS_PER_USE_MAX {
                used.ends.remove(0);
            }
            used.ends.push(end);
        }
    }

    /// Notes a pull, and returns its kind if it is a first one. A pull at the fetched end remains one until `place`.
    /// `has_position` tells whether the group has an offset that its consumers use.
    pub(crate) fn on_pull(
        &mut self,
        pull: &Pull,
        now: Moment,
        has_position: impl FnOnce() -> bool,
    ) -> Option<FirstPull> {
        let used = self.use_of(queue_of(pull), USES_MAX / 2, now)?;
        let kind = match used.standing(&pull.group) {
            Some(Standing::Placed) => return None,
            Some(Standing::Unplaced) => None,
            None if has_position() => None,
            _ if used.ends.contains(&pull.from) => Some(FirstPull::AtFetchedEnd),
            None if !used.has_sought => Some(FirstPull::Unexplained),
            _ => None,
        };
        let standing = if kind == Some(FirstPull::AtFetchedEnd) { Standing::Starting } else { Standing::Placed };
        if used.set_standing(&pull.group, standing) { kind } else { None }
    }

    /// Returns whether `offset` is an end that the connection has fetched, and the group has no position yet.
    pub(crate) fn is_fetched_end(&self, queue: &QueueOnConnection, group: &str, offset: QueueOffset) -> bool {
        self.uses
            .get(queue)
            .is_some_and(|used| used.ends.contains(&offset) && used.standing(group) != Some(Standing::Placed))
    }

    /// Notes that the consumer of a pull has its position.
    pub(crate) fn place(&mut self, pull: &Pull) {
        if let Some(used) = self.uses.get_mut(&queue_of(pull)) {
            used.set_standing(&pull.group, Standing::Placed);
        }
    }

    pub(crate) fn hold(&mut self, pull: Box<Pull>, start_time: Option<Millis>, now: Moment) -> Result<(), Error> {
        if self.waiting.len() >= WAITING_MAX {
            return Err(Error::Busy { reason: format!("{WAITING_MAX} pulls wait for their first offset; try again") });
        }
        self.waiting.insert(pull.request_id, WaitingPull { pull, arrived_at: now, start_time, is_searching: false });
        self.next_check = Some(now);
        Ok(())
    }

    /// Returns when a group first asked for any queue of a topic on a connection.
    pub(crate) fn reading_since(&self, connection: ConnectionId, topic: &Arc<str>, group: &str) -> Option<Moment> {
        let queue = |id| (connection, Arc::clone(topic), QueueId(id));
        let readers = self.uses.range(queue(0)..=queue(i32::MAX)).flat_map(|(_, used)| &used.readers);
        readers.filter(|reader| *reader.group == *group).map(|reader| reader.since).min()
    }

    /// Forgets a group's consumer that has shut down. Its process may start another one on the same connection.
    pub(crate) fn on_unregistered(&mut self, connection: ConnectionId, group: &str) {
        for queue in self.queues_of(connection) {
            if let Some(used) = self.uses.get_mut(&queue) {
                used.readers.retain(|reader| *reader.group != *group);
                if used.readers.is_empty() {
                    self.uses.remove(&queue);
                }
            }
        }
    }

    /// Forgets a connection, and returns its waiting pulls.
    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId) -> Vec<RequestId> {
        for queue in self.queues_of(connection) {
            self.uses.remove(&queue);
        }
        self.waiting.extract_if(.., |_, waiting| waiting.pull.connection == connection).map(|(id, _)| id).collect()
    }

    fn queues_of(&self, connection: ConnectionId) -> Vec<QueueOnConnection> {
        let first: QueueOnConnection = (connection, Arc::default(), QueueId(0));
        self.uses.range(first..).map(|(queue, _)| queue).take_while(|queue| queue.0 == connection).cloned().collect()
    }

    pub(crate) fn make_room(&mut self, now: Moment) {
        if self.uses.len() >= USES_MAX {
            self.uses.retain(|_, used| now.since(used.last_used) < UNUSED_MILLIS);
        }
    }
}
