//! Members of one group that have different filters.

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::java_hash::string_hash;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_proxy::api::{Code, Duration, FilterType, ReceiveMessageRequest};
use serde_json::json;

use super::*;
use crate::support::requests::{command, command_with_body, with_fields};
use crate::support::{grpc, pull_command};

#[derive(Clone, Copy)]
struct Filter {
    kind: &'static str,
    expression: &'static str,
}

const OLD_TAGS: Filter = Filter { kind: "TAG", expression: "paid" };
const NEW_TAGS: Filter = Filter { kind: "TAG", expression: "paid || refunded" };
const OLD_SQL: Filter = Filter { kind: "SQL92", expression: "TAGS = 'paid'" };
const NEW_SQL: Filter = Filter { kind: "SQL92", expression: "TAGS IN ('paid', 'refunded')" };
const ALL_TAGS: [&str; 3] = ["refunded", "other", "paid"];

/// A push consumer with a connection of its own.
struct Instance {
    client: TestClient,
    server: String,
    id: &'static str,
}

impl Instance {
    fn new(server: &str, id: &'static str) -> Instance {
        Instance { client: TestClient::new(), server: server.to_owned(), id }
    }

    async fn call(&self, command: Command) -> Command {
        let command = with_fields(command, &[("consumerGroup", GROUP), ("bname", "a")]);
        self.client.call_any_code(&self.server, command).await.unwrap()
    }

    async fn subscribe(&self, topic: &str, Filter { kind, expression }: Filter, version: i64) {
        let codes = Vec::from_iter(expression.split(" || ").map(string_hash));
        let subscription = json!({
            "topic": topic, "expressionType": kind, "subString": expression, "codeSet": codes, "subVersion": version,
        });
        let retries = json!({ "topic": format!("%RETRY%{GROUP}"), "subString": "*" });
        let group = json!({ "groupName": GROUP, "subscriptionDataSet": [subscription, retries] });
        let heartbeat = json!({ "clientID": self.id, "consumerDataSet": [group] });
        assert_eq!(self.call(command_with_body(request::HEART_BEAT, &[], &heartbeat)).await.code, response::SUCCESS);
    }

