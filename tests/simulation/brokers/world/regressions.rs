//! Random runs that wait for the situation of a fixed bug, and then inject the fault that exposed it.

use mqcontainer::broker::UpstreamStatus;

use super::{LEADER, SimEvent, StartupMode, World};
use crate::brokers::member::Handshake;
use crate::brokers::network::LinkMessage;
use crate::disk::Crash;
use crate::runner::run_until_reached;

const SLAVE: usize = 1;
/// How long a run waits for a situation.
const WAIT_MILLIS: i64 = 10_000;

impl World {
    fn started(seed: u64) -> World {
        let mut world = World::new(seed, StartupMode::Immediate, None);
        world.schedule_initial_events();
        world
    }

    /// Runs until `situation` holds. Returns whether it does within `WAIT_MILLIS`.
    fn reaches(&mut self, situation: impl Fn(&World) -> bool) -> Result<bool, String> {
        let deadline = self.now + WAIT_MILLIS;
        while !situation(self) && self.now < deadline {
            self.run_until(self.now + 1)?;
        }
        Ok(situation(self))
    }

    fn empty_master(&mut self) {
        self.kill_broker(LEADER);
        let master = &self.members[LEADER];
        self.disks[master.node].mount(&master.config.store.root, Vec::new());
        self.restart_leader_with_different_log();
    }
}

#[test]
fn a_slave_that_crashes_while_it_saves_a_new_epoch_has_no_data_of_that_epoch() {
    let is_saving_epoch = |world: &World| {
        let [Some(master), Some(slave)] = [LEADER, SLAVE].map(|member| &world.members[member].running) else {
            return false;
        };
        matches!(slave.handshake, Some(Handshake::AdoptEpochs(_)))
            && !slave.log.epochs_saved
            && (1..master.log.end.0).contains(&slave.log.end.0)
    };
    run_until_reached(0, |seed| {
        let mut world = World::started(seed);
        if !world.reaches(is_saving_epoch)? {
            return Ok(false);
        }
        let log = &world.members[SLAVE].running.as_ref().unwrap().log;
        assert!(log.end <= log.epochs.newest().unwrap().start);
        world.crash_node(world.members[SLAVE].node);
        world.heal_and_check().map(|()| true)
    });
}

/// The simulator must not compare such a frame with the log that the master has after its restart.
#[test]
fn a_frame_may_arrive_after_its_master_has_lost_the_data_and_restarted() {
    // Returns the offset of an unflushed frame that is slow enough for the master to write other data there.
    let slow_frame = |world: &World| {
        let flushed = world.members[LEADER].running.as_ref()?.machine.store.flushed();
        world.event_queue.range((world.now + 200, 0)..).find_map(|(_, event)| match event {
            SimEvent::LinkMessage { message: LinkMessage::Frame(header, body), .. } if !body.is_empty() => {
                Some(header.at).filter(|at| *at >= flushed)
            }
            _ => None,
        })
    };
    run_until_reached(16, |seed| {
        let mut world = World::started(seed);
        let host = world.members[LEADER].node;
        if world.members[SLAVE].node == host || !world.reaches(|world| slow_frame(world).is_some())? {
            return Ok(false);
        }
        world.kill_broker(LEADER);
        world.disks[host].crash(Crash::Power);
        world.required_end = 0;
        world.start(LEADER)?;
        world.run_until(world.now + 500)?;
        Ok(world.coverage.outdated_frames > 0)
    });
}

#[test]
fn a_slave_whose_oldest_files_have_expired_reports_that_it_diverges_from_an_emptied_master() {
    let reports_divergence = |world: &World| {
        let slave = world.members[SLAVE].running.as_ref();
        slave.is_some_and(|slave| slave.machine.core.ha.divergence_reason().is_some()) && world.log_start(SLAVE) > 0
    };
    run_until_reached(0, |seed| {
        let mut world = World::started(seed);
        world.event_queue.retain(|_, event| !matches!(event, SimEvent::Fault | SimEvent::RunOperator));
        world.run_until(world.now + 2_000)?;
        world.run_retention(SLAVE)?;
        if !world.reaches(|world| world.log_start(SLAVE) > 0)? {
            return Ok(false);
        }
        world.empty_master();
        assert!(world.reaches(reports_divergence)?);
        Ok(true)
    });
}

/// A slave that counted written data would never be in this situation.
#[test]
fn a_slave_with_sync_flush_has_not_caught_up_before_the_data_is_on_its_disk() {
    let awaits_only_its_disk = |world: &World| {
        let Some(slave) = &world.members[SLAVE].running else { return false };
        let Some(status) = slave.replication_status else { return false };
        let UpstreamStatus::EndsAt(end) = status.upstream else { return false };
        let store = &slave.machine.store;
        status.is_linked && status.is_catching_up() && store.flushed() < end && end <= store.written()
    };
    run_until_reached(0, |seed| {
        let mut world = World::started(seed);
        // Only then does a slave query the end of its master's log.
        world.disk_replacement.is_enabled = true;
        world.reaches(awaits_only_its_disk)
    });
}
