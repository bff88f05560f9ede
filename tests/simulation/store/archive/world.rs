//! The group, and what its brokers and its Controller would do with the stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::{TOPIC_FLOORS, TOPIC_TOMBSTONES};
use mqcontainer_store::owner::StoreOwner;
use mqcontainer_store::{
    Append, AppendError, Appended, ArchiveAccess, ArchiveCache, ArchivePolicy, ArchiveRole, CommitOffsetSource, Job,
    NewMessage, Options, Progress, ReadMode, Store, TopicFloor, TopicRetention,
};

use super::bugs::Bug;
use super::coverage::Coverage;
use super::history::{History, Message};
use super::member::{Member, Process, Step};
use super::mistakes::StoreCopy;
use super::network::{Connection, Network, trace};
use crate::disk::{Crash, SimDisk};
use crate::store::world::{LOG_FILE_BYTES, message, options, path};
use crate::support::rng::SeededRng;

pub const TOPICS: [&str; 3] = ["a", "b", "c"];
pub const QUEUES: i32 = 2;
pub const FILE_BYTES: i64 = LOG_FILE_BYTES as i64;
pub const FILE_RESERVED_MILLIS: i64 = 60_000;
/// A disk usage at which expired files are deleted at any hour.
pub const EXPIRING_DISK_USAGE: f64 = 0.8;
/// Short enough for many uploads from files that are not full.
pub const UPLOAD_WITHIN: Duration = Duration::from_secs(50);
pub const LONG_RETENTION: TopicRetention = TopicRetention { millis: Some(86_400_000), bytes: None };

#[derive(Clone, Copy, Debug, Default)]
pub struct Scenario {
    pub members: usize,
    pub starts_with_bucket: bool,
    pub switches_to_bucket: bool,
    /// The size of each member's cache. Without a cache, no read can overlook a deleted object.
    pub cache_bytes: u64,
    /// The share of the requests that fail.
    pub failure_percent: u64,
    /// The share of the requests during which other actions run.
    pub slow_percent: u64,
    /// The share of the chosen faults that are injected.
    pub fault_percent: u64,
    pub delete_after_millis: i64,
    pub drops_on_full_disk: bool,
    /// Whether the faults include an operator's mistakes.
    pub has_mistakes: bool,
    pub bug: Option<Bug>,
}

