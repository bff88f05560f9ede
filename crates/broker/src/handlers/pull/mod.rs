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

use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::heartbeat::{MessageModel, SubscriptionData};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::{Command, ExtFields};
use mqcontainer_protocol::delivery_limit::INSPECTION_FIELD;
use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::headers::pull::{PullRequest, PullResponse};
use mqcontainer_protocol::ids::{BrokerId, Millis, Moment, QueueOffset};
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_protocol::sys_flag::{self, perm};
use mqcontainer_protocol::topic_name::RETRY_PREFIX;
use mqcontainer_store::{GetStatus, ReadResult};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::features::ha::HaState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::pull::long_poll::{Pull, PullCredit, PullResponsePolicy, Sharing, SlavePullPolicy};
use crate::messages::action::Action;
use crate::tables::clients::Clients;
use crate::tables::clients::subscriptions::PullSubscription;
use crate::tables::filter::groups::expression_of;
use crate::tables::filter::retry;
use crate::tables::filter::selector::Expression;
use crate::tables::filter::sql::{self, SqlSearch};
use crate::tables::metadata::Metadata;
use crate::tables::metrics::stats::Stats;
use crate::tables::offsets::TopicGroup;
use credit::start_read;
use diversion::read_action;

/// Maximum number of messages per pull, regardless of the requested count.
const MESSAGES_MAX: i32 = 1024;

/// Maximum long-poll duration, regardless of the requested timeout.
const HOLD_MILLIS_MAX: i64 = 120_000;

/// The grace period for a pull whose subscription version is newer than the one that the broker knows. For this long
/// after the client's last heartbeat, such a pull is rejected, because the heartbeat with the new subscription is
/// probably in transit. After the grace period, the pull is served without tag filtering, which is safe because clients
/// filter by tag again. A pull with an SQL92 filter is still rejected.
///
/// A Java broker rejects such pulls until the next heartbeat. However, Java clients skip the heartbeat after a
/// rebalance if another one is in progress, and then receive nothing for 30 s (apache/rocketmq#3434). These clients
/// start pulling 500 ms after a rebalance. The grace period is shorter than that, so their first pull is already
/// served.
const HEARTBEAT_GRACE_MILLIS: i64 = 200;

/// Capacity preallocated for a response header: the number of fields, and the bytes for their names and typical values.
const HEADER_FIELDS: usize = 6;
const HEADER_BYTES: usize = 160;

/// The `suggestWhichBrokerId` value that directs a consumer to the master.
const MASTER_ID: i64 = BrokerId::MASTER.0;

/// The state that a pull request reads and changes. A pull may create its group, and may commit an offset.
pub(crate) struct PullHandler<'a> {
    pub metadata: &'a mut Metadata,
    pub consumer_state: &'a mut ConsumerState,
    pub clients: &'a Clients,
    pub ha: &'a HaState,
    pub context: &'a BrokerContext,
}

/// What a pull selects.
struct Subscription {
    tags: TagFilter,
    sql: Option<Arc<Filter>>,
    sharing: Sharing,
}

