//! The result of access control for one request: the `Caller` if it is allowed, or else a `Denial`. The container's
//! credentials are the access keys in `[security]`.

use std::sync::Arc;

use mqcontainer_auth::{AuthenticationError, Secret, Signature};
use mqcontainer_config::Security;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;

/// The identity under which a request is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// The request needs no signature.
    Anonymous,
    /// The request comes from a whitelisted address, which needs no signature. `account` is set if the address is in
    /// the whitelist of an ACL 1.0 account.
    WhitelistedAddress { account: Option<Box<str>> },
    /// The request is signed with the container's credentials.
    Container,
    /// The request comes from this container's Proxy, which has already applied the broker's access rules and quotas to
    /// the client that sent it.
    Proxy,
    /// The request is signed by a user or an ACL 1.0 account, with this secret. `is_super` marks a super user of ACL
    /// 2.0, whose rights are never checked.
    User { name: Arc<str>, secret: Secret, is_super: bool },
}

impl Caller {
    /// Returns whether the request's signature was verified.
    pub(super) fn is_authenticated(&self) -> bool {
        matches!(self, Caller::Container | Caller::Proxy | Caller::User { .. })
    }

    /// Returns the name of the user or account whose quotas apply to the request.
    pub(super) fn user(&self) -> Option<&str> {
        match self {
            Caller::User { name, .. } => Some(name),
            Caller::WhitelistedAddress { account } => account.as_deref(),
            Caller::Anonymous | Caller::Container | Caller::Proxy => None,
        }
    }
}

/// The kinds of refusal that the metrics distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DenialCause {
    Unauthenticated,
    Unauthorized,
    /// The broker has not loaded its users yet.
    NotReady,
}

impl DenialCause {
    pub(super) const ALL: [DenialCause; 3] =
        [DenialCause::Unauthenticated, DenialCause::Unauthorized, DenialCause::NotReady];

    pub(super) fn label(self) -> &'static str {
        match self {
            DenialCause::Unauthenticated => "unauthenticated",
            DenialCause::Unauthorized => "unauthorized",
            DenialCause::NotReady => "not_ready",
        }
    }
}

/// The refusal of a request.
#[derive(Debug)]
pub(super) struct Denial {
    pub(super) cause: DenialCause,
    /// The response code.
    pub(super) code: i32,
    /// The text for the client.
    pub(super) remark: String,
    /// The text for the audit log. It may contain details that the client must not learn.
    pub(super) audit_reason: String,
    /// The resource on which a right is missing.
    pub(super) resource: Option<String>,
    /// Whether the request had a signature that failed verification. A connection is closed after too many such
    /// requests.
    pub(super) has_wrong_signature: bool,
}

impl Denial {
    pub(super) fn new(cause: DenialCause, remark: String) -> Box<Denial> {
        let (code, audit_reason) = (response::NO_PERMISSION, remark.clone());
        Box::new(Denial { cause, code, remark, audit_reason, resource: None, has_wrong_signature: false })
    }

    pub(super) fn with_code(mut self: Box<Self>, code: i32) -> Box<Denial> {
        self.code = code;
        self
    }
}

impl From<AuthenticationError> for Box<Denial> {
    fn from(error: AuthenticationError) -> Box<Denial> {
        let mut denial = Denial::new(DenialCause::Unauthenticated, error.to_string());
        denial.audit_reason = error.reason().to_owned();
        denial.has_wrong_signature = error != AuthenticationError::Unsigned;
        denial
    }
}

/// Verifies a signature that names one of the container's access keys. Returns `None` if it names another user.
pub(super) fn verify_container_signature(
    security: &Security,
    signature: &Signature<'_>,
) -> Option<Result<(), AuthenticationError>> {
    let mut results = security.accepted_secrets(signature.access_key()).map(|secret| signature.verify(Some(secret)));
    Some(results.next()?.or_else(|error| results.find(Result::is_ok).unwrap_or(Err(error))))
}

/// Returns the container's access key with which `command` is signed, if the signature is correct.
pub fn verified_access_key(security: &Security, command: &Command) -> Option<String> {
    let signature = Signature::from_command(command).ok()?;
    verify_container_signature(security, &signature)?.is_ok().then(|| signature.access_key().to_owned())
}
