//! One member: a log among its copies, its bytes, and a sum that is made of its entries.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::env::{Disk, SystemDisk};
use mqcontainer::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::raft::{MemberId, Membership, Message, Term};
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::quorum::epoch_log::EpochLog;
use mqcontainer::quorum::{self, Effect, Extent, ReplicatedLog};
use mqcontainer::raft::{self, Event, HardState, Raft};
use mqcontainer::replication::epochs::{Birth, Epochs};
use mqcontainer::store::{Append, Commits, NewMessage, Options, Patience, Progress, Store};

use crate::support;

/// Entries are messages of this topic.
const TOPIC: &str = "SUM";
/// Bytes that are copied in one step.
const COPIED_MAX: usize = 4_096;

pub struct Member {
    me: MemberId,
    root: PathBuf,
    log: ReplicatedLog,
    store: Store,
    disk: Arc<dyn Disk>,
    now: Now,
    effects: Vec<Effect>,
    follows: Option<(Term, MemberId)>,
    was_elected: bool,
    pub sum: i64,
}

impl Member {
    /// Its files of before, if there are any. What it has promised is kept in the file `promises`, its epochs in `epochs`.
    pub fn open(root: &Path, id: usize, now: i64) -> Member {
        std::fs::create_dir_all(root).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
        let now = at(now);
        let hard = std::fs::read_to_string(root.join("promises")).ok();
        let commits = if hard.is_some() { Commits::InCheckpoint } else { Commits::Unknown };
        let options = Options { commits: Some(commits), ..support::store::options(root, "").unwrap() };
        let mut store = Store::open(options, Arc::clone(&disk), now, &Progress::default()).unwrap();
        store.follow_master();
        let me = MemberId(u32::try_from(id).unwrap());
        let hard = match hard {
            Some(text) => HardState::from_file(&text).unwrap(),
            None => HardState { membership: Membership::first((0..3).map(MemberId)), ..HardState::default() },
        };
        let epochs = std::fs::read_to_string(root.join("epochs"))
            .map_or_else(|_| Epochs::default(), |text| Epochs::from_file(&text).unwrap());
        let raft = Raft::new(raft::Options::default(), me, hard, store.committed(), now.steady, id as u64 + 7);
        let mut log = ReplicatedLog::new(EpochLog::new(epochs, Birth::default()));
        log.member = Some(quorum::Member::new(raft, me, "sum", now.steady));
        let mut member = Member {
            me,
            root: root.to_owned(),
            log,
            store,
            disk,
            now,
            effects: Vec::new(),
            follows: None,
            was_elected: false,
            sum: 0,
        };
        // The sum is in memory only: it is made again of what is committed.
        member.apply(0);
        member
    }

    pub fn leads(&self) -> bool {
        self.log.member.as_ref().is_some_and(quorum::Member::is_sure_to_lead)
    }

    pub fn leader(&self) -> Option<MemberId> {
        self.follows.map(|(_, leader)| leader)
    }

    /// Another member says something.
    pub fn hear(&mut self, from: MemberId, message: Message) {
        self.tell(Event::Message { from, message });
    }

    fn tell(&mut self, event: Event) {
        let extent = self.extent();
        self.log.hear(extent, event, &mut self.effects);
    }

    fn extent(&self) -> Extent {
        let end = self.store.written();
        Extent { end, durable: end, has_room: true }
    }

