//! Keys of access control and quotas, for brokers and the Proxy (Java: `AuthConfig`).
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined. None of these keys can be changed at run time, so no request
//! can weaken access control.

use super::{Key, Kind};

/// The keys that brokers and the Proxy share.
pub(super) const KEYS: &[Key] = &[
    Key::new(
        "authenticationEnabled",
        Kind::Bool,
        "false",
        "Accept only requests that a known user signed (ACL 2.0). You must then set authorizationEnabled too.",
    ),
    Key::new(
        "authorizationEnabled",
        Kind::Bool,
        "false",
        "Check each request against the policies of its user (ACL 2.0). Requires authenticationEnabled. If false, \
         every user may do everything.",
    ),
    Key::new(
        "authenticationWhitelist",
        Kind::List(','),
        "",
        "Requests that need no signature: request codes, or full names of gRPC requests.",
    ),
    Key::new(
        "authorizationWhitelist",
        Kind::List(','),
        "",
        "Requests that need no permission: request codes, or full names of gRPC requests.",
    ),
    Key::new(
        "initAuthenticationUser",
        Kind::Secret,
        "",
        "A super user that a broker creates if it does not exist, as JSON with username and password.",
    ),
    Key::new(
        "innerClientAuthenticationCredentials",
        Kind::Secret,
        "",
        "The credentials for requests to brokers, as JSON with accessKey and secretKey. A broker also creates them as \
         a super user. If empty, the credentials of [security] are used.",
    ),
    Key::new(
        "migrateAuthFromV1Enabled",
        Kind::Bool,
        "false",
        "At startup, a broker creates an ACL 2.0 user for each account in the ACL 1.0 files. Existing users are not \
         changed.",
    ),
    Key::new("authenticationProvider", Kind::Text, "", JAVA_PROVIDER_DOC),
    Key::new("authenticationMetadataProvider", Kind::Text, "", JAVA_PROVIDER_DOC),
    Key::new("authenticationStrategy", Kind::Text, "", JAVA_STRATEGY_DOC),
    Key::new("authorizationProvider", Kind::Text, "", JAVA_PROVIDER_DOC),
    Key::new("authorizationMetadataProvider", Kind::Text, "", JAVA_PROVIDER_DOC),
    Key::new("authorizationStrategy", Kind::Text, "", JAVA_STRATEGY_DOC),
    Key::with_derived_default(
        "acl.file",
        Kind::Path,
        "$ROCKETMQ_HOME/conf/plain_acl.yml",
        "The main ACL 1.0 file. -Drocketmq.acl.plain.file replaces conf/plain_acl.yml in the default.",
    ),
    Key::with_derived_default(
        "acl.directory",
        Kind::Path,
        "$ROCKETMQ_HOME/conf/acl",
        "Directory with further ACL 1.0 files.",
    ),
    Key::new(
        "quota.user.send_messages_per_second",
        Kind::Rates,
        "0",
        "Messages that each user may send; 0 means no limit.",
    ),
    Key::new("quota.user.send_bytes_per_second", Kind::Rates, "0", "Bytes that each user may send; 0 means no limit."),
    Key::new(
        "quota.user.receive_messages_per_second",
        Kind::Rates,
        "0",
        "Messages that each user may receive; 0 means no limit.",
    ),
    Key::new(
        "quota.user.receive_bytes_per_second",
        Kind::Rates,
        "0",
        "Bytes that each user may receive; 0 means no limit.",
    ),
    Key::new(
        "quota.topic.send_messages_per_second",
        Kind::Rates,
        "0",
        "Messages that each topic accepts; 0 means no limit.",
    ),
    Key::new("quota.topic.send_bytes_per_second", Kind::Rates, "0", "Bytes that each topic accepts; 0 means no limit."),
    Key::new(
        "quota.topic.receive_messages_per_second",
        Kind::Rates,
        "0",
        "Messages that each topic delivers; 0 means no limit.",
    ),
    Key::new(
        "quota.topic.receive_bytes_per_second",
        Kind::Rates,
        "0",
        "Bytes that each topic delivers; 0 means no limit.",
    ),
];

const JAVA_PROVIDER_DOC: &str = "Not needed. The names of Java's own classes are accepted.";
const JAVA_STRATEGY_DOC: &str =
    "Not needed. The names of Java's own classes are accepted; every request is checked anyway.";

/// The keys that only brokers have.
pub(super) const BROKER_KEYS: &[Key] = &[Key::new(
    "aclEnable",
    Kind::Bool,
    "false",
    "Check requests against the ACL 1.0 files, acl.file and acl.directory.",
)];

/// The keys that only the Proxy has.
pub(super) const PROXY_KEYS: &[Key] = &[
    Key::new("enableACL", Kind::Bool, "false", "Check requests against the ACL 1.0 files, acl.file and acl.directory."),
    Key::new(
        "enableAclRpcHookForClusterMode",
        Kind::Bool,
        "false",
        "Sign requests to brokers in other processes even if the Proxy authenticates no client, which gives every \
         client the Proxy's rights. Without innerClientAuthenticationCredentials, use $ROCKETMQ_HOME/conf/tools.yml.",
    ),
];
