//! Scripted runs in which stores or Controllers are restored or copied, or a replica is unreachable, and for bugs that
//! seeds have found. The invariants of `oracle.rs` are checked throughout. Brokers are numbered from 0, and the last
//! one is a spare that starts on request.
//!
//! `SIM_SEED=1` prints the trace.

use mqcontainer_broker::messages::action::MetadataFile;
use mqcontainer_broker::tables::offsets::ConsumerOffsets;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::CleanBrokerDataRequest;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::raft::Term;
use mqcontainer_raft::HardState;

use super::{Bug, Scenario, World, controllers};
use crate::brokers::cluster::{Kind, assert_script_catches};
use crate::brokers::load::TOPIC;
use crate::brokers::pops::consumers::command;
use crate::disk::Crash;
use crate::support::rng::SeededRng;

/// A time that is longer than every wait of a Controller.
const LONG_MILLIS: i64 = 15_000;

/// A time in which the Controllers save the confirmed offset.
const SAVE_MILLIS: i64 = 2_000;

impl World {
    /// Returns a world without faults in which one group is ready and has some messages.
    pub(super) fn calm(scenario: Scenario) -> World {
        let mut world = World::with_scenario(SeededRng::new(1), scenario, None);
        world.settle();
        world.send(3);
        world
    }

    /// Waits until all running brokers are ready and have the same log.
    fn settle(&mut self) {
        self.wait_until("the group is ready", |world| world.unready_broker().is_none());
    }

    pub(super) fn master(&self) -> usize {
        self.masters(0)[0]
    }

    /// Returns the master and the two slaves of a group of three.
    pub(super) fn roles(&self) -> [usize; 3] {
        [0, 1, 2].map(|distance| (self.master() + distance) % 3)
    }

    pub(super) fn epoch(&mut self) -> i32 {
        self.running_broker(self.master()).replica().term().0
    }

    fn id(&mut self, broker: usize) -> i64 {
        self.running_broker(broker).replica().id().unwrap().0
    }

    /// Sends messages until `count` more are acknowledged.
    pub(super) fn send(&mut self, count: u64) {
        let acknowledged = |world: &World| world.coverage.count("messages acknowledged");
        let (expected, deadline) = (acknowledged(self) + count, self.now + LONG_MILLIS);
        while acknowledged(self) < expected {
            assert!(self.now < deadline, "no master accepts messages: {:?}", self.unready_broker());
            self.masters(0).into_iter().for_each(|master| self.send_message(master));
            self.advance(30);
        }
    }

    fn controller_processes(&self) -> std::ops::Range<usize> {
        self.members.len()..self.processes.len()
    }

    /// Kills the Controllers together with these brokers, and restarts only the Controllers.
    fn site_fails(&mut self, brokers: &[usize]) {
        self.stop(self.controller_processes().chain(brokers.iter().copied()));
        self.controller_processes().for_each(|controller| self.release(controller));
    }

    fn back_up_controllers(&self) -> Vec<Option<Vec<u8>>> {
        self.mode.controllers.iter().map(|controller| controller.state_file.clone()).collect()
    }

    fn restore_controllers(&mut self, state_files: Vec<Option<Vec<u8>>>) {
        self.stop(self.controller_processes());
        for (process, state_file) in self.controller_processes().zip(state_files) {
            self.controller(process).state_file = state_file;
            self.release(process);
        }
    }

    /// Starts `first` alone and checks that it is not elected. Then starts the others and checks all messages.
    fn assert_waits_for(&mut self, first: usize, others: &[usize]) {
        self.release(first);
        self.advance(LONG_MILLIS);
        assert_eq!(self.masters(0), [0; 0], "a replica with old data was elected");
        others.iter().for_each(|other| self.release(*other));
        self.assert_recovers();
    }

    /// Checks that the group accepts a message and that every running replica has all acknowledged ones.
    pub(super) fn assert_recovers(&mut self) {
        self.settle();
        self.send(1);
        self.settle();
        self.compare_logs();
    }

