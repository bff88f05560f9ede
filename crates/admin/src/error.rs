//! Errors of admin operations, and results to which only some brokers contributed.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::codes::{NOT_ENOUGH_REPLICAS, request_name, response, response_name};
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::{CallError, PushError};

/// The response codes of temporary conditions, apart from those after which a producer repeats a send by itself.
const OTHER_RETRYABLE_CODES: [i32; 7] = [
    response::FLUSH_DISK_TIMEOUT,
    response::FLUSH_SLAVE_TIMEOUT,
    response::BROKER_DISPATCH_NOT_COMPLETE,
    response::FLOW_CONTROL,
    response::NOT_LEADER_FOR_QUEUE,
    response::CONTROLLER_MASTER_NOT_AVAILABLE,
    response::CONTROLLER_NOT_LEADER,
];

/// Part of a master's remark about a change that it has applied but could not replicate.
const UNREPLICATED: &str = "too few slaves have confirmed";

/// The reason why an admin operation failed, as a whole or on one broker.
///
/// [`Error::is_retryable`] tells a temporary failure from a refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No NameServer responded.
    #[error("no NameServer is reachable: {attempts}")]
    NoNameServer {
        /// Each address that was tried, with the reason why it failed.
        attempts: String,
    },
    /// A server did not respond. It may have executed the request.
    #[error("{server}: {source}")]
    Unreachable {
        /// The server's name and address.
        server: String,
        /// The reason why there was no response.
        source: CallError,
    },
    /// A change was sent to a broker, but no response arrived.
    #[error("{server}: {source}; the change may have been applied, so check it, and raise --timeout for a slow broker")]
    Unconfirmed {
        /// The broker's name and address.
        server: String,
        /// The reason why there was no response.
        source: CallError,
    },
    /// A server responded with an error code.
    #[error(
        "{server} rejected {} with {} ({code}): {remark}",
        request_name(*.request).unwrap_or("the request"),
        response_name(*.code).unwrap_or("an unknown code")
    )]
    Rejected {
        /// The server's name and address.
        server: String,
        /// The request code.
        request: i32,
        /// The response code.
        code: i32,
        /// The server's explanation.
        remark: String,
    },
    /// A response or a message could not be decoded.
    #[error("cannot decode {what}: {reason}")]
    Malformed {
        /// The response or message.
        what: String,
        /// The decoding error.
        reason: String,
    },
    /// Only slaves of this broker are registered. They accept no changes, and their data may be out of date.
    #[error("{broker} has no master")]
    NoMaster {
        /// The broker name.
        broker: String,
    },
    /// No replica of this broker is registered, although an mqcontainer NameServer remembers it or a cluster file lists it.
    #[error("{broker} is missing: none of its replicas is registered; {} says what to do", Advice::status())]
    BrokerMissing {
        /// The broker name.
        broker: String,
    },
    /// An operation needs a Controller, but the broker uses none.
    #[error("{broker} is not in Controller mode")]
    NoController {
        /// The broker name.
        broker: String,
    },
    /// A topic, group, broker or message does not exist.
    #[error("{kind} {name} {}", not_found_reason(.kind, .name))]
    NotFound {
        /// The kind of the missing item, such as "topic".
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The request is invalid, or the state of the cluster does not allow it. Repeating it does not help.
    #[error("{0}")]
    Invalid(String),
    /// The cluster cannot complete the operation at the moment, for example during an election.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// Returns whether the same operation may succeed later, because a server was unreachable, busy or changing its
    /// role. Otherwise, the request, the credentials or the cluster's settings must change first.
    ///
    /// The failed attempt may have taken effect, so a repeated send can store a duplicate. Limit the attempts, because a
    /// wrong address or TLS setting looks like a server that is down.
    ///
    /// RocketMQ uses `SYSTEM_ERROR` for both refusals and failures. It is retryable only if it reports a lack of in-sync
    /// replicas.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Error::NoNameServer { .. }
            | Error::Unconfirmed { .. }
            | Error::NoMaster { .. }
            | Error::BrokerMissing { .. }
            | Error::Unavailable(_) => true,
            Error::Rejected { code: response::SYSTEM_ERROR, remark, .. } if remark.contains(UNREPLICATED) => true,
            Error::Rejected { code, .. } if OTHER_RETRYABLE_CODES.contains(code) => true,
            Error::Rejected { .. } | Error::Unreachable { .. } => self.is_retryable_send(),
            Error::Malformed { .. } | Error::NoController { .. } | Error::NotFound { .. } | Error::Invalid(_) => false,
        }
    }

    /// Returns whether a send that failed like this may succeed later or on another broker.
    pub(super) fn is_retryable_send(&self) -> bool {
        match self {
            Error::Unreachable { source: CallError::Push(PushError::TooLong { .. }), .. } => false,
            Error::Unreachable { .. } | Error::NoMaster { .. } => true,
            // A new master responds like this until its slaves have connected.
            Error::Rejected { code: response::SYSTEM_ERROR, remark, .. } => remark.starts_with(NOT_ENOUGH_REPLICAS),
            Error::Rejected { code, .. } => {
                matches!(
                    *code,
                    response::SYSTEM_BUSY
                        | response::SERVICE_NOT_AVAILABLE
                        | response::SLAVE_NOT_AVAILABLE
                        | response::GO_AWAY
                )
            }
            _ => false,
        }
    }

    /// Returns the response code if a server rejected the request.
    #[must_use]
    pub fn response_code(&self) -> Option<i32> {
        match self {
            Error::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns whether a server refused the request because of the caller's credentials or rights.
    #[doc(hidden)]
    pub fn is_denial(&self) -> bool {
        self.response_code() == Some(response::NO_PERMISSION)
    }

    pub(super) fn not_found(kind: &'static str, name: &str) -> Error {
        Error::NotFound { kind, name: name.to_owned() }
    }

    /// Describes a consequence of other errors. It is retryable if all of them are.
    pub(super) fn caused_by<'a>(causes: impl IntoIterator<Item = &'a Error>, message: String) -> Error {
        if causes.into_iter().all(Error::is_retryable) { Error::Unavailable(message) } else { Error::Invalid(message) }
    }

    pub(super) fn invalid(reason: impl ToString) -> Error {
        Error::Invalid(reason.to_string())
    }
}

