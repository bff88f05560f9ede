//! Requests that query and update consumer offsets, and that query the min and max offsets of a queue.

pub(crate) mod added_queues;
pub(crate) mod deferred_queries;
pub(crate) mod progress;
pub(crate) mod reset;

use mqcontainer_env::Computation;
use mqcontainer_protocol::body::condition::Lack;
use mqcontainer_protocol::body::queue_ends::{AFTER_TOPIC_FIELD, PAGE_BYTES_FIELD, PAGE_BYTES_MAX};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{
    Boundary, MaxOffsetRequest, OffsetResponse, QueryConsumerOffsetRequest, QueueRequest, UpdateConsumerOffsetRequest,
};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, ok, ok_json};
use crate::features::admin::query_message::Query;
use crate::features::pull::consumer_state::ConsumerState;
use crate::handlers::ha::condition::incomplete_error;
use crate::handlers::offsets::progress::ConsumerView;
use crate::messages::outcome::Outcome;
use crate::tables::clients::Clients;
use crate::tables::clients::start_surveys::{RequestedStart, Starter};
use crate::tables::metadata::Metadata;
use crate::tables::offsets::TopicGroup;
use crate::tables::offsets::start::QueueHistory;
use crate::tables::offsets::{ConsumerOffsets, TOPIC_GROUPS_MAX};

/// Handles QUERY_CONSUMER_OFFSET by returning the committed offset, or else the one that the broker offers. Without an
/// offer, or if the request sets `setZeroIfNotFound` to false, the group gets QUERY_NOT_FOUND (22), and the client
/// follows its `consumeFromWhere`.
///
/// A queue that has never held a message yields 0 here, whereas Java returns QUERY_NOT_FOUND. With Java's response, a
/// client with CONSUME_FROM_LAST_OFFSET goes on to query the max offset, and skips any message that arrives between its
/// two requests.
///
/// Returns `None` if the answer depends on what the other brokers know of the group (`engine/group_starts/`).
pub(crate) fn query_consumer_offset(
    ConsumerView { metadata, clients, offsets, added_queues, context, .. }: ConsumerView<'_>,
    client: &Client,
    command: &Command,
) -> Result<Option<Outcome>, Error> {
    let header = QueryConsumerOffsetRequest::decode(&command.ext)?;
    let (group, topic, queue) = (header.consumer_group, header.topic, header.queue_id);
    if let Some(offset) = offsets.get(topic, group, queue) {
        return Ok(Some(offset_response(offset).into()));
    }
    if header.set_zero_if_not_found == Some(false) {
        return Err(not_found("Not found, do not set to zero, maybe this group boot first"));
    }
    if context.view.awaits_old_message(topic, queue, QueueOffset(0)) {
        return Err(incomplete_error(Lack::OldMessages));
    }
    let exists = context.view.queue_range(topic, queue).max.0 > 0 || is_readable_queue(metadata, topic, queue);
    let history = QueueHistory::of(&context.view, topic, queue);
    let mut offer = history.offer();
    let offer_for_time = if added_queues.awaits_groups(topic, queue) { offer } else { history.offer_without_history() };
    let starter = Starter::of_group(context, group, topic);
    let skips_history = matches!(starter, Starter::Group(_)) && history.offer_without_history().is_none();
    if skips_history || offer.is_none() || offer != offer_for_time {
        let Some(from) = requested_start(clients, context, client, &starter) else { return Ok(None) };
        match from {
            // The client would take the present end, and skip what has arrived since it started.
            RequestedStart::End if skips_history || offer.is_none() => {
                let Some(time) = clients.start_time(context, &starter) else { return Ok(None) };
                if skips_history || time < context.time.wall {
                    let search = Query::OffsetByTime { topic: topic.into(), queue, time, boundary: Boundary::Lower };
                    return Ok(Some(search.into()));
                }
            }
            RequestedStart::Time => offer = offer_for_time,
            // If the client goes on to ask for the end, its first pull is moved back.
            RequestedStart::Unknown if skips_history => offer = offer_for_time,
            _ => {}
        }
    }
    match offer.filter(|_| exists) {
        Some(offset) => Ok(Some(offset_response(offset).into())),
        None => Err(not_found("Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first")),
    }
}

