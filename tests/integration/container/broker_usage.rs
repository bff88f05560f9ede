//! What the status page, `top` and the metrics show about each broker's use of the container.

use std::process::Command;

use serde_json::Value;

use crate::container::status_api::api;
use crate::support::shell::{Background, Shell};
use crate::support::{TestContainer, TestResult, broker_table, free_port, until};

fn names(page: &Value) -> Vec<&str> {
    page["items"].as_array().into_iter().flatten().filter_map(|broker| broker["name"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_are_listed_by_problems_then_load_then_name() -> TestResult<()> {
    const RANKED: [&str; 4] = ["b30", "b20", "b2", "b10"];
    // The last broker lacks a slave.
    let tables = ["b2", "b10", "b20", "b30"].map(|name| broker_table(name, free_port())).concat()
        + "brokerRole = \"ASYNC_MASTER\"\ntotalReplicas = 2\n";
    let running = TestContainer::start(&tables).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("topic create t --broker b20");
    let arguments = format!("bench send --namesrv {} --topic t --rate 100 --duration 1h", running.namesrv);
    let load = Background::start(Command::new(env!("CARGO_BIN_EXE_mqcontainer")).args(arguments.split(' ')));

    for path in ["brokers", "cluster/brokers"] {
        until(&format!("{path} is ranked, and shows the CPU usage of the busy broker"), || async {
            let Ok((_, body)) = running.http_get(&format!("/api/v1/{path}")).await else { return false };
            let page: Value = serde_json::from_str(&body).unwrap();
            let busy = &page["items"][1];
            names(&page) == RANKED && busy["cpu_cores"].as_f64() > Some(0.0) && busy["request_bytes"].is_u64()
        })
        .await;
        assert_eq!(names(&api(&running, &format!("{path}?sort=name")).await?), ["b2", "b10", "b20", "b30"]);
    }
    until("top is ranked", || async {
        let table = shell.ok("top");
        assert!(table.contains("CPU") && table.contains("MEMORY"), "{table}");
        table.lines().skip(1).filter_map(|line| line.split_whitespace().next()).eq(RANKED)
    })
    .await;
    let (_, metrics) = running.http_get("/metrics").await?;
    let cpu_series = metrics.lines().filter(|line| line.starts_with("mqcontainer_broker_cpu_seconds_total{"));
    assert_eq!(cpu_series.filter(|line| !line.ends_with(" 0")).count(), RANKED.len());
    drop(load);
    running.stop().await;
    Ok(())
}
