//! Worlds in which timers are sent and recalled too. The log that the group has agreed on is the judge: each timer that it holds comes exactly once and not
//! before its time, unless it is recalled or its topic is deleted; whoever leads, and whatever retention takes.
//!
//! `SIM_SEED=n cargo test --test simulation timers_of_a_group -- --nocapture` repeats one seed, `SIM_SEEDS=n` (from `SIM_FROM`) runs so many.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::body::timer::TimerCheckpoint;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Millis, QueueId};
use mqcontainer::protocol::record::{BodyCrc, RecordView, records};
use mqcontainer::protocol::topic_name::WHEEL_TIMER;
use mqcontainer::store::timers::{Delivery, DueTimer, Heard};
use mqcontainer::store::{self, Append, NewMessage};

use super::clients::Asked;
use super::draws::Fault;
use super::member::SEGMENT;
use super::topic_changes::TopicChanges;
use super::{Happening, World, run_world, world};

const TOPIC: &str = "X";
const SEEDS: u64 = 8;
const BUG_SEEDS: u64 = 40;

/// Mistakes that must be noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A follower takes what is past by its clock for delivered.
    TrustClock,
    /// A leader does not wait until the progress in its log is committed.
    DeliverAtOnce,
}

#[derive(Default)]
pub struct Timers {
    bug: Option<Bug>,
    sent: u64,
    handles: Vec<String>,
    /// How far the agreed log was looked through, and what it says, by key.
    looked: usize,
    waiting: BTreeMap<String, Millis>,
    came: BTreeSet<String>,
    recalled: BTreeSet<String>,
    copied: usize,
    changes: TopicChanges,
    /// Those that waited when their topic was deleted.
    cancelled: BTreeSet<String>,
}

