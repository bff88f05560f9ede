//! Changed users and policies take effect on waiting polls, registrations and pushes (requests from the broker to a
//! client).
//!
//! `fixture` is a container with one broker, and `fixture.operator` is a client with all rights. The metric
//! `mqcontainer_lane_requests` with the label "fetch" counts the pulls and pops in progress.

use std::sync::{Arc, Mutex};

use mqcontainer::Credentials;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::{Connection, Request, Service};
use serde_json::json;
use tokio::task::JoinHandle;

use super::setup::{ACL_V2, AccessFixture, User, password, request_with_body, request_with_fields};
use crate::support::{TestResult, create_topic_command, pull_command, send_command, until};

const CONSUMER_RIGHTS: &[(&str, &str)] = &[("Topic:T", "Sub"), ("Topic:Lite", "Sub"), ("Group:*", "Sub")];

/// The kinds of long poll.
const POLL_CODES: [i32; 5] = [
    request::PULL_MESSAGE,
    request::LITE_PULL_MESSAGE,
    request::POP_MESSAGE,
    request::NOTIFICATION,
    request::POP_LITE_MESSAGE,
];

/// A waiting poll. Its result is the response code, or `None` if the connection was closed.
pub(super) type Poll = JoinHandle<Option<i32>>;

/// Starts a poll for the first message of `T`, or of a lite topic, and waits until the broker has admitted it.
pub(super) async fn start_long_poll(fixture: &AccessFixture, user: User, code: i32, group: &str) -> TestResult<Poll> {
    let topic = if code == request::POP_LITE_MESSAGE { "Lite" } else { "T" };
    let mut command = Command { code, ..pull_command(topic, QueueOffset(0)) };
    // System flag 6 lets a pull wait (2) and carry its own subscription (4).
    let fields = [("sysFlag", "6"), ("suspendTimeoutMillis", "600000"), ("pollTime", "600000"), ("maxMsgNum", "1")];
    let names = [("invisibleTime", "60000"), ("consumerGroup", group), ("clientId", group)];
    fields.iter().chain(&names).for_each(|(name, value)| command.ext.set_text(name, value));
    let attributes = if code == request::POP_LITE_MESSAGE { json!({"+lite.bind.topic": topic}) } else { json!({}) };
    let config = json!({"groupName": group, "attributes": attributes});
    fixture.operator.call(request_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &config)).await?;
    if code == request::POP_LITE_MESSAGE {
        let subscription = json!({"clientId": group, "group": group, "topic": topic, "liteTopicSet": ["one"]});
        user.call(request_with_body(request::LITE_SUBSCRIPTION_CTL, &[], &json!({"subscriptionSet": [subscription]})))
            .await?;
    }
    let waiting = fixture.metric("mqcontainer_lane_requests", &["fetch"]).await;
    let poll = tokio::spawn(async move { user.call_any_code(command).await.ok().map(|response| response.code) });
    fixture.until_metric_is("mqcontainer_lane_requests", &["fetch"], waiting + 1).await;
    Ok(poll)
}

fn update_user(name: &str, field: &str, value: &str) -> Command {
    request_with_body(request::AUTH_UPDATE_USER, &[("username", name)], &json!({"username": name, field: value}))
}

#[apply(simulated_test!)]
async fn a_revoked_right_ends_every_kind_of_poll_and_spares_other_users() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.operator.call(create_topic_command("T", "NORMAL", 1)).await?;
    fixture.operator.call(create_topic_command("Lite", "LITE", 1)).await?;
    let mut polls = Vec::new();
    for name in ["revoked", "spared"] {
        fixture.add_user(name, CONSUMER_RIGHTS).await?;
        for code in POLL_CODES {
            polls.push(
                start_long_poll(&fixture, User::new(name, &fixture.broker), code, &format!("{name}{code}")).await?,
            );
        }
    }
    fixture.set_rights("spared", &[("Topic:Other", "Pub")]).await?;
    fixture.set_rights("revoked", &[("Topic:T", "Get"), ("Topic:Lite", "Get")]).await?;
    fixture.operator.call(send_command("T", None, "news".into())).await?;
    fixture.operator.call(send_command("Lite", Some("__LITE_TOPIC\u{1}one"), "news".into())).await?;
    for (position, poll) in polls.into_iter().enumerate() {
        let result = poll.await?.filter(|code| *code != response::NO_PERMISSION);
        assert_eq!(result, (position >= POLL_CODES.len()).then_some(response::SUCCESS), "poll {position}");
    }
    assert_eq!(fixture.metric("mqcontainer_access_disconnected_total", &["revoked"]).await, POLL_CODES.len() as u64);
    let audit = fixture.stop().await?;
    let line = audit.iter().find(|line| line["verdict"] == "disconnected").ok_or("no record")?;
    assert_eq!((&line["user"], &line["reason"]), (&json!("revoked"), &json!("Sub was revoked")));
    Ok(())
}

#[apply(simulated_test!)]
async fn changing_a_user_ends_its_polls_and_registrations_without_further_traffic() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.operator.call(create_topic_command("T", "NORMAL", 1)).await?;
    let changes = [
        ("deleted", request_with_fields(request::AUTH_DELETE_USER, &[("username", "deleted")])),
        ("disabled", update_user("disabled", "userStatus", "disable")),
        ("rotated", update_user("rotated", "password", "another password")),
        ("demoted", update_user("demoted", "userType", "Normal")),
    ];
    for (name, change) in changes {
        let registered = fixture.add_user(name, if name == "demoted" { &[] } else { CONSUMER_RIGHTS }).await?;
        if name == "demoted" {
            fixture.operator.call(update_user(name, "userType", "Super")).await?;
        }
        registered.call(producer_heartbeat(name)).await?;
        let (connection, poll) = (
            registered.connection().await,
            start_long_poll(&fixture, User::new(name, &fixture.broker), POLL_CODES[0], name).await?,
        );
        fixture.operator.call(change).await?;
        assert_eq!(poll.await?, None, "{name}");
        until("the producer is disconnected", || async { connection.is_closed() }).await;
        fixture.until_metric_is("mqcontainer_lane_requests", &["fetch"], 0).await;
    }
    fixture.stop().await.map(drop)
}

