//! Synchronizes ACL users according to the broker's role. A slave replicates its master's users, and a new master first
//! collects the users of its replicas.
//!
//! A new master's users may be outdated: a Raft election compares only commit logs, and a restarted master has missed
//! the changes made on its slaves. It could then allow access that was revoked, so it delays its clients' requests
//! until enough replicas have reported their users. This phase is called collecting.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_auth::{ACCESS_KEY_FIELD, AccessTableOwner};
use mqcontainer_config::Role;
use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::raft::MemberId;
use mqcontainer_remoting::Request;
use mqcontainer_replication::progress::FollowerIdentity;
use tokio::sync::watch;

use super::UserService;
use super::slave::UserSyncState;
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::access::replicas::{HaMode, ReplicaGroupView, Replicas};
use crate::features::ha::HaState;
use crate::runtime::handle::Control;
use crate::{MasterAddresses, Members, RaftStatus, ReplicaRole, ReplicaStatus, follower_id};

/// How long a new master waits for its replicas. After that, it assumes that they are down or do not replicate users. A
/// DLedger leader keeps waiting until a majority of its group has been connected long enough to report their users.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a failed write of the file of users and policies is retried.
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The watch channels from which the broker's current role is derived.
#[derive(Clone)]
pub(crate) struct RoleSources {
    /// Set only in DLedger mode.
    pub(crate) raft_status: watch::Receiver<Option<RaftStatus>>,
    /// Set only in Controller mode.
    pub(crate) controller_mode_status: watch::Receiver<Option<ReplicaStatus>>,
    /// The address of the broker that this one replicates from.
    pub(crate) upstream: watch::Receiver<MasterAddresses>,
    /// The live brokers of the group, as the NameServers report them.
    pub(crate) members: watch::Receiver<Option<Members>>,
    /// Whether the broker replicates a master's commit log.
    pub(crate) is_following: watch::Receiver<bool>,
}

impl RoleSources {
    /// Waits for a change of any channel except `is_following`, which does not affect the role. Returns false when the
    /// broker's actor has ended.
    async fn changed(&mut self) -> bool {
        tokio::select! {
            result = self.raft_status.changed() => result.is_ok(),
            Ok(()) = self.controller_mode_status.changed() => true,
            Ok(()) = self.upstream.changed() => true,
            Ok(()) = self.members.changed() => true,
        }
    }
}

/// The broker's role in the replication of users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum SyncRole {
    #[default]
    Starting,
    /// `term` is the Raft term or master epoch, and 0 for a configured master.
    Master {
        term: i64,
    },
    /// `master_address` is the address of the master or acting master.
    Slave {
        id: BrokerId,
        master_address: Option<String>,
    },
    Stopped,
}

/// The state that lasts as long as one [`SyncRole`].
#[derive(Default)]
pub(super) struct RoleSession {
    /// The session's random id. Two revisions (values of the user table's change counter) are comparable only if they
    /// come from the same session.
    pub(super) id: i64,
    /// The role that the broker has during this session.
    pub(super) role: SyncRole,
    /// On a master, whether it has finished collecting the users of its replicas.
    pub(super) has_collected_users: bool,
    /// On a slave, the state of its replication of users.
    pub(super) sync_state: UserSyncState,
    /// On a master, which revision of the user table each replica has saved.
    pub(super) replicas: Replicas,
}

impl UserService {
    /// Runs until the broker's actor has ended.
    pub(super) async fn run(self: Arc<UserService>) {
        tokio::select! {
            () = self.run_sessions() => {}
            () = self.retry_failed_writes() => {}
            () = self.expire_old_passwords() => {}
            () = self.env.tasks.cancelled() => {}
        }
        self.session.send_replace(RoleSession { role: SyncRole::Stopped, ..RoleSession::default() });
        self.storage.close().await;
    }

    async fn retry_failed_writes(&self) {
        let mut snapshots = self.storage.subscribe();
        loop {
            while self.storage.ensure_saved().await.is_err() {
                tokio::time::sleep(SAVE_RETRY_INTERVAL).await;
            }
            if snapshots.changed().await.is_err() {
                return;
            }
        }
    }

