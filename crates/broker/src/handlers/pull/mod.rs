//! Handlers for PULL_MESSAGE (11) and LITE_PULL_MESSAGE (361).
//!
//! ```text
//! header -> validation -> Action::Pull -> messages found: the reader task responds with `pull_response`
//!                                      -> nothing found: `on_empty_pull` -> hold (long poll) or respond
//! held -> message arrives or timeout -> Action::Pull once more; only an SQL92 pull may be held again
//! ```
//! A pull with an SQL92 filter keeps reading past messages that do not match (`broker/tables/filter/sql.rs`). The
//! validation rules and their order follow Java's `PullMessageProcessor`. Each read of a limited group needs credit
//! (`credit.rs`). A pull never skips a message that another member of its group subscribes to (`diversion.rs`).
//!
//! A read is cold if its messages are too old to be in memory, and hot otherwise. The parameter `ha` is the broker's
//! replication state, and `to` identifies the request to respond to.

pub(crate) mod credit;
pub(crate) mod diversion;
mod responses;
mod subscription;
mod waiting;

use std::sync::Arc;

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::delivery_limit::INSPECTION_FIELD;
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::sys_flag::{self, perm};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::features::ha::HaState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::pull::first_pulls::FirstPull;
use crate::features::pull::long_poll::{Pull, PullCredit};
use crate::messages::action::Action;
use crate::tables::clients::Clients;
use crate::tables::filter::retry;
use crate::tables::filter::sql::{self, SqlSearch};
use crate::tables::metadata::{Metadata, groups};
use crate::tables::offsets::TopicGroup;
use credit::start_read;
use diversion::read_action;
pub use responses::pull_response;
use responses::response_policy_for;
pub(crate) use responses::{not_found_response, offset_reset_response, retry_response};
use subscription::Subscription;
pub(crate) use subscription::tag_filter_of;
use waiting::hold_until;
pub(crate) use waiting::{on_empty_pull, on_master_online, read_again, release_pulls};

/// Maximum number of messages per pull, regardless of the requested count.
const MESSAGES_MAX: i32 = 1024;

/// The state that a pull request reads and changes. A pull may create its group, and may commit an offset.
pub(crate) struct PullHandler<'a> {
    pub metadata: &'a mut Metadata,
    pub consumer_state: &'a mut ConsumerState,
    pub clients: &'a Clients,
    pub ha: &'a HaState,
    pub context: &'a BrokerContext,
}