    /// Starts `stale` alone and lets it take messages. Then starts `newer`, and checks that it quarantines the
    /// acknowledged messages that `stale` lacks in a directory that only an operator deletes.
    fn assert_quarantines(&mut self, stale: usize, newer: usize) {
        self.mode.oracle.allows_displacement = true;
        self.release(stale);
        self.send(10);
        // Restored Controllers skip a random number of epochs, so the missing messages may have a higher one.
        let stale_log = self.store(stale).view();
        self.note_displaced_messages(0, Term(i32::MAX), &stale_log);
        self.release(newer);
        self.assert_recovers();
        let dirs = self.quarantine_dirs_of_displaced(newer);
        let is_kept = |dir: &Option<String>| dir.as_ref().is_some_and(|dir| !dir.ends_with("-tail"));
        assert!(!dirs.is_empty() && dirs.iter().all(is_kept), "{dirs:?}");
    }

    /// Runs `mqadmin electMaster` and returns the response code.
    fn elect(&mut self, broker: usize) -> i32 {
        self.elect_from(broker, broker)
    }

    /// Like `elect`, but sends the request from the process `caller`.
    pub(super) fn elect_from(&mut self, caller: usize, broker: usize) -> i32 {
        let code = std::rc::Rc::new(std::cell::Cell::new(None));
        let (id, result) = (self.running_broker(broker).replica().id().unwrap(), code.clone());
        self.designate_master(caller, id, move |_, response| result.set(response.map(|response| response.code)));
        self.wait_until("the Controller responds", |_| code.get().is_some());
        code.get().unwrap()
    }
}

/// The backup has as much as the Controller has saved as confirmed, so only the missing start reveals it.
#[test]
fn a_backup_from_before_the_last_start_is_not_elected_however_often_it_restarts() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [master, restored, other] = world.roles();
    world.settle();
    let backup = world.back_up(restored).unwrap();
    world.stop([restored]);
    world.release(restored);
    world.advance(SAVE_MILLIS);
    world.settle();
    world.stop(world.controller_processes());
    world.send(3);
    world.stop([master, restored, other]);
    world.restore(restored, &backup);
    for _ in 0..3 {
        world.release(restored);
        world.stop([restored]);
    }
    world.site_fails(&[]);
    world.assert_waits_for(restored, &[master, other]);
}

#[test]
fn a_snapshot_of_the_running_master_is_not_elected() {
    for controllers in [1, 3] {
        let mut world = World::calm(Scenario { controllers, ..Scenario::calm(&[3]) });
        let [master, slaves @ ..] = world.roles();
        let backup = world.back_up(master).unwrap();
        world.send(3);
        world.advance(SAVE_MILLIS);
        world.site_fails(&[0, 1, 2]);
        world.restore(master, &backup);
        world.assert_waits_for(master, &slaves);
    }
}

#[test]
fn a_restored_last_member_of_the_set_waits_for_a_former_member_with_more_data() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [master, left_early, left_late] = world.roles();
    world.stop([left_early]);
    world.send(1);
    let backup = world.back_up(master).unwrap();
    world.send(3);
    world.stop([left_late]);
    world.advance(200);
    assert_eq!(world.running_broker(master).replica().status().sync_state_set.len(), 1);
    world.site_fails(&[master]);
    world.restore(master, &backup);
    world.assert_waits_for(master, &[left_late]);
    assert_eq!(world.master(), left_late);
}

#[test]
fn a_snapshot_that_is_newer_than_the_saved_confirmed_offset_loses_to_a_replica_that_starts_just_after_it() {
    let mut world = World::calm(Scenario::calm(&[2]));
    let (master, slave) = (world.master(), 1 - world.master());
    world.stop(world.controller_processes());
    let backup = world.back_up(master).unwrap();
    world.send(3);
    world.site_fails(&[master, slave]);
    world.restore(master, &backup);
    world.release(master);
    world.advance(2_500);
    world.release(slave);
    world.assert_recovers();
    assert_eq!(world.master(), slave);
}

/// The slave loses power, so it has not saved that the messages were confirmed.
#[test]
fn a_replica_that_returns_after_a_recent_snapshot_was_elected_keeps_its_messages() {
    let mut world = World::calm(Scenario::calm(&[2]));
    let (master, slave) = (world.master(), 1 - world.master());
    world.stop(world.controller_processes());
    let backup = world.back_up(master).unwrap();
    world.send(3);
    world.crash(slave, Crash::Power);
    world.site_fails(&[master, slave]);
    world.restore(master, &backup);
    world.assert_quarantines(master, slave);
}

