//! Timers and transactions at the masters that Controllers elect. The log that all have in the end is the judge: each timer and each committed
//! transaction whose send was answered is there once, a timer not before its time, and no other one twice.
//!
//! `SIM_SEEDS=n cargo test --test simulation kinds_under_controllers` runs so many, `SIM_SEED=n` one.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer::protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::protocol::{message_id, sys_flag};
use mqcontainer::store::{Patience, RunLimit, View};

use super::{WHOLE_BY, World};

const SEEDS: u64 = 4;
const TOPIC: &str = "X";
const HEARTBEAT: &str = r#"{"clientID":"c","consumerDataSet":[],"producerDataSet":[{"groupName":"p"}]}"#;

/// The numbers of the messages that have to come.
type Owed = Rc<RefCell<BTreeSet<u64>>>;

/// Its number says what becomes of a message.
fn is_timer(number: u64) -> bool {
    number.is_multiple_of(2)
}

fn is_rolled_back(number: u64) -> bool {
    !is_timer(number) && number.is_multiple_of(3)
}

impl World {
    fn send_kind(&mut self, master: usize, owed: Owed) {
        let (number, due) = (self.number(), self.clock(master).wall.plus(self.below(5_000)));
        let kind =
            if is_timer(number) { format!("TIMER_DELIVER_MS\u{1}{due}") } else { "TRAN_MSG\u{1}true".to_owned() };
        let properties = format!("UNIQ_KEY\u{1}{number}\u{2}{kind}\u{2}");
        let mut send = Command { code: request::SEND_MESSAGE_V2, body: vec![0].into(), ..Command::default() };
        let to =
            SendRequest { topic: TOPIC, default_topic: "TBW102", default_topic_queue_nums: 1, ..Default::default() };
        SendRequest { producer_group: "p", properties: Some(&properties), ..to }.encode_v2(&mut send.ext);
        let answered = move |world: &mut World, answer: Command| {
            let Some(stored) = SendResponse::decode(&answer.ext).ok().filter(|_| answer.code == 0) else { return };
            owed.borrow_mut().extend((!is_rolled_back(number)).then_some(number));
            if !is_timer(number) && world.chance.percent(60) {
                world.decide(number, (stored.queue_offset, message_id::decode(stored.msg_id).unwrap().1));
            }
        };
        self.ask_broker(master, send, Box::new(answered));
    }

    /// The producer's word goes to whoever leads a while later.
    fn decide(&mut self, number: u64, (offset, physical): (QueueOffset, PhysicalOffset)) {
        let (id, pause) = (number.to_string(), self.below(if self.is_faulty() { 1_000 } else { 10 }));
        let word = if is_rolled_back(number) { sys_flag::TRANSACTION_ROLLBACK } else { sys_flag::TRANSACTION_COMMIT };
        let mut end = Command { code: request::END_TRANSACTION, ..Command::default() };
        let place =
            EndTransaction { tran_state_table_offset: offset, commit_log_offset: physical, ..Default::default() };
        EndTransaction {
            producer_group: "p",
            commit_or_rollback: word,
            msg_id: &id,
            transaction_id: Some(&id),
            ..place
        }
        .encode(&mut end.ext);
        self.after(pause, move |world| {
            for master in world.masters(0) {
                world.ask_broker(master, end.clone(), Box::new(|_, _| ()));
            }
        });
    }

    /// A broker asks the producer.
    pub(super) fn checked(&mut self, check: &Command) {
        let asked = CheckTransactionState::decode(&check.ext).unwrap();
        self.met("checks");
        self.decide(
            asked.transaction_id.unwrap().parse().unwrap(),
            (asked.tran_state_table_offset, asked.commit_log_offset),
        );
    }
}

/// The numbers that consumers can read.
fn readable(view: &View, seed: u64) -> BTreeSet<u64> {
    let all = RunLimit { messages: 100_000, bytes: 1 << 30 };
    let mut numbers = BTreeSet::new();
    for entry in view.read_run(TOPIC, QueueId(0), QueueOffset(0), all, Patience::MayBlock).unwrap().entries {
        let record = RecordView::parse(entry.record.as_ref().unwrap(), BodyCrc::Check).unwrap();
        let number = record.property("UNIQ_KEY").unwrap().parse().unwrap();
        assert!(numbers.insert(number) && !is_rolled_back(number), "SIM_SEED={seed}: {number} comes once too often");
        let due = record.property("TIMER_DELIVER_MS").map_or(0, |due| due.parse().unwrap());
        assert!(record.store_timestamp.0 >= due, "SIM_SEED={seed}: timer {number} comes early");
    }
    numbers
}

/// How many messages have come, and how many checks there were.
fn run(seed: u64) -> (usize, u64) {
    let (mut world, owed) = (World::that_takes_nothing_back(seed).0, Owed::default());
    let mut came = BTreeSet::new();
    while world.is_faulty() || world.masters(0).len() != 1 || !owed.borrow().is_subset(&came) {
        assert!(world.now < WHOLE_BY, "SIM_SEED={seed}: {:?} never come", owed.borrow().difference(&came));
        for master in world.masters(0) {
            let beat = Command { code: request::HEART_BEAT, body: Vec::from(HEARTBEAT).into(), ..Command::default() };
            world.ask_broker(master, beat, Box::new(|_, _| ()));
            if world.is_faulty() {
                world.send_kind(master, Rc::clone(&owed));
            } else {
                came = readable(&world.life(master).machine.store.view(), seed);
            }
        }
        // What would come twice has time to.
        let pause = if world.is_faulty() { world.below(150) } else { 6_000 };
        world.run_until(world.now + pause);
    }
    let master = world.masters(0)[0];
    let came = readable(&world.life(master).machine.store.view(), seed).len();
    (came, world.coverage.get("checks").copied().unwrap_or(0))
}

#[test]
fn kinds_under_controllers() {
    let number = |name| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEED").map_or(from..from + number("SIM_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    let (came, checks) = seeds.map(run).fold((0, 0), |sum, met| (sum.0 + met.0, sum.1 + met.1));
    println!("{came} messages came, {checks} checks");
    assert!(came > 0 && checks > 0);
}