impl PullHandler<'_> {
    /// Validates a pull and schedules the read of its queue.
    pub(crate) fn handle_pull(
        &mut self,
        now: Millis,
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
        let Subscription { tags, sql, sharing } = self.resolve_subscription(client, &header, &group, &settings)?;
        let sharing = self.final_sharing(sharing, &header, command);
        let hold_until = hold_until(self.context, &header);
        let search_deadline =
            hold_until.unwrap_or_else(|| self.context.time.steady.plus(sql::SHORT_POLL_SEARCH_MILLIS));
        let topic_group = TopicGroup { topic, group };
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
            self.consumer_state.offsets.commit(now, &pull.topic, &pull.group, pull.queue, header.commit_offset);
        }
        // A reset that was passed to the successor must not take effect here as well.
        if !self.ha.term_state.is_frozen()
            && let Some(offset) = self.consumer_state.take_reset(&pull, &self.clients.consumers)
        {
            actions.push(Action::Reply { to, response: offset_reset_response(self.context, &pull, offset) });
            return Ok(());
        }
        if is_limited {
            start_read(self.consumer_state, self.context, pull, actions);
        } else {
            actions.push(read_action(self.consumer_state, self.context, pull));
        }
        Ok(())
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

    /// Adjusts the sharing of a subscription for the retry topic, and for readers that do not move their group.
    fn final_sharing(&self, sharing: Sharing, header: &PullRequest<'_>, command: &Command) -> Sharing {
        let reads_retries = header.topic.strip_prefix(RETRY_PREFIX) == Some(header.consumer_group);
        match sharing {
            Sharing::None if !reads_retries => Sharing::None,
            _ if command.ext.get(INSPECTION_FIELD).is_some() || self.is_broadcasting(header.consumer_group) => {
                Sharing::None
            }
            Sharing::None | Sharing::UnknownFilter if reads_retries => Sharing::Retries,
            sharing => sharing,
        }
    }

    fn sharing_of(&self, header: &PullRequest<'_>, expression: Expression<'_>) -> Sharing {
        if expression == Expression::ALL {
            return Sharing::None;
        }
        Sharing::Filter(self.consumer_state.group_filters.selector(header.consumer_group, header.topic, expression))
    }

    fn is_broadcasting(&self, group: &str) -> bool {
        self.clients.consumers.get(group).is_some_and(|it| it.message_model == MessageModel::Broadcasting)
    }

    /// Returns the tag filter or SQL92 filter of a pull, taken from its header or from its consumer's heartbeat.
    fn resolve_subscription(
        &mut self,
        client: &Client,
        header: &PullRequest<'_>,
        group: &str,
        settings: &SubscriptionGroupConfig,
    ) -> Result<Subscription, Error> {
        if self.metadata.groups.is_reading_forbidden(&settings.group_name, header.topic) {
            return Err(Error::GroupForbiddenForTopic { group: group.to_owned(), topic: header.topic.to_owned() });
        }
        let is_sql_enabled = self.context.config.requests.property_filter;
        let expression_type = header.expression_type.unwrap_or_default();
        if header.sys_flag & sys_flag::pull::SUBSCRIPTION != 0 {
            let expression = header.subscription.unwrap_or_default();
            let sharing = self.sharing_of(header, Expression::new(header.expression_type, expression));
            if let Some(filter) =
                self.consumer_state.filters.get_or_parse_filter(is_sql_enabled, expression_type, expression)?
            {
                return Ok(Subscription { tags: TagFilter::All, sql: Some(filter), sharing });
            }
            let codes = filter::tag_codes(expression)
                .map_err(|error| Error::SubscriptionIllegal { reason: error.to_string() })?;
            return Ok(Subscription { tags: codes.map_or(TagFilter::All, TagFilter::codes), sql: None, sharing });
        }
        let consumer_group = self.clients.consumers.get(group);
        let consumer_group = consumer_group.ok_or_else(|| Error::NoConsumerRegistered { group: group.to_owned() })?;
        if !settings.consume_broadcast_enable && consumer_group.message_model == MessageModel::Broadcasting {
            return Err(Error::BroadcastForbidden { group: group.to_owned() });
        }
        let (topic, group) = (|| header.topic.to_owned(), || group.to_owned());
        let subscription = match consumer_group.subscription_of(client.connection, header.topic, header.sub_version) {
            PullSubscription::Known(subscription) => subscription,
            PullSubscription::Absent => return Err(Error::SubscriptionNotExist { group: group(), topic: topic() }),
            PullSubscription::Unknown { may_be_sql } => {
                let member = consumer_group.members.get(&client.connection);
                // A relay opens with an old heartbeat, which is no sign that a newer one is in transit.
                let within_grace_period =
                    member.filter(|_| !self.clients.consumers.is_relayed(client.connection)).is_some_and(|it| {
                        self.context.time.steady.since(it.last_heartbeat.steady) < HEARTBEAT_GRACE_MILLIS
                    });
                // Clients filter by tag again but do not evaluate SQL92, so an SQL92 pull is never served unfiltered.
                let is_sql = is_sql_enabled && !filter::is_tag_type(Some(expression_type));
                // The client would also drop the messages of other members.
                let is_disputed = self.consumer_state.group_filters.is_disputed(header.consumer_group);
                if within_grace_period || is_sql || may_be_sql || is_disputed {
                    return Err(Error::SubscriptionNotLatest { group: group(), topic: topic() });
                }
                // This call only rejects an expression type that is unknown or disabled.
                self.consumer_state.filters.get_or_parse_filter(is_sql_enabled, expression_type, "")?;
                return Ok(Subscription { tags: TagFilter::All, sql: None, sharing: Sharing::UnknownFilter });
            }
        };
        let filter = self.consumer_state.filters.get_or_parse_filter(
            is_sql_enabled,
            &subscription.expression_type,
            &subscription.sub_string,
        );
        let sql = filter.map_err(|error| match error {
            Error::SubscriptionIllegal { reason } => Error::RegisteredFilterIllegal { reason },
            error => error,
        })?;
        let tags = if sql.is_some() { TagFilter::All } else { tag_filter_of(subscription) };
        Ok(Subscription { tags, sql, sharing: self.sharing_of(header, expression_of(subscription)) })
    }
}

