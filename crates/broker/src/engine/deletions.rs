//! The deletion of a topic or group, which every feature must follow. The requests are validated in
//! `broker/handlers/metadata/`.
//!
//! A tombstone is the commit log record that marks the deletion of a topic (`broker/handlers/metadata/tombstone.rs`).
//! In a DLedger group, the tombstone is not appended here, but by the code that writes topic table changes to the
//! commit log (`broker/handlers/ha/dledger/metadata.rs`).

use std::sync::Arc;

use mqcontainer_protocol::body::group::GroupDeletions;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::topic_name;

use super::core::Core;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};
use crate::features::responses::GatedResponse;
use crate::handlers::metadata::groups;
use crate::handlers::metadata::tombstone::Tombstones;
use crate::handlers::pull::not_found_response;
use crate::messages::action::Action;
use crate::messages::outcome::Outcome;
use crate::tables::metadata::persistence::MetadataFile;

impl Core {
    /// Deletes topics with their queues, consumer offsets and stats, and the groups' settings for them.
    pub(crate) fn delete_topics(
        &mut self,
        now: Millis,
        request_id: RequestId,
        names: &[Arc<str>],
        actions: &mut Vec<Action>,
    ) -> Outcome {
        let mut tombstones = Tombstones::default();
        for name in names {
            self.consumer_state.recent_changes.record_offsets_replaced_or_deleted(request_id, None, Some(name));
            self.lite_handler().delete_lite_topics_of(name, actions);
            // The result lists the topics to delete now: normally the requested one and its POP retry topics. It is
            // empty if the requested topic must stay because two groups share it. For example, `%RETRY%a_b` is both the
            // pull retry topic of group `a_b` and the POP retry topic of group `a` for topic `b`.
            for topic in self.retry_topics().prepare_topics_to_delete(name) {
                if topic == *name {
                    self.remove_topic(now, topic, Some(&mut tombstones), actions);
                } else {
                    self.remove_retry_topic(now, topic, actions);
                }
            }
        }
        if let Some(append) = tombstones.into_action(Some(request_id)) {
            actions.push(append);
            return Outcome::Deferred;
        }
        GatedResponse::after_metadata_change(MetadataFile::Topics, ok()).into()
    }

    /// Deletes a retry topic of a deleted topic or group. Its tombstone deletes the queues on the slaves.
    fn remove_retry_topic(&mut self, now: Millis, topic: Arc<str>, actions: &mut Vec<Action>) {
        let mut tombstones = Tombstones::default();
        let exists = self.metadata.topics.get(&topic).is_some();
        self.remove_topic(now, topic, exists.then_some(&mut tombstones), actions);
        actions.extend(tombstones.into_action(None));
    }

    /// Deletes a topic with its queues and offsets, and adds its tombstone to `tombstones`, which the caller must
    /// append.
    fn remove_topic(
        &mut self,
        now: Millis,
        topic: Arc<str>,
        tombstones: Option<&mut Tombstones>,
        actions: &mut Vec<Action>,
    ) {
        self.metadata.topics.remove(now, &topic);
        self.metadata.groups.remove_topic(now, &topic);
        // In a DLedger group, the queues and offsets are deleted only when the deletion is committed.
        if self.ha.dledger_member().is_none() {
            if let Some(tombstones) = tombstones {
                tombstones.add(&mut self.metadata, &self.context, &topic);
            }
            tracing::info!(broker = %self.context.label, %topic, "topic deleted");
            self.purge_topic(now, topic, actions);
        }
    }

    /// Deletes a topic's queues and consumer offsets, and clears its state with `clear_topic_state`. The caller is
    /// responsible for the entry in the topic table and for the tombstone. If a failover can still discard that
    /// tombstone, the queues stay until the store dispatches it.
    pub(crate) fn purge_topic(&mut self, now: Millis, topic: Arc<str>, actions: &mut Vec<Action>) {
        self.consumer_state.offsets.remove_topic(now, &topic);
        self.clear_topic_state(&topic, None, actions);
        if !self.metadata.has_unconfirmed_tombstone(&self.context, &topic) {
            actions.push(Action::DeleteTopic { topic });
        }
    }

