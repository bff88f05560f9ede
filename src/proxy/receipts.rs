//! What clients keep in the Proxy's place, receipts and transaction ids, and what is done with a receipt.

use std::fmt;

use super::api::Code;
use super::brokers::command;
use super::error::{PROXY_EXCEPTION_PREFIX, require};
use super::{Error, Shared};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, ExactHandle};
use crate::protocol::headers::send::SendBackRequest;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueOffset, millis};
use crate::protocol::pop::Handle;
use crate::protocol::topic_name::DLQ_PREFIX;

/// The fields of a broker's handle.
const HANDLE_FIELDS: usize = 8;

/// The tenth field of a receipt whose time a Proxy extends.
const RENEWED_MARKER: &str = "r";

/// The receipt handle of gRPC: the broker's handle and the record's place in the log, as Java's Proxy writes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    pub(super) handle: Handle<'a>,
    pub(super) physical_offset: PhysicalOffset,
    /// The time in the handle says nothing: only the broker knows whether the message is still hidden.
    pub(super) is_renewed: bool,
}

impl<'a> Receipt<'a> {
    /// Reads what a client has sent back.
    ///
    /// # Errors
    /// When it is no receipt.
    pub fn parse(text: &'a str) -> Result<Receipt<'a>, Error> {
        let invalid = |reason: &dyn fmt::Display| {
            let error = Error::refused(Code::InvalidReceiptHandle, reason);
            match text.trim_end_matches(' ').split(' ').count() {
                fields @ ..HANDLE_FIELDS => error.with_prefix(&format!("Parse failed, dataList size {fields}")),
                _ => error,
            }
        };
        let (handle, rest) = Handle::parse_with_rest(text).map_err(|error| invalid(&error))?;
        let mut fields = rest.ok_or_else(|| invalid(&"the receipt has no offset"))?;
        let physical_offset =
            PhysicalOffset(fields.next().and_then(|physical_offset| physical_offset.parse().ok()).unwrap_or(-1));
        Ok(Receipt { handle, physical_offset, is_renewed: fields.next() == Some(RENEWED_MARKER) })
    }

    pub(super) fn text(&self) -> String {
        let text = self.handle.encode() + " " + itoa::Buffer::new().format(self.physical_offset.0);
        if self.is_renewed { text + " " + RENEWED_MARKER } else { text }
    }

    pub(super) fn check_not_expired(&self, now: Millis) -> Result<(), Error> {
        let overdue_millis = now.since(self.handle.visible_at());
        require!(
            self.is_renewed || overdue_millis < 0,
            InvalidReceiptHandle,
            "{PROXY_EXCEPTION_PREFIX}receipt handle is expired; it ended {overdue_millis} ms ago, and the message is delivered again"
        );
        Ok(())
    }
}

impl fmt::Display for Receipt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

/// The transaction id of gRPC: where the half message is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionId<'a> {
    pub(super) broker: &'a str,
    pub(super) offset: QueueOffset,
    pub(super) physical_offset: PhysicalOffset,
}

impl<'a> TransactionId<'a> {
    /// Reads what a client has sent back.
    ///
    /// # Errors
    /// When it is no id that a Proxy of ours has made.
    pub fn parse(text: &'a str) -> Result<TransactionId<'a>, Error> {
        require!(
            !text.trim().is_empty(),
            InvalidTransactionId,
            "transaction id cannot be empty; use that of the send or the check"
        );
        let mut fields = text.rsplitn(3, ':');
        let mut read = || {
            let physical_offset = PhysicalOffset(fields.next()?.parse().ok()?);
            let offset = QueueOffset(fields.next()?.parse().ok()?);
            Some(TransactionId { broker: fields.next()?, offset, physical_offset })
        };
        read().ok_or_else(|| {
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
        write!(f, "{}:{}:{}", self.broker, self.offset, self.physical_offset)
    }
}

/// A message that is hidden from the rest of its group.
#[derive(Clone, Copy)]
pub(super) struct Delivery<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) lite_topic: Option<&'a str>,
    pub(super) receipt: Receipt<'a>,
}

/// A change of the time for which it is.
#[derive(Clone, Copy)]
pub(super) struct VisibilityChange {
    pub(super) millis: i64,
    /// The delivery does not count as an attempt.
    pub(super) suspend: bool,
    /// The Proxy's own, which must not undo what a consumer has done through another Proxy since.
    pub(super) is_by_proxy: bool,
}

impl VisibilityChange {
    /// Of a message that no consumer has tried.
    pub(super) const RELEASE: VisibilityChange = VisibilityChange { millis: 0, suspend: true, is_by_proxy: true };

