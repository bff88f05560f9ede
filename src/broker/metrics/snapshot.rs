//! A broker's figures at one moment, for /metrics, /brokers and /readyz. Plain data; names of series are the reader's.
//!
//! Counters run from the broker's start on. Every list has one entry per label set that Java 5.5.0 exports, so a reader
//! turns entries into series one to one.
//!
//! Its owner task gives them piece by piece (`handler.rs`), and serves its clients between two pieces.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::config::Role;
use crate::protocol::body::heartbeat::{ConsumeType, MessageModel};
use crate::protocol::ids::{BrokerIdentity, Millis};
use crate::quorum::RaftStatus;
use crate::store::Usage;
use crate::store::timers;

pub use super::lag::GroupLag;
use super::lag::GroupProgress;
pub use super::stats::{
    GroupTotals, MessageKind, PAIR_SERIES_MAX, PUT_MILLIS_BOUNDS, PutLatency, SIZE_BOUNDS, SizeHistogram,
    TOPIC_SERIES_MAX,
};
pub use crate::broker::metadata::creation_latency::{CREATION_MILLIS_BOUNDS, CreationHistogram, CreationKind};
use crate::broker::offsets::TopicGroup;

/// Topic and group of what has no series of its own, so that the page does not grow with the number of topics
/// ([`TOPIC_SERIES_MAX`], [`PAIR_SERIES_MAX`]). No topic can have this name.
pub const OTHERS: &str = "(others)";

/// Everything the process shows of one broker.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Cluster, name and id.
    pub identity: BrokerIdentity,
    /// `brokerRole`.
    pub role: Role,
    /// Where clients find it.
    pub address: SocketAddr,
    /// When these figures were taken.
    pub taken_at: Millis,
    /// When the broker was started, its store already open.
    pub started_at: Millis,
    /// `brokerPermission`: 2 write, 4 read, 6 both.
    pub permission: i32,
    /// Why it takes no more messages.
    pub failure: Option<String>,
    /// Whether messages are stored here now.
    pub accepts_messages: bool,
    /// Whether it does what it is there for.
    pub is_up: bool,
    /// Topics, and pairs of topic and group, without series of their own.
    pub aggregated_series: usize,
    /// Topics, those of the system included.
    pub topics: usize,
    /// Consumer groups with settings.
    pub groups: usize,
    /// Messages stored; what was sent to retry and dead letter topics is left out as in Java, what was delivered there after a
    /// delay is not.
    pub incoming: Vec<TopicCounts>,
    /// Messages handed out and given back.
    pub outgoing: Vec<GroupCounts>,
    /// Transactions by topic; without a name, of [`OTHERS`].
    pub transactions: Vec<(Option<Arc<str>>, super::transactions::TransactionCounts)>,
    /// Connections of producers.
    pub producers: Vec<ProducerConnections>,
    /// Connections of consumers.
    pub consumers: Vec<ConsumerConnections>,
    /// How far groups are behind, whether they are online or not. Empty at a copy whose original tells it.
    pub lags: Vec<GroupLag>,
    /// Positions and sizes of the store.
    pub store: Usage,
    /// Its timer wheel, if it has one.
    pub timers: Option<Arc<timers::WheelMetrics>>,
    /// The timers of topics.
    pub timers_by_topic: Vec<(Arc<str>, timers::TopicTimers)>,
    /// Sends the store refused.
    pub puts_failed: u64,
    /// Pulls that found nothing.
    pub pulls_missed: u64,
    /// How long puts took.
    pub put_latency: PutLatency,
    /// How long administrators waited for topics and groups: what, whether it succeeded, how long.
    pub creation_latency: Vec<(CreationKind, bool, CreationHistogram)>,
    /// Pulls that wait for a message.
    pub held_pulls: usize,
    /// None where nobody pops.
    pub pops: Option<PopMetrics>,
    /// Answers that wait for a sync or for followers.
    pub flush_waiters: usize,
    /// Followers that keep up.
    pub replicas_in_sync: usize,
    /// Followers that there should be.
    pub replicas_expected: usize,
    /// Each follower, those that are away too, and how many bytes it is behind.
    pub replica_lags: BTreeMap<String, i64>,
    /// Whether the link to the leader stands; none of a master.
    pub is_connected_to_master: Option<bool>,
    /// Whether it acts for its master.
    pub is_acting_master: bool,
    /// What a member of a DLedger group is.
    pub raft: Option<RaftStatus>,
}

/// `rocketmq_messages_in_total`, `rocketmq_throughput_in_total`, `rocketmq_message_size`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicCounts {
    /// `topic`.
    pub topic: Arc<str>,
    /// `message_type`.
    pub kind: MessageKind,
    /// `is_system`.
    pub is_system: bool,
    /// Messages stored.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Mean size of the messages of each put.
    pub sizes: SizeHistogram,
}

/// `rocketmq_messages_out_total`, `rocketmq_throughput_out_total`, `mqcontainer_sent_back_messages_total`,
/// `rocketmq_send_to_dlq_messages_total`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupCounts {
    /// `topic`.
    pub topic: Arc<str>,
    /// `consumer_group`.
    pub group: Arc<str>,
    /// `is_retry`.
    pub is_retry: bool,
    /// `is_system`.
    pub is_system: bool,
    /// The counts.
    pub totals: GroupTotals,
}

/// `rocketmq_producer_connections`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerConnections {
    /// Language number, see `codes::language`.
    pub language: u8,
    /// Version ordinal.
    pub version: i32,
    /// Connections.
    pub connections: usize,
}

/// `rocketmq_consumer_connections`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerConnections {
    /// `consumer_group`.
    pub group: Arc<str>,
    /// `consume_mode`: pull or push.
    pub consume_type: ConsumeType,
    /// Whether members share the messages.
    pub message_model: MessageModel,
    /// `is_system`.
    pub is_system: bool,
    /// Language number.
    pub language: u8,
    /// Version ordinal.
    pub version: i32,
    /// Connections.
    pub connections: usize,
}

/// What is to be looked at next.
#[derive(Debug)]
pub enum SnapshotCursor {
    /// What was stored in these topics.
    Topics(Vec<Arc<str>>),
    /// How far groups have come, behind this one.
    Offsets(Option<TopicGroup>),
    /// Groups with their consumers, behind this one.
    Groups(Option<Arc<str>>),
    /// What became of messages, behind this one.
    Outgoing(Option<TopicGroup>),
}

/// A piece of the figures.
#[derive(Debug, Default)]
pub struct SnapshotChunk {
    pub(crate) incoming: Vec<TopicCounts>,
    pub(crate) outgoing: Vec<GroupCounts>,
    pub(crate) consumers: Vec<ConsumerConnections>,
    pub(crate) progress: Vec<GroupProgress>,
}

/// Of one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PopMetrics {
    /// Checkpoints with messages in flight.
    pub checkpoints: usize,
    /// Those whose time is over and whose messages are not in their retry topics yet.
    pub overdue: usize,
    /// For how many milliseconds the oldest of them is.
    pub overdue_millis: u64,
    /// Offsets that are committed when their checkpoints are safe in the log.
    pub uncommitted: usize,
}
