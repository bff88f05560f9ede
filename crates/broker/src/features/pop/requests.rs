//! Dispatch of all POP requests, including acks. Also validates POP_MESSAGE (200050), PEEK_MESSAGE (200052),
//! NOTIFICATION (200054) and POLLING_INFO (200055), and builds their empty responses.
//!
//! A *poll* is a pop, notification or peek request. A poll is *held* while it waits for messages. The *write buffer*
//! writes POP checkpoints and acks to the revive topic, and delays each response until its records are written.

use std::sync::Arc;

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::headers::pop::{
    LeaseTime, NotificationRequest, NotificationResponse, PeekRequest, PollingInfoRequest, PollingInfoResponse,
    PopRequest, PopResponse, SingleQueue, init_mode,
};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::pop::{BATCH_MAX, LATE_POP_REMARK, ORDERED_REVIVE_QUEUE};
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_protocol::sys_flag::perm;

use super::long_poll::{Poll, PollKind};
use super::revive_log_reader::DEFAULT_REVIVE_QUEUE;
use super::service::PopService;
use super::{Context, PopEffect};
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId, checked_invisible_time, ok};
use crate::tables::filter::selector::{Expression, Selector};
use crate::tables::offsets::TopicGroup;
use crate::tables::rate;

/// A poll is not held longer than this, whatever the client asks for.
const HOLD_MILLIS_MAX: i64 = 120_000;

/// A pop that arrives more than this long after its deadline (`bornTime` + `pollTime`) gets no messages, because its
/// client has probably timed out (Java: `isTimeoutTooMuch`).
const LATE_TOLERANCE_MILLIS: i64 = 500;

/// Minimum interval between warnings about polls that arrive more than `LATE_TOLERANCE_MILLIS` after their `pollTime`
/// ran out.
const LATE_WARNING_INTERVAL_MILLIS: i64 = 60_000;

/// Maximum length of an `attemptId`. Clients use a UUID.
const ATTEMPT_ID_BYTES_MAX: usize = 128;

/// The soft limit of checkpoints, that is, of pops that are not fully acknowledged. Once a broker has this many, it
/// rejects the polls of groups with more than [`GROUP_INVISIBLE_MESSAGES_MAX`] invisible messages in the topic. At
/// twice this number it rejects all polls.
const CHECKPOINTS_SOFT_LIMIT: usize = 1_000_000;
/// How many invisible messages a group may have in a topic once the broker has reached `CHECKPOINTS_SOFT_LIMIT`.
const GROUP_INVISIBLE_MESSAGES_MAX: usize = 1_024;

impl PopService {
    /// Handles a POP request. `cx` holds the parts of the broker that POP borrows for the call.
    pub(crate) fn handle_request(
        &mut self,
        request_id: RequestId,
        client: &Client,
        command: &Command,
        cx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let response = match command.code {
            request::ACK_MESSAGE => self.ack(command, cx)?,
            request::BATCH_ACK_MESSAGE => self.batch_ack(command, cx)?,
            request::CHANGE_MESSAGE_INVISIBLETIME => self.change_invisible_time(command, cx)?,
            request::POLLING_INFO => self.polling_info(command, cx)?,
            _ => return self.accept_poll(request_id, client, command, cx),
        };
        self.write_buffer.responses.push((request_id, response));
        Ok(())
    }

