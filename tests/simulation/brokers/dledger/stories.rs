//! Scripted runs of a DLedger group, for the bugs that seeds have found and for the injected bugs that few seeds
//! expose. A group of three has no load and no random faults. `SIM_SEED=1` prints the trace.

use mqcontainer_broker::messages::action::MetadataFile;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_raft::SuspectedLogLoss;

use super::metadata::metadata_names;
use super::scenario::Scenario;
use super::{Bug, World, adjusted_world};
use crate::brokers::cluster::{Kind, ResponseSlot, assert_script_catches};
use crate::brokers::pops::consumers::command;
use crate::disk::Crash;

const TOPIC: &str = "story";
const MEMBERS: usize = 3;
const INVISIBLE_MILLIS: i64 = 15_000;

impl World {
    /// Returns a group with a leader, the consumer group `g` and an empty `TOPIC`.
    fn calm(bug: Option<Bug>) -> World {
        let mut story = adjusted_world(0, bug, |scenario| *scenario = Scenario::calm());
        (story.mode.metadata.is_disabled, story.is_fault_phase) = (true, false);
        story.await_leader();
        story.advance(500);
        story.create_group("g");
        story.create_topic();
        story
    }

    fn await_leader(&mut self) -> usize {
        self.wait_until("a member leads", |story| story.leader().is_some());
        self.leader().unwrap()
    }

    /// Stalls the leader's disk. Its followers still commit its records, but it cannot dispatch them.
    fn hold_jobs_of_leader(&mut self) -> usize {
        let leader = self.await_leader();
        self.hold_events(move |kind, member| (kind, member) == (Kind::Job, leader));
        leader
    }

    /// Crashes a member and deletes a file or directory of its store.
    fn crash_and_delete(&mut self, member: usize, name: &str) {
        self.crash(member, Crash::Process);
        let node = &self.members[member];
        node.disk.mount(&node.config.store.root.join(name), Vec::new());
    }

    /// Restarts all members without their checkpoints, and runs until one leads. It has dispatched nothing yet.
    fn elect_leader_without_checkpoint(&mut self) {
        (0..MEMBERS).for_each(|member| self.crash_and_delete(member, "checkpoint"));
        self.heal_cluster();
        let leader = self.await_leader();
        assert_eq!(self.store(leader).view().dispatched().0, 0);
    }

    fn submit_to_leader(&mut self, command: Command) -> ResponseSlot {
        let leader = self.await_leader();
        self.submit(leader, command)
    }

    /// Sends a request to the leader, where it must succeed.
    fn call_leader(&mut self, command: Command) -> Command {
        let slot = self.submit_to_leader(command);
        let response = self.await_response(&slot);
        assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
        response
    }

    fn create_group(&mut self, name: &str) {
        let body = format!(r#"{{"groupName":"{name}"}}"#).into_bytes().into();
        self.call_leader(Command { body, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) });
    }

    fn create_topic(&mut self) {
        let mut create = command(
            request::UPDATE_AND_CREATE_TOPIC,
            &[("topic", &TOPIC), ("readQueueNums", &1), ("writeQueueNums", &1), ("perm", &6)],
        );
        create.ext.set("topicFilterType", "SINGLE_TAG");
        self.call_leader(create);
    }

