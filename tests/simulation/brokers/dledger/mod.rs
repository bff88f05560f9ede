//! Members of a DLedger group in a world of their own: the product's cores, stores, senders and followers, and Raft's envelopes.
//!
//! ```text
//! seed -> draws.rs (members, flush, which faults, how often)
//!   member.rs, turn.rs   a member, and one turn of its machine with all that has come     effects.rs  what turns leave goes its ways
//!   envelopes.rs, links.rs envelopes are lost, doubled, late; links carry slowly, and stand when their term is over
//!   faults.rs            members die, with or without their page cache, or are stopped; ways are cut; disks fail and fill up; clocks are wrong
//!   losses.rs, damage.rs, cleaning.rs   what disks and people do to a log: lost with the power, a turned bit, deleted files, retention
//!   operators.rs, replacing.rs          members come and go, other leaders are wanted, one disk after the other is replaced, a path is wrong
//!   clients.rs, delayed.rs, settings.rs producers, consumers, makers of topics and groups
//!   bugs.rs, mistakes.rs                planted mistakes
//! then all heals, and the logs of all members must become equal
//! ```
//!
//! Looked at after every turn: a term has one leader in one life; votes and terms are on disk before they are told, and never go back; what
//! one member holds as committed every other one holds, byte for byte, for ever, and a majority of the voters has it on disk; nothing
//! is shown above; one member at a time takes writes; a member ends by its own disk only; delayed messages come at their time (`invariants/`).
//!
//! `SIM_SEED=n cargo test --test simulation dledger_seeds` repeats one seed, `SIM_SEEDS=n` (from `SIM_FROM`) runs so many.

mod away;
mod bugs;
mod cleaning;
mod clients;
mod coverage;
mod damage;
mod delayed;
mod draws;
mod effects;
mod envelopes;
mod faults;
mod links;
mod lite;
mod losses;
mod member;
mod mistakes;
mod operators;
mod pop_admin;
mod pops;
mod replacing;
mod seeds;
mod settings;
mod timers;
mod topic_changes;
mod transactions;
mod turn;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::engine::scan::Scan;
use mqcontainer::broker::pull::long_poll::Pull;
use mqcontainer::config::Broker;
use mqcontainer::env::Disk as _;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueOffset};
use mqcontainer::protocol::raft::{MemberId, Message};
use mqcontainer::raft::{self, HardState};
use mqcontainer::store::{Job, Range};

use crate::brokers::invariants::agreed::Agreed;
use crate::brokers::invariants::elected::Elected;
use crate::brokers::invariants::promised;
use crate::brokers::invariants::shown::Shown;
use crate::brokers::invariants::voted::Votes;
use crate::disk::{Chance, Crash, SimDisk};
use bugs::Bug;
use clients::{Asked, Clients, QUEUES};
use coverage::Coverage;
use damage::Damage;
use delayed::Delays;
use draws::Draws;
use links::{Carried, Link};
use member::Life;
use replacing::Replacing;
use settings::Settings;
use turn::FileWrite;

/// Noon of some day.
const BEGIN: i64 = 1_700_000_000_000;
/// How long faults happen, how long there is load after them, and how long everything may take to heal.
const FAULTS_MILLIS: i64 = 10_000;
const LOAD_MILLIS: i64 = 2_000;
const HEAL_MILLIS: i64 = 25_000;

enum Happening {
    /// A member takes what has come since its last turn.
    Turn {
        member: usize,
        life: u64,
    },
    /// The tasks of its links look at their clocks.
    Links {
        member: usize,
        life: u64,
    },
    Job {
        member: usize,
        life: u64,
        job: Job,
    },
    Write {
        member: usize,
        life: u64,
        write: FileWrite,
    },
    Written {
        member: usize,
        life: u64,
        news: Input,
    },
    News {
        member: usize,
        life: u64,
        news: Input,
    },
    Envelope {
        from: usize,
        to: usize,
        message: Message,
    },
    Gone {
        member: usize,
        of: usize,
        of_life: u64,
    },
    Carried {
        link: u64,
        to_leader: bool,
        carried: Carried,
    },
    Read {
        member: usize,
        life: u64,
        pull: Box<Pull>,
    },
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
    /// A request of a member comes to another one.
    Called {
        to: usize,
        command: Command,
        asked: Asked,
    },
    Start {
        member: usize,
    },
    Kill {
        member: usize,
    },
    Repair {
        member: usize,
    },
    Send {
        producer: usize,
    },
    SendDelayed,
    SendTimer,
    Lite,
    Pop,
    AdministerPops,
    Consume {
        consumer: usize,
    },
    Create,
    Prepare,
    EndTransaction(transactions::Word),
    Settle,
    LookAtSettings,
    CopyTables,
    Operate,
    Replace,
    Fault,
    Heal,
}

