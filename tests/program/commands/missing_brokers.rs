//! Tests of the commands while a broker name has no registered replica, or no write permission.

use serde_json::{Value, json};

use super::{FAILED, INCOMPLETE, UNHEALTHY, column, one_master};
use crate::support::shell::Shell;
use crate::support::{TestContainer, TestResult, broker_table, free_port, until};

/// Starts the master `b` in a container of its own, and waits until it is registered beside `a`.
async fn start_b(first: &TestContainer, shell: &Shell) -> TestResult<TestContainer> {
    let peer = first.start_peer(&broker_table("b", free_port()), |env| env).await?;
    shell.ok("status --wait 60s --brokers 2");
    Ok(peer)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_broker_is_missed_by_the_commands_that_need_it_until_it_is_forgotten() -> TestResult<()> {
    let (first, shell, _) = one_master("").await?;
    let b = start_b(&first, &shell).await?;
    for line in ["topic create both", "topic create on-a --broker a", "topic create on-b --broker b", "user create u"] {
        shell.ok(line);
    }
    shell.ok("group create g");
    shell.run("broker forget b --yes").expect(FAILED, "is still registered");
    b.stop().await;

    let status: Value = serde_json::from_str(&shell.run("status --json").expect(UNHEALTHY, ""))?;
    assert_eq!(column(&status["missing_brokers"], "name"), json!(["b"]));
    assert!(status["problems"][0].as_str().unwrap().contains("mqcontainer broker forget b"), "{status}");
    for line in [
        "user update u --enabled false",
        "user list",
        "topic purge both --yes",
        "read both",
        "read on-b",
        "send on-b x",
        "topic list",
        "topic create new",
        "topic create new --broker b",
        "group list",
        "group show g",
        "dlq list",
        "broker list",
        "broker show b",
        "mqadmin getBrokerConfig -c DefaultCluster",
    ] {
        shell.run(line).expect(INCOMPLETE, "b is missing");
    }
    shell.run("definitions export").expect(FAILED, "nothing was exported: b is missing");
    for line in ["read on-a", "topic purge on-a --yes", "send both x", "user list --broker a"] {
        shell.ok(line);
    }
    shell.run("read unknown").expect(FAILED, "does not exist");

    shell.run("broker forget typo --yes").expect(FAILED, "typo is not registered");
    shell.run("broker forget b --dry-run").expect(0, "Nothing was changed");
    shell.run("status").expect(UNHEALTHY, "");
    assert_eq!(shell.ok("broker forget b --yes"), "The NameServers have forgotten b.\n");
    shell.ok("status");
    shell.ok("read both");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_not_missing_after_its_return_its_removal_or_a_drain() -> TestResult<()> {
    let (first, shell, _) = one_master("").await?;
    start_b(&first, &shell).await?.stop().await;
    shell.run("status").expect(UNHEALTHY, "");

    let b = start_b(&first, &shell).await?;
    shell.ok(&format!("broker remove b --container {} --yes", b.admin));
    shell.ok("status");
    b.stop().await;

    start_b(&first, &shell).await?.stop().await;
    shell.ok("broker forget b --all --yes");
    shell.ok("status");

    let b = start_b(&first, &shell).await?;
    shell.ok("broker drain b --yes");
    b.stop().await;
    shell.ok("status");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_with_its_own_name_server_does_not_miss_a_broker_that_left_its_configuration() -> TestResult<()> {
    let a = broker_table("a", free_port());
    let running = TestContainer::start(&(a.clone() + &broker_table("b", free_port()))).await?;
    Shell::new(&running.namesrv).ok("status --wait 60s --brokers 2");
    let running = TestContainer::start_in(running.stop().await, &a, |env| env).await?;
    Shell::new(&running.namesrv).ok("status --wait 60s --brokers 1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_write_permission_is_not_shown_as_writable() -> TestResult<()> {
    let (running, shell, address) = one_master("").await?;
    shell.ok("topic create t");
    let until_shown = async |is_writable: bool| {
        let suffix = if is_writable { " 1" } else { " 0" };
        until("the metric shows the permission", || async {
            let (_, metrics) = running.http_get("/metrics").await.unwrap();
            metrics.lines().any(|line| line.starts_with("mqcontainer_broker_writable{") && line.ends_with(suffix))
        })
        .await;
        for (path, pointer) in
            [("brokers", "/items/0/metrics/writable"), ("cluster/topic?name=t", "/brokers/0/writable")]
        {
            until(path, || async {
                let (_, body) = running.http_get(&format!("/api/v1/{path}")).await.unwrap();
                serde_json::from_str::<Value>(&body).unwrap().pointer(pointer) == Some(&json!(is_writable))
            })
            .await;
        }
        shell.json_when("topic show t", |topic| topic["brokers"][0]["is_writable"] == is_writable);
        assert_eq!(shell.ok("topic show t").contains("read-write"), is_writable);
        // No other broker could take the messages.
        let status = shell.run("status").expect(if is_writable { 0 } else { UNHEALTHY }, "");
        assert_eq!(status.contains("a has no write permission"), !is_writable);
        assert_eq!(status.starts_with("Clients cannot send."), !is_writable);
    };
    shell.ok(&format!("mqadmin updateBrokerConfig -b {address} -k brokerPermission -v 4"));
    until_shown(false).await;
    shell.ok("broker resume a");
    until_shown(true).await;
    shell.ok("broker drain a --yes");
    // The broker learns of the drain when it registers, which a new topic makes it do at once.
    shell.ok("topic create u");
    until_shown(false).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_ordered_topic_needs_a_confirmation_to_grow_while_its_broker_is_missing() -> TestResult<()> {
    let (first, shell, _) = one_master("").await?;
    let b = start_b(&first, &shell).await?;
    for line in ["topic create normal", "topic create both --type fifo", "topic create on-b --type fifo --broker b"] {
        shell.ok(line);
    }
    b.stop().await;
    shell.ok("topic update normal --queues 9 --broker a");
    shell.ok("topic create new --type fifo --broker a");
    shell.run("topic update both --queues 9 --broker a").expect(FAILED, "could not be counted (b is missing");
    shell.run("topic create on-b --type fifo --broker a").expect(FAILED, "could not be counted (b is missing");
    Ok(())
}
