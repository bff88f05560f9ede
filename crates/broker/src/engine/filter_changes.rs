//! The effects of consumers' filters that change or differ (`tables/filter/groups.rs`).

use mqcontainer_store::{Appended, GetStatus, ReadResult};

use super::core::Core;
use crate::basics::error::Error;
use crate::features::pull::long_poll::{Pull, Sharing};
use crate::features::pull::sorted_read::{Diversion, SortedPull};
use crate::features::responses::ResponseGate;
use crate::handlers::ha::dledger::metadata::append_metadata_changes;
use crate::handlers::pull::diversion::{SettledPull, read_retries};
use crate::handlers::pull::{not_found_response, on_empty_pull};
use crate::messages::action::Action;
use crate::messages::event::PullCompleted;
use crate::tables::filter::groups::{Loaded, Role};
use crate::tables::filter::saved_filters;
use crate::tables::metadata::table::Table as _;

impl Core {
    /// Ends the long polls of a consumer that has changed a filter while it runs. They would skip the messages that
    /// only the new filter selects. The client polls again at once.
    pub(super) fn end_outdated_polls(&mut self, actions: &mut Vec<Action>) {
        for change in self.clients.consumers.take_filter_changes() {
            for pull in self.consumer_state.pending_pulls.release_outdated(&change) {
                actions.push(Action::Reply { to: pull.request_id, response: not_found_response(&self.context, &pull) });
            }
            self.pop.on_filter_changed(&change, &self.context, actions);
        }
    }

    /// Records what the members read that have sent a heartbeat or have left.
    pub(super) fn follow_members(&mut self) {
        let now = self.context.time.steady;
        for (group, connection) in self.clients.consumers.take_changed_members() {
            self.record_if_broadcasting(&group);
            self.consumer_state.group_filters.follow(now, &self.clients.consumers, group, connection);
        }
    }

    /// Loads the saved filters at the start, and when this broker's role changes.
    pub(super) fn load_filters_for_role(&mut self) {
        if self.consumer_state.group_filters.loaded.is_none_or(|loaded| loaded.role != self.role_for_filters()) {
            self.load_filters();
        }
    }

    /// Saves the filters that have begun or ceased to differ.
    pub(super) fn save_filters(&mut self, actions: &mut Vec<Action>) {
        let Core { context, metadata, consumer_state, ha, .. } = self;
        while !context.is_slave()
            && ha.may_deliver_delayed(context)
            && !metadata.uncommitted.is_full()
            && let Some((group, filters)) = consumer_state.group_filters.take_unsaved()
        {
            let first_new_action = actions.len();
            // Only a heartbeat has created the topic that holds them.
            if !filters.is_empty()
                && let Some(queue_count) = metadata.groups.get(&group).map(|(_, settings)| settings.retry_queue_nums)
            {
                metadata.create_retry_topic(context, &group, queue_count, |_| false, 0);
            }
            saved_filters::save(&mut metadata.topics, context, &group, &filters);
            append_metadata_changes(metadata, ha, context, context.time.wall, first_new_action, actions);
        }
    }

    /// Drops old filters. A slave also adopts those that its master has saved since the last call.
    pub(super) fn refresh_filters(&mut self) {
        self.follow_members();
        let revision = self.metadata.topics.change_count();
        if self.consumer_state.group_filters.loaded.is_some_and(|it| it.role != Role::Master && it.revision != revision)
        {
            self.load_filters();
        }
        self.consumer_state.group_filters.expire(self.context.time.steady);
    }

    fn role_for_filters(&self) -> Role {
        match self.context.is_slave() {
            false if self.ha.performs_master_duties(&self.context) => Role::Master,
            true if !self.ha.is_master_available(&self.context) => Role::LoneSlave,
            _ => Role::Standby,
        }
    }

    fn load_filters(&mut self) {
        let topics = &self.metadata.topics;
        let loaded =
            Loaded { at: self.context.time.steady, role: self.role_for_filters(), revision: topics.change_count() };
        self.consumer_state.group_filters.load(loaded, saved_filters::load(topics));
    }

    /// Handles an ordinary read that has found nothing. Such a read stops at a diverted message, of which it cannot
    /// tell whether the consumer subscribes to it.
    pub(super) fn on_pull_empty(&mut self, pull: Box<Pull>, read: &ReadResult, actions: &mut Vec<Action>) {
        if pull.sharing == Sharing::Retries && read.status == GetStatus::NoMatchedMessage && read.next == pull.from {
            return actions.push(read_retries(&self.consumer_state, pull));
        }
        self.continue_empty_pull(pull, read, actions);
    }

    pub(super) fn on_pull_sorted(&mut self, sorted: SortedPull, actions: &mut Vec<Action>) {
        if let Some(settled) = self.pull_handler().on_sorted(sorted, actions) {
            self.finish_pull(settled, actions);
        }
    }

    pub(super) fn on_diverted(
        &mut self,
        diversion: Diversion,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) {
        for topic in diversion.dead_letters.iter().filter(|_| result.is_ok()) {
            self.stats.record_dead_letter(topic, &diversion.pull.group);
        }
        if let Some(settled) = self.pull_handler().on_diverted(diversion, result, actions) {
            self.finish_pull(settled, actions);
        }
    }

    /// Finishes a pull that leaves no message of another member behind.
    fn finish_pull(&mut self, settled: SettledPull, actions: &mut Vec<Action>) {
        let (to, read) = (settled.pull.request_id, settled.batch.own_result());
        let messages = settled.batch.own.len();
        if messages == 0 && settled.gate == ResponseGate::Immediate {
            actions.push(Action::MarkSuspended { to });
            return self.continue_empty_pull(settled.pull, &read, actions);
        }
        self.on_pull_completed(&PullCompleted::of(&settled.pull, &read, messages));
        if settled.gate != ResponseGate::Immediate {
            actions.push(Action::ChargeResponse { to, bytes: read.bytes });
        }
        self.respond(to, settled.response(), actions);
    }

    /// The pull is not held if its filter has changed during the read.
    fn continue_empty_pull(&mut self, mut pull: Box<Pull>, read: &ReadResult, actions: &mut Vec<Action>) {
        let group = self.clients.consumers.get(&pull.group);
        if group.is_some_and(|group| group.has_changed_filter_since(pull.connection, pull.request_id)) {
            pull.hold_until = None;
        }
        on_empty_pull(&mut self.consumer_state, &self.ha, &mut self.stats, &self.context, pull, read, actions);
    }
}
