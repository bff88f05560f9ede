//! Finds the brokers that can conflict with a new one, so that loading a file does not compare every pair of brokers.
//! `rules::check_broker_conflicts` decides whether they do.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::checked::Broker;
use super::rules::{broker_directories, broker_port_numbers};

/// The brokers that have been added so far, by everything that `check_broker_conflicts` compares.
#[derive(Default)]
pub(super) struct ConflictIndex<'a> {
    brokers: Vec<&'a Broker>,
    /// The values of both maps are indexes into `brokers`.
    by_claim: BTreeMap<Claim<'a>, Vec<usize>>,
    by_directory: BTreeMap<PathBuf, Vec<usize>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Claim<'a> {
    Name(&'a str),
    DledgerGroup(&'a str),
    Port(u16),
}

impl<'a> ConflictIndex<'a> {
    /// Adds a broker. Returns the earlier ones that share its name, its DLedger group or a port, or whose directories
    /// overlap with its own, in the order in which they were added.
    pub(super) fn add(&mut self, current_dir: &Path, broker: &'a Broker) -> Vec<&'a Broker> {
        let mut claims = vec![Claim::Name(&broker.identity.name)];
        claims.extend(broker.dledger.as_ref().map(|member| Claim::DledgerGroup(&member.group)));
        claims.extend(broker_port_numbers(broker).map(Claim::Port));
        let directories = broker_directories(current_dir, broker).map(|(_, path)| path);

        let mut related: Vec<usize> = Vec::new();
        related.extend(claims.iter().filter_map(|claim| self.by_claim.get(claim)).flatten());
        for path in &directories {
            related.extend(path.ancestors().skip(1).filter_map(|outer| self.by_directory.get(outer)).flatten());
            // Paths are ordered by their components, so a directory is followed by those inside it.
            let inner = self.by_directory.range(path.clone()..).take_while(|(other, _)| other.starts_with(path));
            related.extend(inner.flat_map(|(_, indexes)| indexes));
        }
        related.sort_unstable();
        related.dedup();

        let index = self.brokers.len();
        self.brokers.push(broker);
        for claim in claims {
            self.by_claim.entry(claim).or_default().push(index);
        }
        for path in directories {
            self.by_directory.entry(path).or_default().push(index);
        }
        related.into_iter().map(|index| self.brokers[index]).collect()
    }
}
