//! What a running broker reports of a conflict between generations. Its container finds the conflict.

use mqcontainer_config::Broker;
use mqcontainer_protocol::body::resync::Place;
use mqcontainer_protocol::generation::{Conflict, ReplicaReport};
use mqcontainer_replication::generation_file::{electors, is_learner};

use crate::features::ha::HaState;

impl HaState {
    pub(crate) fn set_rivals(&mut self, rivals: Vec<ReplicaReport>) {
        self.rivals = rivals;
    }

    pub(crate) fn generation_conflict(&self) -> Option<Conflict> {
        (!self.rivals.is_empty()).then(|| Conflict { generation: self.generation, rivals: self.rivals.clone() })
    }

    pub(crate) fn place(&self, config: &Broker) -> Place {
        Place {
            replicas: self.rivals.iter().map(|rival| rival.address.clone()).collect(),
            electors: electors(config),
            is_learner: is_learner(config),
            is_out: false,
        }
    }
}