    /// Clears a topic's stats and its transaction, POP and lite state, and ends its long polls. Keeps its queues and
    /// consumer offsets. In a DLedger group, `record_offset` is the commit log offset of the deletion.
    pub(crate) fn clear_topic_state(
        &mut self,
        topic: &Arc<str>,
        record_offset: Option<PhysicalOffset>,
        actions: &mut Vec<Action>,
    ) {
        self.stats.remove_topic(topic);
        self.transactions.reset_counts(topic);
        self.pop.on_topic_deleted(topic, record_offset);
        self.lite.forget_topic(topic);
        self.consumer_state.broadcast_resets.remove_topic(topic);
        for pull in self.consumer_state.pending_pulls.release_all(Some(topic)) {
            actions.push(Action::Reply { to: pull.request_id, response: not_found_response(&self.context, &pull) });
        }
    }

    /// Deletes groups and, with `clean_offset`, their offsets, in-flight messages and retries.
    pub(crate) fn delete_groups(
        &mut self,
        now: Millis,
        request_id: RequestId,
        deletions: &GroupDeletions,
        actions: &mut Vec<Action>,
    ) -> Outcome {
        for group in &deletions.group_name_list {
            self.delete_group(now, group, deletions.clean_offset, actions);
            self.consumer_state.recent_changes.record_offsets_replaced_or_deleted(request_id, Some(group), None);
        }
        GatedResponse::after_metadata_change(MetadataFile::Groups, ok()).into()
    }

    /// Deletes a group with its offsets and all retry topics, as the two requests of `group delete` do.
    pub(super) fn delete_group_and_retries(&mut self, now: Millis, group: &str, actions: &mut Vec<Action>) {
        let clean_offset = true;
        self.delete_group(now, group, clean_offset, actions);
        let retry_topic: Arc<str> = topic_name::retry_topic(group).into();
        if self.metadata.topics.get(&retry_topic).is_some() {
            for topic in self.retry_topics().prepare_topics_to_delete(&retry_topic) {
                self.remove_retry_topic(now, topic, actions);
            }
        }
    }

    fn delete_group(&mut self, now: Millis, group: &str, clean_offset: bool, actions: &mut Vec<Action>) {
        let keeps_offsets = groups::keeps_offsets(&self.metadata, group, clean_offset);
        self.lite_handler().delete_group(group, actions);
        // `RetryTopics` updates the group's pending retries and returns the retry topics to delete with it.
        for topic in self.retry_topics().before_group_deletion(&group.into(), keeps_offsets) {
            self.remove_retry_topic(now, topic, actions);
        }
        if self.metadata.groups.remove(now, group) {
            tracing::info!(broker = %self.context.label, group, clean_offset, "group deleted");
        }
        if !keeps_offsets {
            self.consumer_state.offsets.remove_group(now, group);
        }
        self.clear_group_state(group);
    }

    /// Handles FORGET_GROUP_TOPIC: deletes a group's offsets, in-flight messages and retries in one topic.
    pub(super) fn forget_group_topic(
        &mut self,
        now: Millis,
        request_id: RequestId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        let pair = groups::topic_to_forget(&self.metadata, &self.clients, command)?;
        for topic in self.retry_topics().before_offsets_deletion(&pair) {
            self.remove_retry_topic(now, topic, actions);
        }
        let (group, topic) = (&*pair.group, &*pair.topic);
        self.consumer_state.offsets.remove_topic_of_group(now, &pair);
        self.consumer_state.recent_changes.record_offsets_replaced_or_deleted(request_id, Some(group), Some(topic));
        self.clients.consumers.forget_former_subscription(group, topic);
        tracing::info!(broker = %self.context.label, group, topic, "offsets of a group deleted in one topic");
        Ok(GatedResponse::after_metadata_change(MetadataFile::offsets(&self.context.config.store), ok()).into())
    }

    /// Clears the state of a deleted group that is not replicated. A slave has such state too, because clients send it
    /// heartbeats and may pull from it.
    pub(crate) fn clear_group_state(&mut self, group: &str) {
        self.clients.consumers.remove_offline_group(group);
        self.clients.idle_groups.forget(group);
        self.clients.starts.pending.retain(|pair, _| *pair.group != *group);
        self.stats.remove_group(group);
        // A master keeps or removes its pull offsets together with the consumer offsets.
        if self.context.is_slave() {
            self.consumer_state.offsets.remove_pull_offsets(group);
        }
    }
}
