//! What must hold while a replica moves: enough replicas stay in sync, and no message, offset, timer or transaction is
//! lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mqcontainer::admin::{AdminClient, Broker};
use mqcontainer_protocol::command::Command;
use tokio::task::JoinHandle;

use super::nodes::nodes;
use crate::site::Load;
use crate::support::cluster::Cluster;
use crate::support::pending_work::{commit_offset, committed_offset, open_transaction, send_timer};
use crate::support::{DEADLINE, TestClient, TestResult, until};

/// The replication rate at which a new replica needs three seconds for the backlog.
pub const BYTES_PER_SECOND: usize = 1 << 20;
const BACKLOG_MESSAGES: usize = 24;
const BACKLOG_MESSAGE_BYTES: usize = 128 << 10;
/// A replica is in sync if it lacks less than this, which is a sixth of the backlog and many seconds of the load.
const LAG_BYTES_MAX: i64 = 512 << 10;
const COMMITTED_OFFSET: i64 = 7;

/// Stores three MiB, which a new replica has to copy.
pub async fn send_backlog(client: &TestClient, broker: &str) -> TestResult<()> {
    for _ in 0..BACKLOG_MESSAGES {
        client.send(broker, "backlog", &"x".repeat(BACKLOG_MESSAGE_BYTES)).await?;
    }
    Ok(())
}

/// Counts the running replicas whose log is nearly as long as the longest. Unlike a master's own count, this one also
/// exists while the master changes.
async fn count_in_sync(admin: &AdminClient, replicas: &[Broker]) -> usize {
    let mut log_ends = Vec::new();
    for replica in replicas {
        log_ends.extend(admin.runtime_info(replica).await.ok().and_then(|info| info.commit_log_max_offset()));
    }
    let longest = log_ends.iter().copied().max().unwrap_or(0);
    log_ends.iter().filter(|end| longest - **end < LAG_BYTES_MAX).count()
}

/// Takes samples of a count, without a pause that a step of a procedure could fit into.
pub struct Watch {
    should_stop: Arc<AtomicBool>,
    samples: JoinHandle<Vec<usize>>,
}

impl Watch {
    pub fn start<F: Future<Output = usize> + Send>(count: impl Fn() -> F + Send + 'static) -> Watch {
        let should_stop = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&should_stop);
        let samples = tokio::spawn(async move {
            let mut samples = Vec::new();
            while !is_stopped.load(Ordering::Relaxed) {
                samples.push(count().await);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            samples
        });
        Watch { should_stop, samples }
    }

    /// Asserts that the count has risen above `before` for the move, and has never been below it.
    pub async fn assert_never_below(self, before: usize) -> TestResult<()> {
        self.should_stop.store(true, Ordering::Relaxed);
        let mut samples = self.samples.await?;
        samples.dedup();
        assert!(
            samples.iter().all(|count| *count >= before) && samples.contains(&(before + 1)),
            "in sync: {samples:?}"
        );
        Ok(())
    }
}

/// A load on the broker name `a`, its pending work, and a watch on its replicas.
pub struct Witness {
    client: TestClient,
    load: Load,
    commit: Command,
    in_sync: Watch,
    in_sync_before: usize,
}

impl Witness {
    /// Starts the containers, of which `replicas` have a replica, and gives these work.
    pub async fn start(cluster: &mut Cluster, replicas: usize) -> TestResult<Witness> {
        cluster.start();
        cluster.await_health(replicas);
        for definition in ["topic create t --queues 1", "topic create backlog --queues 1", "group create g"] {
            cluster.shell().ok(definition);
        }
        let client = TestClient::new();
        let master = &cluster.hosts[cluster.master()].broker("a");
        send_backlog(&client, master).await?;
        let load = Load::start_with(&cluster.namesrvs(), "load", &["a"], TestClient::new);
        load.advance().await;
        commit_offset(&client, master, COMMITTED_OFFSET).await?;
        send_timer(&client, master, "distant", 3_600).await?;
        let commit = open_transaction(&client, master).await?;

        let admin = AdminClient::new(&cluster.namesrvs()).with_timeout(DEADLINE);
        let brokers: Arc<[Broker]> = nodes(cluster).map(|node| Broker::from_address(&node.broker("a"))).collect();
        until("all replicas have the backlog", || async { count_in_sync(&admin, &brokers).await == replicas }).await;
        let in_sync = Watch::start(move || {
            let admin = admin.clone();
            let brokers = Arc::clone(&brokers);
            async move { count_in_sync(&admin, &brokers).await }
        });
        Ok(Witness { client, load, commit, in_sync, in_sync_before: replicas })
    }

    /// Sends a timer that is due during the next steps, and waits for more acknowledged messages.
    pub async fn send_near_timer(&self, cluster: &Cluster) -> TestResult<()> {
        self.load.advance().await;
        send_timer(&self.client, &cluster.hosts[cluster.master()].broker("a"), "near", 1).await
    }

    /// Asserts that the current master has everything, and that there were never fewer in-sync replicas.
    pub async fn assert_nothing_lost(self, cluster: &Cluster) -> TestResult<()> {
        self.load.advance().await;
        self.in_sync.assert_never_below(self.in_sync_before).await?;
        let mut expected = self.load.stop().await;
        expected.extend(["near", "transaction"].map(str::to_owned));
        cluster.shell().json_when("broker list", |brokers| {
            let pending = &brokers[0]["pending"];
            pending["timers"] == 1 && pending["transactions"] == 1
        });
        let master = &cluster.hosts[cluster.master()].broker("a");
        assert_eq!(committed_offset(&self.client, master).await?, COMMITTED_OFFSET);
        self.client.call(master, self.commit).await?;
        until("every acknowledged message is readable", || async {
            BTreeSet::from_iter(cluster.shell().ok("read t").lines().map(str::to_owned)).is_superset(&expected)
        })
        .await;
        cluster.shell().await_messages("backlog", BACKLOG_MESSAGES);
        Ok(())
    }
}
