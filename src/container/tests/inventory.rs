//! The limit on the inventory that the status page collects.

use std::sync::Arc;

use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_protocol::body::topic::TopicConfig;

use super::escape::Fixture;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inventory_stops_at_its_limit_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(dir.path(), "", &[("m", "")], &[]).await;
    let admin = AdminClient::over(fixture.shared.client.clone(), Vec::new(), Arc::clone(&fixture.shared.env.clock));
    let broker = Broker::from_address(&format!("127.0.0.1:{}", fixture.brokers[1].ports.main));
    for number in 0..60 {
        let topic = TopicConfig { topic_name: format!("t{number}"), ..TopicConfig::default() };
        admin.put_topic_config(&broker, &topic, "").await.unwrap();
    }
    let whole = admin.inventory(&[&broker], usize::MAX).await.into_complete().unwrap();
    let limited = admin.inventory(&[&broker], 100).await;
    assert!((100..whole.items).contains(&limited.value.items), "{} of {}", limited.value.items, whole.items);
    assert!(limited.errors[0].to_string().contains("the limit of 100"));
    fixture.stop().await;
}
