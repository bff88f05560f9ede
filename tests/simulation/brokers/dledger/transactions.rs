//! Simulation of transactions in a DLedger group under all kinds of faults. Producers commit, roll back, omit or repeat
//! their decision, and respond to check-backs.
//!
//! A committed message must be delivered exactly once unless its topic is deleted first, and no other message may be
//! delivered. There must be no check-back for a transaction that is already readable or whose end was acknowledged. In
//! runs without topic changes, the messages also belong to a lite topic, whose offsets must have no gaps across leader
//! changes.

use mqcontainer_broker::features::transactions::CHECKPOINT_GROUP;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordError, RecordView};
use mqcontainer_protocol::{message_id, sys_flag, topic_name};

use super::topic_changes::TopicChanges;
use super::{World, new_world, run_world};
use crate::brokers::cluster::SEGMENT_BYTES;
use crate::runner;

/// Destination topic of committed messages.
pub const TOPIC: &str = "X";
/// Transaction settings added to every member's configuration.
pub const CONFIG_LINES: &str = "transactionTimeOut = 200\ntransactionCheckInterval = 400\ntransactionCheckMax = 1000";

/// Number of seeds that run by default.
const SEEDS: u64 = 10;
/// Body of a heartbeat that registers producer group `p`, so that the broker can send it check-backs.
const HEARTBEAT: &str = r#"{"clientID":"c","consumerDataSet":[],"producerDataSet":[{"groupName":"p"}]}"#;

/// Injected bugs that the checks must detect. The simulated clients inject them; the broker's code is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionBug {
    /// The saved offset of the half message queue advances past unresolved half messages.
    OffsetAhead,
    /// A commit or rollback is acknowledged before the group has committed it to the log.
    RespondBeforeCommit,
    /// A copy of a half message counts as a transaction of its own.
    CopyAsNewTransaction,
}

/// Identifies the half message that a producer commits or rolls back.
#[derive(Clone, Copy, Debug)]
pub struct HalfMessageRef {
    /// Index of the transaction in `Transactions::all`. It is also the message's body and unique key.
    number: usize,
    offsets: (QueueOffset, PhysicalOffset),
}

#[derive(Default)]
struct Transaction {
    /// Whether the producer commits the transaction. Otherwise it rolls the transaction back.
    commits: bool,
    /// Whether the half message is in the committed log.
    is_prepared: bool,
    /// Whether the broker has acknowledged the commit or rollback.
    is_end_acknowledged: bool,
    /// Whether the message is in its destination topic in the committed log.
    is_readable: bool,
    /// Whether the topic was deleted after the transaction was prepared.
    is_cancelled: bool,
}

impl Transaction {
    /// Returns whether the producer commits this transaction and its message has yet to reach the destination topic.
    fn must_be_delivered(&self) -> bool {
        self.commits && self.is_prepared && !self.is_readable && !self.is_cancelled
    }
}

#[derive(Default)]
pub struct Transactions {
    pub is_enabled: bool,
    bug: Option<TransactionBug>,
    all: Vec<Transaction>,
    check_backs: usize,
    /// Deletions and queue count changes of `TOPIC`.
    changes: TopicChanges,
    /// Offset up to which the committed log has been scanned.
    scanned_to: usize,
}

impl Transactions {
    pub fn are_done(&self) -> bool {
        !self.all.iter().any(Transaction::must_be_delivered)
    }

    fn readable_count(&self) -> usize {
        self.all.iter().filter(|transaction| transaction.is_readable).count()
    }

    /// Checks the records that were committed since the previous call.
    pub fn scan_committed(&mut self, log: &[u8]) -> Result<(), String> {
        let segment = usize::try_from(SEGMENT_BYTES).unwrap();
        while self.is_enabled && self.scanned_to < log.len() {
            match RecordView::parse(&log[self.scanned_to..], BodyCrc::Trust) {
                Ok(record) => {
                    self.scanned_to += record.bytes.len();
                    self.check_record(&record)?;
                }
                Err(RecordError::NeedMore { .. }) => break,
                // Anything else that is not a record, such as the end-of-file marker, ends this commit log file.
                Err(_) => self.scanned_to = (self.scanned_to / segment + 1) * segment,
            }
        }
        Ok(())
    }

