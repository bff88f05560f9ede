//! Rejects the requests whose requirements the broker cannot meet in its current role.
//!
//! Most checks here reject requests on a slave (Java: `rejectRequest` of the processors,
//! `HookUtils.checkBeforePutMessage`, `AdminBrokerProcessor`).
//!
//! Java 5.5.0 has a check that rejects metadata changes (`validateSlave`) but does not call it, so a Java slave accepts
//! such a change and loses it at the next sync from the master. Tools such as the OpenMessaging Benchmark rely on that
//! when they create a topic on every replica, so a slave forwards a creation to its master.
//!
//! These checks let all other requests through, so a slave serves pulls, accepts offsets, tracks clients, locks queues
//! and responds to admin tools. A request's handler may have its own check: for example, a slave serves POP only as
//! acting master.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::forwarded;
use mqcontainer_protocol::requests::Requirement;

use super::dledger::check_leadership;
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::ha::HaState;
use crate::features::responses::PendingResponses;
use crate::tables::metadata::Metadata;

/// Whether a broker can serve the requests that need a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mastership {
    Serving,
    /// The broker is still the master, but has begun a planned handover.
    HandingOver,
    /// The broker is the master, but lacks its lease or the replicas that a send needs, or is saving corrected offsets.
    Waiting,
    Slave,
}

impl HaState {
    pub(crate) fn mastership(&self, context: &BrokerContext) -> Mastership {
        let has_lease =
            !self.is_fenced(context) && self.dledger_member().is_none_or(|member| member.has_leader_lease());
        if context.is_slave() {
            Mastership::Slave
        } else if self.is_in_planned_handover() {
            Mastership::HandingOver
        } else if has_lease && self.condition.unsaved_lowering.is_none() && self.required_durability(context).is_ok() {
            Mastership::Serving
        } else {
            Mastership::Waiting
        }
    }

    /// Returns whether this master has stopped accepting requests in order to pass its role to another replica.
    pub(crate) fn is_in_planned_handover(&self) -> bool {
        match self.controller_replica() {
            Some(replica) => replica.as_master().is_some_and(|master| master.is_handing_over()),
            None => self.dledger_member().is_some_and(|member| member.raft().transfer_target().is_some()),
        }
    }
}

/// Returns whether this broker passes the request on to its master. A request is forwarded only once, because two
/// replicas may each take the other for the master during a failover.
pub(crate) fn is_for_master(context: &BrokerContext, command: &Command) -> bool {
    forwarded::applies_to(command.code) && context.is_slave() && forwarded::caller(command).is_none()
}

/// Rejects requests that would make a slave diverge from its master: appends (`Write`), topic and group changes
/// (`Tables`) and offset resets (`Rewind`). Also rejects reads if `slaveReadEnable` is false.
pub(crate) fn check_allowed_on_slave(
    context: &BrokerContext,
    code: i32,
    requirement: Requirement,
) -> Result<(), Error> {
    if !context.is_slave() {
        return Ok(());
    }
    let broker = || context.identity.name.clone();
    match requirement {
        Requirement::Write if matches!(code, request::END_TRANSACTION | request::RECALL_MESSAGE) => {
            Err(Error::MasterOnlyOperation { broker: broker() })
        }
        Requirement::Write => Err(Error::SlaveNotWritable { broker: broker() }),
        Requirement::Read if !context.config.requests.slave_read => Err(Error::SlaveNotReadable { broker: broker() }),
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

/// Rejects a request whose requirements the broker cannot meet in its current role.
pub(crate) fn check_requirements(
    metadata: &Metadata,
    ha: &HaState,
    responses: &PendingResponses,
    context: &BrokerContext,
    code: i32,
    requirements: Requirement,
) -> Result<(), Error> {
    ha.check_pre_online(context, requirements)?;
    ha.check_no_slave_is_ahead(requirements)?;
    check_leadership(metadata, ha, responses, context, requirements)?;
    check_allowed_on_slave(context, code, requirements)?;
    ha.check_complete(context, code, requirements)?;
    check_change_can_last(ha, context, code, requirements)
}

/// Rejects a change of offsets or locks that the next master would not get.
fn check_change_can_last(
    ha: &HaState,
    context: &BrokerContext,
    code: i32,
    requirement: Requirement,
) -> Result<(), Error> {
    let would_be_lost = match code {
        request::UPDATE_CONSUMER_OFFSET => !ha.accepts_offset_commits(context),
        request::LOCK_BATCH_MQ | request::UNLOCK_BATCH_MQ => {
            ha.has_left() || context.config.uses_elections() && context.is_slave()
        }
        _ => requirement == Requirement::Rewind && ha.has_left(),
    };
    match would_be_lost {
        false => Ok(()),
        true if context.config.uses_elections() => Err(ha.not_leader_error(context)),
        true => Err(Error::Busy { reason: "this broker is stopping, try again".to_owned() }),
    }
}
