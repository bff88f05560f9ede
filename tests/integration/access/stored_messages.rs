//! Rights are decided on the stored message, whatever a request names.
//!
//! The user "tenant" has all rights on `TOPIC`, on `GROUP`, on `NAMESAKE` and on their dead letters, and none on
//! `FOREIGN_TOPIC`. A *route* is a way to the broker: directly, or through a Proxy in the same or in another container.

use std::fs;

use bytes::Bytes;
use futures_util::future::join_all;
use mqcontainer_protocol::codes::{request::*, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};
use mqcontainer_protocol::{message_id, properties, topic_name};
use mqcontainer_proxy::api::Code;
use serde_json::json;

use super::proxy_cluster::{self, ADMIN_CREDENTIALS_CONFIG, CLOSED, Cluster, FOREIGN_TOPIC, Proxy, credentials};
use super::setup::{ACL_V2, AccessFixture, CONTAINER, User, password};
use crate::container::proxy::client::dead_letter_request;
use crate::container::proxy::{GROUP, TOPIC};
use crate::support::light_queues;
use crate::support::requests::{command, with_fields};
use crate::support::{TestClient, TestResult, create_topic_command, send_command, until};

/// The group that pops [`FOREIGN_TOPIC`].
pub const FOREIGN_GROUP: &str = "payroll";
/// A group of the tenant whose retry topic also holds the POP retries of [`FOREIGN_GROUP`].
pub const NAMESAKE: &str = "payroll_salaries";
pub const SHARED_RETRIES: &str = "%RETRY%payroll_salaries";
pub const OWN_RETRIES: &str = "%RETRY%billing";
pub const OWN_DEAD_LETTERS: &str = "%DLQ%billing";

/// A closed broker with two closed Proxies.
pub struct Tenancy {
    pub cluster: Cluster,
    pub remote: Proxy,
    pub tenant: TestClient,
}

impl Tenancy {
    pub async fn start() -> Tenancy {
        let broker_keys = format!("{CLOSED}{}messageDelayLevel = \"1s 1h\"", light_queues::CONFIG_LINES);
        let cluster = Cluster::with_users(&broker_keys, CLOSED).await;
        cluster.create_user(0, &credentials("tenant")).await;
        let topics = [TOPIC, OWN_DEAD_LETTERS, "%DLQ%payroll_salaries"].map(|topic| format!("Topic:{topic}"));
        for resource in topics.into_iter().chain([GROUP, NAMESAKE].map(|group| format!("Group:{group}"))) {
            cluster.put_policy_entry(0, "tenant", json!({ "resource": resource, "actions": ["All"] })).await;
        }
        let remote = cluster.remote_proxy(&format!("{CLOSED}{ADMIN_CREDENTIALS_CONFIG}")).await;
        Tenancy { cluster, remote, tenant: TestClient::with_credentials(Some(credentials("tenant"))) }
    }

    pub fn routes(&self) -> [&str; 3] {
        [&self.cluster.brokers[0], &self.cluster.proxy.remoting, &self.remote.remoting]
    }

    pub async fn as_admin(&self, request: Command) -> Command {
        self.cluster.admin.call_any_code(&self.cluster.brokers[0], request).await.unwrap()
    }

    pub async fn as_tenant(&self, route: &str, request: Command) -> Command {
        self.tenant.call_any_code(route, with_fields(request, &[("bname", "b0")])).await.unwrap()
    }

    /// Sends a message as the administrator, and returns the response.
    pub async fn store(&self, topic: &str, body: &str, pairs: &[(&str, &str)]) -> Command {
        let response = self.as_admin(send(topic, body, pairs)).await;
        assert_eq!(response.code, response::SUCCESS, "{response:?}");
        response
    }

    /// Waits until queue 0 of a topic has `count` messages, and returns their commit log offsets.
    pub async fn offsets_in(&self, topic: &str, count: usize) -> Vec<i64> {
        let read = || async {
            let body = self.as_admin(light_queues::pull(topic, "auditor", 0)).await.body.to_bytes();
            records(&body, BodyCrc::Check).map(|record| record.unwrap().physical_offset.0).collect::<Vec<_>>()
        };
        until(&format!("{topic} has {count} messages"), || async { read().await.len() >= count }).await;
        read().await
    }