/// Returns where a client asks to start, or `None` if its group has no member here and the other brokers must be asked.
fn requested_start(
    clients: &Clients,
    context: &BrokerContext,
    client: &Client,
    starter: &Starter,
) -> Option<RequestedStart> {
    match clients.consumers.get(starter.group()) {
        Some(members) => Some(members.requested_start(client.connection)),
        None => clients.start_surveys.requested_start(starter, context.time.steady),
    }
}

/// Returns whether the queue is one of the topic's read queues, even if it has never held a message.
fn is_readable_queue(metadata: &Metadata, topic: &str, queue: QueueId) -> bool {
    metadata.topics.get(topic).is_some_and(|(_, topic)| (0..topic.read_queue_nums).contains(&queue.0))
}

/// Handles UPDATE_CONSUMER_OFFSET.
pub(crate) fn update_consumer_offset(
    metadata: &mut Metadata,
    consumer_state: &mut ConsumerState,
    context: &BrokerContext,
    client: &Client,
    command: &Command,
) -> Result<Command, Error> {
    let header = UpdateConsumerOffsetRequest::decode(&command.ext)?;
    let group = header.consumer_group;
    metadata.get_or_create_group(context, group)?;
    metadata.topic_to_consume(context, header.topic)?;
    let ConsumerState { promoted, offsets, .. } = &mut *consumer_state;
    let key = || (TopicGroup { topic: header.topic.into(), group: group.into() }, header.queue_id);
    // The offset may be one of the site that this broker has replaced. The consumer's next pull corrects it.
    if promoted.is_active(context.time.wall)
        && promoted.correction(offsets, &key(), client.connection, header.commit_offset).is_some()
    {
        return Ok(ok());
    }
    if consumer_state.commit_for_client(context, (header.topic, header.queue_id), group, header.commit_offset) {
        Ok(ok())
    } else {
        ignored_commit_response(&consumer_state.offsets, header.topic, group, header.queue_id)
    }
}

/// Returns the response to a commit that the offset table ignored, either because an offset reset is pending or because
/// the table is full. A full table refuses only new topic-group pairs, so if the group already has an offset for the
/// queue, the cause is a reset.
fn ignored_commit_response(
    offsets: &ConsumerOffsets,
    topic: &str,
    group: &str,
    queue: QueueId,
) -> Result<Command, Error> {
    match offsets.get(topic, group, queue) {
        Some(_) => Ok(Command { remark: Some("Offset has been previously reset".to_owned()), ..ok() }),
        None => Err(Error::TableFull { what: "consumer offsets", limit: TOPIC_GROUPS_MAX }),
    }
}

/// Handles GET_MAX_OFFSET: returns the offset after the queue's last readable message. Messages that are written but
/// not yet dispatched do not count.
pub(crate) fn max_offset(context: &BrokerContext, command: &Command) -> Result<Command, Error> {
    let header = MaxOffsetRequest::decode(&command.ext)?;
    Ok(offset_response(context.view.queue_range(header.topic, header.queue_id).max))
}

/// Handles GET_MIN_OFFSET: returns the offset of the oldest retained message.
pub(crate) fn min_offset(context: &BrokerContext, command: &Command) -> Result<Command, Error> {
    let header = QueueRequest::decode(&command.ext)?;
    Ok(offset_response(context.view.queue_range(header.topic, header.queue_id).min))
}

