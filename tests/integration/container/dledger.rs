//! DLedger groups in one container and spread over three. Clients continue after the leader stops, and no acknowledged
//! message is lost.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use mqcontainer_protocol::ids::QueueOffset;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::shell::run_with_config;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, member_tables, until,
};

/// The topic of all test messages. The broker name of the DLedger group is `g`.
const TOPIC: &str = "Elected";

/// A producer that follows the group's leader and records every acknowledged message.
struct Producer<'a> {
    peer: &'a TestClient,
    namesrv: &'a str,
    acknowledged: Vec<String>,
}

impl Producer<'_> {
    /// Returns the leader's address according to the NameServer.
    async fn leader(&self) -> Option<String> {
        let route = self.peer.route(self.namesrv, "TBW102").await.ok()?;
        route.into_iter().find(|(name, _)| name == "g").map(|(_, address)| address)
    }

    /// Sends `count` messages as a client would: to the leader that the NameServer reports, retrying on failure.
    async fn send(&mut self, count: usize) {
        for _ in 0..count {
            let body = format!("message {}", self.acknowledged.len());
            let (peer, producer) = (self.peer, &*self);
            until("the group accepts a message", || async {
                let Some(leader) = producer.leader().await else { return false };
                peer.send(&leader, TOPIC, &body).await.is_ok()
            })
            .await;
            self.acknowledged.push(body);
        }
    }

    /// Asserts that all acknowledged messages can be read in order. Consecutive duplicates are allowed, because a send
    /// that is retried after a lost response may be stored twice.
    async fn assert_all_readable(&self) {
        // Pulls are retried, as any client would do: a new leader may not serve requests yet, and on a busy machine the
        // leader may change again.
        let received = RefCell::new(Vec::<String>::new());
        until("the leader has returned all messages", || async {
            let Some(leader) = self.leader().await else { return false };
            let from = QueueOffset(i64::try_from(received.borrow().len()).unwrap());
            let batch = self.peer.pull(&leader, TOPIC, from).await.unwrap_or_default();
            received.borrow_mut().extend(batch);
            received.borrow().last() == self.acknowledged.last()
        })
        .await;
        let mut deduplicated = received.take();
        deduplicated.dedup();
        assert_eq!(deduplicated, self.acknowledged);
    }
}

/// Returns the `dledger` object from the container's `/brokers` response for each member of the group. The key is the
/// member's id, which in these tests is the number in its `dLegerSelfId` and does not depend on its role.
async fn member_statuses(running: &TestContainer) -> TestResult<BTreeMap<i64, Value>> {
    let (_, body) = running.http_get("/brokers").await?;
    let body: Value = serde_json::from_str(&body)?;
    let brokers = body["brokers"].as_array().ok_or("/brokers has no list of brokers")?.iter();
    let members = brokers.filter(|broker| broker["name"] == "g");
    Ok(members.map(|broker| (broker["id"].as_i64().unwrap_or(-1), broker["dledger"].clone())).collect())
}

