//! What every part may look at while the broker handles something: the time, the settings, the log, and what the broker is now.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::broker::ha::member_group::follower_id;
use crate::config::{Broker, FlushDiskType, Role};
use crate::protocol::ids::{BrokerId, BrokerIdentity, Now, PhysicalOffset};
use crate::protocol::properties::{self, key};
use crate::protocol::raft::MemberId;
use crate::store::View;

/// The surroundings of a decision.
pub struct Turn {
    /// The time of what is being handled. `now` beside it is its wall clock.
    pub time: Now,
    /// What is configured, with all that was changed at run time.
    pub config: Arc<Broker>,
    /// The log and its queues.
    pub view: View,
    /// Cluster and name, and the id of its present role.
    pub identity: BrokerIdentity,
    /// What it is now: the configuration, or its DLedger group, decides that.
    pub role: Role,
    /// When it began.
    pub started: Now,
    broker_properties: String,
}

impl Turn {
    /// Of a broker that begins.
    #[must_use]
    pub fn new(config: Arc<Broker>, view: View, time: Now) -> Turn {
        let (role, id) = initial_role(&config);
        let identity = BrokerIdentity { id, ..config.identity.clone() };
        Turn { time, view, identity, role, started: time, broker_properties: broker_properties(&config), config }
    }

    /// Another configuration is in force.
    pub fn reconfigure(&mut self, config: Arc<Broker>) {
        (self.broker_properties, self.config) = (broker_properties(&config), config);
    }

    /// What the broker adds to the properties of every message.
    #[must_use]
    pub fn broker_properties(&self) -> &str {
        &self.broker_properties
    }

    /// It is something else from now on.
    pub fn set_role(&mut self, role: Role, id: BrokerId) {
        (self.role, self.identity.id) = (role, id);
    }

    /// Whether this broker copies another one: it takes no messages, delivers none that are delayed, and its topics and groups are its
    /// master's.
    #[must_use]
    pub fn is_slave(&self) -> bool {
        self.role == Role::Slave
    }

    /// Where messages say they are stored: the broker's own address, not the container's.
    #[must_use]
    pub fn store_host(&self) -> SocketAddr {
        SocketAddr::new(self.config.addresses.client, self.config.ports.main)
    }

    /// `flushDiskType`.
    #[must_use]
    pub fn flush_disk_type(&self) -> FlushDiskType {
        self.config.store.flush.disk
    }

    /// Whether producers are answered when their message is on disk.
    #[must_use]
    pub fn waits_for_flush(&self) -> bool {
        self.flush_disk_type() == FlushDiskType::Sync
    }

    /// Up to where the log is as safe as the flush mode promises.
    #[must_use]
    pub fn durable_offset(&self) -> PhysicalOffset {
        if self.waits_for_flush() { self.view.flushed() } else { self.view.log_range().1 }
    }

    /// `syncFlushTimeout`.
    #[must_use]
    pub fn sync_flush_timeout_millis(&self) -> i64 {
        i64::try_from(self.config.store.flush.sync_timeout.as_millis()).unwrap_or(i64::MAX)
    }
}

fn broker_properties(config: &Broker) -> String {
    let mut text = String::new();
    properties::append(&mut text, key::MSG_REGION, &config.requests.region_id);
    properties::append(&mut text, key::TRACE_SWITCH, if config.requests.trace_on { "true" } else { "false" });
    properties::append(&mut text, key::CLUSTER, &config.identity.cluster);
    text
}

/// As what a broker begins: a member of a DLedger group as a follower.
#[must_use]
pub fn initial_role(config: &Broker) -> (Role, BrokerId) {
    match &config.dledger {
        None => (config.role, config.identity.id),
        Some(dledger) => (Role::Slave, follower_id(MemberId(dledger.me))),
    }
}
