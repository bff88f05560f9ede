//! Simulation of timer messages and their recall in a DLedger group.
//!
//! The committed log is checked. Each timer in it must be delivered exactly once and never early, unless it is recalled
//! or its topic is deleted. This must hold across leader changes and retention.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_broker::engine::machine::Input;
use mqcontainer_protocol::body::timer::TimerCheckpoint;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;
use mqcontainer_store::timers::{DeliveryMode, DueTimer, ExternalProgress};
use mqcontainer_store::{self as store, Append, NewMessage};

use super::scenario::Fault;
use super::topic_changes::TopicChanges;
use super::{World, new_world, run_world};
use crate::brokers::cluster::SEGMENT_BYTES;
use crate::runner;

const TOPIC: &str = "X";
/// Number of seeds that run by default.
const SEEDS: u64 = 8;
/// Number of seeds within which each injected bug must be detected.
const BUG_SEEDS: u64 = 40;

/// Injected bugs that the checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A follower treats every timer that is due by its own clock as delivered.
    TrustClock,
    /// A leader delivers timers at once, without waiting until the earlier deliveries in its log are committed.
    DeliverAtOnce,
}

#[derive(Default)]
pub struct Timers {
    bug: Option<Bug>,
    /// Number of timer sends and recalls so far. A timer's `UNIQ_KEY` is the value at its send.
    sent: u64,
    recall_handles: Vec<String>,
    /// Offset up to which the committed log has been scanned. The collections below hold the timers found there, by
    /// `UNIQ_KEY`.
    scanned_to: usize,
    /// Timers that are not delivered yet, with their due times.
    waiting: BTreeMap<String, Millis>,
    delivered: BTreeSet<String>,
    recalled: BTreeSet<String>,
    /// Number of times that a waiting timer was copied to the end of the log (rolled forward).
    stored_again: usize,
    /// Deletions and queue count changes of `TOPIC`.
    changes: TopicChanges,
    /// Timers that were pending when their topic was deleted.
    cancelled: BTreeSet<String>,
}