    /// Pulls from offset 0, and returns the bodies or else the response code.
    async fn pull(&self, kind: &str, version: i64) -> Result<String, i32> {
        let fields = [("sysFlag", "0"), ("expressionType", kind), ("subVersion", &version.to_string())];
        let response = self.call(with_fields(pull_command(TOPIC, QueueOffset(0)), &fields)).await;
        let body = response.body.to_bytes();
        let bodies = records(&body, BodyCrc::Check).map(|record| String::from_utf8_lossy(record.unwrap().body));
        if response.code == response::SUCCESS { Ok(Vec::from_iter(bodies).join(" ")) } else { Err(response.code) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_member_pulls_with_its_own_filter_directly_and_through_a_proxy() {
    let cluster = start(Mode::MasterSlave, 1);
    let host = cluster.host("a");
    send(&host.broker("a"), &ALL_TAGS).await;
    for server in [host.address("proxy.remotingListenPort"), host.broker("a")] {
        for (old_filter, new_filter) in [(OLD_TAGS, NEW_TAGS), (OLD_SQL, NEW_SQL), (OLD_SQL, NEW_TAGS)] {
            // Two members can have the same version, and Go's versions are nanoseconds.
            for old_version in [1_800_000_000_000_000_000, 5, 4] {
                let [old, new] = ["old", "new"].map(|id| Instance::new(&server, id));
                new.subscribe(TOPIC, new_filter, 5).await;
                old.subscribe(TOPIC, old_filter, old_version).await;
                assert_eq!(old.pull(old_filter.kind, old_version).await.unwrap(), "paid");
                assert_eq!(new.pull(new_filter.kind, 5).await.unwrap(), "refunded paid");
                assert_eq!(new.pull("TAG", 0).await.unwrap(), "refunded paid", "a pull as Go sends it");
                old.subscribe("invoices", old_filter, old_version).await;
                assert_eq!(new.pull(new_filter.kind, 5).await.unwrap(), "refunded paid");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_without_a_heartbeat_is_filtered_only_by_an_unambiguous_version() {
    let cluster = start(Mode::MasterSlave, 1);
    let broker = cluster.host("a").broker("a");
    send(&broker, &ALL_TAGS).await;
    let [old, new, reconnected] = ["old", "new", "new"].map(|id| Instance::new(&broker, id));
    let refused = Err(response::SUBSCRIPTION_NOT_LATEST);
    new.subscribe(TOPIC, NEW_TAGS, 5).await;
    assert_eq!(reconnected.pull("TAG", 7).await, Ok(ALL_TAGS.join(" ")), "while all agree, the client filters");
    for (old_filter, new_filter) in [(OLD_TAGS, NEW_TAGS), (OLD_SQL, NEW_SQL)] {
        let kind = new_filter.kind;
        new.subscribe(TOPIC, new_filter, 5).await;
        old.subscribe(TOPIC, old_filter, 9).await;
        assert_eq!(reconnected.pull(kind, 5).await.unwrap(), "refunded paid");
        assert_eq!(reconnected.pull(kind, 7).await, refused);
        assert_eq!(reconnected.pull("TAG", 0).await, refused, "a pull as Go sends it");
        assert_eq!(new.pull(kind, 9).await, refused, "a pull with the version of another member");
        old.subscribe(TOPIC, old_filter, 5).await;
        assert_eq!(reconnected.pull(kind, 5).await, refused);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn relayed_pulls_keep_their_members_filters() {
    let cluster = start(Mode::Dledger, 3);
    let master = cluster.master();
    let broker = cluster.hosts[master].broker("a");
    let [old, new] = ["old", "new"].map(|id| Instance::new(&broker, id));
    new.subscribe(TOPIC, NEW_SQL, 5).await;
    old.subscribe(TOPIC, OLD_SQL, 9).await;
    cluster.shell().ok(&format!("broker elect a --id {} --yes", (master + 1) % 3));
    cluster.await_health(3);
    send(&cluster.hosts[cluster.master()].broker("a"), &["paid", "other", "refunded"]).await;
    assert_eq!(old.pull("SQL92", 9).await.unwrap(), "paid");
    assert_eq!(new.pull("SQL92", 5).await.unwrap(), "paid refunded");
}

#[tokio::test(flavor = "multi_thread")]
async fn held_polls_skip_nothing_after_their_consumer_has_changed_its_filter() {
    let cluster = start(Mode::MasterSlave, 1);
    let broker = cluster.host("a").broker("a");
    let consumer = Instance::new(&broker, "c");
    consumer.subscribe(TOPIC, OLD_TAGS, 1).await;
    let pull =
        with_fields(pull_command(TOPIC, QueueOffset(0)), &[("sysFlag", "2"), ("suspendTimeoutMillis", "120000")]);
    let queue = [("topic", TOPIC), ("queueId", "0")];
    let limits = [("maxMsgNums", "32"), ("invisibleTime", "60000"), ("pollTime", "120000"), ("exp", "paid")];
    let pop = with_fields(command(request::POP_MESSAGE, &queue), &limits);
    let change_filter = async {
        until("the polls are held", || async {
            consumer.call(command(request::POLLING_INFO, &queue)).await.ext.get("pollingNum") == Some("1")
        })
        .await;
        consumer.subscribe(TOPIC, NEW_TAGS, 2).await;
        send(&broker, &ALL_TAGS).await;
    };
    let (pulled, popped, ()) = tokio::join!(consumer.call(pull), consumer.call(pop), change_filter);
    assert_eq!((pulled.ext.get("nextBeginOffset"), popped.code), (Some("0"), response::POLLING_TIMEOUT));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_grpc_consumer_skips_nothing_after_a_crash_of_the_master() {
    let mut cluster = start(Mode::Dledger, 3);
    let master = cluster.master();
    let proxy_of = |host: usize| cluster.hosts[host].address("proxy.grpcServerPort").parse().unwrap();
    let (lost_proxy, other_proxy) = (proxy_of(master), proxy_of((master + 1) % 3));
    let [old_poll, new_poll] = [OLD_TAGS, NEW_TAGS].map(|filter| ReceiveMessageRequest {
        long_polling_timeout: Some(Duration::from_millis(100)),
        ..grpc::filtered_poll(FilterType::Tag, filter.expression)
    });
    let old = grpc::Client::connect_to(other_proxy, "old").await;
    let new = grpc::Client::connect_to(lost_proxy, "new").await;
    let finds_nothing = async |client: &grpc::Client, poll| client.receive(poll).await.0 == Code::MessageNotFound;
    until("the new consumer is served", || finds_nothing(&new, &new_poll)).await;
    until("the old consumer is served", || finds_nothing(&old, &old_poll)).await;
    send(&cluster.hosts[master].broker("a"), &["paid", "refunded"]).await;
    assert_eq!(old.next_message(&old_poll).await.body, "paid");

    cluster.hosts[master].kill();
    until("the next master serves the old consumer", || finds_nothing(&old, &old_poll)).await;
    let new = grpc::Client::connect_to(other_proxy, "new").await;
    assert_eq!(new.next_message(&new_poll).await.body, "refunded");
}
