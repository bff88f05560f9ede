//! Runs the master and its slaves with damage to one replica's log (`brokers/damage/`).

use super::*;
use crate::brokers::damage::{CONFIG_LINE, DamagedGroup, Roles, StoreDir, run_seeds};

impl DamagedGroup for World {
    const FAULTS_MILLIS: i64 = 10_000;

    fn reference(&mut self) -> &mut Reference {
        self.reference.as_mut().unwrap()
    }

    fn store_dir(&self, member: usize) -> StoreDir {
        let Member { config, node, .. } = &self.members[member];
        StoreDir { disk: self.disks[*node].clone(), options: config.store.clone() }
    }

    fn is_stopped(&self, member: usize) -> bool {
        self.members[member].running.is_none()
    }

    fn crash_host(&mut self, member: usize) {
        self.crash_node(self.members[member].node);
    }

    fn advance(&mut self, millis: i64) -> Result<(), String> {
        // `run_until` moves the first event that is not due behind those of the same time, which would reorder a link.
        let until = self.now + millis;
        self.event_queue.insert((until + 1, 0), SimEvent::Wake { member: LEADER, incarnation: 0 });
        self.run_until(until)
    }

    fn end_faults(&mut self) {
        self.is_healing = true;
        self.disks.iter().for_each(|disk| disk.fail_syncs(0));
        self.schedule(0, SimEvent::Heal);
    }

    fn check_recovered(&self) -> Result<(), String> {
        self.load.pending.check_none_pending()?;
        let leader = self.members[LEADER].running.as_ref().filter(|running| running.has_led);
        let end = leader.ok_or("the master does not lead")?.machine.store.written();
        for member in 0..self.members.len() {
            let status = self.members[member].running.as_ref().map(|running| running.machine.core.ha.online_status());
            if matches!(status, Some(OnlineStatus::PreOnline { .. })) {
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
            self.advance(5_000)?;
        }
        self.check_final_state()
    }

    fn note(&self, line: String) {
        self.trace(|| line);
    }
}

#[test]
fn damage_seeds_of_a_master_and_its_slaves() {
    run_seeds(|seed, rng| {
        let mut world = World::with_config_line(seed, StartupMode::FromSeed, None, CONFIG_LINE);
        // The master has one of the roles, because its slaves discard records that it has not flushed.
        let slave = rng.within(1..=world.members.len() - 1);
        let roles = if rng.percent(65) {
            Roles { victim: LEADER, keeper: slave }
        } else {
            Roles { victim: slave, keeper: LEADER }
        };
        world.reference = Some(Reference::new(roles));
        world.load.uses_light_queues = light_queues::are_used(seed);
        // These faults could take the keeper's copy.
        world.changes_disks = false;
        world.disk_replacement.is_enabled = false;
        world.corruption.is_enabled = false;
        world.schedule_initial_events();
        world
    });
}
