//! Starting a broker: store and files are read on the I/O pool, then the actor begins.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::watch;

use crate::config::{Broker, Dledger, Role};
use crate::env::{Device, Disk, Env, Share, TaskKind, is_disk_full, mailbox};
use crate::protocol::ha::Epoch;
use crate::protocol::ids::{BrokerIdentity, Moment, Now, PhysicalOffset, QueueId};
use crate::protocol::raft::{Envelope, MemberId};
use crate::protocol::topic_name;
use crate::protocol::topic_name::WHEEL_TIMER;
use crate::raft::{self, Doubt, HardState, Raft};
use crate::remoting::Client;
use crate::replication::epochs::{Birth, Epochs};
use crate::replication::following::Leader;
use crate::replication::link::tcp::Listener;
use crate::store::owner::Owner;
use crate::store::{self, Commits, Progress, Store};

use super::actor::{Actor, LocalLinks, Parts};
use super::handle::{Handle, Started};
use super::readers::Readers;
use super::replication_tasks::LinkTasks;
use crate::broker::engine::context::first_role;
use crate::broker::engine::core::{Core, Loaded};
use crate::broker::engine::machine::Machine;
use crate::broker::ha::acting_master::escape::Escaped;
use crate::broker::ha::acting_master::handler::lower_offsets;
use crate::broker::ha::acting_master::joins;
use crate::broker::ha::acting_master::known_slaves::Slaves;
use crate::broker::ha::controller_mode;
use crate::broker::ha::controller_mode::Replica;
use crate::broker::ha::dledger::handler::metadata::recall_tables;
use crate::broker::ha::dledger::{Life, Member, begin_anew, gives_log_up, open_state};
use crate::broker::ha::member_group::{Members, Presence};
use crate::broker::ha::state_error::StateError;
use crate::broker::ha::upstream::Upstream;
use crate::broker::metadata::handler::load;
use crate::broker::metadata::handler::load::{restore, unreadable};
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::metrics::stages::Stages;

/// Control messages that may wait: snapshots, stops, closed connections. Of further closed ones the broker finds out by itself.
const CONTROL_LIMIT: usize = 256;

/// Results of readers and jobs that may wait.
const RESULTS_LIMIT: usize = 4_096;

/// Frames and reports that may wait for the broker; a frame has `haTransferBatchSize` bytes.
const INCOMING_LIMIT: usize = 256;

/// What other members of a DLedger group have said and the broker has not heard yet.
const POSTS_LIMIT: usize = 256;

