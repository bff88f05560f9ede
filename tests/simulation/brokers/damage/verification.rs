//! The requests of `mqcontainer broker verify`.

use std::rc::Rc;

use mqcontainer_protocol::codes::{own, response};
use mqcontainer_protocol::command::Command;
use serde::Deserialize;

use super::{DamagedGroup, POLL_MILLIS, WAIT_MILLIS};
use crate::brokers::cluster::ResponseSlot;
use crate::brokers::older_tables::CALL_TIMEOUT_MILLIS;

const BYTES_PER_SECOND: u64 = 2 << 20;

#[derive(Debug, Default, Deserialize)]
pub struct Report {
    state: String,
    pub repaired: u64,
    pub unrepaired: u64,
    pub conflicts: u64,
    unreached: Vec<String>,
    error: Option<String>,
}

pub fn send(group: &mut impl DamagedGroup, member: usize, action: &str) -> ResponseSlot {
    let body = format!(r#"{{"action":"{action}","bytesPerSecond":{BYTES_PER_SECOND}}}"#);
    let command = Command { code: own::VERIFY_STORE, body: body.into_bytes().into(), ..Command::default() };
    let slot = ResponseSlot::default();
    group.call_member(member, member, command, Rc::clone(&slot));
    slot
}

/// Returns an empty report if the member does not respond.
fn call(group: &mut impl DamagedGroup, member: usize, action: &str) -> Result<Report, String> {
    let slot = send(group, member, action);
    let deadline = group.now() + CALL_TIMEOUT_MILLIS;
    while slot.borrow().is_none() && group.now() < deadline {
        group.advance(POLL_MILLIS);
    }
    let Some(response) = slot.take() else { return Ok(Report::default()) };
    if response.code != response::SUCCESS {
        return Err(format!("{member} refuses the verification: {:?}", response.remark));
    }
    serde_json::from_slice(&response.body.to_bytes()).map_err(|error| error.to_string())
}

/// Verifies a member's log from its start. Like an operator, it tries again if a replica was not reached.
pub fn run(group: &mut impl DamagedGroup, member: usize) -> Result<Report, String> {
    group.note(format!("{member} is verified"));
    let deadline = group.now() + WAIT_MILLIS;
    // A verification from the fault phase may have passed a record before it was damaged.
    call(group, member, "stop")?;
    let mut report = Report::default();
    while group.now() < deadline {
        report = call(group, member, if report.state == "running" { "status" } else { "start" })?;
        if report.state == "finished" && report.unreached.is_empty() && report.error.is_none() {
            return Ok(report);
        }
    }
    Err(format!("the verification of {member} does not finish: {report:?}"))
}
