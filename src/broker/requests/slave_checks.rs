//! What a slave refuses (Java: `rejectRequest` of the processors, `HookUtils.checkBeforePutMessage`, `AdminBrokerProcessor`).
//!
//! Java 5.5.0 has the refusal of changed tables (`validateSlave`) and does not call it: there such a change is gone with the next copy of the
//! master's tables.
//!
//! Everything else it does like a master: it gives messages out, takes offsets, knows clients, locks queues, answers tools.

use crate::broker::engine::context::Turn;
use crate::broker::error::Error;
use crate::protocol::codes::request;
use crate::protocol::requests::Requirement;

/// Refuses what would make this broker another than the master that it copies.
pub(super) fn check_slave(turn: &Turn, code: i32, requirements: Requirement) -> Result<(), Error> {
    if !turn.is_slave() {
        return Ok(());
    }
    let broker = || turn.identity.name.clone();
    match requirements {
        Requirement::Write if matches!(code, request::END_TRANSACTION | request::RECALL_MESSAGE) => {
            Err(Error::MasterOnlyOperation { broker: broker() })
        }
        Requirement::Write => Err(Error::SlaveNotWritable { broker: broker() }),
        Requirement::Read if !turn.config.requests.slave_read => Err(Error::SlaveNotReadable { broker: broker() }),
        Requirement::Tables => {
            let reason = "Can't modify topic or subscription group from slave broker, please execute it from master \
                          broker."
                .to_owned();
            Err(Error::Failed { reason })
        }
        Requirement::Rewind => Err(Error::Failed { reason: "Can not reset offset in slave broker".to_owned() }),
        _ => Ok(()),
    }
}
