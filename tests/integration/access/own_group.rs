//! `group show` with only the rights of a consumer.

use mqcontainer_protocol::codes::{own, request};
use serde_json::{Value, json};

use super::setup::{ACL_V2, AccessFixture, CONTAINER, request_with_body, request_with_fields};
use crate::support::{TestResult, create_topic_command, until};

#[apply(simulated_test!)]
async fn a_user_sees_its_own_group_without_the_topics_that_it_may_not_read() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.shell(CONTAINER, "status --wait 60s --brokers 1").ok();
    fixture.shell(CONTAINER, "group create g --max-retries 3").ok();
    fixture.shell(CONTAINER, "group create other").ok();
    for topic in ["orders", "salaries", "%RETRY%g", "%RETRY%g_orders", "%RETRY%g_salaries"] {
        fixture.operator.call(create_topic_command(topic, "NORMAL", 1)).await?;
        let fields = [("consumerGroup", "g"), ("topic", topic), ("queueId", "0"), ("commitOffset", "0")];
        fixture.operator.call(request_with_fields(request::UPDATE_CONSUMER_OFFSET, &fields)).await?;
    }
    for topic in ["orders", "orders", "salaries"] {
        assert_eq!(fixture.operator.send(topic).await, 0);
    }
    let subscriptions = ["orders", "salaries"].map(|topic| json!({"topic": topic, "subString": "*"}));
    let consumer = json!({"groupName": "g", "messageModel": "CLUSTERING", "subscriptionDataSet": subscriptions});
    let heartbeat = json!({"clientID": "worker", "consumerDataSet": [consumer]});
    fixture.operator.call(request_with_body(request::HEART_BEAT, &[], &heartbeat)).await?;
    let user = fixture.add_user("app", &[("Topic:orders", "Sub"), ("Group:g*", "Sub")]).await?;
    fixture.add_user("viewer", &[("Topic:*", "Get"), ("Group:g", "Get")]).await?;
    let show = |user| serde_json::from_str::<Value>(&fixture.shell(user, "group show g --json").ok()).unwrap();
    until("all messages are readable", || async { show("viewer")["lag"] == 3 }).await;

    let shown = show("app");
    let topics: Vec<_> = shown["queues"].as_array().unwrap().iter().map(|queue| &queue["topic"]).collect();
    assert_eq!(topics, ["%RETRY%g", "%RETRY%g_orders", "orders"]);
    assert_eq!([&shown["lag"], &shown["max_retries"]], [2, 3]);
    assert!(shown["lag_millis"].is_number());
    assert_eq!(shown["subscriptions"], json!({"orders": "*"}));
    assert_eq!(shown["consumers"][0]["client_id"], "worker");
    fixture.shell("app", "group show g").expect(0, "limited to the topics");
    let response = user.call(request_with_fields(own::GET_GROUP_PROGRESS, &[("group", "g")])).await?;
    assert!(!String::from_utf8_lossy(&response.body.to_bytes()).contains("salaries"), "the broker must filter");

    let [existing, missing] = ["other", "absent"].map(|name| fixture.shell("app", &format!("group show {name}")));
    assert_eq!(existing.stderr.replace("other", "absent"), missing.stderr);
    existing.expect(2, "no permission to access Group:other");
    fixture.shell("app", "group show g2").expect(2, "does not exist");
    fixture.stop().await.map(drop)
}