    /// Validates a poll and adds it to `polls`, to be answered later. A pop that arrives too late, and any poll
    /// during shutdown, gets an empty response at once.
    fn accept_poll(
        &mut self,
        request_id: RequestId,
        client: &Client,
        command: &Command,
        cx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let (kind, header) = decode_as_pop(command)?;
        let (topic_group, topic, _) = check_readable(header.topic, header.consumer_group, cx)?;
        self.check_limits(&header, &topic_group)?;
        if header.queue_id.0 >= topic.read_queue_nums {
            let (queues, topic, client) = (topic.read_queue_nums, header.topic.to_owned(), client.remote.to_string());
            return Err(Error::QueueIllegal { queue: header.queue_id, topic, queues, client });
        }
        let (tags, sql_filter) = parse_filters(&header, cx)?;
        let selector = report_filter(kind, &header, &topic_group, client, cx);
        // A negative queue id stands for all queues of the topic.
        let queue = Some(header.queue_id).filter(|queue| queue.0 >= 0);
        let age_millis =
            if header.born_time == 0 { 0 } else { cx.broker.time.wall.since(Millis(header.born_time)).max(0) };
        let remaining_millis = header.poll_time.saturating_sub(age_millis);
        let options = &cx.broker.config.pop;
        // `polls_in_all` limits the waiting polls of the whole broker, and `polls_per_queue` those of one group in one
        // queue.
        let is_at_poll_limit = self.polls.count_before_deadline() >= options.polls_in_all
            || self.polls.get(&topic_group).map_or(0, |poll_queue| poll_queue.count_for_queue(queue))
                >= options.polls_per_queue;
        let deadline_with = |hold_millis_min| {
            let millis = if is_at_poll_limit { 0 } else { remaining_millis.clamp(hold_millis_min, HOLD_MILLIS_MAX) };
            cx.broker.time.steady.plus(millis)
        };
        let poll = Poll {
            request_id,
            connection: client.connection,
            kind,
            queue,
            messages_max: usize::try_from(header.max_msg_nums).unwrap_or(0).max(1),
            invisible_time: header.invisible_time,
            is_ordered: header.order,
            is_single_queue: SingleQueue::decode(&command.ext)?.single_queue,
            from_oldest: header.init_mode == init_mode::MIN,
            attempt_id: header.attempt_id.filter(|attempt_id| !attempt_id.is_empty()).map(Arc::from),
            tags,
            sql_filter,
            selector,
            scope: RecordScope::of(command),
            deadline: deadline_with(0),
            credit_deadline: deadline_with(rate::HOLD_MILLIS_MIN),
            late_millis: (remaining_millis < -LATE_TOLERANCE_MILLIS).then(|| remaining_millis.saturating_neg()),
            is_over_limit: is_at_poll_limit && remaining_millis > 0,
        };
        if let Some(late_millis) = poll.late_millis.filter(|_| cx.broker.time.steady >= self.next_late_poll_warning_at)
        {
            // Log a warning, because the Java client does not show the remark of the response.
            self.next_late_poll_warning_at = cx.broker.time.steady.plus(LATE_WARNING_INTERVAL_MILLIS);
            tracing::warn!(broker = %cx.broker.label, client = %client.remote, topic_group = %topic_group, late_millis,
                "a poll arrived after its poll time, so it is not held and a pop gets no messages; check whether the \
                 client's clock is behind");
        }
        if self.is_stopping || kind == PollKind::Pop && poll.late_millis.is_some() {
            cx.effects.push(empty_response(&poll, cx.broker));
            return Ok(());
        }
        if let Some(attempt_id) = &poll.attempt_id
            && self.polls.get(&topic_group).is_some_and(|poll_queue| poll_queue.has_attempt(attempt_id))
        {
            // A held poll with the same attempt id is an earlier try of this request, which the client has given up on.
            // Send it an empty response.
            let superseded = self.polls.take(&topic_group, &|other| {
                other.attempt_id == poll.attempt_id && (other.kind, other.queue) == (kind, queue)
            });
            cx.effects.extend(superseded.iter().map(|poll| empty_response(poll, cx.broker)));
        }
        self.polls.add(&topic_group, poll);
        Ok(())
    }

    fn check_limits(&self, header: &PopRequest<'_>, topic_group: &TopicGroup) -> Result<(), Error> {
        if usize::try_from(header.max_msg_nums).is_ok_and(|messages| messages > BATCH_MAX) {
            let reason = format!("maxMsgNums is {}, one pop takes {BATCH_MAX} messages at most", header.max_msg_nums);
            return Err(Error::InvalidParameter { reason });
        }
        if header.attempt_id.is_some_and(|attempt_id| attempt_id.len() > ATTEMPT_ID_BYTES_MAX) {
            return Err(Error::InvalidParameter {
                reason: format!("attemptId is longer than {ATTEMPT_ID_BYTES_MAX} bytes"),
            });
        }
        let checkpoints = self.leases.checkpoints().len();
        if checkpoints >= 2 * CHECKPOINTS_SOFT_LIMIT
            || checkpoints >= CHECKPOINTS_SOFT_LIMIT
                && self.leases.invisible_count(topic_group) > GROUP_INVISIBLE_MESSAGES_MAX
        {
            let reason = format!(
                "{CHECKPOINTS_SOFT_LIMIT} pops are not acknowledged; the metric rocketmq_consumer_inflight_messages \
                 shows the groups that hold them"
            );
            return Err(Error::Busy { reason });
        }
        Ok(())
    }

