//! A broker's replication tasks. They fetch the commit log and metadata from its upstream (the master or leader that it
//! replicates from), and serve its commit log to followers (slaves or other DLedger members).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::{Broker, Role};
use mqcontainer_env::mailbox::Sender;
use mqcontainer_env::{Env, TaskKind};
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_replication::LinkEvent;
use mqcontainer_replication::follower_task::{FollowerTask, LeaderEndpoint};
use mqcontainer_replication::history::LogReader;
use mqcontainer_replication::leader_task::{LeaderTask, Sessions};
use mqcontainer_replication::link::fallback::Fallback;
use mqcontainer_replication::link::local::LocalLink;
use mqcontainer_replication::link::security::{LinkKind, LinkSecurity};
use mqcontainer_replication::link::tcp::Listener;
use mqcontainer_replication::sender::LinkOptions;
use mqcontainer_store::View;
use tokio::sync::watch;

use super::actor::ActorResources;
use super::ha_fallback;
use super::master_offset_poller::MasterOffsetPoller;
use super::slave_sync::SlaveSyncTask;
use crate::basics::context::initial_role;
use crate::features::ha::member_group::OnlineStatus;
use crate::features::ha::upstream::MasterAddresses;
use crate::runtime::access::UserService;

/// Spawns the replication tasks.
pub(super) struct ReplicationTaskSpawner<'a> {
    pub(super) config: &'a Broker,
    pub(super) resources: &'a ActorResources,
    /// An environment whose tasks end with the broker.
    pub(super) env: &'a Env,
    /// The channel for link events to the actor.
    pub(super) link_events: Sender<LinkEvent>,
    pub(super) security: LinkSecurity,
    pub(super) fallback: Option<Fallback>,
}

impl ReplicationTaskSpawner<'_> {
    /// Spawns the tasks that replicate the commit log and the metadata. Returns the link on which brokers of this
    /// process replicate from this one.
    pub(super) fn spawn_all(self, view: View, users: &UserService, listener: Listener) -> LocalLink {
        // Every broker in DLedger or Controller mode starts as a slave.
        if self.starts_as_slave() {
            self.spawn_metadata_sync(users);
        }
        let reader = LogReader { view, io_share: self.resources.io_share.clone() };
        self.spawn_log_follower(reader.clone(), &listener);
        self.spawn_log_server(reader, listener)
    }

    fn starts_as_slave(&self) -> bool {
        let (role, _) = initial_role(self.config);
        role == Role::Slave
    }

    fn initial_id(&self) -> BrokerId {
        let (_, id) = initial_role(self.config);
        id
    }

    fn spawn(&self, kind: TaskKind, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.env.tasks.spawn(kind, &self.resources.broker_label, task));
    }

    /// Spawns the tasks that fetch the current master's metadata and poll its max commit log offset. DLedger members
    /// get that offset from their leader instead.
    fn spawn_metadata_sync(&self, users: &UserService) {
        let resources = self.resources;
        let sync_task = SlaveSyncTask::new(self.config, self.initial_id(), resources, users.users_synced_with());
        self.spawn(TaskKind::SlaveMetadataSync, sync_task.run());
        if self.config.dledger.is_none() {
            let master = (resources.peers.client.clone(), resources.replication.upstream.subscribe());
            let poller = MasterOffsetPoller::new(
                self.config,
                master,
                resources.task_result_sender.clone(),
                resources.replication.log_state.subscribe(),
            );
            self.spawn(TaskKind::SlaveMetadataSync, poller.run());
        }
    }

    /// Spawns the task that replicates the commit log. With elections, the task copies from the leader. Otherwise a
    /// slave copies from its master, and a master that must catch up before it goes online (pre-online) copies from a
    /// replica that is ahead.
    fn spawn_log_follower(&self, reader: LogReader, listener: &Listener) {
        let replication = &self.resources.replication;
        let is_pre_online = *self.resources.status.online.borrow() != OnlineStatus::Online;
        if self.config.uses_elections() {
            let follower = self.new_follower(reader, replication.leader.subscribe(), LeaderEndpoint::clone);
            self.spawn(TaskKind::Replication, follower.run());
        } else if self.starts_as_slave() || is_pre_online {
            let follower =
                self.new_follower(reader, replication.upstream.subscribe(), MasterAddresses::replication_endpoint);
            self.spawn(TaskKind::Replication, FollowerTask { source: bound_address(listener), ..follower }.run());
        }
    }

    /// Creates the task that replicates the commit log. `leader_endpoint_of` extracts the address from `source`.
    fn new_follower<T>(
        &self,
        reader: LogReader,
        source: watch::Receiver<T>,
        leader_endpoint_of: fn(&T) -> LeaderEndpoint,
    ) -> FollowerTask<T> {
        FollowerTask {
            broker_label: Arc::clone(&self.resources.broker_label),
            env: self.env.clone(),
            log_state: self.resources.replication.log_state.subscribe(),
            link_events: self.link_events.clone(),
            reader,
            leader_source: source,
            leader_endpoint_of,
            options: link_options(self.config),
            id: self.initial_id(),
            security: self.security.clone(),
            link_kind: if self.config.dledger.is_some() { LinkKind::DledgerReplication } else { LinkKind::Replication },
            source: None,
            fallback_query: self.config.dledger.is_none().then(|| {
                ha_fallback::query(self.resources.peers.client.clone(), self.resources.replication.upstream.subscribe())
            }),
        }
    }

    /// Spawns the task that serves the commit log to followers, and returns the link for followers in this process.
    fn spawn_log_server(&self, reader: LogReader, listener: Listener) -> LocalLink {
        let (local_link, local_connections) = LocalLink::new();
        let leader_task = Arc::new(LeaderTask {
            broker_label: Arc::clone(&self.resources.broker_label),
            env: self.env.clone(),
            reader,
            log_state: self.resources.replication.log_state.subscribe(),
            link_events: self.link_events.clone(),
            options: link_options(self.config),
            request_address: SocketAddr::new(self.config.addresses.client, self.config.ports.main),
            security: self.security.clone(),
            fallback: self.fallback,
            sessions: Sessions::default(),
        });
        self.spawn(TaskKind::Replication, leader_task.run(listener, local_connections));
        local_link
    }
}

/// Returns the address to which the broker's ports are bound, unless they listen on all addresses.
fn bound_address(listener: &Listener) -> Option<IpAddr> {
    let Listener::Port(port) = listener else { return None };
    Some(port.local_addr().ok()?.ip()).filter(|ip| !ip.is_unspecified())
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