    /// Starts a new session whenever the broker's role changes, and does the work of that role.
    async fn run_sessions(&self) {
        let mut sources = self.role_sources.clone();
        loop {
            let role = self.current_role();
            let id = self.env.entropy.next_u64().cast_signed();
            self.session.send_replace(RoleSession { id, role: role.clone(), ..RoleSession::default() });
            let work = async {
                match &role {
                    SyncRole::Master { term } => self.collect_users(*term).await,
                    SyncRole::Slave { id, master_address } => self.replicate(*id, master_address.as_deref()).await,
                    SyncRole::Starting | SyncRole::Stopped => {}
                }
                std::future::pending::<()>().await;
            };
            let mut work = std::pin::pin!(work);
            while self.current_role() == role {
                tokio::select! {
                    is_running = sources.changed() => if !is_running { return },
                    () = &mut work => {}
                }
            }
        }
    }

    fn current_role(&self) -> SyncRole {
        if let Some(term) = self.leading_term() {
            return SyncRole::Master { term };
        }
        let mut master_address = self.role_sources.upstream.borrow().address.clone();
        let mut id = self.config.identity.id.max(BrokerId::MASTER);
        if let Some(dledger) = &self.config.dledger {
            let own_member_id = MemberId(dledger.me);
            id = follower_id(own_member_id);
        } else if let Some(status) = &*self.role_sources.controller_mode_status.borrow() {
            id = status.id.unwrap_or(id);
        } else if let Some(Members(members)) = &*self.role_sources.members.borrow()
            && let Some((smallest_id, acting_master)) = members.first_key_value()
            && (BrokerId(1)..id).contains(smallest_id)
        {
            // The master (id 0) is down, so the live slave with the smallest id is the acting master.
            master_address = Some(acting_master.clone());
        }
        SyncRole::Slave {
            id,
            master_address: master_address.filter(|address| *address != self.config.client_endpoint()),
        }
    }

    /// Returns the term in which this broker is the master, or `None` if it is not the master. `raft_status` shows a
    /// new leader before that leader accepts messages, so even its first sends wait until the users are collected.
    fn leading_term(&self) -> Option<i64> {
        if self.config.dledger.is_some() {
            let status = (*self.role_sources.raft_status.borrow())?;
            (status.role == mqcontainer_raft::Role::Leader).then_some(status.term.0.into())
        } else if self.config.controller_mode.is_some() {
            let status = self.role_sources.controller_mode_status.borrow();
            let status = status.as_ref()?;
            // `Fenced` is a master that currently rejects sends, for example because its lease has expired.
            matches!(status.role, ReplicaRole::Master | ReplicaRole::Fenced).then_some(status.epoch.0.into())
        } else {
            (self.config.role != Role::Slave).then_some(0)
        }
    }

    /// Waits until enough replicas have reported their users to this new master, or until it gives up on them (see
    /// `COLLECT_TIMEOUT`). Then ends the collecting phase.
    async fn collect_users(&self, term: i64) {
        let mut sessions = self.session.subscribe();
        while self.context.credentials.is_some()
            && let Ok(view) = self.group_view().await
        {
            let reported =
                sessions.wait_for(|session| session.replicas.enough_have_reported(&view, self.storage.started_empty));
            if tokio::time::timeout(COLLECT_TIMEOUT, reported).await.is_ok() {
                break;
            }
            if self.group_view().await.is_ok_and(|view| view.may_give_up_on_reports()) {
                if !self.storage.snapshot().table.is_empty() {
                    tracing::warn!(broker = %self.broker_label, "too few replicas have reported their users; this master uses its own and merges theirs when they connect");
                }
                break;
            }
        }
        self.complete_generation.store(self.context.table.generation(), Ordering::Release);
        self.users_complete_in_term.store(term, Ordering::Release);
        self.session.send_modify(|session| session.has_collected_users = true);
    }

    pub(super) async fn group_view(&self) -> Result<ReplicaGroupView, Error> {
        let (sender, view) = oneshot::channel();
        self.actor.send(Control::GroupView(sender)).await.map_err(|_| stopping_error())?;
        view.await.map_err(|_| stopping_error())
    }

    /// Returns whether the request must wait because it was authenticated against a user table that may be outdated.
    pub(crate) fn must_delay(&self, command: &Command) -> bool {
        self.needs_complete_users(command) && self.is_collecting()
    }