    /// Lets [`FOREIGN_GROUP`] pop a message without an ack, and returns the commit log offset of its retry.
    pub async fn cause_foreign_pop_retry(&self) -> i64 {
        let pop = with_fields(pop(FOREIGN_TOPIC, FOREIGN_GROUP), &[("invisibleTime", "1"), ("maxMsgNums", "1")]);
        until("a message is popped", || async { self.as_admin(pop.clone()).await.code == response::SUCCESS }).await;
        self.offsets_in(SHARED_RETRIES, 1).await[0]
    }

    async fn allow(&self, resource: &str) {
        self.cluster.put_policy_entry(0, "tenant", json!({ "resource": resource, "actions": ["All"] })).await;
    }
}

pub fn send(topic: &str, body: &str, pairs: &[(&str, &str)]) -> Command {
    send_command(topic, Some(&properties::from_pairs(pairs.iter().copied())), Bytes::copy_from_slice(body.as_bytes()))
}

pub fn pop(topic: &str, group: &str) -> Command {
    let fields = [("queueId", "-1"), ("maxMsgNums", "32"), ("invisibleTime", "3600000")];
    with_fields(command(POP_MESSAGE, &fields), &[("topic", topic), ("consumerGroup", group)])
}

pub fn query(topic: &str, key: &str) -> Command {
    let fields = [("maxNum", "32"), ("beginTimestamp", "0"), ("endTimestamp", "9000000000000000")];
    with_fields(command(QUERY_MESSAGE, &fields), &[("topic", topic), ("key", key)])
}

fn view(offset: i64, topic: &str) -> Command {
    command(VIEW_MESSAGE_BY_ID, &[("offset", &offset.to_string()), ("topic", topic)])
}

/// Builds a send-back that names no topic. Level -1 requests a dead letter.
pub fn send_back(offset: i64, group: &str, level: &str) -> Command {
    command(CONSUMER_SEND_MSG_BACK, &[("offset", &offset.to_string()), ("group", group), ("delayLevel", level)])
}

/// Returns the commit log offset in the response to a send.
pub fn offset_of(sent: &Command) -> i64 {
    message_id::decode(sent.ext.get("msgId").unwrap()).unwrap().1.0
}

/// The properties of a half message with this id.
pub fn half(id: &str) -> [(&str, &str); 3] {
    [("TRAN_MSG", "true"), ("PGROUP", "examples"), ("UNIQ_KEY", id)]
}

/// Builds the commit of a half message from the response to its send. It names no topic.
pub fn commit(sent: &Command, id: &str) -> Command {
    let offset = offset_of(sent).to_string();
    let fields = [
        ("producerGroup", "examples"),
        ("tranStateTableOffset", sent.ext.get("queueOffset").unwrap()),
        ("commitLogOffset", &offset),
        ("commitOrRollback", "8"),
        ("msgId", id),
        ("transactionId", id),
    ];
    command(END_TRANSACTION, &fields)
}

fn bodies(response: &Command) -> Vec<String> {
    let body = response.body.to_bytes();
    records(&body, BodyCrc::Check).map(|record| String::from_utf8_lossy(record.unwrap().body).into_owned()).collect()
}