/// The Controllers are down meanwhile, so they have not saved that the messages were confirmed.
#[test]
fn a_replica_that_has_lost_unflushed_messages_is_not_elected_without_the_other() {
    assert_script_catches(Bug::HideLogLoss, "lacks the message", |bug| {
        let mut world = World::calm(Scenario { is_sync_flush: false, ..Scenario::calm(&[2]) });
        let (master, slave) = (world.master(), 1 - world.master());
        world.advance(LONG_MILLIS);
        world.stop(world.controller_processes());
        world.members[slave].hangs_until = world.now + 1_000;
        world.send(20);
        world.bug = bug;
        world.crash(slave, Crash::Power);
        world.site_fails(&[master, slave]);
        world.assert_waits_for(slave, &[master]);
    });
}

#[test]
fn a_sole_master_that_returns_after_a_copy_took_its_id_keeps_its_messages() {
    let mut world = World::calm(Scenario::calm(&[1]));
    let backup = world.back_up(0).unwrap();
    world.send(3);
    world.stop([0]);
    world.advance(SAVE_MILLIS);
    let copy = world.start_copy(0, &backup);
    world.assert_quarantines(copy, 0);
}

/// The Controller elects one replica, forgets that, and elects the other at the same offset. With the same epoch too,
/// the two logs would pass as equal.
#[test]
fn a_snapshot_of_the_controller_repeats_no_epoch_and_the_replica_that_returns_keeps_its_messages() {
    for restarts_before in [false, true] {
        let mut world = World::calm(Scenario::calm(&[2]));
        let (stale, newer) = (world.master(), 1 - world.master());
        world.advance(SAVE_MILLIS);
        let state_files = world.back_up_controllers();
        if restarts_before {
            world.site_fails(&[stale, newer]);
            world.release(newer);
        } else {
            world.stop([stale]);
        }
        world.send(3);
        world.stop([newer]);
        world.restore_controllers(state_files);
        world.assert_quarantines(stale, newer);
    }
}

#[test]
fn a_killed_replica_with_its_own_files_is_elected_without_the_others() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [_, slave, _] = world.roles();
    world.advance(SAVE_MILLIS);
    world.site_fails(&[0, 1, 2]);
    world.release(slave);
    world.assert_recovers();
}

#[test]
fn a_copy_of_a_running_replica_joins_under_a_new_id() {
    for role in [0, 1] {
        let mut world = World::calm(Scenario::calm(&[3]));
        let original = world.roles()[role];
        let (before, backup) = ((world.id(original), world.epoch()), world.back_up(original).unwrap());
        let copy = world.start_copy(original, &backup);
        world.send(20);
        world.assert_recovers();
        assert_eq!((world.id(original), world.epoch()), before, "the copy disturbed the group");
        assert_eq!(world.id(copy), 4);
    }
}

/// The copy's last heartbeat with the original's id has not timed out when the original stops.
#[test]
fn a_copy_with_a_new_id_does_not_take_the_old_one_when_its_original_stops() {
    for (controllers, delay_millis) in [(1, 0), (1, 1_000), (3, 0), (3, 1_000)] {
        let mut world = World::calm(Scenario { controllers, ..Scenario::calm(&[3]) });
        let original = world.master();
        let (id, backup) = (world.id(original), world.back_up(original).unwrap());
        let copy = world.start_copy(original, &backup);
        world.wait_until("the copy has a new id", |world| {
            let new_id = world.members[copy].running.as_ref().and_then(|running| running.replica().id());
            new_id.is_some_and(|new_id| new_id.0 != id)
        });
        world.advance(delay_millis);
        world.stop([original]);
        world.send(1);
        let epoch = world.epoch();
        world.release(original);
        world.advance(LONG_MILLIS);
        world.assert_recovers();
        assert_eq!((world.id(original), world.epoch()), (id, epoch), "the original returned as a suspected copy");
    }
}

/// The original still reaches the master, and could acknowledge messages that the copy lacks.
#[test]
fn a_new_epoch_shuts_out_an_original_that_lost_its_id_while_it_was_cut_off_from_the_controller() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [master, original, _] = world.roles();
    let (epoch, backup) = (world.epoch(), world.back_up(original).unwrap());
    world.partition(original, world.controller_processes(), (true, true), 2 * LONG_MILLIS);
    let copy = world.start_copy(original, &backup);
    world.advance(LONG_MILLIS);
    world.send(3);
    let [original_end, copy_end] = [original, copy].map(|broker| world.store(broker).written());
    assert!(original_end < copy_end, "two processes replicate under one id");
    assert_eq!((world.master(), world.epoch()), (master, epoch + 1));
    world.assert_recovers();
    assert_eq!(world.id(original), 4);
}

