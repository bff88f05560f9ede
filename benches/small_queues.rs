//! Benchmark of a broker with very many small queues: its start time, memory, open files and disk space.
//!
//! Run it with `cargo bench --bench small_queues [-- QUEUES]`. It runs the binary on a store with 100,000 light message
//! queues by default. Lite topics are stored and loaded in the same way. The files are in the page cache.

#![allow(clippy::disallowed_methods, reason = "a measurement reads the clock and the file system")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot continue panics")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mqcontainer::protocol::codes::request;

use support::light_queues::{self, CONFIG_LINES};
use support::process::Process;
use support::{NO_FAST_FAILURE, TestClient, TestResult, broker_table, configuration, free_port};

const DEFAULT_QUEUES: usize = 100_000;
const QUEUES_PER_MESSAGE: usize = 4;

struct Bench {
    config: PathBuf,
    store: PathBuf,
    address: String,
    queues: usize,
    /// The number of messages in each queue.
    messages: i64,
}

fn queue_name(index: usize) -> String {
    format!("%LMQ%devices%{index}%")
}

impl Bench {
    /// Starts the broker, checks its last queue and prints one row.
    async fn start(&self, situation: &str) -> TestResult<Process> {
        let started = Instant::now();
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        let process = Process::start(command.args(["--log", "warn", "run", "-c"]).arg(&self.config))?;
        let seconds = started.elapsed().as_secs_f64();
        let status = fs::read_to_string(format!("/proc/{}/status", process.pid()))?;
        let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap_or_default().trim();
        let files = fs::read_dir(format!("/proc/{}/fd", process.pid()))?.count();
        println!("{situation:<38} {seconds:>7.2} {memory:>12} {files:>10}");
        let max_offset =
            TestClient::new().offset(&self.address, request::GET_MAX_OFFSET, &queue_name(self.queues - 1)).await?;
        assert_eq!(max_offset.0, self.messages, "the last queue has lost messages");
        Ok(process)
    }

    /// Adds one message to each queue.
    async fn send(&mut self) -> TestResult<()> {
        let (peer, names) = (TestClient::new(), (0..self.queues).map(queue_name).collect::<Vec<_>>());
        for names in names.chunks(QUEUES_PER_MESSAGE) {
            peer.call(&self.address, light_queues::send("devices", &names.join(","), "", "state")).await?;
        }
        self.messages += 1;
        Ok(())
    }
}

/// Returns the bytes and the inodes that a directory tree uses.
fn disk_usage(path: &Path) -> TestResult<(u64, u64)> {
    let metadata = fs::metadata(path)?;
    let (mut bytes, mut inodes) = (metadata.blocks() * 512, 1);
    for entry in metadata.is_dir().then(|| fs::read_dir(path)).transpose()?.into_iter().flatten() {
        let below = disk_usage(&entry?.path())?;
        (bytes, inodes) = (bytes + below.0, inodes + below.1);
    }
    Ok((bytes, inodes))
}

#[tokio::main]
async fn main() -> TestResult<()> {
    let queues = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(DEFAULT_QUEUES).max(1);
    let (dir, port) = (tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?, free_port());
    // Only a shutdown or a recovery saves a checkpoint, so that each kill leaves a known state.
    let table =
        broker_table("a", port) + NO_FAST_FAILURE + CONFIG_LINES + "flushConsumeQueueThoroughInterval = \"1h\"\n";
    let (config, store) = (dir.path().join("container.toml"), dir.path().join("a"));
    fs::write(&config, configuration(dir.path(), free_port(), free_port(), &table))?;
    let mut bench = Bench { config, store, address: format!("127.0.0.1:{port}"), queues, messages: 0 };
    println!("{:<38} {:>7} {:>12} {:>10}", format!("start with {queues} queues"), "seconds", "memory", "open files");

    let process = bench.start("empty store").await?;
    bench.send().await?;
    process.kill()?;
    let process = bench.start("after a kill, no queue files yet").await?;
    // Let the checkpoint that follows a recovery finish, because it can take longer than a shutdown may.
    while !bench.store.join("consumequeue").join(queue_name(queues - 1)).exists() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    process.stop()?;

    bench.start("after a shutdown").await?.kill()?;
    let process = bench.start("after a kill, all queues idle").await?;
    bench.send().await?;
    // Simulate the worst case, a kill after all queue files are written but before the checkpoint is saved: shut down
    // gracefully, then restore the old `checkpoint` and `abort` files.
    let checkpoint = fs::read(bench.store.join("checkpoint"))?;
    let abort = fs::read(bench.store.join("abort"))?;
    process.stop()?;
    fs::write(bench.store.join("checkpoint"), checkpoint)?;
    fs::write(bench.store.join("abort"), abort)?;
    bench.start("after a kill during a checkpoint").await?.kill()?;

    let (bytes, inodes) = disk_usage(&bench.store.join("consumequeue"))?;
    println!("each queue uses {} bytes of disk and {} inodes", bytes / queues as u64, inodes / queues as u64);
    Ok(())
}