#[apply(simulated_test!)]
async fn ending_a_transaction_needs_pub_on_the_topic_of_its_half_message() {
    let tenancy = Tenancy::start().await;
    tenancy.allow(&format!("Topic:{FOREIGN_TOPIC}")).await;
    let broker = tenancy.routes()[0];
    let begun = tenancy.as_tenant(broker, send(FOREIGN_TOPIC, "revoked", &half("id"))).await;
    let revocation = json!({ "resource": format!("Topic:{FOREIGN_TOPIC}"), "actions": ["All"], "decision": "Deny" });
    tenancy.cluster.put_policy_entry(0, "tenant", revocation).await;
    for route in tenancy.routes() {
        for named in [&[][..], &[("topic", TOPIC)]] {
            let response = tenancy.as_tenant(route, with_fields(commit(&begun, "id"), named)).await;
            assert_ne!(response.code, response::SUCCESS, "{route} {named:?}");
        }
        let own = tenancy.store(TOPIC, "own", &half(route)).await;
        assert_eq!(tenancy.as_tenant(route, commit(&own, route)).await.code, response::SUCCESS, "{route}");
    }
    assert_eq!(tenancy.as_admin(commit(&begun, "id")).await.code, response::SUCCESS, "the transaction stays open");
}

#[apply(simulated_test!)]
async fn a_send_back_without_a_topic_needs_sub_on_the_topic_of_its_message() {
    let tenancy = Tenancy::start().await;
    let own = offset_of(&tenancy.store(TOPIC, "own", &[]).await);
    let foreign = offset_of(&tenancy.store(FOREIGN_TOPIC, "foreign", &[]).await);
    for route in tenancy.routes() {
        // The client's own claim of rights has no effect.
        let request = with_fields(send_back(foreign, GROUP, "1"), &[("recordRights", "\t+T^\t+G^\t")]);
        assert_ne!(tenancy.as_tenant(route, request).await.code, response::SUCCESS, "{route}");
        assert_eq!(tenancy.as_tenant(route, send_back(own, GROUP, "1")).await.code, response::SUCCESS, "{route}");
    }
    tenancy.offsets_in(OWN_RETRIES, 3).await;
    let retries = tenancy.as_tenant(tenancy.routes()[0], light_queues::pull(OWN_RETRIES, GROUP, 0)).await;
    assert_eq!(bodies(&retries), ["own"; 3]);
}

#[apply(simulated_test!)]
async fn a_group_cannot_read_the_retries_of_another_in_a_shared_retry_topic() {
    let tenancy = Tenancy::start().await;
    tenancy.store(FOREIGN_TOPIC, "foreign", &[("KEYS", "k")]).await;
    let retry = tenancy.cause_foreign_pop_retry().await;
    // The POP retries of older Java brokers do not name their group.
    tenancy.store(SHARED_RETRIES, "foreign", &[("KEYS", "k"), ("1ST_POP_TIME", "1")]).await;
    tenancy.store(SHARED_RETRIES, "own", &[("KEYS", "k"), ("RETRY_TOPIC", TOPIC)]).await;
    let broker = tenancy.routes()[0];
    let query_as_admin = || async { bodies(&tenancy.as_admin(query(SHARED_RETRIES, "k")).await).len() == 3 };
    until("the retries are indexed", query_as_admin).await;
    assert_eq!(bodies(&tenancy.as_tenant(broker, query(SHARED_RETRIES, "k")).await), ["own"]);
    for route in tenancy.routes() {
        for group in [GROUP, NAMESAKE] {
            let peek = Command { code: PEEK_MESSAGE, ..pop(SHARED_RETRIES, group) };
            for request in [light_queues::pull(SHARED_RETRIES, group, 0), peek] {
                assert_eq!(bodies(&tenancy.as_tenant(route, request).await), ["own"], "{route} {group}");
            }
        }
        for request in [view(retry, SHARED_RETRIES), send_back(retry, NAMESAKE, "-1")] {
            let request = with_fields(request, &[("originTopic", SHARED_RETRIES)]);
            assert_ne!(tenancy.as_tenant(route, request).await.code, response::SUCCESS, "{route}");
        }
    }
    assert_eq!(bodies(&tenancy.as_tenant(broker, pop(SHARED_RETRIES, GROUP)).await), ["own"]);
}

