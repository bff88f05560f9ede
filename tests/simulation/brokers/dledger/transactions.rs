//! Transactions among all faults, in worlds of their own. Producers commit, roll back, forget to, repeat themselves and answer checks.
//!
//! What a producer commits comes exactly once unless its topic is deleted first, nothing else ever, and nobody is asked about what consumers can read or whose end was answered.
//! Where the topic is left alone, the messages belong to a lite topic too, whose numbers go on without a gap whoever leads.
//!
//! `SIM_SEEDS=n cargo test --test simulation transaction_seeds` runs so many, `SIM_SEED=n` tells of one.

use mqcontainer::broker::transactions::GROUP;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::send::SendResponse;
use mqcontainer::protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::properties::key;
use mqcontainer::protocol::record::{BodyCrc, RecordError, RecordView};
use mqcontainer::protocol::{message_id, sys_flag, topic_name};

use super::clients::Asked;
use super::member::SEGMENT;
use super::seeds::number;
use super::topic_changes::TopicChanges;
use super::{Happening, World, run_world, world};

/// Where committed messages go.
pub const TOPIC: &str = "X";
/// Of every member.
pub const KEYS: &str = "transactionTimeOut = 200\ntransactionCheckInterval = 400\ntransactionCheckMax = 1000";

const SEEDS: u64 = 10;
const HEARTBEAT: &str = r#"{"clientID":"c","consumerDataSet":[],"producerDataSet":[{"groupName":"p"}]}"#;

/// Planted where the world drives the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    /// The saved offset passes half messages that are open.
    OffsetAhead,
    /// An end is answered before it is in the log of the group.
    AnswerAtOnce,
    /// A copy of a half message counts as a transaction of its own.
    CopyApart,
}

/// A producer's word on a half message.
#[derive(Clone, Copy, Debug)]
pub struct Word {
    number: usize,
    place: (QueueOffset, PhysicalOffset),
}

/// What a request was for.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    Prepare(usize),
    End(usize),
    Nothing,
}

#[derive(Default)]
struct Transaction {
    commits: bool,
    /// The group has agreed on its half message.
    is_prepared: bool,
    is_answered: bool,
    is_readable: bool,
    /// Its topic was deleted after it was prepared.
    is_cancelled: bool,
}

impl Transaction {
    fn is_owed(&self) -> bool {
        self.commits && self.is_prepared && !self.is_readable && !self.is_cancelled
    }
}

#[derive(Default)]
pub struct Transactions {
    pub are_on: bool,
    mistake: Option<Mistake>,
    all: Vec<Transaction>,
    checks: usize,
    changes: TopicChanges,
    /// How far the agreed log was looked through.
    looked: usize,
}

impl Transactions {
    pub fn are_done(&self) -> bool {
        !self.all.iter().any(Transaction::is_owed)
    }

    fn readable(&self) -> usize {
        self.all.iter().filter(|ended| ended.is_readable).count()
    }

    /// Looks at what the group has agreed on since the last time.
    pub fn agreed(&mut self, log: &[u8]) -> Result<(), String> {
        let segment = usize::try_from(SEGMENT).unwrap();
        while self.are_on && self.looked < log.len() {
            match RecordView::parse(&log[self.looked..], BodyCrc::Trust) {
                Ok(record) => {
                    self.looked += record.bytes.len();
                    self.see(&record)?;
                }
                Err(RecordError::NeedMore { .. }) => break,
                Err(_) => self.looked = (self.looked / segment + 1) * segment,
            }
        }
        Ok(())
    }

    fn see(&mut self, record: &RecordView<'_>) -> Result<(), String> {
        if self.changes.see(TOPIC, record)? {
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
            return Err(format!("transaction {number} has come once too often, at {}", record.physical_offset));
        }
        let expected = (self.readable() - 1).to_string();
        let found = record.property(key::INNER_MULTI_QUEUE_OFFSET);
        if !self.changes.are_on && found != Some(&expected) {
            return Err(format!("message {expected} of the lite topic has the number {found:?}"));
        }
        Ok(())
    }
}

impl World {
    /// The producer shows itself to the leader, and begins another transaction.
    pub(super) fn prepare(&mut self) {
        let pause = 20 + self.below(100);
        self.happens(pause, Happening::Prepare);
        let Some(leader) = self.leader() else { return };
        let beat =
            Command { code: request::HEART_BEAT, body: HEARTBEAT.as_bytes().to_vec().into(), ..Command::default() };
        self.ask(leader, beat, Asked::Transaction(Purpose::Nothing));
        if !self.is_quiet() {
            self.transactions.all.push(Transaction { commits: self.chance.percent(70), ..Transaction::default() });
            self.send_half(leader, self.transactions.all.len() - 1);
        }
    }

    fn send_half(&mut self, member: usize, number: usize) {
        let (to, lite) = match self.transactions.changes.are_on {
            true => (self.change_topic(member, TOPIC, Asked::Transaction(Purpose::Nothing)), ""),
            false => ((TOPIC, QueueId(0), 1), "INNER_MULTI_DISPATCH\u{1}%LMQ%$X$l"),
        };
        let properties = format!("TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}{number}\u{2}{lite}");
        let command = self.message(to, number.to_string().into_bytes(), Some(&properties));
        self.ask(member, command, Asked::Transaction(Purpose::Prepare(number)));
    }