#[test]
fn a_copy_that_advertises_the_address_of_its_running_original_gets_no_role() {
    for role in [0, 1] {
        let mut world = World::calm(Scenario::calm(&[3]));
        let original = world.roles()[role];
        world.settle();
        let (before, backup) = ((world.id(original), world.epoch()), world.back_up(original).unwrap());
        std::sync::Arc::make_mut(&mut world.members[3].config).ports.main = world.members[original].config.ports.main;
        let copy = world.start_copy(original, &backup);
        world.advance(LONG_MILLIS);
        world.send(3);
        assert_eq!((world.id(original), world.epoch()), before, "the copy disturbed the group");
        assert_eq!(world.running_broker(copy).replica().term().0, 0);
        world.stop([copy]);
        world.assert_recovers();
    }
}

/// A pod in a crash loop gets a new address at each start, and starts more often than its store remembers.
#[test]
fn a_sole_master_that_restarts_often_without_a_controller_is_not_taken_for_a_copy() {
    let mut world = World::calm(Scenario { changes_address: true, ..Scenario::calm(&[1]) });
    world.stop(world.controller_processes());
    for _ in 0..40 {
        world.stop([0]);
        world.release(0);
        world.advance(500);
    }
    world.controller_processes().for_each(|controller| world.release(controller));
    world.assert_recovers();
}

/// Cuts a master without slaves off from the Controller and starts an older copy of it, which must not be elected.
/// Returns the world, in which the master is broker 0, and the copy.
fn start_copy_of_silent_sole_master() -> (World, usize) {
    let mut world = World::calm(Scenario::calm(&[1]));
    let backup = world.back_up(0).unwrap();
    world.send(3);
    world.advance(SAVE_MILLIS);
    world.partition(0, world.controller_processes(), (true, true), 2 * LONG_MILLIS);
    let copy = world.start_copy(0, &backup);
    world.advance(LONG_MILLIS);
    assert_eq!(world.masters(0), [0]);
    world.send(3);
    (world, copy)
}

#[test]
fn an_older_copy_does_not_replace_a_sole_master_that_may_still_be_running() {
    let (mut world, copy) = start_copy_of_silent_sole_master();
    world.assert_recovers();
    assert_eq!((world.id(0), world.id(copy)), (1, 2));
}

#[test]
fn an_older_copy_does_not_replace_a_stopped_sole_master_that_has_more_data() {
    let mut world = World::calm(Scenario::calm(&[1]));
    let backup = world.back_up(0).unwrap();
    world.send(3);
    world.advance(SAVE_MILLIS);
    world.stop([0]);
    let copy = world.start_copy(0, &backup);
    world.advance(LONG_MILLIS);
    assert!(world.masters(0).is_empty(), "the copy was elected without the acknowledged messages");
    world.release(0);
    world.assert_recovers();
    assert_eq!((world.master(), world.id(0), world.id(copy)), (0, 1, 2));
}

#[test]
fn an_operator_lets_an_older_copy_replace_a_sole_master_that_is_gone() {
    let (mut world, copy) = start_copy_of_silent_sole_master();
    world.stop([0]);
    let mut command = Command { code: request::CLEAN_BROKER_DATA, ..Command::default() };
    CleanBrokerDataRequest { broker_name: "g0", broker_ids: Some("1"), ..Default::default() }.encode(&mut command.ext);
    world.notify(copy, &controllers::address(0), command);
    world.assert_recovers();
    assert_eq!(world.master(), copy);
}

/// Both logs begin with epoch 1 at offset 0, so their epochs do not show that they differ.
#[test]
fn a_restored_log_is_kept_apart_from_one_that_an_empty_replica_has_begun() {
    for restored in [0, 1] {
        let mut world = World::calm(Scenario::calm(&[2]));
        let end = world.store(restored).written();
        world.stop([0, 1]);
        world.restore_controllers(vec![None]);
        world.mode.oracle = Default::default();
        world.replace_store(1 - restored, Vec::new());
        world.release(1 - restored);
        world.send(10);
        world.release(restored);
        world.advance(LONG_MILLIS);
        world.send(1);
        assert_eq!((world.master(), world.epoch()), (1 - restored, 1));
        world.stop([1 - restored]);
        world.advance(LONG_MILLIS);
        let running = world.running_broker(restored);
        assert_eq!((running.replica().status().is_ready(), running.machine.store.written()), (false, end));
    }
}