impl Timers {
    pub fn is_done(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn answered(&mut self, answer: &Command) {
        self.handles.extend(answer.ext.get("recallHandle").map(str::to_owned));
    }

    pub fn committed(&mut self, log: &[u8]) -> Result<(), String> {
        // Worlds without timers may have a corrupted record in their agreed log, which cannot be judged here.
        if self.sent == 0 {
            return Ok(());
        }
        let segment = usize::try_from(SEGMENT).unwrap();
        loop {
            let file_end = (self.looked / segment + 1) * segment;
            for record in records(&log[self.looked..file_end.min(log.len())], BodyCrc::Trust).map_while(Result::ok) {
                self.looked += record.bytes.len();
                self.judge(&record)?;
            }
            if log.len() <= file_end {
                return Ok(());
            }
            self.looked = file_end;
        }
    }

    fn judge(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        let key = || record.property("UNIQ_KEY").unwrap().to_owned();
        if self.changes.see(TOPIC, record)? {
            self.cancelled.extend(std::mem::take(&mut self.waiting).into_keys());
        }
        match record.topic {
            WHEEL_TIMER if record.property("TIMER_DEL_UNIQKEY").is_some() => {
                self.waiting.remove(&key());
                self.recalled.insert(key());
            }
            WHEEL_TIMER | TOPIC if self.cancelled.contains(&key()) => {
                return Err(format!("timer {} outlives the deletion of its topic", key()));
            }
            WHEEL_TIMER if !self.recalled.contains(&key()) => {
                let time = Millis(record.property("TIMER_DELIVER_MS").unwrap().parse().unwrap());
                self.copied += usize::from(self.waiting.insert(key(), time).is_some());
            }
            // What was past when it came has not waited.
            TOPIC if record.property("TIMER_OUT_MS").is_none() => {}
            TOPIC if !self.came.insert(key()) => return Err(format!("timer {} comes again", key())),
            TOPIC => {
                let time = self.waiting.remove(&key()).ok_or(format!("timer {} comes, which was recalled", key()))?;
                if record.store_timestamp < time {
                    return Err(format!("timer {} comes {} ms early", key(), time.since(record.store_timestamp)));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl World {
    pub(super) fn send_timer(&mut self) {
        if self.is_quiet() {
            return;
        }
        let (pause, delay, recalls) = (10 + self.below(80), self.below(9_000), self.chance.percent(15));
        self.happens(pause, Happening::SendTimer);
        let Some(leader) = self.leader() else { return };
        if self.faulty && self.draws.faults.contains(&Fault::Clean) && self.chance.percent(10) {
            self.clean(leader);
        }
        self.timers.sent += 1;
        let to = match self.timers.changes.are_on {
            true => self.change_topic(leader, TOPIC, Asked::Timer),
            false => (TOPIC, QueueId(0), 1),
        };
        let command = match self.timers.handles.pop_if(|_| recalls) {
            Some(handle) => {
                let mut recall = Command { code: request::RECALL_MESSAGE, ..Command::default() };
                recall.ext.set("topic", TOPIC);
                recall.ext.set("recallHandle", handle);
                recall
            }
            None => {
                let properties =
                    format!("UNIQ_KEY\u{1}{}\u{2}TIMER_DELIVER_MS\u{1}{}", self.timers.sent, self.wall().plus(delay));
                self.message(to, b"timer".to_vec(), Some(&properties))
            }
        };
        self.ask(leader, command, Asked::Timer);
    }

    /// What a planted mistake does after a turn.
    pub(super) fn mistime(&mut self, member: usize) {
        let now = self.both(member);
        let node = &mut self.nodes[member];
        let Some(living) = &mut node.life else { return };
        match (self.timers.bug, living.leads()) {
            (Some(Bug::TrustClock), false) => {
                let past = TimerCheckpoint {
                    last_read: now.wall,
                    master_queue_offset: i64::MAX,
                    ..TimerCheckpoint::default()
                };
                living.machine.store.hear_of_timers(&Heard::decode(&past.encode()).unwrap());
            }
            (Some(Bug::DeliverAtOnce), true) => {
                let store = &mut living.machine.store;
                store.deliver_timers(Some(Delivery::Append));
                for job in store.jobs(now) {
                    let is_wheel = job.name() == "turn timer wheel";
                    let done = job.run(&node.disk);
                    if !is_wheel {
                        living.inputs.push(Input::Job(done));
                        continue;
                    }
                    for event in store.complete(done, now.wall) {
                        let store::Event::TimersDue(due) = event else { continue };
                        store.append(&due.timers.iter().map(delivered).collect::<Vec<_>>(), now.wall);
                    }
                }
            }
            _ => {}
        }
    }
}

fn delivered(timer: &DueTimer) -> Append {
    let record = RecordView::parse(&timer.record, BodyCrc::Trust).unwrap();
    let message = NewMessage {
        topic: TOPIC.into(),
        queue: QueueId(0),
        flag: 0,
        sys_flag: 0,
        born: record.born_timestamp,
        born_host: record.born_host,
        store_host: record.store_host,
        reconsume_times: 0,
        prepared_transaction_offset: Default::default(),
        properties: timer.record.slice_ref(record.properties),
        body: timer.record.slice_ref(record.body),
    };
    Append { messages: [message].into() }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<Timers, String> {
    let mut world = world(seed, None);
    // A timer waits as long as a wrong clock says, and no checksum covers the property that holds its time.
    world.draws.faults.retain(|fault| ![Fault::SetClock, Fault::TurnBit].contains(fault));
    world.timers.bug = bug;
    world.timers.changes = TopicChanges::of_seed(seed);
    world.happens(500, Happening::SendTimer);
    run_world(&mut world)
        .map_err(|violation| format!("seed {seed}: {violation}; waiting: {:?}", world.timers.waiting.keys()))?;
    Ok(world.timers)
}

#[test]
fn timers_of_a_group_come_once() {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let (mut came, mut recalled, mut copied, mut cancelled, mut failed) = (0, 0, 0, 0, Vec::new());
    for seed in seeds.clone() {
        match run(seed, None) {
            Ok(met) => {
                (came, recalled, copied) = (came + met.came.len(), recalled + met.recalled.len(), copied + met.copied);
                cancelled += met.cancelled.len();
            }
            Err(violation) => {
                println!("{violation}");
                failed.push(seed);
            }
        }
    }
    println!(
        "{came} timers came, {recalled} were recalled, {copied} copied forward, {cancelled} deleted with their topic"
    );
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
    assert!(seeds.end - seeds.start < SEEDS || came.min(recalled).min(copied).min(cancelled) > 0);
}

#[test]
fn planted_bugs_of_timers_are_caught() {
    for (bug, sign) in [(Bug::TrustClock, "did not become equal"), (Bug::DeliverAtOnce, "comes again")] {
        let violation =
            (0..BUG_SEEDS).find_map(|seed| run(seed, Some(bug)).err().filter(|violation| violation.contains(sign)));
        println!("{bug:?}: {}", violation.unwrap_or_else(|| panic!("{bug:?} is not caught")));
    }
}

/// The group commits nothing for two seconds, and then the recall a moment after what stands before it.
#[test]
fn a_recall_counts_that_is_committed_after_its_timer_was_due() {
    assert_eq!([216, 244].map(|seed| run(seed, None).err()), [None, None]);
}