    pub(super) fn transaction_answered(&mut self, member: usize, purpose: Purpose, answer: &Command) {
        match purpose {
            _ if answer.code != response::SUCCESS => {}
            Purpose::Prepare(number) => {
                let header = SendResponse::decode(&answer.ext).unwrap();
                self.decide(Word {
                    number,
                    place: (header.queue_offset, message_id::decode(header.msg_id).unwrap().1),
                });
                if self.transactions.mistake == Some(Mistake::OffsetAhead) {
                    self.move_offset(member, header.queue_offset + 1);
                }
            }
            Purpose::End(number) => self.transactions.all[number].is_answered = true,
            Purpose::Nothing => {}
        }
    }

    fn move_offset(&mut self, member: usize, to: QueueOffset) {
        let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        for (name, value) in [
            ("consumerGroup", GROUP),
            ("topic", topic_name::TRANSACTION_HALF),
            ("queueId", "0"),
            ("commitOffset", &to.to_string()),
        ] {
            command.ext.set(name, value);
        }
        self.ask(member, command, Asked::Transaction(Purpose::Nothing));
    }

    /// The producer says it never, once or twice, soon or after some checks.
    fn decide(&mut self, word: Word) {
        let times = if self.faulty { self.below(3) } else { 1 };
        for _ in 0..times {
            let within = if self.faulty && self.chance.percent(30) { 1_500 } else { 10 };
            let after = self.below(within);
            self.happens(after, Happening::EndTransaction(word));
        }
    }

    pub(super) fn end_transaction(&mut self, Word { number, place }: Word) {
        let Some(leader) = self.leader() else { return };
        let transaction = &mut self.transactions.all[number];
        transaction.is_answered |= self.transactions.mistake == Some(Mistake::AnswerAtOnce);
        let mut command = Command { code: request::END_TRANSACTION, ..Command::default() };
        let id = number.to_string();
        EndTransaction {
            producer_group: "p",
            tran_state_table_offset: place.0,
            commit_log_offset: place.1,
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
        self.tell(|| format!("n{leader} is to end transaction {number} at {place:?}"));
        self.ask(leader, command, Asked::Transaction(Purpose::End(number)));
    }

    /// A member asks the producer.
    pub(super) fn checked(&mut self, member: usize, check: &Command) -> Result<(), String> {
        let header = CheckTransactionState::decode(&check.ext).unwrap();
        let number: usize = header.transaction_id.unwrap().parse().unwrap();
        self.tell(|| format!("n{member} asks about transaction {number}"));
        self.transactions.checks += 1;
        let transaction = &self.transactions.all[number];
        if self.transactions.mistake == Some(Mistake::CopyApart) {
            self.send_half(member, number);
        } else if transaction.is_readable || transaction.is_answered {
            return Err(format!("n{member} asks about transaction {number}, which has ended"));
        }
        self.decide(Word { number, place: (header.tran_state_table_offset, header.commit_log_offset) });
        Ok(())
    }
}

/// Commits and checks of one seed.
fn run(seed: u64, mistake: Option<Mistake>) -> Result<[usize; 2], String> {
    let mut world = world(seed, None);
    world.transactions =
        Transactions { are_on: true, mistake, changes: TopicChanges::of_seed(seed), ..Transactions::default() };
    world.happens(500, Happening::Prepare);
    let outcome = run_world(&mut world);
    let all = &world.transactions.all;
    match (outcome, all.iter().position(Transaction::is_owed)) {
        (Ok(_), _) => Ok([world.transactions.readable(), world.transactions.checks]),
        (Err(violation), Some(number)) if !violation.starts_with("at ") => {
            Err(format!("transaction {number} never came; {violation}"))
        }
        (Err(violation), _) => Err(violation),
    }
}

#[test]
fn transaction_seeds() {
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let (mut commits, mut checks, mut failed) = (0, 0, Vec::new());
    for seed in seeds {
        match run(seed, None) {
            Ok(met) => (commits, checks) = (commits + met[0], checks + met[1]),
            Err(violation) => failed.push(format!("SIM_SEED={seed}: {violation}")),
        }
    }
    println!("{commits} commits, {checks} checks");
    assert!(failed.is_empty() && commits > 0 && checks > 0, "{failed:#?}");
}

#[test]
fn transaction_mistakes_are_caught() {
    let mistakes = [
        (Mistake::OffsetAhead, "never came"),
        (Mistake::AnswerAtOnce, "which has ended"),
        (Mistake::CopyApart, "once too often"),
    ];
    for (mistake, rule) in mistakes {
        let caught =
            (0..3 * SEEDS).find(|seed| run(*seed, Some(mistake)).is_err_and(|violation| violation.contains(rule)));
        println!("{mistake:?}: seed {}", caught.unwrap_or_else(|| panic!("{mistake:?} is not caught")));
    }
}
