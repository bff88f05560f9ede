//! DLedger members whose stores are restored or duplicated, and members that the others cannot connect to. Each member
//! runs in its own container.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_raft::{HardState, MemberId};
use serde_json::Value;
use tempfile::TempDir;

use crate::container::replica_divergence::copy_dir;
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, free_port, member_tables, until};

const TOPIC: &str = "Kept";

/// Starts member `number` of the group whose members serve requests at `ports`. `settings` are additional lines.
async fn start(dir: TempDir, ports: &[u16], number: usize, settings: &str) -> TestResult<TestContainer> {
    let table = member_tables("g", ports, dir.path()).swap_remove(number) + settings;
    TestContainer::start_without_waiting(dir, &table, |env| env).await
}

async fn start_group(ports: &[u16]) -> TestResult<Vec<TestContainer>> {
    let mut members = Vec::new();
    for number in 0..ports.len() {
        members.push(start(tempfile::tempdir()?, ports, number, "").await?);
    }
    for member in &members {
        until_readyz(member, 200, "").await;
    }
    Ok(members)
}

async fn until_readyz(member: &TestContainer, status: u16, text: &str) {
    until(&format!("/readyz reports {status} {text}"), || async {
        member.http_get("/readyz").await.is_ok_and(|response| response.0 == status && response.1.contains(text))
    })
    .await;
}

/// Returns the `dledger` object of the container's only broker.
async fn status(member: &TestContainer) -> Value {
    let body = member.http_get("/brokers").await.map(|(_, body)| body).unwrap_or_default();
    serde_json::from_str::<Value>(&body).unwrap_or_default()["brokers"][0]["dledger"].clone()
}

/// Waits until `request` succeeds at one of the members.
async fn until_any(ports: &[u16], description: &str, request: impl AsyncFn(&TestClient, &str) -> bool) {
    let peer = TestClient::new();
    until(description, || async {
        for port in ports {
            if request(&peer, &format!("127.0.0.1:{port}")).await {
                return true;
            }
        }
        false
    })
    .await;
}

async fn send(ports: &[u16], body: &str) {
    until_any(ports, "the group accepts a message", async |peer, member| peer.send(member, TOPIC, body).await.is_ok())
        .await;
}

/// Makes a copied store look like a snapshot of its volume, in which the files keep their inodes.
fn disguise_as_snapshot(store: &Path) -> TestResult<()> {
    let path = store.join("owner/broker.json");
    let mut marker: Value = serde_json::from_slice(&fs::read(&path)?)?;
    marker["lock"] = fs::metadata(store.join("lock"))?.ino().into();
    Ok(fs::write(path, marker.to_string())?)
}

