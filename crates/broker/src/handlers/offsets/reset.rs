//! INVOKE_BROKER_TO_RESET_OFFSET, with which an administrator resets a group's consumer offsets (Java:
//! `AdminBrokerProcessor.resetOffset`).
//!
//! A reset works like Java's default (`useServerSideResetOffset`). The broker changes the offsets itself, even if the
//! group is offline, and ignores `isForce`. A client receives the new offset with its next pull, or at once if it has a
//! held pull (one suspended by long polling). Unlike in Java, every connected member of a broadcasting group receives it.
//!
//! `Outcome::Deferred` means that a separate action sends the response.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::body::progress::ResetOffsetBody;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::group_admin::{BROADCAST_CONSUMERS_FIELD, REWIND_ONLY_FIELD, ResetOffsetRequest};
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};

use super::deferred_queries::look_up_reset_offsets;
use crate::basics::context::{BrokerContext, message_queue};
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId, ok_json};
use crate::features::ha::HaState;
use crate::features::ha::dledger::deferred_queries::DeferredQueries;
use crate::features::pop::PopState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::responses::GatedResponse;
use crate::handlers::lite::admin::{check_reset, consumes_lite_topics};
use crate::handlers::pull::{offset_reset_response, read_again};
use crate::handlers::retry::admin::RetryTopics;
use crate::messages::action::Action;
use crate::messages::outcome::Outcome;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::offsets::TopicGroup;
use crate::tables::offsets::reset_lookup::ResetLookup;
use crate::tables::offsets::reset_plan::ResetTarget;

/// The state that an offset reset reads and changes.
pub(crate) struct OffsetResets<'a> {
    pub metadata: &'a mut Metadata,
    pub consumer_state: &'a mut ConsumerState,
    pub pop: &'a mut PopState,
    pub deferred_queries: &'a mut DeferredQueries,
    pub clients: &'a Clients,
    pub ha: &'a HaState,
    pub context: &'a BrokerContext,
}

