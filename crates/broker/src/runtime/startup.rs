//! Broker startup: opens the store and metadata files on the I/O pool, then spawns the actor, the task that owns the
//! broker's state (`Core`) and store.
//!
//! An *epoch* is a range of the commit log that one master wrote. A *pre-online* broker is still catching up with its
//! group. To *resync* is to discard the local commit log and replicate it from scratch.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mqcontainer_config::{Broker, ControllerMode, Dledger, Role};
use mqcontainer_env::{Device, Disk, Env, JobLength, Panicked, PoolShare, TaskKind, is_disk_full, mailbox};
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{Moment, Now, PhysicalOffset, QueueId};
use mqcontainer_protocol::raft::{MemberId, Parcel};
use mqcontainer_protocol::topic_name::{self, WHEEL_TIMER};
use mqcontainer_raft::{HardState, Raft, SuspectedLogLoss};
use mqcontainer_remoting::Client;
use mqcontainer_replication::epochs::{EpochSeed, Epochs};
use mqcontainer_replication::link::security::LinkSecurity;
use mqcontainer_replication::link::tcp::Listener;
use mqcontainer_replication::resync::{is_log_discard_pending, needs_resync, raft_state_file};
use mqcontainer_replication::slaves_file::{Restore, SlavesFile};
use mqcontainer_store::file_names::RECENT_MASTER;
use mqcontainer_store::owner::StoreOwner;
use mqcontainer_store::{ArchiveAccess, CommitOffsetSource, DiskShares, Progress, SpaceLimits, Store};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::actor::{
    Actor, ActorResources, LocalLinks, PeerResources, RaftResources, ReplicationResources, StatusSenders,
};
use super::archive::{ArchiveResources, Caller, RemotePeers};
use super::epoch_file;
use super::ha_fallback;
use super::handle::{ActorSenders, Exit, Handle, StartedBroker};
use super::readers::{ReaderThreads, Readers};
use super::replication_tasks::ReplicationTaskSpawner;
use crate::basics::context::initial_role;
use crate::engine::core::{Core, LoadedMetadata};
use crate::engine::machine::Machine;
use crate::engine::requests::unsupported::unsupported_data_warnings;
use crate::features::access::{AccessContext, LoadError};
use crate::features::ha::acting_master::always_starts_pre_online;
use crate::features::ha::acting_master::escape::EscapeRequest;
use crate::features::ha::controller_mode::{self, Replica};
use crate::features::ha::dledger::{
    BootMarker, Member, discard_log_if_pending, open_raft_state, suspect_loss_if_copied,
};
use crate::features::ha::member_group::Members;
use crate::features::ha::state_error::StateFileError;
use crate::features::ha::upstream::MasterAddresses;
use crate::handlers::ha::acting_master::clamp_offsets_after_power_loss;
use crate::handlers::ha::dledger::metadata::replay_metadata;
use crate::handlers::ha::repair::java_history_end;
use crate::runtime::access::{self, UserService};
use crate::runtime::metadata_files::{
    lacks_replicated_file, report_lost_tables, restore_lost_tables, unreadable_error,
};
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::metrics::stages::StageMetrics;

/// The capacity of the control queue, which carries requests for metrics, stop requests and notifications of closed
/// connections. If close notifications overflow it, the actor checks all connections to find those that have closed.
const CONTROL_QUEUE_CAPACITY: usize = 256;

/// The capacity of the queue of results from readers and jobs.
const TASK_RESULTS_CAPACITY: usize = 4_096;

/// The capacity of the queue of replication link events. One event carries up to `haTransferBatchSize` bytes of the
/// log.
const LINK_EVENTS_CAPACITY: usize = 256;

/// The capacity of the queue of incoming Raft events.
const RAFT_EVENTS_CAPACITY: usize = 256;