    pub(super) fn renewal(millis: i64) -> VisibilityChange {
        VisibilityChange { millis, suspend: false, is_by_proxy: true }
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

    /// Returns the receipt that counts from now on.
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
            invisible_time: change.millis,
            lite_topic: self.lite_topic,
            suspend: change.suspend,
        };
        let mut request = command(request::CHANGE_MESSAGE_INVISIBLETIME, |ext| header.encode(ext));
        ExactHandle { exact_handle: change.is_by_proxy }.encode(&mut request.ext);
        let changed = ChangeInvisibleResponse::decode(&self.request_broker(shared, request).await?.ext)
            .map_err(Error::malformed_response)?;
        Ok(Receipt { handle: handle.changed(&changed), is_renewed: false, ..self.receipt })
    }

    /// Copies the message to the group's dead letters, and only then acknowledges it.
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
            delay_level: -1,
            origin_msg_id: Some(message_id),
            origin_topic: Some(&topic),
            unit_mode: false,
            max_reconsume_times: Some(0),
        };
        // A group that reads its own dead letters would receive the copy next, and copy it again.
        if self.topic.strip_prefix(DLQ_PREFIX) != Some(self.group) {
            let stored =
                self.request_broker(shared, command(request::CONSUMER_SEND_MSG_BACK, |ext| header.encode(ext))).await;
            stored.inspect_err(|error| {
                tracing::warn!(
                    topic = self.topic, group = self.group, message_id, %error,
                    "dead letter not stored; it is tried again at the next delivery, and an ordered queue waits until then"
                );
            })?;
        }
        match self.acknowledge(shared).await {
            // A client repeats this call after any error, and would make another dead letter each time.
            Err(Error::Refused(Code::InvalidReceiptHandle, _)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Whether its broker may be between two masters, of which the next one will know the message.
    fn may_be_failing_over(&self, shared: &Shared) -> bool {
        let Receipt { handle, is_renewed, .. } = self.receipt;
        let renewals = if is_renewed { millis(shared.options.renew_max) } else { 0 };
        shared.brokers.was_contacted(handle.broker_name) && shared.wall_now() < handle.visible_at().plus(renewals)
    }

    /// Clients repeat a failed ack for ever unless the receipt is called invalid, so that is said when no repetition can help.
    async fn request_broker(&self, shared: &Shared, request: Command) -> Result<Command, Error> {
        use response::{MESSAGE_ILLEGAL, NO_MESSAGE, TOPIC_NOT_EXIST};
        let error_prefix = match request.code {
            request::ACK_MESSAGE => Some("ack failed: status is abnormal"),
            request::CHANGE_MESSAGE_INVISIBLETIME => Some("changeInvisibleDuration failed: status is abnormal"),
            _ => None,
        };
        let call = async {
            shared.brokers.request(&shared.routes.master(self.receipt.handle.broker_name).await?, request).await
        };
        call.await.map_err(|error| {
            let is_final = match error {
                Error::NoMaster(_) => !self.may_be_failing_over(shared),
                _ => matches!(error, Error::Broker { code: NO_MESSAGE | MESSAGE_ILLEGAL | TOPIC_NOT_EXIST, .. }),
            };
            let error = match (&error, error_prefix) {
                (Error::Broker { .. }, Some(text)) => error.with_prefix(text),
                _ => error,
            };
            if is_final { Error::Refused(Code::InvalidReceiptHandle, error.message()) } else { error }
        })
    }
}
