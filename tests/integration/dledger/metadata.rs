//! Tests of topic and subscription group metadata in a DLedger group. Every acknowledged change is present on the next
//! leader, with its settings, and a deleted topic restarts at queue offset 0.

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::group_admin::GroupRequest;
use mqcontainer_protocol::headers::topic_admin::{CreateTopicRequest, TopicConfigRequest, TopicRequest};
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::json;

use super::group::Group;
use super::{LONG_ELECTION_TIMEOUT, response_code, send_to_new_leader};
use crate::support::{DEADLINE, TestClient, TestResult, send_command, until};

struct AdminClient<'a> {
    peer: &'a TestClient,
    group: &'a Group,
    leader: u32,
}

impl AdminClient<'_> {
    /// Sends `command` to the leader, retrying until the change is committed. On a busy machine a change may time out,
    /// and all requests used here are idempotent.
    async fn call(&self, command: Command) -> TestResult<Command> {
        let retrying = async {
            loop {
                let response = self.peer.call_any_code(&self.group.address(self.leader), command.clone()).await?;
                if !matches!(response.code, response::SYSTEM_ERROR | response::SYSTEM_BUSY) {
                    return Ok(response);
                }
            }
        };
        tokio::time::timeout(DEADLINE, retrying).await?
    }

    /// Creates or updates a topic and returns the response code, as `delete_topic` and `create_group` do too.
    async fn create_topic(&self, topic: &str, queues: i32) -> TestResult<i32> {
        let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
        CreateTopicRequest {
            topic,
            default_topic: Some("TBW102"),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm: 6,
            topic_filter_type: "SINGLE_TAG",
            topic_sys_flag: None,
            order: true,
            attributes: None,
            force: false,
        }
        .encode(&mut command.ext);
        Ok(self.call(command).await?.code)
    }

    async fn delete_topic(&self, topic: &str) -> TestResult<i32> {
        let mut command = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
        TopicRequest { topic }.encode(&mut command.ext);
        Ok(self.call(command).await?.code)
    }

    /// Returns the number of write queues of a topic, or `None` if the topic does not exist.
    async fn queue_count(&self, topic: &str) -> TestResult<Option<i32>> {
        let mut command = Command { code: request::GET_TOPIC_CONFIG, ..Command::default() };
        TopicConfigRequest { topic, logical: None }.encode(&mut command.ext);
        let response = self.call(command).await?;
        if response.code == response::TOPIC_NOT_EXIST {
            return Ok(None);
        }
        let config: TopicConfig = json::from_java(&response.body.to_bytes())?;
        Ok(Some(config.write_queue_nums))
    }

    async fn create_group(&self, group: &str, max_retries: i32) -> TestResult<i32> {
        let config = SubscriptionGroupConfig {
            group_name: group.to_owned(),
            retry_max_times: max_retries,
            ..SubscriptionGroupConfig::default()
        };
        let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        Ok(self.call(Command { code, body: json::to_java(&config).into(), ..Command::default() }).await?.code)
    }

    async fn max_retries(&self, group: &str) -> TestResult<i32> {
        let mut command = Command { code: request::GET_SUBSCRIPTIONGROUP_CONFIG, ..Command::default() };
        GroupRequest { group }.encode(&mut command.ext);
        let config: SubscriptionGroupConfig = json::from_java(&self.call(command).await?.body.to_bytes())?;
        Ok(config.retry_max_times)
    }
}

#[apply(simulated_test!)]
async fn metadata_survives_failover_and_deleted_topic_restarts_at_zero() -> TestResult<()> {
    let peer = TestClient::new();
    // The long election timeout keeps the leader in its role until it is killed, even on a busy machine.
    let mut group = Group::new(3, "flushDiskType = \"SYNC_FLUSH\"\nraft.election_timeout_millis = [2500, 3500]")?;
    group.start_all().await?;
    let first_leader = group.leader(&[0, 1, 2]).await;
    let admin = AdminClient { peer: &peer, group: &group, leader: first_leader };
    assert_eq!((admin.create_topic("made", 3).await?, admin.create_group("g", 7).await?), (0, 0));
    for body in ["a", "b"] {
        assert_eq!(admin.call(send_command("old", None, body.into())).await?.code, 0);
    }
    assert_eq!((admin.delete_topic("old").await?, admin.create_topic("made", 5).await?), (0, 0));
    group.kill(first_leader).await;

    let others: Vec<u32> = (0..3).filter(|member| *member != first_leader).collect();
    let second_leader = group.leader(&others).await;
    let admin = AdminClient { peer: &peer, group: &group, leader: second_leader };
    assert_eq!(
        (admin.queue_count("made").await?, admin.max_retries("g").await?, admin.queue_count("old").await?),
        (Some(5), 7, None)
    );
    // A new leader does not yet know that the topic's deletion is committed, and refuses sends to the topic until it
    // has applied the deletion.
    match send_to_new_leader(&peer, &group.address(second_leader), "old", "c").await {
        // With a slow fsync, the send times out and is committed later. The pull below then verifies its offset.
        Err(error) if response_code(&*error) == Some(response::SYSTEM_ERROR) => {}
        sent => assert_eq!(sent?, QueueOffset(0)),
    }
    group.start(first_leader).await?;
    group.wait_for_equal_logs().await;
    group.stop_all().await;

    // On restart, each member loads its metadata files and applies the newer changes from its log.
    group.start_all().await?;
    let third_leader = group.leader(&[0, 1, 2]).await;
    let admin = AdminClient { peer: &peer, group: &group, leader: third_leader };
    assert_eq!((admin.queue_count("made").await?, admin.max_retries("g").await?), (Some(5), 7));
    assert_eq!(peer.pull_all(&group.address(third_leader), "old", 1).await?, ["c"]);
    group.stop_all().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn message_request_mode_is_replicated_and_survives_failover() -> TestResult<()> {
    let (peer, mut group) = (TestClient::new(), Group::new(3, LONG_ELECTION_TIMEOUT)?);
    group.start_all().await?;
    let first_leader = group.leader(&[0, 1, 2]).await;
    let admin = AdminClient { peer: &peer, group: &group, leader: first_leader };
    assert_eq!((admin.create_topic("t", 1).await?, admin.create_group("g", 7).await?), (0, 0));
    let body = br#"{"consumerGroup":"g","mode":"POP","popShareQueueNum":0,"topic":"t"}"#.to_vec().into();
    assert_eq!(
        admin.call(Command { code: request::SET_MESSAGE_REQUEST_MODE, body, ..Command::default() }).await?.code,
        0
    );
    let has_pop_mode = async |address: String| {
        let response =
            peer.call(&address, Command { code: request::GET_ALL_MESSAGE_REQUEST_MODE, ..Command::default() });
        response.await.is_ok_and(|response| String::from_utf8_lossy(&response.body.to_bytes()).contains("POP"))
    };
    let others: Vec<u32> = (0..3).filter(|member| *member != first_leader).collect();
    group.kill(first_leader).await;
    let second_leader = group.leader(&others).await;
    until("the new leader has the mode", || has_pop_mode(group.address(second_leader))).await;
    let admin = AdminClient { peer: &peer, group: &group, leader: second_leader };
    let mut delete = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
    delete.ext.set("topic", "t");
    assert_eq!(admin.call(delete).await?.code, 0);
    for member in &others {
        until("the mode is deleted with its topic", || async { !has_pop_mode(group.address(*member)).await }).await;
    }
    group.stop_all().await;
    Ok(())
}