impl Timers {
    pub fn is_done(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn on_response(&mut self, response: &Command) {
        self.recall_handles.extend(response.ext.get("recallHandle").map(str::to_owned));
    }

    /// Checks the records that were committed since the previous call.
    pub fn scan_committed(&mut self, log: &[u8]) -> Result<(), String> {
        // Simulations without timers may have a corrupt record in their committed log, which this check cannot handle.
        if self.sent == 0 {
            return Ok(());
        }
        let segment = usize::try_from(SEGMENT_BYTES).unwrap();
        loop {
            let file_end = (self.scanned_to / segment + 1) * segment;
            for record in records(&log[self.scanned_to..file_end.min(log.len())], BodyCrc::Trust).map_while(Result::ok)
            {
                self.scanned_to += record.bytes.len();
                self.check_record(&record)?;
            }
            if log.len() <= file_end {
                return Ok(());
            }
            self.scanned_to = file_end;
        }
    }

    fn check_record(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        let key = || record.property("UNIQ_KEY").unwrap().to_owned();
        if self.changes.observe_record(TOPIC, record)? {
            self.cancelled.extend(std::mem::take(&mut self.waiting).into_keys());
        }
        match record.topic {
            // A record in the timer topic with this property is a recall.
            WHEEL_TIMER if record.property("TIMER_DEL_UNIQKEY").is_some() => {
                self.waiting.remove(&key());
                self.recalled.insert(key());
            }
            WHEEL_TIMER | TOPIC if self.cancelled.contains(&key()) => {
                return Err(format!("timer {} outlives the deletion of its topic", key()));
            }
            WHEEL_TIMER if !self.recalled.contains(&key()) => {
                let time = Millis(record.property("TIMER_DELIVER_MS").unwrap().parse().unwrap());
                self.stored_again += usize::from(self.waiting.insert(key(), time).is_some());
            }
            // A message that was already due on arrival was stored directly and never became a timer.
            TOPIC if record.property("TIMER_OUT_MS").is_none() => {}
            TOPIC if !self.delivered.insert(key()) => return Err(format!("timer {} was delivered twice", key())),
            TOPIC => {
                let time = self
                    .waiting
                    .remove(&key())
                    .ok_or(format!("timer {} was delivered although it was recalled", key()))?;
                if record.store_timestamp < time {
                    return Err(format!(
                        "timer {} was delivered {} ms early",
                        key(),
                        time.since(record.store_timestamp)
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl World {
    /// Sends a timer message or a recall to the leader, and schedules the next send.
    pub(super) fn send_timer(&mut self) {
        if self.is_load_finished() {
            return;
        }
        let (pause, delay, is_recall) =
            (10 + self.load_rng.signed_below(80), self.load_rng.signed_below(9_000), self.load_rng.percent(15));
        self.schedule(pause, World::send_timer);
        let Some(leader) = self.leader() else { return };
        if self.is_fault_phase && self.mode.scenario.faults.contains(&Fault::RunRetention) && self.load_rng.percent(10)
        {
            self.run_retention(leader);
        }
        self.mode.timers.sent += 1;
        // The topic, the queue ID, and the queue count with which the send creates a missing topic.
        let destination = match self.mode.timers.changes.is_enabled {
            true => self.maybe_change_topic(leader, TOPIC),
            false => (TOPIC, QueueId(0), 1),
        };
        let command = match self.mode.timers.recall_handles.pop_if(|_| is_recall) {
            Some(handle) => {
                let mut recall = Command { code: request::RECALL_MESSAGE, ..Command::default() };
                recall.ext.set("topic", TOPIC);
                recall.ext.set("recallHandle", handle);
                recall
            }
            None => {
                let properties = format!(
                    "UNIQ_KEY\u{1}{}\u{2}TIMER_DELIVER_MS\u{1}{}",
                    self.mode.timers.sent,
                    self.wall().plus(delay)
                );
                self.send_command(destination, b"timer".to_vec(), Some(&properties))
            }
        };
        self.request(leader, command, |world, response| world.mode.timers.on_response(&response));
    }

    /// Applies the injected timer bug, if any, after `member` has handled a batch of inputs.
    pub(super) fn inject_timer_bug(&mut self, member: usize) {
        let now = self.clock(member);
        let node = &mut self.members[member];
        let Some(running) = &mut node.running else { return };
        match (self.mode.timers.bug, running.is_leader()) {
            (Some(Bug::TrustClock), false) => {
                let all_due_delivered = TimerCheckpoint {
                    last_read: now.wall,
                    master_queue_offset: i64::MAX,
                    ..TimerCheckpoint::default()
                };
                running
                    .machine
                    .store
                    .add_external_timer_progress(&ExternalProgress::decode(&all_due_delivered.encode()).unwrap());
            }
            (Some(Bug::DeliverAtOnce), true) => {
                let store = &mut running.machine.store;
                store.set_timer_delivery(Some(DeliveryMode::Append));
                for job in store.take_due_jobs(now) {
                    let is_timer_wheel_job = job.name() == "turn timer wheel";
                    let job_result = job.run(&node.disk);
                    if !is_timer_wheel_job {
                        running.inputs.push(Input::Job(job_result));
                        continue;
                    }
                    for event in store.complete(job_result, now.wall) {
                        let store::Event::TimersDue(due) = event else { continue };
                        store.append(&due.timers.iter().map(delivery_append).collect::<Vec<_>>(), now.wall);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Builds the append that delivers a due timer to `TOPIC`.
fn delivery_append(timer: &DueTimer) -> Append {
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
    let mut world = new_world(seed, None);
    // Exclude clock jumps, because a wrong clock changes how long a timer waits. Exclude bit flips, because no checksum
    // covers the property that holds the delivery time.
    world.mode.scenario.faults.retain(|fault| ![Fault::StepWallClock, Fault::FlipBit].contains(fault));
    world.mode.timers.bug = bug;
    world.mode.timers.changes = TopicChanges::from_seed(seed);
    world.schedule(500, World::send_timer);
    run_world(&mut world)
        .map_err(|violation| format!("seed {seed}: {violation}; waiting: {:?}", world.mode.timers.waiting.keys()))?;
    Ok(world.mode.timers)
}

#[test]
fn timer_seeds_of_a_group() {
    let mut delivered = 0;
    let mut recalled = 0;
    let mut stored_again = 0;
    let mut cancelled = 0;
    let count = runner::run_seeds(SEEDS, |seed| {
        let timers = run(seed, None)?;
        delivered += timers.delivered.len();
        recalled += timers.recalled.len();
        stored_again += timers.stored_again;
        cancelled += timers.cancelled.len();
        Ok(())
    });
    println!(
        "{delivered} timers delivered, {recalled} recalled, {stored_again} rolled forward, {cancelled} deleted \
         with their topic"
    );
    assert!(count < SEEDS || delivered.min(recalled).min(stored_again).min(cancelled) > 0);
}

#[test]
fn injected_timer_bugs_are_caught() {
    for (bug, expected_violation) in
        [(Bug::TrustClock, "did not converge"), (Bug::DeliverAtOnce, "was delivered twice")]
    {
        let violation = (0..BUG_SEEDS)
            .find_map(|seed| run(seed, Some(bug)).err().filter(|violation| violation.contains(expected_violation)));
        println!("{bug:?}: {}", violation.unwrap_or_else(|| panic!("{bug:?} is not caught")));
    }
}
