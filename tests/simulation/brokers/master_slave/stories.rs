//! Scripted runs of a master and its slaves, for the bugs that seeds have found and for the injected bugs that few
//! seeds expose. The invariants are checked throughout. `SIM_SEED=1` prints the trace.

use mqcontainer_broker::UpstreamStatus;

use super::*;
use crate::brokers::cluster::{Kind, assert_script_catches};
use crate::brokers::load::QUIET_QUEUE;
use crate::disk::FileSnapshot;

const SLAVE: usize = 1;
/// The flush modes of a master and one slave, and of a master that may lose what its slave has.
const SYNC: &[bool] = &[true, true];
const ASYNC_MASTER: &[bool] = &[false, true];

impl World {
    /// Returns a group without faults in which every slave follows the master.
    fn calm(bug: Option<Bug>, is_sync_flush: &[bool], in_sync_replicas: usize) -> World {
        let is_sync_flush = is_sync_flush.to_vec();
        let scenario =
            Scenario { is_sync_flush, in_sync_replicas, shares_host: false, uses_pre_online: false, config_line: "" };
        let mut world = World::from_seed(0, bug, |chosen| *chosen = scenario);
        (world.conditions, world.is_fault_phase) = (Conditions::CALM, false);
        (world.mode.corruption.is_enabled, world.mode.disk_replacement.is_enabled) = (false, false);
        world.advance(100);
        world
    }

    /// Sends messages, and waits long enough for a healthy group to flush and replicate them.
    fn send(&mut self, count: usize) {
        (0..count).for_each(|_| self.send_message());
        self.advance(200);
    }

    fn files_of(&self, member: usize) -> FileSnapshot {
        self.members[member].disk.snapshot(&self.members[member].config.store.root)
    }

    fn replace_store(&mut self, member: usize, files: FileSnapshot) {
        self.exit(member, Crash::Process);
        self.members[member].disk.mount(&self.members[member].config.store.root, files);
        if member == LEADER { self.restart_leader_with_different_log() } else { self.start(member) }
    }

    fn await_leader(&mut self) {
        self.wait_until("the master leads", |it| {
            it.members[LEADER].running.as_ref().is_some_and(|it| it.state.has_led)
        });
    }

    fn await_divergence(&mut self) {
        let has_diverged =
            |world: &World| world.members[SLAVE].running.as_ref().is_some_and(RunningBroker::has_diverged);
        let deadline = self.now + 10_000;
        self.wait_until("the slave reports that it has diverged", has_diverged);
        assert!(self.now <= deadline, "the report came {} ms late", self.now - deadline);
    }

    /// Restarts the master after a power failure, in which it loses the last messages that it has sent to its slave.
    /// It cannot fetch them, because `cut_off_slave` keeps the slave away.
    fn lose_unflushed_messages(&mut self, cut_off_slave: impl FnOnce(&mut World)) {
        self.members[LEADER].hangs_until = self.now + 300;
        self.send(30);
        let end = self.store(LEADER).written();
        cut_off_slave(self);
        self.crash_host_of(LEADER, Crash::Power);
        self.await_leader();
        assert!(self.store(LEADER).written() < end);
    }

    /// Lets the operator resolve divergences, and runs the final checks.
    fn finish(&mut self) {
        self.schedule(0, World::run_operator);
        self.heal_and_check();
    }
}

#[test]
fn a_slave_that_crashes_while_it_saves_a_new_epoch_has_no_data_of_that_epoch() {
    let mut world = World::calm(None, SYNC, 1);
    world.send(5);
    world.hold_events(|kind, member| (kind, member) == (Kind::FileWrite, SLAVE));
    world.kill_broker(LEADER, 1);
    world.advance(10_000);
    world.send(5);
    let [master, slave] = [LEADER, SLAVE].map(|member| world.running_broker(member).log.clone());
    assert!(!slave.epochs_saved && slave.end < master.end);
    assert_eq!(slave.end, master.epochs.newest().unwrap().start);
    world.crash_host_of(SLAVE, Crash::Power);
    world.release_events();
    world.finish();
}

/// The simulator must not compare such a frame with the log that the master has after its restart.
#[test]
fn a_frame_may_arrive_after_its_master_has_lost_the_data_and_restarted() {
    let mut world = World::calm(None, ASYNC_MASTER, 1);
    world.send(5);
    world.advance(11_000);
    world.hold_events(|kind, member| (kind, member) == (Kind::Link, SLAVE));
    world.lose_unflushed_messages(|_| {});
    world.send(60);
    world.release_events();
    world.finish();
    assert!(world.coverage.count("outdated frames") > 0);
}

#[test]
fn a_slave_quarantines_and_truncates_what_its_master_has_lost_and_replaced() {
    let script = |bug| {
        let mut world = World::calm(bug, ASYNC_MASTER, 1);
        world.send(5);
        world.advance(11_000);
        world.lose_unflushed_messages(|world| world.stop([SLAVE]));
        world.send(60);
        world.release(SLAVE);
        world.finish();
        assert_eq!(["logs truncated", "divergences"].map(|situation| world.coverage.count(situation)), [1, 0]);
    };
    assert_script_catches(Bug::SkipTruncation, "the logs differ", script);
    assert_script_catches(Bug::SkipQuarantine, "has discarded the acknowledged message", script);
}