/// Members 0 and 1 acknowledge a message while member 2 is down. Member 0 is then restored and started with member 2.
/// A snapshot is taken while member 2 still runs, so the group knows better. A backup is taken afterwards, so only the
/// restored store itself can tell.
async fn check_restored_member_waits_for_all(is_snapshot: bool) -> TestResult<()> {
    let ports = [(); 3].map(|()| free_port());
    let mut members = start_group(&ports).await?;
    send(&ports, "early").await;
    let (lagging, intact, restored) = (members.remove(2), members.remove(1), members.remove(0));
    let mut lagging = Some(lagging);
    let mut lagging_dir = match lagging.take_if(|_| !is_snapshot) {
        Some(running) => Some(running.stop().await),
        None => None,
    };
    let dir = restored.stop().await;
    let (store, copy) = (dir.path().join("g-0"), dir.path().join("copy"));
    copy_dir(&store, &copy)?;
    let own_starts = |store: &Path| {
        let hard_state = HardState::from_file(&fs::read_to_string(store.join("raftState")).ok()?).ok()?;
        Some(hard_state.marks.get(&MemberId(0))?.starts)
    };
    let restored = start(dir, &ports, 0, "").await?;
    if let Some(running) = lagging {
        let its_store = running.file("g-2");
        until("member 2 has saved the new start", || async { own_starts(&its_store) > own_starts(&copy) }).await;
        lagging_dir = Some(running.stop().await);
    }
    send(&ports[..2], "late").await;
    let intact_dir = intact.stop().await;
    let dir = restored.stop().await;
    fs::remove_dir_all(&store)?;
    fs::rename(&copy, &store)?;
    if is_snapshot {
        disguise_as_snapshot(&store)?;
    }

    let restored = start(dir, &ports, 0, "").await?;
    let lagging = start(lagging_dir.ok_or("member 2 is still running")?, &ports, 2, "").await?;
    until("a member reports that the election needs all members", || async {
        let reports = (restored.http_get("/readyz").await, lagging.http_get("/readyz").await);
        [reports.0, reports.1].into_iter().flatten().any(|(_, body)| body.contains("start the others too"))
    })
    .await;
    let intact = start(intact_dir, &ports, 1, "").await?;
    until_any(&ports, "the leader has the late message", async |peer, member| {
        let all = peer.pull(member, TOPIC, QueueOffset(0)).await;
        all.is_ok_and(|all| all.iter().any(|body| body == "late"))
    })
    .await;
    until_readyz(&restored, 200, "").await;
    for member in [restored, lagging, intact] {
        member.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_member_restored_from_a_snapshot_does_not_elect_a_lagging_member() -> TestResult<()> {
    check_restored_member_waits_for_all(true).await
}

#[apply(simulated_test!)]
async fn a_member_restored_from_a_backup_does_not_elect_a_lagging_member() -> TestResult<()> {
    check_restored_member_waits_for_all(false).await
}

#[apply(simulated_test!)]
async fn a_second_process_with_the_id_of_a_member_is_refused_with_the_remedy() -> TestResult<()> {
    let ports = [(); 3].map(|()| free_port());
    let mut members = start_group(&ports).await?;
    let second = start(tempfile::tempdir()?, &[free_port(), ports[1], ports[2]], 0, "").await?;
    until_readyz(&second, 503, "another running process has its dLegerSelfId: stop one of the two").await;
    send(&ports, "unaffected").await;
    for member in &members {
        until_readyz(member, 200, "").await;
    }
    members.push(second);
    for member in members {
        member.stop().await;
    }
    Ok(())
}

/// The group prefers member 0, then member 1. The others have a wrong address for member 0, as with a stale DNS cache,
/// but it reaches them. Member 1 joins last and is nevertheless the first to get the leadership.
#[apply(simulated_test!)]
async fn leadership_skips_a_preferred_member_that_the_others_cannot_connect_to() -> TestResult<()> {
    let ports = [(); 5].map(|()| free_port());
    let mut stale_ports = ports;
    stale_ports[0] = free_port();
    let mut members = start_group(&ports).await?;
    let first_dir = members.remove(0).stop().await;
    let second_dir = members.remove(0).stop().await;
    let preferred = "preferredLeaderId = \"n0;n1\"\n";
    for number in 2..5 {
        let dir = members.remove(0).stop().await;
        members.push(start(dir, &stale_ports, number, preferred).await?);
    }
    send(&ports[2..], "the others have a leader").await;
    // Member 0 can get the leadership only by a transfer, because it starts no election in time.
    let never_campaigns = format!("{preferred}raft.election_timeout_millis = [50000, 60000]\n");
    members.push(start(first_dir, &ports, 0, &never_campaigns).await?);
    until_readyz(&members[3], 200, "").await;
    members.push(start(second_dir, &stale_ports, 1, preferred).await?);
    until("member 1 leads", || async { status(&members[4]).await["role"] == "leader" }).await;
    send(&ports[1..2], "member 1 has followers").await;
    for member in members {
        member.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn members_say_how_to_go_on_after_one_is_lost_and_another_is_moved() -> TestResult<()> {
    let ports = [(); 3].map(|()| free_port());
    let mut members = start_group(&ports).await?;
    send(&ports, "kept").await;
    members.remove(2).stop().await;
    send(&ports[..2], "late").await;
    let dir = members.remove(0).stop().await;
    let intact = members.remove(0);
    until_readyz(&intact, 503, "has no leader").await;
    let copy = tempfile::tempdir()?;
    copy_dir(dir.path(), copy.path())?;
    let moved = start(copy, &ports, 0, "").await?;
    let remedy = "if one will never return, start a replacement";
    until_readyz(&intact, 503, remedy).await;
    let shell = Shell::new(&intact.namesrv);
    until("status names the remedy", || async { shell.run("status").stdout.contains(remedy) }).await;
    let replacement = start(tempfile::tempdir()?, &ports, 2, "").await?;
    until_any(&ports, "the leader has the late message", async |peer, member| {
        let all = peer.pull(member, TOPIC, QueueOffset(0)).await;
        all.is_ok_and(|all| all.iter().any(|body| body == "late"))
    })
    .await;
    until_readyz(&replacement, 200, "").await;
    for member in [moved, intact, replacement] {
        member.stop().await;
    }
    Ok(())
}
