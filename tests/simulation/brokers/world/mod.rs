//! The queue of events and what happens at each.
//!
//! ```text
//! faults.rs  load, crashes, starts     links.rs  what the tasks of links do     group.rs  NameServer, calls between members, who leads
//! copies.rs  what followers give up, an operator     cleaning.rs  retention     damage.rs  turned bits and deleted files
//! delays.rs  delayed messages     folders.rs  wrong folders     replacing.rs  new disks, one after the other
//! ```

mod cleaning;
mod copies;
mod damage;
mod delays;
mod faults;
mod folders;
mod group;
mod links;
mod replacing;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::broker::Presence;
use mqcontainer::broker::engine::action::AfterEscape;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::engine::scan::Scan;
use mqcontainer::config::FlushDiskType;
use mqcontainer::env::{Disk, OpenMode};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ha::{Dialect, Head, Welcome};
use mqcontainer::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueOffset};
use mqcontainer::protocol::record::RecordHead;
use mqcontainer::replication::Incoming;
use mqcontainer::replication::follower;
use mqcontainer::replication::progress::SessionId;
use mqcontainer::replication::sender::{self, Sender};
use mqcontainer::store::{Job, Patience};

use crate::brokers::bugs::Bug;
use crate::brokers::invariants::{
    acknowledged, admitted, converged, counted, epochs, kept, prefix, replicated, survived,
};
use crate::brokers::load::{Acknowledged, Load};
use crate::brokers::member::{Life, Member, config};
use crate::brokers::network::{LinkId, Message, Network, Way};
use crate::brokers::surroundings::{FileWrite, Kind, Wishes};
use crate::disk::{Chance, Crash, SimDisk};

/// When every run begins.
const BEGIN: i64 = 1_700_000_000_000;
/// The leader is the first member.
const LEADER: usize = 0;
/// Events of a run; an ordinary one has some ten thousand.
const HAPPENINGS_MAX: u64 = 500_000;
/// Simulated milliseconds in which everything must be whole again.
const HEALING: i64 = 90_000;
/// Enough to know how long a record is.
const HEAD_BYTES: usize = 128;
/// Every broker looks at its clock so often, as the actor does.
const LOOKS_EVERY: i64 = 1_000;
/// Of a hundred things that a broker hears so many come while it is busy, and wait for its next turn.
const WAITING_PERCENT: u64 = 20;

/// Something that will happen to a life of a member; nothing when it has died by then.
enum Happening {
    Wake {
        member: usize,
        life: u64,
    },
    Job {
        member: usize,
        life: u64,
        job: Box<Job>,
    },
    File {
        member: usize,
        life: u64,
        write: FileWrite,
    },
    Arrive {
        link: LinkId,
        way: Way,
        message: Message,
    },
    /// The task of a link tells its broker something.
    Linked {
        member: usize,
        life: u64,
        news: Incoming,
    },
    /// A delay level is read from there on.
    ReadDelayed {
        member: usize,
        life: u64,
        level: usize,
        from: QueueOffset,
    },
    /// A broker reads its store for itself.
    Scan {
        member: usize,
        life: u64,
        scan: Arc<dyn Scan>,
    },
    /// Another master has stored a message, or has not answered.
    Escaped {
        member: usize,
        life: u64,
        then: AfterEscape,
        result: Result<(), String>,
    },
    /// Followers look how far their leader is.
    AskLeader,
    /// The NameServer says who is in the group.
    Named,
    /// A request of another member comes.
    Asked {
        call: u64,
        to: usize,
        command: Command,
    },
    /// Its answer comes, or none.
    Called {
        call: u64,
        answer: Result<Command, String>,
    },
    Start {
        member: usize,
    },
    Produce,
    Fault,
    /// An operator looks at the group.
    Operate,
    Heal,
}

