//! Runs the master and its slaves with damage to one replica's log (`brokers/damage/`).

use super::*;
use crate::brokers::damage::{CONFIG_LINE, DamagedGroup, Roles, run_seeds};

impl DamagedGroup for World {
    const FAULTS_MILLIS: i64 = 10_000;

    fn stop_faults(&mut self) {
        self.end_faults();
    }

    fn check_recovered(&self) -> Result<(), String> {
        self.mode.load.pending.check_none_pending()?;
        let leader = self.members[LEADER].running.as_ref().filter(|running| running.state.has_led);
        let end = leader.ok_or("the master does not lead")?.machine.store.written();
        for member in 0..self.members.len() {
            if self.members[member].running.as_ref().is_some_and(RunningBroker::is_pre_online) {
                return Err(format!("{member} is still pre-online"));
            }
            let dispatched = self.view(member).map(|view| view.dispatched());
            if dispatched != Some(end) || member != LEADER && !self.is_replicating(member) {
                return Err(format!("{member} is not in sync: it has dispatched {dispatched:?} of {end}"));
            }
        }
        Ok(())
    }

    fn check_end(&mut self) -> Result<(), String> {
        let deadline = self.now + HEAL_MILLIS;
        while self.now < deadline && self.check_delayed().and_then(|()| self.check_recovered()).is_err() {
            self.advance(5_000);
        }
        self.check_final_state()
    }
}

#[test]
fn damage_seeds_of_a_master_and_its_slaves() {
    run_seeds(|seed, rng| {
        let mut world = World::from_seed(seed, None, |scenario| scenario.config_line = CONFIG_LINE);
        // The master has one of the roles, because its slaves discard records that it has not flushed.
        let slave = rng.within(1..=world.members.len() - 1);
        let roles = if rng.percent(65) {
            Roles { victim: LEADER, keeper: slave }
        } else {
            Roles { victim: slave, keeper: LEADER }
        };
        world.reference = Some(Reference::new(roles));
        world.uses_light_queues = crate::light_queues::are_used(seed);
        // These faults could take the keeper's copy.
        world.mode.changes_disks = false;
        world.mode.disk_replacement.is_enabled = false;
        world.mode.corruption.is_enabled = false;
        world.schedule_initial_events();
        world
    });
}