    /// What follows from all that it has heard and from the time; returns what it says.
    pub fn turn(&mut self, now: i64) -> Vec<(MemberId, Message)> {
        self.now = at(now);
        self.log.elapse(self.now.steady);
        let extent = self.extent();
        self.log.upkeep(extent, &mut self.effects);
        let mut said = Vec::new();
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.obey(effect, &mut said);
            }
        }
        if self.was_elected && self.store.lead() {
            self.was_elected = false;
            self.log.led(self.store.written());
            self.save_epochs();
        }
        for job in self.store.jobs(self.now) {
            let done = job.run(&*self.disk);
            self.store.complete(done, self.now.wall);
        }
        let before = self.counted();
        self.store.follow(&mut Vec::new());
        self.apply(before);
        said
    }

    fn obey(&mut self, effect: Effect, said: &mut Vec<(MemberId, Message)>) {
        match effect {
            Effect::Save { hard } => {
                std::fs::write(self.root.join("promises"), hard.to_file()).unwrap();
                self.tell(Event::Saved { hard });
            }
            Effect::Send { to, message } => said.push((to, message)),
            Effect::Commit { end } => self.store.commit(end),
            Effect::StepsDown { .. } => self.store.follow_master(),
            Effect::Elected { .. } => (self.was_elected, self.follows) = (true, None),
            Effect::Follows { term, leader } => self.follows = leader.map(|leader| (term, leader)),
            Effect::Mark { term, text } => {
                let end = self.append("MARKS", text);
                let extent = self.extent();
                self.log.marked(extent, term, Ok(end), &mut self.effects);
            }
            Effect::Leads { .. } | Effect::Members { .. } => {}
            Effect::Fail { reason } => panic!("{reason}"),
        }
    }

    fn save_epochs(&mut self) {
        if let Some(text) = self.log.epoch_log.take_unsaved(self.now.steady) {
            std::fs::write(self.root.join("epochs"), text).unwrap();
            self.log.epoch_log.written(self.now.steady, true);
        }
    }

    /// An entry of the leader.
    pub fn add(&mut self, number: i64) {
        self.append(TOPIC, number.to_string());
    }

    fn append(&mut self, topic: &str, text: String) -> PhysicalOffset {
        let body = Bytes::from(text);
        let message = NewMessage { body, ..support::store::message(topic, 0, Bytes::new()) };
        let appended = self.store.append(&[Append { messages: [message].into() }], self.now.wall);
        appended.into_iter().next().unwrap().unwrap().end
    }

    /// What links do: the log becomes that of the leader, as far as both are in one term.
    pub fn copy(&mut self, leader: &mut Member) {
        let Some((term, _)) = self.follows else { return };
        let is_linked = |member: &Option<quorum::Member>| member.as_ref().is_some_and(|member| member.term() == term);
        let lets_in = leader.log.member.as_ref().is_some_and(quorum::Member::lets_followers_in);
        if !is_linked(&leader.log.member) || !lets_in {
            return;
        }
        let (own, theirs) = (self.store.written(), leader.store.written());
        if self.log.epoch_log.epochs() != leader.log.epoch_log.epochs() {
            let (epochs, other) = (self.log.epoch_log.epochs(), leader.log.epoch_log.epochs());
            let agreement = if own.0 == 0 { Some(own) } else { epochs.agreement_with_elected(own, other, theirs) };
            let agreement = agreement.expect("members of one group have something in common");
            if agreement < own {
                // A job does it; the next step looks again.
                return self.store.cut_back(agreement).unwrap();
            }
            self.log.epoch_log.adopt(Epochs::clone(other));
            self.save_epochs();
            self.tell(Event::Following { term, end: theirs });
            leader.tell(Event::Linked { member: self.me, term });
        }
        if let Some(bytes) = leader.store.view().log_bytes(own, COPIED_MAX, Patience::MayBlock).unwrap() {
            self.store.append_raw(own, bytes, self.now.wall).unwrap();
        }
        let end = self.store.written();
        self.tell(Event::Matched { member: self.me, term, end });
        leader.tell(Event::Matched { member: self.me, term, end });
    }

    /// Entries that are committed and shown.
    fn counted(&self) -> i64 {
        self.store.view().queue_range(TOPIC, QueueId(0)).max.0
    }

    /// The state machine: entries from that number on are added.
    fn apply(&mut self, from: i64) {
        let view = self.store.view();
        for number in from..self.counted() {
            let unit = view.queue_unit(TOPIC, QueueId(0), QueueOffset(number), Patience::MayBlock).unwrap().unwrap();
            let record = view.record_at(unit.physical, Patience::MayBlock).unwrap().unwrap();
            let entry = RecordView::parse(&record, BodyCrc::Check).unwrap();
            self.sum += std::str::from_utf8(entry.body).unwrap().parse::<i64>().unwrap();
        }
    }
}

fn at(millis: i64) -> Now {
    Now { wall: Millis(1_700_000_000_000 + millis), steady: Moment(millis) }
}
