//! Snapshot of a broker's metrics, for /metrics, /brokers and /readyz. It is plain data; the exporter names the
//! Prometheus series.
//!
//! Counters start at 0 when the broker starts. Every list has one entry per label set that Java 5.5.0 exports, so each
//! entry maps to one series. A comment that is only a name in backticks gives the metric or label that the item is
//! exported as.
//!
//! The broker's actor builds the snapshot in chunks (`handlers/metrics.rs`) and serves clients between chunks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use mqcontainer_config::Role;
use mqcontainer_protocol::body::condition::Impairment;
use mqcontainer_protocol::body::disk::{DiskState, SpaceHolder};
use mqcontainer_protocol::body::findings::StoreFindings;
use mqcontainer_protocol::body::heartbeat::{ConsumeType, MessageModel};
use mqcontainer_protocol::delivery_limit::DeliveryLimit;
use mqcontainer_protocol::ids::{BrokerIdentity, Millis};
use mqcontainer_quorum::RaftStatus;
use mqcontainer_store::{ArchiveStatus, Usage, timers};

use super::lag::MeasuredPair;
use crate::tables::offsets::TopicGroup;

pub use super::lag::GroupLag;
pub use super::stats::{
    GroupTotals, MessageKind, MessageRates, PUT_MILLIS_BOUNDS, PutLatency, SIZE_BOUNDS, SizeHistogram,
    TOPIC_GROUP_SERIES_MAX, TOPIC_SERIES_MAX,
};
pub use crate::tables::metadata::creation_latency::{CREATION_MILLIS_BOUNDS, CreationHistogram, CreationKind};

/// The value of the topic and group labels under which counts are summed once the number of series has reached its
/// limit ([`TOPIC_SERIES_MAX`], [`TOPIC_GROUP_SERIES_MAX`]). This keeps the /metrics response from growing with the
/// number of topics. It is not a valid topic name.
pub const OVERFLOW_LABEL: &str = "(others)";

/// All metrics and status values of one broker.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Cluster, name and id.
    pub identity: BrokerIdentity,
    /// The broker's role, such as `SYNC_MASTER` or `SLAVE`.
    pub role: Role,
    /// The address that clients connect to.
    pub address: SocketAddr,
    /// When the snapshot was taken.
    pub taken_at: Millis,
    /// When the broker started, after its store was opened.
    pub started_at: Millis,
    /// `brokerPermission`: 2 write, 4 read, 6 both.
    pub permission: i32,
    /// The store failure that stops the broker from accepting messages, if any.
    pub failure: Option<String>,
    /// Whether the broker currently accepts messages.
    pub accepts_messages: bool,
    /// Whether the broker fulfills its role: a master or leader accepts messages, a DLedger follower knows its leader,
    /// and a slave can serve reads.
    pub fulfills_role: bool,
    /// Why the broker rejects sends, if it does.
    pub send_refusal: Option<String>,
    /// `mqcontainer_disk_level`
    pub disk: DiskState,
    /// `mqcontainer_store_held_bytes`
    pub space_holder: Option<SpaceHolder>,
    /// Number of topics and topic-group pairs without their own series, which are summed under `(others)`.
    pub aggregated_series_count: usize,
    /// Number of topics, including system topics.
    pub topics: usize,
    /// Number of configured consumer groups.
    pub groups: usize,
    /// Messages stored, by topic. As in Java, a message in a retry or dead letter topic is counted if it arrived there
    /// after a delay, but not if it was sent there directly.
    pub incoming: Vec<TopicCounts>,
    /// Messages delivered to consumers and sent back by them.
    pub outgoing: Vec<GroupCounts>,
    /// Transaction counts by topic. `None` stands for [`OVERFLOW_LABEL`].
    pub transactions: Vec<(Option<Arc<str>>, super::transactions::TransactionCounts)>,
    /// Connections of producers.
    pub producers: Vec<ProducerConnections>,
    /// Connections of consumers.
    pub consumers: Vec<ConsumerConnections>,
    /// Lag of online and offline groups. A slave leaves it empty as long as its master exports the lag.
    pub lags: Vec<GroupLag>,
    /// The first [`TOPIC_GROUP_SERIES_MAX`] groups that are paused or have a maximum rate.
    pub group_limits: Vec<(Arc<str>, DeliveryLimit)>,
    /// Positions and sizes of the store.
    pub store: Usage,
    /// The damage and losses of the store.
    pub findings: StoreFindings,
    /// Why this replica of an elected group leads only if no other can.
    pub impairment: Option<Impairment>,
    /// The number of running replicas that have this name and another generation.
    pub rival_replicas: usize,
    /// The state of the archive, if the store has one.
    pub archive: Option<ArchiveStatus>,
    /// Metrics of the timer wheel, if the store has one.
    pub timers: Option<Arc<timers::WheelMetrics>>,
    /// Timer counts by topic.
    pub timers_by_topic: Vec<(Arc<str>, timers::TimerCounts)>,
    /// Number of sends that the store has rejected.
    pub puts_failed: u64,
    /// Number of pulls that found no message.
    pub pulls_missed: u64,
    /// Latency of storing sent messages (Java: put latency).
    pub put_latency: PutLatency,
    /// Latency of creating topics and groups, by kind of request and by whether it succeeded.
    pub creation_latency: Vec<(CreationKind, bool, CreationHistogram)>,
    /// Number of pull and POP long polls that wait for a message or for credit.
    pub held_pulls: usize,
    /// POP metrics; `None` if POP is not in use on this broker.
    pub pop_metrics: Option<PopMetrics>,
    /// Number of responses that wait for a flush or for replication.
    pub durability_waiters: usize,
    /// Number of slaves or followers that are in sync.
    pub replicas_in_sync: usize,
    /// Expected number of slaves or followers.
    pub replicas_expected: usize,
    /// Replication lag in bytes of each slave or follower, including disconnected ones.
    pub replica_lags: BTreeMap<String, i64>,
    /// On a DLedger leader, how far each standby is behind.
    pub standbys: Vec<mqcontainer_protocol::body::standby::StandbyLag>,
    /// Whether this slave is connected to its master; `None` on a master.
    pub is_connected_to_master: Option<bool>,
    /// Whether this slave is the acting master.
    pub is_acting_master: bool,
    /// Raft status, if the broker is a member of a DLedger group.
    pub raft: Option<RaftStatus>,
    /// The configuration in force.
    pub config: Arc<mqcontainer_config::Broker>,
    /// The current message rates.
    pub rates: MessageRates,
    /// The message rates in each 10-second interval of the last ten minutes, oldest first.
    pub rate_history: Vec<MessageRates>,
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
    /// Total size of those messages in bytes.
    pub bytes: u64,
    /// Histogram of message sizes. Each put (a single send or a batch) counts once, with the mean size of its messages.
    pub sizes: SizeHistogram,
}

