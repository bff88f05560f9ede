//! The starts that one broker cannot decide alone. It first *surveys* the cluster's other masters
//! (`runtime/actor/start_survey.rs`), while the group's pops and offset queries wait.
//!
//! **An expiring group** starts at one time on all brokers: the earliest at which any of them had a request of it, or at
//! which its consumer says that it subscribed. Each broker looks up the offsets of that time, however late the consumer
//! reaches it. The time is neither saved nor replicated. Instead, the group starts `groups.idle_timeout` earlier if it
//! may have been seen by a broker that cannot be asked, or by one that has since restarted or changed its master.
//!
//! **An ordinary group** that would start at the end follows the same rules without a survey: it starts when its members
//! here subscribed to the topic, or earlier after a restart or a change of master.
//!
//! **A start at a time** is known only from a heartbeat, which an offset query can overtake. A client queries only after
//! some broker has listed it as a member, so that broker knows what it asks for.
//!
//! Starting earlier only repeats messages, so a broker in doubt does that instead of waiting. Brokers exchange ages, so
//! their clocks need not agree.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::ConsumeType;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::QueryConsumerOffsetRequest;
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;

use super::core::Core;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::features::pop::inflight::GroupQueue;
use crate::handlers::offsets::query_consumer_offset;
use crate::messages::action::Action;
use crate::messages::outcome::{Outcome, deferred};
use crate::tables::clients::group_starts::{Stage, Takeover};
use crate::tables::clients::start_surveys::{HeldQuery, RequestedStart, StartElsewhere};
use crate::tables::metadata::groups::is_expiring;
use crate::tables::offsets::TopicGroup;
use crate::tables::offsets::progress::Tracking;
use crate::tables::offsets::start::{QueueHistory, Start};
use crate::tables::offsets::start_lookup::{StartFound, StartLookup};

impl Core {
    /// Notes that this replica has started or changed its role. No consumer can have started on an empty broker.
    pub(super) fn note_takeover(&mut self) {
        let takeover = Takeover { at: self.context.time.steady, last_store_time: self.context.view.dispatched_time() };
        let is_used = takeover.last_store_time.0 > 0
            || self.metadata.topics.names_from("".into()).any(|topic| !self.metadata.is_system_topic(topic));
        self.clients.starts.takeover = is_used.then_some(takeover);
    }

    /// Handles QUERY_CONSUMER_OFFSET, now or after a survey.
    pub(super) fn query_offset(
        &mut self,
        to: RequestId,
        client: &Client,
        command: &mut Command,
    ) -> Result<Outcome, Error> {
        if let Some(outcome) = query_consumer_offset(self.consumer_view(), client, command)? {
            return Ok(outcome);
        }
        let group = Arc::from(QueryConsumerOffsetRequest::decode(&command.ext)?.consumer_group);
        let query = HeldQuery { request_id: to, client: client.clone(), command: std::mem::take(command) };
        deferred(self.clients.start_surveys.hold(group, query))
    }

    pub(super) fn maintain_group_starts(&mut self, actions: &mut Vec<Action>) {
        if self.knows_consumers() {
            self.find_unstarted_groups();
            self.search_for_starts(actions);
        } else if !self.ha.performs_master_duties(&self.context) {
            self.clients.idle_groups.take_joined_groups();
            self.clients.starts.pending.clear();
        }
        while let Some(groups) = self.clients.start_surveys.begin(self.context.time.steady) {
            actions.push(Action::SurveyStarts { groups });
        }
    }

    pub(super) fn on_starts_surveyed(&mut self, results: Vec<(Arc<str>, StartElsewhere)>, actions: &mut Vec<Action>) {
        let (now, idle_millis) = (self.context.time, self.idle_millis());
        self.clients.start_surveys.end();
        for (group, mut found) in results {
            // The only broker that had the consumer's heartbeat may be gone.
            let is_in_doubt = found.is_incomplete || self.clients.has_recent_takeover(&self.context);
            if is_in_doubt && is_expiring(&self.context.config, &group) {
                found.from.get_or_insert(RequestedStart::End);
            }
            let (asked_at, queries) = self.clients.start_surveys.on_answer(&group, found, now.steady);
            if let Some(start) = self.clients.idle_groups.start_mut(&group) {
                start.on_surveyed(asked_at, found.age_millis, found.is_incomplete, idle_millis);
            }
            for HeldQuery { request_id, client, command } in queries {
                self.handle_request(now.wall, request_id, &client, command, actions);
            }
        }
    }

