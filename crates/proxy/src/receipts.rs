//! Receipt handles and transaction ids, and the broker requests that ack a delivered message, change its invisible time
//! or dead-letter it. A handle or id carries everything that its operation needs, so the Proxy keeps no state for it.
//! Periodic renewal of the invisible time is in `session/maintenance.rs`.

use std::fmt;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, ExactHandle};
use mqcontainer_protocol::headers::query::ViewMessageRequest;
use mqcontainer_protocol::headers::send::SendBackRequest;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset, millis};
use mqcontainer_protocol::lmq;
use mqcontainer_protocol::pop::Handle;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::{DLQ_PREFIX, POP_KEPT};

use super::access::Requester;
use super::api::Code;
use super::brokers::command;
use super::error::{PROXY_EXCEPTION_PREFIX, require};
use super::{Error, Shared};

/// The number of fields in a broker's POP handle.
const HANDLE_FIELDS: usize = 8;

/// The optional last field of a receipt handle, after the POP handle and the commit log offset. It marks a message
/// whose invisible time a Proxy renews.
const AUTO_RENEWED_MARKER: &str = "r";

/// A gRPC receipt handle: the broker's POP handle (Java: `extraInfo`) and the record's commit log offset, in the Java
/// Proxy's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    pub(super) handle: Handle<'a>,
    /// The commit log offset of the message, or -1 if the receipt handle has no valid one.
    pub(super) physical_offset: PhysicalOffset,
    /// Whether a Proxy renews the invisible time. If so, the expiry in the handle is meaningless, and only the broker
    /// knows whether the message is still invisible.
    pub(super) is_auto_renewed: bool,
}

impl<'a> Receipt<'a> {
    /// Parses a receipt handle that a client has sent back.
    ///
    /// # Errors
    /// Fails if `text` is not a valid receipt handle.
    pub fn parse(text: &'a str) -> Result<Receipt<'a>, Error> {
        let invalid = |reason: &dyn fmt::Display| {
            let error = Error::refused(Code::InvalidReceiptHandle, reason);
            match text.trim_end_matches(' ').split(' ').count() {
                // With too few fields, the message starts with the Java Proxy's wording.
                fields @ ..HANDLE_FIELDS => error.with_prefix(&format!("Parse failed, dataList size {fields}")),
                _ => error,
            }
        };
        let (handle, rest) = Handle::parse_with_rest(text).map_err(|error| invalid(&error))?;
        let mut fields = rest.ok_or_else(|| invalid(&"the receipt has no offset"))?;
        let physical_offset =
            PhysicalOffset(fields.next().and_then(|physical_offset| physical_offset.parse().ok()).unwrap_or(-1));
        Ok(Receipt { handle, physical_offset, is_auto_renewed: fields.next() == Some(AUTO_RENEWED_MARKER) })
    }

    pub(super) fn encode(&self) -> String {
        let text = self.handle.encode() + " " + itoa::Buffer::new().format(self.physical_offset.0);
        if self.is_auto_renewed { text + " " + AUTO_RENEWED_MARKER } else { text }
    }

    pub(super) fn check_not_expired(&self, now: Millis) -> Result<(), Error> {
        let overdue_millis = now.since(self.handle.visible_at());
        require!(
            self.is_auto_renewed || overdue_millis < 0,
            InvalidReceiptHandle,
            "{PROXY_EXCEPTION_PREFIX}receipt handle is expired; it ended {overdue_millis} ms ago, and the message \
             is delivered again"
        );
        Ok(())
    }
}

impl fmt::Display for Receipt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode())
    }
}

/// A gRPC transaction id, which encodes the location of the half message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionId<'a> {
    pub(super) broker: &'a str,
    pub(super) queue_offset: QueueOffset,
    pub(super) physical_offset: PhysicalOffset,
}

impl<'a> TransactionId<'a> {
    /// Parses a transaction id that a client has sent back.
    ///
    /// # Errors
    /// Fails if `text` is not an id created by an mqcontainer Proxy.
    pub fn parse(text: &'a str) -> Result<TransactionId<'a>, Error> {
        require!(
            !text.trim().is_empty(),
            InvalidTransactionId,
            "transaction id cannot be empty; use the id from the send result or the transaction check"
        );
        let mut fields = text.rsplitn(3, ':');
        let mut parse_fields = || {
            let physical_offset = PhysicalOffset(fields.next()?.parse().ok()?);
            let offset = QueueOffset(fields.next()?.parse().ok()?);
            Some(TransactionId { broker: fields.next()?, queue_offset: offset, physical_offset })
        };
        parse_fields().ok_or_else(|| {
            Error::Refused(
                Code::InvalidTransactionId,
                format!(
                    "{PROXY_EXCEPTION_PREFIX}cannot found transaction data; {text:?} is not the id of a send or a check"
                ),
            )
        })
    }
}

impl fmt::Display for TransactionId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.broker, self.queue_offset, self.physical_offset)
    }
}

