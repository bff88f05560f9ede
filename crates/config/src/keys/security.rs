//! Keys of `[security]`: the container's credentials, and which ports require them. The client ports of brokers and of
//! the Proxy are configured separately, with `authenticationEnabled`.
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined.

use super::{Key, Kind, bytes, int};

/// Creates the key that makes one kind of port require credentials. Its default is the value of `require_credentials`.
const fn require_credentials_key(name: &'static str, doc: &'static str) -> Key {
    Key::with_derived_default(name, Kind::Bool, "require_credentials", doc)
}

pub(super) const KEYS: &[Key] = &[
    Key::with_derived_default(
        "trusted_networks",
        Kind::Networks,
        "the MQCONTAINER_TRUSTED_NETWORKS environment variable",
        "The networks that may use the ports which require no credentials, besides this machine and the servers that \
         the file names. A reload applies a change.",
    ),
    Key::with_derived_default(
        "directory",
        Kind::Path,
        "none",
        "The directory that `mqcontainer secure` wrote. It supplies the credentials and certificates, and makes every \
         port require credentials and TLS. Keys that you set yourself take precedence.",
    ),
    Key::new(
        "stage",
        Kind::Words(&["prepare", "servers", "complete"]),
        "complete",
        "How much directory switches on. To close a running cluster, take all containers through the stages in order.",
    ),
    Key::new(
        "allow_open_access",
        Kind::Bool,
        "false",
        "Let a store start with less access control than it last ran with in a cluster file. Remove the key afterwards.",
    ),
    Key::new(
        "access_key",
        Kind::Text,
        "",
        "The name in the container's credentials, which all containers of a cluster share. They sign the container's \
         own requests and are a super user of its brokers.",
    ),
    Key::new("secret_key", Kind::Secret, "", "The secret of access_key."),
    Key::new(
        "alternate_access_key",
        Kind::Text,
        "",
        "The name in a second pair of credentials, which is accepted besides the first. It allows rotation without \
         downtime, and may be the same as access_key.",
    ),
    Key::new("alternate_secret_key", Kind::Secret, "", "The secret of alternate_access_key."),
    Key::new(
        "require_credentials",
        Kind::Bool,
        "false",
        "Require credentials on the NameServer, Controller, admin, HA, Raft and HTTP ports. Keys such as \
         ha.require_credentials override this for one kind of port. For the client ports of brokers and of the Proxy, \
         use authenticationEnabled.",
    ),
    require_credentials_key("namesrv.require_credentials", "Require credentials on the NameServer."),
    Key::new(
        "namesrv.unsigned_addresses",
        Kind::Networks,
        "",
        "Peers that may use the NameServer without credentials, such as Java brokers.",
    ),
    Key::new(
        "namesrv.close_routes",
        Kind::Bool,
        "false",
        "Also require credentials for route and cluster queries. Users of this container's brokers may still query.",
    ),
    require_credentials_key("controller.require_credentials", "Require credentials on the Controller."),
    Key::new(
        "controller.unsigned_addresses",
        Kind::Networks,
        "",
        "Peers that may use the Controller without credentials, such as Java brokers.",
    ),
    require_credentials_key("admin.require_credentials", "Require credentials on the container's admin ports."),
    Key::new("admin.unsigned_addresses", Kind::Networks, "", "Peers that may use the admin ports without credentials."),
    require_credentials_key("ha.require_credentials", "Require credentials on the brokers' replication (HA) ports."),
    Key::new(
        "ha.unsigned_addresses",
        Kind::Networks,
        "",
        "Peers that may use the HA ports without credentials, such as Java slaves.",
    ),
    require_credentials_key(
        "raft.require_credentials",
        "Require credentials on the Raft links of DLedger groups and Controllers.",
    ),
    Key::new("raft.unsigned_addresses", Kind::Networks, "", "Peers that may use the Raft links without credentials."),
    require_credentials_key(
        "http.require_credentials",
        "Require credentials on the HTTP endpoint, except for /livez, /readyz and /servingz.",
    ),
    Key::new(
        "http.unsigned_addresses",
        Kind::Networks,
        "",
        "Peers that may use the HTTP endpoint without credentials.",
    ),
    Key::new("http.user", Kind::Text, "", "A user for HTTP only, such as Prometheus. It has no rights on other ports."),
    Key::new("http.password", Kind::Secret, "", "The password of http.user."),
    Key::new("http.alternate_password", Kind::Secret, "", "A second password of http.user, for use during a rotation."),
    Key::new(
        "trusted_proxies",
        Kind::Networks,
        "",
        "Load balancers and gateways that may report a client's address, in a PROXY protocol header or a gRPC header.",
    ),
    Key::with_derived_default(
        "audit.file",
        Kind::Path,
        "none, audit records go to the log",
        "File for the audit log. A full file is rotated to .1, .2 and so on. ~/ stands for the home directory.",
    ),
    Key::new("audit.size", bytes(1 << 20, 1 << 40), "128MiB", "Maximum size of one audit file."),
    Key::new("audit.files", int(1, 1_000), "10", "Number of audit files to keep, including the current one."),
];
