//! Expiring groups: those with one of `groups.expiring_prefixes`. An application gives each instance such a group, so that
//! every instance receives every message. They are ordinary groups, except that they are always created on first use,
//! start when their consumer does (`engine/group_starts/`), and are deleted when they are idle.
//!
//! A deletion cannot be undone, and a consumer that returns afterwards skips what was sent meanwhile. A master therefore
//! deletes a group only if all of this holds:
//!
//! - For `groups.idle_timeout`, the group was not paused, had no member here, and made no consumer's request. A Proxy
//!   registers its clients as members.
//! - This broker has served consumers as master during all that time.
//! - A *survey* has found the first condition true on every other replica and broker of the cluster
//!   (`runtime/actor/group_survey.rs`). Slaves therefore track the idle time too.
//!
//! The idle times are in `tables/clients/idle_groups.rs`, and are neither saved nor replicated.

#[cfg(test)]
mod tests;

use mqcontainer_auth::{ResourceKind, required_rights};
use mqcontainer_protocol::body::connection::{GROUP_AGE_FIELD, GROUP_IN_USE_FIELD};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::delivery_limit::DeliveryLimit;
use mqcontainer_protocol::headers::client::ConsumerGroupRequest;
use mqcontainer_protocol::headers::offset::QueryConsumerOffsetRequest;
use mqcontainer_protocol::ids::{Moment, millis};
use mqcontainer_protocol::requests::{Permission, Port};

use super::core::Core;
use crate::basics::error::Error;
use crate::handlers::admin::stats;
use crate::handlers::ha::requirements::Mastership;
use crate::messages::action::Action;
use crate::tables::clients::idle_groups::GroupSurvey;
use crate::tables::clients::registry::HEARTBEAT_TIMEOUT_MILLIS;
use crate::tables::clients::start_surveys::SUBSCRIPTION_AGE_FIELD;
use crate::tables::metadata::groups::is_expiring;

/// The number of groups that a sweep visits in one turn.
const GROUPS_PER_TURN_MAX: usize = 256;

/// Returns whether a request shows a consumer at work. A heartbeat does too, but its handler notes that, because a
/// large one is decoded outside the actor.
fn is_consumer_request(command: &Command) -> bool {
    match Port::Broker.policy(command.code).unwrap_or_default().permission {
        Permission::Sub | Permission::SubOrUpdate => command.code != request::HEART_BEAT,
        // A tool that only watches a group asks for no offer.
        _ if command.code == request::QUERY_CONSUMER_OFFSET => QueryConsumerOffsetRequest::decode(&command.ext)
            .is_ok_and(|header| header.set_zero_if_not_found != Some(false)),
        _ => false,
    }
}

impl Core {
    /// Notes a consumer's request, even if the broker goes on to refuse it.
    pub(super) fn record_group_activity(&mut self, command: &Command) {
        if !self.has_expiring_groups() || !is_consumer_request(command) {
            return;
        }
        let poll_time = command.ext.get("pollTime").or_else(|| command.ext.get("suspendTimeoutMillis"));
        // No poll is held for longer than a heartbeat lasts.
        let hold_millis =
            poll_time.and_then(|text| text.parse::<i64>().ok()).unwrap_or(0).clamp(0, HEARTBEAT_TIMEOUT_MILLIS);
        // Access control knows where each request names its groups, in its header or in its body.
        for right in required_rights(Port::Broker, command, "").unwrap_or_default() {
            if right.resource.kind == ResourceKind::Group
                && let Some(group) = right.resource.name.as_deref()
                && is_expiring(&self.context.config, group)
            {
                self.clients.idle_groups.on_request(group, self.context.time, hold_millis);
            }
        }
    }

    /// Handles GET_CONSUMER_CONNECTION_LIST, with which other brokers also survey a group's use and start.
    pub(super) fn consumer_connection(&self, command: &Command) -> Result<Command, Error> {
        let group = ConsumerGroupRequest::decode(&command.ext)?.consumer_group;
        let mut response = stats::consumer_connection(&self.clients, command).unwrap_or_else(|offline| {
            let mut response = offline.to_response();
            response.ext.set_some(GROUP_IN_USE_FIELD, self.is_in_use(group).then_some(true));
            response
        });
        if is_expiring(&self.context.config, group) {
            response.ext.set(GROUP_AGE_FIELD, self.clients.start_age(&self.context, group));
        }
        response.ext.set_some(SUBSCRIPTION_AGE_FIELD, self.surveyed_age(group, command));
        Ok(response)
    }