    /// Gives a group its first offsets, unless it has got others or has been deleted during the search.
    pub(super) fn on_start_found(&mut self, StartFound { pair, offsets }: StartFound) {
        let is_wanted = self.clients.starts.pending.remove(&pair).is_some();
        if !is_wanted || !self.knows_consumers() {
            return self.pop.wake_polls(&pair);
        }
        let unstarted = self.unstarted_queues(&pair);
        let Core { context, consumer_state, .. } = self;
        // The search may only move a start back.
        let latest = match is_expiring(&context.config, &pair.group) {
            true => Start::NextMessage,
            false => Start::LastMessage { accepts_offer: context.config.pop.begins_with_recent },
        };
        let result = offsets.and_then(|offsets| {
            for (id, offset) in offsets.into_iter().filter(|(id, _)| unstarted.binary_search(id).is_ok()) {
                let offset = offset.min(QueueHistory::of(&context.view, &pair.topic, id).start(latest));
                if !consumer_state.offsets.commit(context.time.wall, &pair.topic, &pair.group, id, offset) {
                    return Err("the table of consumer offsets is full".to_owned());
                }
            }
            Ok(())
        });
        if let Err(reason) = result {
            tracing::warn!(broker = %self.context.label, topic_group = %pair, %reason,
                "cannot give a group its first offsets, so its pops get no messages; the broker tries again");
            self.clients.starts.pending.insert(pair, Stage::Failed);
            return;
        }
        self.pop.wake_polls(&pair);
        // After a crash that lost these offsets, the group would repeat older messages.
        let now = self.context.time.steady;
        self.responses.metadata_writes.make_offsets_due(now, &self.context.config);
        self.ha.next_offsets_record_at = now;
    }

    pub(super) fn retry_failed_starts(&mut self) {
        for stage in self.clients.starts.pending.values_mut().filter(|stage| **stage == Stage::Failed) {
            *stage = Stage::Wanted;
        }
    }

    /// Collects the topics in which pops wait for their first offsets. Those of a heartbeat count too, so that the
    /// group has a lag and keeps its messages before its first poll.
    fn find_unstarted_groups(&mut self) {
        let mut pairs = self.pop.take_unstarted();
        for group in self.clients.idle_groups.take_joined_groups() {
            let Some(consumers) = self.clients.consumers.get(&group) else { continue };
            // A pull consumer may want another start than it reports.
            if consumers.consume_type == ConsumeType::ConsumeActively {
                continue;
            }
            let topics = consumers.last_subscribed_topics().filter(|topic| !topic_name::is_retry(topic));
            for (topic, _) in topics.filter_map(|topic| self.metadata.topics.get(topic)) {
                let pair = TopicGroup { topic: Arc::clone(topic), group: Arc::clone(&group) };
                if self.consumer_view().tracking(&pair) == Tracking::Offsets(Start::NextMessage) {
                    pairs.insert(pair);
                }
            }
        }
        for pair in pairs {
            self.clients.starts.pending.entry(pair).or_insert(Stage::Wanted);
        }
    }

    fn search_for_starts(&mut self, actions: &mut Vec<Action>) {
        let wanted = self.clients.starts.pending.iter().filter(|(_, stage)| **stage == Stage::Wanted);
        for pair in wanted.map(|(pair, _)| pair.clone()).collect::<Vec<_>>() {
            let queues = self.unstarted_queues(&pair);
            if queues.is_empty() {
                self.clients.starts.pending.remove(&pair);
            } else if let Some(time) = self.start_time(&pair) {
                self.clients.starts.pending.insert(pair.clone(), Stage::Searching);
                actions.push(Action::Scan(Arc::new(StartLookup { pair, queues, time })));
            } else {
                self.clients.start_surveys.ask(&pair.group);
            }
        }
    }

    /// Returns the store time from which a group gets all messages, or `None` if the other brokers must be asked first.
    fn start_time(&self, TopicGroup { topic, group }: &TopicGroup) -> Option<Millis> {
        let Core { context, clients, .. } = self;
        match is_expiring(&context.config, group) {
            true => clients.start_time(context, group),
            false => Some(clients.subscription_time(context, group, topic).unwrap_or(context.time.wall)),
        }
    }

    /// Returns in ascending order the queues in which a group has no position, and whose messages can all be searched.
    fn unstarted_queues(&self, pair: &TopicGroup) -> Vec<QueueId> {
        let Ok((_, config)) = self.metadata.topic_or_lmq(&self.context, &pair.topic) else { return Vec::new() };
        let has_position = |id: QueueId| {
            let queue = GroupQueue { topic_group: pair.clone(), id };
            self.consumer_state.offsets.committed(pair, id).is_some_and(|offset| offset.0 >= 0)
                || self.pop.leases().is_some_and(|leases| leases.cursor(&queue).is_some())
        };
        let is_complete = |id: QueueId| !self.context.view.awaits_old_message(&pair.topic, id, QueueOffset(0));
        (0..config.read_queue_nums).map(QueueId).filter(|id| !has_position(*id) && is_complete(*id)).collect()
    }
}
