//! Injects the bugs of Controller mode that alter the requests of a broker.

use mqcontainer_protocol::body::controller::SyncStateSet;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lease::{ReplicaExchangeFields, ReplicaReport};
use mqcontainer_protocol::json;

use super::{Bug, World};

impl World {
    /// Applies the injected bug to a broker's request. Returns a forged response, or `None` if the request, which may
    /// have been modified, is to be sent.
    pub fn inject_bug_into_request(&mut self, address: &str, command: &mut Command) -> Option<Command> {
        let mut response = Command::default();
        match (self.bug?, command.code) {
            (Bug::HideLogLoss, request::BROKER_HEARTBEAT) => {
                // `in_doubt` is the heartbeat's flag for suspected log loss.
                ReplicaReport { in_doubt: false, ..ReplicaReport::decode(&command.ext).ok()? }.encode(&mut command.ext);
                return None;
            }
            (Bug::HideHistory, request::BROKER_HEARTBEAT | request::CONTROLLER_ALTER_SYNC_STATE_SET) => {
                // The Controller ignores a group of fields if one of them is malformed.
                ["lives", "knownSyncStateSet", "confirmedEnd"]
                    .iter()
                    .for_each(|field| command.ext.set_text(field, "-"));
                return None;
            }
            (Bug::NoLease, request::EXCHANGE_BROKER_HA_INFO) => {
                // A request with `promise` asks the slave for a lease. Forge the slave's consent.
                let fields = ReplicaExchangeFields::decode(&command.ext).ok().filter(|fields| fields.promise)?;
                let broker_id = self.members[self.process_at(address)?].running.as_ref()?.replica().id()?;
                ReplicaExchangeFields { broker_id, ..fields }.encode(&mut response.ext);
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
