//! Tests that a container under a cgroup memory limit delays or refuses work instead of exceeding the limit. A test may
//! not be allowed to create cgroups, so the cgroup files are faked. The kernel therefore does not enforce the limit,
//! and the tests check the peak resident memory instead.

use std::fs;
use std::path::Path;
use std::process::Command;

use futures_util::future::join_all;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::frame;
use mqcontainer_protocol::ids::QueueOffset;
use tokio::io::AsyncWriteExt;

use super::PROGRAM;
use crate::support::namespaces::{run_isolated, run_script};
use crate::support::process::Process;
use crate::support::raw_connection::RawConnection;
use crate::support::{
    NO_FAST_FAILURE, TestClient, TestResult, broker_table, create_topic_command, has_open_files, pull_command,
    send_command,
};

const BROKERS: [&str; 2] = ["127.0.0.1:10911", "127.0.0.1:10921"];

/// Starts a NameServer and two brokers in `dir`, with a memory limit of `limit` bytes.
fn start(dir: &Path, limit: usize) -> TestResult<Process> {
    let defaults = "mappedFileSizeCommitLog = \"16MiB\"\nstorePathRootDir = \"${brokerName}\"\n";
    let brokers = broker_table("a", 10911) + &broker_table("b", 10921);
    let text =
        format!("[container]\nserverWorkerThreads = 2\n[namesrv]\n[defaults]\n{defaults}{NO_FAST_FAILURE}{brokers}");
    fs::write(dir.join("container.toml"), text)?;
    run_script("ip link set lo up")?;
    let script = format!(
        "mount -t tmpfs none /sys/fs/cgroup; echo {limit} >/sys/fs/cgroup/memory.max
         echo 0::/ >cgroup; mount --bind cgroup /proc/$$/cgroup; exec \"$MQ\""
    );
    let mut command = Command::new("sh");
    command.args(["-ec", &script]).current_dir(dir).env("HOME", dir).env("MQ", PROGRAM).env("RUST_LOG", "error");
    Process::start(&mut command)
}

/// Returns the value in bytes of a memory `field` in the status file of `process`.
fn memory_bytes(process: &Process, field: &str) -> TestResult<usize> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid()))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)).ok_or("no such field")?;
    Ok(value.trim().trim_end_matches(" kB").parse::<usize>()? << 10)
}

/// Sends more long polls than the broker has memory for, and checks the reason of the first rejection.
async fn hold_polls(broker: &str) -> TestResult<RawConnection> {
    let mut poll = pull_command("T", QueueOffset(0));
    // The system flag 6 asks a pull to wait, and includes its subscription. Queue 1 is empty.
    for (name, value) in [("queueId", "1"), ("sysFlag", "6"), ("suspendTimeoutMillis", "120000")] {
        poll.ext.set(name, value);
    }
    let mut consumer = RawConnection::connect(broker).await?;
    consumer.write(&poll, 11_000).await?;
    let refused = consumer.next_response().await?;
    assert_eq!(refused.code, response::SYSTEM_BUSY);
    assert!(refused.remark.is_some_and(|remark| remark.contains("limits.inbound_bytes")));
    Ok(consumer)
}

/// Without the server's memory budgets for responses and partial frames, either the slow readers or the unfinished
/// frames would suffice to exceed the limit.
#[test]
fn mixed_overload_stays_within_the_limit() -> TestResult<()> {
    const LIMIT: usize = 256 << 20;
    const UNFINISHED_FRAMES: usize = 4_500;
    if !has_open_files(2 * UNFINISHED_FRAMES as u64) {
        return Ok(());
    }
    run_isolated(|| {
        let dir = tempfile::tempdir()?;
        let process = start(dir.path(), LIMIT)?;
        tokio::runtime::Runtime::new()?.block_on(async {
            // The topic and the pull's group are created first, because an overloaded process may refuse new ones.
            for broker in BROKERS {
                TestClient::new().call(broker, create_topic_command("T", "NORMAL", 4)).await?;
                TestClient::new().call_any_code(broker, pull_command("T", QueueOffset(0))).await?;
            }
            let send = send_command("T", None, vec![0; 2 << 20].into());
            let produce = async |broker| TestClient::new().call(broker, send.clone()).await;
            for result in join_all(BROKERS.repeat(20).into_iter().map(produce)).await {
                result?;
            }
            let mut clients = Vec::new();
            for broker in BROKERS {
                clients.push(hold_polls(broker).await?);
            }
            for broker in BROKERS.repeat(20) {
                let mut slow_reader = RawConnection::connect(broker).await?;
                slow_reader.write(&pull_command("T", QueueOffset(0)), 16).await?;
                clients.push(slow_reader);
            }
            let frame = frame::encode_to_bytes(&send_command("T", None, vec![0; 62_000].into()));
            for broker in BROKERS.repeat(UNFINISHED_FRAMES / 2) {
                let mut slow_sender = RawConnection::connect(broker).await?;
                slow_sender.stream.write_all(&frame[..61_000]).await?;
                clients.push(slow_sender);
            }
            for broker in BROKERS {
                TestClient::new().offset(broker, request::GET_MAX_OFFSET, "T").await?;
            }
            // Pages of the program's file can be reclaimed, and an unoptimized build has many of them.
            let peak = memory_bytes(&process, "VmHWM:")? - memory_bytes(&process, "RssFile:")?;
            assert!(peak < LIMIT, "the process used {} MiB", peak >> 20);
            Ok(())
        })
    })
}

#[test]
fn topics_are_not_created_near_the_limit() -> TestResult<()> {
    run_isolated(|| {
        let dir = tempfile::tempdir()?;
        let _process = start(dir.path(), 1 << 20)?;
        tokio::runtime::Runtime::new()?.block_on(async {
            let (send, pull) = (send_command("T", None, "a".into()), pull_command("TBW102", QueueOffset(0)));
            for request in [create_topic_command("T", "NORMAL", 1), send, pull] {
                let created = TestClient::new().call(BROKERS[0], request).await;
                let error = created.expect_err("the topic or group must be refused").to_string();
                assert!(error.contains("of its cgroup's memory limit of 1 MiB"), "{error}");
            }
            Ok(())
        })
    })
}
