//! Admin operations on lite topics: deleting a topic or group, and resetting or cloning offsets.
//!
//! The *journal* is an internal topic that records deletions and evictions (a client losing a lite topic to another
//! client). A *lease* records a delivered batch that is not fully acknowledged.

use std::sync::Arc;

use mqcontainer_protocol::headers::group_admin::CloneGroupOffsetRequest;
use mqcontainer_store::{LITE_DELETIONS_QUEUE, LiteDeletion};

use super::LiteHandler;
use crate::basics::error::Error;
use crate::features::lite::ack::InheritedHandles;
use crate::features::lite::evictions::LITE_EVICTIONS_QUEUE;
use crate::features::lite::offset_reset::ResetScan;
use crate::features::lite::{attributes, journal};
use crate::messages::action::Action;
use crate::tables::metadata::Metadata;
use crate::tables::offsets::reset_lookup::ResetLookup;

/// Returns whether `group` consumes the lite topics of the parent topic `topic`.
pub(crate) fn consumes_lite_topics(metadata: &Metadata, group: &str, topic: &str) -> bool {
    metadata.groups.get(group).is_some_and(|(_, config)| attributes::bound_topic(config) == Some(topic))
}

/// Validates INVOKE_BROKER_TO_RESET_OFFSET for a group that consumes lite topics.
pub(crate) fn check_reset(lookup: &ResetLookup, has_queue_id: bool) -> Result<(), Error> {
    if has_queue_id {
        let reason = format!(
            "group {} consumes lite topics, for which a queue of the parent topic means nothing; reset it by time",
            lookup.group
        );
        return Err(Error::InvalidParameter { reason });
    }
    Ok(())
}

/// Returns the action that starts the offset reset of a group that consumes lite topics.
pub(crate) fn offset_reset_action(lookup: ResetLookup) -> Action {
    Action::Scan(Arc::new(ResetScan(lookup)))
}

impl LiteHandler<'_> {
    /// Handles the lite topic part of CLONE_GROUP_OFFSET, after the offsets of ordinary queues were copied.
    pub(crate) fn clone_offsets(&mut self, header: &CloneGroupOffsetRequest<'_>, actions: &mut Vec<Action>) {
        let (lite, context) = &mut self.lite_and_context(actions);
        let parent = header.topic.filter(|topic| !topic.trim().is_empty());
        lite.clone_offsets(context, parent, header.src_group, &header.dest_group.into());
    }

    /// Handles the lite topic part of DELETE_SUBSCRIPTIONGROUP, before the group is removed from the group table. A
    /// group that is later created with the same name starts without the old group's state.
    pub(crate) fn delete_group(&mut self, group: &str, actions: &mut Vec<Action>) {
        let (lite, context) = &mut self.lite_and_context(actions);
        lite.polls.release(context, |consumer, _| *consumer.group == *group);
        lite.subscriptions.remove_group(group);
        lite.leases.revoke_matching(|topic_group| *topic_group.group == *group);
        lite.evictions.clear_group(group);
        journal::write(context, LITE_EVICTIONS_QUEUE, lite.evictions.take_pending_lines());
        // If the group consumes lite topics, stop accepting inherited receipt handles (those issued before the last
        // restart or failover), so that an old handle cannot acknowledge a message for a recreated group. This
        // invalidates the inherited handles of all other groups too.
        if context.metadata.groups.get(group).is_some_and(|(_, config)| attributes::bound_topic(config).is_some()) {
            lite.inherited_handles = InheritedHandles::default();
        }
    }

    /// Handles the lite topic part of DELETE_TOPIC_IN_BROKER, before the topic is removed from the topic table.
    ///
    /// Outside a DLedger group, metadata and offsets are replicated separately from the commit log. A slave could miss
    /// the deletion of a topic that is recreated immediately, and a crash could bring back the deleted topic's offsets.
    /// A journal record therefore marks the point in the commit log at which the topic's lite topics were deleted.
    pub(crate) fn delete_lite_topics_of(&mut self, topic: &str, actions: &mut Vec<Action>) {
        let is_parent = self.metadata.topics.get(topic).is_some_and(|(_, config)| attributes::is_parent_topic(config));
        if is_parent {
            let (lite, context) = &mut self.lite_and_context(actions);
            lite.evictions.clear_parent(topic);
            journal::write(context, LITE_EVICTIONS_QUEUE, lite.evictions.take_pending_lines());
        }
        if is_parent && self.ha.dledger_member().is_none() {
            let (_, context) = &mut self.lite_and_context(actions);
            journal::write(context, LITE_DELETIONS_QUEUE, [LiteDeletion::Parent(topic).to_string()]);
        }
    }
}
