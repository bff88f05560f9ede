//! Scripted runs for the bugs that seeds have found. A group of three has no load and no random faults, and a test
//! holds back events to reach its situation. `SIM_SEED=1` prints the trace.

use mqcontainer::broker::messages::action::MetadataFile;
use mqcontainer::protocol::codes::{own, request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueId;
use mqcontainer::protocol::record::{BodyCrc, records};
use mqcontainer::store::Store;

use super::clients::RequestKind;
use super::scenario::Scenario;
use super::{Node, SimEvent, World, new_world};
use crate::brokers::older_tables::ResponseSlot;
use crate::brokers::pops::consumers::command;
use crate::disk::Crash;

const TOPIC: &str = "story";
const MEMBERS: usize = 3;
const INVISIBLE_MILLIS: i64 = 15_000;

struct Story {
    world: World,
    /// Selects the events that wait in `held` until `release`.
    is_held: Box<dyn Fn(&SimEvent) -> bool>,
    held: Vec<SimEvent>,
}

impl Story {
    /// Returns a group with a leader, the consumer group `g` and an empty `TOPIC`.
    fn new() -> Story {
        let mut world = new_world(0, None);
        world.scenario = Scenario {
            voters: MEMBERS,
            machines: MEMBERS,
            is_sync_flush: true,
            max_write_millis: 4,
            max_turn_delay_millis: 1,
            ..world.scenario
        };
        world.nodes = (0..MEMBERS).map(|member| Node::new(member, &world.scenario, &mut world.fault_rng)).collect();
        world.metadata.is_disabled = true;
        (0..MEMBERS).for_each(|member| world.boot(member));
        world.heal();
        let mut story = Story { world, is_held: Box::new(|_| false), held: Vec::new() };
        story.await_leader();
        story.advance(500);
        let body = br#"{"groupName":"g"}"#.to_vec().into();
        story.call(Command { body, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) });
        story.create_topic();
        story
    }

    fn wait_until(&mut self, description: &str, condition: impl Fn(&Story) -> bool) {
        let deadline = self.world.now + 60_000;
        while !condition(self) {
            let ((at, _), event) = self.world.event_queue.pop_first().unwrap();
            assert!(at < deadline, "timed out waiting until {description}: {}", self.world.describe_members());
            self.world.now = at;
            match (self.is_held)(&event) {
                true => self.held.push(event),
                false => self.world.handle_event(event).unwrap(),
            }
        }
    }

    fn advance(&mut self, millis: i64) {
        let end = self.world.now + millis;
        self.wait_until("the time has passed", |story| story.world.now >= end);
    }

    fn await_leader(&mut self) -> usize {
        self.wait_until("a member leads", |story| story.world.leader().is_some());
        self.world.leader().unwrap()
    }

    fn store(&self, member: usize) -> &Store {
        &self.world.nodes[member].running.as_ref().unwrap().machine.store
    }

    fn hold(&mut self, is_held: impl Fn(&SimEvent) -> bool + 'static) {
        self.is_held = Box::new(is_held);
    }

    /// Stalls the leader's disk. Its followers still commit its records, but it cannot dispatch them.
    fn hold_jobs_of_leader(&mut self) -> usize {
        let leader = self.await_leader();
        self.hold(move |event| matches!(event, SimEvent::Job { member, .. } if *member == leader));
        leader
    }

    fn release(&mut self) {
        self.hold(|_| false);
        std::mem::take(&mut self.held).into_iter().for_each(|event| self.world.handle_event(event).unwrap());
    }

    /// Crashes a member and deletes a file or directory of its store.
    fn crash_and_delete(&mut self, member: usize, name: &str) {
        self.world.crash(member, Crash::Process);
        let node = &self.world.nodes[member];
        node.disk.mount(&node.config.store.root.join(name), Vec::new());
    }

    /// Restarts all members without their checkpoints, and runs until one leads. It has dispatched nothing yet.
    fn elect_leader_without_checkpoint(&mut self) {
        (0..MEMBERS).for_each(|member| self.crash_and_delete(member, "checkpoint"));
        self.world.heal();
        let leader = self.await_leader();
        assert_eq!(self.store(leader).view().dispatched().0, 0);
    }

    fn submit(&mut self, command: Command) -> ResponseSlot {
        let slot = ResponseSlot::default();
        let leader = self.await_leader();
        self.world.send_request(leader, command, RequestKind::ForSlot(slot.clone()));
        slot
    }

    fn response(&mut self, slot: &ResponseSlot) -> Command {
        self.wait_until("the leader responds", |_| slot.borrow().is_some());
        slot.take().unwrap()
    }

    /// Sends a request to the leader, where it must succeed.
    fn call(&mut self, command: Command) -> Command {
        let slot = self.submit(command);
        let response = self.response(&slot);
        assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
        response
    }

    fn create_topic(&mut self) {
        let mut create = command(
            request::UPDATE_AND_CREATE_TOPIC,
            &[("topic", &TOPIC), ("readQueueNums", &1), ("writeQueueNums", &1), ("perm", &6)],
        );
        create.ext.set("topicFilterType", "SINGLE_TAG");
        self.call(create);
    }

    fn recreate_topic(&mut self) {
        self.call(command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &TOPIC)]));
        self.advance(100);
        self.create_topic();
    }

    fn send(&mut self, properties: Option<&str>) -> Command {
        self.call(self.world.send_command((TOPIC, QueueId(0), 1), b"message".to_vec(), properties))
    }

    /// Returns the number of messages that a pop receives.
    fn pop(&mut self) -> usize {
        let mut pop = command(request::POP_MESSAGE, &[("consumerGroup", &"g"), ("topic", &TOPIC), ("queueId", &-1)]);
        pop.ext.set("maxMsgNums", 9);
        pop.ext.set("invisibleTime", INVISIBLE_MILLIS);
        let slot = self.submit(pop);
        let response = self.response(&slot);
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

#[test]
fn an_offset_skip_covers_messages_acknowledged_by_an_earlier_leader() {
    let mut story = Story::new();
    story.send(None);
    story.elect_leader_without_checkpoint();
    let early_skip = story.submit(skip());
    let is_refused = story.response(&early_skip).code != response::SUCCESS;
    story.advance(1_000);
    assert_eq!(story.pop(), usize::from(is_refused));
}

#[test]
fn an_offset_skip_covers_messages_that_are_not_dispatched_yet() {
    let mut story = Story::new();
    let leader = story.hold_jobs_of_leader();
    story.send(None);
    let skip = story.submit(skip());
    story.advance(100);
    assert_eq!(story.store(leader).view().queue_range(TOPIC, QueueId(0)).max.0, 0);
    story.release();
    assert_eq!(story.response(&skip).code, response::SUCCESS);
    story.advance(100);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_slow_offset_reset_does_not_undo_a_later_one() {
    let mut story = Story::new();
    story.send(None);
    story.advance(100);
    story.hold(|event| matches!(event, SimEvent::Scan { .. }));
    let slow_reset = story.submit(reset_to(0));
    story.advance(100);
    story.hold(|_| false);
    story.call(skip());
    assert!(slow_reset.borrow().is_none());
    story.release();
    assert_ne!(story.response(&slow_reset).code, response::SUCCESS);
    assert_eq!(story.pop(), 0);
}

#[test]
fn an_old_topic_deletion_keeps_the_in_flight_messages_of_the_recreated_topic() {
    let mut story = Story::new();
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
    let mut story = Story::new();
    story.recreate_topic();
    story.send(None);
    story.call(skip());
    // Only the log has the offsets, as if no member had saved them yet.
    for node in &story.world.nodes {
        let file = node.config.store.config_dir().join(MetadataFile::offsets(&node.config.store).file_name());
        node.disk.delete_durably(&file);
        node.disk.delete_durably(&file.with_added_extension("bak"));
    }
    story.elect_leader_without_checkpoint();
    story.advance(1_000);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_purge_is_in_effect_when_it_is_acknowledged() {
    let mut story = Story::new();
    story.send(None);
    story.advance(100);
    let leader = story.hold_jobs_of_leader();
    let purge = story.submit(command(own::PURGE_TOPIC, &[("topic", &TOPIC), ("bytesToKeep", &0)]));
    story.advance(100);
    assert!(story.store(leader).view().dispatched() < story.store(leader).committed());
    assert!(purge.borrow().is_none());
    story.release();
    assert_eq!(story.response(&purge).code, response::SUCCESS);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_recall_committed_after_its_timer_was_due_still_applies() {
    let mut story = Story::new();
    let sent = story.send(Some("UNIQ_KEY\u{1}1\u{2}TIMER_DELAY_MS\u{1}1500"));
    let handle = sent.ext.get("recallHandle").unwrap();
    story.advance(500);
    story.hold(|event| matches!(event, SimEvent::LinkMessage { .. }));
    let recall = story.submit(command(request::RECALL_MESSAGE, &[("topic", &TOPIC), ("recallHandle", &handle)]));
    story.advance(1_500);
    assert!(recall.borrow().is_none());
    story.release();
    assert_eq!(story.response(&recall).code, response::SUCCESS);
    story.advance(2_000);
    assert_eq!(story.pop(), 0);
}

#[test]
fn a_corrupt_topic_change_is_not_applied() {
    let mut story = Story::new();
    story.send(None);
    story.advance(100);
    // Every member gets the same corruption, so that none can repair it or supply the intact change.
    for member in 0..MEMBERS {
        story.crash_and_delete(member, "config");
        let node = &story.world.nodes[member];
        let (file, ..) = node.disk.records(&node.config.store.commit_log).remove(0);
        let log = node.disk.content(&file).unwrap();
        // The first occurrence is in the record that creates the topic.
        let name_at = log.windows(TOPIC.len()).position(|bytes| bytes == TOPIC.as_bytes()).unwrap();
        node.disk.flip_bit(&file, name_at, 0);
    }
    story.world.committed_log = Default::default();
    story.elect_leader_without_checkpoint();
    story.advance(1_000);
    let leader = story.await_leader();
    assert!(story.store(leader).has_lost_messages());
    assert_eq!(story.store(leader).view().queue_range(TOPIC, QueueId(0)).max.0, 1);
    let topics = story.call(command(request::GET_ALL_TOPIC_CONFIG, &[])).body.to_bytes();
    assert!(!String::from_utf8_lossy(&topics).contains("rtory"));
}

#[test]
fn a_member_that_has_lost_its_queues_learns_the_max_offset_of_an_expired_queue() {
    let mut story = Story::new();
    story.send(None);
    let follower = (story.await_leader() + 1) % MEMBERS;
    let message_end = story.store(story.world.leader().unwrap()).written();
    while story.store(follower).view().log_range().0 < message_end {
        assert!(story.world.now < 60_000, "the message does not expire");
        story.call(story.world.send_command(("filler", QueueId(0), 1), vec![b'x'; 3_000], None));
        story.world.run_retention(follower);
        story.advance(100);
    }
    story.crash_and_delete(follower, "consumequeue");
    let node = &story.world.nodes[follower];
    node.disk.delete_durably(&node.config.store.queue_ends());
    story.world.start(follower).unwrap();
    let max_offset =
        |story: &Story| story.store(follower).view().queue_ends().ends.get(TOPIC).map_or(0, |ends| ends[&0]);
    assert_eq!(max_offset(&story), 0);
    story.wait_until("the follower knows the max offset", |story| max_offset(story) == 1);
}
