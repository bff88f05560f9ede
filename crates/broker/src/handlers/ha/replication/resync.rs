//! Reports a conflict between commit logs, and handles the requests that resolve it. `admin/resync/` sends them.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::resync::{LogStanding, ResyncRequest, Standing, StandingRequest};
use mqcontainer_protocol::command::Command;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, decode_body, ok_json};
use crate::features::ha::HaState;
use crate::features::ha::controller_mode::Replica;
use crate::messages::action::Action;
use crate::messages::outcome::Outcome;
use crate::tables::metadata::Metadata;

/// The finding of a replica whose log has another history than its group's.
pub(super) const UNRELATED_LOG: &str = "the commit log of this replica is unrelated to the master's";

/// Tells the operator what follows from `finding`, and what to do.
pub(super) fn describe_divergence(context: &BrokerContext, finding: &str) -> String {
    format!(
        "diverged: {finding}, so this replica keeps its data and stops replicating. If a disk or a path is wrong, \
         correct it. Otherwise {}",
        describe_choice(context)
    )
}

/// Names no address, because either side may have the log that matters.
fn describe_choice(context: &BrokerContext) -> String {
    format!(
        "choose a log with {}, where ADDRESS is a replica that has the \
         messages you need. The other log is quarantined, so first compare their lengths with --dry-run",
        Advice::keep_log(&context.identity.name)
    )
}

impl HaState {
    /// Returns how the local log relates to the one that the group uses.
    pub(crate) fn standing(&self, context: &BrokerContext) -> Standing {
        let replica = self.controller_replica();
        if !context.is_slave() {
            Standing::Master
        } else if self.divergence_reason().is_some() || replica.is_some_and(Replica::has_unrelated_log) {
            Standing::Diverged
        } else if self.follows_matching_log() || replica.is_some_and(Replica::awaits_election) {
            Standing::Matching
        } else {
            Standing::Unknown
        }
    }

    /// Describes a log that the Controller rejects: this replica's, or that of one which `status` cannot see.
    pub(super) fn describe_rejected_log(&self, context: &BrokerContext) -> Option<String> {
        let replica = self.controller_replica()?;
        if let Some(advice) = replica.generation_refusal() {
            return Some(format!("has no role: {advice}"));
        }
        if replica.has_unrelated_log() {
            return Some(format!("has no role: {}", describe_divergence(context, UNRELATED_LOG)));
        }
        let address = self.links.unlisted_replicas(context.time.steady).next().filter(|_| !self.is_following())?;
        Some(format!(
            "has a commit log that is unrelated to that of the replica at {address}, which keeps its data and gets no \
             role; {}",
            describe_choice(context)
        ))
    }

    /// Handles GET_LOG_STANDING.
    pub(crate) fn log_standing(
        &mut self,
        metadata: &Metadata,
        context: &BrokerContext,
        command: &Command,
    ) -> Result<Command, Error> {
        let request: StandingRequest = decode_body(command)?;
        check_name(context, &request.broker_name)?;
        let now = context.time.steady;
        let address = context.config.client_endpoint();
        if let Some(other) = request.unlisted_replica.filter(|other| *other != address) {
            self.links.on_unlisted_replica(now, other);
        }
        Ok(ok_json(&LogStanding {
            cluster_name: context.identity.cluster.clone(),
            address,
            standing: self.standing(context),
            log_end: context.view.log_range().1,
            is_unused: !metadata.has_held_data(&context.view),
            unlisted_replicas: self.links.unlisted_replicas(now).map(str::to_owned).collect(),
            controllers: context.config.controller_mode.iter().flat_map(|mode| mode.controllers.clone()).collect(),
            has_java_controllers: self.controller_replica().is_some_and(Replica::has_java_controller),
            generation: self.generation,
            place: self.place(&context.config),
        }))
    }
}

/// Handles RESYNC.
pub(crate) fn resync(
    metadata: &Metadata,
    context: &BrokerContext,
    to: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Outcome, Error> {
    let request: ResyncRequest = decode_body(command)?;
    check_name(context, &request.broker_name)?;
    if !context.is_slave() && !request.replaces_group_log {
        return Err(Error::Failed { reason: "this replica has become the master, and keeps its log".to_owned() });
    }
    if request.only_if_unused && metadata.has_held_data(&context.view) {
        return Err(Error::Failed { reason: "this replica has received data, and keeps its log".to_owned() });
    }
    actions.push(Action::Resync { to });
    Ok(Outcome::Deferred)
}

fn check_name(context: &BrokerContext, name: &str) -> Result<(), Error> {
    if name == context.identity.name {
        return Ok(());
    }
    Err(Error::InvalidParameter { reason: format!("this is a replica of {}", context.identity.name) })
}
