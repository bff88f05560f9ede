//! The Proxy's errors, and the status code and message that a gRPC client receives for each.
//!
//! Applications match on the error messages of the Java Proxy. Where Java has a fixed text, the message starts with
//! that text, followed by a semicolon and our own explanation.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::codes::{response, response_name};
use mqcontainer_remoting::{CallError, PushError};

use super::api::{Code, Status};

/// The maximum length of a status message in characters. It needs a limit because it may quote client input.
const MESSAGE_CHARS_MAX: usize = 512;

/// The prefix of those error messages that the Java Proxy builds from a wrapped `ProxyException`.
pub(super) const PROXY_EXCEPTION_PREFIX: &str = "org.apache.rocketmq.proxy.common.ProxyException: ";

/// The reason why the Proxy failed to start or to serve a client's request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// One of the Proxy's ports could not be opened.
    #[error(transparent)]
    Port(#[from] mqcontainer_ports::Error),
    /// The TLS certificate could not be loaded or generated.
    #[error("the Proxy cannot offer TLS: {0}")]
    Certificate(String),
    /// The ACL 1.0 files could not be loaded.
    #[error("enableACL is set, but {0}")]
    AclFiles(String),
    /// The request is rejected with this code and message.
    #[error("{1}")]
    Refused(Code, String),
    /// A configurable limit has been reached. The value is the limit's configuration key or, for a limit that is
    /// derived from a key, a description that names the key.
    #[error("the Proxy has reached {0}, try again later")]
    ConfiguredLimitReached(&'static str),
    /// A fixed limit, which has no configuration key, has been reached. The fields are the limit and what it counts.
    #[error("the Proxy has reached its limit of {0} {1}, try again later")]
    FixedLimitReached(usize, &'static str),
    /// The NameServer does not know this topic.
    #[error(
        "no broker has the topic {0}: create it with mqadmin updateTopic or {advice}, adding --type fifo, delay \
         or transaction for such messages",
        advice = Advice::create_topic(.0)
    )]
    NoRoute(String),
    /// The brokers do not know this consumer group.
    #[error("no broker has the group {0}: create it with mqadmin updateSubGroup or {advice}", advice = Advice::create_group(.0))]
    NoGroup(String),
    /// The broker group with this `brokerName` has no master.
    #[error("the NameServers know no master of {0}")]
    NoMaster(String),
    /// No NameServer or broker could be reached.
    #[error("{0}")]
    Unreachable(String),
    /// A call to a broker got no response.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A broker responded with an error.
    #[error("the broker responded with {} ({code}): {remark}", response_name(*.code).unwrap_or("an unknown code"))]
    Broker {
        /// The broker's response code.
        code: i32,
        /// The remark in the broker's response.
        remark: String,
    },
    /// A server's response could not be decoded.
    #[error("the Proxy cannot decode a server's response: {0}")]
    MalformedResponse(String),
}

/// Refuses the request with this code and reason unless the condition holds.
macro_rules! require {
    ($holds:expr, $code:ident, $($reason:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::Error::Refused($crate::api::Code::$code, format!($($reason)+)));
        }
    };
}
pub(super) use require;

/// Decodes the enum field `name` of a request. The generated getters return the default for an unknown number instead.
pub(super) fn known_enum<T: TryFrom<i32>>(name: &str, number: i32, code: Code) -> Result<T, Error> {
    T::try_from(number).map_err(|_| Error::Refused(code, format!("{name} is {number}, which this Proxy does not know")))
}

impl Error {
    pub(super) fn refused(code: Code, reason: impl ToString) -> Error {
        Error::Refused(code, reason.to_string())
    }

    pub(super) fn malformed_response(reason: impl ToString) -> Error {
        Error::MalformedResponse(reason.to_string())
    }

    /// Returns whether a NameServer or broker has confirmed that the topic or group does not exist.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Error::NoRoute(_) | Error::NoGroup(_))
    }

    pub(super) fn status(&self) -> Status {
        Status { code: self.code().into(), message: self.message().chars().take(MESSAGE_CHARS_MAX).collect() }
    }

    /// Returns an error with the same code whose message starts with `text`, the Java Proxy's wording.
    pub(super) fn with_prefix(&self, text: &str) -> Error {
        Error::Refused(self.code(), format!("{text}; {self}"))
    }

    /// Returns the message that a gRPC client receives.
    pub(super) fn message(&self) -> String {
        match self {
            Error::NoRoute(topic) => format!(
                "CODE: 17  DESC: No topic route info in name server for the topic: {topic}\nFor more information, \
                 please visit the url, https://rocketmq.apache.org/docs/bestPractice/06FAQ ; {self}"
            ),
            Error::NoGroup(group) => format!("group not found: {group}; {self}"),
            Error::NoMaster(broker) => format!("{PROXY_EXCEPTION_PREFIX}cannot find broker {broker}; {self}"),
            Error::ConfiguredLimitReached(_) | Error::FixedLimitReached(..) | Error::Call(_)
                if self.code() == Code::TooManyRequests =>
            {
                format!("flow limit; {self}")
            }
            Error::Broker { code: response::POLLING_FULL, .. } => format!("polling full; {self}"),
            // The Java Proxy forwards the broker's remark, so the remark comes first.
            Error::Broker { code, remark } if !remark.is_empty() => {
                format!(
                    "{remark}; the broker responded with {} ({code})",
                    response_name(*code).unwrap_or("an unknown code")
                )
            }
            _ => self.to_string(),
        }
    }

    pub(super) fn code(&self) -> Code {
        match self {
            Error::Refused(code, _) => *code,
            Error::NoRoute(_) => Code::TopicNotFound,
            Error::NoGroup(_) => Code::IllegalConsumerGroup,
            Error::ConfiguredLimitReached(_)
            | Error::FixedLimitReached(..)
            | Error::Call(CallError::TooManyCalls { .. } | CallError::Push(PushError::Full { .. })) => {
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
        // Each pair is a broker's response code and the gRPC `Code` that the client receives.
        for (code, expected) in [(1, 50001), (2, 42900), (3, 50100), (16, 40300), (17, 40402), (26, 40403)] {
            let status = Error::Broker { code, remark: "the reason".to_owned() }.status();
            assert!(status.code == expected && status.message.starts_with("the reason"), "{code}: {status:?}");
        }
    }

    #[test]
    fn overload_errors_start_with_the_java_proxy_texts() {
        let polling_full = Error::Broker { code: response::POLLING_FULL, remark: "NO_MESSAGE_IN_QUEUE".to_owned() };
        for (error, text) in
            [(Error::ConfiguredLimitReached("limits.sessions"), "flow limit; "), (polling_full, "polling full; ")]
        {
            assert!(error.status().message.starts_with(text), "{error:?}");
        }
    }
}