/// Handles QUEUE_ENDS, an mqcontainer request: returns the max offsets of all queues, or one page of them if the
/// request sets a page size.
pub(crate) fn queue_ends(
    metadata: &Metadata,
    consumer_state: &ConsumerState,
    context: &BrokerContext,
    command: &Command,
) -> Computation<Command> {
    let page_bytes = command.ext.get(PAGE_BYTES_FIELD).and_then(|text| text.parse::<usize>().ok());
    let (view, after_topic) = (context.view.clone(), command.ext.get(AFTER_TOPIC_FIELD).unwrap_or_default().to_owned());
    // The first argument of `Computation::new` estimates the amount of work. Light message queues are not in the topic
    // table, so their number is approximated by the number of topic-group pairs that have consumer offsets.
    Computation::new(metadata.topics.len() + consumer_state.offsets.topic_group_count(), move || {
        let Some(page_bytes) = page_bytes else { return ok_json(&view.queue_ends()) };
        let (page, next_after_topic) = view.queue_ends_page(&after_topic, page_bytes.min(PAGE_BYTES_MAX));
        let mut response = ok_json(&page);
        response.ext.set_some(AFTER_TOPIC_FIELD, next_after_topic);
        response
    })
}

fn offset_response(offset: QueueOffset) -> Command {
    let mut response = ok();
    OffsetResponse { offset }.encode(&mut response.ext);
    response
}

fn not_found(reason: &str) -> Error {
    Error::NotFound { reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::action::Action;
    use crate::testing::{TestBroker, command};
    use mqcontainer_protocol::codes::request;
    use mqcontainer_protocol::ids::Millis;

    fn join(broker: &mut TestBroker, connection: u64, from: &str) {
        let body = format!(r#"{{"clientID":"c","consumerDataSet":[{{"groupName":"g","consumeFromWhere":"{from}"}}]}}"#);
        broker.send_from(connection, command(request::HEART_BEAT, &[], body));
    }

    fn offer(broker: &mut TestBroker, connection: u64, topic: &str, queue: &str) -> Option<i64> {
        let fields = [("consumerGroup", "g"), ("topic", topic), ("queueId", queue)];
        let id = broker.send_from(connection, command(request::QUERY_CONSUMER_OFFSET, &fields, ""));
        broker.take_response(id).unwrap().ext.get("offset").map(|offset| offset.parse().unwrap())
    }

    #[test]
    fn a_member_that_starts_at_a_time_is_offered_no_history() {
        let mut broker = TestBroker::new();
        broker.create_topic("t");
        join(&mut broker, 1, "CONSUME_FROM_TIMESTAMP");
        for topic in ["t", "%RETRY%g"] {
            assert_eq!(broker.produce(topic, 0, "x", "").code, 0);
        }
        assert_eq!(offer(&mut broker, 1, "t", "0"), Some(0), "the group may consume this topic on another broker");
        broker.finish_search_for_consumers("t");
        assert_eq!(offer(&mut broker, 1, "t", "0"), None);
        assert_eq!(offer(&mut broker, 1, "t", "1"), Some(0), "this queue is empty");
        assert_eq!(offer(&mut broker, 1, "%RETRY%g", "0"), Some(0));
        assert_eq!(offer(&mut broker, 3, "t", "0"), None, "all members ask for a time");
        join(&mut broker, 2, "CONSUME_FROM_LAST_OFFSET");
        assert_eq!([1, 2, 3].map(|connection| offer(&mut broker, connection, "t", "0")), [None, Some(0), Some(0)]);
    }

    #[test]
    fn the_first_member_is_not_told_to_rebalance_if_it_starts_at_a_time() {
        let mut broker = TestBroker::new();
        for (connection, expected) in [(1, false), (2, true)] {
            join(&mut broker, connection, "CONSUME_FROM_TIMESTAMP");
            broker.advance_millis(1_000);
            let mut actions = broker.recorded_actions.iter();
            assert_eq!(actions.any(|it| matches!(it, Action::NotifyClient { .. })), expected);
        }
    }

    #[test]
    fn an_ignored_commit_reports_a_full_table_unless_a_reset_is_pending() {
        let mut offsets = ConsumerOffsets::default();
        offsets.reset(Millis(1), "t", "reset", QueueId(0), QueueOffset(3));
        let respond = |group: &str| ignored_commit_response(&offsets, "t", group, QueueId(0));
        assert_eq!(respond("reset").unwrap().remark.as_deref(), Some("Offset has been previously reset"));
        assert!(matches!(respond("new"), Err(Error::TableFull { limit: TOPIC_GROUPS_MAX, .. })));
    }
}
