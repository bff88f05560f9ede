//! Tests of what the commands, the metrics and the JSON API say about the resources that brokers share.

use serde_json::{Value, json};

use super::{column, dledger_tables, start};
use crate::support::process::{Process, isolated};
use crate::support::shell::{Background, Shell};
use crate::support::{TestContainer, TestResult, broker_table, configuration, free_port, get, slave_table, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_mqcontainer");

/// Returns the value of the first series with this name whose line contains `label`.
fn series(metrics: &str, name: &str, label: &str) -> f64 {
    let line = metrics.lines().find(|line| line.split(['{', ' ']).next() == Some(name) && line.contains(label));
    line.unwrap_or_else(|| panic!("no {name} with {label}")).rsplit_once(' ').unwrap().1.parse().unwrap()
}

/// The container and its client share one core, so its threads often lose the core within a poll.
#[tokio::test(flavor = "multi_thread")]
async fn the_cpu_time_of_the_brokers_and_the_rest_adds_up_to_the_process() -> TestResult<()> {
    let (dir, namesrv) = (tempfile::tempdir()?, free_port());
    let file = dir.path().join("container.toml");
    let tables = broker_table("busy", free_port()) + &broker_table("idle", free_port());
    std::fs::write(&file, configuration(dir.path(), free_port(), namesrv, &tables))?;
    let core = rustix::thread::sched_getcpu().to_string();
    let on_one_core = |arguments: &str| {
        let mut command = isolated("taskset");
        command.args(["-c", &core, PROGRAM]).args(arguments.split(' ')).current_dir(dir.path());
        command
    };
    let (process, banner) = Process::start_until_banner(&mut on_one_core("run -c container.toml"))?;
    assert!(banner.contains(", 4 I/O threads, "), "{banner}");
    let http = banner.split("http://").nth(1).and_then(|url| url.split('/').next()).ok_or("no address")?.parse()?;
    let cpu_times = async || {
        let (_, metrics) = get(http, "/metrics").await.unwrap();
        [
            series(&metrics, "process_cpu_seconds_total", ""),
            series(&metrics, "mqcontainer_broker_cpu_seconds_total", "\"busy\""),
            series(&metrics, "mqcontainer_broker_cpu_seconds_total", "\"idle\""),
            series(&metrics, "mqcontainer_other_cpu_seconds_total", ""),
        ]
    };
    Shell::new(&format!("127.0.0.1:{namesrv}")).ok("status --wait 60s --brokers 2");
    let before = cpu_times().await;
    let load =
        Background::start(&mut on_one_core(&format!("bench send -n 127.0.0.1:{namesrv} --broker busy --duration 1h")));
    until("the busy broker has used a second", || async { cpu_times().await[1] > before[1] + 1.0 }).await;
    let after = cpu_times().await;
    drop(load);
    let [total, busy, idle, other] = std::array::from_fn(|index| after[index] - before[index]);
    assert!((0.9..1.1).contains(&((busy + idle + other) / total)) && busy > 5.0 * idle, "{before:?} {after:?}");
    process.kill()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_view_shows_the_sizes_and_the_users_of_the_shared_resources() -> TestResult<()> {
    let (dir, port) = (tempfile::tempdir()?, free_port());
    let members = dledger_tables("d", &[free_port()], dir.path()).concat();
    let (running, shell) = start(&(broker_table("a", port) + "flushDiskType = \"SYNC_FLUSH\"\n" + &members), 2).await?;
    shell.ok("topic create t --broker a");
    let arguments = format!("bench send -n {} --topic t --rate 100 --duration 1h", running.namesrv);
    let load = Background::start(isolated(PROGRAM).args(arguments.split(' ')));
    let has_synced =
        |broker: &Value| broker["name"] == "a" && broker["sync_ms"].is_f64() && broker["io_wait_ms"].is_f64();
    let view = shell
        .json_when("top sharing", |view| view["containers"][0]["brokers"].as_array().unwrap().iter().any(has_synced));
    drop(load);
    assert_eq!(column(&view["containers"], "io_threads"), json!([4]));

    let table = shell.ok("top sharing");
    for user in [running.admin.as_str(), "(size)", &format!("a :{port}"), "d n0", "(no broker)"] {
        assert!(table.lines().any(|line| line.trim_start().starts_with(user)), "{user}\n{table}");
    }
    assert!(table.lines().all(|line| line.len() <= 80), "{table}");
    let (_, metrics) = running.http_get("/metrics").await?;
    assert!(series(&metrics, "mqcontainer_broker_io_pool_jobs_total", "node_id=\"a\"") > 0.0);
    assert!(series(&metrics, "mqcontainer_broker_io_pool_busy_seconds_total", "node_id=\"a\"") > 0.0);
    assert!(series(&metrics, "mqcontainer_worker_threads", "") >= 1.0);
    assert!(series(&metrics, "mqcontainer_resource_exhausted", "request_memory") < 1.0);
    until("the page has the member's name", || async {
        let (_, body) = running.http_get("/api/v1/cluster/sharing").await.unwrap();
        body.contains(r#""name":"d","member":"n0""#)
    })
    .await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_broker_stays_in_the_row_of_its_container() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", free_port()) + &slave_table("a", 1, free_port(), dir.path());
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let neighbor = running.start_peer(&broker_table("b", free_port()), |env| env).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s --brokers 3");
    shell.ok(&format!("broker remove a --id 0 --container {} --yes", running.admin));
    let status: Value = serde_json::from_str(&shell.run("status --json").stdout)?;
    let containers = status["containers"].as_array().ok_or("no containers")?;
    assert_eq!(column(&status["containers"], "state"), json!(["up", "up"]), "{status}");
    for container in containers {
        assert_eq!(container["down"], usize::from(container["address"] == running.admin.as_str()), "{status}");
    }
    neighbor.stop().await;
    Ok(())
}
