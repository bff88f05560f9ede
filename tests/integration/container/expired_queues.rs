//! Queue offsets of a queue whose messages all expired before a slave began to replicate. They must continue where they
//! left off, even if the slave's data is all that remains.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use tempfile::TempDir;

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, slave_table, until};

/// Configures small commit log files that expire immediately.
const EXPIRE_AT_ONCE: &str =
    "mappedFileSizeCommitLog = \"1MiB\"\nmaxMessageSize = \"64KiB\"\nfileReservedTime = \"0h\"\n";

/// A stopped master and slave. The master had forty messages in the topic `quiet`, which expired before the slave first
/// connected.
struct StoppedPair {
    dir: TempDir,
    /// The `[[broker]]` tables of both brokers.
    tables: String,
    /// The master's port.
    port: u16,
    /// The master's address.
    address: String,
    peer: TestClient,
}

impl StoppedPair {
    async fn new() -> TestResult<StoppedPair> {
        let (port, slave_port, peer) = (free_port(), free_port(), TestClient::new());
        let [address, slave] = [port, slave_port].map(|port| format!("127.0.0.1:{port}"));
        let master = broker_table("a", port) + EXPIRE_AT_ONCE;
        let running = TestContainer::start(&master).await?;
        for _ in 0..40 {
            peer.send(&address, "quiet", "old").await?;
        }
        // Fill several commit log files with messages of 60,000 bytes, so that the first file can be deleted.
        for number in 0..60 {
            peer.send(&address, "T", &format!("{number:060000}")).await?;
        }
        until("the messages of the quiet queue have expired", async || {
            let delete_expired = Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() };
            let min_offset = peer.offset(&address, request::GET_MIN_OFFSET, "quiet").await;
            peer.call(&address, delete_expired).await.is_ok()
                && min_offset.is_ok_and(|min_offset| min_offset == QueueOffset(40))
        })
        .await;
        let dir = running.stop().await;

        let tables = format!("{master}{}{EXPIRE_AT_ONCE}", slave_table("a", 1, slave_port, dir.path()));
        let running = TestContainer::start_in(dir, &tables, |env| env).await?;
        until("the slave has replicated the commit log", async || {
            let max_offset = peer.offset(&slave, request::GET_MAX_OFFSET, "T").await;
            max_offset.is_ok_and(|max_offset| max_offset == QueueOffset(60))
        })
        .await;
        let dir = running.stop().await;
        Ok(StoppedPair { dir, tables, port, address, peer })
    }

    /// Starts the brokers in `tables` and asserts that the next message in the topic `quiet` gets queue offset 40.
    async fn assert_offsets_continue(self, tables: &str) -> TestResult<()> {
        let running = TestContainer::start_in(self.dir, tables, |env| env).await?;
        self.peer.disconnect(&self.address);
        let sent = std::cell::Cell::new(None);
        until("the master accepts messages", async || {
            sent.set(self.peer.send(&self.address, "quiet", "new").await.ok());
            sent.get().is_some()
        })
        .await;
        assert_eq!(sent.get(), Some(QueueOffset(40)));
        running.stop().await;
        Ok(())
    }
}

#[apply(simulated_test!)]
async fn a_promoted_late_slave_continues_the_offsets_of_an_expired_queue() -> TestResult<()> {
    let pair = StoppedPair::new().await?;
    // The master and its disk are lost.
    std::fs::remove_dir_all(pair.dir.path().join("a"))?;
    let store = pair.dir.path().join("a-1");
    let promoted =
        format!("{}storePathRootDir = \"{}\"\n{EXPIRE_AT_ONCE}", broker_table("a", pair.port), store.display());
    pair.assert_offsets_continue(&promoted).await
}

#[apply(simulated_test!)]
async fn a_resynced_master_continues_the_offsets_of_an_expired_queue() -> TestResult<()> {
    let pair = StoppedPair::new().await?;
    // A file named `give-way` makes the master discard its commit log and copy that of its slave (a resync).
    std::fs::write(pair.dir.path().join("a/give-way"), "")?;
    let tables = pair.tables.clone();
    pair.assert_offsets_continue(&tables).await
}