struct Node {
    config: Arc<Broker>,
    disk: SimDisk,
    life: Option<Life>,
    lives: u64,
    /// Thousandths by which its steady clock is faster.
    drift: i64,
    /// How far its wall clock is ahead, from when on; the newest last.
    clocks: Vec<(i64, i64)>,
    /// When its next turn comes, and when the tasks of its links look.
    wakes: Option<i64>,
    links_wake: Option<i64>,
    /// Nobody starts it before.
    away_until: i64,
    /// Nothing happens to it before.
    stopped_until: i64,
    /// What it has shown as committed in this life, and of its queues.
    committed: PhysicalOffset,
    shown: Shown,
    /// The queues as they were looked at last.
    ranges: [Range; QUEUES],
    /// The end of its log that would survive what may happen to it; of a member that is dead, when it died.
    held: PhysicalOffset,
    /// Its promises as they are on disk, and whether newer ones are on their way there.
    promised: HardState,
    is_saving: bool,
    /// Errors of its disk before this life.
    errors_before: u64,
    /// What it had acknowledged when it lost some of it; its leader may count on that until it hears from the new life.
    had: PhysicalOffset,
}

struct World {
    now: i64,
    queue: BTreeMap<(i64, u64), Happening>,
    number: u64,
    nodes: Vec<Node>,
    links: BTreeMap<u64, Link>,
    /// Ways that are cut, and those on which envelopes alone are lost.
    cut: BTreeSet<(usize, usize)>,
    mute: BTreeSet<(usize, usize)>,
    /// How much longer bytes of a link take on a way.
    slow: BTreeMap<(usize, usize), i64>,
    chance: Chance,
    /// Decides what members lose of what they have acknowledged.
    losses: Chance,
    draws: Draws,
    clients: Clients,
    delays: Delays,
    lite: Option<crate::brokers::lite::clients::Clients>,
    timers: timers::Timers,
    pops: Option<crate::brokers::pops::consumers::Consumers>,
    pop_admin: Option<crate::brokers::pops::admin::Client>,
    settings: Settings,
    damage: Damage,
    replacing: Replacing,
    elected: Elected,
    transactions: transactions::Transactions,
    votes: Votes,
    agreed: Agreed,
    coverage: Coverage,
    faulty: bool,
    bug: Option<Bug>,
    tells: bool,
}

