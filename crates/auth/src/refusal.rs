//! Recognizes a response with which a server's access control has refused a request.
//!
//! The response code does not tell: a read-only topic also causes NO_PERMISSION, and ACL 1.0 refuses with SYSTEM_ERROR.
//! The remarks of mqcontainer and of Java 4.9.8 and 5.5.0 are therefore matched. Only their start counts, because other
//! remarks may quote a client's input.

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;

use super::AuthenticationError;
use super::audit::truncate_text;

const REMARK_PREFIXES: [&str; 8] = [
    // ACL 2.0. A missing right, and in Java also an unknown or disabled user, is reported with the user's name.
    "User:",
    "check signature failed",
    "username cannot be null",
    "Authentication failed",
    "Authorization failed",
    // ACL 1.0
    "No default permission for",
    "Need admin permission for",
    "org.apache.rocketmq.acl.common.AclException",
];

/// Returns whether `response` refuses the credentials that signed a request, or the lack of a signature.
#[must_use]
pub fn refuses_credentials(response: &Command) -> bool {
    let is_refusal = |remark: &str| {
        REMARK_PREFIXES.iter().any(|prefix| remark.starts_with(prefix))
            || remark == AuthenticationError::Unsigned.to_string()
    };
    matches!(response.code, response::NO_PERMISSION | response::SYSTEM_ERROR)
        && response.remark.as_deref().is_some_and(is_refusal)
}

/// The response field with which a broker reports that it has refused a request because of a stored message. The
/// response may say only "not found", so the guard or Proxy that attached the rights could not tell otherwise.
const RECORD_REFUSED_FIELD: &str = "recordRefused";

/// Marks a response as a refusal that was decided on a stored message.
pub fn mark_record_refusal(response: &mut Command) {
    response.ext.set_text(RECORD_REFUSED_FIELD, "true");
}

/// Removes the mark of [`mark_record_refusal`], which is not meant for the client. If there was one, returns the reason
/// for the audit log.
pub fn take_record_refusal(response: &mut Command) -> Option<String> {
    response.ext.get(RECORD_REFUSED_FIELD)?;
    response.ext.remove(RECORD_REFUSED_FIELD);
    Some(record_refusal_reason(response.remark.as_deref().unwrap_or_default()))
}

/// Returns the audit log's reason for a refusal of a stored message, given the remark that the client gets.
#[must_use]
pub fn record_refusal_reason(remark: &str) -> String {
    truncate_text(&format!("needs a right on a stored message; the client was told: {remark}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PlainRefusal, Right};

    #[test]
    fn refusals_of_credentials_are_told_from_other_errors_with_the_same_codes() {
        let refuses = |remark: String| {
            let code = response::SYSTEM_ERROR;
            refuses_credentials(&Command { code, remark: Some(remark), ..Command::default() })
        };
        for refusal in [
            AuthenticationError::Unsigned.into(),
            AuthenticationError::UnknownUser.into(),
            PlainRefusal::NeedsAdmin(17),
            PlainRefusal::MissingRight(Right::publish("t")),
        ] {
            assert!(refuses(refusal.to_string()), "{refusal}");
        }
        assert!(!refuses("Sending message to topic[User:] is forbidden.".to_owned()));
    }
}