    fn recreate_topic(&mut self) {
        self.call_leader(command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &TOPIC)]));
        self.advance(100);
        self.create_topic();
    }

    fn message(&self, properties: Option<&str>) -> Command {
        self.send_command((TOPIC, QueueId(0), 1), b"message".to_vec(), properties)
    }

    fn send(&mut self, properties: Option<&str>) -> Command {
        self.call_leader(self.message(properties))
    }

    /// Returns the leader and its two followers.
    fn roles(&mut self) -> [usize; MEMBERS] {
        let leader = self.await_leader();
        [0, 1, 2].map(|distance| (leader + distance) % MEMBERS)
    }

    fn await_successor(&mut self, leader: usize) -> usize {
        let successor = move |world: &World| (0..MEMBERS).find(|other| *other != leader && world.may_write(*other));
        self.wait_until("another member leads", |world| successor(world).is_some());
        successor(self).unwrap()
    }

    fn assert_recovers(&mut self) {
        self.heal_network();
        self.advance(1_000);
        self.send(None);
        self.wait_until("the logs have converged", |world| world.is_converged() && world.is_dispatched());
    }

    /// Fills the log until these members have deleted all messages that were sent before.
    fn expire_messages(&mut self, members: &[usize]) {
        let end = self.store(self.leader().unwrap()).written().0;
        while let Some(&member) = members.iter().find(|member| self.log_start(**member) < end) {
            assert!(self.now < 60_000, "the messages do not expire");
            self.call_leader(self.send_command(("filler", QueueId(0), 1), vec![b'x'; 3_000], None));
            self.run_retention(member);
            self.advance(100);
        }
    }

    /// Returns the number of messages that a pop receives.
    fn pop(&mut self) -> usize {
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &"g"), ("topic", &TOPIC), ("queueId", &-1)]);
        pop.ext.set("maxMsgNums", 9);
        pop.ext.set("invisibleTime", INVISIBLE_MILLIS);
        let slot = self.submit_to_leader(pop);
        let response = self.await_response(&slot);
        assert!(matches!(response.code, response::SUCCESS | response::POLLING_TIMEOUT), "{response:?}");
        records(&response.body.to_bytes(), BodyCrc::Check).count()
    }
}

fn reset_to(timestamp: i64) -> Command {
    command(
        request::INVOKE_BROKER_TO_RESET_OFFSET,
        &[("topic", &TOPIC), ("group", &"g"), ("timestamp", &timestamp), ("isForce", &true)],
    )
}

/// Returns a reset to the end of the queues.
fn skip() -> Command {
    reset_to(-1)
}

/// The block looks like a torn write, so the log of the former leader ends there.
#[test]
fn a_member_that_lost_a_block_and_its_power_elects_nobody_without_the_member_that_has_the_messages() {
    let mut story = World::calm(None);
    let [leader, holder, lagging] = story.roles();
    story.stop([lagging]);
    story.send(None);
    story.send(None);
    story.stop([leader, holder]);
    let node = &story.members[leader];
    let (file, _, record) = node.disk.records(&node.config.store.commit_log).into_iter().nth_back(1).unwrap();
    node.disk.crash(Crash::Power);
    node.disk.zero_block(&file, record);
    story.release(leader);
    story.release(lagging);
    story.advance(60_000);
    assert_eq!(story.members[leader].state.saved_state.suspected_log_loss, Some(SuspectedLogLoss::Tail));
    assert_eq!(story.leader(), None);

    story.release(holder);
    story.assert_recovers();
    assert_eq!(story.pop(), 3);
}

#[test]
fn an_offset_skip_covers_messages_acknowledged_by_an_earlier_leader() {
    let mut story = World::calm(None);
    story.send(None);
    story.elect_leader_without_checkpoint();
    let early_skip = story.submit_to_leader(skip());
    let is_refused = story.await_response(&early_skip).code != response::SUCCESS;
    story.advance(1_000);
    assert_eq!(story.pop(), usize::from(is_refused));
}