/// The block looks like a torn write, so the master's log ends there.
#[test]
fn a_master_that_lost_a_block_and_its_power_waits_for_the_slave_that_has_the_messages() {
    let mut world = World::calm(None, SYNC, 2);
    world.send(2);
    let end = world.store(LEADER).written();
    world.stop([LEADER, SLAVE]);
    let Member { disk, config, .. } = &world.members[LEADER];
    let (file, _, record) = disk.records(&config.store.commit_log).swap_remove(0);
    disk.crash(Crash::Power);
    disk.zero_block(&file, record);
    world.mode.required_end = 0;
    world.release(LEADER);
    world.advance(600_000);
    assert!(world.store(LEADER).written() < end && world.running_broker(LEADER).is_pre_online());

    world.release(SLAVE);
    world.await_leader();
    assert_eq!(world.store(LEADER).written(), end);
    world.finish();
}

#[test]
fn a_slave_whose_oldest_files_have_expired_reports_that_it_diverges_from_an_emptied_master() {
    assert_script_catches(Bug::IgnoreUnrelatedLog, "the slave reports that it has diverged", |bug| {
        let mut world = World::calm(bug, SYNC, 2);
        // This slave fetches no delay offsets, so a delayed message would keep its file.
        (0..120).for_each(|_| world.send_message_if(|message| message.level.is_none()));
        world.advance(200);
        world.run_retention(SLAVE);
        world.wait_until("files have expired", |world| world.log_start(SLAVE) > 0);
        world.replace_store(LEADER, Vec::new());
        world.await_divergence();
        world.finish();
    });
}

/// The same seed gives two groups the same epochs.
#[test]
fn a_slave_does_not_continue_a_log_that_has_the_same_epochs_but_other_records() {
    assert_script_catches(Bug::SkipHistoryComparison, "the logs differ", |bug| {
        let [mut world, mut twin] = [(); 2].map(|()| World::calm(bug, SYNC, 1));
        twin.advance(1_000);
        twin.send(5);
        world.send(5);
        world.send(5);
        assert_eq!(world.running_broker(SLAVE).log.epochs, twin.running_broker(SLAVE).log.epochs);
        world.replace_store(SLAVE, twin.files_of(SLAVE));
        world.finish();
        assert_eq!(world.coverage.count("divergences"), 1);
    });
}

#[test]
fn a_slave_keeps_the_messages_that_a_restored_master_lacks() {
    assert_script_catches(Bug::HideRestore, "for a restored master", |bug| {
        let mut world = World::calm(bug, SYNC, 2);
        world.send(5);
        let backup = world.files_of(LEADER);
        world.send(5);
        let end = world.store(SLAVE).written();
        world.stop([SLAVE]);
        world.members[LEADER].disk.change_inodes();
        world.replace_store(LEADER, backup);
        world.await_leader();
        world.release(SLAVE);
        world.await_divergence();
        assert_eq!(world.store(SLAVE).written(), end);
        world.finish();
    });
}

/// The master has not noticed the power failure, so the slave has two links that have both reported the message.
#[test]
fn a_slave_with_two_links_counts_once() {
    assert_script_catches(Bug::CountLinksAsReplicas, "followers should hold", |bug| {
        let mut world = World::calm(bug, &[true; 3], 3);
        world.send(1);
        world.partition_one_way(LEADER, 2);
        world.send(1);
        world.crash_host_of(SLAVE, Crash::Power);
        world.start(SLAVE);
        world.advance(1_000);
        assert_eq!(world.coverage.count("messages acknowledged"), 1);
        world.finish();
    });
}

#[test]
fn a_queue_whose_messages_have_expired_keeps_its_max_offset() {
    assert_script_catches(Bug::RestartQueueAtZero, "was already assigned", |bug| {
        let mut world = World::calm(bug, SYNC, 2);
        world.send(100);
        // The delayed messages keep their files until they are delivered.
        world.advance(10_000);
        world.send(1);
        let quiet_message = world.mode.load.offsets.newest_physical_offset(QUIET_QUEUE).unwrap();
        (0..2).for_each(|member| world.run_retention(member));
        world.advance(1_000);
        assert!(world.log_start(LEADER) > quiet_message);
        world.kill_broker(LEADER, 1);
        world.finish();
    });
}

#[test]
fn a_slave_with_sync_flush_has_not_caught_up_before_the_data_is_on_its_disk() {
    let mut world = World::calm(None, SYNC, 1);
    world.send(5);
    // Only then does a slave query the end of its master's log.
    world.mode.disk_replacement.is_enabled = true;
    world.stop([SLAVE]);
    world.send(5);
    world.hold_events(|kind, member| (kind, member) == (Kind::Job, SLAVE));
    world.release(SLAVE);
    world.advance(3_000);
    let (end, status) = (world.store(LEADER).written(), world.running_broker(SLAVE).replication_status.unwrap());
    assert!(world.store(SLAVE).flushed() < end && world.store(SLAVE).written() == end);
    assert!(status.is_linked && status.upstream == UpstreamStatus::EndsAt(end) && status.is_catching_up());
    world.release_events();
    world.advance(2_000);
    assert!(!world.running_broker(SLAVE).is_catching_up());
}
