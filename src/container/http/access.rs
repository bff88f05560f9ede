//! Authentication of HTTP requests with the Basic scheme, which both Prometheus and browsers support.

use std::net::IpAddr;

use mqcontainer_auth::trust::PortTrust;
use mqcontainer_auth::{Credentials, parse_basic_header};
use mqcontainer_config::Security;

/// The result of authenticating one request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AuthOutcome {
    /// The caller's address needs no credentials, or the credentials are valid.
    Admitted,
    /// The request has no `Authorization` header.
    MissingCredentials,
    /// The header is malformed, or its credentials are wrong. `user` goes into the audit log. It is set only if the
    /// name is that of a configured user, because an unknown name may be a password typed into the wrong field.
    Invalid { user: Option<String> },
}

/// Returns whether a request from `source` is admitted only with a password.
pub(super) fn needs_password(security: &Security, source: IpAddr) -> bool {
    security.http.requires_credentials && !security.http.unsigned_addresses.contains(source)
}

/// Authenticates a request from `source` with this `Authorization` header, which is empty if there is none.
pub(super) fn authenticate(security: &Security, trust: &PortTrust, source: IpAddr, authorization: &str) -> AuthOutcome {
    if trust.admits(source) {
        return AuthOutcome::Admitted;
    }
    if authorization.is_empty() {
        return AuthOutcome::MissingCredentials;
    }
    let Some(Credentials { access_key: user, secret_key: password }) = parse_basic_header(authorization) else {
        return AuthOutcome::Invalid { user: None };
    };
    let mut is_known_user = false;
    let mut is_valid = false;
    // Compare every password, so that the response time does not show which names exist.
    for credentials in security.accepted_credentials().chain(&security.http_user).chain(&security.alternate_http_user) {
        let name_matches = credentials.access_key == user;
        is_known_user |= name_matches;
        is_valid |= name_matches & (credentials.secret_key == password);
    }
    if is_valid { AuthOutcome::Admitted } else { AuthOutcome::Invalid { user: is_known_user.then_some(user) } }
}