fn world(seed: u64, bug: Option<Bug>) -> World {
    let mut chance = Chance::new(seed);
    let draws = Draws::new(&mut chance);
    let flush = if draws.is_sync { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
    let nodes = (0..draws.machines).map(|member| Node::new(member, &draws, flush, &mut chance)).collect();
    World {
        now: 0,
        queue: BTreeMap::new(),
        number: 0,
        nodes,
        links: BTreeMap::new(),
        cut: BTreeSet::new(),
        mute: BTreeSet::new(),
        slow: BTreeMap::new(),
        chance,
        losses: Chance::new(seed ^ 0x10_55E5),
        draws,
        clients: Clients::new(),
        delays: Delays::default(),
        lite: None,
        timers: timers::Timers::default(),
        pops: None,
        pop_admin: None,
        damage: Damage::default(),
        replacing: Replacing::default(),
        settings: Settings::default(),
        elected: Elected::default(),
        transactions: transactions::Transactions::default(),
        votes: Votes::default(),
        agreed: Agreed::default(),
        coverage: Coverage::default(),
        faulty: true,
        bug,
        tells: std::env::var("SIM_SEED").is_ok(),
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<Coverage, String> {
    run_world(&mut world(seed, bug))
}

fn run_world(world: &mut World) -> Result<Coverage, String> {
    world.tell(|| format!("{:?}", world.draws));
    world.begin();
    while let Some(((at, _), happening)) = world.queue.pop_first() {
        // To take a disk away is a fault, and five of them in turn go on long after the others.
        if at > FAULTS_MILLIS.max(world.replacing.last_at) + HEAL_MILLIS {
            break;
        }
        world.now = at;
        world.happen(happening).map_err(|violation| format!("at {at}: {violation}"))?;
        world.check_overdue()?;
        if world.is_quiet() && world.is_done() && world.is_converged() && world.is_dispatched() {
            world.check_log()?;
            world.check_damaged()?;
            world.check_settings()?;
            world.coverage.met_times("bytes committed", world.agreed.bytes.len() as u64);
            return Ok(std::mem::take(&mut world.coverage));
        }
    }
    Err(format!("the logs did not become equal: {}", world.ends()))
}

impl Node {
    /// A machine that votes at first, or one that is told who belongs to the group when it is taken in.
    fn new(member: usize, draws: &Draws, flush: &str, chance: &mut Chance) -> Node {
        let is_spare = member >= draws.voters;
        let count = if is_spare { draws.machines } else { draws.voters };
        let learns = if is_spare { format!("raft.learners = [\"n{member}\"]") } else { String::new() };
        let lines = format!("flushDiskType = \"{flush}\"\nslaveReadEnable = {}\n{learns}", draws.slave_read);
        Node {
            config: member::config(member, &member::peers(0..count), &lines),
            disk: SimDisk::new(chance.next()),
            life: None,
            lives: 0,
            drift: i64::try_from(chance.below(80)).unwrap() - 40,
            clocks: vec![(0, 0)],
            wakes: None,
            links_wake: None,
            away_until: 0,
            stopped_until: 0,
            committed: PhysicalOffset(0),
            shown: Shown::default(),
            ranges: [Range::default(); QUEUES],
            held: PhysicalOffset(0),
            promised: HardState::default(),
            is_saving: false,
            errors_before: 0,
            had: PhysicalOffset(0),
        }
    }

    /// How far its wall clock is ahead.
    fn clock(&self) -> i64 {
        self.clocks.last().map_or(0, |(_, ahead)| *ahead)
    }

    /// How far it was at any time since then.
    fn clocks_since(&self, since: i64) -> impl Iterator<Item = i64> {
        let before = self.clocks.iter().rposition(|(from, _)| *from <= since).unwrap_or(0);
        self.clocks[before..].iter().map(|(_, ahead)| *ahead)
    }

    fn state_file(&self) -> std::path::PathBuf {
        self.config.store.root.join("raftState")
    }

    /// Its promises, as it would find them.
    fn promises(&self) -> Result<Option<HardState>, String> {
        let Some(content) = self.disk.content(&self.state_file()) else { return Ok(None) };
        HardState::from_file(&String::from_utf8_lossy(&content)).map(Some).map_err(|error| error.to_string())
    }
}

impl World {
    fn begin(&mut self) {
        for member in 0..self.nodes.len() {
            self.boot(member);
            self.happens(0, Happening::Start { member });
        }
        self.begin_load();
        self.begin_settings();
        self.happens(500, Happening::SendDelayed);
        self.happens(1_200, Happening::Fault);
        self.happens(2_000, Happening::Operate);
        self.happens(2_000, Happening::Replace);
        self.happens(FAULTS_MILLIS, Happening::Heal);
    }

    fn tell(&self, line: impl FnOnce() -> String) {
        if self.tells {
            println!("{:>6} {}", self.now, line());
        }
    }

    fn wall(&self) -> Millis {
        Millis(BEGIN + self.now)
    }

    /// What a member's clocks say.
    fn both(&self, member: usize) -> Now {
        let wall = self.wall().plus(self.nodes[member].clock());
        let steady = if self.bug == Some(Bug::TrustWallClock) { Moment(wall.0) } else { self.steady(member) };
        Now { wall, steady }
    }

    /// A member's own steady clock.
    fn steady(&self, member: usize) -> Moment {
        Moment(self.now + self.now * self.nodes[member].drift / 1_000)
    }

    fn happens(&mut self, after: i64, happening: Happening) {
        self.number += 1;
        self.queue.insert((self.now + after.max(0), self.number), happening);
    }

    fn below(&mut self, limit: u64) -> i64 {
        i64::try_from(self.chance.below(limit)).unwrap()
    }

    fn anybody(&mut self) -> usize {
        usize::try_from(self.chance.below(self.nodes.len() as u64)).unwrap()
    }

    fn is_life(&self, member: usize, life: u64) -> bool {
        self.nodes[member].life.as_ref().is_some_and(|living| living.number == life)
    }

    /// Whether no client asks for anything any more.
    fn is_quiet(&self) -> bool {
        self.now > FAULTS_MILLIS + LOAD_MILLIS
    }

    /// Whether a member would take a write.
    fn may_write(&self, member: usize) -> bool {
        let runs = self.nodes[member].stopped_until <= self.now;
        self.nodes[member].life.as_ref().filter(|living| runs && living.leads()).is_some_and(|living| {
            living
                .machine
                .core
                .leadership
                .in_group()
                .is_some_and(|group| group.raft().may_accept_writes(self.both(member).steady))
        })
    }

    /// Whether all that goes on beside the load has come to its end.
    fn is_done(&self) -> bool {
        self.delays.is_empty()
            && self.lite.as_ref().is_none_or(crate::brokers::lite::clients::Clients::is_done)
            && self.timers.is_done()
            && self.pops.as_ref().is_none_or(|consumers| consumers.check_done().is_ok())
            && self.pop_admin.as_ref().is_none_or(|client| client.check_done().is_ok())
            && self.transactions.are_done()
            && !self.is_replacing()
            && !self.leads_with_damage()
    }

    fn scan(&mut self, member: usize, scan: &dyn Scan) {
        let Some(living) = &self.nodes[member].life else { return };
        let event = scan.run(&living.machine.store.view());
        self.hand(member, Input::Event(event));
    }

    /// Whom it happens to, if that is one member.
    fn target(&self, happening: &Happening) -> Option<usize> {
        match happening {
            Happening::Turn { member, .. }
            | Happening::Links { member, .. }
            | Happening::Job { member, .. }
            | Happening::Write { member, .. }
            | Happening::Written { member, .. }
            | Happening::News { member, .. }
            | Happening::Gone { member, .. }
            | Happening::Read { member, .. }
            | Happening::Scan { member, .. }
            | Happening::ReadDelayed { member, .. } => Some(*member),
            Happening::Envelope { to, .. } | Happening::Called { to, .. } => Some(*to),
            Happening::Carried { link, to_leader, .. } => {
                self.links.get(link).map(|link| if *to_leader { link.leader } else { link.follower })
            }
            Happening::Send { producer } => Some(self.clients.asks(*producer)),
            _ => None,
        }
    }

    fn happen(&mut self, happening: Happening) -> Result<(), String> {
        if let Some(until) = self.target(&happening).map(|member| self.nodes[member].stopped_until)
            && until > self.now
        {
            self.happens(until - self.now, happening);
            return Ok(());
        }
        match happening {
            Happening::Turn { member, life } if self.is_life(member, life) => return self.wake(member),
            Happening::Links { member, life }
                if self.is_life(member, life) && self.nodes[member].links_wake.is_some_and(|at| at <= self.now) =>
            {
                self.nodes[member].links_wake = None;
                return self.run_links(member);
            }
            Happening::Job { member, life, job } if self.is_life(member, life) => {
                let done = job.run(&self.nodes[member].disk);
                let takes = self.below(4);
                self.happens(takes, Happening::News { member, life, news: Input::Job(done) });
            }
            Happening::Write { member, life, write } if self.is_life(member, life) => {
                return self.write(member, life, write);
            }
            Happening::Written { member, life, news } if self.is_life(member, life) => {
                self.nodes[member].is_saving = false;
                self.hand(member, news);
            }
            Happening::News { member, life, news } if self.is_life(member, life) => self.hand(member, news),
            Happening::Envelope { from, to, message } => {
                let from = MemberId(u32::try_from(from).unwrap());
                self.hand(to, Input::Event(Event::Raft(raft::Event::Message { from, message })));
            }
            Happening::Read { member, life, pull } if self.is_life(member, life) => return self.read(member, pull),
            Happening::ReadDelayed { member, life, level, from } if self.is_life(member, life) => {
                self.read_delayed(member, level, from);
            }
            Happening::Scan { member, life, scan } if self.is_life(member, life) => self.scan(member, &*scan),
            Happening::Called { to, command, asked } => {
                let is_there = self.ask(to, command, asked.clone());
                if !is_there {
                    self.unanswered(&asked);
                }
            }
            Happening::Gone { member, of, of_life } => self.gone(member, of, of_life),
            Happening::Carried { link, to_leader, carried } => return self.arrive(link, to_leader, carried),
            Happening::Start { member } => return self.start(member),
            Happening::Kill { member } => self.crash(member, Crash::Process),
            Happening::Repair { member } => self.repair(member),
            Happening::Send { producer } => self.send(producer),
            Happening::Lite => self.use_lite_topics(),
            Happening::SendDelayed => self.send_delayed(),
            Happening::SendTimer => self.send_timer(),
            Happening::Pop => self.pop_something(),
            Happening::AdministerPops => self.administer_pops(),
            Happening::Consume { consumer } => self.consume(consumer),
            Happening::Create => self.create(),
            Happening::Prepare => self.prepare(),
            Happening::EndTransaction(word) => self.end_transaction(word),
            Happening::Settle => self.settle_something(),
            Happening::LookAtSettings => self.look_at_settings(),
            Happening::CopyTables => self.copy_tables(),
            Happening::Operate => self.operate(),
            Happening::Replace => self.replace_disk(),
            Happening::Fault => return self.fault(),
            Happening::Heal => self.heal(),
            _ => {}
        }
        Ok(())
    }

    fn wake(&mut self, member: usize) -> Result<(), String> {
        if self.nodes[member].wakes.is_some_and(|at| at <= self.now) {
            self.nodes[member].wakes = None;
            return self.turn(member);
        }
        Ok(())
    }

    fn start(&mut self, member: usize) -> Result<(), String> {
        if self.nodes[member].life.is_some() {
            return Ok(());
        }
        let away = self.nodes[member].away_until - self.now;
        if away > 0 {
            self.happens(away, Happening::Start { member });
            return Ok(());
        }
        let (now, seed) = (self.both(member), self.chance.next());
        let bug = self.bug;
        let node = &mut self.nodes[member];
        if bug == Some(Bug::ForgetVote)
            && let Some(mut hard) = node.promises()?
        {
            hard.voted_for = None;
            let _failed = node.disk.replace(&node.state_file(), hard.to_file().as_bytes(), None);
        }
        node.lives += 1;
        node.errors_before = node.disk.errors();
        let life = match Life::open(&node.config, &node.disk, (node.lives, bug), now, seed) {
            Ok(life) => life,
            Err(reason) if node.disk.errors() == node.errors_before => {
                return Err(format!("n{member} does not start: {reason}"));
            }
            Err(reason) => {
                node.disk.crash(Crash::Process);
                self.tell(|| format!("n{member} does not start: {reason}"));
                self.coverage.met("starts refused by the disk");
                let pause = 100 + self.below(500);
                self.happens(pause, Happening::Start { member });
                return Ok(());
            }
        };
        (node.committed, node.shown, node.is_saving) = (PhysicalOffset(0), Shown::default(), false);
        node.ranges = [Range::default(); QUEUES];
        let promised = node.promises()?.ok_or(format!("n{member} starts without a file of promises"))?;
        promised::check_monotone(&node.promised, &promised)?;
        node.promised = promised;
        let (first, written) = life.machine.store.view().log_range();
        let committed = life.machine.store.committed();
        node.life = Some(life);
        self.tell(|| format!("n{member} starts: log {first} to {written}, committed {committed}"));
        self.turn(member)
    }
}