/// A popped message, which is invisible to the other consumers of its group.
#[derive(Clone, Copy)]
pub(super) struct Delivery<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) lite_topic: Option<&'a str>,
    pub(super) receipt: Receipt<'a>,
    /// The client, or the Proxy itself, on whose behalf the broker requests for this message are made.
    pub(super) requester: &'a Requester,
}

/// A change to the invisible time of a popped message.
#[derive(Clone, Copy)]
pub(super) struct VisibilityChange {
    pub(super) invisible_millis: i64,
    /// If set, the delivery does not count as a consumption attempt. The name is that of Java's request header field.
    pub(super) suspend: bool,
    /// Whether the Proxy makes the change on its own initiative. An mqcontainer broker rejects such a change if the
    /// handle is outdated, so that this Proxy cannot override a change that the consumer has since made through another
    /// Proxy.
    pub(super) is_by_proxy: bool,
}

impl VisibilityChange {
    /// Makes a message visible immediately without counting an attempt, because no consumer has processed it.
    pub(super) const RELEASE: VisibilityChange =
        VisibilityChange { invisible_millis: 0, suspend: true, is_by_proxy: true };

    pub(super) fn renewal(invisible_millis: i64) -> VisibilityChange {
        VisibilityChange { invisible_millis, suspend: false, is_by_proxy: true }
    }
}

impl<'a> Delivery<'a> {
    pub(super) async fn acknowledge(&self, shared: &Shared) -> Result<(), Error> {
        let handle = &self.receipt.handle;
        let header = AckRequest {
            consumer_group: self.group,
            topic: &handle.source.topic(self.topic, self.group),
            queue_id: handle.queue,
            extra_info: &handle.encode(),
            offset: handle.offset,
            lite_topic: self.lite_topic,
        };
        self.request_broker(shared, command(request::ACK_MESSAGE, |ext| header.encode(ext))).await.map(drop)
    }

