//! The generation of each broker name. Routes never mix two generations, and no registration displaces a registered
//! replica of another one. The name passes to a newer generation once the present one has left. An older one, or one that
//! has run beside the present master, gets it only at an operator's request, or if the operator has replaced the store of
//! one of the present replicas.

use std::collections::VecDeque;
use std::time::Duration;

use mqcontainer_protocol::generation::Generation;

use super::{MASTER, Registration, RegistrationError, Table};

/// The number of refused addresses that are remembered for a name. The oldest is forgotten.
const REFUSED_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct NameGeneration {
    pub(super) generation: Generation,
    /// The replicas of the present generation ask for these addresses, and so learn of the conflict.
    pub(super) refused: VecDeque<String>,
    /// The last newer generation that was refused while the present one had a master. It may be a forgotten drill, which
    /// must not inherit the name when a network fault separates this NameServer from production.
    pub(super) rival: Option<Generation>,
}

impl Table {
    pub(super) fn generation_of(&self, name: &str) -> Generation {
        self.generations.get(name).map(|entry| entry.generation).unwrap_or_default()
    }

    /// Refuses a registration of another generation, or gives the name to that generation.
    pub(super) fn admit_generation(
        &mut self,
        registration: &Registration,
        now: Duration,
    ) -> Result<(), RegistrationError> {
        let Registration { name, address, generation, .. } = registration;
        let present = self.generation_of(name);
        if let Some(entry) = self.generations.get_mut(name.as_str()) {
            entry.refused.retain(|refused| refused != address);
        }
        if *generation == present {
            return Ok(());
        }
        let may_take_over = self.may_take_over(registration, present, now);
        let has_master = self.members(name).iter().any(|(id, _)| *id == MASTER);
        let entry = self.generations.entry(name.as_str().into()).or_default();
        if !may_take_over {
            if has_master && generation.has_higher_counter(present) {
                entry.rival = Some(*generation);
            }
            if entry.refused.len() >= REFUSED_MAX {
                entry.refused.pop_front();
            }
            entry.refused.push_back(address.clone());
            return Err(RegistrationError::OtherGeneration { name: name.clone(), present, refused: *generation });
        }
        (entry.generation, entry.rival) = (*generation, None);
        self.missing.forget(name);
        self.elected_masters.remove(name);
        self.data_holders.remove(name.as_str());
        // The file is then written without a pause.
        self.data_holders_revision += 1;
        self.brokers_revision += 1;
        self.revision += 1;
        Ok(())
    }

    fn may_take_over(&self, registration: &Registration, present: Generation, now: Duration) -> bool {
        let (name, address) = (registration.name.as_str(), &registration.address);
        let members = self.members(name);
        if members.iter().any(|(_, member)| member != address) {
            return false;
        }
        let missing = self.missing.0.get(name).map_or(&[][..], |group| &group.replicas);
        let is_known = !members.is_empty() || missing.iter().any(|replica| replica.addresses.internal == *address);
        let awaits_master = missing.iter().any(|replica| replica.id == MASTER && now < replica.awaited_until);
        let is_rival = self.generations.get(name).is_some_and(|entry| entry.rival == Some(registration.generation));
        is_known || registration.generation.has_higher_counter(present) && !awaits_master && !is_rival
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::ids::{BrokerId, Millis};
    use mqcontainer_protocol::json;
    use mqcontainer_remoting::ConnectionId;

    use super::*;
    use crate::table::{Clocks, Embedding, Rules};

    const OLD: Generation = Generation::FIRST;

    /// Registers a master at the address `host`, over the connection with that number.
    fn register(table: &mut Table, host: u64, generation: Generation, seconds: u64) -> bool {
        let (cluster, name, address) = ("c".into(), "b".into(), host.to_string());
        let registration = Registration { cluster, name, address, generation, ..Registration::default() };
        let result = table.register(registration, ConnectionId(host), Duration::from_secs(seconds), &Rules::default());
        table.check_invariants();
        result.is_ok()
    }

    fn restarted(table: &Table) -> Table {
        let now = Clocks { monotonic: Duration::ZERO, wall: Millis(0) };
        let file = json::to_java(&table.saved_brokers(0, now));
        let mut table = Table::default();
        table.restore(json::from_java(&file).unwrap(), &Embedding::default(), now);
        table
    }

    #[test]
    fn an_older_generation_never_displaces_a_newer_one_until_an_operator_says_so() {
        let mut table = Table::default();
        assert!(register(&mut table, 1, OLD, 0));
        table.on_connection_closed(ConnectionId(1), &Rules::default());
        assert!(register(&mut table, 3, OLD.next(7), 0));
        assert!(!register(&mut table, 1, OLD, 0));
        assert_eq!(table.members("b"), [(BrokerId(0), "3".to_owned())]);
        assert_eq!(table.broker_record("b").refused, ["1"]);

        let mut table = restarted(&table);
        assert!(!register(&mut table, 1, OLD, 60));
        assert!(!register(&mut table, 2, OLD.next(8), 60), "an equal counter is not newer");
        assert!(table.forget_missing("b"));
        assert!(register(&mut table, 1, OLD, 60));
    }

    #[test]
    fn a_newer_generation_does_not_displace_a_running_group() {
        let mut table = Table::default();
        assert!(register(&mut table, 1, OLD, 0));
        assert!(!register(&mut table, 4, OLD.next(7), 0));
        let mut table = restarted(&table);
        assert!(!register(&mut table, 4, OLD.next(7), 0), "the master is still awaited");
        assert!(register(&mut table, 4, OLD.next(7), 60));
    }

    #[test]
    fn a_generation_that_has_run_beside_the_master_does_not_inherit_the_name() {
        let mut table = Table::default();
        assert!(register(&mut table, 1, OLD, 0));
        assert!(!register(&mut table, 4, OLD.next(7), 0));
        table.on_connection_closed(ConnectionId(1), &Rules::default());
        assert!(!register(&mut table, 4, OLD.next(7), 600));
        assert!(register(&mut table, 1, OLD, 600));

        table.on_connection_closed(ConnectionId(1), &Rules::default());
        assert!(table.forget_missing("b"));
        assert!(register(&mut table, 4, OLD.next(7), 600));
    }

    #[test]
    fn a_replica_whose_store_was_replaced_may_bring_any_generation() {
        let mut table = Table::default();
        assert!(register(&mut table, 1, OLD.next(7).next(7), 0));
        assert!(register(&mut restarted(&table), 1, OLD.next(8), 0));
    }
}
