//! Reloads of brokers that have replicas, in each HA mode.

use std::path::Path;

use mqcontainer::admin::AdminClient;
use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::container::GetReloadRequest;
use serde_json::{Value, json};

use super::safety::start_request;
use super::{FAILED, Probe, Site, column};
use crate::program::commands::dledger_tables;
use crate::support::requests::command;
use crate::support::{TestClient, TestResult, broker_table, free_port, until};

/// Restarts all replicas of one name without a confirmation, and asserts that their message survives.
async fn assert_rolls(site: &Site, tables: &str, ports: &[u16]) -> TestResult<()> {
    site.await_healthy(ports.len());
    site.shell.ok("send t kept");
    let done: Value = serde_json::from_str(&site.reload(&format!("enableLmq = true\n{tables}"), "--json").ok())?;
    let actions = [vec!["restart"; ports.len()], vec!["update"]].concat();
    assert_eq!(column(&done["steps"], "action"), json!(actions), "the last step adopts [defaults]");
    for port in ports {
        assert_eq!(Probe::open(*port).await?.setting("enableLmq").await?, "true");
    }
    site.await_healthy(ports.len());
    site.shell.await_messages("t", 1);
    Ok(())
}

fn assert_nothing_is_missing(site: &Site, brokers: usize) {
    site.shell.json_when("status", |status| {
        let is_quiet = ["missing_brokers", "warnings"].iter().all(|list| status[list] == json!([]));
        is_quiet && status["brokers"].as_array().unwrap().len() == brokers
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_restarts_freely_and_its_master_only_after_a_confirmation() -> TestResult<()> {
    let port = free_port();
    let master = broker_table("a", port);
    let slave = broker_table("a", free_port()) + "brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = \"DIR/s\"\n";
    let site = Site::start(&master).await?;
    let mut probe = Probe::open(port).await?;
    site.reload(&format!("{master}{slave}"), "").ok();
    site.await_healthy(2);
    site.reload(&format!("{master}{slave}enableLmq = true\n"), "").ok();
    site.reload(&format!("enableLmq = true\n{master}{slave}"), "").expect(FAILED, "no other replica can take over");
    site.reload(&master, "--yes").ok();
    assert_nothing_is_missing(&site, 1);
    assert_eq!(probe.setting("enableLmq").await?, "false");
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dledger_members_restart_in_turn_and_join_and_leave_without_a_restart() -> TestResult<()> {
    let ports = [(); 4].map(|()| free_port());
    let members = |count: usize| dledger_tables("d", &ports[..count], Path::new("DIR")).concat();
    let site = Site::start(&format!("preferredLeaderId = \"n0\"\n{}", members(3))).await?;
    let file = |count| format!("preferredLeaderId = \"n0\"\n{}", members(count));
    let await_preferred_leader = async || {
        until("n0 leads", || async { site.running.container.brokers()[0].role_now() == "leader" }).await;
        site.running.container.ready().await.unwrap();
    };
    await_preferred_leader().await;
    assert_rolls(&site, &file(3), &ports[..3]).await?;
    await_preferred_leader().await;

    let mut probe = Probe::open(ports[1]).await?;
    let [three, four] = [3, 4].map(|count| format!("enableLmq = true\n{}", file(count)));
    site.reload(&four, "").ok();
    site.await_healthy(4);
    let has_voters = |voters: &str| {
        std::fs::read_to_string(site.running.file("d-0/raftState")).unwrap().contains(&format!("\nvoters={voters}\n"))
    };
    until("n3 is promoted", || async { has_voters("n0;n1;n2;n3") }).await;
    assert!(site.reload(&four, "").ok().starts_with("The container matches"));
    site.reload(&three, "").expect(FAILED, "n3 leaves the group");
    site.reload(&three, "--yes").ok();
    site.await_healthy(3);
    assert!(has_voters("n0;n1;n2"), "the group is called healthy while the stopped n3 has a vote");
    assert_nothing_is_missing(&site, 3);
    assert!(!probe.setting("dLegerPeers").await?.contains("n3"));
    until("the NameServer has forgotten n3", || async {
        assert_eq!(AdminClient::new(&site.running.namesrv).forget_retired_replicas().await, []);
        let query = command(request::GET_BROKER_CLUSTER_INFO, &[("includeMissing", "true")]);
        let answer = TestClient::new().call(&site.running.namesrv, query).await.unwrap();
        !String::from_utf8_lossy(&answer.body.to_bytes()).contains(&format!(":{}\"", ports[3]))
    })
    .await;

    let two_of_three = dledger_tables("d", &ports[..3], Path::new("DIR"))[..2].concat();
    let file = format!("enableLmq = true\npreferredLeaderId = \"n0\"\n{two_of_three}");
    site.reload(&file, "--yes").expect(4, "the DLedger group still expects n2");
    site.reload(&(file + "enableMultiDispatch = true\n"), "").expect(FAILED, "so sends fail until");
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controller_mode_replicas_hand_over_and_are_forgotten_when_removed() -> TestResult<()> {
    let controller = free_port();
    let ports = [free_port(), free_port()];
    let replica = |name: &str, id: usize, port: u16| {
        format!(
            "{}brokerId = {id}\nstorePathRootDir = \"DIR/{name}-{id}\"\nenableControllerMode = true\n\
             controllerAddr = \"127.0.0.1:{controller}\"\nallAckInSyncStateSet = true\n",
            broker_table(name, port)
        )
    };
    let table = format!(
        "[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{controller}\"\ncontrollerStorePath = \"DIR/c\"\n\
         configBlackList = \"notifyBrokerRoleChanged\"\n"
    );
    let replicas = [0, 1].map(|id| replica("g", id, ports[id]));
    let site = Site::start(&(replicas.concat() + &table)).await?;
    site.running.container.ready().await?;
    assert_rolls(&site, &(replicas.concat() + &table), &ports).await?;

    let file = |brokers: &str| format!("enableLmq = true\n{brokers}{table}notifyBrokerRoleChanged = false\n");
    let slave = site.running.container.brokers().iter().position(|broker| broker.id_for_clients().0 != 0).unwrap();
    site.reload(&file(&replicas[slave]), "--yes").ok();
    assert_nothing_is_missing(&site, 1);
    site.shell.await_messages("t", 1);
    assert!(site.reload(&file(&replicas[slave]), "").ok().starts_with("The container matches"));

    // A whole name can leave and return with its stores.
    let other = replica("h", 0, free_port());
    site.reload(&file(&other), "--yes").ok();
    assert_nothing_is_missing(&site, 1);
    site.reload(&file(&(other.clone() + &replicas[slave])), "").ok();
    site.await_healthy(2);
    site.reload(&file(&(other + &replicas.concat())), "").ok();
    site.await_healthy(3);
    site.shell.await_messages("t", 1);
    site.running.stop().await;
    Ok(())
}

/// Starts a confirmed reload of `tables`, and returns when the note of its last step contains `text`.
async fn start_until_note(site: &Site, tables: &str, text: &str) -> TestResult<()> {
    site.write(tables);
    let client = TestClient::new();
    let started = client.call(&site.running.admin, start_request(site, true).await?).await?;
    let started: Value = serde_json::from_slice(&started.body.to_bytes())?;
    let mut query = Command { code: own::GET_RELOAD, ..Command::default() };
    GetReloadRequest { number: started["number"].as_i64().unwrap() }.encode(&mut query.ext);
    until(text, || async {
        let progress = client.call(&site.running.admin, query.clone()).await.unwrap();
        let progress: Value = serde_json::from_slice(&progress.body.to_bytes()).unwrap();
        progress["steps"].as_array().unwrap().last().unwrap()["note"].as_str().is_some_and(|note| note.contains(text))
    })
    .await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_stays_as_it_is_while_its_only_replica_is_not_ready() -> TestResult<()> {
    let [controller, unused, port, other_port] = [(); 4].map(|()| free_port());
    let replica = |id: u32, port: u16, controller: u16, lines: &str| {
        format!(
            "{}brokerId = {id}\nstorePathRootDir = \"DIR/g-{id}\"\nenableControllerMode = true\n\
             controllerAddr = \"127.0.0.1:{controller}\"\n{lines}",
            broker_table("g", port)
        )
    };
    let table = format!(
        "[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{controller}\"\ncontrollerStorePath = \"DIR/c\"\n"
    );
    let master = |lines: &str| replica(0, port, controller, lines);
    // Without a Controller, this replica never gets ready.
    let unready = |lines: &str| replica(1, other_port, unused, lines);
    let cases = [
        (unready(""), "waiting for a replica that can take over"),
        (master("totalReplicas = 2\ninSyncReplicas = 2\n") + &unready(""), "waiting until DefaultCluster_g_1 is"),
        (master("enableLmq = true\n") + &unready("enableLmq = true\n"), "waiting until DefaultCluster_g_1 is"),
    ];
    for (tables, note) in cases {
        let site = Site::start(&(master("") + &unready("") + &table)).await?;
        until("g has a master", || async { site.running.container.brokers()[0].role_now() == "master" }).await;
        let mut probe = Probe::open(port).await?;
        start_until_note(&site, &(tables + &table), note).await?;
        assert_eq!(probe.setting("inSyncReplicas").await?, "1");
        site.running.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_file_replaces_a_reload_that_is_still_waiting() -> TestResult<()> {
    let [controller, mistyped, port] = [(); 3].map(|()| free_port());
    let tables = |address: u16, lines: &str| {
        format!(
            "{}enableControllerMode = true\ncontrollerAddr = '127.0.0.1:{address}'\n{lines}\n\
             [controller]\ncontrollerDLegerPeers = 'n0-127.0.0.1:{controller}'\ncontrollerStorePath = 'DIR/c'\n",
            broker_table("g", port)
        )
    };
    let working = tables(controller, "");
    let wrong = tables(mistyped, "enableLmq = true");
    let site = Site::start(&working).await?;
    site.running.container.ready().await?;
    site.reload(&wrong, "").expect(FAILED, "to which connections fail");
    start_until_note(&site, &wrong, "is ready").await?;
    site.reload(&working, "").expect(FAILED, "add --yes");
    site.reload(&wrong, "--yes").expect(FAILED, "another reload is running");
    site.reload(&working, "--yes").ok();
    assert_eq!(site.await_healthy(1)["warnings"], json!([]));
    site.running.stop().await;
    Ok(())
}
