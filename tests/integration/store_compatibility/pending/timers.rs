//! Timer messages that are pending, delivered or recalled.
//!
//! `write` creates these messages in a fixture store. The checks run after a later release has opened that store.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{RecallRequest, SendResponse};

use super::{DAY_MILLIS, HandlesUsed, wait_for_bodies};
use crate::support::{TestClient, TestResult, create_topic_command, send_command};

const TOPIC: &str = "reminders";

/// Sends a timer message and returns its recall handle.
async fn send(client: &TestClient, broker: &str, body: &'static str, delay_millis: i64) -> TestResult<String> {
    let properties = format!("TIMER_DELAY_MS\u{1}{delay_millis}\u{2}UNIQ_KEY\u{1}{body}\u{2}");
    let response = client.call(broker, send_command(TOPIC, Some(&properties), body.into())).await?;
    Ok(SendResponse::decode(&response.ext)?.recall_handle.ok_or("no recall handle")?.to_owned())
}

async fn recall(client: &TestClient, broker: &str, recall_handle: &str) -> TestResult<()> {
    let mut command = Command { code: request::RECALL_MESSAGE, ..Command::default() };
    RecallRequest { producer_group: Some("examples"), topic: TOPIC, recall_handle }.encode(&mut command.ext);
    client.call(broker, command).await.map(drop)
}

/// Sends a marker timer that is due in a second, and returns the topic's bodies once it has arrived. The timer wheel
/// has then caught up, so any timer that was delivered by mistake is among them.
async fn bodies_after_marker(
    client: &TestClient,
    broker: &str,
    marker: &'static str,
    wanted: &[&str],
) -> TestResult<Vec<String>> {
    send(client, broker, marker, 1_000).await?;
    wait_for_bodies(client, broker, TOPIC, &[wanted, &[marker]].concat()).await
}

/// Creates timer messages in every state. Returns the recall handle of the message `recallable`.
pub async fn write(client: &TestClient, broker: &str) -> TestResult<String> {
    client.call(broker, create_topic_command(TOPIC, "DELAY", 1)).await?;
    recall(client, broker, &send(client, broker, "recalled", DAY_MILLIS).await?).await?;
    let handle = send(client, broker, "recallable", DAY_MILLIS).await?;
    send(client, broker, "in-two-days", 2 * DAY_MILLIS).await?;
    send(client, broker, "in-one-day", DAY_MILLIS).await?;
    assert_eq!(bodies_after_marker(client, broker, "delivered", &[]).await?, ["delivered"]);
    Ok(handle)
}

/// Recalls a timer with the handle from `write`, and checks that no timer is delivered early.
pub async fn check_waiting_and_recall(client: &TestClient, broker: &str, handle: &str) -> TestResult<()> {
    recall(client, broker, handle).await?;
    assert_eq!(bodies_after_marker(client, broker, "soon", &[]).await?, ["delivered", "soon"]);
    Ok(())
}

/// Checks that each timer that was not recalled is delivered once. `handles_used` says whether
/// `check_waiting_and_recall` has run on the store.
pub async fn check_delivered(client: &TestClient, broker: &str, handles_used: HandlesUsed) -> TestResult<()> {
    let second_body = if handles_used == HandlesUsed::Yes { "soon" } else { "recallable" };
    let expected = ["delivered", second_body, "in-one-day", "in-two-days", "last"];
    assert_eq!(bodies_after_marker(client, broker, "last", &expected).await?, expected);
    Ok(())
}