impl OffsetResets<'_> {
    /// Handles INVOKE_BROKER_TO_RESET_OFFSET, which resets a group to an explicit offset in one queue or to a
    /// timestamp.
    pub(crate) fn reset_offset(
        &mut self,
        now: Millis,
        request_id: RequestId,
        client: &Client,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let header = ResetOffsetRequest::decode(&command.ext)?;
        let (topic, config) = self.metadata.topic_to_consume(self.context, header.topic)?;
        let (group, _) = self.metadata.group_or_lmq_group(self.context, header.group)?;
        // A newly elected master may not yet have dispatched all messages of earlier masters to its consume queues. A
        // reset to the end of a queue would then fail to skip those messages, so it is rejected. POP loads its state
        // only after that dispatch, so the queues are complete once `pop.leases()` is `Some`.
        if self.ha.may_have_incomplete_queues(self.context) && self.pop.leases().is_none() {
            return Err(Error::Busy { reason: "this broker has just been elected, try again".to_owned() });
        }
        // A negative queue id selects all queues, and a negative timestamp selects the end of each queue.
        let queue = header.queue_id.filter(|queue| queue.0 >= 0);
        if let Some(queue) = queue.filter(|queue| queue.0 >= config.read_queue_nums) {
            let (topic, client) = (topic.to_string(), client.remote.to_string());
            return Err(Error::QueueIllegal { queue, topic, queues: config.read_queue_nums, client });
        }
        let lookup = ResetLookup {
            request_id,
            group: group.clone(),
            topic: topic.clone(),
            queues: queue.map_or_else(|| (0..config.read_queue_nums).map(QueueId).collect(), |queue| vec![queue]),
            time: Some(header.timestamp).filter(|time| time.0 >= 0),
        };
        // Lite topics are lightweight subtopics of `topic`. Each has its own queue and offsets.
        if consumes_lite_topics(self.metadata, &group, &topic) {
            check_reset(&lookup, queue.is_some())?;
            return Ok(self.look_up_offsets(lookup, actions));
        }
        // An offset of -1 means that the request gives no explicit offset.
        match (queue, header.offset.filter(|offset| offset.0 != -1)) {
            (Some(queue), Some(offset)) => {
                let range = self.context.view.queue_range(header.topic, queue);
                if offset < range.min || offset > range.max + 1 {
                    let (min, max) = (range.min, range.max);
                    let reason = format!("Target offset {offset} not in consume queue range [{min}-{max}]");
                    return Err(Error::Failed { reason });
                }
                // Java accepts one more than the max offset, which would skip the next message.
                let offset = offset.min(range.max);
                let committed = self.consumer_state.offsets.committed(&TopicGroup { topic, group }, queue);
                let (target, offset) = match command.ext.get(REWIND_ONLY_FIELD) {
                    Some(_) => (ResetTarget::Rewind, committed.map_or(offset, |committed| committed.min(offset))),
                    None => (ResetTarget::Offsets, offset),
                };
                Ok(self.apply_offset_reset(now, &lookup, target, &[(queue, offset)], actions).into())
            }
            (None, Some(offset)) => Err(Error::InvalidParameter {
                reason: format!("the offset {offset} needs a queueId; to reset all queues, give only a timestamp"),
            }),
            _ if lookup.queues.is_empty() => Err(Error::Failed { reason: "No queues to reset.".to_owned() }),
            _ => Ok(self.look_up_offsets(lookup, actions)),
        }
    }

    fn look_up_offsets(&mut self, lookup: ResetLookup, actions: &mut Vec<Action>) -> Outcome {
        self.consumer_state.recent_changes.on_lookup_started(&lookup);
        look_up_reset_offsets(self.deferred_queries, self.metadata, self.ha, self.context, lookup, actions);
        Outcome::Deferred
    }

    /// Continues INVOKE_BROKER_TO_RESET_OFFSET once the store has looked up the target offsets, and returns its
    /// response.
    pub(crate) fn on_offsets_found(
        &mut self,
        now: Millis,
        lookup: &ResetLookup,
        offsets: Result<Vec<(QueueId, QueueOffset)>, String>,
        actions: &mut Vec<Action>,
    ) -> GatedResponse {
        // The topic may have been deleted during the lookup. An offset that now lies beyond the end of its queue is
        // rejected, because it would skip messages of a new topic with the same name.
        let is_within_queue = |(queue, offset): &(QueueId, QueueOffset)| {
            *offset <= self.context.view.queue_range(&lookup.topic, *queue).max
        };
        let validated_offsets = offsets.map_err(|reason| Error::Read { reason }).and_then(|offsets| {
            self.metadata.topic_or_lmq(self.context, &lookup.topic)?;
            self.metadata.group_or_lmq_group(self.context, &lookup.group)?;
            self.consumer_state.recent_changes.check_not_superseded(lookup)?;
            match offsets.iter().all(is_within_queue) && !self.context.is_slave() {
                true => Ok(offsets),
                false => {
                    Err(Error::Busy { reason: "the topic or the broker's role has changed, try again".to_owned() })
                }
            }
        });
        let target = lookup.time.map_or(ResetTarget::End, ResetTarget::Time);
        match validated_offsets {
            Ok(offsets) => self.apply_offset_reset(now, lookup, target, &offsets, actions),
            Err(error) => error.to_response().into(),
        }
    }

    /// Resets the group's offsets and returns a response that waits until they are persisted. The group's held pulls
    /// receive the new offsets immediately.
    fn apply_offset_reset(
        &mut self,
        now: Millis,
        lookup: &ResetLookup,
        target: ResetTarget,
        offsets: &[(QueueId, QueueOffset)],
        actions: &mut Vec<Action>,
    ) -> GatedResponse {
        let ResetLookup { group, topic, .. } = lookup;
        let topic_group = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(group) };
        let broadcasting =
            self.clients.consumers.last_known(group).filter(|it| it.message_model == MessageModel::Broadcasting);
        let members: Vec<_> = broadcasting.iter().flat_map(|it| it.members.keys().copied()).collect();
        let broadcast_consumers = broadcasting.map(|it| self.clients.consumers.distinct(&it.members).count());
        if let Err(error) = self.consumer_state.broadcast_resets.add(&topic_group, &members, offsets) {
            return error.to_response().into();
        }
        tracing::info!(broker = %self.context.label, %group, %topic, ?offsets, "consumer offsets reset by an administrator");
        self.consumer_state.recent_changes.record_reset(lookup);
        let mut retry_topics =
            RetryTopics::new(self.metadata, &mut self.consumer_state.offsets, self.pop, self.context);
        retry_topics.before_offset_reset(&topic_group, target, offsets);
        let mut table = BTreeMap::new();
        for (queue, offset) in offsets {
            self.consumer_state.offsets.reset(now, topic, group, *queue, *offset);
            table.insert(message_queue(self.context, topic, queue.0), offset.0);
        }
        for pull in self.consumer_state.pending_pulls.release_group(topic, group) {
            match self.consumer_state.take_reset(&pull, &self.clients.consumers) {
                Some(offset) => actions.push(Action::Reply {
                    to: pull.request_id,
                    response: offset_reset_response(self.context, &pull, offset),
                }),
                None => read_again(self.consumer_state, self.context, vec![pull], actions),
            }
        }
        let mut response = ok_json(&ResetOffsetBody { offset_table: table });
        response.ext.set_some(BROADCAST_CONSUMERS_FIELD, broadcast_consumers);
        let file = MetadataFile::offsets(&self.context.config.store);
        GatedResponse::after_metadata_change(file, response)
    }
}
