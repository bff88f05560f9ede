//! The consumers of `pops/consumers.rs` at the masters that Controllers elect, in those worlds that take back nothing that was answered.

use std::cell::RefCell;
use std::rc::Rc;

use super::{WHOLE_BY, World};
use crate::brokers::pops::consumers::Consumers;
use crate::brokers::pops::run_seeds;

const SEEDS: u64 = 4;

fn run(number: u64) -> Result<Consumers, String> {
    let (mut world, seed) = World::that_takes_nothing_back(number);
    let mut consumers = Consumers::new(seed, None);
    let answers = Rc::new(RefCell::new(Vec::new()));
    while world.now < WHOLE_BY && (world.is_faulty() || consumers.check_done().is_err()) {
        for master in world.masters(0) {
            // Tables are not copied here, so a new master has its topics from sends.
            let sends = world.chance.percent(if world.is_faulty() { 20 } else { 2 });
            let (command, purpose) =
                if sends { consumers.send() } else { consumers.consume(world.clock(0).wall, !world.is_faulty()) };
            let answers = Rc::clone(&answers);
            world.ask_broker(master, command, Box::new(move |_, answer| answers.borrow_mut().push((purpose, answer))));
        }
        let pause = world.below(30);
        world.run_until(world.now + pause);
        for (purpose, answer) in answers.take() {
            consumers.answered(purpose, &answer, world.clock(0).wall)?;
        }
    }
    consumers.check_done().map(|()| consumers)
}

#[test]
fn pop_seeds_under_controllers() {
    run_seeds(SEEDS, run);
}
