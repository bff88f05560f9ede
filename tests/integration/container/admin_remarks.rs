//! Remarks in the responses to adding and removing a broker. They name the broker and say whether the change survives a
//! restart of the container.

use mqcontainer_protocol::command::Command;
use serde_json::Value;

use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, java_conf, member_tables, until,
};

#[apply(simulated_test!)]
async fn the_remark_names_the_config_line_that_makes_a_change_permanent() -> TestResult<()> {
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let (peer, conf) = (TestClient::new(), running.file("b.conf"));
    std::fs::write(&conf, java_conf("b", free_port(), &running.file("store-b")))?;
    let file = running.file("container.toml").display().to_string();
    // The number of the line at which the table of broker `a` starts.
    let line = configuration(running.dir.path(), 1, 2, "").lines().count() + 1;

    let check = |response: Command, parts: &[&str]| {
        let remark = response.remark.unwrap_or_default();
        assert!(response.code == 0 && parts.iter().all(|part| remark.contains(part)), "{remark}");
    };
    let include = format!("include = \"{}\" to {file}", conf.display());
    let temporary_hint = "only until the container's next start";
    check(peer.add_broker(&running.admin, &conf).await?, &["DefaultCluster_b_0 added", temporary_hint, &include]);
    check(peer.remove_broker(&running.admin, "b").await?, &["DefaultCluster_b_0 removed", "does not come back"]);
    let table = format!("remove the table [[broker]] at {file}:{line}");
    check(peer.remove_broker(&running.admin, "a").await?, &["DefaultCluster_a_0 removed", temporary_hint, &table]);

    // The container's file has a different broker with the same name. The remark must not claim that the added
    // broker survives a restart.
    let other = running.file("a.conf");
    std::fs::write(&other, java_conf("a", free_port(), &running.file("another")))?;
    let replaced_hint = format!(
        "starts the broker configured at {file}:{line} instead, with the messages in {}",
        running.file("a").display()
    );
    let fix_hint =
        format!("leave only the line include = \"{}\" in the table [[broker]] at {file}:{line}", other.display());
    check(peer.add_broker(&running.admin, &other).await?, &[temporary_hint, &replaced_hint, &fix_hint]);
    let returns_hint = format!("brings it back with the messages in {}", running.file("a").display());
    check(peer.remove_broker(&running.admin, "a").await?, &[temporary_hint, &returns_hint, &table]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn the_remark_reflects_the_current_config_file() -> TestResult<()> {
    let running = TestContainer::start("").await?;
    let (peer, conf) = (TestClient::new(), running.file("b.conf"));
    std::fs::write(&conf, java_conf("b", free_port(), &running.file("store-b")))?;
    let remark = |response: Command| response.remark.unwrap_or_default();
    let added = remark(peer.add_broker(&running.admin, &conf).await?);
    assert!(added.contains("only until the container's next start"), "{added}");

    // The operator follows the advice in the remark.
    let table = format!("[[broker]]\ninclude = \"{}\"\n", conf.display());
    std::fs::write(
        running.file("container.toml"),
        configuration(running.dir.path(), free_port(), free_port(), &table),
    )?;
    let removed = remark(peer.remove_broker(&running.admin, "b").await?);
    assert!(removed.contains("brings it back with the messages it has now"), "{removed}");
    let added = remark(peer.add_broker(&running.admin, &conf).await?);
    assert!(added.contains("it is also started at the container's next start"), "{added}");
    running.stop().await;
    Ok(())
}

/// Returns the name, member number and client-visible broker id of each DLedger member in a container. Clients see the
/// leader under id 0, and a follower under its member number plus one.
async fn members(running: &TestContainer) -> TestResult<Vec<(String, i64, i64)>> {
    let body: Value = serde_json::from_str(&running.http_get("/brokers").await?.1)?;
    let member = |broker: &Value| {
        let dledger = &broker["dledger"];
        Some((dledger["member"].as_str()?.to_owned(), broker["id"].as_i64()?, dledger["id_for_clients"].as_i64()?))
    };
    Ok(body["brokers"].as_array().ok_or("/brokers has no list of brokers")?.iter().filter_map(member).collect())
}

#[apply(simulated_test!)]
async fn a_sole_dledger_member_is_removed_by_member_number_or_client_visible_id() -> TestResult<()> {
    let (peer, namesrv_container) = (TestClient::new(), TestContainer::start("").await?);
    let ports = [free_port(), free_port(), free_port()];
    let mut containers = Vec::new();
    for number in 0..3 {
        let (dir, own_ports) = (tempfile::tempdir()?, (free_port(), free_port()));
        let table = member_tables("g", &ports, dir.path()).swap_remove(number);
        let text = configuration(dir.path(), own_ports.0, own_ports.1, &table);
        let text =
            text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{}\"", namesrv_container.namesrv), 1);
        containers.push(TestContainer::from_text(dir, &text, own_ports, |env| env).await?);
    }
    until("there is one leader and all three members are registered", || async {
        let mut leaders = 0;
        for container in &containers {
            let listed = members(container).await.unwrap_or_default();
            leaders += listed.iter().filter(|(_, _, id)| *id == 0).count();
        }
        let route = peer.route_data(&namesrv_container.namesrv, "TBW102").await;
        leaders == 1 && route.is_ok_and(|route| route.broker_datas.iter().any(|group| group.broker_addrs.len() == 3))
    })
    .await;
    // A follower is removed first, by the id that `mqadmin clusterList` shows. Then the leader, which clients see under
    // id 0, is removed by its member number.
    containers.sort_by_key(|container| container.admin.clone());
    let mut listed = Vec::new();
    for container in &containers {
        listed.push((members(container).await?.remove(0), container));
    }
    listed.sort_by_key(|((_, _, id), _)| std::cmp::Reverse(*id));
    let ((name, number, id), container) = &listed[0];
    assert_eq!((name.as_str(), *id), (format!("n{number}").as_str(), number + 1));
    let metrics = container.http_get("/metrics").await?.1;
    assert!(
        metrics
            .lines()
            .any(|line| line.starts_with("mqcontainer_raft_term{") && line.contains(&format!("member=\"{name}\"")))
    );
    let unknown_id = peer.remove_broker_id(&container.admin, "g", 7).await?;
    let remark = unknown_id.remark.unwrap_or_default();
    assert!(
        unknown_id.code == 211 && remark.starts_with("Broker not exist") && remark.contains(&format!("({name})")),
        "{remark}"
    );
    let removed = peer.remove_broker_id(&container.admin, "g", *id).await?;
    let remark = removed.remark.unwrap_or_default();
    assert!(removed.code == 0 && remark.contains(&format!("DefaultCluster_g_{number} ({name}) removed")), "{remark}");
    assert_eq!(members(container).await?, []);
    let ((name, number, _), container) = &listed[2];
    let removed = peer.remove_broker_id(&container.admin, "g", *number).await?;
    assert!(
        removed.remark.unwrap_or_default().contains(&format!("({name}) removed")),
        "the member number must also identify the member"
    );
    for container in containers {
        container.stop().await;
    }
    namesrv_container.stop().await;
    Ok(())
}