#[test]
fn an_offset_skip_covers_messages_that_are_not_dispatched_yet() {
    let mut story = World::calm(None);
    let leader = story.hold_jobs_of_leader();
    story.send(None);
    let skip = story.submit_to_leader(skip());
    story.advance(100);
    assert_eq!(story.store(leader).view().queue_range(TOPIC, QueueId(0)).max.0, 0);
    story.release_events();
    assert_eq!(story.await_response(&skip).code, response::SUCCESS);
    story.advance(100);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_slow_offset_reset_does_not_undo_a_later_one() {
    let mut story = World::calm(None);
    story.send(None);
    story.advance(100);
    story.hold_events(|kind, _| kind == Kind::Read);
    let slow_reset = story.submit_to_leader(reset_to(0));
    story.advance(100);
    story.hold_events(|_, _| false);
    story.call_leader(skip());
    assert!(slow_reset.borrow().is_none());
    story.release_events();
    assert_ne!(story.await_response(&slow_reset).code, response::SUCCESS);
    assert_eq!(story.pop(), 0);
}

#[test]
fn an_old_topic_deletion_keeps_the_in_flight_messages_of_the_recreated_topic() {
    let mut story = World::calm(None);
    story.recreate_topic();
    story.send(None);
    story.advance(100);
    assert_eq!(story.pop(), 1);
    // The consumer offset passes the message and is saved.
    story.advance(6_000);
    story.elect_leader_without_checkpoint();
    story.advance(1_000);
    assert_eq!(story.pop(), 0);
    story.advance(INVISIBLE_MILLIS);
    assert_eq!(story.pop(), 1);
}

#[test]
fn an_old_topic_deletion_keeps_the_consumer_offsets_of_the_recreated_topic() {
    let mut story = World::calm(None);
    story.recreate_topic();
    story.send(None);
    story.call_leader(skip());
    // Only the log has the offsets, as if no member had saved them yet.
    for node in &story.members {
        let file = node.config.store.config_dir().join(MetadataFile::offsets(&node.config.store).file_name());
        node.disk.delete_durably(&file);
        node.disk.delete_durably(&file.with_added_extension("bak"));
    }
    story.elect_leader_without_checkpoint();
    story.advance(1_000);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_topic_deletion_that_the_saved_tables_contain_removes_the_older_offsets() {
    let mut story = World::calm(None);
    story.send(None);
    story.call_leader(skip());
    // The leader fails before it logs the removal of the offsets. Its successor has no offsets to remove.
    story.advance(1_000);
    let leader = story.hold_jobs_of_leader();
    story.submit(leader, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &TOPIC)]));
    story.advance(100);
    story.stop([leader]);
    story.release_events();
    story.await_successor(leader);
    // Both saved tables and a checkpoint then cover the deletion.
    story.create_topic();
    story.create_group("other");
    story.send(None);
    story.release(leader);
    story.advance(90_000);
    for member in 0..MEMBERS {
        story.crash(member, Crash::Process);
        let node = &story.members[member];
        let file = node.config.store.config_dir().join(MetadataFile::offsets(&node.config.store).file_name());
        node.disk.delete_durably(&file);
        node.disk.delete_durably(&file.with_added_extension("bak"));
    }
    story.heal_cluster();
    story.advance(10_000);
    assert_eq!(story.pop(), 1);
}

