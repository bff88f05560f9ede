//! Topics and groups of a DLedger group: what was acknowledged is there at whoever leads, with its settings, and a deleted topic begins anew.

use mqcontainer::protocol::body::group::SubscriptionGroupConfig;
use mqcontainer::protocol::body::topic::TopicConfig;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::group_admin::GroupRequest;
use mqcontainer::protocol::headers::topic_admin::{CreateTopicRequest, TopicConfigRequest, TopicRequest};
use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::protocol::json;

use super::group::Group;
use super::{STEADY, code, send_to_new_leader};
use crate::support::{DEADLINE, Outcome, Peer, send_command, until};

struct Asking<'a> {
    peer: &'a Peer,
    group: &'a Group,
    leader: u32,
}

impl Asking<'_> {
    /// Asks until the group has agreed: on a busy machine a change may not be committed in time, and each of these may be made again.
    async fn ask(&self, command: Command) -> Outcome<Command> {
        let asking = async {
            loop {
                let answer = self.peer.ask(&self.group.address(self.leader), command.clone()).await?;
                if !matches!(answer.code, response::SYSTEM_ERROR | response::SYSTEM_BUSY) {
                    return Ok(answer);
                }
            }
        };
        tokio::time::timeout(DEADLINE, asking).await?
    }

    async fn create(&self, topic: &str, queues: i32) -> Outcome<i32> {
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
        Ok(self.ask(command).await?.code)
    }

    async fn delete(&self, topic: &str) -> Outcome<i32> {
        let mut command = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
        TopicRequest { topic }.encode(&mut command.ext);
        Ok(self.ask(command).await?.code)
    }

    /// Queues of a topic; none when it is not there.
    async fn queues(&self, topic: &str) -> Outcome<Option<i32>> {
        let mut command = Command { code: request::GET_TOPIC_CONFIG, ..Command::default() };
        TopicConfigRequest { topic, logical: None }.encode(&mut command.ext);
        let answer = self.ask(command).await?;
        if answer.code == response::TOPIC_NOT_EXIST {
            return Ok(None);
        }
        let config: TopicConfig = json::from_java(&answer.body.to_bytes())?;
        Ok(Some(config.write_queue_nums))
    }

    async fn create_group(&self, group: &str, tries: i32) -> Outcome<i32> {
        let config = SubscriptionGroupConfig {
            group_name: group.to_owned(),
            retry_max_times: tries,
            ..SubscriptionGroupConfig::default()
        };
        let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        Ok(self.ask(Command { code, body: json::to_java(&config).into(), ..Command::default() }).await?.code)
    }

    async fn tries(&self, group: &str) -> Outcome<i32> {
        let mut command = Command { code: request::GET_SUBSCRIPTIONGROUP_CONFIG, ..Command::default() };
        GroupRequest { group }.encode(&mut command.ext);
        let config: SubscriptionGroupConfig = json::from_java(&self.ask(command).await?.body.to_bytes())?;
        Ok(config.retry_max_times)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_outlives_leaders_and_a_deleted_topic_begins_anew() -> Outcome<()> {
    let peer = Peer::new();
    // Whoever leads is to lead on until it is killed, on a loaded machine too.
    let mut group = Group::new(3, "flushDiskType = \"SYNC_FLUSH\"\nraft.election_timeout_millis = [2500, 3500]")?;
    group.start_all().await?;
    let first = group.leader(&[0, 1, 2]).await;
    let asking = Asking { peer: &peer, group: &group, leader: first };
    assert_eq!((asking.create("made", 3).await?, asking.create_group("g", 7).await?), (0, 0));
    for body in ["a", "b"] {
        assert_eq!(asking.ask(send_command("old", None, body.into())).await?.code, 0);
    }
    assert_eq!((asking.delete("old").await?, asking.create("made", 5).await?), (0, 0));
    group.kill(first).await;

    let rest: Vec<u32> = (0..3).filter(|member| *member != first).collect();
    let second = group.leader(&rest).await;
    let asking = Asking { peer: &peer, group: &group, leader: second };
    assert_eq!(
        (asking.queues("made").await?, asking.tries("g").await?, asking.queues("old").await?),
        (Some(5), 7, None)
    );
    // Not before the deletion is through, which is not known to be committed when the new leader begins.
    match send_to_new_leader(&peer, &group.address(second), "old", "c").await {
        // Behind a slow sync it is committed later; the pull below shows its number.
        Err(error) if code(&*error) == Some(response::SYSTEM_ERROR) => {}
        sent => assert_eq!(sent?, QueueOffset(0)),
    }
    group.start(first).await?;
    group.logs_become_equal().await;
    group.stop_all().await;

    // All of them begin with their files, and what the log has behind these.
    group.start_all().await?;
    let third = group.leader(&[0, 1, 2]).await;
    let asking = Asking { peer: &peer, group: &group, leader: third };
    assert_eq!((asking.queues("made").await?, asking.tries("g").await?), (Some(5), 7));
    assert_eq!(peer.pull_all(&group.address(third), "old", 1).await?, ["c"]);
    group.stop_all().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mode_of_a_group_reaches_followers_and_holds_at_the_next_leader() -> Outcome<()> {
    let (peer, mut group) = (Peer::new(), Group::new(3, STEADY)?);
    group.start_all().await?;
    let first = group.leader(&[0, 1, 2]).await;
    let asking = Asking { peer: &peer, group: &group, leader: first };
    assert_eq!((asking.create("t", 1).await?, asking.create_group("g", 7).await?), (0, 0));
    let body = br#"{"consumerGroup":"g","mode":"POP","popShareQueueNum":0,"topic":"t"}"#.to_vec().into();
    assert_eq!(
        asking.ask(Command { code: request::SET_MESSAGE_REQUEST_MODE, body, ..Command::default() }).await?.code,
        0
    );
    let pops = async |address: String| {
        let answer = peer.call(&address, Command { code: request::GET_ALL_MESSAGE_REQUEST_MODE, ..Command::default() });
        answer.await.is_ok_and(|answer| String::from_utf8_lossy(&answer.body.to_bytes()).contains("POP"))
    };
    let rest: Vec<u32> = (0..3).filter(|member| *member != first).collect();
    for member in &rest {
        until("a follower has the mode", || pops(group.address(*member))).await;
    }
    group.kill(first).await;
    let second = group.leader(&rest).await;
    assert!(pops(group.address(second)).await);
    group.stop_all().await;
    Ok(())
}
