//! The registrar's decisions for one broker without its tasks and connections, for the simulated cluster.

use std::time::Duration;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{BrokerIdentity, Moment, Now};

use super::RegistrationUpdate;
use super::calls::{self, EncodedBody};
use super::plan::{Call, CallKind, Outcome, RegistrationPlan, Timestamps};
use crate::messages::action::RegistrationInfo;
use crate::{MasterAddresses, Members};

/// The registrations of one broker with all NameServers.
#[derive(Debug)]
pub struct SimulatedRegistrar {
    plan: RegistrationPlan,
    identity: BrokerIdentity,
}

/// A request that the caller must send, and then pass to [`SimulatedRegistrar::complete`].
#[derive(Debug)]
pub struct NameServerCall(Call);

impl NameServerCall {
    /// Returns the NameServer's address.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.0.server
    }

    /// Returns how long to wait for the response, or `None` for a one-way request.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        (self.0.kind != CallKind::Heartbeat).then(|| self.0.timeout())
    }

    /// Builds the request.
    ///
    /// # Errors
    /// The registration exceeds the size limit.
    pub fn command(&self) -> Result<Command, String> {
        if let Some(changes) = calls::changes_command(&self.0) {
            return Ok(changes.run());
        }
        let Call { payload, kind, .. } = &self.0;
        let body = match kind {
            CallKind::Register => EncodedBody::new(&payload.registration, payload.topics.as_ref())?,
            _ => EncodedBody::default(),
        };
        Ok(calls::command(&self.0, &body))
    }
}

impl SimulatedRegistrar {
    /// Creates the registrar of a broker that has not been passed to [`SimulatedRegistrar::update`] yet.
    #[must_use]
    pub fn new(identity: BrokerIdentity, name_servers: &[String], now: Now) -> SimulatedRegistrar {
        let mut plan = RegistrationPlan::default();
        plan.set_name_servers(name_servers, timestamps(now));
        SimulatedRegistrar { plan, identity }
    }

    /// Adds the broker, or updates its registration.
    pub fn update(&mut self, config: &mqcontainer_config::Broker, info: RegistrationInfo, is_online: bool, now: Now) {
        self.plan.update(RegistrationUpdate::new(config, info, is_online, None), timestamps(now));
    }

    /// Sets whether a configured slave has lost its master.
    pub fn set_master_lost(&mut self, is_master_lost: bool, now: Now) {
        self.plan.set_master_lost(&self.identity, is_master_lost, timestamps(now));
    }

    /// Handles a NameServer's notification that the group has changed.
    pub fn query_members(&mut self, now: Now) {
        self.plan.schedule_member_query(&self.identity, timestamps(now));
    }

    /// Returns the requests to send now.
    pub fn take_due_calls(&mut self, now: Now) -> Vec<NameServerCall> {
        self.plan.take_due_calls(timestamps(now)).into_iter().map(NameServerCall).collect()
    }

    /// Returns when the next request is due.
    #[must_use]
    pub fn next_due(&self) -> Option<Moment> {
        self.plan.next_due().map(Moment::from)
    }

    /// Records that a one-way request was sent, or that another one has ended with this response.
    pub fn complete(&mut self, NameServerCall(call): NameServerCall, response: Option<&Command>, now: Now) {
        let outcome = match response {
            Some(response) => calls::outcome(&call, response),
            None if call.kind == CallKind::Heartbeat => Outcome::Done,
            None => Outcome::Unreachable("no response".to_owned()),
        };
        if response.is_some_and(calls::accepts_changes) {
            self.plan.allow_changes_after(&call);
        }
        self.plan.complete(&call.server, &self.identity, call.kind, outcome, timestamps(now));
    }

    /// Returns a slave's master, as a NameServer has last reported it.
    #[must_use]
    pub fn master(&self) -> Option<&MasterAddresses> {
        self.plan.masters().get(&self.identity)
    }

    /// Returns the members of the group, if the broker queries them.
    #[must_use]
    pub fn members(&self) -> Option<&Members> {
        self.plan.members().get(&self.identity)
    }
}

fn timestamps(now: Now) -> Timestamps {
    Timestamps { monotonic: Duration::from_millis(now.steady.0.unsigned_abs()), wall: now.wall }
}