    pub(super) fn expiring_groups_deadline(&self) -> Option<Moment> {
        self.has_expiring_groups().then(|| self.clients.idle_groups.next_sweep(self.idle_millis()))
    }

    pub(super) fn maintain_expiring_groups(&mut self, actions: &mut Vec<Action>) {
        let Some(next_sweep) = self.expiring_groups_deadline() else { return self.clients.idle_groups.clear() };
        let (now, idle_millis) = (self.context.time.steady, self.idle_millis());
        if now >= next_sweep {
            self.sweep_groups(now, idle_millis);
        }
        let groups = self.clients.idle_groups.begin_survey(now, idle_millis);
        actions.extend(groups.map(|groups| Action::SurveyGroups { groups }));
    }

    /// Deletes the groups that nobody else uses, unless something has changed here during the survey.
    pub(super) fn on_groups_surveyed(&mut self, survey: GroupSurvey, actions: &mut Vec<Action>) {
        let (time, idle_millis) = (self.context.time, self.idle_millis());
        let is_first_failure = self.clients.idle_groups.on_surveyed(&survey, time.steady, idle_millis);
        if is_first_failure && let Err(reason) = &survey.unused {
            tracing::warn!(broker = %self.context.label, %reason,
                "idle groups are kept, because not every broker can be asked whether it uses them; they expire once \
                 that is possible again");
        }
        if !self.can_delete_groups() || self.metadata.uncommitted.is_full() {
            return;
        }
        for group in survey.unused.unwrap_or_default() {
            if is_expiring(&self.context.config, &group) && self.has_group(&group) && !self.is_in_use(&group) {
                tracing::info!(broker = %self.context.label, %group, "group expired after groups.idle_timeout");
                self.delete_group_and_retries(time.wall, &group, actions);
            }
        }
    }

    fn has_expiring_groups(&self) -> bool {
        !self.context.config.expiring_groups.prefixes.is_empty()
    }

    pub(super) fn idle_millis(&self) -> i64 {
        millis(self.context.config.expiring_groups.idle_timeout)
    }

    /// Returns whether this broker serves consumers, and has loaded all that its predecessor knew of them.
    pub(super) fn knows_consumers(&self) -> bool {
        self.ha.may_deliver_delayed(&self.context) && self.pop.leases().is_some()
    }

    fn can_delete_groups(&self) -> bool {
        self.knows_consumers()
            && self.ha.mastership(&self.context) == Mastership::Serving
            && self.store_failure.is_none()
    }

    /// Offsets can outlast their group after a failover, and precede it on a broker that was added to its topic.
    fn has_group(&self, group: &str) -> bool {
        self.metadata.groups.get(group).is_some() || self.consumer_state.offsets.topics_of(group).next().is_some()
    }

    fn is_connected_or_paused(&self, group: &str) -> bool {
        self.clients.consumers.get(group).is_some()
            || self.metadata.groups.get(group).is_some_and(|(_, config)| DeliveryLimit::of(&config.attributes).paused)
    }

    /// Returns whether this replica objects to a group's expiry.
    fn is_in_use(&self, group: &str) -> bool {
        let idle_groups = &self.clients.idle_groups;
        let is_tracked =
            is_expiring(&self.context.config, group) && (idle_groups.contains(group) || self.has_group(group));
        self.is_connected_or_paused(group)
            || is_tracked && !idle_groups.has_been_idle(group, self.context.time.steady, self.idle_millis())
    }

    /// Continues the sweep over the groups that have settings, offsets or an idle time.
    fn sweep_groups(&mut self, now: Moment, idle_millis: i64) {
        let can_delete = self.can_delete_groups();
        let mut last = self.clients.idle_groups.resume_sweep(now, can_delete);
        for _ in 0..GROUPS_PER_TURN_MAX {
            let candidates = [
                self.metadata.groups.names_after(Some(&last)).next(),
                self.consumer_state.offsets.group_after(&last),
                self.clients.idle_groups.group_after(&last),
            ];
            let Some(group) = candidates.into_iter().flatten().min().cloned() else { return };
            // A group that this replica lacks may still have started here.
            let is_kept =
                || self.has_group(&group) || !self.clients.idle_groups.has_been_idle(&group, now, idle_millis);
            if is_expiring(&self.context.config, &group) && is_kept() {
                let is_held = self.is_connected_or_paused(&group);
                self.clients.idle_groups.on_swept(&group, is_held, now, idle_millis);
            } else {
                self.clients.idle_groups.forget(&group);
            }
            last = group;
        }
        self.clients.idle_groups.suspend_sweep(last);
    }
}
