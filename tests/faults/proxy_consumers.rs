//! Remoting push consumers that lose their Proxy. Like stock clients, they send no heartbeat when they reconnect.

use bytes::Bytes;
use mqcontainer::Credentials;
use mqcontainer_protocol::codes::{request, response, version};
use mqcontainer_protocol::command::{Command, FLAG_RESPONSE};
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};
use serde_json::{Value, json};

use crate::support::cluster::{Cluster, Mode};
use crate::support::remoting::Peer;
use crate::support::requests::{command, command_with_body, with_fields};
use crate::support::{TestClient, pull_command, send_command, until};

const GROUP: &str = "readers";
const SUB_VERSION: i64 = 7;

struct Consumer {
    peer: Peer,
    /// The response to GET_CONSUMER_RUNNING_INFO.
    report: Value,
    credentials: Option<Credentials>,
    group: String,
}

impl Consumer {
    async fn connect(cluster: &Cluster, host: &str, report: Value) -> Consumer {
        let address = cluster.host(host).address("proxy.remotingListenPort");
        Consumer {
            peer: Peer::connect(address.parse().unwrap()).await,
            report,
            credentials: None,
            group: GROUP.to_owned(),
        }
    }

    async fn call(&mut self, mut request: Command) -> Command {
        request.ext.set_text("consumerGroup", &self.group);
        self.credentials.iter().for_each(|credentials| credentials.sign(&mut request));
        self.peer.send(&request).await;
        self.next_response().await
    }

    async fn next_response(&mut self) -> Command {
        loop {
            let frame = self.peer.receive().await.expect("the Proxy has closed the connection");
            if frame.is_response() {
                return frame;
            }
            if frame.code == request::GET_CONSUMER_RUNNING_INFO {
                let report = command_with_body(response::SUCCESS, &[], &self.report);
                self.peer.send(&Command { flag: FLAG_RESPONSE, opaque: frame.opaque, ..report }).await;
            }
        }
    }

    async fn bodies(&mut self) -> Vec<String> {
        let response = self.call(pull(0)).await;
        assert_eq!(response.code, response::SUCCESS, "{response:?}");
        let body = response.body.to_bytes();
        records(&body, BodyCrc::Check).map(|it| String::from_utf8_lossy(it.unwrap().body).into_owned()).collect()
    }

