//! Commands that move message groups and lite topics to other queues.

use mqcontainer::admin::AdminClient;

use super::*;
use crate::support::{DEADLINE, until};

const FAILED: i32 = 2;
const INCOMPLETE: i32 = 4;
const TIMED_OUT: i32 = 5;
const ANNOUNCEMENT: &str = "the message groups of orders move to other queues";

async fn check_growth_asks_until_all_is_consumed(kind: Kind) {
    let fixture = Fixture::start(kind, 2).await;
    let shell = &fixture.shell;
    let file = format!("topic = [{{ name = 'orders', queues = 6, type = '{}' }}]", fixture.message_type());
    let growth = ["topic update orders --queues 5", "topic create orders --broker y", "definitions copy --to y"];
    let assert_all_ask = |risk: &str| {
        for line in growth {
            shell.run(line).expect(FAILED, risk);
        }
        shell.run_with_input("definitions apply -", file.as_bytes()).expect(FAILED, risk);
    };
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
    shell.await_messages(TOPIC, KEYS);
    assert_all_ask("overtake 16 unconsumed");
    for change in ["--queues 4", "--queues 5 --write-queues 4", "--permission read", "--permission read-write"] {
        let exited = shell.run(&format!("topic update orders {change}"));
        assert_eq!((exited.code, &*exited.stderr), (0, ""), "{change} moves no key");
    }

    fixture.subscribe(KEYS - 1).await;
    fixture.consume(KEYS - 1).await;
    assert_all_ask("overtake 1 unconsumed");
    fixture.subscribe(KEYS).await;
    let in_flight = fixture.client.next_message(&simple_poll(HOUR)).await;
    shell.run(growth[0]).expect(FAILED, "overtake 1 unconsumed");

    assert_eq!(fixture.client.ack(&in_flight).await, Code::Ok);
    shell.run(growth[0]).expect(0, ANNOUNCEMENT);
    shell.run("definitions copy --to y").expect(0, ANNOUNCEMENT);
    shell.run_with_input("definitions apply -", file.as_bytes()).expect(0, ANNOUNCEMENT);
    shell.run("broker drain x").expect(0, ANNOUNCEMENT);
    shell.run("broker resume x").expect(0, ANNOUNCEMENT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fifo_topic_grows_unasked_only_when_it_is_consumed() {
    check_growth_asks_until_all_is_consumed(Kind::Fifo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lite_topic_grows_unasked_only_when_it_is_consumed() {
    check_growth_asks_until_all_is_consumed(Kind::Lite).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_or_opening_an_empty_broker_asks_for_the_messages_on_the_others() {
    let fixture = Fixture::start(Kind::Fifo, 2).await;
    let shell = &fixture.shell;
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
    shell.await_messages(TOPIC, KEYS);
    for line in [
        &fixture.creation(),
        "broker drain y",
        "broker resume y",
        &format!("broker remove y --container {}", fixture.cluster.host("a").container()),
    ] {
        shell.run("topic update orders --queues 8").expect(FAILED, "overtake 16 unconsumed");
        shell.run(line).expect(FAILED, "overtake 16 unconsumed");
        shell.run(&format!("{line} --yes")).expect(0, ANNOUNCEMENT);
    }
    shell.ok(&format!("mqadmin updateTopic -b {} -t orders -r 8 -w 8", fixture.cluster.host("a").broker("x")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_normal_topic_asks_only_for_an_ordered_group() {
    let fixture = Fixture::start(Kind::Fifo, 2).await;
    let shell = &fixture.shell;
    shell.ok("topic update orders --type normal");
    shell.ok("send orders m --count 3");
    shell.await_messages(TOPIC, 3);
    shell.ok("topic update orders --queues 5");
    fixture.consume(1).await;
    shell.run("topic update orders --queues 6").expect(FAILED, "overtake 2 unconsumed");
    shell.ok(&format!("group update {GROUP} --ordered false"));
    shell.ok("topic update orders --queues 6");
}

/// Returns a fixture with a message for each key, once the Proxy has stored that both brokers have keys.
async fn with_keys_on_both_brokers(kind: Kind) -> Fixture {
    let fixture = Fixture::start(kind, 2).await;
    fixture.shell.ok(&fixture.creation());
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
    let admin = AdminClient::new(&fixture.cluster.namesrvs()).with_timeout(DEADLINE);
    until("the layout is stored", || async { admin.kv_config("PROXY_QUEUE_LAYOUT", TOPIC).await.unwrap().is_some() })
        .await;
    fixture
}

async fn check_a_finished_drain_releases_the_keys(kind: Kind) {
    let fixture = with_keys_on_both_brokers(kind).await;
    fixture.shell.run("broker drain x --yes --wait 1ms").expect(TIMED_OUT, "waiting for");
    let with_lag = fixture.shell.run("broker drain x --wait 60s --quiet-period 1ms --ignore lag,untracked");
    with_lag.expect(INCOMPLETE, "new messages can overtake");
    // This call refreshes the Proxy's route.
    assert_eq!(fixture.client.call_for_code("QueryRoute", &route_request(TOPIC)).await, Code::Ok);
    let accepted = fixture.send_to_all_keys().await;
    assert!(accepted < KEYS, "the keys must stay while the broker has their messages");
    fixture.subscribe(KEYS).await;
    fixture.consume(KEYS + accepted).await;
    fixture.shell.ok("broker drain x --wait 60s --quiet-period 1ms --ignore untracked");
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_groups_move_when_a_drain_has_finished() {
    check_a_finished_drain_releases_the_keys(Kind::Fifo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lite_topics_move_when_a_drain_has_finished() {
    check_a_finished_drain_releases_the_keys(Kind::Lite).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn message_groups_move_when_their_broker_is_forgotten() {
    let fixture = with_keys_on_both_brokers(Kind::Fifo).await;
    let shell = &fixture.shell;
    shell.ok(&format!("broker remove y --yes --container {}", fixture.cluster.host("a").container()));
    shell.run("broker forget y").expect(FAILED, "move the message groups of orders");
    shell.ok("broker forget y --yes");
    assert_eq!(fixture.send_to_all_keys().await, KEYS);
}
