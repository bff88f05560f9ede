//! The context that all request handlers may read: the time, the configuration, a view of the store and the broker's
//! role.

use std::net::SocketAddr;
use std::sync::Arc;

use mqcontainer_config::{Broker, FlushDiskType, Role};
use mqcontainer_env::MemoryShortage;
use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::disk::{DiskState, DiskThresholds};
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Now, PhysicalOffset};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::raft::MemberId;
use mqcontainer_replication::link::fallback::Fallback;
use mqcontainer_store::{Standing, View};

use crate::basics::error::Error;

/// The context that handlers share during a turn. It lives as long as the broker, and its `time` is updated for each
/// event.
pub struct BrokerContext {
    /// The time of the event being handled. If a function also takes `now: Millis`, that equals `time.wall`.
    pub time: Now,
    /// The current configuration, including runtime changes.
    pub config: Arc<Broker>,
    /// A read-only view of the commit log and consume queues.
    pub view: View,
    /// The cluster name, the broker name, and the broker id of the current role.
    pub identity: BrokerIdentity,
    /// The broker's name in the log, which is the same in every role.
    pub label: String,
    /// The current role, as configured or elected.
    pub role: Role,
    /// The time at which the broker started.
    pub started: Now,
    /// Set while the process is close to its memory limit. The actor updates it before each turn.
    pub memory_shortage: Option<MemoryShortage>,
    /// The second address of the HA port, if the broker offers one.
    pub(crate) ha_fallback: Option<Fallback>,
    /// The encoded properties that the broker adds to the messages that producers send: its region, trace switch and
    /// cluster.
    added_properties: String,
}

impl BrokerContext {
    /// Judges the disks of the commit log and the consume queues by this broker's thresholds.
    pub(crate) fn disk_state(&self) -> DiskState {
        let retention = &self.config.store.retention;
        let thresholds = DiskThresholds {
            filling: retention.disk_max_used_percent,
            nearly_full: retention.clean_forcibly.then_some(retention.disk_clean_forcibly_percent),
            full: retention.disk_warning_percent,
        };
        let usage = self.view.usage();
        let used_ratio = usage.disk_used_ratio.max(usage.queues_disk_used_ratio);
        thresholds.judge(used_ratio, usage.share.standing == Standing::WithinShare)
    }

    /// Creates the context of a starting broker.
    #[must_use]
    pub fn new(config: Arc<Broker>, view: View, time: Now) -> BrokerContext {
        let (role, id) = initial_role(&config);
        let identity = BrokerIdentity { id, ..config.identity.clone() };
        let added_properties = added_properties(&config);
        let label = config.log_label();
        BrokerContext {
            time,
            view,
            identity,
            label,
            role,
            started: time,
            memory_shortage: None,
            ha_fallback: None,
            added_properties,
            config,
        }
    }

    /// Rejects a request that would create a topic, group or light message queue while the process is short of memory.
    /// `creates_entry` returns whether the request would create one, and is called only during a shortage.
    ///
    /// # Errors
    /// [`Error::LowMemory`].
    pub(crate) fn check_memory_for_new_entry(&self, creates_entry: impl FnOnce() -> bool) -> Result<(), Error> {
        match self.memory_shortage.filter(|_| creates_entry()) {
            Some(shortage) => Err(Error::LowMemory(shortage)),
            None => Ok(()),
        }
    }

    /// Returns whether `name` is a light message queue, other than a lite topic, and `enableLmq` is set. Such a queue
    /// needs no entry in the topic table, and can be read before its first message.
    #[must_use]
    pub(crate) fn serves_lmq(&self, name: &str) -> bool {
        self.config.store.lmq && mqcontainer_protocol::lmq::is_non_lite_lmq(name)
    }

    /// Returns whether `name` is a `%LMQ%` group and `enableLmq` is set. Such a group needs no entry in the group
    /// table.
    #[must_use]
    pub(crate) fn serves_lmq_group(&self, name: &str) -> bool {
        self.config.store.lmq && mqcontainer_protocol::lmq::is_lmq_group(name)
    }

