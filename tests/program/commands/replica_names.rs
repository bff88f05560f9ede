//! What `top` and `broker list` print for a replica selects the same replica in the other commands.

use serde_json::json;

use super::{FAILED, column, dledger_tables, start};
use crate::support::cluster::{Cluster, Mode};
use crate::support::shell::Shell;
use crate::support::{TestResult, broker_table, free_port, until};

/// Returns the value under `REPLICA` in the row of `address`.
#[track_caller]
fn printed_name(table: &str, address: &str) -> String {
    let rows = Vec::from_iter(table.lines().map(|line| Vec::from_iter(line.split_whitespace())));
    let title = rows.iter().position(|row| row.contains(&"REPLICA")).expect(table);
    let index = rows[title].iter().position(|word| *word == "REPLICA").unwrap();
    rows[title..].iter().find(|row| row.contains(&address)).expect(table)[index].to_owned()
}

#[track_caller]
fn assert_removal_means(shell: &Shell, arguments: &str, address: &str) {
    shell.run(&format!("broker remove {arguments} --dry-run")).expect(0, &format!(" at {address} in "));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_in_one_container_keep_their_names_in_every_command() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let (running, shell) = start(&dledger_tables("d", &ports, dir.path()).concat(), 3).await?;
    let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    let tables =
        ["top --once", "status", "broker list", "broker show d", "broker verify d"].map(|it| shell.run(it).stdout);
    for (number, address) in addresses.iter().enumerate() {
        tables.iter().for_each(|table| assert_eq!(printed_name(table, address), format!("n{number}"), "{table}"));
        assert_removal_means(&shell, &format!("d n{number}"), address);
        assert_removal_means(&shell, &format!("d {address}"), address);
        assert_removal_means(&shell, &format!("d --id {number} --container {}", running.admin), address);
    }
    shell.run("broker remove d 2 --yes").expect(FAILED, "no registered replica 2; choose one of n");
    shell.run("broker remove d 1 --yes").expect(FAILED, "label broker_id, give --id 1 and --container");
    shell.run("broker remove d n1 --dry-run").expect(0, "stop replica n1 of d at ");
    shell.run("broker remove d 127.0.0.1 --yes").expect(FAILED, "can mean several replicas");
    shell.run("broker remove d n1 --id 1 --yes").expect(FAILED, "cannot be used with");
    shell.run("broker remove d --yes").expect(FAILED, "--container");
    shell.run("broker forget d n1 --yes").expect(FAILED, "remove it from dLegerPeers");

    let brokers = shell.json("broker list");
    let [follower, other] = [1, 2].map(|row| ["replica", "address"].map(|key| brokers[row][key].as_str().unwrap()));
    shell.json_when(&format!("broker elect d {} --yes", follower[0]), |leader| leader["address"] == follower[1]);
    shell.json_when("broker list", |all| all[0]["id"] == 0 && all[0]["replica"] == follower[0] && all[2].is_object());
    shell.json_when(&format!("broker resync d --replica {} --dry-run", other[0]), |plan| {
        plan["resynced"] == json!([other[1]])
    });
    assert_eq!(shell.json(&format!("broker remove d {} --yes", other[0]))["address"], other[1]);
    shell.json_when("broker list", |all| all[1].is_object() && !all.to_string().contains(other[1]));
    assert_eq!(printed_name(&shell.run("status").stdout, other[1]), other[0]);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_is_named_by_its_broker_id() -> TestResult<()> {
    let (dir, port) = (tempfile::tempdir()?, free_port());
    let slave = format!("brokerId = 3\nbrokerRole = \"SLAVE\"\nstorePathRootDir = {:?}\n", dir.path());
    let (running, shell) = start(&(broker_table("a", free_port()) + &broker_table("a", port) + &slave), 2).await?;
    let address = format!("127.0.0.1:{port}");
    assert_eq!(column(&shell.json("broker list"), "replica"), json!(["0", "3"]));
    assert_removal_means(&shell, "a 3", &address);
    shell.run("broker forget a 3 --yes").expect(FAILED, &format!("still running at {address}"));
    let export = format!("definitions export --broker a --store-files {}/files --replica", dir.path().display());
    shell.run(&format!("{export} 1")).expect(FAILED, &format!("3 ({address})"));
    shell.ok(&format!("{export} 3"));
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_names_its_replica_even_when_it_is_down() {
    for mode in [Mode::Controller, Mode::MasterSlave] {
        let mut cluster = Cluster::builder(mode).hosts(3).start();
        let (shell, master) = (cluster.shell(), cluster.master());
        let index = (master + 1) % 3;
        let (name, address) = (cluster.hosts[index].name.clone(), cluster.hosts[index].broker("a"));
        let printed = printed_name(&shell.ok("broker list"), &address);
        assert_eq!(printed == name, mode == Mode::Controller, "{printed}");
        for wanted in [&printed, &name] {
            assert_removal_means(&shell, &format!("a {wanted}"), &address);
        }
        let wrong_container = format!("broker remove a {name} --container {} --yes", cluster.hosts[master].container());
        let refusal = if mode == Mode::Controller { "cannot confirm that" } else { "has no replica" };
        shell.run(&wrong_container).expect(FAILED, refusal);

        cluster.hosts[index].stop();
        let forget = format!("broker forget a {name}");
        until("the replica counts as stopped", || async { shell.run(&format!("{forget} --dry-run")).code == 0 }).await;
        shell.run(&forget).expect(FAILED, &address);
        assert!(shell.ok(&format!("{forget} --yes")).contains(&address));
    }
}