/// Waits until the containers report `member_count` members that all agree on the leader, and returns the leader's id.
async fn agreed_leader(containers: &[&TestContainer], member_count: usize) -> i64 {
    let mut leader = -1;
    let leader_slot = &mut leader;
    let polling = async {
        loop {
            let mut statuses = BTreeMap::new();
            for member_container in containers {
                statuses.extend(member_statuses(member_container).await.unwrap_or_default());
            }
            let claimed_leader = statuses.iter().find(|(_, status)| status["role"] == "leader").map(|(id, _)| *id);
            let agreed =
                claimed_leader.filter(|id| statuses.values().all(|status| status["leader"] == format!("n{id}")));
            if let (Some(id), true) = (agreed, statuses.len() == member_count) {
                *leader_slot = id;
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    assert!(
        tokio::time::timeout(crate::support::DEADLINE, polling).await.is_ok(),
        "the members did not agree on a leader"
    );
    leader
}

#[apply(simulated_test!)]
async fn a_group_in_one_container_survives_removing_and_adding_its_leader() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let tables = member_tables("g", &ports, dir.path());
    let other = broker_table("other", free_port());
    let running = TestContainer::start_in(dir, &(tables.concat() + &other), |env| env).await?;
    let peer = TestClient::new();
    let mut producer = Producer { peer: &peer, namesrv: &running.namesrv, acknowledged: Vec::new() };
    producer.send(20).await;
    let address = |id: i64| format!("127.0.0.1:{}", ports[usize::try_from(id).unwrap()]);

    // The ids registered with the NameServer follow Java: the leader has 0, and a follower has the number in its
    // `dLegerSelfId` plus one.
    let route = || async { peer.route_data(&running.namesrv, TOPIC).await };
    until("all members are registered", || async {
        let leader = agreed_leader(&[&running], 3).await;
        let broker_data = route().await.ok().and_then(|route| route.broker_datas.into_iter().next());
        broker_data.is_some_and(|group| {
            let expected = (0..3).map(|id| (if id == leader { 0 } else { id + 1 }, address(id)));
            group.broker_addrs == expected.collect()
        })
    })
    .await;
    until("all members have caught up", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
    let metrics = running.http_get("/metrics").await?.1;
    for line in ["mqcontainer_raft_term{", "mqcontainer_raft_role{", "mqcontainer_members_streams 0"] {
        assert!(metrics.contains(line), "{line}\n{metrics}");
    }

    // The commit offset in `/brokers` must advance on sends alone, without a change of role or membership.
    let leader = agreed_leader(&[&running], 3).await;
    let committed = async || member_statuses(&running).await.ok()?.get(&leader)?["committed"].as_i64();
    let before = committed().await;
    producer.send(5).await;
    until("/brokers shows the new commit offset", || async { before.is_some() && committed().await > before }).await;

    // The second round removes the leader that was elected in the first.
    for _ in 0..2 {
        let leader = agreed_leader(&[&running], 3).await;
        let removed = peer.remove_broker_id(&running.admin, "g", leader).await?;
        assert_eq!(removed.code, 0);
        producer.send(20).await;
        let next = agreed_leader(&[&running], 2).await;
        assert_ne!(next, leader);
        producer.assert_all_readable().await;
        let conf = running.file("back.conf");
        let text = tables[usize::try_from(leader)?].replace("[[broker]]", "").replace('"', "");
        std::fs::write(&conf, format!("brokerIP1 = 127.0.0.1\nmappedFileSizeCommitLog = 16777216\n{text}"))?;
        let added = peer.add_broker(&running.admin, &conf).await?;
        assert_eq!(added.code, 0, "{:?}", added.remark);
        producer.send(5).await;
    }
    let duplicate = peer.add_broker(&running.admin, &running.file("back.conf")).await?;
    assert_eq!(duplicate.code, 1, "{:?}", duplicate.remark);
    let unknown_member = peer.remove_broker_id(&running.admin, "g", 3).await?;
    assert!(unknown_member.remark.unwrap_or_default().starts_with("Broker not exist"));
    running.stop().await;
    Ok(())
}

/// Returns the configuration of a container with the `[[broker]]` table `table`. `ports` are the container's admin and
/// NameServer ports. `namesrv` is the address of another NameServer with which the broker registers instead.
fn container_config(dir: &Path, ports: (u16, u16), table: &str, namesrv: Option<&str>) -> String {
    let text = configuration(dir, ports.0, ports.1, table);
    match namesrv {
        Some(address) => text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{address}\""), 1),
        None => text,
    }
}

#[apply(simulated_test!)]
async fn a_group_in_three_containers_survives_a_restart_of_the_leaders_container() -> TestResult<()> {
    let dirs: [TempDir; 3] = [tempfile::tempdir()?, tempfile::tempdir()?, tempfile::tempdir()?];
    let broker_ports = [free_port(), free_port(), free_port()];
    let admin_and_namesrv_ports = [(free_port(), free_port()), (free_port(), free_port()), (free_port(), free_port())];
    // The NameServer runs in a fourth container, which stays up for the whole test.
    let namesrv = TestContainer::start("").await?;
    let tables: Vec<String> =
        (0..3).map(|index| member_tables("g", &broker_ports, dirs[index].path()).swap_remove(index)).collect();
    let mut configs = Vec::new();
    let mut containers: Vec<Option<TestContainer>> = Vec::new();
    for (index, dir) in dirs.into_iter().enumerate() {
        configs.push(container_config(
            dir.path(),
            admin_and_namesrv_ports[index],
            &tables[index],
            Some(&namesrv.namesrv),
        ));
        containers.push(Some(
            TestContainer::from_text(dir, &configs[index], admin_and_namesrv_ports[index], |env| env).await?,
        ));
    }
    let peer = TestClient::new();
    let mut producer = Producer { peer: &peer, namesrv: &namesrv.namesrv, acknowledged: Vec::new() };
    producer.send(20).await;
    for _ in 0..2 {
        let all: Vec<&TestContainer> = containers.iter().flatten().collect();
        // Wait until every member has caught up. Before that, a new member's vote counts only in a unanimous election.
        for member_container in &all {
            until("the member has caught up", || async {
                member_container.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
            })
            .await;
        }
        let leader = usize::try_from(agreed_leader(&all, 3).await)?;
        until("the container has one stream to each of the other two", || async {
            let metrics = all[0].http_get("/metrics").await;
            metrics.is_ok_and(|(_, body)| body.contains("mqcontainer_members_streams 2"))
        })
        .await;
        let dir = containers[leader].take().ok_or("the leader's container is not running")?.stop().await;
        producer.send(20).await;
        let others: Vec<&TestContainer> = containers.iter().flatten().collect();
        agreed_leader(&others, 2).await;
        producer.assert_all_readable().await;
        containers[leader] =
            Some(TestContainer::from_text(dir, &configs[leader], admin_and_namesrv_ports[leader], |env| env).await?);
        producer.send(5).await;
    }
    for container in containers.into_iter().flatten() {
        container.stop().await;
    }
    namesrv.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_group_is_restored_from_the_backup_of_one_member() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let tables = member_tables("g", &ports, dir.path()).concat();
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let peer = TestClient::new();
    let mut producer = Producer { peer: &peer, namesrv: &running.namesrv, acknowledged: Vec::new() };
    producer.send(20).await;
    let acknowledged = producer.acknowledged;
    let backup_id = agreed_leader(&[&running], 3).await;
    let dir = running.stop().await;

    let config = dir.path().join("container.toml");
    std::fs::write(&config, configuration(dir.path(), free_port(), free_port(), &tables))?;
    run_with_config(&config, &format!("backup saved --local --broker g/{backup_id}")).ok();
    // Without --new-group, the members keep the membership, and all of them must agree on the first leader.
    run_with_config(&config, "restore saved --yes").ok();

    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    agreed_leader(&[&running], 3).await;
    let mut producer = Producer { peer: &peer, namesrv: &running.namesrv, acknowledged };
    producer.assert_all_readable().await;
    producer.send(1).await;
    producer.assert_all_readable().await;
    running.stop().await;
    Ok(())
}