    fn polling_info(&self, command: &Command, cx: &mut Context<'_>) -> Result<Command, Error> {
        let header = PollingInfoRequest::decode(&command.ext)?;
        let (topic_group, ..) = check_readable(header.topic, header.consumer_group, cx)?;
        let queue = Some(header.queue_id).filter(|queue| queue.0 >= 0);
        let polls =
            self.polls.iter_for(&topic_group).filter(|poll| poll.kind == PollKind::Pop && poll.queue == queue).count();
        let mut response = ok();
        PollingInfoResponse { polling_num: i32::try_from(polls).unwrap_or(i32::MAX) }.encode(&mut response.ext);
        Ok(response)
    }
}

/// Decodes a pop, notification or peek as a pop request. Notifications and peeks are handled as pops that consume
/// nothing.
///
/// `LeaseTime` is a header field that mqcontainer's Proxy adds if the Proxy will keep extending the messages' invisible
/// time. In this broker, the field overrides `invisibleTime`. A Java broker ignores the field.
fn decode_as_pop(command: &Command) -> Result<(PollKind, PopRequest<'_>), Error> {
    Ok(match command.code {
        request::NOTIFICATION => {
            let NotificationRequest {
                consumer_group,
                topic,
                queue_id,
                poll_time,
                born_time,
                order,
                attempt_id,
                exp_type,
                exp,
            } = NotificationRequest::decode(&command.ext)?;
            let base = PopRequest { consumer_group, topic, queue_id, max_msg_nums: 1, ..PopRequest::default() };
            (PollKind::Notification, PopRequest { poll_time, born_time, order, attempt_id, exp_type, exp, ..base })
        }
        request::PEEK_MESSAGE => {
            let PeekRequest { consumer_group, topic, queue_id, max_msg_nums } = PeekRequest::decode(&command.ext)?;
            let max_msg_nums = max_msg_nums.min(BATCH_MAX as i32);
            (PollKind::Peek, PopRequest { consumer_group, topic, queue_id, max_msg_nums, ..PopRequest::default() })
        }
        _ => {
            let header = PopRequest::decode(&command.ext)?;
            let invisible_time = LeaseTime::decode(&command.ext)?.lease_time.unwrap_or(header.invisible_time);
            if !matches!(header.init_mode, init_mode::MIN | init_mode::MAX) {
                let reason = format!("initMode is {}, expected 0 (oldest message) or 1 (newest)", header.init_mode);
                return Err(Error::InvalidParameter { reason });
            }
            (PollKind::Pop, PopRequest { invisible_time: checked_invisible_time(invisible_time)?, ..header })
        }
    })
}

/// Checks that a group may read a topic, and returns their interned names and their configurations.
pub(super) fn check_readable(
    topic: &str,
    group: &str,
    cx: &mut Context<'_>,
) -> Result<(TopicGroup, Arc<TopicConfig>, Arc<SubscriptionGroupConfig>), Error> {
    if !perm::is_readable(i32::from(cx.broker.config.requests.permission)) {
        return Err(Error::BrokerNotReadable { broker: cx.broker.config.addresses.client.to_string() });
    }
    let (topic, config) = cx.metadata.topic_to_consume(cx.broker, topic)?;
    if !perm::is_readable(config.perm) {
        return Err(Error::TopicNotReadable { topic: topic.to_string() });
    }
    let (group, settings) = cx.metadata.get_or_create_group(cx.broker, group)?;
    if !settings.consume_enable {
        return Err(Error::GroupDisabled { group: group.to_string() });
    }
    if cx.metadata.groups.is_reading_forbidden(&group, &topic) {
        return Err(Error::GroupForbiddenForTopic { group: group.to_string(), topic: topic.to_string() });
    }
    Ok((TopicGroup { topic, group }, config, settings))
}