#[apply(simulated_test!)]
async fn a_group_cannot_add_retries_for_another_to_a_shared_retry_topic() {
    let tenancy = Tenancy::start().await;
    let claim = [("ORIGIN_GROUP", FOREIGN_GROUP), ("1ST_POP_TIME", "1")];
    let broker = tenancy.routes()[0];
    for route in tenancy.routes() {
        for pairs in [&claim[..], &[]] {
            let request = with_fields(send(SHARED_RETRIES, "injected", pairs), &[("n", "b0")]);
            assert_eq!(tenancy.as_tenant(route, request).await.code, response::SUCCESS, "{route}");
        }
    }
    // A reply is stored even though it has no recipient.
    tenancy
        .as_tenant(broker, Command { code: SEND_REPLY_MESSAGE_V2, ..send(SHARED_RETRIES, "injected", &claim) })
        .await;
    // Properties of the maximum size leave no room to mark the retry as the sender's.
    let padding = "x".repeat(properties::LENGTH_MAX - 20);
    for pairs in [[("UNIQ_KEY", "u"), ("p", &padding)], [("UNIQ_KEY", "u"), ("RETRY_TOPIC", FOREIGN_TOPIC)]] {
        let response = tenancy.as_tenant(broker, send(SHARED_RETRIES, "injected", &pairs)).await;
        assert_eq!(response.code, response::NO_PERMISSION, "{response:?}");
    }
    tenancy.store(SHARED_RETRIES, "resent", &claim).await;
    assert_eq!(tenancy.offsets_in(SHARED_RETRIES, 8).await.len(), 8);
    assert_eq!(bodies(&tenancy.as_admin(pop(FOREIGN_TOPIC, FOREIGN_GROUP)).await), ["resent"]);
}

#[apply(simulated_test!)]
async fn a_retry_of_a_forbidden_topic_is_withheld_and_not_skipped() {
    let tenancy = Tenancy::start().await;
    for topic in [TOPIC, FOREIGN_TOPIC, TOPIC] {
        tenancy.store(OWN_RETRIES, topic, &[("RETRY_TOPIC", topic)]).await;
    }
    tenancy.offsets_in(OWN_RETRIES, 3).await;
    let broker = tenancy.routes()[0];
    let pull_from = |offset| tenancy.as_tenant(broker, light_queues::pull(OWN_RETRIES, GROUP, offset));
    let first = pull_from(0).await;
    assert_eq!((bodies(&first), first.ext.get("nextBeginOffset")), (vec![TOPIC.to_owned()], Some("1")));
    assert_eq!(pull_from(1).await.code, response::NO_PERMISSION);
    assert_eq!(bodies(&tenancy.as_tenant(broker, pop(OWN_RETRIES, GROUP)).await), [TOPIC]);

    tenancy.allow(&format!("Topic:{FOREIGN_TOPIC}")).await;
    assert_eq!(bodies(&pull_from(1).await), [FOREIGN_TOPIC, TOPIC]);
    assert_eq!(bodies(&tenancy.as_tenant(broker, pop(OWN_RETRIES, GROUP)).await), [FOREIGN_TOPIC, TOPIC]);
}

#[apply(simulated_test!)]
async fn consumers_of_dead_letters_and_light_queues_need_no_right_on_the_original_topic() {
    const QUEUE: &str = "%LMQ%room";
    let tenancy = Tenancy::start().await;
    tenancy.allow(&format!("Topic:{QUEUE}")).await;
    let dead = offset_of(&tenancy.store(FOREIGN_TOPIC, "dead", &[]).await);
    assert_eq!(tenancy.as_admin(send_back(dead, GROUP, "-1")).await.code, response::SUCCESS);
    let dead_letter = tenancy.offsets_in(OWN_DEAD_LETTERS, 1).await[0];
    let listed = offset_of(&tenancy.as_admin(light_queues::send(FOREIGN_TOPIC, QUEUE, "", "listed")).await);
    let broker = tenancy.routes()[0];
    for (offset, topic) in [(dead_letter, OWN_DEAD_LETTERS), (listed, QUEUE)] {
        let request = with_fields(send_back(offset, GROUP, "1"), &[("originTopic", topic)]);
        assert_eq!(tenancy.as_tenant(broker, request).await.code, response::SUCCESS, "{topic}");
    }
    tenancy.offsets_in(OWN_RETRIES, 2).await;
    assert_eq!(bodies(&tenancy.as_tenant(broker, light_queues::pull(OWN_RETRIES, GROUP, 0)).await), ["dead", "listed"]);
}