impl HaState {
    /// Returns whether this broker's queues may still lack messages that another broker of the group has already
    /// delivered to consumers. If so, a consumer that is ahead of this broker must not be rewound.
    ///
    /// In Controller mode, this is the case while the broker may not act as master (is fenced), or has not yet
    /// dispatched the records of earlier masters to its consume queues.
    ///
    /// In a DLedger group, only the leader's queues count as complete. The leader must hold its lease, must have
    /// committed an entry of its own term, and must have dispatched everything that is committed.
    pub(crate) fn may_have_incomplete_queues(&self, context: &BrokerContext) -> bool {
        if let Some(replica) = self.controller_replica() {
            return self.is_fenced(context) || !replica.has_dispatched_earlier_epochs(context.view.dispatched());
        }
        let Some(member) = &self.log.raft_member else { return false };
        let committed = member.raft().committed();
        let has_committed_in_epoch = self.log.epoch_log.epochs().newest().is_some_and(|epoch| committed > epoch.start);
        !(member.has_leader_lease() && has_committed_in_epoch && context.view.dispatched() >= committed)
    }
}

/// Decides which broker the consumer should pull from next, and whether its offset may be corrected. Java's
/// BrokerContainer never directs a consumer to a slave; mqcontainer does, like a standalone Java broker.
fn response_policy_for(
    ha: &HaState,
    context: &BrokerContext,
    settings: &SubscriptionGroupConfig,
) -> PullResponsePolicy {
    let (hot_read_broker, cold_read_broker) = match context.config.requests.slave_read {
        true => (settings.broker_id, settings.which_broker_when_consume_slowly),
        false => (MASTER_ID, MASTER_ID),
    };
    let slave = context.is_slave().then(|| SlavePullPolicy {
        master_online: ha.is_master_available(context),
        corrects_offsets: context.config.requests.slave_corrects_offsets,
    });
    PullResponsePolicy {
        hot_read_broker,
        cold_read_broker,
        slave,
        may_have_incomplete_queues: ha.may_have_incomplete_queues(context),
    }
}

/// Releases all held pulls when this slave's master is back online, so that their consumers are redirected to it (Java:
/// `notifyMasterOnline`).
pub(crate) fn on_master_online(consumer_state: &mut ConsumerState, context: &BrokerContext, actions: &mut Vec<Action>) {
    let mut pulls = consumer_state.pending_pulls.release_all(None);
    for pull in &mut pulls {
        pull.hold_until = None;
        if let Some(slave) = &mut pull.response_policy.slave {
            slave.master_online = true;
        }
    }
    read_again(consumer_state, context, pulls, actions);
}

