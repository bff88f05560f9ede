//! Lists of a broker's topics and clients, for the status page. The metrics snapshot cannot provide them, because it
//! names only a limited number of topics and no clients.
//!
//! The actor (the task that owns the broker's state, `Core`) copies a chunk at a time and serves requests in between,
//! so a list is not an atomic snapshot.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::Env;
use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::headers::operations::PendingWorkFields;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_remoting::ConnectionId;

use super::handle::{Control, Handle};
use crate::engine::core::Core;
use crate::handlers::metrics::{CHUNK_SIZE_MAX, MESSAGE_TYPE_ATTRIBUTE};
use crate::runtime::metrics_collector::STALLED_AFTER;
use crate::tables::clients::registry::{ClientsByConnection, Member};

/// How long a broker may take to provide one chunk before its list is abandoned.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);

/// One topic on one broker.
pub struct TopicEntry {
    /// The full topic name, including any prefix such as `%RETRY%`.
    pub name: Arc<str>,
    /// The queue counts, permissions and attributes at the time of the listing.
    pub config: Arc<TopicConfig>,
    /// Whether the broker classifies the topic as one of its system topics.
    pub is_system: bool,
    /// The number of messages that the topic's queues currently hold.
    pub retained_messages: i64,
    /// The recent put rate, or 0 if the topic has no statistics.
    pub messages_per_second: f64,
    /// The recent put throughput, or 0 if the topic has no statistics.
    pub bytes_per_second: f64,
    /// The counts of accepted messages that no consumer can see at the moment.
    pub pending: PendingWorkFields,
}

impl TopicEntry {
    /// Returns the declared message type, such as `FIFO`.
    pub fn message_type(&self) -> Option<&str> {
        self.config.attributes.get(MESSAGE_TYPE_ATTRIBUTE).map(String::as_str)
    }
}

/// Whether a client is in a group as a producer or as a consumer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ClientRole {
    /// The client has registered in a producer group.
    Producer,
    /// The client has registered in a consumer group.
    Consumer,
}

/// One connection's membership in one group.
pub struct Membership {
    /// The name of the producer or consumer group.
    pub group: Arc<str>,
    pub(crate) connection: ConnectionId,
    /// What the broker has recorded about the client on this connection.
    pub member: Member,
}

impl Handle {
    /// Passes every topic to `visit`. Returns `None` if the broker stalled or stopped before the end of the list.
    pub async fn list_topics(&self, env: &Env, mut visit: impl FnMut(TopicEntry)) -> Option<()> {
        let names_and_view =
            |core: &Core| (core.metadata.topics.names().cloned().collect::<Vec<_>>(), core.context.view.clone());
        let (mut names, view) = self.inspect(env, names_and_view).await?;
        while !names.is_empty() {
            let chunk = names.split_off(names.len().saturating_sub(CHUNK_SIZE_MAX));
            for mut topic in self.inspect(env, move |core| topic_entries(core, chunk)).await? {
                // A topic may have many queues, so their offsets are read in the caller's task and not in the actor.
                let queues = 0..topic.config.read_queue_nums.max(topic.config.write_queue_nums);
                let ranges = queues.map(|queue| view.queue_range(&topic.name, QueueId(queue)));
                topic.retained_messages = ranges.map(|range| range.max - range.min).sum();
                visit(topic);
            }
        }
        Some(())
    }

    /// Passes every group membership with this role to `visit`. Returns `None` if the broker stalled or stopped before
    /// the end of the list.
    pub async fn list_clients(&self, env: &Env, role: ClientRole, mut visit: impl FnMut(Membership)) -> Option<()> {
        let mut start: (Arc<str>, ConnectionId) = ("".into(), ConnectionId(0));
        loop {
            let read_chunk = move |core: &Core| match role {
                ClientRole::Producer => membership_chunk(core.clients.producers.members_from(&start.0), &start),
                ClientRole::Consumer => membership_chunk(core.clients.consumers.members_from(&start.0), &start),
            };
            let mut chunk = self.inspect(env, read_chunk).await?;
            let next = if chunk.len() > CHUNK_SIZE_MAX { chunk.pop() } else { None };
            chunk.into_iter().for_each(&mut visit);
            let Some(next) = next else { return Some(()) };
            start = (next.group, next.connection);
        }
    }

    /// Returns the pending work of a master. Returns `None` for a slave, or if the broker has stalled or stopped.
    pub async fn pending_work(&self, env: &Env) -> Option<PendingWorkFields> {
        self.inspect(env, |core| (!core.context.is_slave()).then(|| core.pending_work().count(None))).await?
    }

    /// Runs `read` in the actor. Returns `None` if the broker is stalled, is too slow or has stopped.
    async fn inspect<T: Send + 'static>(&self, env: &Env, read: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
        if self.stage_metrics().time_since_last_turn(env.clock.monotonic()) >= STALLED_AFTER {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let result = async {
            self.send_control(Control::Inspect(Box::new(move |core| drop(sender.send(read(core)))))).await?;
            receiver.await.ok()
        };
        tokio::time::timeout(CHUNK_TIMEOUT, result).await.ok()?
    }
}

/// Returns the entries of those topics that still exist, without their message counts.
fn topic_entries(core: &Core, names: Vec<Arc<str>>) -> Vec<TopicEntry> {
    let entry = |name: Arc<str>| {
        let (_, config) = core.metadata.topics.get(&name)?;
        let rates = core.stats.topic(&name).map(|stats| stats.recent_rates(core.context.time.steady));
        let (messages_per_second, bytes_per_second) = rates.unwrap_or_default();
        Some(TopicEntry {
            config: Arc::clone(config),
            is_system: core.metadata.is_system_topic(&name),
            pending: core.pending_work().count(Some(&name)),
            name,
            retained_messages: 0,
            messages_per_second,
            bytes_per_second,
        })
    };
    names.into_iter().filter_map(entry).collect()
}

/// Returns one chunk of memberships, starting at the given group and connection, plus one extra membership if more
/// remain. The caller uses the extra membership as the start of the next chunk.
fn membership_chunk<'a>(
    groups: impl Iterator<Item = (&'a str, &'a ClientsByConnection)>,
    (first_group, first_connection): &(Arc<str>, ConnectionId),
) -> Vec<Membership> {
    let group_memberships = |(group, members): (&'a str, &'a ClientsByConnection)| {
        let first = if group == &**first_group { *first_connection } else { ConnectionId(0) };
        let group: Arc<str> = group.into();
        members.range(first..).map(move |(connection, member)| Membership {
            group: Arc::clone(&group),
            connection: *connection,
            member: member.clone(),
        })
    };
    groups.flat_map(group_memberships).take(CHUNK_SIZE_MAX + 1).collect()
}
