//! Mistakes that the invariants must notice, planted where the world drives the product.

use mqcontainer::protocol::body::controller::SyncStateSet;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::lease::{ReplicaGreeting, ReplicaReport};
use mqcontainer::protocol::json;

use super::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A replica that has lost its power does not say so.
    HideLogLoss,
    /// A master takes the promises of its slaves for granted, and so writes without a lease.
    NoLease,
    /// A master is alone in its set before the Controller knows.
    ShrinkWithoutController,
    /// A closed connection is taken for the end of a process.
    TreatDisconnectAsExit,
    /// A Controller answers without its disk.
    ControllerSkipsSave,
    /// A slave with SYNC_FLUSH reports what is not on its disk.
    ReportBeforeFlush,
    /// A slave keeps what its master has not.
    SkipTruncation,
}

impl World {
    /// Changes what a broker asks, or answers in the place of whoever is asked.
    pub fn tamper(&mut self, address: &str, command: &mut Command) -> Option<Command> {
        let mut response = Command::default();
        match (self.bug?, command.code) {
            (Bug::HideLogLoss, request::BROKER_HEARTBEAT) => {
                ReplicaReport { in_doubt: false, ..ReplicaReport::decode(&command.ext).ok()? }.encode(&mut command.ext);
                return None;
            }
            (Bug::NoLease, request::EXCHANGE_BROKER_HA_INFO) => {
                let greeting = ReplicaGreeting::decode(&command.ext).ok().filter(|greeting| greeting.promise)?;
                let broker_id = self.brokers[self.process_at(address)?].running.as_ref()?.replica().id()?;
                ReplicaGreeting { broker_id, ..greeting }.encode(&mut response.ext);
            }
            (Bug::ShrinkWithoutController, request::CONTROLLER_ALTER_SYNC_STATE_SET) => {
                let set = json::from_java::<SyncStateSet>(&command.body.to_bytes()).ok();
                let mut set = set.filter(|set| set.sync_state_set.len() == 1)?;
                set.sync_state_set_epoch += 1;
                response.body = json::to_java(&set).into();
            }
            _ => return None,
        }
        Some(response)
    }
}