    /// Returns false for requests from other brokers, which the master must serve in order to come online.
    fn needs_complete_users(&self, command: &Command) -> bool {
        let Some(own_credentials) = self.context.credentials.as_ref().filter(|_| self.config.access.authenticates)
        else {
            return false;
        };
        let is_broker_key = |key: &str| {
            self.context.container_credentials.iter().chain([own_credentials]).any(|known| known.access_key == key)
        };
        // Delayed requests may be reordered, so a relay waits before it sends any.
        command.code != own::SYNC_USERS
            && command
                .ext
                .get(ACCESS_KEY_FIELD)
                .is_some_and(|key| !is_broker_key(key) || command.code == own::OPEN_RELAY)
    }

    pub(super) fn is_collecting(&self) -> bool {
        self.leading_term().is_some_and(|term| term != self.users_complete_in_term.load(Ordering::Acquire))
    }

    /// Refuses a request that was authenticated against users that may lack a revocation, so that the client's retry is
    /// checked against the new ones. Call this just before the request is handled: the election and the whole collecting
    /// phase can pass between its authentication and that moment.
    pub(crate) fn require_complete_users(&self, request: &Request) -> Result<(), Error> {
        let is_outdated =
            |generation| self.is_collecting() || generation < self.complete_generation.load(Ordering::Acquire);
        if request.reply.users_generation().is_some_and(is_outdated) && self.needs_complete_users(&request.command) {
            let reason = "this broker is receiving newer users and policies, try again".to_owned();
            return Err(Error::Busy { reason });
        }
        Ok(())
    }

    /// Holds a request until collecting has finished, so that it can still be served if the users have not changed.
    pub(crate) fn delay(self: &Arc<UserService>, request: Request, proceed: impl FnOnce(Request) + Send + 'static) {
        let service = Arc::clone(self);
        self.spawn(async move {
            service.wait_until_users_collected().await;
            proceed(request);
        });
    }

    pub(super) async fn wait_until_users_collected(&self) {
        let is_wait_over = |session: &RoleSession| session.role == SyncRole::Stopped || !self.is_collecting();
        drop(self.session.subscribe().wait_for(is_wait_over).await);
    }
}

impl AccessTableOwner for UserService {
    fn awaits_replicas(&self) -> bool {
        self.context.credentials.is_some() && self.is_collecting()
    }
}

/// Returns the error for a request that cannot be served because the broker is stopping.
pub(super) fn stopping_error() -> Error {
    Error::Busy { reason: "the broker is stopping".to_owned() }
}

/// Describes the other brokers of the group and how its master is chosen. The actor calls it for
/// `Control::GroupView`.
pub(crate) fn group_view(ha: &HaState, context: &BrokerContext) -> ReplicaGroupView {
    let options = &context.config.replication;
    let mode = if let Some(member) = ha.dledger_member() {
        let others = member.raft().membership().voters.iter().filter(|voter| **voter != member.me());
        HaMode::Dledger { voters: others.copied().map(follower_id).collect() }
    } else if let Some(replica) = ha.controller_replica() {
        let ReplicaStatus { id, sync_state_set, .. } = replica.status();
        let is_required = |member: &BrokerId| Some(*member) != id && !context.may_acknowledge_alone_under_controller();
        let sync_state_set = sync_state_set.into_iter().filter(is_required).collect();
        HaMode::Controller { sync_state_set, is_fenced: ha.is_fenced(context) }
    } else {
        let may_wait_for_fewer = context.config.group.acting_master && options.auto_in_sync;
        let required_replicas = if may_wait_for_fewer { options.min_in_sync } else { options.in_sync } as usize;
        let total_replicas = options.total;
        let is_sync = context.role == Role::SyncMaster;
        HaMode::MasterSlave {
            required_slaves: if is_sync { required_replicas.saturating_sub(1) } else { 0 },
            known_slaves: ha.group.slaves.ids().collect(),
            expects_slave: total_replicas > 1 || is_sync && required_replicas > 1 || ha.group.is_pre_online(),
        }
    };
    let mut link_ages = std::collections::BTreeMap::new();
    for (_, link) in ha.log.progress.sessions() {
        let age = Duration::from_millis(u64::try_from(context.time.steady.since(link.opened_at)).unwrap_or(0));
        link_ages.insert(link.replica, age);
    }
    let id = |replica| match replica {
        FollowerIdentity::Broker(id) | FollowerIdentity::Learner(id) => Some(id),
        FollowerIdentity::Host(_) => None,
    };
    ReplicaGroupView { mode, links: link_ages.into_iter().map(|(replica, age)| (id(replica), age)).collect() }
}