/// `rocketmq_messages_out_total`, `rocketmq_throughput_out_total`, `mqcontainer_sent_back_messages_total`,
/// `rocketmq_send_to_dlq_messages_total`.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupCounts {
    /// `topic`.
    pub topic: Arc<str>,
    /// `consumer_group`.
    pub group: Arc<str>,
    /// `is_retry`.
    pub is_retry: bool,
    /// `is_system`.
    pub is_system: bool,
    /// The group's counters for this topic, such as those of delivered and sent-back messages.
    pub totals: GroupTotals,
    /// Messages recently delivered per second. It is not tracked for [`OVERFLOW_LABEL`].
    pub delivery_rate: f64,
}

/// `rocketmq_producer_connections`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerConnections {
    /// The client's language code; see `codes::language`.
    pub language: u8,
    /// The client's version, as an ordinal of Java's `MQVersion.Version`.
    pub version: i32,
    /// Number of connections.
    pub connections: usize,
}

/// `rocketmq_consumer_connections`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerConnections {
    /// `consumer_group`.
    pub group: Arc<str>,
    /// `consume_mode`: pull, push or pop.
    pub consume_type: ConsumeType,
    /// Whether the group's members share the messages (clustering) or each receives all of them (broadcasting).
    pub message_model: MessageModel,
    /// `is_system`.
    pub is_system: bool,
    /// The client's language code; see `codes::language`.
    pub language: u8,
    /// The client's version, as an ordinal of Java's `MQVersion.Version`.
    pub version: i32,
    /// Number of connections.
    pub connections: usize,
}

/// The position at which the next chunk of a snapshot starts. The variants are the phases of a snapshot, in order. Each
/// says what remains to be collected in its phase. A position of `None` is the start of the phase.
#[derive(Debug)]
pub(crate) enum SnapshotCursor {
    /// The incoming counts of the topics in `remaining`.
    Topics {
        /// The topics whose counts have not been collected yet.
        remaining: Vec<Arc<str>>,
        /// Whether the topic table has changed since the last snapshot. If not, `NewTopics` is skipped.
        has_table_changed: bool,
    },
    /// The topics that have no counters yet, in name order starting at this name. Their series are created with the
    /// value 0.
    NewTopics(Arc<str>),
    /// The consumption progress (offsets) of the topic-group pairs after this one.
    Offsets(Option<TopicGroup>),
    /// The consumers of the groups after this one.
    Groups(Option<Arc<str>>),
    /// The outgoing counts of the topic-group pairs after this one.
    Outgoing(Option<TopicGroup>),
    /// The timer counts of the topics from this name on. The timer wheel counts by the hash of the topic name, so the
    /// names have to come from the topic table.
    Timers(Arc<str>),
}

/// One chunk of the per-topic and per-group metrics.
#[derive(Debug, Default)]
pub(crate) struct SnapshotChunk {
    pub(crate) incoming: Vec<TopicCounts>,
    pub(crate) outgoing: Vec<GroupCounts>,
    pub(crate) consumers: Vec<ConsumerConnections>,
    pub(crate) progress: Vec<MeasuredPair>,
    /// The topics to look up in the timer wheel's metrics.
    pub(crate) timer_topics: Vec<Arc<str>>,
}

/// Gauges of the POP service at the time of the snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PopMetrics {
    /// Checkpoints with messages in flight.
    pub checkpoints: usize,
    /// Checkpoints whose invisible time has expired and whose messages are not in their retry topics yet.
    pub overdue_checkpoints: usize,
    /// How long the oldest overdue checkpoint has been overdue, in milliseconds.
    pub overdue_millis: u64,
    /// Number of consumer offsets that will be committed once their checkpoints are durable in the log.
    pub uncommitted_offsets: usize,
}
