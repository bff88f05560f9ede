//! A Proxy that stops while gRPC consumers are polling.

use mqcontainer_proxy::api::Code;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::cluster::{Cluster, Mode};
use crate::support::grpc::*;
use crate::support::{get, until};

/// Reads the metrics, because a response to POLLING_INFO would wait for replication too.
async fn await_held_polls(cluster: &Cluster, count: &str) {
    let http = cluster.host("a").http().parse().unwrap();
    until(&format!("the broker holds {count} polls"), || async {
        let (_, metrics) = get(http, "/metrics").await.unwrap();
        let series = metrics.lines().find(|line| line.starts_with("mqcontainer_held_pulls{"));
        series.and_then(|line| line.rsplit(' ').next()) == Some(count)
    })
    .await;
}

#[tokio::test]
async fn a_stopping_proxy_releases_a_message_whose_pop_waits_for_replication() {
    let settings = "[defaults]\nhosts = ['a', 'b']\n[proxy]\ndefaultInvisibleTimeMills = '1h'";
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(3).proxies().settings(settings).build();
    cluster.start();
    cluster.await_ready(2);
    cluster.shell().ok(&format!("topic create {TOPIC} --queues 1 --type fifo"));
    let group = format!("[[group]]\nname = '{GROUP}'\nordered = true");
    cluster.shell().run_with_input("definitions apply -", group.as_bytes()).ok();
    let proxy = |host: &str| cluster.host(host).address("proxy.grpcServerPort").parse().unwrap();
    let staying = Client::connect_to(proxy("a"), "staying").await;
    let leaving = Client::connect_to(proxy("c"), "leaving").await;
    staying.send(message_with("m", |system| system.message_group = Some("key".into()))).await;
    let held = staying.next_message(&simple_poll(HOUR)).await;
    let polls =
        [leaving.start("ReceiveMessage", &push_poll()).await, leaving.start("ReceiveMessage", &push_poll()).await];
    await_held_polls(&cluster, "2").await;

    // One poll takes the message, and its response waits for the frozen slave.
    cluster.host("b").freeze();
    let release = change_invisible_request(system_properties(&held).receipt_handle(), 0);
    let _release = staying.start("ChangeInvisibleDuration", &release).await;
    await_held_polls(&cluster, "1").await;

    // The end of the other poll shows that the Proxy is leaving the broker.
    let pid = |host: &str| Pid::from_raw(i32::try_from(cluster.host(host).pid()).unwrap()).unwrap();
    kill_process(pid("c"), Signal::TERM).unwrap();
    await_held_polls(&cluster, "0").await;
    kill_process(pid("b"), Signal::CONT).unwrap();
    for mut poll in polls {
        assert_eq!(poll.read_messages().await.0, Code::MessageNotFound);
    }
    assert_eq!(staying.next_message(&push_poll()).await.body, "m");
}
