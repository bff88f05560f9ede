//! Tests of the membership change procedures in docs/deployment/dledger.md, with real containers: growing from three
//! members to five and back, with restarts from an outdated configuration in between, and replacing a machine. An
//! application keeps sending and consuming throughout.

use std::path::Path;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use crate::application::Application;
use crate::support::{TestClient, TestContainer, TestResult, configuration, free_port, member_tables, until};

/// One DLedger group. Its NameServer runs in the first container.
struct Members {
    peer: TestClient,
    namesrv: String,
    /// The client port of each member.
    ports: Vec<u16>,
}

impl Members {
    fn address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.ports[member])
    }

    /// Returns the value of `dLegerPeers` that lists `members`.
    fn peer_list(&self, members: &[usize]) -> String {
        let peer = |member: &usize| format!("n{member}-127.0.0.1:{}", self.ports[*member] + 1);
        members.iter().map(peer).collect::<Vec<_>>().join(";")
    }

    async fn leader(&self) -> Option<String> {
        Some(self.peer.route(&self.namesrv, "TBW102").await.ok()?.pop()?.1)
    }

    /// Does what `mqadmin updateBrokerConfig -k dLegerPeers` does, on each of `members` and on the leader last. Returns
    /// whether all of them accepted the update.
    async fn send_peer_list(&self, peer_list: &str, members: &[usize]) -> bool {
        let command = || Command {
            code: request::UPDATE_BROKER_CONFIG,
            body: format!("dLegerPeers={peer_list}").into_bytes().into(),
            ..Command::default()
        };
        let Some(leader) = self.leader().await else { return false };
        let mut addresses: Vec<String> = members.iter().map(|member| self.address(*member)).collect();
        addresses.sort_by_key(|address| *address == leader);
        for address in addresses {
            if self.peer.call(&address, command()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Sends the new peer list repeatedly until every file in `state_files` lists exactly `members` as voters.
    async fn change_voters(&self, members: &[usize], state_files: &[&Path]) {
        let (peer_list, voters) =
            (self.peer_list(members), members.iter().map(|member| format!("n{member}")).collect::<Vec<_>>());
        let voters = format!("\nvoters={}\n", voters.join(";"));
        let is_done =
            || state_files.iter().all(|file| std::fs::read_to_string(file).is_ok_and(|text| text.contains(&voters)));
        until("the voters match the peer list", || async {
            is_done() || {
                self.send_peer_list(&peer_list, members).await;
                is_done()
            }
        })
        .await;
    }

    /// Starts a container with one new member, which has an empty store and begins as a learner.
    async fn join(&self, member: usize, ports: &[u16]) -> TestResult<TestContainer> {
        let (dir, container_ports) = (tempfile::tempdir()?, (free_port(), free_port()));
        let table = member_tables("g", ports, dir.path()).swap_remove(member);
        let learner_settings = format!("slaveReadEnable = true\nraft.learners = [\"n{member}\"]\n");
        let text = configuration(dir.path(), container_ports.0, container_ports.1, &(table + &learner_settings));
        let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{}\"", self.namesrv), 1);
        TestContainer::from_text(dir, &text, container_ports, |env| env).await
    }
}

async fn wait_until_ready(running: &TestContainer) {
    until("all members are ready", || async {
        running.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
    })
    .await;
}

fn raft_state_file(running: &TestContainer, member: usize) -> std::path::PathBuf {
    running.file(&format!("g-{member}/raftState"))
}

