//! The NameServer's decisions without its task, files and connections, for the simulated cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::ConnectionId;

use super::Error;
use super::core::{Core, Effects, Response};
use super::request::{self, BrokerRequest, Request};
use super::service::{Options, error_response, success_response};
use super::table::KvConfig;

/// A NameServer that has started without saved brokers. All times are readings of a monotonic clock.
#[derive(Debug)]
pub struct SimulatedNameServer {
    core: Core,
    effects: Effects,
}

impl SimulatedNameServer {
    /// Creates a NameServer with an empty table.
    #[must_use]
    pub fn new(options: Options) -> SimulatedNameServer {
        let core = Core::new(options.settings, KvConfig::default(), BTreeSet::new(), options.limits);
        SimulatedNameServer { core, effects: Effects::default() }
    }

    /// Returns the response to a request. Two masters in one term are not queried, so the second is refused.
    pub fn respond(&mut self, command: &Command, connection: ConnectionId, now: Duration) -> Command {
        let outcome = self.handle(command, connection, now);
        self.core.table_mut().track_elections(now);
        outcome.map_or_else(|error| error_response(&error), success_response)
    }

    fn handle(&mut self, command: &Command, connection: ConnectionId, now: Duration) -> Result<Response, Error> {
        let request = request::parse(command)?;
        if let Request::Broker(BrokerRequest::Register(registration)) = &request
            && let Some(holder) = self.core.table().conflicting_master(registration, connection)
        {
            let (name, address) = (registration.name.clone(), registration.address.clone());
            return Err(Error::Undecided { name, holder: holder.to_owned(), address });
        }
        self.core.handle(request, (connection, None), now, &mut self.effects)
    }

    /// Removes the brokers that have registered over a connection.
    pub fn on_connection_closed(&mut self, connection: ConnectionId, now: Duration) {
        self.core.on_connection_closed(connection, &mut self.effects);
        self.core.table_mut().track_elections(now);
    }

    /// Removes the brokers that have been silent for too long, and returns the delay until the next scan.
    pub fn scan(&mut self, now: Duration) -> Duration {
        self.core.remove_expired_brokers(now, &mut self.effects);
        self.core.table_mut().track_elections(now);
        self.core.next_scan_delay(now)
    }

    /// Returns the addresses to which NOTIFY_MIN_BROKER_ID_CHANGE has become due since the last call.
    pub fn take_notified(&mut self) -> Vec<String> {
        std::mem::take(&mut self.effects).notifications.into_iter().flat_map(|change| change.to).collect()
    }
}