    /// Changes the message's invisible time, and returns the receipt that replaces the current one.
    pub(super) async fn change_visibility(
        &self,
        shared: &Shared,
        change: VisibilityChange,
    ) -> Result<Receipt<'a>, Error> {
        let handle = &self.receipt.handle;
        let header = ChangeInvisibleRequest {
            consumer_group: self.group,
            topic: &handle.source.topic(self.topic, self.group),
            queue_id: handle.queue,
            extra_info: &handle.encode(),
            offset: handle.offset,
            invisible_time: change.invisible_millis,
            lite_topic: self.lite_topic,
            suspend: change.suspend,
        };
        let mut request = command(request::CHANGE_MESSAGE_INVISIBLETIME, |ext| header.encode(ext));
        // `exact_handle` asks the broker to reject the change if the handle is outdated.
        ExactHandle { exact_handle: change.is_by_proxy }.encode(&mut request.ext);
        let changed = ChangeInvisibleResponse::decode(&self.request_broker(shared, request).await?.ext)
            .map_err(Error::malformed_response)?;
        Ok(Receipt { handle: handle.after_visibility_change(&changed), is_auto_renewed: false, ..self.receipt })
    }

    /// Checks that the commit log offset in a client's receipt handle points to a message of the delivery's topic. A
    /// Java broker does not check this, so a forged handle could copy a message of any topic to the client's
    /// dead-letter queue.
    pub(super) async fn check_offset_belongs_to_topic(&self, shared: &Shared) -> Result<(), Error> {
        // No check is needed unless the Proxy requires credentials. A receipt without an offset is rejected later, by
        // `dead_letter`.
        if !shared.access.requires_credentials() || self.receipt.physical_offset.0 < 0 {
            return Ok(());
        }
        let master = shared.routes.master(self.receipt.handle.broker_name).await;
        let master = master.map_err(|error| self.error_for_client(shared, error, None))?;
        if !shared.access.must_verify_offset_topic(&master) {
            return Ok(());
        }
        shared.access.check(self.requester, &master).await?;
        let topic = self.receipt.handle.source.topic(self.topic, self.group);
        let header = ViewMessageRequest { offset: self.receipt.physical_offset, topic: Some(&topic) };
        let request = command(request::VIEW_MESSAGE_BY_ID, |ext| header.encode(ext));
        let body = shared.brokers.request(&Requester::Proxy, &master, request).await?.body.to_bytes();
        // Only mqcontainer has `POP_KEPT`, and it sends such a copy back only for the group that has popped it.
        let is_of_topic = |record: RecordView<'_>| {
            let mut light_queues = lmq::dispatch_list(record.properties).into_iter().flat_map(lmq::split_list);
            record.topic == topic || record.topic == POP_KEPT || light_queues.any(|queue| queue == topic)
        };
        if RecordView::parse(&body, BodyCrc::Trust).is_ok_and(is_of_topic) {
            return Ok(());
        }
        let remark = format!("the receipt handle is not that of a message of {}", self.topic);
        Err(shared.access.refuse_record(self.requester, Code::InvalidReceiptHandle, remark))
    }

    /// Copies the message to the group's dead-letter queue, and only then acknowledges it.
    pub(super) async fn dead_letter(&self, shared: &Shared, message_id: &str) -> Result<(), Error> {
        require!(
            self.receipt.physical_offset.0 >= 0,
            InvalidReceiptHandle,
            "{PROXY_EXCEPTION_PREFIX}commit log offset is empty; the receipt does not say where the message is stored"
        );
        let topic = self.receipt.handle.source.topic(self.topic, self.group);
        let header = SendBackRequest {
            offset: self.receipt.physical_offset,
            group: self.group,
            // A negative delay level sends the message directly to the dead-letter queue.
            delay_level: -1,
            origin_msg_id: Some(message_id),
            origin_topic: Some(&topic),
            unit_mode: false,
            max_reconsume_times: Some(0),
        };
        // Skip the copy if the group is consuming its own dead-letter queue. The group would receive the copy and
        // dead-letter it again, endlessly.
        if self.topic.strip_prefix(DLQ_PREFIX) != Some(self.group) {
            let stored =
                self.request_broker(shared, command(request::CONSUMER_SEND_MSG_BACK, |ext| header.encode(ext))).await;
            stored.inspect_err(|error| {
                tracing::warn!(
                    topic = self.topic, group = self.group, message_id, %error,
                    "dead letter not stored; it is tried again at the next delivery, and an ordered queue waits \
                     until then"
                );
            })?;
        }
        match self.acknowledge(shared).await {
            // Report success even if the receipt is no longer valid for the ack. A client retries this call after any
            // error, and each retry would create another dead letter.
            Err(Error::Refused(Code::InvalidReceiptHandle, _)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Called when the message's broker has no master. Returns whether a failover may be in progress, so that a retry
    /// could succeed. That is assumed if the Proxy has called a broker of that name before and the message may still be
    /// invisible.
    fn may_be_failing_over(&self, shared: &Shared) -> bool {
        let Receipt { handle, is_auto_renewed, .. } = self.receipt;
        // `renew_max` is the maximum total time for which a Proxy renews a message's invisible time.
        let renewal_millis = if is_auto_renewed { millis(shared.options.renew_max) } else { 0 };
        shared.brokers.was_contacted(handle.broker_name) && shared.wall_now() < handle.visible_at().plus(renewal_millis)
    }

    /// Sends `request` to the message's broker.
    async fn request_broker(&self, shared: &Shared, request: Command) -> Result<Command, Error> {
        // These prefixes are the Java Proxy's error texts.
        let error_prefix = match request.code {
            request::ACK_MESSAGE => Some("ack failed: status is abnormal"),
            request::CHANGE_MESSAGE_INVISIBLETIME => Some("changeInvisibleDuration failed: status is abnormal"),
            _ => None,
        };
        let call = async {
            let master = shared.routes.master(self.receipt.handle.broker_name).await?;
            shared.brokers.request(self.requester, &master, request).await
        };
        call.await.map_err(|error| self.error_for_client(shared, error, error_prefix))
    }

    /// Converts errors that no retry can fix to `InvalidReceiptHandle`, because that is the only error after which
    /// clients stop retrying an ack. `prefix` is put before the message of an error response from the broker.
    fn error_for_client(&self, shared: &Shared, error: Error, prefix: Option<&str>) -> Error {
        use response::{MESSAGE_ILLEGAL, NO_MESSAGE, TOPIC_NOT_EXIST};
        let is_permanent = match error {
            Error::NoMaster(_) => !self.may_be_failing_over(shared),
            _ => matches!(error, Error::Broker { code: NO_MESSAGE | MESSAGE_ILLEGAL | TOPIC_NOT_EXIST, .. }),
        };
        let error = match (&error, prefix) {
            (Error::Broker { .. }, Some(text)) => error.with_prefix(text),
            _ => error,
        };
        if is_permanent { Error::Refused(Code::InvalidReceiptHandle, error.message()) } else { error }
    }
}