/// What a run saw, so that a range of seeds shows what it covered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    pub acknowledged: u64,
    pub power_failures: u64,
    pub process_crashes: u64,
    pub cuts_of_ways: u64,
    pub cuts_of_logs: u64,
    /// Wall clocks that were set.
    pub clocks: u64,
    pub restarts: u64,
    pub links: u64,
    /// Files of a log that were deleted because they had expired.
    pub cleanings: u64,
    /// Masters that led after joining; those that had fetched something; followers that came before.
    pub led: u64,
    pub fetched: u64,
    pub turned_away: u64,
    /// Followers that stood apart until an operator came.
    pub apart: u64,
    pub disks_changed: u64,
    /// Bits that a disk has turned.
    pub turned_bits: u64,
    /// Messages that came at their time; those that other masters took.
    pub delayed: u64,
    pub escaped: u64,
    /// Brokers that found the folder of another one.
    pub folders_mixed_up: u64,
    /// Followers that got a new disk.
    pub replaced: u64,
    /// Leaders that got one, after all their followers.
    pub leaders_replaced: u64,
}

impl Coverage {
    pub fn add(&mut self, other: Coverage) {
        self.acknowledged += other.acknowledged;
        self.power_failures += other.power_failures;
        self.process_crashes += other.process_crashes;
        self.cuts_of_ways += other.cuts_of_ways;
        self.cuts_of_logs += other.cuts_of_logs;
        self.clocks += other.clocks;
        self.restarts += other.restarts;
        self.links += other.links;
        self.cleanings += other.cleanings;
        self.led += other.led;
        self.fetched += other.fetched;
        self.turned_away += other.turned_away;
        self.apart += other.apart;
        self.disks_changed += other.disks_changed;
        self.turned_bits += other.turned_bits;
        self.delayed += other.delayed;
        self.escaped += other.escaped;
        self.folders_mixed_up += other.folders_mixed_up;
        self.replaced += other.replaced;
        self.leaders_replaced += other.leaders_replaced;
    }

    /// A range of seeds that never met one of these proves little.
    pub fn check_nothing_is_missing(&self) {
        // Logs are seldom cut since a master asks its slaves first: of 300 seeds none may have it. A planted mistake shows that it happens.
        let faults = [self.power_failures, self.process_crashes, self.cuts_of_ways, self.cleanings, self.clocks];
        let joining = [self.led, self.fetched, self.turned_away, self.apart, self.disks_changed, self.turned_bits];
        let others = [self.delayed, self.escaped, self.folders_mixed_up, self.leaders_replaced, self.acknowledged];
        assert!(faults.into_iter().chain(joining).chain(others).all(|count| count > 0), "{self:?}");
    }
}

pub struct World {
    now: i64,
    tells: bool,
    queue: BTreeMap<(i64, u64), Happening>,
    number: u64,
    happened: u64,
    faults: Chance,
    traffic: Chance,
    pool: Chance,
    producers: Chance,
    disks: Vec<SimDisk>,
    /// How far the wall clock of each machine is ahead.
    clocks: Vec<i64>,
    times: Chance,
    /// What comes while a member is busy.
    turns: Chance,
    /// How far jobs are when their machine ends.
    interrupted: Chance,
    members: Vec<Member>,
    network: Network,
    load: Load,
    /// What each member had at most, as safe as its flush mode promises.
    held: Vec<i64>,
    /// When the disk of each member is in its place again.
    back: Vec<i64>,
    /// The end of the last message the leader must keep.
    promised: i64,
    epochs: Vec<i32>,
    needed: usize,
    /// Whether the brokers join their group before they take part.
    joins: bool,
    /// Whether the leader may come back with another disk.
    changes_disks: bool,
    group: group::Group,
    copies: copies::Copies,
    healing: bool,
    bug: Option<Bug>,
    damage: damage::Damage,
    delays: delays::Delays,
    folders: folders::Folders,
    replacing: replacing::Replacing,
    pub coverage: Coverage,
}

/// How the brokers of a run begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// As the seed says.
    Drawn,
    /// The master leads from its first moment.
    AtOnce,
    /// They join their group.
    Joining,
}

/// One seed, from the beginning to the end of phase two.
pub fn run(seed: u64, beginning: Beginning, bug: Option<Bug>) -> Result<Coverage, String> {
    let mut world = World::new(seed, beginning, bug);
    world.phases()?;
    Ok(world.coverage)
}

