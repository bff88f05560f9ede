//! Full-disk simulation: one master runs on a small disk that reports its real usage, while timers, transactions and
//! delayed messages are pending.
//!
//! Invariants: every accepted message of these kinds is eventually delivered, timers and transactions exactly once, and
//! the broker's own writes never exhaust the disk. A group consumes every message, so that forced cleaning may delete it.

use std::collections::BTreeMap;
use std::path::Path;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::WHEEL_TIMER;
use mqcontainer_store::{ReadMode, ScanLimit};

use crate::brokers::timers::broker::{Broker, DELETES_UNREAD, START_MILLIS, TOPIC};
use crate::brokers::unread::consume;
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;

/// Disk size, equal to 64 commit log files.
const DISK_BYTES: usize = 2 << 20;
const HOUR_MILLIS: i64 = 3_600_000;
const SETTINGS: &str = "flushDiskType = \"SYNC_FLUSH\"\ntransactionCheckMax = 1000";
/// Body of a heartbeat that registers producer group `p`, so that the broker can send it check-backs.
const HEARTBEAT: &str = r#"{"clientID":"producer","producerDataSet":[{"groupName":"p"}]}"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MessageKind {
    /// A normal message, which forced cleanup may delete.
    Ordinary,
    Transaction,
    /// A timer message with its delay in milliseconds.
    Timer(i64),
    /// A delayed message with its delay level and that level's delay in milliseconds.
    Delayed(u8, i64),
}

struct World {
    broker: Broker,
    /// Accepted messages by body, each with the earliest time at which it may be delivered.
    accepted: BTreeMap<String, (MessageKind, i64)>,
    sent: usize,
    /// Whether the producer responds to transaction check-backs with a commit.
    commits_check_backs: bool,
}

impl World {
    fn new(seed: u64) -> World {
        let mut broker = Broker::new(seed, SETTINGS);
        broker.disk.set_size(DISK_BYTES);
        broker.advance(0);
        World { broker, accepted: BTreeMap::new(), sent: 0, commits_check_backs: false }
    }

    fn used_percent(&self) -> usize {
        100 * self.broker.disk.used_bytes() / DISK_BYTES
    }

    fn consume(&mut self) {
        for topic in ["ordinary", TOPIC] {
            consume(&mut self.broker, "g", topic);
        }
    }

    /// Sends one message and returns whether the broker accepted it.
    fn send(&mut self, kind: MessageKind) -> bool {
        // Let the broker respond to queued transaction commits first, so that the last response belongs to this send.
        self.broker.advance(0);
        self.consume();
        self.sent += 1;
        let body = format!("{:0>2500}", self.sent);
        let (topic, property, delay) = match kind {
            MessageKind::Ordinary => ("ordinary", ("TAGS", "any".to_owned()), 0),
            MessageKind::Transaction => (TOPIC, ("TRAN_MSG", "true".to_owned()), 0),
            MessageKind::Timer(delay) => (TOPIC, ("TIMER_DELAY_MS", delay.to_string()), delay),
            MessageKind::Delayed(level, delay) => (TOPIC, ("DELAY", level.to_string()), delay),
        };
        self.broker.push_message(topic, &body, &[(property.0, &property.1), ("PGROUP", "p")]);
        let response = self.broker.last_response();
        assert!(matches!(response.code, response::SUCCESS | response::SERVICE_NOT_AVAILABLE), "{response:?}");
        if response.code == response::SUCCESS && kind != MessageKind::Ordinary {
            self.accepted.insert(body, (kind, self.broker.now.wall.0 - START_MILLIS + delay));
        }
        response.code == response::SUCCESS
    }

    /// Sends messages of these kinds in rotation until disk usage reaches `percent` or the broker rejects one.
    fn fill(&mut self, kinds: &[MessageKind], percent: usize) {
        let mut kinds = kinds.iter().cycle().take(DISK_BYTES / 2_500);
        while self.used_percent() < percent && kinds.next().is_some_and(|kind| self.send(*kind)) {}
    }

