//! Responses of the HTTP endpoints `/livez`, `/readyz`, `/servingz`, `/brokers` and `/metrics`.

use std::collections::BTreeSet;

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

#[apply(simulated_test!)]
async fn endpoints_report_a_healthy_container() -> TestResult<()> {
    let running = TestContainer::start(&(broker_table("a", free_port()) + &broker_table("b", free_port()))).await?;
    assert_eq!(running.http_get("/livez").await?, (200, "alive\n".to_owned()));
    for path in ["/servingz", "/servingz?replicas=ready"] {
        assert_eq!(running.http_get(path).await?, (200, "serving\n".to_owned()));
    }
    let (status, ready) = running.http_get("/readyz").await?;
    let namesrv = &running.namesrv;
    let expected = format!(
        "DefaultCluster_a_0 serving\nDefaultCluster_b_0 serving\nNameServer {namesrv} reachable, 2 brokers registered\n"
    );
    assert_eq!((status, ready), (200, expected));
    let (status, brokers) = running.http_get("/brokers").await?;
    let brokers: serde_json::Value = serde_json::from_str(&brokers)?;
    let states: Vec<_> = brokers["brokers"]
        .as_array()
        .ok_or("/brokers has no list of brokers")?
        .iter()
        .map(|broker| broker["state"].as_str())
        .collect();
    assert_eq!((status, states), (200, vec![Some("serving"), Some("serving")]));
    assert_eq!(running.http_get("/nothing").await?.0, 404);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn metrics_of_brokers_of_one_process_do_not_collide() -> TestResult<()> {
    let (a, b) = (free_port(), free_port());
    let running = TestContainer::start(&(broker_table("a", a) + &broker_table("b", b))).await?;
    let peer = TestClient::new();
    for (port, messages) in [(a, 3), (b, 5)] {
        for _ in 0..messages {
            peer.send(&format!("127.0.0.1:{port}"), "T", "m").await?;
        }
    }
    let (_, metrics) = running.http_get("/metrics").await?;
    let messages_in_lines: Vec<&str> = metrics
        .lines()
        .filter(|line| line.starts_with("rocketmq_messages_in_total{") && line.contains("topic=\"T\""))
        .collect();
    let series_with_labels = |name| {
        format!(
            "rocketmq_messages_in_total{{cluster=\"DefaultCluster\",node_type=\"broker\",node_id=\"{name}\",broker_id=\"0\",broker_role=\"ASYNC_MASTER\",topic=\"T\",message_type=\"normal\",is_system=\"false\"}}"
        )
    };
    assert_eq!(messages_in_lines, [format!("{} 3", series_with_labels("a")), format!("{} 5", series_with_labels("b"))]);

    let samples: Vec<&str> = metrics.lines().filter(|line| !line.starts_with('#')).collect();
    let series: BTreeSet<&str> =
        samples.iter().filter_map(|line| line.rsplit_once(' ')).map(|(series, _)| series).collect();
    assert_eq!(series.len(), samples.len(), "no series may appear twice");
    let latency = samples.iter().find(|line| {
        line.starts_with("rocketmq_rpc_latency_milliseconds_count")
            && line.contains("node_id=\"b\"")
            && line.contains("SEND_MESSAGE_V2")
    });
    assert!(latency.is_some_and(|line| line.ends_with(" 5")), "{latency:?}");
    running.stop().await;
    Ok(())
}
