//! Repair of the commit log from the other replicas, in every HA mode. The store lists the damage and overwrites it
//! (`store/repair`). This module decides which replica to ask for which range, and when readers stop waiting.
//!
//! - `schedule.rs` takes those decisions, one step at a time.
//! - `verification.rs` is a pass over the whole log that an operator has requested.
//! - `scans.rs` reads the log, for a verification or for another replica.
//! - `handlers/ha/repair.rs` carries out the steps, and proves that two logs share their history.

pub(crate) mod scans;
pub(crate) mod schedule;
mod verification;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::BrokerId;

use schedule::{REPLICAS_MAX, Schedule};

/// A broker's state of repair.
#[derive(Debug, Default)]
pub(crate) struct Repair {
    pub(crate) schedule: Schedule,
    /// Whether the last leader used Java's replication protocol for configured roles.
    pub(crate) has_java_leader: bool,
    /// The addresses from the slaves' handshakes, which are known even without a NameServer.
    pub(crate) slave_addresses: BTreeMap<BrokerId, String>,
    /// The replicas that the log has last named as awaited.
    pub(crate) logged_wait: Vec<String>,
    /// The revision of the findings that the schedule has last seen.
    pub(crate) damage_revision: u64,
    /// The log's truncation count when the running request was sent.
    pub(crate) truncations: u64,
}

impl Repair {
    pub(crate) fn on_slave_handshake(&mut self, slave: BrokerId, address: Option<&str>) {
        self.slave_addresses.extend(address.map(|address| (slave, address.to_owned())));
        if self.slave_addresses.len() > REPLICAS_MAX {
            self.slave_addresses.pop_first();
        }
    }
}
