//! Work that was pending when an earlier release wrote the test stores: timers, half messages, popped messages and lite
//! topics.
//!
//! Each kind also has finished work, which must stay finished. The body of a message describes its state. The tests
//! reopen the stores with a later release, to check that it continues the pending work.

mod lite;
mod pops;
mod timers;
mod transactions;

use std::path::Path;

use bytes::Bytes;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::store_compatibility::contents;
use crate::support::{TestClient, TestResult, until};

/// Timers and popped messages are due this long after they were written.
const DAY_MILLIS: i64 = 86_400_000;

/// The handles that the clients of one broker held when the broker stopped.
#[derive(Deserialize, Serialize)]
pub struct Handles {
    /// The recall handle of a timer message.
    recall: String,
    /// The receipt handle of a popped message.
    pop: String,
    half_message: transactions::HalfMessage,
}

/// Whether [`check_pending_and_use_handles`] has run on the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HandlesUsed {
    No,
    Yes,
}

/// Creates every kind of pending work on a broker, and returns the handles with which clients can finish some of it.
pub async fn write(client: &TestClient, broker: &str, broker_name: &str) -> TestResult<Handles> {
    let recall = timers::write(client, broker).await?;
    let half_message = transactions::write(client, broker).await?;
    let pop = pops::write(client, broker, broker_name).await?;
    lite::write(client, broker, broker_name).await?;
    Ok(Handles { recall, pop, half_message })
}

/// Waits until a store has saved the last ack of [`write`]. Ordered and lite acks only advance a consumer offset, which
/// is lost if the broker is killed before saving it.
pub async fn wait_until_saved(store: &Path) {
    until("the consumer offsets are saved", || async {
        let file = std::fs::read(store.join("config/lmqConsumerOffset.json")).unwrap_or_default();
        serde_json::from_slice::<Value>(&file).is_ok_and(|offsets| offsets["offsetTable"][lite::OFFSET_KEY]["0"] == 1)
    })
    .await;
}

/// Checks that nothing is delivered early, and that the old handles still work.
pub async fn check_pending_and_use_handles(client: &TestClient, broker: &str, handles: &Handles) -> TestResult<()> {
    timers::check_waiting_and_recall(client, broker, &handles.recall).await?;
    transactions::check_waiting_and_commit(client, broker, &handles.half_message).await?;
    pops::check_waiting_and_ack(client, broker, &handles.pop).await
}

/// Checks that all pending work is delivered exactly once, and that no finished work is delivered again.
pub async fn check_delivered(client: &TestClient, broker: &str, handles_used: HandlesUsed) -> TestResult<()> {
    timers::check_delivered(client, broker, handles_used).await?;
    transactions::check_delivered(client, broker, handles_used).await?;
    pops::check_delivered(client, broker, handles_used).await?;
    lite::check_delivered(client, broker).await?;
    contents::check_delayed(client, broker).await
}

async fn create_group(client: &TestClient, broker: &str, group: &Value) -> TestResult<()> {
    let body = Bytes::from(group.to_string()).into();
    let command = Command { code: request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body, ..Command::default() };
    client.call(broker, command).await.map(drop)
}

/// Waits until queue 0 of a topic contains all bodies in `wanted`, and returns the bodies in the queue.
async fn wait_for_bodies(client: &TestClient, broker: &str, topic: &str, wanted: &[&str]) -> TestResult<Vec<String>> {
    let bodies = || client.pull(broker, topic, QueueOffset(0));
    until(&format!("{topic} has {wanted:?}"), || async {
        bodies().await.is_ok_and(|bodies| wanted.iter().all(|wanted| bodies.iter().any(|body| body == wanted)))
    })
    .await;
    bodies().await
}