/// Returns the end of the `NotFound` message. Light message queues get a special text: they have no route and their
/// groups have no configuration, so a lookup fails even if they exist.
fn not_found_reason(kind: &str, name: &str) -> &'static str {
    match kind {
        "topic" if topic_name::is_lmq(name) => {
            "names a light message queue, which this command does not support; read it with a RocketMQ client, or \
             delete it with mqcontainer mqadmin deleteTopic"
        }
        "group" if topic_name::is_lmq(name) => {
            "names a group for light message queues, which this command does not support; its offsets are in each \
             broker's lmqConsumerOffset.json, and Java's mqadmin deleteSubGroup -r true deletes them"
        }
        "broker" => "is not registered",
        _ => "does not exist",
    }
}

/// Converts a rejection with the response code `code` into `None`.
pub(super) fn none_if_rejected_with<T>(code: i32, result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.response_code() == Some(code) => Ok(None),
        result => result.map(Some),
    }
}

/// The result of an operation on several brokers, some of which may have failed.
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use = "the value may be incomplete"]
pub struct Partial<T> {
    /// The combined result of the brokers that did not fail.
    pub value: T,
    /// The failures. The value is complete if there are none.
    pub errors: Vec<Error>,
}

impl<T> Partial<T> {
    pub(super) fn complete(value: T) -> Partial<T> {
        Partial { value, errors: Vec::new() }
    }

    /// Returns the value if it is complete.
    ///
    /// # Errors
    /// The first failure.
    pub fn into_complete(self) -> Result<T, Error> {
        self.errors.into_iter().next().map_or(Ok(self.value), Err)
    }

    /// Returns the value and appends the failures to `errors`.
    pub fn collect_errors_into(self, errors: &mut Vec<Error>) -> T {
        errors.extend(self.errors);
        self.value
    }
}

/// Like [`split_off_errors`], but fails with the last of `errors` if no result is a success and `errors` is not empty,
/// so that a total failure is not an empty list.
pub(super) fn successes_or_error<T>(results: Vec<Result<T, Error>>, errors: &mut Vec<Error>) -> Result<Vec<T>, Error> {
    let values = split_off_errors(results, errors);
    match errors.last() {
        Some(error) if values.is_empty() => Err(error.clone()),
        _ => Ok(values),
    }
}

/// Returns the successful results and appends each distinct error to `errors`.
pub(super) fn split_off_errors<T>(results: Vec<Result<T, Error>>, errors: &mut Vec<Error>) -> Vec<T> {
    let mut values = Vec::with_capacity(results.len());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) if errors.contains(&error) => {}
            Err(error) => errors.push(error),
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::codes::request;

    fn rejected(code: i32, remark: &str) -> Error {
        Error::Rejected {
            server: "broker-a".to_owned(),
            request: request::SEND_MESSAGE,
            code,
            remark: remark.to_owned(),
        }
    }

    #[test]
    fn a_lack_of_replicas_is_the_only_retryable_system_error() {
        let lack = rejected(response::SYSTEM_ERROR, "in-sync replicas not enough: 1 of 2");
        assert!(lack.is_retryable() && lack.is_retryable_send());
        let unreplicated = "the change is in effect on this broker, but too few slaves have confirmed it";
        assert!(rejected(response::SYSTEM_ERROR, unreplicated).is_retryable());
        let refusal = rejected(response::SYSTEM_ERROR, "the queue does not exist");
        assert!(!refusal.is_retryable() && !refusal.is_retryable_send());
    }

    #[test]
    fn overload_and_elections_are_retryable_but_refusals_are_not() {
        for code in [response::SYSTEM_BUSY, response::FLOW_CONTROL, response::CONTROLLER_NOT_LEADER] {
            assert!(rejected(code, "").is_retryable(), "{code}");
        }
        for code in [response::NO_PERMISSION, response::INVALID_PARAMETER, response::REQUEST_CODE_NOT_SUPPORTED] {
            assert!(!rejected(code, "").is_retryable(), "{code}");
        }
    }

    #[test]
    fn an_unsent_request_is_retryable_unless_it_is_too_long() {
        let unsent = |source| Error::Unreachable { server: "broker-a".to_owned(), source };
        assert!(unsent(CallError::Connect { address: String::new(), reason: String::new() }).is_retryable());
        assert!(!unsent(PushError::TooLong { length: usize::MAX }.into()).is_retryable());
    }

    #[test]
    fn a_consequence_is_retryable_only_if_all_its_causes_are() {
        let busy = rejected(response::SYSTEM_BUSY, "");
        let denied = rejected(response::NO_PERMISSION, "");
        let temporary = Error::caused_by([&busy], "nothing was deleted".to_owned());
        let permanent = Error::caused_by([&busy, &denied], "nothing was deleted".to_owned());
        assert!(temporary.is_retryable());
        assert!(!permanent.is_retryable());
        assert_eq!(temporary.to_string(), permanent.to_string());
    }
}