/// The archived topics.
#[derive(Clone, Default)]
pub struct Policy(pub BTreeMap<&'static str, TopicRetention>);

impl ArchivePolicy for Policy {
    fn archived_retention(&self, topic: &str) -> Option<TopicRetention> {
        self.0.get(topic).copied()
    }

    fn archives_any(&self) -> bool {
        !self.0.is_empty()
    }
}

pub struct World {
    pub scenario: Scenario,
    pub rng: SeededRng,
    /// The reading of all clocks, in milliseconds.
    pub now: i64,
    pub members: Vec<Member>,
    pub leader: Option<usize>,
    pub network: Arc<Network>,
    /// Whether a member that starts now uses the bucket.
    pub uses_bucket: bool,
    /// The data objects that were in the members' directories at the switch to the bucket.
    pub objects_to_move: BTreeSet<String>,
    pub policy: Policy,
    pub history: History,
    /// No failover truncates the log before this offset: it follows each deletion of a topic or of a file, and the
    /// offset at which a replica has copied the queues' max offsets.
    stable_end: PhysicalOffset,
    /// The number of actions until the faults end.
    pub actions_left: u64,
    pub outage_ends_at: i64,
    /// Runs once, during the next request of a step.
    pub scripted_action: Option<fn(&mut World)>,
    /// How many starts and ends of requests pass before `scripted_action` runs.
    pub scripted_action_delay: usize,
    /// A copy of a member's store that runs beside the group.
    pub copy: Option<StoreCopy>,
    pub coverage: Coverage,
}

/// A step that is about to run.
pub struct StartedStep {
    pub member: usize,
    pub job: Job,
    pub disk: SimDisk,
    /// Set if the process dies after the step has made this many changes to the disk.
    pub fatal_change: Option<u64>,
}

/// The world behind a lock, which is released while a step runs.
pub struct Simulation(Arc<Mutex<World>>);

impl Simulation {
    /// Starts a group whose first member leads.
    pub fn new(seed: u64, scenario: Scenario, coverage: &Coverage) -> Simulation {
        let mut rng = SeededRng::new(seed);
        let simulation = Simulation(Arc::new_cyclic(|world: &Weak<Mutex<World>>| {
            let world = Weak::clone(world);
            let wait = move || Simulation(world.upgrade().unwrap()).act_during_request();
            Mutex::new(World {
                scenario,
                now: 1_700_000_000_000,
                members: (0..scenario.members).map(|_| Member::new(rng.next())).collect(),
                leader: None,
                network: Arc::new(Network::new(rng.next(), coverage.clone(), wait)),
                uses_bucket: scenario.starts_with_bucket,
                objects_to_move: BTreeSet::new(),
                policy: Policy::default(),
                history: History::default(),
                stable_end: PhysicalOffset(0),
                actions_left: 0,
                outage_ends_at: 0,
                scripted_action: None,
                scripted_action_delay: 0,
                copy: None,
                coverage: coverage.clone(),
                rng,
            })
        }));
        let mut world = simulation.world();
        (0..scenario.members).for_each(|member| world.start(member));
        world.promote(0);
        drop(world);
        simulation
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.0.try_lock().expect("the world is already locked")
    }

    pub fn act(&self) {
        let step = self.world().act();
        step.into_iter().for_each(|step| self.run_step(step));
    }

    fn act_during_request(&self) {
        // If the world is locked, the request comes from one of the simulator's own reads.
        let count = self.0.try_lock().map_or(0, |mut world| world.actions_during_request());
        (0..count).for_each(|_| self.act());
    }

    pub fn run_step(&self, StartedStep { member, job, disk, fatal_change }: StartedStep) {
        if let Some(changes) = fatal_change {
            let mut world = self.world();
            disk.crash_after_changes(changes, |disk| drop(job.run(disk)));
            world.coverage.record("deaths during a step");
            world.members[member].has_died_in_step = true;
            return world.crash_at_random(member);
        }
        let done = job.run(&disk);
        let mut world = self.world();
        world.members[member].process().step = Step::Done(done);
        world.check_deletions();
    }
}

impl Drop for World {
    /// The views refer to the network through their buckets.
    fn drop(&mut self) {
        self.network.forget_views();
    }
}

impl World {
    pub fn clocks(&self) -> Now {
        Now { wall: Millis(self.now), steady: Moment(self.now) }
    }

    pub fn trace(&self, line: impl FnOnce() -> String) {
        trace(|| format!("{:>7} {}", self.now - 1_700_000_000_000, line()));
    }

    /// Returns the options of a store that reaches the bucket through `connection`.
    pub fn options(&mut self, connection: &Connection) -> Options {
        let bucket = self.uses_bucket.then(|| Arc::new(connection.clone()) as Arc<dyn ObjectStore>);
        let owner = StoreOwner { cluster: "c".to_owned(), broker: "b".to_owned(), member: None };
        let mut options = Options {
            commit_offset_source: Some(CommitOffsetSource::InCheckpoint),
            may_truncate_committed: true,
            drops_unarchived_on_full_disk: self.scenario.drops_on_full_disk,
            owner: Some((owner, self.rng.next())),
            archive: Some(ArchiveAccess { bucket, cache: ArchiveCache::new(self.scenario.cache_bytes) }),
            ..options(FlushDiskType::Async)
        };
        options.store.retention.file_reserved = Duration::from_millis(FILE_RESERVED_MILLIS.unsigned_abs());
        let delete_after_millis = if self.has_bug(Bug::DeleteAtOnce) { 0 } else { self.scenario.delete_after_millis };
        options.archive_times.delete_after = Duration::from_millis(delete_after_millis.unsigned_abs());
        options.archive_times.upload_within = UPLOAD_WITHIN;
        options
    }

    pub fn start(&mut self, index: usize) {
        let now = self.members[index].local_time(self.clocks());
        let connection = Connection::new(&self.network, index, self.members[index].disk_id);
        let options = self.options(&connection);
        if self.has_bug(Bug::ForgetAwaitedHistory) {
            self.members[index].disk.delete_durably(&path("archive/incomplete"));
        }
        let member = &mut self.members[index];
        member.disk.set_now(self.now);
        member.disk.set_used_ratio(Some(EXPIRING_DISK_USAGE));
        let mut store = Store::open(options, Arc::new(member.disk.clone()), now, &Progress::default()).unwrap();
        store.follow_master();
        store.set_archive_peers(Arc::new(connection.clone()));
        store.set_archive_policy(Arc::new(self.policy.clone()));
        member.diverges_at.take_if(|position| store.written() <= *position);
        member.process =
            Some(Process { store, connection, has_bucket: self.uses_bucket, jobs: Vec::new(), step: Step::None });
        member.note_log_start();
        self.network.state().views.insert(index, member.view());
        self.trace(|| format!("n{index} starts with the log {:?}", self.members[index].view().log_range()));
    }

    pub fn crash(&mut self, member: usize, crash: Crash) {
        self.trace(|| format!("n{member} ends: {crash:?}"));
        self.raise_stable_end();
        self.members[member].process = None;
        self.members[member].disk.crash(crash);
        self.members[member].has_lost_records |= crash == Crash::Power;
        self.leader.take_if(|leader| *leader == member);
        let mut network = self.network.state();
        network.views.remove(&member);
        network.leader = self.leader;
    }

    /// Returns whether a failover can still remove all that a member's log has of a queue whose first messages have expired.
    pub fn may_lose_a_whole_queue(&self, member: usize) -> bool {
        let log_start = self.members[member].log_start.unwrap_or_default();
        let mut seen = BTreeSet::new();
        let retained = self.history.messages.iter().filter(|message| message.position >= log_start);
        let mut firsts = retained.filter(|message| seen.insert((message.topic, message.queue)));
        firsts.any(|first| first.offset.0 > 0 && first.position >= self.stable_end)
    }

    fn raise_stable_end(&mut self) {
        self.stable_end = self.members.iter().filter_map(|it| it.log_start).fold(self.stable_end, Ord::max);
    }

    pub fn electable_members(&mut self) -> Vec<usize> {
        self.raise_stable_end();
        let is_electable =
            |member: &Member| member.has_matching_log() && member.view().log_range().1 >= self.stable_end;
        (0..self.members.len()).filter(|index| is_electable(&self.members[*index])).collect()
    }

    /// Makes a member the leader. The records that it lacks are lost.
    pub fn promote(&mut self, index: usize) {
        if !self.members[index].view().uses_archive() {
            // No topic has a retention. If the replicas that know the archive are down, the leader takes it for absent.
            self.history.messages.iter_mut().for_each(|message| message.must_be_archived = false);
        }
        let end = self.members[index].store().written();
        self.trace(|| format!("n{index} leads from {end}"));
        self.coverage.record_if(self.members[index].was_wiped, "wiped replicas promoted");
        self.coverage.record_if(self.members[index].view().awaits_archive(), "incomplete replicas promoted");
        self.coverage.record_if(self.history.truncate(end), "floors lost in a failover");
        for member in &mut self.members {
            if member.process.as_ref().is_none_or(|process| process.store.written() > end) {
                member.diverges_at = Some(member.diverges_at.map_or(end, |position| position.min(end)));
            }
            if let Some(process) = &mut member.process {
                process.store.follow_master();
                process.store.set_archive_role(ArchiveRole::Undecided);
            }
        }
        self.leader = Some(index);
        self.network.state().leader = self.leader;
        self.members[index].store().try_promote();
        self.flush_leader();
        assert!(self.members[index].store().is_leading());
        self.members[index].store().set_archive_role(ArchiveRole::Master);
    }

    /// Commits, flushes and dispatches the leader's whole log, and returns its end.
    pub fn flush_leader(&mut self) -> PhysicalOffset {
        let now = self.clocks();
        let leader = &mut self.members[self.leader.unwrap()];
        let end = leader.store().written();
        leader.store().commit(end);
        leader.store().request_flush();
        leader.finish_jobs(now);
        assert_eq!(leader.view().dispatched(), end);
        end
    }

    /// Brings a follower one stage closer to the leader: truncates its log, or copies the leader's.
    pub fn replicate(&mut self, index: usize) {
        let Some(leader) = self.leader.filter(|leader| *leader != index) else { return };
        let source = self.members[leader].view();
        let (source_start, source_end) = source.log_range();
        if let Some(position) = self.members[index].diverges_at {
            return self.request_truncation(index, position);
        }
        let mut at = self.members[index].store().written();
        if at.0 == 0 && source_start.0 > 0 {
            // A broker does not lead before it has replicated up to the offset of the report.
            self.stable_end = self.flush_leader();
            let now = self.clocks();
            self.members[index].store().set_reported_ends(&source.queue_ends());
            self.members[index].finish_jobs(now);
            at = source.log_range().0;
            self.trace(|| format!("n{index} starts its log at {at}"));
        } else if at < source_start {
            return self.wipe(index, true);
        }
        let committed = self.members[leader].store().committed().min(source_end);
        self.members[index].disk.set_now(self.now);
        let store = self.members[index].store();
        store.set_archive_role(ArchiveRole::Following);
        while let Some(bytes) = source.read_log_bytes(at, 1 << 20, ReadMode::Blocking).unwrap() {
            at = match store.append_replicated(at, bytes, Millis(self.now)) {
                Err(AppendError::Busy) => break,
                result => result.unwrap(),
            };
        }
        store.commit(committed.min(store.written()));
        self.members[index].note_log_start();
    }

    fn request_truncation(&mut self, index: usize, to: PhysicalOffset) {
        let member = &mut self.members[index];
        let result = member.store().truncate(to);
        if result == Err(AppendError::Busy) {
            return;
        }
        result.unwrap();
        member.has_lost_records = true;
        let manifests = member.archive_directory().list("manifests").unwrap();
        let newest_base =
            manifests.iter().filter_map(|it| it.name["manifests/".len()..][..20].parse::<i64>().ok()).max();
        self.coverage
            .record_if(newest_base.is_some_and(|base| base + FILE_BYTES > to.0), "truncations of archived files");
        self.coverage.record_if(member.is_in_step(), "truncations during a step");
        self.trace(|| format!("n{index} truncates its log to {to}"));
    }

    /// Gives a follower an empty disk, unless the leader still needs its archive. A replica that only discards its log
    /// keeps the directory `archive`.
    pub fn wipe(&mut self, index: usize, keeps_directory: bool) {
        let Some(leader) = self.leader.filter(|leader| *leader != index) else { return };
        // A new replica knows only the bucket, so it must wait until the leader has moved its directory there.
        let is_moving = self.uses_bucket && self.has_objects_to_move(leader);
        if self.members[leader].is_incomplete() || is_moving || self.members[index].is_in_step() {
            return;
        }
        self.flush_leader();
        self.crash(index, Crash::Process);
        let old_directory = self.members[index].archive_directory();
        self.members[index] = Member { was_wiped: true, ..Member::new(self.rng.next()) };
        for file in old_directory.list("").unwrap().iter().filter(|_| keeps_directory) {
            let content = old_directory.get(&file.name, 0..file.len).unwrap();
            self.members[index].archive_directory().put(&file.name, content).unwrap();
        }
        self.coverage.record("replicas wiped");
        self.trace(|| format!("n{index} is wiped"));
        self.start(index);
    }

    /// Returns whether a member's directory has objects that belong into the bucket. An upload of truncated records, which
    /// a state in the bucket lists as excluded, stays where it is.
    fn has_objects_to_move(&self, member: usize) -> bool {
        let network = self.network.state();
        let states = network.objects.iter().filter(|(name, _)| name.starts_with("state/"));
        let excluded_in = |content: &[u8]| {
            let mut state: serde_json::Value =
                serde_json::from_str(str::from_utf8(content).ok()?.split_once('\n')?.1).ok()?;
            serde_json::from_value::<Vec<String>>(state["excluded"].take()).ok()
        };
        let excluded = Vec::from_iter(states.filter_map(|(_, state)| excluded_in(&state.content)).flatten());
        let is_excluded = |object: &str| excluded.iter().any(|upload| object.replace('/', "-").contains(upload));
        self.members[member].archive_directory().list("data").unwrap().iter().any(|object| !is_excluded(&object.name))
    }

    fn append(&mut self, message: NewMessage) -> Appended {
        // Distinct store times give each search by time exactly one right result.
        self.now += 1;
        let leader = &mut self.members[self.leader.unwrap()];
        leader.disk.set_now(self.now);
        let appends = [Append { messages: vec![message].into() }];
        let appended = leader.store().append(&appends, Millis(self.now)).remove(0).unwrap();
        leader.store().commit(appended.end);
        leader.note_log_start();
        appended
    }

    pub fn send(&mut self, topic: &'static str, queue: i32, body_bytes: usize) {
        let key = format!("key{:x}", self.rng.next());
        let appended = self.append(message(topic, queue, &vec![b'x'; body_bytes], &format!("KEYS\u{1}{key}\u{2}")));
        let queue = QueueId(queue);
        let position = appended.physical_offsets[0];
        let offset = appended.queue_offset;
        let expected = self.history.newest(topic, queue).map_or(QueueOffset(0), |newest| newest.offset + 1);
        assert_eq!(offset, expected, "the offsets of queue {queue} of {topic} must continue");
        let view = self.members[self.leader.unwrap()].view();
        let record = view.read_log_bytes(position, (appended.end - position) as usize, ReadMode::Blocking);
        self.history.messages.push(Message {
            topic,
            queue,
            offset,
            position,
            store_time: Millis(self.now),
            key,
            record: record.unwrap().unwrap(),
            must_be_archived: self.policy.0.contains_key(topic),
        });
    }

    /// Appends a message of a topic that is never archived.
    pub fn fill_log(&mut self, body_bytes: usize) {
        self.append(message("filler", 0, &vec![b'x'; body_bytes], ""));
    }

    pub fn append_floor(&mut self, topic: &'static str, position: PhysicalOffset) {
        let appended = self.append(message(TOPIC_FLOORS, 0, TopicFloor { topic, position }.to_string().as_bytes(), ""));
        self.history.note_hiding(topic, position, self.now);
        self.history.add_floor(topic, position, appended.physical_offsets[0]);
        self.trace(|| format!("the floor of {topic} is {position}, recorded at {}", appended.physical_offsets[0]));
    }

    pub fn purge(&mut self, topic: &'static str) {
        let end = self.members[self.leader.unwrap()].store().written();
        self.append_floor(topic, end);
        self.coverage.record("purges");
    }

    /// Deletes a topic. The next send creates it again.
    pub fn delete_topic(&mut self, topic: &'static str) {
        let archived_bytes = self.members[self.leader.unwrap()].view().archived_bytes(topic);
        self.coverage.record_if(archived_bytes > 0, "archived topics deleted");
        let position = self.append(message(TOPIC_TOMBSTONES, 0, topic.as_bytes(), "")).physical_offsets[0];
        self.history.note_hiding(topic, position, self.now);
        self.history.add_deletion(topic, position);
        self.trace(|| format!("{topic} is deleted at {position}"));
        self.stable_end = self.flush_leader();
    }

    pub fn set_retention(&mut self, topic: &'static str, retention: Option<TopicRetention>) {
        self.trace(|| format!("the retention of {topic} is {retention:?}"));
        self.raise_stable_end();
        let log_starts = self.members.iter().filter_map(|member| member.log_start);
        let in_any_log = log_starts.min().unwrap_or_default();
        let messages = self.history.messages.iter_mut().filter(|message| message.topic == topic);
        if let Some(retention) = retention {
            messages.filter(|it| it.position >= self.stable_end).for_each(|message| message.must_be_archived = true);
            self.coverage.record_if(self.policy.0.insert(topic, retention).is_none(), "retentions added");
        } else {
            messages.filter(|it| it.position >= in_any_log).for_each(|message| message.must_be_archived = false);
            self.coverage.record_if(self.policy.0.remove(topic).is_some(), "retentions removed");
        }
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            process.store.set_archive_policy(Arc::new(self.policy.clone()));
        }
    }

    /// Reports the result of a member's step if it is done, or returns the step if it is waiting.
    pub fn advance_step(&mut self, index: usize) -> Option<StartedStep> {
        let now = self.clocks();
        let member = &mut self.members[index];
        match std::mem::take(&mut member.process().step) {
            Step::Waiting(job) => {
                member.process().step = Step::Running;
                let step = StartedStep { member: index, job, disk: member.disk.clone(), fatal_change: None };
                self.trace(|| {
                    format!("n{index} starts a step with the log {:?}", self.members[index].view().log_range())
                });
                return Some(step);
            }
            Step::Done(done) => {
                member.complete(done, now);
                self.trace(|| format!("n{index} ends a step: {}", self.describe(index)));
            }
            step => member.process().step = step,
        }
        None
    }

    pub fn describe(&self, index: usize) -> String {
        let view = self.members[index].view();
        let status = view.archive_status().unwrap_or_default();
        format!(
            "log {:?}, {} objects, {} damaged, backlog {}, incomplete {}, failure {:?}",
            view.log_range(),
            status.objects,
            status.damaged_objects,
            status.backlog_bytes,
            status.is_incomplete,
            status.failure
        )
    }
}
