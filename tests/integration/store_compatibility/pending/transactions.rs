//! Half messages that are open, committed and rolled back.
//!
//! `write` creates these messages in a fixture store. The checks run after a later release has opened that store.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use mqcontainer_env::Tasks;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::headers::transaction::{CheckTransactionState, EndTransaction};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::message_id;
use mqcontainer_protocol::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use mqcontainer_remoting::{Client, Connection, Limits, Request, Service, Transport};
use serde::{Deserialize, Serialize};

use super::{HandlesUsed, wait_for_bodies};
use crate::support::{DEADLINE, TestClient, TestResult, clock, create_topic_command, send_command};

const TOPIC: &str = "payments";

/// The data that a producer needs to commit or roll back a transaction.
#[derive(Deserialize, Serialize)]
pub struct HalfMessage {
    id: String,
    queue_offset: i64,
    physical_offset: i64,
}

impl HalfMessage {
    async fn send(client: &TestClient, broker: &str, id: &'static str) -> TestResult<HalfMessage> {
        let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}examples\u{2}UNIQ_KEY\u{1}{id}\u{2}");
        let response = client.call(broker, send_command(TOPIC, Some(&properties), id.into())).await?;
        let sent = SendResponse::decode(&response.ext)?;
        let (_, physical_offset) = message_id::decode(sent.msg_id).ok_or("no message id")?;
        Ok(HalfMessage { id: id.to_owned(), queue_offset: sent.queue_offset.0, physical_offset: physical_offset.0 })
    }

    fn end_request(&self, commit_or_rollback: i32) -> Command {
        let mut command = Command { code: request::END_TRANSACTION, ..Command::default() };
        let header = EndTransaction {
            producer_group: "examples",
            msg_id: &self.id,
            tran_state_table_offset: QueueOffset(self.queue_offset),
            commit_log_offset: PhysicalOffset(self.physical_offset),
            commit_or_rollback,
            ..EndTransaction::default()
        };
        header.encode(&mut command.ext);
        command
    }
}

/// A producer that commits every transaction that the broker checks, and remembers their ids.
#[derive(Default)]
struct Committer(Mutex<BTreeSet<String>>);

impl Service for Committer {
    fn request(&self, request: Request) {
        let check = CheckTransactionState::decode(&request.command.ext).unwrap();
        let half_message = HalfMessage {
            id: check.msg_id.unwrap().to_owned(),
            queue_offset: check.tran_state_table_offset.0,
            physical_offset: check.commit_log_offset.0,
        };
        self.0.lock().unwrap().insert(half_message.id.clone());
        let _closed = request.connection.push(half_message.end_request(TRANSACTION_COMMIT));
    }

    fn closed(&self, _: &Connection) {}
}

/// Creates half messages in every state. Returns the `HalfMessage` of `open-with-handle`, which is the "handle" with
/// which a check later commits that transaction.
pub async fn write(client: &TestClient, broker: &str) -> TestResult<HalfMessage> {
    client.call(broker, create_topic_command(TOPIC, "TRANSACTION", 1)).await?;
    // An open transaction comes first, so the broker's consumer offset in the half topic cannot advance past the
    // finished ones. The later release therefore reads them again and must recognize that they are finished.
    let half_message = HalfMessage::send(client, broker, "open-with-handle").await?;
    for (id, decision) in [("committed", TRANSACTION_COMMIT), ("rolled-back", TRANSACTION_ROLLBACK)] {
        client.call(broker, HalfMessage::send(client, broker, id).await?.end_request(decision)).await?;
    }
    HalfMessage::send(client, broker, "open").await?;
    Ok(half_message)
}

/// Checks that only the committed message is visible, and then commits the half message that `write` returned.
pub async fn check_waiting_and_commit(client: &TestClient, broker: &str, half_message: &HalfMessage) -> TestResult<()> {
    assert_eq!(wait_for_bodies(client, broker, TOPIC, &["committed"]).await?, ["committed"]);
    client.call(broker, half_message.end_request(TRANSACTION_COMMIT)).await?;
    assert_eq!(wait_for_bodies(client, broker, TOPIC, &["open-with-handle"]).await?, ["committed", "open-with-handle"]);
    Ok(())
}

/// Checks that the broker checks back exactly the open transactions, and delivers each committed message once.
/// `handles_used` says whether `check_waiting_and_commit` has run on the store.
pub async fn check_delivered(client: &TestClient, broker: &str, handles_used: HandlesUsed) -> TestResult<()> {
    let (committer, transport) = (Arc::new(Committer::default()), Transport::new(Limits::default()));
    let clock = clock::current();
    let producer = Client::new(&"producer".into(), &transport, clock, &Tasks::new(), Some(committer.clone()));
    let body = br#"{"clientID":"producer","producerDataSet":[{"groupName":"examples"}]}"#.to_vec().into();
    producer.call(broker, Command { code: request::HEART_BEAT, body, ..Command::default() }, DEADLINE).await?;

    let expected = ["committed", "open", "open-with-handle"];
    let mut bodies = wait_for_bodies(client, broker, TOPIC, &expected).await?;
    bodies.sort();
    assert_eq!(bodies, expected);
    let checked: Vec<String> = committer.0.lock().unwrap().iter().cloned().collect();
    assert_eq!(checked, if handles_used == HandlesUsed::Yes { &expected[1..2] } else { &expected[1..] });
    Ok(())
}