    /// Runs the broker for this many seconds, during which the producer sends heartbeats and handles check-backs.
    fn advance_seconds(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.broker.push_command(Command {
                code: request::HEART_BEAT,
                body: HEARTBEAT.as_bytes().to_vec().into(),
                ..Command::default()
            });
            self.broker.advance(1_000);
            self.consume();
            if std::env::var_os("SIM_STORY").is_some() {
                let (view, at) = (self.broker.view(), self.broker.now.steady.0 / 1_000);
                let (log, expiring, used) = (view.log_range(), view.pending_deletion_end(), self.used_percent());
                println!(
                    "{at} s: {used} % used, log {log:?}, expiring {expiring:?}, {} missing, {} failed writes",
                    self.undelivered().len(),
                    self.broker.disk.error_count()
                );
            }
            for check in std::mem::take(&mut self.broker.pushes).into_iter().filter(|_| self.commits_check_backs) {
                // 8 is the `commitOrRollback` value for a commit.
                let mut commit = Command { code: request::END_TRANSACTION, ext: check.ext, ..Command::default() };
                for (name, value) in
                    [("producerGroup", "p"), ("commitOrRollback", "8"), ("fromTransactionCheck", "true")]
                {
                    commit.ext.set(name, value);
                }
                self.broker.push_command(commit);
            }
        }
    }

    fn undelivered(&self) -> Vec<MessageKind> {
        let mut undelivered: BTreeMap<_, _> = self.accepted.iter().map(|(body, (kind, _))| (body, *kind)).collect();
        self.broker.delivered.iter().for_each(|(body, _)| _ = undelivered.remove(body));
        undelivered.into_values().collect()
    }

    /// Lets all pending work become due and checks the invariants. `name` identifies the case in failure messages.
    fn finish(mut self, name: &str) {
        self.commits_check_backs = true;
        self.advance_seconds(60);
        // Keep the broker down for two hours, the longest delay of any message.
        self.broker.crash(Crash::Process, 2 * HOUR_MILLIS);
        for _ in 0..90 {
            if self.undelivered().is_empty() {
                break;
            }
            self.advance_seconds(20);
        }
        let undelivered = self.undelivered();
        let (lost, all) = (undelivered.len(), self.accepted.len());
        assert!(
            undelivered.is_empty(),
            "{name}: {lost} of {all} messages were not delivered, such as {:?}",
            undelivered[0]
        );
        let mut deliveries = BTreeMap::new();
        for (body, at) in &self.broker.delivered {
            let ((kind, due), count) = (self.accepted[body], deliveries.entry(body).or_insert(0));
            *count += 1;
            assert!(*at >= due, "{name}: {kind:?} is delivered at {at} instead of {due}");
            assert!(*count == 1 || matches!(kind, MessageKind::Delayed(..)), "{name}: {kind:?} is delivered twice");
        }
        assert_eq!(self.broker.disk.error_count(), 0, "{name}: the broker ran out of disk space");
    }
}

#[test]
fn transaction_checks_leave_space_for_retention() {
    let mut world = World::new(0);
    world.fill(&[MessageKind::Transaction, MessageKind::Transaction, MessageKind::Ordinary], 82);
    // The producer does not respond at first, so each round of check-backs copies every half message.
    world.advance_seconds(100);
    world.finish("transactions");
}

#[test]
fn timers_that_are_due_together_leave_space_for_retention() {
    let mut world = World::new(0);
    world.fill(&[MessageKind::Timer(5_000), MessageKind::Timer(5_000), MessageKind::Timer(HOUR_MILLIS)], 82);
    world.finish("timers");
}

#[test]
fn deliveries_of_one_delay_level_do_not_cause_the_loss_of_messages_of_another_level() {
    let mut world = World::new(0);
    world.fill(&[MessageKind::Delayed(2, 5_000), MessageKind::Delayed(18, 2 * HOUR_MILLIS)], 82);
    world.finish("delay levels");
}