    /// Replaces the configuration.
    pub fn reconfigure(&mut self, config: Arc<Broker>) {
        (self.added_properties, self.config) = (added_properties(&config), config);
    }

    /// Returns the properties that the broker adds to the messages that producers send.
    #[must_use]
    pub(crate) fn added_properties(&self) -> &str {
        &self.added_properties
    }

    /// Changes the broker's role and id.
    pub(crate) fn set_role(&mut self, role: Role, id: BrokerId) {
        (self.role, self.identity.id) = (role, id);
    }

    /// Returns whether this broker is a slave. A slave accepts no sends and gets its topics and groups from its master.
    /// DLedger followers and acting masters count as slaves. An acting master forwards due delayed messages to another
    /// master; other slaves do not deliver them.
    #[must_use]
    pub(crate) fn is_slave(&self) -> bool {
        self.role == Role::Slave
    }

    /// Returns whether the broker runs in Controller mode and acknowledges a message before any slave has it.
    #[must_use]
    pub(crate) fn may_acknowledge_alone_under_controller(&self) -> bool {
        self.config.controller_mode.as_ref().is_some_and(|mode| !mode.all_ack) && self.config.replication.in_sync <= 1
    }

    /// Returns the store host recorded in messages: the broker's own address, not the container's.
    #[must_use]
    pub fn store_host(&self) -> SocketAddr {
        // `addresses.client` is the IP address at which clients reach this broker.
        SocketAddr::new(self.config.addresses.client, self.config.ports.main)
    }

    /// Returns the configured `flushDiskType`.
    #[must_use]
    pub fn flush_disk_type(&self) -> FlushDiskType {
        self.config.store.flush.disk
    }

    /// Returns whether a send is acknowledged only after its message is flushed to disk.
    #[must_use]
    pub(crate) fn waits_for_flush(&self) -> bool {
        self.flush_disk_type() == FlushDiskType::Sync
    }

    /// Returns the offset up to which the commit log counts as durable: the flushed offset with SYNC_FLUSH, otherwise
    /// the end of the log.
    #[must_use]
    pub(crate) fn durable_offset(&self) -> PhysicalOffset {
        if self.waits_for_flush() { self.view.flushed() } else { self.view.log_range().1 }
    }

    /// Returns the configured `syncFlushTimeout`.
    #[must_use]
    pub(crate) fn sync_flush_timeout_millis(&self) -> i64 {
        i64::try_from(self.config.store.flush.sync_timeout.as_millis()).unwrap_or(i64::MAX)
    }
}

fn added_properties(config: &Broker) -> String {
    let mut text = String::new();
    properties::append(&mut text, key::MSG_REGION, &config.requests.region_id);
    properties::append(&mut text, key::TRACE_SWITCH, if config.requests.trace_on { "true" } else { "false" });
    properties::append(&mut text, key::CLUSTER, &config.identity.cluster);
    text
}

/// Returns the role and id with which a broker starts. A DLedger member starts as a follower, and a broker in
/// Controller mode as a slave.
#[must_use]
pub(crate) fn initial_role(config: &Broker) -> (Role, BrokerId) {
    match &config.dledger {
        // In Controller mode, a negative id may be configured to distinguish the replicas within a container. Such an
        // id must never reach peers, so it is replaced with 0.
        None => (config.role, config.identity.id.max(BrokerId::MASTER)),
        Some(dledger) => (Role::Slave, follower_id(MemberId(dledger.me))),
    }
}

/// Returns the broker id of a DLedger member while it is a follower (Java: `DLedgerRoleChangeHandler`).
#[must_use]
pub fn follower_id(member: MemberId) -> BrokerId {
    BrokerId(i64::from(member.0) + 1)
}

/// Returns the `MessageQueue` that identifies a queue of this broker in response bodies.
pub(crate) fn message_queue(context: &BrokerContext, topic: &str, queue: i32) -> MessageQueue {
    MessageQueue { broker_name: context.identity.name.clone(), queue_id: queue, topic: topic.to_owned() }
}
