//! The clients of `lite/clients.rs` at the masters that Controllers elect, in those worlds that take back nothing that
//! was answered. Slaves copy the consumer offsets now and then, so a new master often has old ones.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mqcontainer::broker::Fetched;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::offsets::{ConsumerOffsets, TopicGroup};
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Millis, QueueOffset};
use mqcontainer::protocol::topic_name::{LITE_JOURNAL, LITE_JOURNAL_GROUP};
use mqcontainer::store::{LITE_DELETIONS, LITE_QUEUE};

use super::{WHOLE_BY, World};
use crate::brokers::lite::clients::{Clients, Mistake};
use crate::brokers::lite::{JUMP_MILLIS, catch, run_seeds};

const SEEDS: u64 = 4;

/// The highest offsets that were ever copied.
type Highest = Rc<RefCell<BTreeMap<TopicGroup, QueueOffset>>>;

/// [`Mistake::SkipReplay`]: a copy keeps the offsets of expired lite topics, and claims to reflect all deletions.
fn keep_stale_offsets(offsets: &mut ConsumerOffsets, highest: &Highest) {
    let mut highest = highest.borrow_mut();
    for (pair, queues) in offsets.iter() {
        let known = highest.entry(pair.clone()).or_default();
        *known = queues.values().copied().fold(*known, Ord::max);
    }
    for (pair, offset) in highest.iter() {
        offsets.commit(Millis(0), &pair.topic, &pair.group, LITE_QUEUE, *offset);
    }
    offsets.commit(Millis(0), LITE_JOURNAL, LITE_JOURNAL_GROUP, LITE_DELETIONS, QueueOffset(i64::MAX));
}

impl World {
    fn copy_offsets(&mut self, master: usize, stale: Option<Highest>) {
        let copied = move |world: &mut World, answer: Command| {
            let is_slave = |broker: &usize| *broker != master && world.brokers[*broker].group == 0;
            let slaves: Vec<usize> = (0..world.brokers.len()).filter(is_slave).collect();
            for slave in slaves.into_iter().filter(|_| answer.code == 0) {
                let mut offsets = ConsumerOffsets::from_json(&answer.body.to_bytes()).unwrap();
                stale.iter().for_each(|highest| keep_stale_offsets(&mut offsets, highest));
                let input = Input::Event(Event::Fetched(Fetched::ConsumerOffsets(Box::new(offsets))));
                let takes = world.below(300);
                world.in_life(world.who(slave), takes, Box::new(move |world| world.tell_broker(slave, input)));
            }
        };
        let command = Command { code: request::GET_ALL_CONSUMER_OFFSET, ..Command::default() };
        self.ask_broker(master, command, Box::new(copied));
    }
}

fn run(number: u64, mistake: Option<Mistake>) -> Result<Clients, String> {
    let (mut world, seed) = World::that_takes_nothing_back(number);
    let (mut clients, answers) = (Clients::new(seed, mistake), Rc::new(RefCell::new(Vec::new())));
    let stale = (mistake == Some(Mistake::SkipReplay)).then(Highest::default);
    while world.now < WHOLE_BY && (world.is_faulty() || !clients.is_done()) {
        if world.is_faulty() && world.below(200) == 0 {
            world.wall_jumps += JUMP_MILLIS;
        }
        for master in world.masters(0) {
            if world.chance.percent(1) {
                world.copy_offsets(master, stale.clone());
            }
            if !world.is_faulty() {
                clients.read_journal(&world.life(master).machine.store.view());
            }
            let (command, purpose) = clients.next(world.clock(master).wall, !world.is_faulty());
            let (answers, who) = (Rc::clone(&answers), world.who(master));
            let answered = move |_: &mut World, answer| answers.borrow_mut().push((who, purpose, answer));
            world.ask_broker(master, command, Box::new(answered));
        }
        let pause = world.below(25);
        world.run_until(world.now + pause);
        for (who, purpose, answer) in answers.take() {
            clients.answered(who, purpose, &answer)?;
        }
    }
    for broker in 0..world.brokers.len() {
        if let Some(life) = world.brokers[broker].life.as_ref().filter(|_| world.brokers[broker].group == 0) {
            clients.read_journal(&life.machine.store.view());
        }
    }
    clients.check().map(|()| clients)
}

#[test]
fn lite_seeds_under_controllers() {
    run_seeds(SEEDS, run);
}

#[test]
fn lite_mistakes_under_controllers_are_caught() {
    catch(Mistake::SkipReplay, run);
}
