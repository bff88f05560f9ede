//! Simulation of timer messages and transactions under Controller failovers.
//!
//! The final commit log is checked. Every timer message and every committed transaction whose send was acknowledged
//! must appear exactly once, and no timer may be delivered early. No other message may appear twice.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{message_id, sys_flag};
use mqcontainer_store::{ReadMode, ScanLimit, View};

use super::{RECOVERY_DEADLINE, World};
use crate::runner;

const SEEDS: u64 = 4;
const TOPIC: &str = "X";
const HEARTBEAT: &str = r#"{"clientID":"c","consumerDataSet":[],"producerDataSet":[{"groupName":"p"}]}"#;

/// Sequence numbers of the messages that must be delivered.
type ExpectedMessages = Rc<RefCell<BTreeSet<u64>>>;

/// Returns whether the message with this sequence number is a timer message. All others are transactional.
fn is_timer(number: u64) -> bool {
    number.is_multiple_of(2)
}

fn is_rolled_back(number: u64) -> bool {
    !is_timer(number) && number.is_multiple_of(3)
}

impl World {
    fn send_timer_or_transaction(&mut self, master: usize, expected: ExpectedMessages) {
        let (number, due) = (self.next_id(), self.clock(master).wall.plus(self.load_rng.between(0, 5_000)));
        let kind_property =
            if is_timer(number) { format!("TIMER_DELIVER_MS\u{1}{due}") } else { "TRAN_MSG\u{1}true".to_owned() };
        let properties = format!("UNIQ_KEY\u{1}{number}\u{2}{kind_property}\u{2}");
        let mut send = Command { code: request::SEND_MESSAGE_V2, body: vec![0].into(), ..Command::default() };
        let destination =
            SendRequest { topic: TOPIC, default_topic: "TBW102", default_topic_queue_nums: 1, ..Default::default() };
        SendRequest { producer_group: "p", properties: Some(&properties), ..destination }.encode_v2(&mut send.ext);
        let on_response = move |world: &mut World, response: Command| {
            let Some(stored) = SendResponse::decode(&response.ext).ok().filter(|_| response.code == 0) else { return };
            expected.borrow_mut().extend((!is_rolled_back(number)).then_some(number));
            // The producer ends most transactions itself, and leaves the rest to check-backs.
            if !is_timer(number) && world.load_rng.percent(60) {
                world.end_transaction(number, (stored.queue_offset, message_id::decode(stored.msg_id).unwrap().1));
            }
        };
        self.request(master, send, on_response);
    }

    /// Sends the producer's commit or rollback after a random delay, to the brokers that are master at that time.
    fn end_transaction(&mut self, number: u64, (offset, physical_offset): (QueueOffset, PhysicalOffset)) {
        let (id, pause) = (number.to_string(), self.load_rng.between(0, if self.is_fault_phase { 1_000 } else { 10 }));
        let decision =
            if is_rolled_back(number) { sys_flag::TRANSACTION_ROLLBACK } else { sys_flag::TRANSACTION_COMMIT };
        let mut end_request = Command { code: request::END_TRANSACTION, ..Command::default() };
        let half_message = EndTransaction {
            tran_state_table_offset: offset,
            commit_log_offset: physical_offset,
            ..Default::default()
        };
        EndTransaction {
            producer_group: "p",
            commit_or_rollback: decision,
            msg_id: &id,
            transaction_id: Some(&id),
            ..half_message
        }
        .encode(&mut end_request.ext);
        self.schedule(pause, move |world| {
            for master in world.masters(0) {
                world.request(master, end_request.clone(), |_, _| ());
            }
        });
    }

    /// Handles a broker's transaction check-back as the producer would.
    pub(super) fn on_transaction_check(&mut self, check: &Command) {
        let header = CheckTransactionState::decode(&check.ext).unwrap();
        self.coverage.record("checks");
        self.end_transaction(
            header.transaction_id.unwrap().parse().unwrap(),
            (header.tran_state_table_offset, header.commit_log_offset),
        );
    }
}

/// Returns the sequence numbers of the messages that consumers can read. Panics if a message is duplicated, rolled back
/// or early.
fn readable_messages(view: &View, seed: u64) -> BTreeSet<u64> {
    let scan_limit = ScanLimit { messages: 100_000, bytes: 1 << 30 };
    let mut numbers = BTreeSet::new();
    for entry in view.scan_queue(TOPIC, QueueId(0), QueueOffset(0), scan_limit, ReadMode::Blocking).unwrap().entries {
        let record = RecordView::parse(entry.record.as_ref().unwrap(), BodyCrc::Check).unwrap();
        let number = record.property("UNIQ_KEY").unwrap().parse().unwrap();
        assert!(
            numbers.insert(number) && !is_rolled_back(number),
            "SIM_SEED={seed}: message {number} was delivered twice or despite a rollback"
        );
        let due = record.property("TIMER_DELIVER_MS").map_or(0, |due| due.parse().unwrap());
        assert!(record.store_timestamp.0 >= due, "SIM_SEED={seed}: timer {number} was delivered early");
    }
    numbers
}

/// Runs one seed and returns the numbers of delivered messages and of transaction check-backs.
fn run(seed: u64) -> (usize, u64) {
    // This world uses SYNC_FLUSH and `allAckInSyncStateSet`, so no fault excuses a lost message. Only group 0 is used.
    let (mut world, expected) = (World::durable(seed), ExpectedMessages::default());
    world.schedule_faults();
    let mut delivered = BTreeSet::new();
    while world.is_fault_phase || world.masters(0).len() != 1 || !expected.borrow().is_subset(&delivered) {
        assert!(
            world.now < RECOVERY_DEADLINE,
            "SIM_SEED={seed}: messages {:?} were never delivered",
            expected.borrow().difference(&delivered)
        );
        for master in world.masters(0) {
            let heartbeat =
                Command { code: request::HEART_BEAT, body: Vec::from(HEARTBEAT).into(), ..Command::default() };
            world.request(master, heartbeat, |_, _| ());
            if world.is_fault_phase {
                world.send_timer_or_transaction(master, Rc::clone(&expected));
            } else {
                delivered = readable_messages(&world.store(master).view(), seed);
            }
        }
        // After the faults, wait long enough for any duplicate delivery to show up.
        let pause = if world.is_fault_phase { world.load_rng.between(0, 150) } else { 6_000 };
        world.advance(pause);
    }
    let master = world.masters(0)[0];
    let delivered = readable_messages(&world.store(master).view(), seed).len();
    (delivered, world.coverage.count("checks"))
}

#[test]
fn timer_and_transaction_seeds_under_controllers() {
    let mut delivered = 0;
    let mut checks = 0;
    let count = runner::run_panicking_seeds(SEEDS, |seed| {
        let (seed_delivered, seed_checks) = run(seed);
        delivered += seed_delivered;
        checks += seed_checks;
    });
    println!("{delivered} messages delivered, {checks} transaction check-backs");
    assert!(delivered > 0 && checks > 0 || count < SEEDS);
}
