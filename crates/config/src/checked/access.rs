//! Access control and quotas of a broker or the Proxy (Java: `AuthConfig`). A field's comment begins with the
//! configuration key that sets it.

use std::path::PathBuf;

use mqcontainer_auth::Credentials;
use mqcontainer_auth::quota::QuotaLimits;

use crate::access::{INITIAL_USER, INNER_CREDENTIALS, acl_v1_enable_key};
use crate::quotas;
use crate::values::Values;

/// Access control and quotas on the client ports of a broker or the Proxy. The default has everything switched off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerAccess {
    /// `authenticationEnabled`: requests must be signed by an ACL 2.0 user.
    pub authenticates: bool,
    /// `authorizationEnabled`: requests are checked against ACL 2.0 policies. Validation rejects this setting
    /// unless `authenticates` is set too.
    pub authorizes: bool,
    /// `aclEnable`, or `enableACL` on the Proxy: requests are checked against the ACL 1.0 files. It is never set
    /// together with `authenticates`.
    pub uses_acl_v1: bool,
    /// `authenticationWhitelist`: requests that need no signature.
    pub authentication_whitelist: Whitelist,
    /// `authorizationWhitelist`: requests that are not checked against policies.
    pub authorization_whitelist: Whitelist,
    /// `initAuthenticationUser`: a super user to create if it does not exist.
    pub initial_user: Option<Credentials>,
    /// `innerClientAuthenticationCredentials`: the credentials with which this broker or Proxy signs its own requests
    /// to brokers. A super user is created for them, as for `initial_user`.
    pub inner_credentials: Option<Credentials>,
    /// `migrateAuthFromV1Enabled`: whether the accounts in the ACL 1.0 files are converted to ACL 2.0 users and
    /// policies.
    pub migrates_from_v1: bool,
    /// `acl.file`: the main ACL 1.0 file.
    pub acl_file: PathBuf,
    /// `acl.directory`: the directory with further ACL 1.0 files.
    pub acl_directory: PathBuf,
    /// `quota.user` and `quota.topic`.
    pub quotas: QuotaLimits,
}

impl BrokerAccess {
    /// Returns whether clients must sign their requests, under ACL 2.0 or 1.0.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.authenticates || self.uses_acl_v1
    }

    pub(crate) fn from_values(values: &Values) -> BrokerAccess {
        let authenticates = values.bool("authenticationEnabled");
        BrokerAccess {
            authenticates,
            authorizes: values.bool("authorizationEnabled"),
            uses_acl_v1: values.bool(acl_v1_enable_key(values.section)) && !authenticates,
            authentication_whitelist: Whitelist::new(values.list("authenticationWhitelist")),
            authorization_whitelist: Whitelist::new(values.list("authorizationWhitelist")),
            initial_user: INITIAL_USER.read(values),
            inner_credentials: INNER_CREDENTIALS.read(values),
            migrates_from_v1: values.bool("migrateAuthFromV1Enabled"),
            acl_file: values.path("acl.file"),
            acl_directory: values.path("acl.directory"),
            quotas: quotas::limits(values),
        }
    }
}

/// Requests that are exempt from a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Whitelist {
    codes: Vec<i32>,
    entries: Vec<String>,
}

impl Whitelist {
    /// Creates a list from request codes and full names of gRPC requests.
    #[must_use]
    pub fn new(entries: Vec<String>) -> Whitelist {
        Whitelist { codes: entries.iter().filter_map(|entry| entry.parse().ok()).collect(), entries }
    }

    /// Returns whether the list has this remoting request code.
    #[must_use]
    pub fn has_code(&self, code: i32) -> bool {
        self.codes.contains(&code)
    }

    /// Returns whether the list has this gRPC request, such as `apache.rocketmq.v2.HeartbeatRequest`.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry == name)
    }
}