#[apply(simulated_test!)]
async fn a_grpc_consumer_forwards_its_pop_retry_but_not_a_retry_of_the_namesake_group() {
    const POP_RETRIES: &str = "%RETRY%billing_orders";
    let tenancy = Tenancy::start().await;
    let own = offset_of(&tenancy.store(POP_RETRIES, "own", &[("ORIGIN_GROUP", GROUP)]).await);
    let foreign = offset_of(&tenancy.store(POP_RETRIES, "foreign", &[("RETRY_TOPIC", FOREIGN_TOPIC)]).await);
    // The fifth field of the handle says that the message is in the POP retry topic.
    let forward = |offset: i64| dead_letter_request(&format!("0 1 1000 0 1 b0 0 0 {offset}"));
    for proxy in [&tenancy.cluster.proxy, &tenancy.remote] {
        let client = proxy.client("tenant").await;
        assert_ne!(client.call_for_code("ForwardMessageToDeadLetterQueue", &forward(foreign)).await, Code::Ok);
        assert_eq!(client.call_for_code("ForwardMessageToDeadLetterQueue", &forward(own)).await, Code::Ok);
    }
    let dead_letters = tenancy.cluster.admin.pull_all(tenancy.routes()[0], OWN_DEAD_LETTERS, 2).await.unwrap();
    assert_eq!(dead_letters, ["own"; 2]);
}

#[apply(simulated_test!)]
async fn a_deny_entry_also_holds_for_messages_that_wait_in_system_topics() {
    let tenancy = Tenancy::start().await;
    tenancy.allow("Topic:*").await;
    let deny = json!({ "resource": format!("Topic:{FOREIGN_TOPIC}"), "actions": ["All"], "decision": "Deny" });
    tenancy.cluster.put_policy_entry(0, "tenant", deny).await;
    let broker = tenancy.routes()[0];
    for pairs in [&[("DELAY", "2")][..], &[("TIMER_DELAY_SEC", "3600")], &half("id")] {
        for (topic, expected) in [(FOREIGN_TOPIC, 0), (TOPIC, 1)] {
            let offset = offset_of(&tenancy.store(topic, topic, pairs).await);
            let record = tenancy.as_admin(view(offset, "")).await.body.to_bytes();
            for named in [TOPIC, RecordView::parse(&record, BodyCrc::Check).unwrap().topic] {
                let found = bodies(&tenancy.as_tenant(broker, view(offset, named)).await);
                assert_eq!(found.len(), expected, "{topic} {pairs:?} as {named}");
            }
        }
    }
    let pull_delayed = || with_fields(light_queues::pull(topic_name::SCHEDULE, GROUP, 0), &[("queueId", "1")]);
    assert_eq!(bodies(&tenancy.as_tenant(broker, pull_delayed()).await), [TOPIC]);
    tenancy.allow(&format!("Topic:{}", topic_name::SCHEDULE)).await;
    assert_eq!(bodies(&tenancy.as_tenant(broker, pull_delayed()).await), [FOREIGN_TOPIC, TOPIC]);
}