#[test]
fn an_empty_replica_does_not_found_a_group_whose_controllers_have_lost_their_state() {
    assert_script_catches(Bug::FoundWithoutSurvey, "lacks the message", |bug| {
        let mut world = World::calm(Scenario::calm(&[2]));
        world.bug = bug;
        world.settle();
        world.stop([0, 1]);
        world.restore_controllers(vec![None]);
        world.mode.oracle.forget_assignments();
        world.replace_store(0, Vec::new());
        world.release(0);
        world.advance(8_000);
        world.release(1);
        world.assert_recovers();
    });
}

#[test]
fn restored_controllers_learn_the_master_and_the_set_from_running_replicas() {
    for (controllers, changes_master) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut world = World::calm(Scenario { controllers, ..Scenario::calm(&[3]) });
        let [master, slave, other] = world.roles();
        world.advance(SAVE_MILLIS);
        let state_files = world.back_up_controllers();
        let (behind, current) = if changes_master { (master, [slave, other]) } else { (slave, [master, other]) };
        world.stop([behind]);
        world.send(3);
        world.restore_controllers(state_files);
        world.advance(LONG_MILLIS);
        world.send(1);
        // The restored state listed `behind` as a member of the SyncStateSet.
        world.site_fails(&current);
        world.assert_waits_for(behind, &current);
    }
}

#[test]
fn restored_controllers_compare_all_logs_when_a_restarted_replica_has_an_unknown_epoch() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [master, slave, other] = world.roles();
    let state_files = world.back_up_controllers();
    assert_eq!(world.elect(slave), response::SUCCESS);
    world.assert_recovers();
    world.stop([master]);
    world.send(3);
    world.stop([slave, other]);
    world.restore_controllers(state_files);
    world.assert_waits_for(master, &[slave, other]);
}

/// Returns state files as Controllers rewrite them when they find that their directories are copies.
fn recognized_as_copies(state_files: Vec<Option<Vec<u8>>>) -> Vec<Option<Vec<u8>>> {
    let mark = |file: Vec<u8>| {
        let text = String::from_utf8(file).unwrap();
        let (hard_state, entry) = text.split_once("\n\n").unwrap();
        let mut hard_state = HardState::from_file(hard_state).unwrap();
        hard_state.suspect_loss_of_any_data();
        format!("{}\n{entry}", hard_state.to_file()).into_bytes()
    };
    state_files.into_iter().map(|file| file.map(mark)).collect()
}

#[test]
fn controllers_in_copied_directories_wait_for_all_replicas_unless_the_master_runs() {
    for controllers in [1, 3] {
        let mut world = World::calm(Scenario { controllers, ..Scenario::calm(&[3]) });
        let [master, behind, other] = world.roles();
        world.advance(SAVE_MILLIS);
        let state_files = world.back_up_controllers();
        world.stop([behind]);
        world.send(3);
        world.stop([master, other]);
        world.restore_controllers(recognized_as_copies(state_files));
        world.assert_waits_for(behind, &[master, other]);

        world.advance(SAVE_MILLIS);
        let state_files = world.back_up_controllers();
        world.restore_controllers(recognized_as_copies(state_files));
        world.advance(LONG_MILLIS);
        world.stop([world.master()]);
        world.assert_recovers();
    }
}

#[test]
fn controllers_in_copied_directories_do_not_trust_a_master_that_dies_before_they_lead() {
    let mut world = World::calm(Scenario { controllers: 3, ..Scenario::calm(&[3]) });
    let [master, behind, other] = world.roles();
    world.advance(SAVE_MILLIS);
    let state_files = world.back_up_controllers();
    world.stop([behind, other]);
    world.advance(LONG_MILLIS);
    world.restore_controllers(recognized_as_copies(state_files));
    // One Controller hears the master, but cannot lead alone.
    let late_controllers = Vec::from_iter(world.controller_processes().skip(1));
    world.stop(late_controllers.clone());
    world.advance(LONG_MILLIS);
    // No heartbeat reports these messages.
    world.send(1);
    world.stop([master]);
    late_controllers.into_iter().for_each(|controller| world.release(controller));
    world.assert_waits_for(behind, &[master, other]);
}