/// Jobs of one broker that wait or run in the pool: store, files, cold reads.
const POOL_JOBS_MAX: usize = 64;

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its store did not open.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A configuration file cannot be read; neither can its `.bak`.
    #[error(
        "{folder}/{file} cannot be read ({reason}), and neither can its .bak; restore it, or remove both to start without it"
    )]
    File {
        /// The folder.
        folder: String,
        /// The file.
        file: &'static str,
        /// The error.
        reason: String,
    },
    /// The epochs of its log cannot be read or written.
    #[error("{path}: {reason}")]
    Epochs {
        /// The file.
        path: String,
        /// What is wrong.
        reason: String,
    },
    /// The changes of topics and groups in the log of a member cannot be read.
    #[error("the changes of topics and groups in the log cannot be read: {0:?}")]
    Tables(store::ReadError),
    /// A member of a DLedger group does not know what it has promised.
    #[error(transparent)]
    State(#[from] StateError),
    /// The I/O pool did not run the start.
    #[error("the i/o pool did not open the store: {0}")]
    Pool(#[from] crate::env::Full),
}

/// Gives the addresses of the NameServers, those that answer first.
pub type NameServers = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// How a broker meets the other members of its group.
pub struct Links {
    /// Where they connect for the log.
    pub listener: Listener,
    /// By which a slave calls its master.
    pub client: Client,
    /// Where a slave finds its master: what the container knows, and what a master that comes back says itself (906).
    pub upstream: Arc<watch::Sender<Upstream>>,
    /// The group as the NameServers know it; `None` until one has answered.
    pub members: watch::Receiver<Option<Members>>,
    /// Takes messages for other masters.
    pub escapes: mailbox::Sender<Escaped>,
    /// Who knows the queues that other brokers have of a topic.
    pub name_servers: NameServers,
    /// Takes what a member of a DLedger group says to the others.
    pub envelopes: mailbox::Sender<Envelope>,
    /// The other members of its DLedger group that live in this process.
    pub local_links: watch::Receiver<LocalLinks>,
}

/// Starts a broker; `progress` shows how far its recovery is.
///
/// # Errors
/// [`StartError`]; nothing of the broker is left then.
pub async fn start(
    config: Arc<Broker>,
    env: &Env,
    progress: Arc<Progress>,
    links: Links,
) -> Result<Started, StartError> {
    let (identity, (role, id)) = (Arc::new(config.identity.clone()), first_role(&config));
    let weight = usize::try_from(config.limits.io_weight).unwrap_or(1);
    let share = env.pool.share(weight, POOL_JOBS_MAX * weight);
    let (store, mut core, device) = open_on_pool(&config, env, &share, progress).await?;
    share.settle(&device);
    let messages = store.view().messages(|topic| !topic_name::is_system(topic));
    let looks_for_others = core.leadership.looks_for_others();

    let owner: Arc<str> = BrokerIdentity { id, ..config.identity.clone() }.to_string().into();
    let requests_limit = config.limits.inflight_requests;
    let (mailbox, requests) = mailbox::bounded(requests_limit);
    let (control, controls) = mailbox::bounded(CONTROL_LIMIT);
    let missed = Arc::new(AtomicBool::new(false));
    let (results, inbound) = mailbox::bounded(RESULTS_LIMIT);
    let (announce, announcements) = watch::channel(core.announcement());
    let readers =
        Readers::new(store.view(), env.tasks.clone(), (share.clone(), weight), results.clone(), Arc::clone(&owner));
    let stages = Arc::new(Stages::default());
    stages.begin(env.clock.monotonic());
    let (posts, posted) = mailbox::bounded(POSTS_LIMIT);
    let (stands, raft) = watch::channel(core.leadership.raft_status());
    let (replica_status, replica) = watch::channel(core.leadership.replica().map(Replica::status));
    let (copying, copies) = watch::channel(core.leadership.copying(&core.turn));
    let (leader, leaders) = watch::channel(Leader::default());
    let (present, presence) = watch::channel(core.leadership.presence());
    let ((following, follows), acts) = (watch::channel(false), watch::Sender::new(false));
    let (log, logs) = watch::channel(core.leadership.log_state(&core.turn, &store, 0));
    let (news, incoming) = mailbox::bounded(INCOMING_LIMIT);
    let group = Env { tasks: env.tasks.child(), ..env.clone() };
    let tasks = LinkTasks { config: &config, role: (role, id), owner: &owner, env: &group, log: logs, news };
    tasks.copy_tables(links.client.clone(), links.upstream.subscribe(), acts.subscribe(), results.clone());
    tasks.ask_master(links.client.clone(), links.upstream.subscribe(), results.clone());
    tasks.copy_log(leaders, links.upstream.subscribe(), core.leadership.presence() != Presence::Online);
    let local_link = tasks.give_log((store.view(), share.clone()), links.listener);
    let parts = Parts {
        env: env.clone(),
        owner: Arc::clone(&owner),
        config_folder: config.store.root.join("config"),
        mailbox: requests,
        control: controls,
        missed: Arc::clone(&missed),
        inbound,
        incoming,
        log,
        epoch_file: config.epoch_file(),
        slaves_file: config.store.slaves_file(),
        results,
        announce,
        follows: following,
        acts,
        presence: present,
        members: links.members,
        upstream: links.upstream,
        client: links.client,
        escapes: links.escapes,
        name_servers: links.name_servers,
        posts: posted,
        envelopes: links.envelopes,
        local_links: links.local_links,
        leader,
        raft_status: stands,
        replica_status,
        copying,
        state_file: state_file(&config),
        readers,
        share,
        device,
        stages: Arc::clone(&stages),
    };
    let ended = env.tasks.spawn(TaskKind::BrokerActor, &owner, Actor::new(Machine::new(store, core), parts).run());
    let handle = Handle::new(identity, mailbox, (control, missed), requests_limit, (stages, posts, copies), replica);
    let links = group.tasks;
    Ok(Started { handle, messages, announcements, looks_for_others, presence, raft, follows, ended, local_link, links })
}

/// Opens everything where it may block.
async fn open_on_pool(
    config: &Arc<Broker>,
    env: &Env,
    share: &Share,
    progress: Arc<Progress>,
) -> Result<(Store, Core, Arc<Device>), StartError> {
    let (config, disk, pool) = (Arc::clone(config), Arc::clone(&env.disk), env.pool.clone());
    let (now, seed) = (Now::new(env.clock.now_millis(), env.clock.monotonic()), env.entropy.next_u64());
    let opened = share.run(move || {
        let (store, core) = open(&config, &disk, now, seed, &progress)?;
        let path = &config.store.commit_log;
        let wrong = |source| store::Error::Io { action: "open", path: path.clone(), source };
        Ok::<_, StartError>((store, core, pool.device(&*disk, path).map_err(wrong)?))
    });
    opened.await?
}

/// Where a member of a DLedger group keeps its promises.
fn state_file(config: &Broker) -> PathBuf {
    config.store.root.join("raftState")
}

/// Opens a broker's store and tables, ready for an owner. Blocks: for the I/O pool. `seed` makes its unique ids, and the chance in its
/// elections, differ from those of its last run.
///
/// # Errors
/// [`StartError`]; the lock of the store is given back then.
pub fn open(
    config: &Arc<Broker>,
    disk: &Arc<dyn Disk>,
    now: Now,
    seed: u64,
    progress: &Progress,
) -> Result<(Store, Core), StartError> {
    let is_slave = first_role(config).0 == Role::Slave;
    let membership =
        config.controller_mode.as_ref().map_or_else(|| state_file(config), |mode| mode.identity_file.clone());
    let commits = config.is_elected().then(|| match disk.exists(&membership) {
        true => Commits::InCheckpoint,
        false => Commits::Unknown,
    });
    let who = owner(config);
    // Before anything in it is touched; again when it is locked.
    store::owner::check(&**disk, &config.store, &who)?;
    let life = Life::look(&**disk, config);
    if config.dledger.is_some() {
        begin_anew(&**disk, &state_file(config), config)?;
    }
    let options = store::Options {
        commits,
        revocable_commits: config.controller_mode.is_some(),
        copies_anew: copies_anew(&**disk, config),
        owner: Some((who, seed)),
        timers: Some(config.timers.clone()).filter(|timers| timers.enabled),
        open_files_max: config.limits.open_files,
        ..store::Options::new(config.store.clone(), config.delay_levels.clone())
    };
    let (slaves, awaited) = slaves(config, &**disk)?;
    let mut store = Store::open(options, Arc::clone(disk), now, progress)?;
    let leads = !is_slave && !joins(config) && awaited.is_none();
    if !leads {
        store.follow_master();
    }
    let folder = config.store.config_dir();
    disk.create_dir(&folder).map_err(|error| unreadable(&folder, ConfigFile::Topics, &error))?;
    let (tables, lost) = load::load(&**disk, &config.store)?;
    let (epochs, lacks_epoch) = epochs(config, &**disk, &store, leads.then(|| Birth::new(now.wall, seed)))?;
    let loaded = Loaded { epochs, slaves, awaited, ..tables };
    let mut core = Core::new(Arc::clone(config), store.view(), &loaded, now, seed)
        .map_err(|(file, error)| unreadable(&folder, file, &error))?;
    if lacks_epoch {
        core.leadership.log.epoch_log.lead(store.written());
        store.await_epoch();
    }
    let timers = store.view().queue_range(WHEEL_TIMER, QueueId(0));
    if !config.timers.enabled && timers.min < timers.max {
        tracing::warn!(broker = %config.identity, "the log has timers, and timerWheelEnable is false: those that wait are not delivered and expire");
    }
    restore(&mut core.catalogue, &mut core.consumption, &core.turn, now.wall, &lost);
    if store.has_lost_power() && !is_slave && !config.is_elected() {
        save_lowered_offsets(&mut core, &**disk, &folder);
    }
    for sentence in crate::broker::requests::unsupported::in_store(&**disk, &core.catalogue.topics, &core.turn) {
        tracing::warn!(broker = %config.identity, "{sentence}");
    }
    if is_slave && store.lacks_ends(&**disk) {
        core.leadership.ends.miss_ends();
    }
    if let Some(dledger) = &config.dledger {
        let lacks = match store.lacks_committed() {
            true => Some(Doubt::Anything),
            false => life.lost_power.then_some(Doubt::Tail),
        };
        let hard = open_state(&**disk, &state_file(config), dledger, &loaded.epochs, lacks)?;
        life.begin(&**disk)?;
        let member = member(dledger, hard, store.committed(), now.steady, seed);
        core.leadership.take_part(member.lacking_messages(store.lacks_messages()));
        recall_tables(&mut core.catalogue, &mut core.consumption, &core.leadership, &core.turn, now.wall)
            .map_err(StartError::Tables)?;
    } else if let Some(mode) = &config.controller_mode {
        let may_lack = life.lost_power || store.lacks_committed() || store.written().0 == 0;
        let recalled = controller_mode::recall(&**disk, (config, mode), may_lack)?;
        life.begin(&**disk)?;
        core.leadership.replica = Some(Box::new(Replica::new((config, mode), recalled, now.steady, seed)));
    }
    Ok((store, core))
}

/// The numbers that went with the power are given again, and no group may stand behind them then: also not after another crash.
fn save_lowered_offsets(core: &mut Core, disk: &dyn Disk, folder: &Path) {
    let path = folder.join(ConfigFile::ConsumerOffsets.file_name());
    if lower_offsets(&mut core.consumption, &mut core.leadership, &core.turn)
        && let Err(error) = disk.replace(&path, &core.consumption.offsets.to_json(), None)
    {
        tracing::warn!(path = %path.display(), %error, "offsets beyond the end of the log are moved back, but not saved yet");
    }
}

/// As whom a broker opens its store.
#[must_use]
pub fn owner(config: &Broker) -> Owner {
    let (cluster, broker) = (config.identity.cluster.clone(), config.identity.name.clone());
    Owner { cluster, broker, member: config.dledger.as_ref().map(|dledger| dledger.me) }
}

/// Whether a broker is to copy another log from the beginning, because somebody has said so or its group has deleted what its own needs next.
#[must_use]
pub fn copies_anew(disk: &dyn Disk, config: &Broker) -> bool {
    let store = &config.store;
    let slaves = disk.read(&store.slaves_file()).unwrap_or_default();
    let gives_way = disk.exists(&store.give_way()) || Slaves::from_file(&slaves).gives_way;
    gives_way || config.dledger.is_some() && gives_log_up(disk, &state_file(config))
}

fn member(config: &Dledger, hard: HardState, committed: PhysicalOffset, now: Moment, seed: u64) -> Member {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let options = raft::Options {
        heartbeat_millis: millis(config.heartbeat),
        election_min_millis: millis(config.election_min),
        election_max_millis: millis(config.election_max),
        ..raft::Options::default()
    };
    let me = MemberId(config.me);
    Member::new(Raft::new(options, me, hard, committed, now, seed), me, &config.group, now)
}

/// The slaves that a master had, and those it is to wait for: all of them when its last life did not end in order, or when they may have acted for
/// it; any when its own copy does not count. Who is there no NameServer need know yet: it may have just started, too.
fn slaves(config: &Broker, disk: &dyn Disk) -> Result<(Slaves, Option<Slaves>), StartError> {
    if first_role(config).0 == Role::Slave {
        return Ok((Slaves::default(), None));
    }
    let (path, store) = (config.store.slaves_file(), &config.store);
    let wrong =
        |error: std::io::Error| StartError::Epochs { path: path.display().to_string(), reason: error.to_string() };
    let content = if disk.exists(&path) { disk.read(&path).map_err(wrong)? } else { Vec::new() };
    let mut slaves = Slaves::from_file(&content);
    if disk.exists(&store.give_way()) && !(slaves.gives_way && slaves.source.is_none()) {
        (slaves.gives_way, slaves.source) = (true, None);
        // Before the store is empty: otherwise a crash would leave a master that leads with nothing.
        disk.replace(&path, slaves.to_file().as_bytes(), None).map_err(wrong)?;
    }
    let waits = slaves.gives_way || !slaves.ids.is_empty() && (joins(config) || disk.exists(&store.abort()));
    let awaited = waits.then(|| slaves.clone());
    Ok((slaves, awaited))
}

/// Who wrote which part of the log. A master begins a new epoch with each start: what it may have lost since its followers
/// last heard of it is told apart by that from what it writes now. One that waits for others does so when it has what they have. `birth` decides
/// the number of an epoch that begins now. Also returns whether that epoch is missing, because the disk is full.
fn epochs(config: &Broker, disk: &dyn Disk, store: &Store, birth: Option<Birth>) -> Result<(Epochs, bool), StartError> {
    let path = config.epoch_file();
    let wrong = |reason: String| StartError::Epochs { path: path.display().to_string(), reason };
    let backup = path.with_extension("bak");
    let read = |path: &Path| match disk.exists(path) {
        false => Ok(None),
        true => {
            let content = disk.read(path).map_err(|error| wrong(error.to_string()))?;
            Epochs::from_file(&String::from_utf8_lossy(&content)).map(Some).map_err(|error| wrong(error.to_string()))
        }
    };
    let mut epochs = match read(&path) {
        Ok(Some(epochs)) => epochs,
        Ok(None) => read(&backup)?.unwrap_or_default(),
        // Replaced atomically by us, but not by Java.
        Err(error) => read(&backup)?.ok_or(error)?,
    };
    let (first, end) = store.view().log_range();
    // What is behind the end was lost with it.
    epochs.cut(end + 1);
    if let Some(birth) = birth {
        if epochs.newest().is_none() && end > first {
            epochs.begin(Epoch { number: 1, start: first });
        }
        epochs.advance(first);
        let mut begun = epochs.clone();
        begun.begin(Epoch { number: epochs.next_number(birth), start: end });
        match disk.replace(&path, begun.to_file().as_bytes(), Some(&backup)) {
            Ok(()) => epochs = begun,
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(path = %path.display(), %error, "the new epoch is not saved yet; the broker only serves reads until the disk has room");
                return Ok((epochs, true));
            }
            Err(error) => return Err(wrong(error.to_string())),
        }
    }
    Ok((epochs, false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::SystemDisk;

    #[test]
    fn a_master_waits_for_the_slaves_it_had_when_they_may_know_more() {
        const ACTING: &str = "enableSlaveActingMaster = true\ntotalReplicas = 2";
        let check = |keys: &str, files: &[(&str, &str)], expected: Option<&str>| {
            let folder = tempfile::tempdir().unwrap();
            let config = crate::broker::testing::broker(folder.path(), keys);
            for (name, content) in files {
                SystemDisk.replace(&folder.path().join(name), content.as_bytes(), None).unwrap();
            }
            let awaited = slaves(&config, &SystemDisk).unwrap().1;
            assert_eq!(awaited.map(|slaves| slaves.to_file()).as_deref(), expected, "{keys} {files:?}");
        };
        let had = ("slaves", "1\n");
        check("", &[had], None);
        check("", &[had, ("abort", "")], Some("1\n"));
        check("", &[("abort", "")], None);
        // It stopped in order, and its slave has acted for it.
        check(ACTING, &[had], Some("1\n"));
        check(ACTING, &[], None);
        check("", &[("slaves", "*\n*1\n1\n")], Some("*\n*1\n1\n"));
        // Told again: it may be another one.
        check("", &[("slaves", "*\n*1\n1\n"), ("give-way", "")], Some("*\n1\n"));
    }
}
