//! State that a broker must keep for queue 0 of the topic `t`: the offset of the group `g`, timers and transactions.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::OffsetResponse;
use mqcontainer_protocol::headers::send::SendResponse;

use super::requests::command;
use super::{TestClient, TestResult, send_command};

const OFFSET_FIELDS: [(&str, &str); 3] = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "0")];

pub async fn commit_offset(client: &TestClient, broker: &str, offset: i64) -> TestResult<()> {
    let mut commit = command(request::UPDATE_CONSUMER_OFFSET, &OFFSET_FIELDS);
    commit.ext.set("commitOffset", offset);
    client.call(broker, commit).await.map(drop)
}

pub async fn committed_offset(client: &TestClient, broker: &str) -> TestResult<i64> {
    let response = client.call(broker, command(request::QUERY_CONSUMER_OFFSET, &OFFSET_FIELDS)).await?;
    Ok(OffsetResponse::decode(&response.ext)?.offset.0)
}

pub async fn send_timer(client: &TestClient, broker: &str, body: &str, delay_seconds: u32) -> TestResult<()> {
    let properties = format!("TIMER_DELAY_SEC\u{1}{delay_seconds}\u{2}UNIQ_KEY\u{1}{body}\u{2}");
    client.call(broker, send_command("t", Some(&properties), body.to_owned().into())).await.map(drop)
}

/// Sends a half message, and returns the request that commits it.
pub async fn open_transaction(client: &TestClient, broker: &str) -> TestResult<Command> {
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}examples\u{2}UNIQ_KEY\u{1}transaction\u{2}";
    let response = client.call(broker, send_command("t", Some(properties), "transaction".into())).await?;
    let sent = SendResponse::decode(&response.ext)?;
    let mut commit = command(request::END_TRANSACTION, &[("producerGroup", "examples"), ("commitOrRollback", "8")]);
    commit.ext.set("tranStateTableOffset", sent.queue_offset.0);
    // The last 16 digits of the id are the commit log offset.
    commit.ext.set("commitLogOffset", i64::from_str_radix(&sent.msg_id[sent.msg_id.len() - 16..], 16)?);
    Ok(commit)
}