#[test]
fn a_disk_that_holds_only_pending_work_refuses_sends_and_drains() {
    for kind in [MessageKind::Transaction, MessageKind::Timer(HOUR_MILLIS), MessageKind::Delayed(17, HOUR_MILLIS)] {
        let mut world = World::new(0);
        world.fill(&[kind], 100);
        assert!((88..=91).contains(&world.used_percent()), "{kind:?}: {} %", world.used_percent());
        world.advance_seconds(100);
        world.finish(&format!("{kind:?}"));
    }
}

fn run(seed: u64) {
    let (mut rng, mut world) = (SeededRng::new(seed), World::new(seed));
    let all = [
        MessageKind::Ordinary,
        MessageKind::Transaction,
        MessageKind::Transaction,
        MessageKind::Timer(20_000),
        MessageKind::Timer(HOUR_MILLIS),
        MessageKind::Delayed(3, 10_000),
        MessageKind::Delayed(17, HOUR_MILLIS),
    ];
    let random_kinds = |rng: &mut SeededRng| [(); 3].map(|()| all[rng.below(all.len() as u64) as usize]);
    world.fill(&random_kinds(&mut rng), 75 + rng.below(15) as usize);
    for _ in 0..20 {
        match rng.below(6) {
            0 => world.fill(&random_kinds(&mut rng), world.used_percent() + 5),
            1 => world.commits_check_backs = rng.percent(50),
            2 => {
                world.broker.now = world.broker.now.plus(1_000);
                (0..rng.below(8)).for_each(|_| world.broker.turn());
                world.broker.crash(if rng.percent(50) { Crash::Power } else { Crash::Process }, 0);
            }
            _ => world.advance_seconds(1 + rng.below(30)),
        }
    }
    world.finish(&format!("seed {seed}"));
}

#[test]
fn nearly_full_disk_seeds_lose_no_pending_work() {
    runner::run_panicking_seeds(4, run);
}

/// Before retention deletes a commit log file, the broker copies the file's pending delayed messages to the end of the
/// log and then saves the delay offsets. Here it crashes several times between those two steps.
#[test]
fn crashes_do_not_multiply_the_copies_of_delayed_messages() {
    let mut broker = Broker::new(0, &format!("{SETTINGS}\n{DELETES_UNREAD}"));
    let copy_count = |broker: &Broker| broker.view().queue_range(WHEEL_TIMER, QueueId(0)).max.0;
    broker.send("delayed", &[("DELAY", "17")]);
    (0..4).for_each(|_| broker.fill_commit_log_file());
    broker.advance(70_000);
    let config_dir = Path::new("/b/config");
    let old_tables = broker.disk.snapshot(config_dir);
    let delay_offsets = |broker: &Broker| broker.disk.content(&config_dir.join("delayOffset.json"));
    let old_offsets = delay_offsets(&broker);
    broker.disk.set_used_ratio(Some(0.88));
    for _ in 0..3 {
        let has_saved = (0..3_000).any(|_| {
            broker.now = broker.now.plus(10);
            broker.turn();
            delay_offsets(&broker) != old_offsets
        });
        assert!(has_saved && broker.view().log_range().0.0 == 0);
        assert_eq!(copy_count(&broker), 1);
        // Undo the save, as if the crash had come just before it.
        broker.disk.mount(config_dir, old_tables.clone());
        broker.crash(Crash::Process, 0);
    }
}

/// Returns the number of messages that can be read from queue 0 of `topic`.
fn readable_count(broker: &Broker, topic: &str) -> usize {
    let all = ScanLimit { messages: usize::MAX, bytes: usize::MAX };
    let scanned = broker.view().scan_queue(topic, QueueId(0), QueueOffset(0), all, ReadMode::Blocking).unwrap();
    scanned.entries.iter().filter(|entry| entry.record.is_some()).count()
}

