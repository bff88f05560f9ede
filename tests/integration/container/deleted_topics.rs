//! Tests that the broker closes the files of a deleted topic.

use std::fs;
use std::path::Path;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;

use crate::support::{NO_FAST_FAILURE, TestClient, TestContainer, TestResult, broker_table, free_port, until};

/// Returns whether this process holds a file under `dir` open, deleted or not.
fn has_open_file_under(dir: &Path) -> bool {
    let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
    descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok()).any(|file| file.starts_with(dir))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_files_of_a_deleted_topic_are_closed() -> TestResult<()> {
    let port = free_port();
    let (tables, broker) = (broker_table("a", port) + NO_FAST_FAILURE, format!("127.0.0.1:{port}"));
    let running = TestContainer::start(&tables).await?;
    TestClient::new().send(&broker, "t", "text").await?;
    // Restart the broker, so that the pull has to open the consume queue's file.
    let (running, peer) = (TestContainer::start_in(running.stop().await, &tables, |env| env).await?, TestClient::new());
    peer.pull_all(&broker, "t", 1).await?;
    let queues = running.file("a/consumequeue/t").canonicalize()?;
    assert!(has_open_file_under(&queues));
    let mut delete = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
    delete.ext.set("topic", "t");
    peer.call(&broker, delete).await?;
    until("the files are closed", || async { !has_open_file_under(&queues) }).await;
    running.stop().await;
    Ok(())
}
