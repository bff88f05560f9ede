//! One member of a Raft group whose only state is a sum. Each log entry is a number, and the member adds up the
//! committed entries. It consists of a replicated log and the store that holds it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::raft::{MemberId, Membership, Message, Term};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_quorum::epoch_log::EpochLog;
use mqcontainer_quorum::{self as quorum, Effect, LogExtent, ReplicatedLog};
use mqcontainer_raft::{self as raft, Event, HardState, Raft};
use mqcontainer_replication::epochs::{EpochSeed, Epochs};
use mqcontainer_store::{Append, CommitOffsetSource, Options, Progress, ReadMode, Store};

use crate::configuration::broker_in;
use crate::store::world::message;

/// The topic under which log entries are stored as messages.
const TOPIC: &str = "SUM";
/// The maximum number of bytes replicated in one step.
const REPLICATION_BYTES_MAX: usize = 4_096;

pub struct Member {
    id: MemberId,
    root: PathBuf,
    log: ReplicatedLog,
    store: Store,
    disk: Arc<dyn Disk>,
    now: Now,
    effects: Vec<Effect>,
    /// The term and the leader that this member follows.
    following: Option<(Term, MemberId)>,
    /// Whether the member has been elected, but its store does not accept appends yet.
    is_promotion_pending: bool,
    pub sum: i64,
}

impl Member {
    /// Opens a member, reusing its files if they exist. The Raft hard state (term, vote and membership) is kept in the
    /// file `promises`, and the epochs in `epochs`.
    pub fn open(root: &Path, id: usize, now: i64) -> Member {
        std::fs::create_dir_all(root).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
        let now = time_at(now);
        let hard_state = std::fs::read_to_string(root.join("promises")).ok();
        let commits = if hard_state.is_some() { CommitOffsetSource::InCheckpoint } else { CommitOffsetSource::Unknown };
        let broker = broker_in(root);
        let options =
            Options { commit_offset_source: Some(commits), ..Options::new(broker.store, broker.delay_levels) };
        let mut store = Store::open(options, Arc::clone(&disk), now, &Progress::default()).unwrap();
        store.follow_master();
        let member_id = MemberId(u32::try_from(id).unwrap());
        let hard_state = match hard_state {
            Some(text) => HardState::from_file(&text).unwrap(),
            None => HardState { membership: Membership::initial((0..3).map(MemberId)), ..HardState::default() },
        };
        let epochs = std::fs::read_to_string(root.join("epochs"))
            .map_or_else(|_| Epochs::default(), |text| Epochs::from_file(&text).unwrap());
        // The last argument is the random seed, which differs between the members.
        let raft =
            Raft::new(raft::Options::default(), member_id, hard_state, store.committed(), now.steady, id as u64 + 7);
        let mut log = ReplicatedLog::new(EpochLog::new(epochs, EpochSeed::default()));
        log.raft_member = Some(quorum::Member::new(raft, member_id, "sum", now.steady));
        let mut member = Member {
            id: member_id,
            root: root.to_owned(),
            log,
            store,
            disk,
            now,
            effects: Vec::new(),
            following: None,
            is_promotion_pending: false,
            sum: 0,
        };
        // The sum is kept only in memory, so it is rebuilt from the committed entries.
        member.apply(0);
        member
    }

    pub fn is_leader(&self) -> bool {
        self.log.raft_member.as_ref().is_some_and(quorum::Member::has_leader_lease)
    }

    /// Returns the leader that this member follows, which is `None` for the leader itself.
    pub fn leader(&self) -> Option<MemberId> {
        self.following.map(|(_, leader)| leader)
    }

    /// Handles a message from another member.
    pub fn receive(&mut self, from: MemberId, message: Message) {
        self.handle_event(Event::Message { from, message });
    }

    fn handle_event(&mut self, event: Event) {
        let extent = self.extent();
        self.log.handle_event(extent, event, &mut self.effects);
    }

    fn extent(&self) -> LogExtent {
        let end = self.store.written();
        LogExtent { end, durable: end, fsynced: self.store.flushed() }
    }