#[test]
fn a_purge_is_in_effect_when_it_is_acknowledged() {
    let mut story = World::calm(None);
    story.send(None);
    story.advance(100);
    let leader = story.hold_jobs_of_leader();
    let purge = story.submit_to_leader(command(own::PURGE_TOPIC, &[("topic", &TOPIC), ("bytesToKeep", &0)]));
    story.advance(100);
    assert!(story.store(leader).view().dispatched() < story.store(leader).committed());
    assert!(purge.borrow().is_none());
    story.release_events();
    assert_eq!(story.await_response(&purge).code, response::SUCCESS);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_recall_committed_after_its_timer_was_due_still_applies() {
    let mut story = World::calm(None);
    let sent = story.send(Some("UNIQ_KEY\u{1}1\u{2}TIMER_DELAY_MS\u{1}1500"));
    let handle = sent.ext.get("recallHandle").unwrap();
    story.advance(500);
    story.hold_events(|kind, _| kind == Kind::Link);
    let recall =
        story.submit_to_leader(command(request::RECALL_MESSAGE, &[("topic", &TOPIC), ("recallHandle", &handle)]));
    story.advance(1_500);
    assert!(recall.borrow().is_none());
    story.release_events();
    assert_eq!(story.await_response(&recall).code, response::SUCCESS);
    story.advance(2_000);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_corrupt_topic_change_is_not_applied() {
    let mut story = World::calm(None);
    story.send(None);
    story.advance(100);
    // Every member gets the same corruption, so that none can repair it or supply the intact change.
    for member in 0..MEMBERS {
        story.crash_and_delete(member, "config");
        let node = &story.members[member];
        let (file, ..) = node.disk.records(&node.config.store.commit_log).remove(0);
        let log = node.disk.content(&file).unwrap();
        // The first occurrence is in the record that creates the topic.
        let name_at = log.windows(TOPIC.len()).position(|bytes| bytes == TOPIC.as_bytes()).unwrap();
        node.disk.flip_bit(&file, name_at, 0);
    }
    story.mode.committed_log = Default::default();
    story.elect_leader_without_checkpoint();
    story.advance(1_000);
    let leader = story.await_leader();
    assert!(story.store(leader).has_lost_messages());
    assert_eq!(story.store(leader).view().queue_range(TOPIC, QueueId(0)).max.0, 1);
    let topics = story.call_leader(command(request::GET_ALL_TOPIC_CONFIG, &[])).body.to_bytes();
    assert!(!String::from_utf8_lossy(&topics).contains("rtory"));
}

#[test]
fn a_member_that_has_lost_its_queues_learns_the_max_offset_of_an_expired_queue() {
    let mut story = World::calm(None);
    story.send(None);
    let follower = (story.await_leader() + 1) % MEMBERS;
    story.expire_messages(&[follower]);
    story.crash_and_delete(follower, "consumequeue");
    let node = &story.members[follower];
    node.disk.delete_durably(&node.config.store.queue_ends());
    story.start(follower);
    let max_offset =
        |story: &World| story.store(follower).view().queue_ends().ends.get(TOPIC).map_or(0, |ends| ends[&0]);
    assert_eq!(max_offset(&story), 0);
    story.wait_until("the follower knows the max offset", |story| max_offset(story) == 1);
}

#[test]
fn a_member_with_a_new_disk_continues_a_queue_whose_messages_have_expired() {
    for bug in [Bug::SkipQueueEndsQuery, Bug::RestartQueueAtZero] {
        assert_script_catches(bug, "the queue offset is assigned again", |bug| {
            let mut story = World::calm(bug);
            story.send(None);
            story.expire_messages(&[0, 1, 2]);
            let [leader, wiped, _] = story.roles();
            story.mode.metadata.is_disabled = false;
            story.crash(wiped, Crash::Process);
            story.install_empty_disk(wiped);
            story.wait_until("the member has caught up", |story| story.is_converged());
            story.advance(1_000);
            story.transfer_leadership(leader, wiped);
            assert_eq!(story.await_successor(leader), wiped);
            assert_eq!(story.send(None).ext.get("queueOffset"), Some("1"), "the queue offset is assigned again");
        });
    }
}

#[test]
fn a_member_whose_disk_has_failed_restarts() {
    assert_script_catches(Bug::IgnoreDiskFailure, "the logs have converged", |bug| {
        let mut story = World::calm(bug);
        let [_, follower, _] = story.roles();
        story.members[follower].disk.fail_syncs(1);
        story.send(None);
        story.assert_recovers();
    });
}

#[test]
fn a_leader_that_is_cut_off_acknowledges_no_change() {
    assert_script_catches(Bug::RespondBeforeCommit, "are possible", |bug| {
        let mut story = World::calm(bug);
        let leader = story.await_leader();
        story.isolate(leader);
        metadata_names().into_iter().for_each(|name| story.change_metadata(leader, name));
        story.await_successor(leader);
        story.assert_recovers();
        story.check_metadata().unwrap();
    });
}

#[test]
fn a_member_with_a_new_disk_does_not_elect_one_that_is_behind() {
    assert_script_catches(Bug::VoteDespiteLogLoss, "has committed different bytes", |bug| {
        let mut story = World::calm(bug);
        let [leader, wiped, behind] = story.roles();
        story.stop([behind]);
        story.send(None);
        story.stop([leader, wiped]);
        story.install_empty_disk(wiped);
        [wiped, behind].into_iter().for_each(|member| story.release(member));
        story.advance(5_000);
        story.release(leader);
        story.assert_recovers();
    });
}

#[test]
fn disks_are_replaced_in_turn_although_replication_is_slow() {
    assert_script_catches(Bug::ReadyAtOnce, "has committed different bytes", |bug| {
        let mut story = World::calm(bug);
        story.send(None);
        let directions = (0..MEMBERS).flat_map(|from| (0..MEMBERS).map(move |to| (from, to)));
        story.network.extra_latency.extend(directions.map(|direction| (direction, 1_500)));
        story.mode.scenario.replaces_disks = true;
        story.replace_disk();
        story.wait_until("all disks are replaced", |story| !story.is_replacing_disks());
        story.assert_recovers();
    });
}

#[test]
fn a_lease_ends_although_the_wall_clock_is_set_back() {
    assert_script_catches(Bug::MeasureByWallClock, "would accept one too", |bug| {
        let mut story = World::calm(bug);
        let leader = story.await_leader();
        story.set_wall_clock(leader, -3_600_000);
        story.isolate(leader);
        let successor = story.await_successor(leader);
        story.response_of(successor, story.message(None));
        story.assert_recovers();
    });
}

#[test]
fn a_leader_that_was_suspended_writes_no_send_that_it_received_before() {
    assert_script_catches(Bug::AcceptSendBeforeTurn, "would accept one too", |bug| {
        let mut story = World::calm(bug);
        let leader = story.await_leader();
        let send = story.submit(leader, story.message(None));
        story.suspend(leader, 3_000);
        story.await_successor(leader);
        assert_ne!(story.await_response(&send).code, response::SUCCESS);
        story.assert_recovers();
    });
}

#[test]
fn a_leader_that_is_heard_but_hears_nobody_is_replaced() {
    assert_script_catches(Bug::RenewLeaseOnSend, "another member leads", |bug| {
        let mut story = World::calm(bug);
        let [leader, followers @ ..] = story.roles();
        followers.into_iter().for_each(|follower| story.partition_one_way(follower, leader));
        story.await_successor(leader);
        story.send(None);
        story.assert_recovers();
    });
}

#[test]
fn a_follower_that_has_lost_only_its_link_to_the_leader_does_not_depose_it() {
    assert_script_catches(Bug::IgnoreLiveLeader, "the leader has changed", |bug| {
        let mut story = World::calm(bug);
        story.advance(100);
        let [leader, follower, _] = story.roles();
        let term = story.running_broker(leader).log.term;
        story.cut_link(leader, follower);
        story.advance(5_000);
        assert!(story.may_write(leader) && story.running_broker(leader).log.term == term, "the leader has changed");
        story.send(None);
        story.assert_recovers();
    });
}

#[test]
fn a_follower_that_misses_heartbeats_during_its_handshake_replicates_in_the_same_term() {
    assert_script_catches(Bug::AwaitBrokerForever, "the logs have converged", |bug| {
        let mut story = World::calm(bug);
        let [former_leader, leader, follower] = story.roles();
        story.stop([follower]);
        story.transfer_leadership(former_leader, leader);
        assert_eq!(story.await_successor(former_leader), leader);
        story.hold_events(move |kind, member| (kind, member) == (Kind::Link, follower));
        story.release(follower);
        story.advance(1_000);
        story.mode.raft_blocked.insert((leader, follower));
        story.advance(1_000);
        assert_eq!(story.running_broker(follower).upstream.log_address, None);
        story.release_events();
        story.advance(100);
        story.heal_all_partitions();
        story.assert_recovers();
    });
}

#[test]
fn a_follower_that_loses_and_regains_its_leader_unnoticed_by_its_link_follows_again() {
    let mut story = World::calm(None);
    let [leader, follower, _] = story.roles();
    (story.conditions.stale_leader_percent, story.is_fault_phase) = (100, true);
    story.mode.raft_blocked.insert((leader, follower));
    story.wait_until("the follower has no leader", |story| story.upstream_of(follower).is_none());
    story.heal_all_partitions();
    story.advance(500);
    assert!(story.running_broker(follower).upstream.log_address.is_some());
    story.is_fault_phase = false;
    story.advance(3_000);
    assert!(story.running_broker(follower).machine.core.ha.is_following());
    assert_eq!(story.upstream_of(follower), Some(leader));
}
