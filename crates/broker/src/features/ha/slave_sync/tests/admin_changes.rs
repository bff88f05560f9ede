//! Tests of when a master acknowledges an admin change. Response code 1 is SYSTEM_ERROR.

use std::sync::Arc;

use mqcontainer_protocol::ids::Moment;
use mqcontainer_replication::LinkEvent;
use mqcontainer_replication::progress::{FollowerIdentity, Session, SessionId};

use super::*;
use crate::basics::request::RequestId;
use crate::tables::metadata::persistence::MetadataFile;
use crate::testing::{command, topic_fields};

const SLAVE: FollowerIdentity = FollowerIdentity::Broker(BrokerId(1));

/// Returns one request of each kind that changes replicated state.
fn admin_changes() -> Vec<Command> {
    let reset = [("topic", "t"), ("group", "g"), ("timestamp", "-1"), ("isForce", "true")];
    let forbid = [("group", "g"), ("topic", "t"), ("readable", "false")];
    vec![
        command(request::UPDATE_AND_CREATE_TOPIC, &topic_fields("new"), ""),
        command(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], r#"{"topicConfigList":[{"topicName":"listed"}]}"#),
        command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], r#"{"groupName":"new"}"#),
        command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[], r#"{"groupConfigList":[{"groupName":"l"}]}"#),
        command(request::SET_MESSAGE_REQUEST_MODE, &[], r#"{"consumerGroup":"g","topic":"t","mode":"POP"}"#),
        command(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &forbid, ""),
        command(request::INVOKE_BROKER_TO_RESET_OFFSET, &reset, ""),
        command(request::CLONE_GROUP_OFFSET, &[("srcGroup", "g"), ("destGroup", "new"), ("offline", "true")], ""),
        command(mqcontainer_protocol::codes::own::FORGET_GROUP_TOPIC, &[("group", "g"), ("topic", "t")], ""),
        command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g")], ""),
        command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], ""),
        command(request::DELETE_SUBSCRIPTION_GROUP_LIST, &[], r#"{"groupNameList":["g","new","l"]}"#),
        command(request::DELETE_TOPIC_IN_BROKER_LIST, &[], r#"{"topicList":["t","new","listed"]}"#),
    ]
}

/// A SYNC_MASTER with a replication link, and the sync plan of its slave.
struct Pair {
    master: Master,
    plan: SyncPlan,
    watch: Option<RequestId>,
}

impl Pair {
    fn new(in_sync_replicas: usize, slave: FollowerIdentity) -> Pair {
        let config = format!("brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = {in_sync_replicas}");
        let mut master = Master(TestBroker::with_config(&config));
        master.0.create_topic("t");
        master.0.create_group("g");
        let end = master.0.machine.store.written();
        let info = Session {
            replica: slave,
            remote: None,
            opened_at: Moment(0),
            start_offset: end,
            acknowledged: end,
            term: None,
        };
        let opened = LinkEvent::FollowerSessionOpened { session: SessionId(1), info, traffic: Arc::default() };
        master.0.handle_event(Event::Replication(opened));
        Pair { master, plan: SyncPlan::new(BrokerId(1), Duration::ZERO), watch: None }
    }

    /// Lets the slave fetch and confirm all changes. Returns the tables that it has fetched.
    fn sync(&mut self) -> Vec<FetchedTable> {
        let mut fetched = Vec::new();
        loop {
            if let Some(watch) = self.watch {
                let Some(response) = self.master.0.take_response(watch) else { return fetched };
                self.plan.on_watch_response(Duration::ZERO, Some(response));
            }
            fetched.extend(fetch_due(&mut self.plan, 0, |request| Ok(self.master.respond(request))));
            self.watch = Some(self.master.0.send(self.plan.due_watch_request(Duration::ZERO).unwrap()));
        }
    }

    fn replicate_log(&mut self) {
        let end = self.master.0.machine.store.written();
        self.master.0.handle_event(Event::Replication(LinkEvent::FollowerAcked { session: SessionId(1), end }));
    }

    fn response_code(&mut self, id: RequestId) -> Option<i32> {
        self.master.0.take_response(id).map(|response| response.code)
    }
}

#[test]
fn every_admin_change_waits_for_the_slave() {
    let mut pair = Pair::new(2, SLAVE);
    pair.sync();
    for change in admin_changes() {
        let (code, id) = (change.code, pair.master.0.send(change));
        pair.replicate_log();
        assert_eq!(pair.response_code(id), None, "request {code}");
        pair.sync();
        pair.replicate_log();
        assert_eq!(pair.response_code(id), Some(0), "request {code}");
    }
}

#[test]
fn an_unconfirmed_admin_change_fails_unless_messages_need_no_slave() {
    for (in_sync_replicas, expected) in [(2, 1), (1, 0)] {
        let mut pair = Pair::new(in_sync_replicas, SLAVE);
        pair.sync();
        // The slave stays silent for 30 s in all.
        for change in admin_changes() {
            let (code, id) = (change.code, pair.master.0.send(change));
            pair.master.0.advance_millis(3_000);
            assert_eq!(pair.response_code(id), Some(expected), "request {code}");
        }
    }
}

#[test]
fn a_stopping_master_fails_unconfirmed_changes() {
    let mut pair = Pair::new(2, SLAVE);
    pair.sync();
    let id = pair.master.0.send(admin_changes().remove(0));
    pair.master.0.handle_event(Event::Stopping);
    assert_eq!(pair.response_code(id), Some(1));
}

#[test]
fn a_deletion_fails_if_its_tombstone_does_not_reach_the_slave() {
    let mut pair = Pair::new(2, SLAVE);
    pair.sync();
    let id = pair.master.0.send(command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], ""));
    pair.sync();
    pair.master.0.advance_millis(3_000);
    assert_eq!(pair.response_code(id), Some(mqcontainer_protocol::codes::response::FLUSH_SLAVE_TIMEOUT));
}

#[test]
fn a_connected_java_slave_counts_as_having_confirmed() {
    let mut pair = Pair::new(2, FollowerIdentity::Host([10, 0, 0, 1].into()));
    pair.master.0.create_topic("new");
    pair.master.0.handle_event(Event::Replication(LinkEvent::FollowerClosed { session: SessionId(1) }));
    let id = pair.master.0.send(admin_changes().remove(0));
    pair.master.0.advance_millis(3_000);
    assert_eq!(pair.response_code(id), Some(1));
}

#[test]
fn a_slave_saves_a_reset_that_moves_an_offset_forward_at_once() {
    let (mut pair, mut slave) = (Pair::new(1, SLAVE), new_slave());
    pair.master.0.commit_offset("t", "g", 0);
    assert_eq!(pair.master.0.produce("t", 0, "skipped", "").code, 0);
    pair.sync();
    let reset = [("topic", "t"), ("group", "g"), ("timestamp", "-1"), ("isForce", "true")];
    assert_eq!(pair.master.request(request::INVOKE_BROKER_TO_RESET_OFFSET, &reset, "").code, 0);
    pair.sync().into_iter().for_each(|fetched| slave.handle_event(Event::MetadataFetched(fetched)));
    assert_eq!(slave.machine.core.consumer_state.offsets.get("t", "g", QueueId(0)), Some(QueueOffset(1)));
    assert!(slave.written_files.contains(&MetadataFile::ConsumerOffsets));
}
