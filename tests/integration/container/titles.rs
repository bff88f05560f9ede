//! What an operator is told who adds and removes brokers: which one it was, and how long that holds.

use mqcontainer::protocol::command::Command;
use serde_json::Value;

use crate::support::{Outcome, Peer, Running, broker_table, configuration, free_port, java_conf, member_tables, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_answer_says_which_line_makes_a_change_last() -> Outcome<()> {
    let running = Running::start(&broker_table("a", free_port())).await?;
    let (peer, conf) = (Peer::new(), running.file("b.conf"));
    std::fs::write(&conf, java_conf("b", free_port(), &running.file("store-b")))?;
    let file = running.file("container.toml").display().to_string();
    let line = configuration(running.folder.path(), 1, 2, "").lines().count() + 1;

    let check = |answer: Command, parts: &[&str]| {
        let remark = answer.remark.unwrap_or_default();
        assert!(answer.code == 0 && parts.iter().all(|part| remark.contains(part)), "{remark}");
    };
    let include = format!("include = \"{}\" to {file}", conf.display());
    let until_then = "only until the container's next start";
    check(peer.add_broker(&running.admin, &conf).await?, &["DefaultCluster_b_0 added", until_then, &include]);
    check(peer.remove_broker(&running.admin, "b").await?, &["DefaultCluster_b_0 removed", "does not come back"]);
    let table = format!("take the table [[broker]] away at {file}:{line}");
    check(peer.remove_broker(&running.admin, "a").await?, &["DefaultCluster_a_0 removed", until_then, &table]);

    // Another broker of that name is no reason to say that it lasts.
    let other = running.file("a.conf");
    std::fs::write(&other, java_conf("a", free_port(), &running.file("another")))?;
    let of_table =
        format!("starts the one of {file}:{line} instead, with the messages in {}", running.file("a").display());
    let how = format!("leave only the line include = \"{}\" in the table [[broker]] at {file}:{line}", other.display());
    check(peer.add_broker(&running.admin, &other).await?, &[until_then, &of_table, &how]);
    let back = format!("brings it back with the messages in {}", running.file("a").display());
    check(peer.remove_broker(&running.admin, "a").await?, &[until_then, &back, &table]);
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_answer_goes_by_the_file_as_it_stands() -> Outcome<()> {
    let running = Running::start("").await?;
    let (peer, conf) = (Peer::new(), running.file("b.conf"));
    std::fs::write(&conf, java_conf("b", free_port(), &running.file("store-b")))?;
    let remark = |answer: Command| answer.remark.unwrap_or_default();
    let added = remark(peer.add_broker(&running.admin, &conf).await?);
    assert!(added.contains("only until the container's next start"), "{added}");

    // The operator does what the answer says.
    let table = format!("[[broker]]\ninclude = \"{}\"\n", conf.display());
    std::fs::write(
        running.file("container.toml"),
        configuration(running.folder.path(), free_port(), free_port(), &table),
    )?;
    let removed = remark(peer.remove_broker(&running.admin, "b").await?);
    assert!(removed.contains("brings it back with the messages it has now"), "{removed}");
    let added = remark(peer.add_broker(&running.admin, &conf).await?);
    assert!(added.contains("it is there after the container's next start too"), "{added}");
    running.stop().await;
    Ok(())
}

/// The members of the group in a container: name, number, and the id for clients.
async fn members(running: &Running) -> Outcome<Vec<(String, i64, i64)>> {
    let page: Value = serde_json::from_str(&running.page("/brokers").await?.1)?;
    let member = |broker: &Value| {
        let dledger = &broker["dledger"];
        Some((dledger["member"].as_str()?.to_owned(), broker["id"].as_i64()?, dledger["id_for_clients"].as_i64()?))
    };
    Ok(page["brokers"].as_array().ok_or("no list")?.iter().filter_map(member).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_alone_in_its_container_is_removed_by_either_number() -> Outcome<()> {
    let (peer, names) = (Peer::new(), Running::start("").await?);
    let ports = [free_port(), free_port(), free_port()];
    let mut containers = Vec::new();
    for number in 0..3 {
        let (folder, own) = (tempfile::tempdir()?, (free_port(), free_port()));
        let table = member_tables("g", &ports, folder.path()).swap_remove(number);
        let text = configuration(folder.path(), own.0, own.1, &table);
        let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{}\"", names.namesrv), 1);
        containers.push(Running::from_text(folder, &text, own, |env| env).await?);
    }
    until("one leads, and all know it", || async {
        let mut leaders = 0;
        for container in &containers {
            let known = members(container).await.unwrap_or_default();
            leaders += known.iter().filter(|(_, _, id)| *id == 0).count();
        }
        let route = peer.route_data(&names.namesrv, "TBW102").await;
        leaders == 1 && route.is_ok_and(|route| route.broker_datas.iter().any(|group| group.broker_addrs.len() == 3))
    })
    .await;
    // First a follower, by the id that `mqadmin clusterList` shows; then the leader, which clients see under 0.
    containers.sort_by_key(|container| container.admin.clone());
    let mut known = Vec::new();
    for container in &containers {
        known.push((members(container).await?.remove(0), container));
    }
    known.sort_by_key(|((_, _, id), _)| std::cmp::Reverse(*id));
    let ((name, number, id), container) = &known[0];
    assert_eq!((name.as_str(), *id), (format!("n{number}").as_str(), number + 1));
    let series = container.page("/metrics").await?.1;
    assert!(
        series
            .lines()
            .any(|line| line.starts_with("mqcontainer_raft_term{") && line.contains(&format!("member=\"{name}\"")))
    );
    let wrong = peer.remove_broker_id(&container.admin, "g", 7).await?;
    let remark = wrong.remark.unwrap_or_default();
    assert!(
        wrong.code == 211 && remark.starts_with("Broker not exist") && remark.contains(&format!("({name})")),
        "{remark}"
    );
    let removed = peer.remove_broker_id(&container.admin, "g", *id).await?;
    let remark = removed.remark.unwrap_or_default();
    assert!(removed.code == 0 && remark.contains(&format!("DefaultCluster_g_{number} ({name}) removed")), "{remark}");
    assert_eq!(members(container).await?, []);
    let ((name, number, _), container) = &known[2];
    let removed = peer.remove_broker_id(&container.admin, "g", *number).await?;
    assert!(removed.remark.unwrap_or_default().contains(&format!("({name}) removed")), "its number means it as well");
    for container in containers {
        container.stop().await;
    }
    names.stop().await;
    Ok(())
}