    fn check_record(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        if self.changes.observe_record(TOPIC, record)? {
            self.all.iter_mut().for_each(|transaction| transaction.is_cancelled = transaction.is_prepared);
        }
        if !matches!(record.topic, TOPIC | topic_name::TRANSACTION_HALF) {
            return Ok(());
        }
        let number: usize = String::from_utf8_lossy(record.body).parse().unwrap();
        let transaction = &mut self.all[number];
        if transaction.is_cancelled {
            return Err(format!(
                "transaction {number} outlives the deletion of its topic, at {}",
                record.physical_offset
            ));
        }
        if record.topic != TOPIC {
            transaction.is_prepared = true;
            return Ok(());
        }
        if !transaction.commits || std::mem::replace(&mut transaction.is_readable, true) {
            return Err(format!(
                "transaction {number} was delivered twice or despite a rollback, at {}",
                record.physical_offset
            ));
        }
        let expected = (self.readable_count() - 1).to_string();
        let found = record.property(key::INNER_MULTI_QUEUE_OFFSET);
        if !self.changes.is_enabled && found != Some(&expected) {
            return Err(format!("message {expected} of the lite topic has the offset {found:?}"));
        }
        Ok(())
    }
}

impl World {
    /// Sends a producer heartbeat to the leader and, unless the load has ended, begins another transaction.
    pub(super) fn prepare_transaction(&mut self) {
        let pause = 20 + self.load_rng.signed_below(100);
        self.schedule(pause, World::prepare_transaction);
        let Some(leader) = self.leader() else { return };
        let heartbeat =
            Command { code: request::HEART_BEAT, body: HEARTBEAT.as_bytes().to_vec().into(), ..Command::default() };
        self.submit(leader, heartbeat);
        if !self.is_load_finished() {
            self.mode
                .transactions
                .all
                .push(Transaction { commits: self.load_rng.percent(70), ..Transaction::default() });
            self.send_half(leader, self.mode.transactions.all.len() - 1);
        }
    }

    /// Sends the half message of transaction `number`.
    fn send_half(&mut self, member: usize, number: usize) {
        // `destination` is the topic, the queue ID, and the queue count with which the send creates a missing topic.
        // `%LMQ%$X$l` is the queue of the lite topic `l`, whose parent topic is `X`.
        let (destination, lite_property) = match self.mode.transactions.changes.is_enabled {
            true => (self.maybe_change_topic(member, TOPIC), ""),
            false => ((TOPIC, QueueId(0), 1), "INNER_MULTI_DISPATCH\u{1}%LMQ%$X$l"),
        };
        let properties = format!("TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}{number}\u{2}{lite_property}");
        let command = self.send_command(destination, number.to_string().into_bytes(), Some(&properties));
        self.request(member, command, move |world, response| {
            if response.code != response::SUCCESS {
                return;
            }
            let header = SendResponse::decode(&response.ext).unwrap();
            let offsets = (header.queue_offset, message_id::decode(header.msg_id).unwrap().1);
            world.schedule_end_transaction(HalfMessageRef { number, offsets });
            if world.mode.transactions.bug == Some(TransactionBug::OffsetAhead) {
                world.move_half_offset(member, header.queue_offset + 1);
            }
        });
    }

    /// Injects `TransactionBug::OffsetAhead` by setting the consumer offset of the half message queue.
    fn move_half_offset(&mut self, member: usize, to: QueueOffset) {
        let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        for (name, value) in [
            ("consumerGroup", CHECKPOINT_GROUP),
            ("topic", topic_name::TRANSACTION_HALF),
            ("queueId", "0"),
            ("commitOffset", &to.to_string()),
        ] {
            command.ext.set(name, value);
        }
        self.submit(member, command);
    }

    /// Schedules the producer's commit or rollback. During the fault phase it is sent zero, one or two times, either
    /// promptly or after several check-backs.
    fn schedule_end_transaction(&mut self, half_message: HalfMessageRef) {
        let times = if self.is_fault_phase { self.load_rng.signed_below(3) } else { 1 };
        for _ in 0..times {
            let max_delay = if self.is_fault_phase && self.load_rng.percent(30) { 1_500 } else { 10 };
            let after = self.load_rng.signed_below(max_delay);
            self.schedule(after, move |world| world.end_transaction(half_message));
        }
    }