impl World {
    fn new(seed: u64, beginning: Beginning, bug: Option<Bug>) -> World {
        let mut chance = Chance::new(seed);
        let followers = 1 + chance.below(2);
        let in_sync = 1 + chance.below(followers + 1).max(u64::from(chance.percent(80)));
        let beside = chance.percent(25);
        let mut flush = || if chance.percent(60) { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let flushes: Vec<&str> = (0..=followers).map(|_| flush()).collect();
        let node = |id: u64| if id == 1 && beside { 0 } else { usize::try_from(id).unwrap() };
        let [faults, traffic, pool, producers] = [(); 4].map(|()| Chance::new(chance.next()));
        let disks: Vec<SimDisk> = flushes.iter().map(|_| SimDisk::new(chance.next())).collect();
        // Drawn last, and from a stream of its own: the runs of a group that does not join are as they were before.
        let drawn = chance.percent(40);
        let joins = match beginning {
            Beginning::Drawn => drawn && bug.is_none_or(Bug::is_of_joining),
            beginning => beginning == Beginning::Joining,
        };
        let group = format!("totalReplicas = {}\ninSyncReplicas = {in_sync}", followers + 1);
        let acting = if joins { "\nenableSlaveActingMaster = true\nslaveReadEnable = true" } else { "" };
        let member = |(id, flush): (u64, &&str)| {
            let role = if id == 0 { "SYNC_MASTER" } else { "SLAVE" };
            let lines = format!("brokerRole = \"{role}\"\nflushDiskType = \"{flush}\"\n{group}{acting}");
            Member { config: config(id, &lines), node: node(id), life: None, lives: 0, wakes: None }
        };
        let members: Vec<Member> = (0..).zip(&flushes).map(member).collect();
        World {
            now: BEGIN,
            tells: std::env::var("SIM_SEED").is_ok(),
            queue: BTreeMap::new(),
            number: 0,
            happened: 0,
            faults,
            traffic,
            pool,
            producers,
            clocks: vec![0; disks.len()],
            disks,
            held: vec![0; members.len()],
            back: vec![0; members.len()],
            group: group::Group::new(members.len(), Chance::new(chance.next())),
            times: Chance::new(chance.next()),
            copies: copies::Copies::new(members.len(), Chance::new(chance.next())),
            damage: damage::Damage::new(Chance::new(chance.next())),
            delays: delays::Delays::new(members.len(), Chance::new(chance.next())),
            folders: folders::Folders::new(),
            replacing: replacing::Replacing::new(members.len(), Chance::new(chance.next()), bug),
            turns: Chance::new(chance.next()),
            members,
            network: Network::default(),
            load: Load::default(),
            promised: 0,
            epochs: Vec::new(),
            needed: usize::try_from(in_sync - 1).unwrap(),
            joins,
            changes_disks: bug.is_none_or(|bug| bug == Bug::ThrowAway) && chance.percent(50),
            interrupted: Chance::new(chance.next()),
            healing: false,
            bug,
            coverage: Coverage::default(),
        }
    }

    fn phases(&mut self) -> Result<(), String> {
        for member in 0..self.members.len() {
            self.happens(0, Happening::Start { member });
        }
        if self.joins {
            self.happens(0, Happening::Named);
        }
        self.happens(10, Happening::Produce);
        self.happens(500, Happening::Fault);
        self.happens(1_000, Happening::Operate);
        self.happens(1_000, Happening::AskLeader);
        let until = self.now + 3_000 + i64::try_from(self.faults.below(12_000)).unwrap();
        self.run_until(until)?;
        self.healing = true;
        self.happens(0, Happening::Heal);
        self.run_until(self.now + HEALING)?;
        self.check_whole()
    }

    fn happens(&mut self, after: i64, what: Happening) {
        self.number += 1;
        self.queue.insert((self.now + after.max(0), self.number), what);
    }

    fn run_until(&mut self, until: i64) -> Result<(), String> {
        while let Some(((at, _), what)) = self.queue.pop_first() {
            if at > until {
                self.number += 1;
                self.queue.insert((at, self.number), what);
                break;
            }
            self.now = self.now.max(at);
            self.happened += 1;
            if self.happened > HAPPENINGS_MAX {
                return Err(format!("{HAPPENINGS_MAX} events and no end: something turns in a circle"));
            }
            self.disks.iter().for_each(|disk| disk.set_now(self.now));
            self.happen(what)?;
        }
        self.now = until;
        Ok(())
    }

    fn happen(&mut self, what: Happening) -> Result<(), String> {
        match what {
            Happening::Wake { member, life } => {
                if self.members[member].wakes != Some(self.now) || !self.lives(member, life) {
                    return Ok(());
                }
                self.members[member].wakes = None;
                self.turn(member)
            }
            Happening::Job { member, life, job } => {
                let disk = self.disks[self.members[member].node].clone();
                if !self.lives(member, life) {
                    return Ok(());
                }
                // As often as not the device was synced for several brokers at once.
                let together = job.device().is_some() && self.now % 2 == 0;
                let is_durable = together && disk.volume(Path::new("")).and_then(|volume| volume.sync()).is_ok();
                let done = if is_durable { job.synced() } else { job.run(&disk) };
                self.hear(member, life, Input::Job(done))
            }
            Happening::File { member, life, write } => self.write_file(member, life, write),
            Happening::Arrive { link, way, message } => self.arrive(link, way, message),
            Happening::Linked { member, life, news } => self.hear(member, life, Input::Link(news)),
            Happening::ReadDelayed { member, life, level, from } => self.read_delayed(member, life, (level, from)),
            Happening::Scan { member, life, scan } => self.scan(member, life, &*scan),
            Happening::Escaped { member, life, then, result } => {
                self.hear(member, life, Input::Event(Event::Escaped { then, result }))
            }
            Happening::AskLeader => {
                self.ask_leader();
                Ok(())
            }
            Happening::Named => self.name_members(),
            Happening::Asked { call, to, command } => self.asked(call, to, command),
            Happening::Called { call, answer } => self.called(call, answer),
            Happening::Start { member } => self.start(member),
            Happening::Produce => self.produce(),
            Happening::Fault => self.fault(),
            Happening::Operate => self.operate(),
            Happening::Heal => {
                self.heal();
                Ok(())
            }
        }
    }

    /// A line of the run's story, when somebody wants to read it.
    fn tell(&self, line: impl FnOnce() -> String) {
        if self.tells {
            println!("{:>9} {}", self.now - BEGIN, line());
        }
    }

    /// By the clocks of a member's machine.
    fn time(&self, member: usize) -> Now {
        let set_by = self.clocks[self.members[member].node];
        Now { wall: Millis(self.now + set_by), steady: self.steady() }
    }

    fn steady(&self) -> Moment {
        Moment(self.now)
    }

    fn lives(&self, member: usize, life: u64) -> bool {
        self.members[member].life.as_ref().is_some_and(|living| living.number == life)
    }

    /// This life of a member, unless it is over.
    fn living(&mut self, member: usize, life: u64) -> Option<&mut Life> {
        self.members[member].life.as_mut().filter(|living| living.number == life)
    }

    /// A member hears something: at once, or with all else that comes while it is busy.
    fn hear(&mut self, member: usize, life: u64, input: Input) -> Result<(), String> {
        let Some(living) = self.living(member, life) else { return Ok(()) };
        living.hear(input);
        self.take_turn(member)
    }

    /// A turn of a member that has heard something, if it is not busy.
    fn take_turn(&mut self, member: usize) -> Result<(), String> {
        if self.turns.percent(WAITING_PERCENT) {
            let pause = 1 + i64::try_from(self.turns.below(5)).unwrap();
            self.wake(member, self.now + pause);
            return Ok(());
        }
        self.turn(member)
    }

    /// A member takes all that has come, and what follows from it.
    fn turn(&mut self, member: usize) -> Result<(), String> {
        let now = self.time(member);
        let Some(living) = &mut self.members[member].life else { return Ok(()) };
        let wishes = living.turn(now);
        self.follow_up(member, wishes)
    }

    /// A member has a turn then, or before.
    fn wake(&mut self, member: usize, at: i64) {
        let Member { life: Some(living), wakes, .. } = &mut self.members[member] else { return };
        let life = living.number;
        if wakes.is_none_or(|wakes| wakes > at) {
            *wakes = Some(at);
            self.happens(at - self.now, Happening::Wake { member, life });
        }
    }

    /// What a turn leaves to the world goes its ways; then the member's links move.
    fn follow_up(&mut self, member: usize, wishes: Wishes) -> Result<(), String> {
        let Member { config, life: Some(living), .. } = &mut self.members[member] else { return Ok(()) };
        if let Some(upstream) = &wishes.follows {
            living.told_to_follow(upstream, config);
        }
        let (life, failure) = (living.number, living.machine.take_failure());
        let honest = living.machine.log_state().durable.0;
        self.held[member] = self.held[member].max(honest);
        self.look_who_leads(member)?;
        self.look_aside(member)?;
        self.look_if_ready(member)?;
        self.compare_copied(member)?;
        for part in &wishes.appended {
            self.look_for_due(member, *part)?;
        }
        self.carry_out(member, life, wishes)?;
        if failure.is_some() {
            self.die(member);
            let pause = i64::try_from(self.faults.below(1_000)).unwrap();
            self.happens(pause, Happening::Start { member });
            return Ok(());
        }
        let wake = self.move_links(member)?;
        let Some(living) = &self.members[member].life else { return Ok(()) };
        let deadline = living.machine.next_deadline().0.min(wake).min(self.now + LOOKS_EVERY).max(self.now + 1);
        self.wake(member, deadline);
        Ok(())
    }

    fn scan(&mut self, member: usize, life: u64, scan: &dyn Scan) -> Result<(), String> {
        let Some(living) = self.members[member].life.as_ref().filter(|living| living.number == life) else {
            return Ok(());
        };
        let event = scan.run(&living.machine.store.view());
        self.hear(member, life, Input::Event(event))
    }

    /// Jobs and files wait for the pool, questions and answers go to others.
    fn carry_out(&mut self, member: usize, life: u64, wishes: Wishes) -> Result<(), String> {
        for escaped in wishes.escapes {
            self.escape(member, life, escaped)?;
        }
        for (level, from) in wishes.reads {
            let takes = i64::try_from(self.pool.below(5)).unwrap();
            self.happens(takes, Happening::ReadDelayed { member, life, level, from });
        }
        for scan in wishes.scans {
            let takes = i64::try_from(self.pool.below(5)).unwrap();
            self.happens(takes, Happening::Scan { member, life, scan });
        }
        for job in wishes.jobs {
            let delay = if self.pool.percent(10) { self.pool.below(300) } else { self.pool.below(10) };
            let job = Box::new(job);
            self.happens(i64::try_from(delay).unwrap(), Happening::Job { member, life, job });
        }
        for write in wishes.files {
            let delay = i64::try_from(self.pool.below(20)).unwrap();
            self.happens(delay, Happening::File { member, life, write });
        }
        for call in wishes.calls {
            self.call(member, life, call);
        }
        for (to, answer) in wishes.replies {
            let asked = self.members[member].life.as_mut().and_then(|living| living.asked.remove(&to));
            if let Some(call) = asked {
                self.answer_call(member, call, answer);
                continue;
            }
            self.answered(to.0, &answer)?;
            if self.bug == Some(Bug::AnswerTwice) && self.traffic.percent(2) {
                self.answered(to.0, &answer)?;
            }
        }
        Ok(())
    }

    fn answered(&mut self, request: u64, answer: &Command) -> Result<(), String> {
        let Some(message) = self.load.answered(self.now, request, answer)? else { return Ok(()) };
        let Some(living) = &self.members[LEADER].life else { return Ok(()) };
        // It need not be in its queue yet.
        let record =
            living.machine.store.view().log_bytes(PhysicalOffset(message.physical), HEAD_BYTES, Patience::MayBlock);
        let head = record.ok().flatten().and_then(|record| RecordHead::parse(&record).ok());
        let head = head.ok_or(format!("no record at {}", message.physical))?;
        let end = message.physical + i64::try_from(head.total_size).unwrap();
        if self.members[LEADER].config.store.flush.disk == FlushDiskType::Sync {
            acknowledged::check(living.machine.store.flushed().0, end)?;
        }
        replicated::check(end, self.needed, &self.held[1..])?;
        self.promised = self.promised.max(end);
        self.coverage.acknowledged += 1;
        Ok(())
    }

    fn write_file(&mut self, member: usize, life: u64, write: FileWrite) -> Result<(), String> {
        if !self.lives(member, life) {
            return Ok(());
        }
        let Member { config, node, .. } = &self.members[member];
        let (store, disk) = (&config.store, &self.disks[*node]);
        let path = match write.kind {
            Kind::Table(file) => store.config_dir().join(file.file_name()),
            Kind::Epochs => store.epoch_file(),
            Kind::Slaves => store.slaves_file(),
        };
        let before = write.before.map_or(Ok(()), |before| before(disk)).map_err(|error| error.to_string());
        let replace = || disk.replace(&path, &write.content, Some(&path.with_added_extension("bak")));
        let result = before.and_then(|()| replace().map_err(|error| error.to_string()));
        let event = match write.kind {
            Kind::Table(file) => Event::Persisted { file, result },
            Kind::Epochs => Event::EpochsSaved { result },
            Kind::Slaves => Event::SlavesSaved { result },
        };
        self.hear(member, life, Input::Event(event))
    }

    fn check_whole(&self) -> Result<(), String> {
        self.load.answers.check_none_waits()?;
        let ends: Option<Vec<i64>> = self
            .members
            .iter()
            .map(|member| member.life.as_ref().map(|living| living.machine.store.written().0))
            .collect();
        let ends = ends.ok_or("a broker does not live")?;
        converged::check(ends[LEADER], &ends[1..])?;
        let joining = |member: &&Member| {
            member
                .life
                .as_ref()
                .is_some_and(|living| matches!(living.machine.core.leadership.presence(), Presence::Joining { .. }))
        };
        converged::check_none_joins(self.members.iter().filter(joining).count())?;
        for member in 1..self.members.len() {
            let segment = i64::try_from(self.members[LEADER].config.store.commit_log_file_bytes).unwrap();
            for base in (0..ends[LEADER]).step_by(usize::try_from(segment).unwrap()) {
                let end = (base + segment).min(ends[LEADER]);
                self.compare(LEADER, member, PhysicalOffset(base), PhysicalOffset(end))?;
            }
        }
        self.check_delayed()?;
        self.check_numbers()?;
        let Some(leader) = &self.members[LEADER].life else { return Ok(()) };
        let first = self.first(LEADER);
        let is_there = |message: &&Acknowledged| message.physical >= first && !self.damage.hit(message.physical);
        for message in self.load.acknowledged.iter().filter(is_there) {
            let record = leader.machine.store.view().record_at(PhysicalOffset(message.physical), Patience::MayBlock);
            let record = record.ok().flatten().ok_or(format!("the message at {} is gone", message.physical))?;
            if !record.windows(message.body.len()).any(|window| window == message.body) {
                return Err(format!("the message at {} has another body", message.physical));
            }
        }
        Ok(())
    }

    /// Whoever leads next numbers on where the queues are.
    fn check_numbers(&self) -> Result<(), String> {
        let ends = |member: usize| {
            let living = self.members[member].life.as_ref();
            let ends = living.map(|living| living.machine.store.view().queue_ends().ends).unwrap_or_default();
            crate::brokers::load::queues(ends)
        };
        let leader = ends(LEADER);
        for (queue, newest) in self.load.numbers.newest() {
            let (topic, queue) = crate::brokers::load::queue_of(queue);
            let next = leader.get(topic).and_then(|queues| queues.get(&queue)).copied().unwrap_or(0);
            counted::check_next(queue, next, newest)?;
        }
        let leader = self.damage.comparable(leader);
        let ends = |member| self.damage.comparable(ends(member));
        (1..self.members.len()).try_for_each(|member| counted::check_follower(member, &leader, &ends(member)))
    }
}