#[test]
fn a_killed_broker_starts_and_serves_reads_without_a_free_byte_or_inode() {
    const SPARSE_INDEX: &str = "messageIndexEnable = true\nmaxHashSlotNum = 100000\nmaxIndexNum = 1000";
    for crash in [Crash::Process, Crash::Power] {
        for lacks_inodes in [false, true] {
            let mut broker = Broker::new(0, &format!("{SETTINGS}\n{SPARSE_INDEX}\ncleanFileForciblyEnable = false"));
            broker.send("indexed", &[]);
            broker.advance(70_000);
            // Write several commit log files that no checkpoint covers, each with an unwritten tail.
            (0..20).for_each(|number| assert_eq!(broker.send(&format!("{number:0>3000}"), &[]).code, 0));
            // The broker keeps a reserve file, which it deletes to gain space when it starts on a full disk. Only the
            // first start benefits from that, because this loop imitates another program that takes all space that
            // becomes free.
            for start in 0..3 {
                if start > 0 {
                    broker.disk.delete_durably(Path::new("/b/reserve"));
                }
                match lacks_inodes {
                    true => broker.disk.limit_inodes(Some(0)),
                    false => broker.disk.set_size(broker.disk.used_bytes()),
                }
                broker.crash(crash, 0);
                if lacks_inodes {
                    broker.disk.limit_inodes(Some(0));
                }
                broker.advance(2_000);
                assert_eq!(readable_count(&broker, TOPIC), 21, "{crash:?}, lacks inodes: {lacks_inodes}");
            }
            let refused = broker.send("refused", &[]);
            assert_eq!(refused.code, response::SERVICE_NOT_AVAILABLE, "{crash:?}, lacks inodes: {lacks_inodes}");

            broker.disk.limit_inodes(None);
            broker.disk.set_size(1 << 30);
            broker.advance(11_000);
            assert_eq!(broker.send("accepted", &[]).code, 0);
            broker.crash(Crash::Power, 0);
            assert_eq!(readable_count(&broker, TOPIC), 22);
        }
    }
}

#[test]
fn sends_that_need_a_new_queue_are_refused_before_inodes_run_out() {
    for is_lite in [false, true] {
        let mut broker = Broker::new(0, "");
        let topic = [("topic", "chat"), ("readQueueNums", "1"), ("writeQueueNums", "1"), ("perm", "6")];
        let type_fields =
            [("defaultTopic", "TBW102"), ("topicFilterType", "SINGLE_TAG"), ("attributes", "+message.type=LITE")];
        assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &[&topic[..], &type_fields].concat()).code, 0);
        broker.disk.limit_inodes(Some(300));
        broker.advance(10_000);
        let send = |broker: &mut Broker, number: usize| {
            let name = format!("user-{number}");
            match is_lite {
                true => broker.push_message("chat", "m", &[("__LITE_TOPIC", &name)]),
                false => broker.push_message(&name, "m", &[]),
            }
            broker.last_response()
        };
        let refused: Vec<_> = (0..150).map(|number| send(&mut broker, number)).filter(|sent| sent.code != 0).collect();
        assert!(
            (60..80).contains(&refused.len()),
            "each queue needs three inodes, but {} sends were refused",
            refused.len()
        );
        assert_eq!(refused[0].code, response::SERVICE_NOT_AVAILABLE);
        assert!(refused[0].remark.as_ref().is_some_and(|remark| remark.contains("inodes")), "{:?}", refused[0]);

        broker.advance(70_000);
        assert_eq!(send(&mut broker, 0).code, 0, "an existing queue must still accept messages");
        assert_eq!(broker.disk.error_count(), 0);
        broker.disk.limit_inodes(None);
        broker.advance(10_000);
        assert_eq!(send(&mut broker, 149).code, 0, "a file system without an inode count sets no limit");
    }
}
