//! Decoding of a broker's POP response into records and their handles. A handle identifies one delivery of a message
//! for a later ack (Java: `extraInfo`). This module does no I/O.

use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::headers::lite::PopLiteResponse;
use mqcontainer_protocol::headers::pop::PopResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};

use crate::Error;

/// A popped record and its handle. The record carries the delivery count and queue offset that the consumer should see.
pub(super) type PoppedMessage<'a> = (RecordView<'a>, Handle<'a>);

/// Decodes the response to POP_MESSAGE.
pub(super) fn decode_pop<'a>(
    header: &ExtFields,
    body: &'a [u8],
    broker: &'a str,
) -> Result<Vec<PoppedMessage<'a>>, Error> {
    let header = PopResponse::decode(header).map_err(Error::malformed_response)?;
    // `receipts` holds the header's per-queue data, from which handles and the delivery counts of ordered pops are
    // derived.
    let receipts = Receipts::read(&header, broker).map_err(Error::malformed_response)?;
    let popped = records(body, BodyCrc::Trust).map(|record| {
        let mut record = record.map_err(Error::malformed_response)?;
        // A retried message carries its handle in `POP_CK`. The property can also be left over from an earlier pop, if
        // a consumer re-sent a message with all its properties. A stored handle whose pop time differs from this
        // response's is therefore used only if no handle can be derived from the header.
        let stored_handle = record.property(key::POP_CK).and_then(|text| Handle::parse(text).ok());
        let derived_handle = || receipts.handle(record.topic, record.queue_id, record.queue_offset);
        let handle =
            stored_handle.filter(|handle| handle.pop_time == header.pop_time).or_else(derived_handle).or(stored_handle);
        let handle = handle.ok_or_else(|| Error::malformed_response("startOffsetInfo lacks the queue of a message"))?;
        record.reconsume_times = record.reconsume_times.max(receipts.order_count(&handle));
        Ok((record, handle))
    });
    popped.collect()
}

/// Decodes the response to POP_LITE_MESSAGE. Each record gets the offset that it has in its lite topic, a lightweight
/// queue under the parent topic.
pub(super) fn decode_lite_pop<'a>(
    header: &ExtFields,
    body: &'a [u8],
    broker: &'a str,
) -> Result<Vec<PoppedMessage<'a>>, Error> {
    let PopLiteResponse { pop_time, invisible_time, revive_qid, order_count_info } =
        PopLiteResponse::decode(header).map_err(Error::malformed_response)?;
    let handle_template =
        Handle { pop_time, invisible_time, revive_queue: revive_qid, broker_name: broker, ..Handle::default() };
    // `order_count_info` has one entry per record. The last word of an entry is the record's redelivery count.
    let mut counts = order_count_info.unwrap_or_default().split(';');
    let popped = records(body, BodyCrc::Trust).map(|record| {
        let record = record.map_err(Error::malformed_response)?;
        let offset = record.property(key::INNER_MULTI_QUEUE_OFFSET).and_then(|offset| offset.parse().ok());
        let offset =
            QueueOffset(offset.ok_or_else(|| Error::malformed_response("a message has no offset in its lite topic"))?);
        let reconsume_times = counts.next().and_then(|entry| entry.rsplit(' ').next()?.parse().ok()).unwrap_or(0);
        Ok((RecordView { queue_offset: offset, reconsume_times, ..record }, Handle { offset, ..handle_template }))
    });
    popped.collect()
}