impl PullHandler<'_> {
    /// Validates a pull and schedules the read of its queue.
    pub(crate) fn handle_pull(
        &mut self,
        to: RequestId,
        client: &Client,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let header = PullRequest::decode(&command.ext)?;
        if !perm::is_readable(i32::from(self.context.config.requests.permission)) {
            return Err(Error::BrokerNotReadable { broker: self.context.config.addresses.client.to_string() });
        }
        let (group, settings) = consumable_group(self.metadata, self.context, header.consumer_group)?;
        let (topic, config) = self.metadata.topic_to_consume(self.context, header.topic)?;
        if !perm::is_readable(config.perm) {
            return Err(Error::TopicNotReadable { topic: topic.to_string() });
        }
        if header.queue_id.0 < 0 || header.queue_id.0 >= config.read_queue_nums {
            let (topic, client) = (topic.to_string(), client.remote.to_string());
            return Err(Error::QueueIllegal { queue: header.queue_id, topic, queues: config.read_queue_nums, client });
        }
        let topic_group = TopicGroup { topic, group };
        let Subscription { tags, sql, sharing } =
            self.resolve_subscription(client, &header, command, &topic_group, &settings)?;
        let hold_until = hold_until(self.context, &header);
        let search_deadline =
            hold_until.unwrap_or_else(|| self.context.time.steady.plus(sql::SHORT_POLL_SEARCH_MILLIS));
        let retry_filter = retry::retry_filter_for(self.metadata, &self.consumer_state.offsets, &topic_group);
        let TopicGroup { topic, group } = topic_group;
        let is_limited = self.consumer_state.throttles.applies_to(&settings);
        let is_exempt = is_limited && command.ext.get(INSPECTION_FIELD).is_some();
        let pull = Box::new(Pull {
            retry_filter,
            scope: RecordScope::of(command),
            request_id: to,
            connection: client.connection,
            group,
            topic,
            queue: header.queue_id,
            from: header.queue_offset,
            messages_max: usize::try_from(header.max_msg_nums.clamp(1, MESSAGES_MAX)).unwrap_or(1),
            tags,
            sql_search: sql.map(|filter| SqlSearch::new(filter, search_deadline)),
            hold_until,
            topic_sys_flag: config.topic_sys_flag,
            group_sys_flag: settings.group_sys_flag,
            response_policy: response_policy_for(self.ha, self.context, &settings),
            credit: if is_exempt { PullCredit::Exempt } else { PullCredit::None },
            sharing,
        });
        if let Some(offset) = self.correct_after_promotion(&pull, command) {
            actions.push(Action::Reply { to, response: offset_reset_response(self.context, &pull, offset) });
            return Ok(());
        }
        if header.sys_flag & sys_flag::pull::COMMIT_OFFSET != 0
            && header.commit_offset.0 >= 0
            && self.ha.accepts_offset_commits(self.context)
        {
            let queue = (&*pull.topic, pull.queue);
            self.consumer_state.commit_for_client(self.context, queue, &pull.group, header.commit_offset);
        }
        // A reset that was passed to the successor must not take effect here as well.
        if !self.ha.term_state.is_frozen()
            && let Some(offset) = self.consumer_state.take_reset(&pull, &self.clients.consumers)
        {
            self.consumer_state.first_pulls.place(&pull);
            actions.push(Action::Reply { to, response: offset_reset_response(self.context, &pull, offset) });
            return Ok(());
        }
        let first_pull = self.note_pull(&pull, command);
        let start_time = first_pull
            .filter(|kind| *kind == FirstPull::Unexplained)
            .and_then(|_| self.clients.start_before_takeover(self.context, &pull.group, &pull.topic, pull.connection));
        if first_pull == Some(FirstPull::AtFetchedEnd) || start_time.is_some() {
            actions.push(Action::MarkSuspended { to });
            self.consumer_state.first_pulls.hold(pull, start_time, self.context.time.steady)?;
        } else if is_limited {
            start_read(self.consumer_state, self.context, pull, actions);
        } else {
            actions.push(read_action(self.consumer_state, self.context, pull));
        }
        Ok(())
    }

    /// Notes a pull, and returns its kind if its consumer may start with it (`engine/group_starts/`).
    fn note_pull(&mut self, pull: &Pull, command: &Command) -> Option<FirstPull> {
        if groups::is_system(&pull.group) || command.ext.get(INSPECTION_FIELD).is_some() {
            return None;
        }
        let ConsumerState { first_pulls, offsets, .. } = &mut *self.consumer_state;
        let consumers = &self.clients.consumers;
        // A broadcasting group has offsets too, but its consumers do not use them.
        first_pulls.on_pull(pull, self.context.time.steady, || {
            consumers.get(&pull.group).is_some_and(|members| members.message_model != MessageModel::Broadcasting)
                && offsets.get(&pull.topic, &pull.group, pull.queue).is_some()
        })
    }

    /// Returns where the consumer must continue, if its offset may be one of the site that this broker has replaced.
    fn correct_after_promotion(&mut self, pull: &Pull, command: &Command) -> Option<QueueOffset> {
        if !self.consumer_state.promoted.is_active(self.context.time.wall)
            || self.context.is_slave()
            || command.ext.get(INSPECTION_FIELD).is_some()
        {
            return None;
        }
        let is_broadcasting = self.is_broadcasting(&pull.group);
        let ConsumerState { promoted, offsets, .. } = &mut *self.consumer_state;
        let pair = TopicGroup { topic: Arc::clone(&pull.topic), group: Arc::clone(&pull.group) };
        if is_broadcasting {
            return promoted.on_broadcast_pull((pair, pull.queue), pull.connection, pull.from);
        }
        promoted.on_pull(offsets, &(pair, pull.queue), pull.connection, pull.from)
    }

    fn is_broadcasting(&self, group: &str) -> bool {
        self.clients.consumers.get(group).is_some_and(|it| it.message_model == MessageModel::Broadcasting)
    }
}

/// Returns the name and settings of a consumer group, or an error if it may not consume.
fn consumable_group(
    metadata: &mut Metadata,
    context: &BrokerContext,
    name: &str,
) -> Result<(Arc<str>, Arc<SubscriptionGroupConfig>), Error> {
    let (group, settings) = metadata.get_or_create_group(context, name)?;
    if !settings.consume_enable {
        return Err(Error::GroupDisabled { group: name.to_owned() });
    }
    Ok((group, settings))
}
