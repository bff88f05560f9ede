//! The starts that one broker cannot decide alone. It first *surveys* the cluster's other masters
//! (`runtime/actor/start_survey.rs`), while the consumer's pops, offset queries and first pulls wait.
//!
//! **An expiring group** starts at one time on all brokers: the earliest at which any of them had a request of it, or at
//! which its consumer says that it subscribed. Each broker looks up the offsets of that time, however late the consumer
//! reaches it. The time is neither saved nor replicated. Instead, the group starts `groups.idle_timeout` earlier if it
//! may have been seen by a broker that cannot be asked, or by one that has since restarted or changed its master.
//!
//! **Any other consumer** that would start at the end follows the same rules, but counts from its subscription to the
//! topic. The members of a clustering group share the earliest one, whereas a broadcasting consumer has its own.
//!
//! A pop, or the offset query of a member that is known to ask for the end, gets the offset of that time. Every other
//! consumer fetches the end itself, and its first pull is moved back (`first_pulls.rs`).
//!
//! **A start at a time** is known only from a heartbeat, which an offset query can overtake. A client queries only after
//! some broker has listed it as a member, so that broker knows what it asks for.
//!
//! Starting earlier only repeats messages, so a broker in doubt does that instead of waiting. Brokers exchange ages, so
//! their clocks need not agree.

mod first_pulls;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::ConsumeType;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::QueryConsumerOffsetRequest;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::ConnectionId;

use super::core::Core;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId, ok};
use crate::features::pop::inflight::GroupQueue;
use crate::handlers::offsets::query_consumer_offset;
use crate::messages::action::Action;
use crate::messages::outcome::{Outcome, deferred};
use crate::tables::clients::group_starts::{Stage, Takeover};
use crate::tables::clients::start_surveys::{
    HeldQuery, RequestedStart, START_CLIENT_FIELD, START_TOPIC_FIELD, StartElsewhere, Starter,
};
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
        let header = QueryConsumerOffsetRequest::decode(&command.ext)?;
        let (group, topic) = (header.consumer_group, header.topic);
        let Some(result) = query_consumer_offset(self.consumer_view(), client, command).transpose() else {
            let starter = Starter::of_group(&self.context, group, topic);
            let query = HeldQuery { request_id: to, client: client.clone(), command: std::mem::take(command) };
            return deferred(self.clients.start_surveys.hold(starter, query));
        };
        // A tool that only watches a group asks for no offer.
        if matches!(result, Ok(_) | Err(Error::NotFound { .. }))
            && header.set_zero_if_not_found != Some(false)
            && group.len() <= topic_name::GROUP_LENGTH_MAX
            && let Some(queue) = self.queue_with_messages(client, topic, header.queue_id)
        {
            self.consumer_state.first_pulls.on_offset_query(queue, group, result.is_ok(), self.context.time.steady);
        }
        result
    }

    /// Returns the age of the subscriber about which another broker's survey asks, if it does. Like that of an expiring
    /// group, it includes this replica's own doubt, but not what others have reported.
    pub(super) fn surveyed_age(&self, group: &str, command: &Command) -> Option<i64> {
        let topic: Arc<str> = command.ext.get(START_TOPIC_FIELD)?.into();
        let client_id = command.ext.get(START_CLIENT_FIELD);
        let members = self.clients.consumers.get(group).into_iter().flat_map(|members| &members.members);
        // An older connection with the same id may be that of the consumer's previous run.
        let namesakes = members.filter(|(_, member)| Some(&*member.client_id) == client_id);
        let own = namesakes.map(|(connection, _)| self.reading_age(group, &topic, *connection)).min().unwrap_or(0);
        let doubt = if self.clients.has_recent_takeover(&self.context) { self.idle_millis() } else { 0 };
        Some(own.max(doubt).max(self.clients.shared_age(&self.context, group, &topic, client_id.is_some())))
    }

    /// Forgets a closed connection. Its responses are never delivered, but make the actor drop its entries.
    pub(super) fn drop_starts_of(&mut self, connection: ConnectionId, actions: &mut Vec<Action>) {
        let pulls = self.consumer_state.first_pulls.on_connection_closed(connection);
        let queries = self.clients.start_surveys.on_connection_closed(connection);
        actions.extend(pulls.into_iter().chain(queries).map(|to| Action::Reply { to, response: ok() }));
    }

    pub(super) fn maintain_group_starts(&mut self, actions: &mut Vec<Action>) {
        if self.knows_consumers() {
            self.find_unstarted_groups();
            self.search_for_starts(actions);
        } else if !self.ha.performs_master_duties(&self.context) {
            self.clients.idle_groups.take_joined_groups();
            self.clients.starts.pending.clear();
        }
        let now = self.context.time.steady;
        if self.consumer_state.first_pulls.next_check.is_some_and(|due| due <= now) {
            self.advance_first_pulls(actions);
        }
        while let Some(starters) = self.clients.start_surveys.begin(now) {
            actions.push(Action::SurveyStarts { starters });
        }
    }

    pub(super) fn on_starts_surveyed(&mut self, results: Vec<(Starter, StartElsewhere)>, actions: &mut Vec<Action>) {
        let (now, idle_millis) = (self.context.time, self.idle_millis());
        self.clients.start_surveys.end();
        for (starter, mut found) in results {
            // The only broker that had the consumer's heartbeat may be gone.
            let is_in_doubt = found.is_incomplete || self.clients.has_recent_takeover(&self.context);
            if is_in_doubt && matches!(starter, Starter::Group(_)) {
                found.from.get_or_insert(RequestedStart::End);
            }
            let (asked_at, queries) = self.clients.start_surveys.on_answer(&starter, found, now.steady);
            if let Starter::Group(group) = &starter
                && let Some(start) = self.clients.idle_groups.start_mut(group)
            {
                start.on_surveyed(asked_at, found.age_millis, found.is_incomplete, idle_millis);
            }
            for HeldQuery { request_id, client, command } in queries {
                self.handle_request(now.wall, request_id, &client, command, actions);
            }
        }
        // Some answers are valid only now.
        self.advance_first_pulls(actions);
        if self.knows_consumers() {
            self.search_for_starts(actions);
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
            let starter = Starter::of_group(&self.context, &pair.group, &pair.topic);
            if queues.is_empty() {
                self.clients.starts.pending.remove(&pair);
            } else if let Some(time) = self.clients.start_time(&self.context, &starter) {
                self.clients.starts.pending.insert(pair.clone(), Stage::Searching);
                actions.push(Action::Scan(Arc::new(StartLookup { pair, queues, time })));
            } else {
                self.clients.start_surveys.ask(&starter);
            }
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