    /// Advances the time, applies all pending effects and returns the messages to send.
    pub fn turn(&mut self, now: i64) -> Vec<(MemberId, Message)> {
        self.now = time_at(now);
        self.log.set_time(self.now.steady);
        let extent = self.extent();
        self.log.tick(extent, &mut self.effects);
        let mut outbox = Vec::new();
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.apply_effect(effect, &mut outbox);
            }
        }
        if self.is_promotion_pending && self.store.try_promote() {
            self.is_promotion_pending = false;
            self.log.on_promoted(self.store.written());
            self.save_epochs();
        }
        for job in self.store.take_due_jobs(self.now) {
            let job_result = job.run(&*self.disk);
            self.store.complete(job_result, self.now.wall);
        }
        let before = self.committed_count();
        // Dispatch the newly committed entries to the consume queue, from which `apply` reads them.
        self.store.reput(&mut Vec::new());
        self.apply(before);
        outbox
    }

    fn apply_effect(&mut self, effect: Effect, outbox: &mut Vec<(MemberId, Message)>) {
        match effect {
            Effect::Save { hard_state } => {
                std::fs::write(self.root.join("promises"), hard_state.to_file()).unwrap();
                self.handle_event(Event::Saved { hard_state });
            }
            Effect::Send { to, message } => outbox.push((to, message)),
            Effect::Commit { end } => self.store.commit(end),
            Effect::StepDown { .. } => self.store.follow_master(),
            Effect::Elected { .. } => (self.is_promotion_pending, self.following) = (true, None),
            Effect::Follow { term, leader } => self.following = leader.map(|leader| (term, leader)),
            // A new leader appends a marker as the first entry of its term.
            Effect::AppendMarker { term, text } => {
                let end = self.append("MARKS", text);
                let extent = self.extent();
                self.log.on_marker_appended(extent, term, Ok(end), &mut self.effects);
            }
            Effect::BecameLeader { .. } | Effect::Probe { .. } | Effect::MembershipChanged { .. } => {}
            Effect::Fail { reason } => panic!("{reason}"),
        }
    }

    fn save_epochs(&mut self) {
        if let Some(text) = self.log.epoch_log.begin_write(self.now.steady) {
            std::fs::write(self.root.join("epochs"), text).unwrap();
            self.log.epoch_log.on_write_finished(self.now.steady, true);
        }
    }

    /// Appends an entry that adds `number` to the sum. The member must be the leader.
    pub fn add(&mut self, number: i64) {
        self.append(TOPIC, number.to_string());
    }

    fn append(&mut self, topic: &str, text: String) -> PhysicalOffset {
        let message = message(topic, 0, text.as_bytes(), "");
        let appended = self.store.append(&[Append { messages: [message].into() }], self.now.wall);
        appended.into_iter().next().unwrap().unwrap().end
    }

    /// Performs one step of replication from `leader`, in place of a real link. Does nothing unless both are in the
    /// same term.
    pub fn replicate_from(&mut self, leader: &mut Member) {
        let Some((term, _)) = self.following else { return };
        let is_in_term = |member: &Option<quorum::Member>| member.as_ref().is_some_and(|member| member.term() == term);
        let accepts_followers = leader.log.raft_member.as_ref().is_some_and(quorum::Member::accepts_followers);
        if !is_in_term(&leader.log.raft_member) || !accepts_followers {
            return;
        }
        let (own_end, leader_end) = (self.store.written(), leader.store.written());
        if self.log.epoch_log.epochs() != leader.log.epoch_log.epochs() {
            let (epochs, leader_epochs) = (self.log.epoch_log.epochs(), leader.log.epoch_log.epochs());
            let common_end = if own_end.0 == 0 {
                Some(own_end)
            } else {
                epochs.consistent_point_with_elected(own_end, leader_epochs, leader_end)
            };
            let common_end = common_end.expect("the logs of one group must have a common prefix");
            if common_end < own_end {
                // Truncation runs as a store job. The next step compares the logs again.
                return self.store.truncate(common_end).unwrap();
            }
            self.log.epoch_log.adopt(Epochs::clone(leader_epochs));
            self.save_epochs();
            self.handle_event(Event::LeaderLinkEstablished { term, end: leader_end });
            leader.handle_event(Event::FollowerLinkOpened { member: self.id, term });
        }
        if let Some(bytes) =
            leader.store.view().read_log_bytes(own_end, REPLICATION_BYTES_MAX, ReadMode::Blocking).unwrap()
        {
            self.store.append_replicated(own_end, bytes, self.now.wall).unwrap();
        }
        let end = self.store.written();
        self.handle_event(Event::Matched { member: self.id, term, end });
        leader.handle_event(Event::Matched { member: self.id, term, end });
    }

    /// Returns the number of entries that are committed and readable.
    fn committed_count(&self) -> i64 {
        self.store.view().queue_range(TOPIC, QueueId(0)).max.0
    }

    /// Applies the committed entries from queue offset `from` onward by adding them to the sum.
    fn apply(&mut self, from: i64) {
        let view = self.store.view();
        for offset in from..self.committed_count() {
            let queue_entry =
                view.queue_entry(TOPIC, QueueId(0), QueueOffset(offset), ReadMode::Blocking).unwrap().unwrap();
            let record = view.record_at(queue_entry.physical_offset, ReadMode::Blocking).unwrap().unwrap();
            let entry = RecordView::parse(&record, BodyCrc::Check).unwrap();
            self.sum += std::str::from_utf8(entry.body).unwrap().parse::<i64>().unwrap();
        }
    }
}

fn time_at(millis: i64) -> Now {
    Now { wall: Millis(1_700_000_000_000 + millis), steady: Moment(millis) }
}
