//! A broker's replication tasks. They fetch the commit log and metadata from its upstream (the master or leader that it
//! replicates from), and serve its commit log to followers (slaves or other DLedger members).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::actor::TaskResult;
use crate::broker::ha::replication::catch_up::MasterOffsetPoller;
use crate::broker::ha::slave_sync::SlaveSyncTask;
use crate::broker::ha::upstream::MasterAddresses;
use crate::config::{Broker, Role};
use crate::env::mailbox::Sender;
use crate::env::{Env, PoolShare, TaskKind};
use crate::protocol::ids::BrokerId;
use crate::remoting::Client;
use crate::replication::LinkEvent;
use crate::replication::follower_task::{FollowerTask, LeaderEndpoint};
use crate::replication::leader_task::LeaderTask;
use crate::replication::link::local::LocalLink;
use crate::replication::link::security::{LinkKind, LinkSecurity};
use crate::replication::link::tcp::Listener;
use crate::replication::sender::{LinkOptions, LogState};
use crate::store::View;

/// Spawns the replication tasks.
pub(crate) struct ReplicationTaskSpawner<'a> {
    pub(crate) config: &'a Broker,
    /// The broker's initial role and id.
    pub(crate) role_and_id: (Role, BrokerId),
    /// The broker's name, which identifies it in logs and task accounting.
    pub(crate) broker_label: &'a Arc<str>,
    /// An environment whose tasks end with the broker.
    pub(crate) env: &'a Env,
    /// The log state that the actor publishes.
    pub(crate) log_state: watch::Receiver<LogState>,
    /// The channel for link events to the actor.
    pub(crate) link_events: Sender<LinkEvent>,
    pub(crate) security: LinkSecurity,
}

impl ReplicationTaskSpawner<'_> {
    fn starts_as_slave(&self) -> bool {
        let (role, _) = &self.role_and_id;
        *role == Role::Slave
    }

    fn initial_id(&self) -> BrokerId {
        let (_, id) = &self.role_and_id;
        *id
    }

    /// Spawns the task that syncs metadata from the current master, if the broker starts as a slave. Every broker in
    /// DLedger or Controller mode starts as one. In Controller mode, `users_synced_with` names the master from which
    /// this slave has already copied the ACL users.
    pub(super) fn spawn_slave_sync(
        &self,
        client: Client,
        upstream: watch::Receiver<MasterAddresses>,
        (is_acting_master, users_synced_with): (watch::Receiver<bool>, Option<watch::Receiver<Option<String>>>),
        task_result_sender: Sender<TaskResult>,
    ) {
        if self.starts_as_slave() {
            let clock = Arc::clone(&self.env.clock);
            // This task copies metadata only. The commit log has its own follower task.
            let sync_task = SlaveSyncTask::new(
                (self.config, self.initial_id()),
                (client, upstream, self.log_state.clone()),
                (is_acting_master, task_result_sender),
                users_synced_with,
                (clock, self.env.tasks.compute_pool().clone()),
            );
            drop(self.env.tasks.spawn(TaskKind::SlaveMetadataSync, self.broker_label, sync_task.run()));
        }
    }

    /// Spawns the task that polls the master's max commit log offset, if the broker starts as a slave. DLedger members
    /// get that offset from their leader instead.
    pub(super) fn spawn_master_poller(
        &self,
        client: Client,
        upstream: watch::Receiver<MasterAddresses>,
        task_result_sender: Sender<TaskResult>,
    ) {
        if self.starts_as_slave() && self.config.dledger.is_none() {
            let poller = MasterOffsetPoller::new(self.config, (client, upstream), task_result_sender);
            drop(self.env.tasks.spawn(TaskKind::SlaveMetadataSync, self.broker_label, poller.run()));
        }
    }

    /// Spawns the task that replicates the commit log. With elections, the task copies from the leader. Otherwise a
    /// slave copies from its master, and a master that must catch up before it goes online (pre-online) copies from a
    /// replica that is ahead.
    pub(crate) fn spawn_log_follower(
        &self,
        leader: watch::Receiver<LeaderEndpoint>,
        upstream: watch::Receiver<MasterAddresses>,
        is_pre_online: bool,
    ) {
        if self.config.uses_elections() {
            let follower_task = self.new_follower(leader, LeaderEndpoint::clone);
            drop(self.env.tasks.spawn(TaskKind::Replication, self.broker_label, follower_task.run()));
        } else if self.starts_as_slave() || is_pre_online {
            let follower_task = self.new_follower(upstream, MasterAddresses::replication_endpoint);
            drop(self.env.tasks.spawn(TaskKind::Replication, self.broker_label, follower_task.run()));
        }
    }

    /// Creates the task that replicates the commit log. `leader_endpoint_of` extracts the address from `source`.
    fn new_follower<T>(
        &self,
        source: watch::Receiver<T>,
        leader_endpoint_of: fn(&T) -> LeaderEndpoint,
    ) -> FollowerTask<T> {
        FollowerTask {
            broker_label: Arc::clone(self.broker_label),
            env: self.env.clone(),
            log_state: self.log_state.clone(),
            link_events: self.link_events.clone(),
            leader_source: source,
            leader_endpoint_of,
            options: link_options(self.config),
            id: self.initial_id(),
            security: self.security.clone(),
            link_kind: if self.config.dledger.is_some() { LinkKind::DledgerReplication } else { LinkKind::Replication },
        }
    }

    /// Spawns the task that serves the commit log to followers, and returns the link for followers in this process.
    /// `log` is the store's view and the broker's share of the I/O pool.
    pub(super) fn spawn_log_server(self, log: (View, PoolShare), listener: Listener) -> LocalLink {
        // Followers in this process connect through `local_link`, and their connections arrive in `local_connections`.
        let (local_link, local_connections) = LocalLink::new();
        let request_address = SocketAddr::new(self.config.addresses.client, self.config.ports.main);
        let options = (link_options(self.config), request_address);
        let leader_task = LeaderTask::new(
            Arc::clone(self.broker_label),
            self.env.clone(),
            log,
            self.log_state,
            self.link_events,
            options,
            self.security,
        );
        drop(self.env.tasks.spawn(
            TaskKind::Replication,
            self.broker_label,
            leader_task.run(listener, local_connections),
        ));
        local_link
    }
}

/// Derives the options of replication links from a broker's configuration.
#[must_use]
pub fn link_options(config: &Broker) -> LinkOptions {
    let options = &config.replication;
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    LinkOptions {
        heartbeat_millis: millis(options.heartbeat),
        // As in Java, `haHousekeepingInterval` is the time after which a silent link is closed.
        idle_timeout_millis: millis(options.housekeeping),
        batch_bytes: options.batch_bytes,
        bytes_per_second_max: options.flow_limit,
        request_port: config.ports.main,
    }
}