/// Restarts a replica that nobody can connect to afterwards, although it reaches all others.
fn restart_unreachable(world: &mut World, broker: usize) {
    world.stop([broker]);
    world.advance(SAVE_MILLIS);
    world.hide_until(broker, i64::MAX);
    world.release(broker);
    world.settle();
}

#[test]
fn the_master_role_moves_to_the_preferred_replica_only_when_the_others_reach_it() {
    let mut world = World::calm(Scenario { rebalances: true, ..Scenario::calm(&[3]) });
    restart_unreachable(&mut world, 0);
    let epoch = world.epoch();
    world.advance(LONG_MILLIS);
    assert_eq!(world.epoch(), epoch);
    world.hide_until(0, 0);
    world.wait_until("the preferred replica is master", |world| world.masters(0) == [0]);
    world.assert_recovers();
}

#[test]
fn neither_an_operator_nor_a_stopping_master_hands_over_to_an_unreachable_replica() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [master, mut unreachable, mut reachable] = world.roles();
    // Of two equal replicas, the one with the lower id would be elected.
    if world.id(reachable) < world.id(unreachable) {
        std::mem::swap(&mut unreachable, &mut reachable);
    }
    restart_unreachable(&mut world, unreachable);
    world.advance(SAVE_MILLIS);
    assert_eq!(world.elect(unreachable), response::CONTROLLER_ELECT_MASTER_FAILED);
    world.processes[master].is_held = true;
    world.shut_down(master);
    world.wait_until("another replica is master", |world| world.masters(0).iter().any(|other| *other != master));
    assert_eq!(world.master(), reachable);
}

impl World {
    /// Cuts the master off from its slaves for `millis`, and asks it to delete the topic of the messages.
    fn delete_topic_while_cut_off(&mut self, millis: i64) {
        let [master, slaves @ ..] = self.roles();
        self.settle();
        for slave in slaves {
            self.partition(master, slave..slave + 1, (true, true), millis);
        }
        let mut command = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
        command.ext.set("topic", TOPIC);
        self.request(master, command, |_, _| {});
        self.advance(100);
    }

    /// Returns the max offset of the topic's queue on each broker of a group of three.
    fn max_offsets(&mut self) -> [i64; 3] {
        [0, 1, 2].map(|broker| self.store(broker).view().queue_range(TOPIC, QueueId(0)).max.0)
    }
}

#[test]
fn a_master_keeps_the_messages_of_a_topic_whose_deletion_a_failover_undoes() {
    for restarts in [false, true] {
        let mut world = World::calm(Scenario::calm(&[3]));
        let master = world.master();
        world.delete_topic_while_cut_off(LONG_MILLIS);
        if restarts {
            world.stop([master]);
        } else {
            world.partition(master, world.controller_processes(), (true, true), LONG_MILLIS);
        }
        world.wait_until("another replica is master", |world| world.masters(0).iter().any(|other| *other != master));
        if restarts {
            world.release(master);
        }
        world.advance(LONG_MILLIS);
        world.assert_recovers();
    }
}

#[test]
fn a_deleted_topic_takes_no_messages_until_the_deletion_is_confirmed_and_then_starts_empty() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let master = world.master();
    world.delete_topic_while_cut_off(500);
    world.send_message(master);
    world.advance(100);
    assert!(world.max_offsets().iter().all(|max| *max >= 3), "{:?}", world.max_offsets());
    world.advance(LONG_MILLIS);
    assert_eq!(world.max_offsets(), [0; 3]);
}

#[test]
fn a_new_master_hides_the_messages_of_a_topic_whose_tombstone_it_has_yet_to_dispatch() {
    let mut world = World::calm(Scenario::calm(&[1]));
    let max_offset = |world: &World| world.store(0).view().queue_range(TOPIC, QueueId(0)).max.0;
    let pull = command(
        request::PULL_MESSAGE,
        &[
            ("consumerGroup", &"g"),
            ("topic", &TOPIC),
            ("queueId", &0),
            ("queueOffset", &0),
            ("maxMsgNums", &32),
            ("sysFlag", &4),
            ("commitOffset", &0),
            ("suspendTimeoutMillis", &0),
            ("subscription", &"*"),
            ("subVersion", &0),
        ],
    );
    // A checkpoint covers the messages.
    world.advance(90_000);
    let end = world.store(0).written();
    world.request(0, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &TOPIC)]), |_, _| {});
    world.wait_until("the tombstone is in the log", |world| world.store(0).written() > end);
    world.stop([0]);
    world.release(0);
    world.wait_until("the broker is master again", |world| world.masters(0) == [0] && world.store(0).is_leading());

    world.hold_events(|kind, _| kind == Kind::Job);
    let response = world.response_of(0, pull);
    assert!(max_offset(&world) >= 3, "the tombstone must still be undispatched");
    assert_eq!(response.code, response::SYSTEM_BUSY);
    assert!(response.remark.is_some_and(|remark| remark.contains("is being deleted")));
    world.release_events();
    world.wait_until("the queue is gone", |world| max_offset(world) == 0);
}