/// The maximum number of a broker's queued or running I/O pool jobs (store, files, cold reads), per unit of
/// `io_weight`.
pub(super) const POOL_JOBS_PER_IO_WEIGHT: usize = 64;

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The broker's store cannot be opened.
    #[error(transparent)]
    Store(#[from] mqcontainer_store::Error),
    /// A metadata file cannot be read, and neither can its `.bak` copy.
    #[error(
        "{dir}/{file} cannot be read ({reason}), and neither can its .bak; copy it from another replica or a backup. \
         Only if neither has it, remove both to start without it"
    )]
    MetadataFile {
        /// The directory.
        dir: String,
        /// The file.
        file: &'static str,
        /// The error.
        reason: String,
    },
    /// The epoch file, or the file that lists a master's slaves, cannot be read or written.
    #[error("{path}: {reason}")]
    EpochOrSlavesFile {
        /// The file.
        path: String,
        /// The error.
        reason: String,
    },
    /// The topic and group changes in a DLedger member's commit log cannot be read.
    #[error("the changes of topics and groups in the log cannot be read: {0:?}")]
    MetadataChanges(mqcontainer_store::ReadError),
    /// A state file, such as a DLedger member's term and vote, cannot be read or written.
    #[error(transparent)]
    StateFile(#[from] StateFileError),
    /// The broker's users and policies cannot be loaded.
    #[error(transparent)]
    Users(#[from] LoadError),
    /// The client of the archive's bucket cannot be created.
    #[error("the bucket in [archive] cannot be used: {0}")]
    Bucket(std::io::Error),
    /// The I/O pool rejected the job that opens the store, or the job panicked.
    #[error("the i/o pool did not open the store: {0}")]
    Pool(#[from] mqcontainer_env::PoolError),
}

/// A function that returns the NameServer addresses, with responsive ones first.
pub type NameServers = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The channels through which a broker communicates with other brokers.
pub struct PeerChannels {
    /// The listener for replication connections.
    pub listener: Listener,
    /// The TLS and credentials of replication links.
    pub link_security: LinkSecurity,
    /// The client for requests to other brokers, such as a slave's master.
    pub client: Client,
    /// The client for requests to NameServers and Controllers, which may sign with other credentials.
    pub namesrv_and_controller_client: Client,
    /// The address of a slave's master. It is set by the container, or by a returning master through
    /// EXCHANGE_BROKER_HA_INFO (906).
    pub upstream: Arc<watch::Sender<MasterAddresses>>,
    /// The members of the broker group according to the NameServers; `None` until one has responded.
    pub members: watch::Receiver<Option<Members>>,
    /// The queue of messages to forward to other masters, which RocketMQ calls escaping (Java: `EscapeBridge`).
    pub escapes: mailbox::Sender<EscapeRequest>,
    /// The NameServers to query for topic routes.
    pub name_servers: NameServers,
    /// The queue of outgoing Raft messages.
    pub outgoing_raft_messages: mailbox::Sender<Parcel>,
    /// In-process links to those members of the broker's DLedger group that run in this container.
    pub local_links: watch::Receiver<LocalLinks>,
    /// The broker's shared table of users and policies, and the credentials with which the broker replicates that
    /// table.
    pub access: AccessContext,
    /// The bucket, cache and threads for the archive.
    pub archive: ArchiveResources,
    /// What the container's brokers use of each disk.
    pub disk_shares: DiskShares,
}

/// Starts a broker. `progress` reports how far the recovery of its store has come. The broker stands in no first
/// election before [`Handle::set_may_found`] allows it.
///
/// # Errors
/// [`StartError`]. No task or store lock of the broker remains after an error.
pub async fn start(
    config: Arc<Broker>,
    env: &Env,
    progress: Arc<Progress>,
    peers: PeerChannels,
) -> Result<StartedBroker, StartError> {
    let (io_share, io_weight) = create_io_share(&config, env);
    let (mut store, mut core, device) = open_on_pool(&config, env, &io_share, progress, peers.archive.clone()).await?;
    let archive_stop = connect_archive_to_peers(&mut store, &core, &peers);
    store.share_disks(peers.disk_shares);
    core.ha.set_may_found(false);
    core.context.ha_fallback = ha_fallback::offer(&config, &peers.listener, env);
    io_share.set_device(&device);
    let stored_users = access::load(&config, (env, &device), &peers.access).await??;

    let label: Arc<str> = config.log_label().into();
    let (requests, request_receiver) = mailbox::bounded(mailbox_limit(&config));
    let (control, control_receiver) = mailbox::bounded(CONTROL_QUEUE_CAPACITY);
    let (task_result_sender, task_results) = mailbox::bounded(TASK_RESULTS_CAPACITY);
    let (raft_events, raft_event_receiver) = mailbox::bounded(RAFT_EVENTS_CAPACITY);
    let (link_events, link_event_receiver) = mailbox::bounded(LINK_EVENTS_CAPACITY);
    let threads = ReaderThreads { io_share: io_share.clone(), io_weight, archive: peers.archive.read_threads };
    let resources = ActorResources {
        readers: Readers::new(store.view(), env.tasks.clone(), threads, task_result_sender.clone(), label.clone()),
        env: env.clone(),
        broker_label: label,
        config_dir: config.store.config_dir(),
        mailbox: request_receiver,
        control: control_receiver,
        has_missed_closes: Arc::new(AtomicBool::new(false)),
        task_results,
        task_result_sender,
        peers: PeerResources {
            client: peers.client,
            namesrv_and_controller_client: peers.namesrv_and_controller_client,
            name_servers: peers.name_servers,
            members: peers.members,
            escapes: peers.escapes,
        },
        replication: ReplicationResources::new(&config, &core, &store, link_event_receiver, peers.upstream),
        raft: RaftResources {
            events: raft_event_receiver,
            outgoing: peers.outgoing_raft_messages,
            local_links: peers.local_links,
            state_file: raft_state_file(&config),
        },
        status: StatusSenders::new(&mut core),
        io_share,
        archive_step_threads: peers.archive.step_threads,
        archive_stop,
        device,
        stage_metrics: Arc::new(StageMetrics::default()),
    };
    resources.stage_metrics.on_turn_started(env.clock.monotonic());
    let env = Env { tasks: env.tasks.child(), ..env.clone() };
    let users = UserService::start(Arc::clone(&config), peers.access, stored_users, &resources, &env, control.clone());
    let replication = ReplicationTaskSpawner {
        config: &config,
        resources: &resources,
        env: &env,
        link_events,
        security: peers.link_security,
        fallback: core.context.ha_fallback,
    };
    let local_link = replication.spawn_all(store.view(), &users, peers.listener);
    let senders = ActorSenders { mailbox: requests, control, raft_events };
    let disk_percent = store.view().full_disk_percent();
    let identity = config.identity.clone();
    Ok(StartedBroker {
        handle: Handle::new(identity, senders, mailbox_limit(&config), &resources, Arc::clone(&users), disk_percent),
        retained_messages: store.view().retained_messages(is_user_topic),
        registrations: resources.status.registration.subscribe(),
        online_status: resources.status.online.subscribe(),
        raft_status: resources.status.raft.subscribe(),
        is_following: resources.status.is_following.subscribe(),
        is_diverged: resources.status.is_diverged.subscribe(),
        local_link,
        replication_tasks: env.tasks,
        join_handle: spawn_actor(Machine::new(store, core), resources, users),
    })
}

/// Lets the store's archive reach the other replicas. The returned token is cancelled when the archive's work is.
fn connect_archive_to_peers(store: &mut Store, core: &Core, peers: &PeerChannels) -> CancellationToken {
    let stop = CancellationToken::new();
    let caller = |client: &Client| Caller {
        client: client.clone(),
        runtime: tokio::runtime::Handle::current(),
        stop: stop.clone(),
    };
    store.set_archive_peers(Arc::new(RemotePeers {
        brokers: caller(&peers.client),
        name_server_caller: caller(&peers.namesrv_and_controller_client),
        name_servers: Arc::clone(&peers.name_servers),
        upstream: peers.upstream.subscribe(),
        identity: core.context.config.identity.clone(),
        own_address: core.context.config.client_endpoint(),
    }));
    stop
}

/// Creates the broker's share of the I/O pool, and returns it with its weight.
fn create_io_share(config: &Broker, env: &Env) -> (PoolShare, usize) {
    let weight = usize::try_from(config.limits.io_weight).unwrap_or(1);
    (env.pool.create_share(weight, POOL_JOBS_PER_IO_WEIGHT * weight), weight)
}

/// Returns whether a topic counts toward `retained_messages`, the number of unexpired messages in the store. A light
/// message queue does not, because its messages are already counted in their own topics.
fn is_user_topic(topic: &str) -> bool {
    !topic_name::is_system(topic) && !topic_name::is_lmq(topic)
}

fn spawn_actor(
    machine: Machine,
    resources: ActorResources,
    users: Arc<UserService>,
) -> JoinHandle<Result<Exit, Panicked>> {
    let (tasks, broker_label) = (resources.env.tasks.clone(), Arc::clone(&resources.broker_label));
    tasks.spawn(TaskKind::BrokerActor, &broker_label, Actor::new(machine, resources, users).run())
}

/// Returns the capacity of the mailbox. It holds all sends, fetches and other requests that admission control lets in,
/// so that a burst of one kind leaves room for the others.
fn mailbox_limit(config: &Broker) -> usize {
    // Sends are limited to `inflight_requests`, fetches to `pull_queue`, and the rest to `inflight_requests` again.
    2 * config.limits.inflight_requests + config.requests.pull_queue
}

/// Opens the store and metadata on the I/O pool, where blocking is allowed. Also returns the device that holds the
/// commit log.
async fn open_on_pool(
    config: &Arc<Broker>,
    env: &Env,
    share: &PoolShare,
    progress: Arc<Progress>,
    archive: ArchiveResources,
) -> Result<(Store, Core, Arc<Device>), StartError> {
    let (config, disk, pool) = (Arc::clone(config), Arc::clone(&env.disk), env.pool.clone());
    let (now, seed) = (Now::new(env.clock.now_millis(), env.clock.monotonic()), env.entropy.next_u64());
    let opened = share.run_with_length(JobLength::Long, move || {
        let archive = archive.access_for(&config).map_err(StartError::Bucket)?;
        let discards_log = config.dledger.is_some() && is_log_discard_pending(&*disk, &raft_state_file(&config));
        let (mut store, core) = open_with_archive(&config, &disk, now, seed, &progress, Some(archive))?;
        store.load_first_copy(&*disk, core.context.is_slave(), discards_log)?;
        let path = &config.store.commit_log;
        let to_error = |source| mqcontainer_store::Error::Io { action: "open", path: path.clone(), source };
        Ok::<_, StartError>((store, core, pool.device(&*disk, path).map_err(to_error)?))
    });
    opened.await?
}

/// Opens a broker's store and metadata. This blocks, so call it on the I/O pool. `seed` makes the broker's unique ids
/// and election timeouts differ from those of its last run.
///
/// # Errors
/// [`StartError`]. The store lock is released on failure.
pub fn open(
    config: &Arc<Broker>,
    disk: &Arc<dyn Disk>,
    now: Now,
    seed: u64,
    progress: &Progress,
) -> Result<(Store, Core), StartError> {
    open_with_archive(config, disk, now, seed, progress, None)
}

/// Like [`open`], with the container's bucket and cache.
///
/// # Errors
/// As [`open`].
pub fn open_with_archive(
    config: &Arc<Broker>,
    disk: &Arc<dyn Disk>,
    now: Now,
    seed: u64,
    progress: &Progress,
    archive: Option<ArchiveAccess>,
) -> Result<(Store, Core), StartError> {
    let is_slave = initial_role(config).0 == Role::Slave;
    let commit_offset_source = commit_offset_source(config, &**disk);
    let store_owner = StoreOwner::of(config);
    // Check ownership before modifying anything. The store checks again once it holds the lock.
    mqcontainer_store::owner::check(&**disk, &config.store, &store_owner)?;
    if !needs_resync(&**disk, config)
        && let Some(short_log) = mqcontainer_store::ShortLog::check(&**disk, config)?
    {
        short_log.accept(&**disk, &config.store)?;
    }
    // The boot marker shows whether the host has rebooted since the last start and may have lost unflushed data.
    let boot_marker = BootMarker::inspect(&**disk, config);
    if config.dledger.is_some() {
        discard_log_if_pending(&**disk, &raft_state_file(config), config)?;
        suspect_loss_if_copied(&**disk, &raft_state_file(config), config)?;
    } else if let Some(mode) = &config.controller_mode {
        controller_mode::forget_starts_if_copied(&**disk, config, mode)?;
    }
    let (slaves, awaited_slaves) = load_slaves(config, &**disk)?;
    let awaits_only_offsets = !must_compare_logs(config, &**disk, &slaves);
    let options = mqcontainer_store::Options {
        commit_offset_source,
        owner: Some((store_owner, seed)),
        archive,
        has_replicas: config.uses_elections() || is_slave || !slaves.ids.is_empty() || config.replication.total > 1,
        ..store_options(config, &**disk, seed)
    };
    let mut store = Store::open(options, Arc::clone(disk), now, progress)?;
    store.set_space_limits(SpaceLimits::of(config));
    store.name_disk_pool(config.disk_pool());
    let config_dir = config.store.config_dir();
    disk.create_dir(&config_dir).map_err(|error| unreadable_error(&config_dir, MetadataFile::Topics, &error))?;
    let (tables, lost_tables) = crate::runtime::metadata_files::load(&**disk, &config.store)?;
    let needs_tables = !slaves.ids.is_empty() && lacks_replicated_file(&config.store, &lost_tables);
    let awaited_slaves = awaited_slaves.or_else(|| needs_tables.then(|| slaves.clone()));
    // Consumer offsets are not worth staying offline until a slave returns and repairs the log.
    let awaited_slaves = awaited_slaves.filter(|_| !(awaits_only_offsets && store.promotion_awaits_repair()));
    let starts_as_master = !is_slave && !always_starts_pre_online(config) && awaited_slaves.is_none();
    if !starts_as_master {
        store.follow_master();
    }
    let (epochs, is_epoch_unsaved) =
        load_epochs(config, &**disk, &store, starts_as_master.then(|| slaves.epoch_seed(now.wall, seed)))?;
    let loaded = LoadedMetadata { epochs, slaves, awaited_slaves, ..tables };
    let mut core = Core::new(Arc::clone(config), store.view(), &loaded, now, seed)
        .map_err(|(file, error)| unreadable_error(&config_dir, file, &error))?;
    core.ha.group.awaits_only_offsets = awaits_only_offsets;
    core.ha.term_state.was_master_before_start =
        config.uses_elections() && disk.exists(&config.store.root.join(RECENT_MASTER));
    if starts_as_master {
        start_leading(&mut core, &mut store, is_epoch_unsaved);
    }
    warn_if_stored_timers_are_disabled(config, &store);
    restore_lost_tables(&mut core.metadata, &mut core.consumer_state, &core.context, now.wall, &lost_tables);
    report_lost_tables(&mut core, &**disk, &lost_tables);
    if store.has_lost_power() && !is_slave && !config.uses_elections() {
        clamp_and_save_offsets(&mut core, &**disk, &config_dir);
    }
    for warning in unsupported_data_warnings(&**disk, &core.metadata.topics, &core.context) {
        tracing::warn!(broker = %config.log_label(), "{warning}");
    }
    // If a slave's log starts after offset 0, some queues may have no message in that log. The slave must fetch their
    // max offsets (the "queue ends") from its master.
    if is_slave && store.needs_queue_ends(&**disk) {
        core.ha.queue_ends_fetcher.schedule_fetch_at_startup();
    }
    if let Some(dledger) = &config.dledger {
        open_dledger_member(&mut core, &store, &**disk, dledger, &loaded.epochs, boot_marker, seed)?;
    } else if let Some(mode) = &config.controller_mode {
        open_controller_replica(&mut core, &store, &**disk, mode, boot_marker, seed)?;
    }
    Ok((store, core))
}

/// Loads a DLedger member's Raft state, and replays the metadata records that its tables lack.
fn open_dledger_member(
    core: &mut Core,
    store: &Store,
    disk: &dyn Disk,
    dledger: &Dledger,
    epochs: &Epochs,
    boot_marker: BootMarker,
    seed: u64,
) -> Result<(), StartError> {
    let config = &*core.context.config;
    let now = core.context.time;
    let suspected_loss = match store.has_lost_committed_data() {
        true => Some(SuspectedLogLoss::AnyData),
        false => boot_marker.may_have_lost_tail(disk).then_some(SuspectedLogLoss::Tail),
    };
    let hard_state = open_raft_state(disk, &raft_state_file(config), dledger, epochs, suspected_loss)?;
    boot_marker.save(disk)?;
    let member = new_dledger_member(dledger, hard_state, store.committed(), now.steady, seed);
    core.ha.set_raft_member(member);
    replay_metadata(&mut core.metadata, &mut core.consumer_state, &mut core.ha, &core.context, now.wall)
        .map_err(StartError::MetadataChanges)
}

/// Loads the saved state of a replica in Controller mode.
fn open_controller_replica(
    core: &mut Core,
    store: &Store,
    disk: &dyn Disk,
    mode: &ControllerMode,
    boot_marker: BootMarker,
    seed: u64,
) -> Result<(), StartError> {
    let config = &*core.context.config;
    let now = core.context.time;
    let may_have_lost_log = boot_marker.may_have_lost_tail(disk) || store.has_lost_committed_data();
    let saved = controller_mode::load_state(disk, (config, mode), may_have_lost_log, store.written(), seed)?;
    boot_marker.save(disk)?;
    core.ha.controller_replica = Some(Box::new(Replica::new((config, mode), saved, now.steady)));
    Ok(())
}

fn store_options(config: &Broker, disk: &dyn Disk, seed: u64) -> mqcontainer_store::Options {
    mqcontainer_store::Options {
        // A Controller may elect a replica that lacks committed data, so this store may have to truncate such data.
        may_truncate_committed: config.controller_mode.is_some(),
        is_resyncing: needs_resync(disk, config),
        timers: Some(config.timers.clone()).filter(|timers| timers.enabled),
        open_files_max: config.limits.open_files,
        archive_times: config.archive_times,
        drops_unarchived_on_full_disk: config.archive.drops_on_full_disk,
        writes_checksums: config.writes_checksums(),
        // An unreadable epoch file is reported later, unless a resync removes it.
        java_history_end: java_history_end(config, &epoch_file::load(disk, &config.epoch_file()).unwrap_or_default()),
        jitter: seed.to_le_bytes()[0],
        ..mqcontainer_store::Options::new(config.store.clone(), config.delay_levels.clone())
    }
}

/// In DLedger and Controller mode, the store tracks the offset up to which the group has committed the log. The store's
/// checkpoint has that offset only if the broker has run in this mode before, and so has the mode's state file.
fn commit_offset_source(config: &Broker, disk: &dyn Disk) -> Option<CommitOffsetSource> {
    let election_state_file =
        config.controller_mode.as_ref().map_or_else(|| raft_state_file(config), |mode| mode.identity_file.clone());
    config.uses_elections().then(|| match disk.exists(&election_state_file) {
        true => CommitOffsetSource::InCheckpoint,
        false => CommitOffsetSource::Unknown,
    })
}

/// Prepares a master that leads from its start, without waiting for any slave.
fn start_leading(core: &mut Core, store: &mut Store, is_epoch_unsaved: bool) {
    core.ha.group.slaves.complete_restore(store.written());
    if is_epoch_unsaved {
        core.ha.log.epoch_log.begin_next_epoch(store.written());
        store.reject_appends_until_epoch_saved();
    }
}

fn warn_if_stored_timers_are_disabled(config: &Broker, store: &Store) {
    let timer_range = store.view().queue_range(WHEEL_TIMER, QueueId(0));
    if !config.timers.enabled && timer_range.min < timer_range.max {
        tracing::warn!(
            broker = %config.log_label(),
            "the commit log has timer messages, but timerWheelEnable is false: pending ones are not delivered and \
             will expire"
        );
    }
}

/// After a power loss, lowers consumer offsets that lie beyond the end of their queues, because the lost queue offsets
/// will be reused. Saves them at once, so that another crash cannot restore the old values.
fn clamp_and_save_offsets(core: &mut Core, disk: &dyn Disk, dir: &Path) {
    let path = dir.join(MetadataFile::offsets(&core.context.config.store).file_name());
    if clamp_offsets_after_power_loss(&mut core.consumer_state, &mut core.ha, &core.context)
        && let Err(error) = disk.replace(&path, &core.consumer_state.offsets.to_json(), None)
    {
        tracing::warn!(path = %path.display(), %error, "consumer offsets beyond the end of the commit log were lowered, but could not be saved yet");
    }
}

fn new_dledger_member(
    config: &Dledger,
    hard_state: HardState,
    committed: PhysicalOffset,
    now: Moment,
    seed: u64,
) -> Member {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let options = mqcontainer_raft::Options {
        heartbeat_millis: millis(config.heartbeat),
        election_min_millis: millis(config.election_min),
        election_max_millis: millis(config.election_max),
        ..mqcontainer_raft::Options::default()
    };
    let me = MemberId(config.me);
    Member::new(Raft::new(options, me, hard_state, committed, now, seed).with_common_tick(), me, &config.group, now)
}

/// Returns a master's known slaves, and those it must wait for before accepting writes.
///
/// The master waits for all known slaves after an unclean shutdown, after its store was copied or restored, or if one
/// of them may have served consumers, because the slaves may then have newer data. A master that must resync waits
/// even if it knows no slaves, because it needs one from which to copy the log. The list comes from a file because the
/// NameServers may have just restarted too and may not know the slaves yet.
fn load_slaves(config: &Broker, disk: &dyn Disk) -> Result<(SlavesFile, Option<SlavesFile>), StartError> {
    if initial_role(config).0 == Role::Slave {
        return Ok((SlavesFile::default(), None));
    }
    let (path, store) = (config.store.slaves_file(), &config.store);
    let to_error = |error: std::io::Error| StartError::EpochOrSlavesFile {
        path: path.display().to_string(),
        reason: error.to_string(),
    };
    let content = if disk.exists(&path) { disk.read(&path).map_err(to_error)? } else { Vec::new() };
    let mut slaves = SlavesFile::from_file(&content);
    // The marker file requests a new resync. Record the request in the `slaves` file, and forget the slave that an
    // earlier resync copied from.
    if disk.exists(&store.resync_marker()) && !(slaves.needs_resync && slaves.resync_source.is_none()) {
        slaves = SlavesFile { ids: slaves.ids, needs_resync: true, ..SlavesFile::default() };
        // Save this before the store is emptied, or a crash could leave a master that leads with an empty log.
        disk.replace(&path, slaves.to_file().as_bytes(), None).map_err(to_error)?;
    }
    if !slaves.needs_resync && !config.uses_elections() && mqcontainer_store::owner::is_copy(disk, store) {
        slaves.restore = Some(Restore::Pending);
        // Save this before the store is opened, after which it is no longer recognized as a copy.
        disk.replace(&path, slaves.to_file().as_bytes(), None).map_err(to_error)?;
    }
    let may_be_behind = must_compare_logs(config, disk, &slaves) || slaves.has_readable_slave;
    let must_wait = slaves.needs_resync || !slaves.ids.is_empty() && may_be_behind;
    let awaited = must_wait.then(|| slaves.clone());
    Ok((slaves, awaited))
}

/// Returns whether a starting master needs more from its slaves than the offsets that consumers have committed there.
fn must_compare_logs(config: &Broker, disk: &dyn Disk, slaves: &SlavesFile) -> bool {
    always_starts_pre_online(config)
        || disk.exists(&config.store.abort())
        || slaves.needs_resync
        || slaves.restore == Some(Restore::Pending)
        || slaves.has_slave_ahead
}

/// Loads the epochs, which record which master wrote each part of the commit log.
///
/// A master begins a new epoch at each start, so that followers can distinguish data that the master lost in a crash
/// from new data at the same offsets. A master that waits for other replicas begins its epoch after catching up. If
/// `epoch_seed` is set, an epoch begins now and the seed determines its number. The returned flag is true if that epoch
/// could not be saved because the disk is full.
fn load_epochs(
    config: &Broker,
    disk: &dyn Disk,
    store: &Store,
    epoch_seed: Option<EpochSeed>,
) -> Result<(Epochs, bool), StartError> {
    let path = config.epoch_file();
    let to_error = |reason: String| StartError::EpochOrSlavesFile { path: path.display().to_string(), reason };
    let mut epochs = epoch_file::load(disk, &path).map_err(to_error)?;
    let (log_start, log_end) = store.view().log_range();
    // Drop epochs that start beyond the end of the log, because their data was lost.
    epochs.truncate(log_end + 1);
    if let Some(epoch_seed) = epoch_seed {
        // If the log has data but no epochs, assign that data to epoch 1.
        if epochs.newest().is_none() && log_end > log_start {
            epochs.begin(Epoch { number: 1, start: log_start });
        }
        epochs.trim_before(log_start);
        let mut with_new_epoch = epochs.clone();
        with_new_epoch.begin(Epoch { number: epochs.next_number(epoch_seed), start: log_end });
        match epoch_file::save(disk, &path, &with_new_epoch.to_file()) {
            Ok(()) => epochs = with_new_epoch,
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(path = %path.display(), %error, "the new epoch is not saved yet; the broker only serves reads until the disk has free space");
                return Ok((epochs, true));
            }
            Err(error) => return Err(to_error(error.to_string())),
        }
    }
    Ok((epochs, false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_env::SystemDisk;

    #[test]
    fn master_waits_for_known_slaves_that_may_be_ahead() {
        const ACTING_MASTER_CONFIG: &str = "enableSlaveActingMaster = true\ntotalReplicas = 2";
        // `files` are (name, content) pairs in the store. The file `slaves` lists the ids of the known slaves, and the
        // file `abort` marks an unclean shutdown. `expected` lists the slaves that the master waits for, in the format
        // of `slaves`.
        let check = |keys: &str, files: &[(&str, &str)], expected: Option<&str>| {
            let dir = tempfile::tempdir().unwrap();
            let config = crate::testing::broker_config(dir.path(), keys);
            for (name, content) in files {
                SystemDisk.replace(&dir.path().join(name), content.as_bytes(), None).unwrap();
            }
            let awaited = load_slaves(&config, &SystemDisk).unwrap().1;
            assert_eq!(awaited.map(|slaves| slaves.to_file()).as_deref(), expected, "{keys} {files:?}");
        };
        let known_slave = ("slaves", "1\n");
        check("", &[known_slave], None);
        check("", &[known_slave, ("abort", "")], Some("1\n"));
        check("", &[("abort", "")], None);
        // The master shut down gracefully, but its slave may have been acting master since.
        check(ACTING_MASTER_CONFIG, &[known_slave], Some("1\n"));
        check(ACTING_MASTER_CONFIG, &[], None);
        // In the `slaves` file, `*` means that a resync is needed, `*1` that its source is slave 1, and `1` is a known
        // slave.
        check("", &[("slaves", "*\n*1\n1\n")], Some("*\n*1\n1\n"));
        // A marker file named `give-way` requests a new resync (discard the log and replicate from scratch). That
        // clears the recorded source, because the source may now be a different slave.
        check("", &[("slaves", "*\n*1\n1\n"), ("give-way", "")], Some("*\n1\n"));
    }
}