#[apply(simulated_test!)]
async fn an_acl_v1_account_reaches_only_the_messages_of_its_topics() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("plain_acl.yml");
    let account = format!("accessKey: customer\n  secretKey: {}\n  defaultGroupPerm: SUB", password("customer"));
    fs::write(&file, format!("accounts:\n- {account}\n  topicPerms:\n  - {TOPIC}=PUB|SUB\n"))?;
    let settings = format!("aclEnable = true\nacl.file = {file:?}\nacl.directory = {:?}", dir.path().join("acl"));
    let fixture = AccessFixture::start_in(dir, &settings, "").await?;
    let tenant = User::new("customer", &fixture.broker);
    for (topic, is_allowed) in [(FOREIGN_TOPIC, false), (TOPIC, true)] {
        let offset = offset_of(&fixture.operator.call(send(topic, "plain", &[])).await?);
        let begun = fixture.operator.call(send(topic, "half", &half(topic))).await?;
        // As in Java, the commit needs no transaction id.
        for request in [view(offset, TOPIC), send_back(offset, GROUP, "-1"), commit(&begun, "")] {
            let code = request.code;
            assert_eq!(tenant.call(request).await.is_ok(), is_allowed, "request {code} for {topic}");
        }
    }
    let admin = TestClient::new().signing_as(CONTAINER, &password(CONTAINER));
    assert_eq!(admin.pull_all(&fixture.broker, OWN_DEAD_LETTERS, 1).await?, ["plain"]);
    assert_eq!(admin.offset(&fixture.broker, GET_MAX_OFFSET, FOREIGN_TOPIC).await?, QueueOffset(1));
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn refusals_of_stored_messages_are_audited_and_look_like_missing_messages() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let tenant = fixture.add_user("tenant", &[(&*format!("Topic:{TOPIC}"), "All"), ("Group:*", "All")]).await?;
    let offset = offset_of(&fixture.operator.call(send(FOREIGN_TOPIC, "foreign", &[])).await?);
    let begun = fixture.operator.call(send(FOREIGN_TOPIC, "half", &half("id"))).await?;
    let missing = tenant.call_any_code(view(offset + 1, TOPIC)).await?;
    for request in [view(offset, TOPIC), send_back(offset, GROUP, "1"), commit(&begun, "id")] {
        let refusal = tenant.call_any_code(request).await?;
        assert_eq!((refusal.code, &refusal.ext), (missing.code, &missing.ext));
    }
    let retry = || send(OWN_RETRIES, "retry", &[("RETRY_TOPIC", FOREIGN_TOPIC)]);
    assert_eq!(tenant.call_any_code(retry()).await?.code, response::NO_PERMISSION);
    fixture.operator.call(retry()).await?;
    let pull = || tenant.call_any_code(light_queues::pull(OWN_RETRIES, GROUP, 0));
    until("the retry is withheld", || async { pull().await.unwrap().code == response::NO_PERMISSION }).await;
    assert_eq!(fixture.metric("mqcontainer_access_refused_total", &["unauthorized"]).await, 5);

    let audit = fixture.stop().await?;
    let refusals = audit.iter().filter(|line| line["verdict"] == "refused" && line["user"] == "tenant");
    assert_eq!(
        refusals.map(|line| line["request"].as_str().unwrap()).collect::<Vec<_>>(),
        ["VIEW_MESSAGE_BY_ID", "CONSUMER_SEND_MSG_BACK", "END_TRANSACTION", "SEND_MESSAGE_V2", "PULL_MESSAGE"]
    );
    Ok(())
}

#[apply(simulated_test!)]
async fn a_refusal_of_a_stored_message_behind_a_proxy_is_counted_once() {
    let tenancy = Tenancy::start().await;
    let foreign = offset_of(&tenancy.store(FOREIGN_TOPIC, "foreign", &[]).await);
    let refusals = || tenancy.cluster.metric(&["mqcontainer_access_refused_total"]);
    let request = with_fields(send_back(foreign, GROUP, "1"), &[("originTopic", TOPIC)]);
    // The Proxy of the other container counts in its own metrics.
    for route in &tenancy.routes()[1..] {
        let refusal = tenancy.as_tenant(route, request.clone()).await;
        assert_eq!((refusal.code, refusal.ext.get("recordRefused")), (response::SYSTEM_ERROR, None), "{route}");
        assert_eq!(refusals().await, 1.0, "{route}");
    }
    let client = tenancy.cluster.proxy.client("tenant").await;
    let forward = dead_letter_request(&format!("0 1 1000 0 0 b0 0 0 {foreign}"));
    assert_ne!(client.call_for_code("ForwardMessageToDeadLetterQueue", &forward).await, Code::Ok);
    assert_eq!(refusals().await, 2.0);
}