    async fn members(&mut self) -> Value {
        let response = self.call(command(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", GROUP)])).await;
        serde_json::from_slice(&response.body.to_bytes())
            .map_or(json!([]), |list: Value| list["consumerIdList"].clone())
    }

    async fn gets_lock(&mut self, client_id: &str) -> bool {
        let queue = json!({ "brokerName": "a", "topic": "orders", "queueId": 0 });
        let body = json!({ "consumerGroup": GROUP, "clientId": client_id, "mqSet": [queue] });
        let response = self.call(command_with_body(request::LOCK_BATCH_MQ, &[], &body)).await;
        serde_json::from_slice::<Value>(&response.body.to_bytes()).unwrap()["lockOKMQSet"] == json!([queue])
    }
}

/// Builds a long poll without a subscription.
fn pull(from: i64) -> Command {
    let fields = [("consumerGroup", GROUP), ("bname", "a"), ("sysFlag", "2"), ("suspendTimeoutMillis", "100000")];
    let mut pull = with_fields(pull_command("orders", QueueOffset(from)), &fields);
    pull.ext.remove("subscription");
    pull.ext.set("subVersion", SUB_VERSION);
    pull
}

fn anonymous_report(kind: &str, filter: &str) -> Value {
    let subscription =
        json!({ "topic": "orders", "expressionType": kind, "subString": filter, "subVersion": SUB_VERSION });
    json!({ "subscriptionSet": [subscription] })
}

/// Returns the report of a Java 5 client with the id `host@one`.
fn full_report(filter: &str) -> Value {
    let mut report = anonymous_report("TAG", filter);
    report["properties"] = json!({
        "clientIP": "host",
        "instanceName": "one",
        "PROP_CONSUME_TYPE": "CONSUME_PASSIVELY",
        "messageModel": "CLUSTERING",
        "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
    });
    report
}

/// Starts Proxies on the hosts `a` and `b`, and a broker on `a`. It has two messages, whose bodies are their tags.
async fn start() -> Cluster {
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(2).proxies().build();
    cluster.edit(
        "[defaults]\nhosts = ['a']\nbrokerRole = 'ASYNC_MASTER'\ninSyncReplicas = 1\nenablePropertyFilter = true",
    );
    cluster.start();
    cluster.await_ready(1);
    cluster.shell().ok("topic create orders");
    let (client, broker) = (TestClient::new(), cluster.host("a").broker("a"));
    for tag in ["red", "blue"] {
        let send = send_command("orders", Some(&format!("TAGS\u{1}{tag}\u{2}")), Bytes::from(tag));
        client.call(&broker, send).await.unwrap();
    }
    client.pull_all(&broker, "orders", 2).await.unwrap();
    for host in &cluster.hosts {
        until("the topic has a route", || async { client.route(&host.namesrv(), "orders").await.is_ok() }).await;
    }
    cluster
}

#[tokio::test]
async fn a_consumer_keeps_its_filter_membership_and_lock_through_another_proxy() {
    let mut cluster = start().await;
    let mut before = Consumer::connect(&cluster, "b", full_report("blue")).await;
    assert_eq!(before.bodies().await, ["blue"]);
    assert!(before.gets_lock("host@one").await);

    // The broker does not notice the loss of a hung Proxy, and has the consumer on two connections.
    cluster.host("b").freeze();
    let mut after = Consumer::connect(&cluster, "a", full_report("blue")).await;
    assert_eq!(after.bodies().await, ["blue"]);
    assert_eq!(after.members().await, json!(["host@one"]));

    cluster.host_mut("b").kill();
    assert!(!after.gets_lock("host@two").await);
    assert!(after.gets_lock("host@one").await);
    assert_eq!(after.members().await, json!(["host@one"]));
}

#[tokio::test]
async fn a_pull_never_gets_a_filter_that_could_skip_its_messages() {
    let cluster = start().await;
    for (kind, filter, expected) in [("TAG", "red", "red"), ("SQL92", "TAGS = 'blue'", "blue")] {
        let mut consumer = Consumer::connect(&cluster, "b", anonymous_report(kind, filter)).await;
        consumer.group = expected.to_owned();
        assert_eq!(consumer.bodies().await, [expected]);
        assert_eq!(consumer.members().await, json!([]));
    }
    let mut outdated = anonymous_report("TAG", "red");
    outdated["subscriptionSet"][0]["subVersion"] = json!(SUB_VERSION - 1);
    for unusable in [outdated, json!({}), json!("text")] {
        let mut consumer = Consumer::connect(&cluster, "b", unusable).await;
        assert_eq!(consumer.bodies().await, ["red", "blue"]);
        let by_sql = with_fields(pull(0), &[("expressionType", "SQL92")]);
        assert_eq!(consumer.call(by_sql).await.code, response::SUBSCRIPTION_NOT_EXIST);
    }
}

#[tokio::test]
async fn a_consumer_that_reports_no_filter_is_refused_while_its_group_disagrees() {
    let cluster = start().await;
    let mut members = Vec::new();
    for filter in ["red || blue", "red"] {
        let mut member = Consumer::connect(&cluster, "b", anonymous_report("TAG", filter)).await;
        assert_eq!(member.bodies().await[0], "red");
        members.push(member);
    }
    let mut silent = Consumer::connect(&cluster, "a", json!({})).await;
    assert_eq!(silent.call(pull(0)).await.code, response::SUBSCRIPTION_NOT_LATEST);
}

#[tokio::test]
async fn a_report_registers_only_what_its_user_may_subscribe_to() {
    let mut cluster = start().await;
    let closed = "authenticationEnabled = true\nauthorizationEnabled = true";
    let admin = r#"initAuthenticationUser = '{"username":"admin","password":"secret-of-admin"}'"#;
    cluster.host_mut("a").stop();
    cluster.host("a").file.edit(&format!("[proxy]\n{closed}\n[defaults]\n{closed}\n{admin}"));
    cluster.host_mut("a").start();
    cluster.host("a").await_ready();
    let (admin, broker) = (TestClient::new().signing_as("admin", "secret-of-admin"), cluster.host("a").broker("a"));
    let user = json!({ "username": "reader", "password": "secret-of-reader", "userType": "Normal" });
    admin.call(&broker, command_with_body(request::AUTH_CREATE_USER, &[("username", "reader")], &user)).await.unwrap();
    let entries =
        ["Topic:orders", "Group:readers"].map(|it| json!({ "resource": it, "actions": ["Sub"], "decision": "Allow" }));
    let acl = json!({ "subject": "User:reader", "policies": [{ "entries": entries }] });
    admin
        .call(&broker, command_with_body(request::AUTH_CREATE_ACL, &[("subject", "User:reader")], &acl))
        .await
        .unwrap();

    let mut excessive = full_report("red");
    excessive["subscriptionSet"].as_array_mut().unwrap().push(json!({ "topic": "salaries", "subString": "*" }));
    for (report, members) in [(excessive, json!([])), (full_report("red"), json!(["host@one"]))] {
        let mut consumer = Consumer::connect(&cluster, "a", report).await;
        assert_eq!(consumer.call(pull(0)).await.code, response::NO_PERMISSION);
        consumer.credentials = Some(Credentials::new("reader", "secret-of-reader"));
        assert_eq!(consumer.bodies().await, ["red"]);
        assert_eq!(consumer.members().await, members);
    }
}

#[tokio::test]
async fn a_stopping_proxy_sends_a_consumer_away_once_if_it_understands_that() {
    let mut cluster = start().await;
    let mut consumers = Vec::new();
    for (version, expected) in [
        (version::V5_5_0, [response::GO_AWAY, response::PULL_NOT_FOUND, response::PULL_NOT_FOUND]),
        (version::V5_0_0, [response::SERVICE_NOT_AVAILABLE; 3]),
    ] {
        let mut consumer = Consumer::connect(&cluster, "b", full_report("*")).await;
        for opaque in 1..=3 {
            consumer.peer.send(&Command { version, opaque, ..pull(2) }).await;
        }
        // This response shows that the Proxy has received the polls above.
        assert_eq!(consumer.call(Command { version, ..pull(0) }).await.code, response::SUCCESS);
        consumers.push((consumer, expected));
    }
    cluster.host_mut("b").stop();
    for (mut consumer, mut expected) in consumers {
        let mut codes = Vec::new();
        for _ in expected {
            codes.push(consumer.next_response().await.code);
        }
        codes.sort_unstable();
        expected.sort_unstable();
        assert_eq!(codes, expected);
    }
}
