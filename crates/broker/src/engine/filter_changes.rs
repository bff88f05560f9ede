//! Ends the long polls of a consumer that has changed a filter while it runs. They would skip the messages that only the
//! new filter selects. The client polls again at once.

use mqcontainer_store::ReadResult;

use super::core::Core;
use crate::features::pull::long_poll::Pull;
use crate::handlers::pull::{not_found_response, on_empty_pull};
use crate::messages::action::Action;

impl Core {
    pub(super) fn end_outdated_polls(&mut self, actions: &mut Vec<Action>) {
        for change in self.clients.consumers.take_filter_changes() {
            for pull in self.consumer_state.pending_pulls.release_outdated(&change) {
                actions.push(Action::Reply { to: pull.request_id, response: not_found_response(&self.context, &pull) });
            }
            self.pop.on_filter_changed(&change, &self.context, actions);
        }
    }

    /// Handles a read that has found nothing. The pull is not held if its filter has changed during the read.
    pub(super) fn on_pull_empty(&mut self, mut pull: Box<Pull>, read: &ReadResult, actions: &mut Vec<Action>) {
        let group = self.clients.consumers.get(&pull.group);
        if group.is_some_and(|group| group.has_changed_filter_since(pull.connection, pull.request_id)) {
            pull.hold_until = None;
        }
        on_empty_pull(&mut self.consumer_state, &self.ha, &mut self.stats, &self.context, pull, read, actions);
    }
}