#[apply(simulated_test!)]
async fn a_waiting_poll_of_a_retry_topic_delivers_no_retry_of_a_topic_that_was_revoked() {
    let tenancy = Tenancy::start().await;
    tenancy.store(OWN_RETRIES, "first", &[("RETRY_TOPIC", TOPIC)]).await;
    tenancy.offsets_in(OWN_RETRIES, 1).await;
    let waiting = || tenancy.cluster.metric(&["mqcontainer_lane_requests", "fetch"]);
    let polls_at = |offset| {
        join_all(
            tenancy.routes().map(|route| tenancy.as_tenant(route, light_queues::long_poll(OWN_RETRIES, GROUP, offset))),
        )
    };
    let change_rights = async {
        until("the polls wait", || async { waiting().await == 3.0 }).await;
        tenancy.allow("Topic:unrelated").await;
        tenancy.store(OWN_RETRIES, "second", &[("RETRY_TOPIC", TOPIC)]).await;
    };
    let (responses, ()) = tokio::join!(polls_at(1), change_rights);
    responses.iter().for_each(|response| assert_eq!(bodies(response), ["second"]));

    until("no poll waits", || async { waiting().await == 0.0 }).await;
    let revoke = async {
        until("the polls wait", || async { waiting().await == 3.0 }).await;
        tenancy.cluster.revoke("tenant").await;
        let is_refused = || async {
            let pull = light_queues::pull(TOPIC, GROUP, 0);
            tenancy.as_tenant(tenancy.routes()[2], pull).await.code == response::NO_PERMISSION
        };
        until("the other Proxy knows of the revocation", is_refused).await;
        tenancy.store(OWN_RETRIES, "third", &[("RETRY_TOPIC", TOPIC)]).await;
    };
    let (responses, ()) = tokio::join!(polls_at(2), revoke);
    for (route, response) in tenancy.routes().iter().zip(responses) {
        assert_eq!((response.code, response.body.len()), (response::NO_PERMISSION, 0), "{route}");
    }
}

#[apply(simulated_test!)]
async fn changing_or_deleting_a_shared_retry_topic_needs_the_right_on_its_pop_group() {
    let tenancy = Tenancy::start().await;
    tenancy.store(FOREIGN_TOPIC, "foreign", &[]).await;
    tenancy.cause_foreign_pop_retry().await;
    let code_of = async |request| tenancy.as_tenant(tenancy.routes()[0], request).await.code;
    let close = |topic| with_fields(create_topic_command(topic, "NORMAL", 1), &[("perm", "0"), ("attributes", "")]);
    let list = json!({ "topicConfigList": [{ "topicName": SHARED_RETRIES, "perm": 0 }] });
    let delete = || command(DELETE_TOPIC_IN_BROKER, &[("topic", SHARED_RETRIES)]);
    let delete_list =
        proxy_cluster::command(DELETE_TOPIC_IN_BROKER_LIST, &[], &json!({ "topicList": [SHARED_RETRIES] }));
    for request in
        [delete(), delete_list, close(SHARED_RETRIES), proxy_cluster::command(UPDATE_AND_CREATE_TOPIC_LIST, &[], &list)]
    {
        let code = request.code;
        assert_eq!(code_of(request).await, response::NO_PERMISSION, "request {code}");
    }
    assert_eq!(code_of(close(OWN_RETRIES)).await, response::SUCCESS);
    // `mqadmin deleteSubGroup` sends these two requests.
    for request in [command(DELETE_SUBSCRIPTIONGROUP, &[("groupName", NAMESAKE)]), delete()] {
        assert_eq!(code_of(request).await, response::SUCCESS);
    }
    assert_eq!(bodies(&tenancy.as_admin(pop(FOREIGN_TOPIC, FOREIGN_GROUP)).await), ["foreign"]);

    tenancy.allow(&format!("Group:{FOREIGN_GROUP}")).await;
    assert_eq!(code_of(delete()).await, response::SUCCESS);
}
