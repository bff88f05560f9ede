//! Conversion of messages between the gRPC format and the broker format. This module does no I/O.
//!
//! ```text
//! api::Message --inbound--> properties, flags, body --> broker --> record --outbound--> api::Message
//! ```
//!
//! Invariant: the stored properties are the same as with the Java Proxy, so gRPC and remoting consumers can both read
//! messages from either kind of producer.

mod inbound;
mod outbound;

pub(super) use inbound::{ValidatedMessage, check_lite_topic};
pub(super) use outbound::{message_id, to_grpc_message};

use mqcontainer_protocol::properties::{key, value};

use super::api::MessageType;

/// Returns whether `name` is a system property, which is not accepted or delivered as a user property (Java:
/// `MessageConst.STRING_HASH_SET`).
#[rustfmt::skip]
fn is_reserved(name: &str) -> bool {
    use key::*;
    matches!(
        name,
        TRACE_SWITCH | MSG_REGION | KEYS | TAGS | WAIT_STORE_MSG_OK | DELAY_TIME_LEVEL | RETRY_TOPIC | ORIGIN_GROUP
            | REAL_TOPIC | REAL_QUEUE_ID | TRANSACTION_PREPARED | PRODUCER_GROUP | MIN_OFFSET | MAX_OFFSET | BUYER_ID
            | ORIGIN_MESSAGE_ID | TRANSFER_FLAG | CORRECTION_FLAG | MQ2_FLAG | RECONSUME_TIME | UNIQ_KEY
            | MAX_RECONSUME_TIMES | CONSUME_START_TIMESTAMP | POP_CK | POP_CK_OFFSET | FIRST_POP_TIME
            | TRANSACTION_PREPARED_QUEUE_OFFSET | DUP_INFO | EXTEND_UNIQ_INFO | INSTANCE_ID | CORRELATION_ID
            | MESSAGE_REPLY_TO_CLIENT | MESSAGE_TTL | REPLY_MESSAGE_ARRIVE_TIME | PUSH_REPLY_TIME | CLUSTER
            | MESSAGE_TYPE | INNER_MULTI_QUEUE_OFFSET | TIMER_DELAY_MS | TIMER_DELAY_SEC | TIMER_DELIVER_MS
            | TIMER_ENQUEUE_MS | TIMER_DEQUEUE_MS | TIMER_ROLL_TIMES | TIMER_OUT_MS | TIMER_DEL_UNIQKEY
            | TIMER_DELAY_LEVEL | BORN_HOST | BORN_TIMESTAMP | DLQ_ORIGIN_TOPIC | DLQ_ORIGIN_MESSAGE_ID | CRC32
            | PRIORITY | LITE_TOPIC | ORIGIN_QUEUE_ID
    )
}

/// Derives a message's type from its properties. If several types apply, the first in Java's order of precedence wins.
/// The field holds the winning type so far, with its precedence.
#[derive(Default)]
struct TypeDetector(Option<(u8, MessageType)>);

impl TypeDetector {
    fn observe(&mut self, name: &str, value: &str) {
        if let Some(candidate) = type_with_precedence(name, value).filter(|_| !value.is_empty()) {
            self.0 = Some(self.0.map_or(candidate, |current| current.min(candidate)));
        }
    }

    fn message_type(&self) -> MessageType {
        self.0.map_or(MessageType::Normal, |(_, kind)| kind)
    }
}

/// Returns the precedence and the message type that a property implies, if any. The lowest number wins.
fn type_with_precedence(name: &str, value: &str) -> Option<(u8, MessageType)> {
    match name {
        key::TRANSACTION_PREPARED if value::prepares_transaction(value) == Some(true) => {
            Some((0, MessageType::Transaction))
        }
        key::DELAY_TIME_LEVEL | key::TIMER_DELIVER_MS | key::TIMER_DELAY_SEC | key::TIMER_DELAY_MS => {
            Some((1, MessageType::Delay))
        }
        key::SHARDING_KEY => Some((2, MessageType::Fifo)),
        key::PRIORITY => Some((3, MessageType::Priority)),
        key::LITE_TOPIC => Some((4, MessageType::Lite)),
        _ => None,
    }
}