/// Responds to all suspended pulls.
pub(crate) fn release_pulls(consumer_state: &mut ConsumerState, context: &BrokerContext, actions: &mut Vec<Action>) {
    for pull in consumer_state.pending_pulls.release_all(None) {
        actions.push(Action::Reply { to: pull.request_id, response: not_found_response(context, &pull) });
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

/// Returns the long-poll deadline of a pull, or `None` if the client did not ask the broker to hold it.
fn hold_until(context: &BrokerContext, header: &PullRequest<'_>) -> Option<Moment> {
    if header.sys_flag & sys_flag::pull::SUSPEND == 0 {
        return None;
    }
    let short_poll_millis = i64::try_from(context.config.requests.short_polling.as_millis()).unwrap_or(HOLD_MILLIS_MAX);
    let requested_millis =
        if context.config.requests.long_polling { header.suspend_timeout_millis } else { short_poll_millis };
    Some(context.time.steady.plus(requested_millis.clamp(0, HOLD_MILLIS_MAX)))
}

/// Handles a read that found no messages for the pull: reads again, holds the pull, or responds.
pub(crate) fn on_empty_pull(
    consumer_state: &mut ConsumerState,
    ha: &HaState,
    stats: &mut Stats,
    context: &BrokerContext,
    mut pull: Box<Pull>,
    read: &ReadResult,
    actions: &mut Vec<Action>,
) {
    consumer_state.refund_credit(&mut pull);
    // This broker may have lost leadership since the pull arrived, so its queues may now end before the consumer's
    // offset.
    pull.response_policy.may_have_incomplete_queues |= ha.may_have_incomplete_queues(context);
    // A read that has found messages stays at its start only if the first of them is withheld.
    if !pull.scope.is_unrestricted() && read.status == GetStatus::NoMatchedMessage && read.next == pull.from {
        let reason = format!(
            "the retry at offset {} of {} needs Sub on its original topic; grant that right, or reset the offset of \
             group {} past the retry",
            pull.from, pull.topic, pull.group
        );
        return actions
            .push(Action::Reply { to: pull.request_id, response: Error::MessageForbidden { reason }.to_response() });
    }
    // If an SQL92 filter rejected all messages read, continue after them, unless `record_skipped` reports that the
    // search has reached its limits.
    if let Some(search) = &mut pull.sql_search
        && read.status == GetStatus::NoMatchedMessage
        && search.record_skipped(context.time.steady, read.next - pull.from)
    {
        pull.from = read.next;
        return start_read(consumer_state, context, pull, actions);
    }
    stats.pulls_missed.add(context.time.steady, 1);
    hold_or_respond(consumer_state, context, pull, read, actions);
}

/// Holds a pull that has found nothing until a message arrives, or responds if it may not be held.
fn hold_or_respond(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    mut pull: Box<Pull>,
    read: &ReadResult,
    actions: &mut Vec<Action>,
) {
    // `OffsetOverflowOne` is Java's status for a pull from exactly the end of the queue.
    let is_at_end = read.status == GetStatus::OffsetOverflowOne;
    let may_hold = pull.hold_until.is_some() && PullOutcome::from_read(&pull, read).code == response::PULL_NOT_FOUND;
    if !may_hold {
        // If an SQL92 search skipped messages before it reached the end of the queue, report that none matched.
        let has_skipped = is_at_end && pull.sql_search.as_ref().is_some_and(SqlSearch::has_skipped);
        let status = if has_skipped { GetStatus::NoMatchedMessage } else { read.status };
        let read = ReadResult { status, ..read.clone() };
        actions.push(Action::Reply { to: pull.request_id, response: pull_response(&pull, &read, Bytes::new()) });
        return;
    }
    // A message may have arrived since the read. The pull was not held yet and missed that wakeup, so read again
    // instead of holding.
    let range = context.view.queue_range(&pull.topic, pull.queue);
    if (range.min.0..range.max.0).contains(&pull.from.0) {
        // Clear the deadline, so that the pull is not held after this read. An SQL92 pull at the end of the queue keeps
        // its deadline, because the new message may not match.
        pull.hold_until.take_if(|_| pull.sql_search.is_none() || !is_at_end);
        return start_read(consumer_state, context, pull, actions);
    }
    // Holding fails at the limit of held pulls.
    if let Err(pull) = consumer_state.pending_pulls.hold(pull) {
        actions.push(Action::Reply { to: pull.request_id, response: pull_response(&pull, read, Bytes::new()) });
    }
}

/// Schedules another read for pulls that were released from long polling.
pub(crate) fn read_again(
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    pulls: Vec<Pull>,
    actions: &mut Vec<Action>,
) {
    for pull in pulls {
        start_read(consumer_state, context, Box::new(pull), actions);
    }
}

/// Builds the response for a held pull that is ended without another read.
pub(crate) fn not_found_response(context: &BrokerContext, pull: &Pull) -> Command {
    empty_response(context, pull, response::PULL_NOT_FOUND, "OFFSET_OVERFLOW_ONE", pull.from)
}

/// Builds the response that directs the client to continue at `next` after an offset reset.
pub(crate) fn offset_reset_response(context: &BrokerContext, pull: &Pull, next: QueueOffset) -> Command {
    empty_response(context, pull, response::PULL_OFFSET_MOVED, "OFFSET_RESET", next)
}

fn empty_response(context: &BrokerContext, pull: &Pull, code: i32, status: &str, next: QueueOffset) -> Command {
    let range = context.view.queue_range(&pull.topic, pull.queue);
    let mut response = Command { code, remark: Some(status.to_owned()), ..Command::default() };
    let outcome = PullOutcome { code, suggested_broker: pull.response_policy.hot_read_broker, next };
    outcome.header(pull, range.min, range.max).encode(&mut response.ext);
    response
}

/// Returns the tag filter of a subscription that was registered by a heartbeat.
pub(crate) fn tag_filter_of(subscription: &SubscriptionData) -> TagFilter {
    if subscription.class_filter_mode || filter::is_all(&subscription.sub_string) {
        return TagFilter::All;
    }
    TagFilter::codes(subscription.code_set.iter().map(|code| i64::from(*code)))
}

/// Builds the response to a pull from the read result and the records found.
#[must_use]
pub fn pull_response(pull: &Pull, read: &ReadResult, records: Bytes) -> Command {
    let outcome = PullOutcome::from_read(pull, read);
    let remark = Some(status_name(read.status).to_owned());
    let ext = ExtFields::with_capacity(HEADER_FIELDS, HEADER_BYTES);
    let mut response = Command { code: outcome.code, remark, body: records.into(), ext, ..Command::default() };
    outcome.header(pull, read.min, read.max).encode(&mut response.ext);
    response
}

/// The response code, suggested broker and next offset of a pull response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PullOutcome {
    code: i32,
    suggested_broker: i64,
    next: QueueOffset,
}

impl PullOutcome {
    /// Derives the outcome from a read (Java: `PullMessageProcessor.composeResponseHeader`,
    /// `DefaultPullMessageResultHandler`, `nextOffsetCorrection`). While its master is online, a slave redirects the
    /// consumer to it unless the read is cold. A slave does not correct an out-of-range consumer offset unless
    /// `offsetCheckInSlave` is set.
    fn from_read(pull: &Pull, read: &ReadResult) -> PullOutcome {
        let PullResponsePolicy { hot_read_broker, cold_read_broker, slave, may_have_incomplete_queues } =
            pull.response_policy;
        let code = response_code(read.status, pull.from);
        let mut outcome = PullOutcome {
            code,
            suggested_broker: if read.is_cold { cold_read_broker } else { hot_read_broker },
            next: read.next,
        };
        if may_have_incomplete_queues && code == response::PULL_OFFSET_MOVED && pull.from > read.max {
            (outcome.code, outcome.next) = (response::PULL_NOT_FOUND, pull.from);
        }
        let Some(slave) = slave else { return outcome };
        let found = read.status == GetStatus::Found;
        let has_skipped = matches!(read.status, GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving);
        if !slave.corrects_offsets && !found && !has_skipped {
            outcome.next = pull.from;
        }
        if slave.master_online && !read.is_cold {
            outcome.suggested_broker = MASTER_ID;
            outcome.code = if found { code } else { response::PULL_RETRY_IMMEDIATELY };
        }
        if outcome.code == response::PULL_OFFSET_MOVED && !slave.corrects_offsets {
            // Java always responds with PULL_RETRY_IMMEDIATELY here, which causes a busy loop while the master is
            // offline. In that case this broker uses PULL_NOT_FOUND, so that the pull can be held as a long poll.
            outcome.suggested_broker = hot_read_broker;
            outcome.code =
                if slave.master_online { response::PULL_RETRY_IMMEDIATELY } else { response::PULL_NOT_FOUND };
        }
        outcome
    }

    fn header(self, pull: &Pull, min: QueueOffset, max: QueueOffset) -> PullResponse {
        PullResponse {
            suggest_which_broker_id: self.suggested_broker,
            next_begin_offset: self.next,
            min_offset: min,
            max_offset: max,
            topic_sys_flag: Some(pull.topic_sys_flag),
            group_sys_flag: Some(pull.group_sys_flag),
            ..PullResponse::default()
        }
    }
}

/// Returns the name of Java's `GetMessageStatus`, which is used as the response remark.
fn status_name(status: GetStatus) -> &'static str {
    match status {
        GetStatus::Found => "FOUND",
        GetStatus::NoMatchedMessage => "NO_MATCHED_MESSAGE",
        GetStatus::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
        GetStatus::OffsetFoundNull => "OFFSET_FOUND_NULL",
        GetStatus::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
        GetStatus::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
        GetStatus::OffsetTooSmall => "OFFSET_TOO_SMALL",
        GetStatus::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
    }
}

