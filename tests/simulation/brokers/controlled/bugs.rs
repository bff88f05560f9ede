//! Injected bugs that the invariants must detect. They are injected where the simulator drives the product.

use mqcontainer::protocol::body::controller::SyncStateSet;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::lease::{ReplicaGreeting, ReplicaReport};
use mqcontainer::protocol::json;

use super::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A replica does not report its suspected log loss after a power failure.
    HideLogLoss,
    /// A master assumes that its slaves have granted its lease, and so writes without one.
    NoLease,
    /// A master shrinks its SyncStateSet to itself before the Controller knows about it.
    ShrinkWithoutController,
    /// A closed connection is treated as a process exit.
    TreatDisconnectAsExit,
    /// A Controller responds without saving its state to disk.
    ControllerSkipsSave,
    /// A slave with SYNC_FLUSH acknowledges data that it has not flushed.
    ReportBeforeFlush,
    /// A slave does not truncate data that its master does not have.
    SkipTruncation,
}

impl World {
    /// Applies the injected bug to a broker's request: modifies the request, or returns a forged response to it.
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
