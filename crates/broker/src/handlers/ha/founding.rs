//! A broker's part in the founding of its group. The container queries the other servers, and `quorum::founding` decides.

use mqcontainer_protocol::headers::founding::FoundingFields;

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::tables::metadata::Metadata;

impl HaState {
    /// Sets whether this replica may win the first election of its group.
    pub fn set_may_found(&mut self, may_found: bool) {
        if let Some(member) = &mut self.log.raft_member {
            member.set_may_found(may_found);
        }
        if let Some(replica) = &mut self.controller_replica {
            replica.set_may_found(may_found);
        }
    }

    pub(crate) fn founding_fields(&self, metadata: &Metadata, context: &BrokerContext) -> FoundingFields {
        let log = self.log.log_end(context.view.log_range().1);
        let is_learner = context.config.controller_mode.as_ref().is_some_and(|mode| mode.is_learner);
        FoundingFields {
            has_held_data: metadata.has_held_data(&context.view),
            is_master: !context.is_slave(),
            is_candidate: match &self.log.raft_member {
                Some(member) => member.raft().is_founding() && member.raft().is_voter(),
                None => self.controller_replica.as_ref().is_some_and(|it| it.is_founding(log.end)) && !is_learner,
            },
            log_epoch: log.epoch.0,
            log_end: log.end,
        }
    }
}
