//! What goes wrong, and the code and message that a gRPC client gets for it.
//!
//! Applications match on the messages of Java's Proxy. Wherever that has a fixed text, ours starts with it, and our
//! explanation follows after a semicolon.

use super::api::{Code, Status};
use crate::dispatch;
use crate::protocol::codes::{response, response_name};
use crate::remoting::{CallError, PushError};

/// Characters of a reason, which may repeat what a client has sent.
const REASON_CHARS_MAX: usize = 512;

/// Java's Proxy reports the failures of its processors through a wrapped exception, so their texts start with this.
pub(super) const PROXY_EXCEPTION_PREFIX: &str = "org.apache.rocketmq.proxy.common.ProxyException: ";

/// Why the Proxy did not start, or did not do what a client asked for.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// One of its ports.
    #[error(transparent)]
    Port(#[from] dispatch::Error),
    /// Its certificate.
    #[error("the Proxy cannot offer TLS: {0}")]
    Certificate(String),
    /// The request is wrong.
    #[error("{1}")]
    Refused(Code, String),
    /// The limit of this name is reached.
    #[error("the Proxy has reached {0}, try again later")]
    Busy(&'static str),
    /// The NameServer does not know this topic.
    #[error("no broker has the topic {0}: create it with mqadmin updateTopic")]
    NoRoute(String),
    /// The brokers do not know this group.
    #[error("no broker has the group {0}: create it with mqadmin updateSubGroup")]
    NoGroup(String),
    /// Nobody serves this broker name.
    #[error("the NameServers know no master of {0}")]
    NoMaster(String),
    /// There is nobody to ask.
    #[error("{0}")]
    Unreachable(String),
    /// A broker gave no answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A broker said no.
    #[error("the broker answers {} ({code}): {remark}", response_name(*.code).unwrap_or("an unknown code"))]
    Broker {
        /// Its response code.
        code: i32,
        /// Its reason.
        remark: String,
    },
    /// A server's answer makes no sense.
    #[error("an answer to the Proxy cannot be read: {0}")]
    MalformedResponse(String),
}

/// Refuses the request with this code and reason unless the condition holds.
macro_rules! require {
    ($holds:expr, $code:ident, $($reason:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::proxy::Error::Refused($crate::proxy::api::Code::$code, format!($($reason)+)));
        }
    };
}
pub(super) use require;

impl Error {
    pub(super) fn refused(code: Code, reason: impl ToString) -> Error {
        Error::Refused(code, reason.to_string())
    }

    pub(super) fn malformed_response(reason: impl ToString) -> Error {
        Error::MalformedResponse(reason.to_string())
    }

    /// Whether somebody who knows has said that there is no such thing.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Error::NoRoute(_) | Error::NoGroup(_))
    }

    pub(super) fn status(&self) -> Status {
        Status { code: self.code().into(), message: self.message().chars().take(REASON_CHARS_MAX).collect() }
    }

    /// The same failure, with a message that starts with this text of Java's.
    pub(super) fn with_prefix(&self, text: &str) -> Error {
        Error::Refused(self.code(), format!("{text}; {self}"))
    }

    /// The text for a gRPC client.
    pub(super) fn message(&self) -> String {
        match self {
            Error::NoRoute(topic) => format!(
                "CODE: 17  DESC: No topic route info in name server for the topic: {topic}\nFor more information, \
                 please visit the url, https://rocketmq.apache.org/docs/bestPractice/06FAQ ; {self}"
            ),
            Error::NoGroup(group) => format!("group not found: {group}; {self}"),
            Error::NoMaster(broker) => format!("{PROXY_EXCEPTION_PREFIX}cannot find broker {broker}; {self}"),
            Error::Busy(_) | Error::Call(_) if self.code() == Code::TooManyRequests => format!("flow limit; {self}"),
            Error::Broker { code: response::POLLING_FULL, .. } => format!("polling full; {self}"),
            // Java's Proxy passes a broker's remark on.
            Error::Broker { code, remark } if !remark.is_empty() => {
                format!("{remark}; the broker answers {} ({code})", response_name(*code).unwrap_or("an unknown code"))
            }
            _ => self.to_string(),
        }
    }

    pub(super) fn code(&self) -> Code {
        match self {
            Error::Refused(code, _) => *code,
            Error::NoRoute(_) => Code::TopicNotFound,
            Error::NoGroup(_) => Code::IllegalConsumerGroup,
            Error::Busy(_) | Error::Call(CallError::TooManyCalls { .. } | CallError::Push(PushError::Full { .. })) => {
                Code::TooManyRequests
            }
            Error::Call(CallError::Push(PushError::TooLong { .. })) => Code::MessageBodyTooLarge,
            Error::Call(CallError::Timeout { .. }) => Code::ProxyTimeout,
            Error::Broker { code, .. } => match *code {
                response::SYSTEM_BUSY | response::POLLING_FULL | response::FLOW_CONTROL => Code::TooManyRequests,
                response::REQUEST_CODE_NOT_SUPPORTED => Code::NotImplemented,
                response::FLUSH_DISK_TIMEOUT => Code::MasterPersistenceTimeout,
                response::FLUSH_SLAVE_TIMEOUT => Code::SlavePersistenceTimeout,
                response::SLAVE_NOT_AVAILABLE => Code::HaNotAvailable,
                response::MESSAGE_ILLEGAL | response::INVALID_PARAMETER | response::ILLEGAL_OPERATION => {
                    Code::BadRequest
                }
                response::NO_PERMISSION => Code::Forbidden,
                response::TOPIC_NOT_EXIST => Code::TopicNotFound,
                response::SUBSCRIPTION_PARSE_FAILED => Code::IllegalFilterExpression,
                response::SUBSCRIPTION_GROUP_NOT_EXIST => Code::ConsumerGroupNotFound,
                response::LMQ_QUOTA_EXCEEDED => Code::LiteTopicQuotaExceeded,
                response::LITE_SUBSCRIPTION_QUOTA_EXCEEDED => Code::LiteSubscriptionQuotaExceeded,
                _ => Code::InternalServerError,
            },
            _ => Code::InternalServerError,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_errors_map_to_grpc_client_codes() {
        for (code, expected) in [(1, 50001), (2, 42900), (3, 50100), (16, 40300), (17, 40402), (26, 40403)] {
            let status = Error::Broker { code, remark: "the reason".to_owned() }.status();
            assert!(status.code == expected && status.message.starts_with("the reason"), "{code}: {status:?}");
        }
    }

    #[test]
    fn overload_errors_start_with_the_java_proxy_texts() {
        let polling_full = Error::Broker { code: response::POLLING_FULL, remark: "NO_MESSAGE_IN_QUEUE".to_owned() };
        for (error, text) in [(Error::Busy("limits.sessions"), "flow limit; "), (polling_full, "polling full; ")] {
            assert!(error.status().message.starts_with(text), "{error:?}");
        }
    }
}
