//! Rollouts of a consumer group that change its filter or its kind of client.

mod filters;
mod retries;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::properties;

use crate::support::cluster::{Cluster, Mode};
use crate::support::grpc::{GROUP, TOPIC};
use crate::support::{TestClient, send_command, until};

/// Starts the broker `a` and Proxies, with the group `billing` and the topic `orders` of one queue.
fn start(mode: Mode, hosts: usize) -> Cluster {
    let cluster =
        Cluster::builder(mode).hosts(hosts).proxies().settings("defaults.enablePropertyFilter = true").start();
    cluster.shell().ok("topic create orders --queues 1");
    cluster.shell().ok("group create billing");
    cluster
}

/// Sends one message for each tag, which is also its body, and waits until they are readable.
async fn send(broker: &str, tags: &[&'static str]) {
    let client = TestClient::new();
    let end = async || client.offset(broker, request::GET_MAX_OFFSET, TOPIC).await.unwrap().0;
    let expected = end().await + tags.len() as i64;
    for tag in tags {
        let properties = properties::from_pairs([("TAGS", *tag)]);
        client.call(broker, send_command(TOPIC, Some(&properties), (*tag).into())).await.unwrap();
    }
    until("the messages are readable", || async { end().await == expected }).await;
}