fn producer_heartbeat(client: &str) -> Command {
    request_with_body(
        request::HEART_BEAT,
        &[],
        &json!({"clientID": client, "producerDataSet": [{"groupName": "examples"}]}),
    )
}

/// Records the codes of the requests that a broker sends to a client.
#[derive(Default)]
struct Pushes(Mutex<Vec<i32>>);

impl Service for Pushes {
    fn request(&self, request: Request) {
        self.0.lock().unwrap().push(request.command.code);
        request.reply.respond(Command::default());
    }

    fn closed(&self, _: &Connection) {}
}

impl Pushes {
    fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }
}

async fn register_producer(fixture: &AccessFixture, name: &str) -> TestResult<(User, Arc<Pushes>)> {
    let pushes = Arc::new(Pushes::default());
    let user = User::with(Some(Credentials::new(name, password(name))), &fixture.broker, Some(pushes.clone()));
    user.call(producer_heartbeat(name)).await?;
    Ok((user, pushes))
}

#[apply(simulated_test!)]
async fn transaction_checks_go_only_to_users_who_may_publish_the_message() -> TestResult<()> {
    let checks = "transactionTimeOut = 0\ntransactionCheckInterval = 50\ntransactionCheckMax = 100000";
    let fixture = AccessFixture::start(&format!("{ACL_V2}{checks}"), "").await?;
    let mut producers = Vec::new();
    for (name, topic) in [("revoked", "Topic:T"), ("spared", "Topic:T"), ("intruder", "Topic:Other")] {
        fixture.add_user(name, &[(topic, "Pub")]).await?;
        producers.push(register_producer(&fixture, name).await?);
    }
    let [(revoked, revoked_checks), (_, spared_checks), (_, intruder_checks)] = &producers[..] else { unreachable!() };
    revoked.call(send_command("T", Some("TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}open"), "half".into())).await?;
    until("the sender gets a check", || async { revoked_checks.count() > 0 }).await;

    fixture.set_rights("revoked", &[("Topic:T", "Get")]).await?;
    // Wait for the checks that the broker sent before the revocation: the response to this heartbeat arrives after them
    // on the same connection.
    revoked.call(producer_heartbeat("revoked")).await?;
    let (revoked_before, spared_before) = (revoked_checks.count(), spared_checks.count());
    until("further checks are sent", || async { spared_checks.count() >= spared_before + 3 }).await;
    assert_eq!([revoked_checks.count(), intruder_checks.count()], [revoked_before, 0]);
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn producers_without_the_right_do_not_use_up_transaction_checks() -> TestResult<()> {
    let checks = "transactionTimeOut = 0\ntransactionCheckInterval = 50\ntransactionCheckMax = 3";
    let fixture = AccessFixture::start(&format!("{ACL_V2}{checks}"), "").await?;
    fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    fixture.add_user("bob", &[("Topic:Other", "Pub")]).await?;
    let (ann, checks) = register_producer(&fixture, "ann").await?;
    let _others = [register_producer(&fixture, "bob").await?, register_producer(&fixture, "bob").await?];
    ann.call(send_command("T", Some("TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}open"), "half".into())).await?;
    until("the sender gets every check", || async { checks.count() >= 3 }).await;
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_requester_gets_no_reply_after_losing_its_right() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    let (ann, replies) = register_producer(&fixture, "ann").await?;
    let properties = "REPLY_TO_CLIENT\u{1}ann\u{2}CORRELATION_ID\u{1}1";
    ann.call(send_command("T", Some(properties), "question".into())).await?;
    let reply = send_command("DefaultCluster_REPLY_TOPIC", Some(properties), "reply".into());
    let reply = Command { code: request::SEND_REPLY_MESSAGE_V2, ..reply };
    fixture.operator.call(reply.clone()).await?;
    assert_eq!(replies.count(), 1);

    fixture.set_rights("ann", &[("Topic:T", "Get")]).await?;
    assert_ne!(fixture.operator.call_any_code(reply).await?.code, response::SUCCESS);
    assert_eq!(replies.count(), 1);
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_user_gets_no_replies_by_registering_the_client_id_of_another() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    fixture.add_user("bob", &[("Topic:Other", "Pub")]).await?;
    let (_ann, to_ann) = register_producer(&fixture, "ann").await?;
    let (bob, to_bob) = register_producer(&fixture, "bob").await?;
    let properties = "REPLY_TO_CLIENT\u{1}ann\u{2}CORRELATION_ID\u{1}1";
    let reply = send_command("DefaultCluster_REPLY_TOPIC", Some(properties), "reply".into());
    let reply = Command { code: request::SEND_REPLY_MESSAGE_V2, ..reply };

    bob.call(producer_heartbeat("ann")).await?;
    let remark = fixture.operator.call_any_code(reply.clone()).await?.remark.unwrap_or_default();
    assert!(remark.contains("several users"), "{remark}");
    assert_eq!([to_ann.count(), to_bob.count()], [0, 0]);

    bob.call(producer_heartbeat("bob")).await?;
    fixture.operator.call(reply).await?;
    assert_eq!([to_ann.count(), to_bob.count()], [1, 0]);
    fixture.stop().await.map(drop)
}
