//! Worlds in which the consumers of `pops/consumers.rs` ask whoever leads, or believes so.

use super::clients::Asked;
use super::draws::Fault;
use super::{Happening, World, run_world, world};
use crate::brokers::pops::consumers::{Consumers, Mistake};
use crate::brokers::pops::{catch, run_seeds};

const SEEDS: u64 = 6;

impl World {
    pub(super) fn pop_something(&mut self) {
        let (pause, sends, anybody) = (self.below(20), self.chance.percent(20), self.anybody());
        self.happens(pause, Happening::Pop);
        let (now, is_quiet, strays) = (self.wall(), self.is_quiet(), self.faulty && self.chance.percent(5));
        let member = if strays { Some(anybody) } else { self.leader() };
        let (Some(member), Some(consumers)) = (member, &mut self.pops) else { return };
        if is_quiet && consumers.check_done().is_ok() {
            return;
        }
        let (command, purpose) =
            if sends && !is_quiet { consumers.send() } else { consumers.consume(now, !self.faulty) };
        self.tell(|| format!("n{member} is asked for {purpose:?}"));
        self.ask(member, command, Asked::Pop(purpose));
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<Consumers, String> {
    let mut world = world(seed, None);
    // Invisible times go from one leader to the next by the wall clock, and what nobody has popped is lost with its record.
    world.draws.faults.retain(|fault| ![Fault::SetClock, Fault::TurnBit, Fault::Clean].contains(fault));
    world.pops = Some(Consumers::new(seed, mistake));
    world.happens(500, Happening::Pop);
    let outcome = run_world(&mut world);
    let consumers = world.pops.unwrap();
    match (outcome, consumers.check_done()) {
        (Err(violation), Err(lost)) if !violation.starts_with("at ") => Err(format!("{lost}; {violation}")),
        (outcome, _) => outcome.map(|_| consumers),
    }
}

#[test]
fn pop_seeds_of_a_group() {
    run_seeds(SEEDS, |seed| run(seed, None));
}

#[test]
fn pop_mistakes_of_a_group_are_caught() {
    for mistake in [Mistake::AnswerAtOnce, Mistake::NeverBlock] {
        catch(mistake, run);
    }
}