    pub(super) fn end_transaction(&mut self, HalfMessageRef { number, offsets }: HalfMessageRef) {
        let Some(leader) = self.leader() else { return };
        let transaction = &mut self.mode.transactions.all[number];
        transaction.is_end_acknowledged |= self.mode.transactions.bug == Some(TransactionBug::RespondBeforeCommit);
        let mut command = Command { code: request::END_TRANSACTION, ..Command::default() };
        let id = number.to_string();
        EndTransaction {
            producer_group: "p",
            tran_state_table_offset: offsets.0,
            commit_log_offset: offsets.1,
            commit_or_rollback: if transaction.commits {
                sys_flag::TRANSACTION_COMMIT
            } else {
                sys_flag::TRANSACTION_ROLLBACK
            },
            msg_id: &id,
            transaction_id: Some(&id),
            ..EndTransaction::default()
        }
        .encode(&mut command.ext);
        self.trace(|| format!("n{leader} receives the end of transaction {number} at {offsets:?}"));
        self.request(leader, command, move |world, response| {
            world.mode.transactions.all[number].is_end_acknowledged |= response.code == response::SUCCESS;
        });
    }

    /// Handles a member's transaction check-back as the producer would.
    pub(super) fn on_transaction_check(&mut self, member: usize, check: &Command) -> Result<(), String> {
        let header = CheckTransactionState::decode(&check.ext).unwrap();
        let number: usize = header.transaction_id.unwrap().parse().unwrap();
        self.trace(|| format!("n{member} checks back on transaction {number}"));
        self.mode.transactions.check_backs += 1;
        let transaction = &self.mode.transactions.all[number];
        if self.mode.transactions.bug == Some(TransactionBug::CopyAsNewTransaction) {
            self.send_half(member, number);
        } else if transaction.is_readable || transaction.is_end_acknowledged {
            return Err(format!("n{member} checks back on transaction {number}, which has ended"));
        }
        self.schedule_end_transaction(HalfMessageRef {
            number,
            offsets: (header.tran_state_table_offset, header.commit_log_offset),
        });
        Ok(())
    }
}

/// Runs one seed and returns the numbers of committed transactions and of check-backs.
fn run(seed: u64, bug: Option<TransactionBug>) -> Result<[usize; 2], String> {
    let mut world = new_world(seed, None);
    world.mode.transactions =
        Transactions { is_enabled: true, bug, changes: TopicChanges::from_seed(seed), ..Transactions::default() };
    world.schedule(500, World::prepare_transaction);
    let outcome = run_world(&mut world);
    let all = &world.mode.transactions.all;
    match (outcome, all.iter().position(Transaction::must_be_delivered)) {
        (Ok(()), _) => Ok([world.mode.transactions.readable_count(), world.mode.transactions.check_backs]),
        // An error that does not start with "at TIME" means that the run never finished.
        (Err(violation), Some(number)) if !violation.starts_with("at ") => {
            Err(format!("transaction {number} was never delivered; {violation}"))
        }
        (Err(violation), _) => Err(violation),
    }
}

#[test]
fn transaction_seeds() {
    let mut commits = 0;
    let mut check_backs = 0;
    let count = runner::run_seeds(SEEDS, |seed| {
        let counts = run(seed, None)?;
        commits += counts[0];
        check_backs += counts[1];
        Ok(())
    });
    println!("{commits} commits, {check_backs} checks");
    assert!(commits > 0 && check_backs > 0 || count < SEEDS);
}

#[test]
fn injected_transaction_bugs_are_caught() {
    let bugs = [
        (TransactionBug::OffsetAhead, "was never delivered"),
        (TransactionBug::RespondBeforeCommit, "which has ended"),
        (TransactionBug::CopyAsNewTransaction, "was delivered twice or despite a rollback"),
    ];
    for (bug, expected_violation) in bugs {
        let caught = (0..3 * SEEDS)
            .find(|seed| run(*seed, Some(bug)).is_err_and(|violation| violation.contains(expected_violation)));
        println!("{bug:?}: seed {}", caught.unwrap_or_else(|| panic!("{bug:?} is not caught")));
    }
}