/// Parses the subscription expression into a tag filter or an SQL92 filter. With an SQL92 filter, the tag filter
/// accepts all messages.
fn parse_filters(header: &PopRequest<'_>, cx: &mut Context<'_>) -> Result<(TagFilter, Option<Arc<Filter>>), Error> {
    let Some(expression) = header.exp.filter(|expression| !expression.is_empty()) else {
        return Ok((TagFilter::All, None));
    };
    let is_property_filter_enabled = cx.broker.config.requests.property_filter;
    if let Some(filter) =
        cx.filters.get_or_parse_filter(is_property_filter_enabled, header.exp_type.unwrap_or_default(), expression)?
    {
        return Ok((TagFilter::All, Some(filter)));
    }
    let codes =
        filter::tag_codes(expression).map_err(|error| Error::SubscriptionIllegal { reason: error.to_string() })?;
    Ok((codes.map_or(TagFilter::All, TagFilter::codes), None))
}

/// Records a poll's filter as that of its consumer, and returns it unless it selects every message. A peek states no
/// filter, and a notification need not.
fn report_filter(
    kind: PollKind,
    header: &PopRequest<'_>,
    topic_group: &TopicGroup,
    client: &Client,
    cx: &mut Context<'_>,
) -> Option<Arc<Selector>> {
    let expression = Expression::new(header.exp_type, header.exp.or((kind == PollKind::Pop).then_some(""))?);
    let selector = cx.group_filters.on_request(cx.broker.time.steady, topic_group, client.connection, None, expression);
    (expression != Expression::ALL).then_some(selector)
}

/// Returns the header fields that every pop response carries.
pub(super) fn pop_header(poll: &Poll, pop_time: Millis) -> PopResponse<'static> {
    // All checkpoints go to queue `DEFAULT_REVIVE_QUEUE` of the revive topic. `ORDERED_REVIVE_QUEUE` is not a real
    // queue: this id tells the client that the pop was ordered.
    let revive_qid = if poll.is_ordered { ORDERED_REVIVE_QUEUE } else { DEFAULT_REVIVE_QUEUE };
    PopResponse { pop_time, invisible_time: poll.invisible_time, revive_qid, ..PopResponse::default() }
}

pub(super) fn notification_response(has_msg: bool, polling_full: bool) -> Command {
    let mut response = ok();
    NotificationResponse { has_msg, polling_full }.encode(&mut response.ext);
    response
}

/// Builds the response to a poll that gets no messages.
pub(super) fn empty_response(poll: &Poll, context: &BrokerContext) -> PopEffect {
    let late_remark = poll.late_millis.map(|millis| {
        format!(
            "the broker[{}] {LATE_POP_REMARK}: the request arrived {millis} ms after bornTime + pollTime; the client's \
             clock is behind the broker's, or the request was delayed",
            context.config.addresses.client
        )
    });
    let remark = late_remark.or_else(|| {
        let (polls_in_all, polls_per_queue) = (context.config.pop.polls_in_all, context.config.pop.polls_per_queue);
        poll.is_over_limit.then(|| {
            format!(
                "NO_MESSAGE_IN_QUEUE; the poll is not held, because the broker holds at most {polls_in_all} \
                 (maxPopPollingSize), and {polls_per_queue} for one group and queue (popPollingSize)"
            )
        })
    });
    let code = match poll.kind {
        PollKind::Notification => {
            let has_msg = false;
            let response = Command { remark, ..notification_response(has_msg, poll.is_over_limit) };
            return PopEffect::Reply { to: poll.request_id, response };
        }
        PollKind::Peek => response::PULL_NOT_FOUND,
        PollKind::Pop if poll.is_over_limit => response::POLLING_FULL,
        PollKind::Pop => response::POLLING_TIMEOUT,
    };
    let mut response =
        Command { code, remark: remark.or_else(|| Some("NO_MESSAGE_IN_QUEUE".to_owned())), ..Command::default() };
    pop_header(poll, context.time.wall).encode(&mut response.ext);
    PopEffect::Reply { to: poll.request_id, response }
}