#[test]
fn a_slave_exposes_no_message_that_its_master_may_still_lose() {
    let mut world = World::calm(Scenario::calm(&[3]));
    let [master, slaves @ ..] = world.roles();
    world.advance(SAVE_MILLIS);
    let visible = world.max_offsets();
    world.members[master].hangs_until = world.now + LONG_MILLIS;
    world.send_message(master);
    // Long enough for a heartbeat, which carries the confirmed offset.
    world.advance(1_200);
    let flushed = [0, 1, 2].map(|broker| world.store(broker).flushed());
    assert!(slaves.iter().all(|slave| flushed[*slave] > flushed[master]));
    assert_eq!(world.max_offsets(), visible);
}

#[test]
fn a_restarted_replica_grants_no_lease_to_a_master_that_it_replaced() {
    for is_replaced in [false, true] {
        let mut world = World::calm(Scenario::calm(&[2]));
        let (master, other) = (world.master(), 1 - world.master());
        let term = world.running_broker(master).replica().term();
        // No notification tells the master of an election.
        world.hide_until(master, i64::MAX);
        if is_replaced {
            world.partition(master, 0..world.processes.len(), (true, false), 4 * LONG_MILLIS);
            world.wait_until("the other replica is master", |world| world.masters(0).contains(&other));
            world.send(1);
        }
        world.stop(world.controller_processes().chain([other]));
        world.release(other);
        world.heal_partitions();
        world.advance(5_000);
        let now = world.clock(master).steady;
        let replica = world.running_broker(master).replica();
        assert_eq!(replica.term(), term);
        assert_eq!(replica.may_write(now), !is_replaced);
    }
}

#[test]
fn old_offsets_do_not_come_back_from_a_former_slaves_file() {
    let skip = command(
        request::INVOKE_BROKER_TO_RESET_OFFSET,
        &[("topic", &TOPIC), ("group", &"g"), ("timestamp", &-1), ("isForce", &true)],
    );
    let saved_offset = |world: &World, broker: usize| {
        let broker = &world.members[broker];
        let name = MetadataFile::offsets(&broker.config.store).file_name();
        let file = broker.disk.durable_content(&broker.config.store.config_dir().join(name));
        ConsumerOffsets::from_json(&file?).unwrap().get(TOPIC, "g", QueueId(0))
    };
    for change in [skip, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &TOPIC)])] {
        let mut world = World::calm(Scenario::calm(&[2]));
        let (master, slave) = (world.master(), 1 - world.master());
        let body = br#"{"groupName":"g"}"#.to_vec().into();
        world.response_of(master, Command { body, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) });
        let commit = command(
            request::UPDATE_CONSUMER_OFFSET,
            &[("consumerGroup", &"g"), ("topic", &TOPIC), ("queueId", &0), ("commitOffset", &1)],
        );
        assert_eq!(world.response_of(master, commit).code, response::SUCCESS);
        world.sync_metadata_to_slaves(master);
        world.wait_until("the slave has saved the offset", |world| saved_offset(world, slave).is_some());
        let old_offset = saved_offset(&world, slave);
        let interval = world.members[slave].config.consumer_offset_flush_interval;
        let next_periodic_save = world.now + interval.as_millis() as i64;

        assert_eq!(world.response_of(master, change).code, response::SUCCESS);
        world.sync_metadata_to_slaves(master);
        world.stop([master]);
        world.wait_until("the slave is master", |world| world.masters(0) == [slave]);
        world.advance(50);
        assert!(world.now < next_periodic_save);
        assert_ne!(saved_offset(&world, slave), old_offset);
    }
}