/// Maps a read status to the response code (Java: `PullMessageProcessor.composeResponseHeader`).
fn response_code(status: GetStatus, requested: QueueOffset) -> i32 {
    match status {
        GetStatus::Found => response::SUCCESS,
        GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving => response::PULL_RETRY_IMMEDIATELY,
        GetStatus::NoMessageInQueue if requested.0 == 0 => response::PULL_NOT_FOUND,
        GetStatus::OffsetFoundNull | GetStatus::OffsetOverflowOne => response::PULL_NOT_FOUND,
        GetStatus::NoMessageInQueue | GetStatus::OffsetOverflowBadly | GetStatus::OffsetTooSmall => {
            response::PULL_OFFSET_MOVED
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBroker;
    use mqcontainer_protocol::ids::QueueId;

    const MASTER_ONLINE: Option<SlavePullPolicy> =
        Some(SlavePullPolicy { master_online: true, corrects_offsets: false });
    const MASTER_OFFLINE: Option<SlavePullPolicy> =
        Some(SlavePullPolicy { master_online: false, corrects_offsets: false });
    const CORRECTS_OFFSETS: Option<SlavePullPolicy> =
        Some(SlavePullPolicy { master_online: false, corrects_offsets: true });

    /// Builds a pull from offset 5 that suggests broker 0 for hot reads (recent messages) and broker 2 for cold reads
    /// (old messages), as with `slaveReadEnable`.
    fn pull(slave: Option<SlavePullPolicy>, may_have_incomplete_queues: bool) -> Pull {
        Pull {
            request_id: RequestId(1),
            connection: mqcontainer_remoting::ConnectionId(1),
            group: "g".into(),
            topic: "t".into(),
            queue: QueueId(0),
            from: QueueOffset(5),
            messages_max: 1,
            tags: TagFilter::All,
            sql_search: None,
            retry_filter: None,
            scope: RecordScope::default(),
            hold_until: None,
            topic_sys_flag: 0,
            group_sys_flag: 0,
            response_policy: PullResponsePolicy {
                hot_read_broker: 0,
                cold_read_broker: 2,
                slave,
                may_have_incomplete_queues,
            },
            credit: PullCredit::None,
            sharing: Sharing::None,
        }
    }

    /// Returns (response code, suggested broker id, next offset) for a read whose next offset is `max`. `is_cold` is
    /// true for a read of old messages. The codes are 0 SUCCESS, 19 PULL_NOT_FOUND, 20 PULL_RETRY_IMMEDIATELY and 21
    /// PULL_OFFSET_MOVED.
    fn outcome_fields(pull: &Pull, status: GetStatus, is_cold: bool, max: i64) -> (i32, i64, i64) {
        let (min, max) = (QueueOffset(0), QueueOffset(max));
        let read = ReadResult { status, next: max, min, max, messages: Vec::new(), bytes: 0, is_cold };
        let outcome = PullOutcome::from_read(pull, &read);
        (outcome.code, outcome.suggested_broker, outcome.next.0)
    }

    /// Asserts the (response code, suggested broker id, next offset) of a pull from offset 5 in a queue that ends at 9.
    fn check(slave: Option<SlavePullPolicy>, status: GetStatus, cold: bool, expected: (i32, i64, i64)) {
        assert_eq!(outcome_fields(&pull(slave, false), status, cold, 9), expected, "{slave:?} {status:?} {cold}");
    }

    #[test]
    fn a_lagging_member_does_not_rewind_consumers() {
        let check = |may_have_incomplete_queues: bool, status: GetStatus, max: i64, expected: (i32, i64, i64)| {
            assert_eq!(
                outcome_fields(&pull(None, may_have_incomplete_queues), status, false, max),
                expected,
                "{may_have_incomplete_queues} {status:?} {max}"
            );
        };
        check(false, GetStatus::OffsetOverflowBadly, 3, (21, 0, 3));
        check(true, GetStatus::OffsetOverflowBadly, 3, (19, 0, 5));
        check(false, GetStatus::NoMessageInQueue, 0, (21, 0, 0));
        check(true, GetStatus::NoMessageInQueue, 0, (19, 0, 5));
        // Messages below the min offset were deleted on all members, so even a lagging one moves the consumer forward.
        check(true, GetStatus::OffsetTooSmall, 9, (21, 0, 9));
    }

    #[test]
    fn a_leader_deposed_during_a_pull_does_not_rewind_the_consumer() {
        let (mut broker, mut actions) = (TestBroker::new(), Vec::new());
        let (core, zero) = (&mut broker.machine.core, QueueOffset(0));
        (core.ha.log, _) = mqcontainer_quorum::testing::single_voter_leader(broker.now.steady);
        core.handle_raft_event(
            broker.now.wall,
            mqcontainer_raft::Event::DiskFailed { reason: String::new() },
            &mut Vec::new(),
        );
        let status = GetStatus::NoMessageInQueue;
        let read =
            ReadResult { status, next: zero, min: zero, max: zero, messages: Vec::new(), bytes: 0, is_cold: false };
        on_empty_pull(
            &mut core.consumer_state,
            &core.ha,
            &mut core.stats,
            &core.context,
            Box::new(pull(None, false)),
            &read,
            &mut actions,
        );
        let [Action::Reply { response, .. }] = &actions[..] else { panic!("{actions:?}") };
        assert_eq!((response.code, response.ext.get("nextBeginOffset")), (response::PULL_NOT_FOUND, Some("5")));
    }

    #[test]
    fn a_master_redirects_cold_reads_to_a_slave() {
        check(None, GetStatus::Found, false, (0, 0, 9));
        check(None, GetStatus::Found, true, (0, 2, 9));
        check(None, GetStatus::OffsetOverflowOne, false, (19, 0, 9));
    }

    #[test]
    fn a_slave_redirects_empty_pulls_to_an_online_master() {
        check(MASTER_ONLINE, GetStatus::Found, false, (0, 0, 9));
        check(MASTER_ONLINE, GetStatus::Found, true, (0, 2, 9));
        check(MASTER_ONLINE, GetStatus::OffsetOverflowOne, false, (20, 0, 5));
        check(MASTER_ONLINE, GetStatus::OffsetOverflowBadly, false, (20, 0, 5));
        check(MASTER_ONLINE, GetStatus::NoMatchedMessage, false, (20, 0, 9));
        check(MASTER_OFFLINE, GetStatus::Found, false, (0, 0, 9));
        check(MASTER_OFFLINE, GetStatus::OffsetOverflowOne, false, (19, 0, 5));
        check(MASTER_OFFLINE, GetStatus::OffsetTooSmall, false, (19, 0, 5));
        check(MASTER_OFFLINE, GetStatus::NoMatchedMessage, false, (20, 0, 9));
        check(CORRECTS_OFFSETS, GetStatus::OffsetTooSmall, false, (21, 0, 9));
    }

    #[test]
    fn the_suggested_broker_follows_the_configuration() {
        // `expected` is (broker for hot reads, broker for cold reads, whether this broker is a slave).
        let check = |lines: &str, expected: (i64, i64, bool)| {
            let core = TestBroker::with_config(lines).machine.core;
            let response_policy = response_policy_for(&core.ha, &core.context, &SubscriptionGroupConfig::default());
            assert_eq!(
                (response_policy.hot_read_broker, response_policy.cold_read_broker, response_policy.slave.is_some()),
                expected
            );
        };
        check("", (0, 0, false));
        check("slaveReadEnable = true", (0, 1, false));
        check("slaveReadEnable = true\nbrokerRole = \"SLAVE\"\nbrokerId = 1", (0, 1, true));
    }
}
