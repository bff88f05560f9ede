//! Changes that are judged against the replicas in other containers.

use std::path::Path;

use super::{FAILED, Site, address};
use crate::program::commands::dledger_tables;
use crate::support::{TestClient, TestResult, broker_table, free_port, java_conf, until};

/// Writes the file of a master, and returns the command that adds it.
fn add_master(site: &Site, name: &str) -> TestResult<String> {
    let conf = site.running.file("added.conf");
    std::fs::write(&conf, java_conf(name, free_port(), &site.running.file("added")))?;
    Ok(format!("broker add {} --container {}", conf.display(), site.running.admin))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_harms_a_replica_in_another_container_is_refused_or_named() -> TestResult<()> {
    let port = free_port();
    let raised = broker_table("a", port) + "brokerRole = 'SYNC_MASTER'\n";
    let master = format!("{raised}inSyncReplicas = 1\n");
    let first = Site::start(&master).await?;
    first.reload(&raised, "").expect(FAILED, "than the master will wait for");

    let slave_on = |port| broker_table("a", port) + "brokerId = 1\nbrokerRole = 'SLAVE'\n";
    let slave = slave_on(free_port());
    let second = Site::start_with(&format!("namesrvAddr = '{}'", first.running.namesrv), &slave).await?;
    first.await_healthy(2);
    second.running.container.ready().await?;
    first.reload(&raised, "").ok();
    first.reload("", "").expect(FAILED, "sends fail without this master");
    second.reload("", "").expect(FAILED, "sends fail without this one");
    let remove = format!("broker remove a --id 1 --container {}", second.running.admin);
    first.shell.run(&remove).expect(FAILED, "sends fail without this one");

    second.reload(&slave_on(port), "--yes").expect(FAILED, "from the routes");
    second.reload(&format!("{slave}brokerIP1 = '127.0.0.2'\n"), "").expect(FAILED, "to which connections fail");
    first.shell.run(&(add_master(&second, "a")? + " --yes")).expect(FAILED, "is already registered");

    // The NameServer stops too.
    first.running.stop().await;
    second.reload(&(slave + &broker_table("b", free_port())), "").expect(FAILED, "no NameServer responds");
    let add = add_master(&second, "b")?;
    second.shell.run(&add).expect(FAILED, "no NameServer responds");
    second.shell.ok(&format!("{add} --yes"));
    second.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_listed_before_it_runs_costs_no_majority() -> TestResult<()> {
    let ports = [free_port(), free_port()];
    let members = |count: usize| dledger_tables("d", &ports[..count], Path::new("DIR"));
    let site = Site::start(&members(1)[0]).await?;
    site.await_healthy(1);
    let has_line =
        |line: &str| std::fs::read_to_string(site.running.file("d-0/raftState")).unwrap().lines().any(|it| it == line);
    site.reload(&members(2)[0], "").ok();
    until("n1 is a learner", || async { has_line("learners=n1") }).await;
    TestClient::new().send(&address(ports[0]), "t", "before").await?;

    site.reload(&members(2).concat(), "").ok();
    until("n1 is a voter", || async { has_line("voters=n0;n1") }).await;
    site.await_healthy(2);
    site.reload(&(members(1).remove(0) + &members(2)[1]), "--yes").ok();
    until("status reports that n1 still runs", || async {
        site.shell.run("status").stdout.contains("is not a member of its DLedger group")
    })
    .await;
    site.reload(&members(2).concat(), "--yes").ok();
    until("n1 has returned", || async { has_line("voters=n0;n1") }).await;
    site.await_healthy(2);
    site.reload(&members(1)[0], "--yes").ok();
    assert!(has_line("voters=n0"), "a member that the majority needs must leave before it stops");
    TestClient::new().send(&address(ports[0]), "t", "after").await?;
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_the_file_turns_into_a_learner_hands_over() -> TestResult<()> {
    let ports = [free_port(), free_port()];
    let members = dledger_tables("d", &ports, Path::new("DIR"));
    let file = |line: &str| Vec::from_iter(members.iter().map(|table| format!("{table}\n{line}\n"))).concat();
    let site = Site::start(&file("")).await?;
    let status = site.await_healthy(2);
    let leader = status["brokers"][0]["replica"].as_str().unwrap();
    site.reload(&file(&format!("raft.learners = '{leader}'")), "--yes").ok();
    let line = format!("learners={leader}");
    until("the former leader is a learner", || async {
        std::fs::read_to_string(site.running.file("d-0/raftState")).unwrap().lines().any(|it| it == line)
    })
    .await;
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_members_that_start_too_early_form_no_second_group() -> TestResult<()> {
    let ports = [free_port(), free_port(), free_port()];
    let members = |count: usize| dledger_tables("d", &ports[..count], Path::new("DIR"));
    let old = Site::start(&members(1)[0]).await?;
    old.await_healthy(1);
    TestClient::new().send(&address(ports[0]), "t", "before").await?;

    let tables = members(3)[1..].concat() + &broker_table("neighbor", free_port());
    let new = Site::start_with(&format!("namesrvAddr = '{}'", old.running.namesrv), &tables).await?;
    until("both members report why they elect no leader", || async {
        new.running.http_get("/brokers").await.unwrap().1.matches("because d has a master at").count() >= 2
    })
    .await;

    old.reload(&members(3)[0], "").ok();
    old.await_healthy(4);
    assert!(old.shell.ok("read t").contains("before"));
    new.running.stop().await;
    old.running.stop().await;
    Ok(())
}