#[apply(simulated_test!)]
async fn group_grows_to_five_and_shrinks_to_three_despite_stale_config() -> TestResult<()> {
    let (dir, container_ports) = (tempfile::tempdir()?, (free_port(), free_port()));
    let ports: Vec<u16> = (0..5).map(|_| free_port()).collect();
    let text = configuration(
        dir.path(),
        container_ports.0,
        container_ports.1,
        &member_tables("g", &ports[..3], dir.path()).concat(),
    );
    let first_container = TestContainer::from_text(dir, &text, container_ports, |env| env).await?;
    let group = Members { peer: TestClient::new(), namesrv: first_container.namesrv.clone(), ports };
    let application = Application::start(&group.namesrv, &["g"]);
    application.wait_for_acks("g", 20).await;
    wait_until_ready(&first_container).await;

    let mut joined_containers = Vec::new();
    for member in [3, 4] {
        let new_container = group.join(member, &group.ports[..=member]).await?;
        let state_files = [
            raft_state_file(&first_container, 0),
            raft_state_file(&first_container, 1),
            raft_state_file(&first_container, 2),
            raft_state_file(&new_container, member),
        ];
        group
            .change_voters(&(0..=member).collect::<Vec<_>>(), &state_files.each_ref().map(|path| path.as_path()))
            .await;
        wait_until_ready(&new_container).await;
        joined_containers.push(new_container);
    }
    application.wait_for_acks("g", 20).await;

    // The first container's configuration still lists three members. Once two of its brokers are removed from the
    // container (they remain voters), a majority exists only if the two new members count.
    let first_container =
        TestContainer::from_text(first_container.stop().await, &text, container_ports, |env| env).await?;
    application.wait_for_acks("g", 5).await;
    for member in [0, 1] {
        assert_eq!(group.peer.remove_broker_id(&first_container.admin, "g", member).await?.code, 0);
    }
    application.wait_for_acks("g", 20).await;
    let first_container =
        TestContainer::from_text(first_container.stop().await, &text, container_ports, |env| env).await?;
    application.wait_for_acks("g", 5).await;
    wait_until_ready(&first_container).await;

    // Shrink the group: stop a member, then remove it from the voters.
    for member in [4, 3] {
        joined_containers.pop().ok_or("no joined container is left")?.stop().await;
        let state_files = [
            raft_state_file(&first_container, 0),
            raft_state_file(&first_container, 1),
            raft_state_file(&first_container, 2),
        ];
        group.change_voters(&(0..member).collect::<Vec<_>>(), &state_files.each_ref().map(|path| path.as_path())).await;
    }
    assert_eq!(group.peer.remove_broker_id(&first_container.admin, "g", 0).await?.code, 0);
    application.wait_for_acks("g", 20).await;
    application.finish().await;
    first_container.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn member_rejoins_from_another_host_with_an_empty_disk() -> TestResult<()> {
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let dir = tempfile::tempdir()?;
    let first_container = TestContainer::start_in(dir, "", |env| env).await?;
    let dir = first_container.dir.path().to_owned();
    for (member, table) in member_tables("g", &ports, &dir).iter().enumerate() {
        let conf = first_container.file(&format!("{member}.conf"));
        let lines = table.replace("[[broker]]", "").replace('"', "").replace(" = ", "=");
        std::fs::write(&conf, format!("brokerIP1=127.0.0.1\nmappedFileSizeCommitLog=16777216\n{lines}"))?;
        assert_eq!(TestClient::new().add_broker(&first_container.admin, &conf).await?.code, 0);
    }
    let mut group = Members { peer: TestClient::new(), namesrv: first_container.namesrv.clone(), ports };
    let application = Application::start(&group.namesrv, &["g"]);
    application.wait_for_acks("g", 20).await;
    wait_until_ready(&first_container).await;

    // The machine of n2 is lost. Its replacement has a different address.
    assert_eq!(group.peer.remove_broker_id(&first_container.admin, "g", 2).await?.code, 0);
    group.ports[2] = free_port();
    let new_container = group.join(2, &group.ports).await?;
    let peer_list = group.peer_list(&[0, 1, 2]);
    until("the other members accept the new address", || async { group.send_peer_list(&peer_list, &[0, 1]).await })
        .await;
    wait_until_ready(&new_container).await;
    // Prove that the replacement votes: once n0 is removed from its container, there is no majority without it.
    assert_eq!(group.peer.remove_broker_id(&first_container.admin, "g", 0).await?.code, 0);
    application.wait_for_acks("g", 20).await;
    application.finish().await.assert_stored_on("g", &group.address(2)).await;
    new_container.stop().await;
    first_container.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_leader_no_longer_expects_a_member_that_was_removed() -> TestResult<()> {
    let (dir, container_ports) = (tempfile::tempdir()?, (free_port(), free_port()));
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let tables = member_tables("g", &ports, dir.path()).concat();
    let text = configuration(dir.path(), container_ports.0, container_ports.1, &tables);
    let running = TestContainer::from_text(dir, &text, container_ports, |env| env).await?;
    let group = Members { peer: TestClient::new(), namesrv: running.namesrv.clone(), ports };
    wait_until_ready(&running).await;
    until("the leader has registered", || async { group.leader().await.is_some() }).await;

    let follower = if group.leader().await == Some(group.address(2)) { 1 } else { 2 };
    let remaining = [0, 3 - follower];
    assert_eq!(group.peer.remove_broker_id(&running.admin, "g", follower.try_into()?).await?.code, 0);
    let state_files = remaining.map(|member| raft_state_file(&running, member));
    group.change_voters(&remaining, &state_files.each_ref().map(|path| path.as_path())).await;
    until("the leader expects one follower", || async {
        let (_, metrics) = running.http_get("/metrics").await.unwrap();
        let expected = metrics.lines().filter(|line| line.starts_with("mqcontainer_replicas_expected{"));
        expected.filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok()).max() == Some(1)
    })
    .await;
    running.stop().await;
    Ok(())
}
