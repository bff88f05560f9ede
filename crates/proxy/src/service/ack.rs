//! The calls with which a consumer reports the outcome of a message: AckMessage, ChangeInvisibleDuration and
//! ForwardMessageToDeadLetterQueue.
//!
//! A `Delivery` is a popped message as identified by its receipt handle.
//!
//! Each acknowledgement is its own broker request. `BATCH_ACK_MESSAGE` reports no result per entry, and a broker
//! already writes the acknowledgements of one turn at once.

use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_protocol::pop::BATCH_MAX;

use super::{
    MESSAGES_PER_REQUEST_MAX, checked_invisible_millis, overall_status, required_group, required_topic,
    with_code_prefix,
};
use crate::api::{self, Code};
use crate::error::require;
use crate::grpc::Caller;
use crate::receipts::{Delivery, Receipt, VisibilityChange};
use crate::routes::CACHE_MAX_AGE;
use crate::{Error, metadata};

/// The maximum number of one call's acks that wait for brokers at a time. It is as many messages as one pop returns.
const CONCURRENT_ACKS_MAX: usize = BATCH_MAX;

pub(crate) async fn acknowledge(
    caller: &Caller,
    request: &api::AckMessageRequest,
) -> Result<api::AckMessageResponse, Error> {
    let topic = required_topic(&request.topic)?;
    let group = required_group(&request.group)?;
    require!(!request.entries.is_empty(), BadRequest, "ack message result is empty; the request has no entry");
    require!(
        request.entries.len() <= MESSAGES_PER_REQUEST_MAX,
        BadRequest,
        "an ack has at most {MESSAGES_PER_REQUEST_MAX} entries"
    );
    let mut entries = Vec::with_capacity(request.entries.len());
    // A broker stores the acks that reach it together in one append. BATCH_ACK_MESSAGE would save requests, but its
    // response does not say which acks have failed.
    for together in request.entries.chunks(CONCURRENT_ACKS_MAX) {
        entries.extend(join_all(together.iter().map(|entry| acknowledge_entry(caller, topic, group, entry))).await);
    }
    let status = overall_status(entries.iter().flat_map(|entry| &entry.status)).map(with_code_prefix);
    Ok(api::AckMessageResponse { status, entries })
}

async fn acknowledge_entry(
    caller: &Caller,
    topic: &str,
    group: &str,
    entry: &api::AckMessageEntry,
) -> api::AckMessageResultEntry {
    let ack = async {
        let shared = caller.shared();
        let delivery = take_delivery(caller, topic, group, &entry.receipt_handle, entry.lite_topic()).await?;
        delivery.receipt.check_not_expired(shared.wall_now())?;
        delivery.acknowledge(shared).await?;
        if let Some(tracer) = shared.tracer(topic) {
            tracer.consumed(&delivery, &entry.message_id);
        }
        Ok::<_, Error>(())
    };
    api::AckMessageResultEntry {
        status: Some(ack.await.map_or_else(|error| error.status(), |()| Code::Ok.into())),
        message_id: entry.message_id.clone(),
        receipt_handle: entry.receipt_handle.clone(),
    }
}

pub(crate) async fn change_invisible_duration(
    caller: &Caller,
    request: &api::ChangeInvisibleDurationRequest,
) -> Result<api::ChangeInvisibleDurationResponse, Error> {
    let change = async {
        let (shared, topic, group) =
            (caller.shared(), required_topic(&request.topic)?, required_group(&request.group)?);
        let millis = checked_invisible_millis(shared, request.invisible_duration, Duration::ZERO)?;
        let delivery = take_delivery(caller, topic, group, &request.receipt_handle, request.lite_topic()).await?;
        delivery.receipt.check_not_expired(shared.wall_now())?;
        let change = VisibilityChange { invisible_millis: millis, suspend: request.suspend(), is_by_proxy: false };
        let receipt = delivery.change_visibility(shared, change).await?;
        // A push consumer reports a failure with this call, whereas a simple consumer may only need more time.
        if let Some(tracer) = shared.tracer(topic).filter(|_| delivery.receipt.is_auto_renewed && !change.suspend) {
            tracer.failed(&delivery, &request.message_id);
        }
        Ok::<_, Error>(receipt)
    };
    // Clients adopt the receipt handle in the response regardless of its status, so a failure returns the old handle.
    let (status, receipt_handle) = match change.await {
        Ok(receipt) => (None, receipt.to_string()),
        Err(error) => (Some(error.status()), request.receipt_handle.clone()),
    };
    Ok(api::ChangeInvisibleDurationResponse { status, receipt_handle })
}

pub(crate) async fn forward_to_dead_letter_queue(
    caller: &Caller,
    request: &api::ForwardMessageToDeadLetterQueueRequest,
) -> Result<api::ForwardMessageToDeadLetterQueueResponse, Error> {
    let (topic, group) = (required_topic(&request.topic)?, required_group(&request.group)?);
    let delivery = take_delivery(caller, topic, group, &request.receipt_handle, request.lite_topic()).await?;
    delivery.check_offset_belongs_to_topic(caller.shared()).await?;
    delivery.dead_letter(caller.shared(), &request.message_id).await?;
    if let Some(tracer) = caller.shared().tracer(topic) {
        tracer.failed(&delivery, &request.message_id);
    }
    Ok(api::ForwardMessageToDeadLetterQueueResponse::default())
}

/// Resolves a receipt handle to its delivery, and stops renewing the message's invisible time, because the consumer has
/// finished with the message or now sets that time itself.
async fn take_delivery<'a>(
    caller: &'a Caller,
    topic: &'a str,
    group: &'a str,
    receipt: &'a str,
    lite_topic: &'a str,
) -> Result<Delivery<'a>, Error> {
    let (shared, receipt) = (caller.shared(), Receipt::parse(receipt)?);
    // A lite topic is a lightweight queue under a parent topic, and a lite group consumes such queues. An ordinary
    // group can receive the same messages through the parent topic, and its clients also set `lite_topic` in their
    // requests. The message therefore came from the lite topic's own queue only if the group is a lite group.
    let is_lite = !lite_topic.is_empty() && {
        let route = shared.routes.topic(topic).await?;
        metadata::group(shared, &caller.requester, group, Some(&route), CACHE_MAX_AGE).await?.lite_parent().is_some()
    };
    let delivery =
        Delivery { group, topic, lite_topic: is_lite.then_some(lite_topic), receipt, requester: &caller.requester };
    if let Some(session) = caller.existing_session()? {
        // The lease is the record by which the Proxy keeps renewing the invisible time for a push consumer.
        session.remove_lease(&delivery);
    }
    Ok(delivery)
}
