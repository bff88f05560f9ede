//! Replicas repair each other's commit logs, and no reader moves past a record that a replica can still supply.

mod absent_replica;
mod every_mode;
mod group;
mod pending_work;
mod unreadable;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::record::{BodyCrc, records};

/// The positions in a record of its body, and of the lowest bytes of its queue id and queue offset.
const BODY_AT: u64 = 88;
const QUEUE_ID_AT: u64 = 15;
const QUEUE_OFFSET_AT: u64 = 27;

fn bodies(response: &Command) -> Vec<String> {
    let body = response.body.to_bytes();
    records(&body, BodyCrc::Check).map(|record| String::from_utf8_lossy(record.unwrap().body).into_owned()).collect()
}

/// Returns the bodies that `Replica::send_numbered` sends.
fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{number:03}")).collect()
}
