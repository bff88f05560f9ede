//! Keys of `[tls]`: Java's `tls.*` system properties (`TlsSystemConfig`) without their prefix.
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined. `Kind::Words` accepts one of the listed words.

use super::{Key, Kind, millis};

const MODES: Kind = Kind::Words(&["permissive", "enforcing", "disabled"]);
const CLIENT_AUTH: Kind = Kind::Words(&["none", "optional", "require"]);

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "server.mode",
        MODES,
        "permissive",
        "Whether the ports of brokers, the NameServer, the Controller, the container and the Proxy accept both TLS \
         and plaintext, only TLS, or only plaintext.",
    ),
    Key::with_derived_default(
        "enable",
        Kind::Bool,
        "useTLS if it is set, else true with -Dtls.server.mode=enforcing",
        "Use TLS for requests to NameServers, Controllers and brokers in other processes.",
    ),
    Key::new(
        "ha.mode",
        MODES,
        "permissive",
        "Like server.mode, for HA and DLedger ports. Java slaves cannot use TLS on them.",
    ),
    Key::new(
        "ha.enable",
        Kind::Bool,
        "false",
        "Use TLS for connections to HA and DLedger ports. Java masters do not accept it.",
    ),
    Key::new("http.mode", MODES, "permissive", "Like server.mode, for the HTTP endpoint."),
    Key::with_derived_default(
        "test.mode.enable",
        Kind::Bool,
        "true, unless a certificate or trust file is set",
        "Use a self-signed certificate, and ignore all certificate, key and trust files. If you set it to true, any \
         server is accepted too.",
    ),
    Key::with_derived_default(
        "server.certPath",
        Kind::Path,
        "none, the certificate is self-signed",
        "PEM file with the server's certificate, followed by any intermediate certificates.",
    ),
    Key::with_derived_default("server.keyPath", Kind::Path, "none", "PEM file with the key of server.certPath."),
    Key::new("server.keyPassword", Kind::Secret, "", "Password of server.keyPath, if the key is encrypted."),
    Key::new(
        "server.need.client.auth",
        CLIENT_AUTH,
        "none",
        "Whether TLS clients of the remoting, HA and DLedger ports must present a certificate.",
    ),
    Key::new("grpc.need.client.auth", CLIENT_AUTH, "none", "The same for the Proxy's gRPC port."),
    Key::new("http.need.client.auth", CLIENT_AUTH, "none", "The same for the HTTP endpoint."),
    Key::with_derived_default(
        "server.authClient",
        Kind::Bool,
        "true if server.trustCertPath is set",
        "Verify client certificates against server.trustCertPath. If false, any certificate is accepted.",
    ),
    Key::with_derived_default(
        "server.trustCertPath",
        Kind::Path,
        "none",
        "PEM file with the issuers of client certificates, or with those certificates themselves.",
    ),
    Key::with_derived_default(
        "client.certPath",
        Kind::Path,
        "none",
        "PEM file with the certificate that outgoing connections present.",
    ),
    Key::with_derived_default("client.keyPath", Kind::Path, "none", "PEM file with the key of client.certPath."),
    Key::new("client.keyPassword", Kind::Secret, "", "Password of client.keyPath, if the key is encrypted."),
    Key::with_derived_default(
        "client.authServer",
        Kind::Bool,
        "true, unless you set test.mode.enable to true",
        "Verify server certificates against client.trustCertPath, or else the system's root certificates. If false, \
         any server is accepted. A server that connects with TLS must set one of these two keys.",
    ),
    Key::with_derived_default(
        "client.trustCertPath",
        Kind::Path,
        "none",
        "PEM file with the issuers of server certificates, or with those certificates themselves.",
    ),
    Key::new(
        "client.verify_host_name",
        Kind::Bool,
        "false",
        "With client.trustCertPath, also require that a server's certificate names the host or IP address that was \
         dialed. With the system's root certificates, that is always required.",
    ),
    Key::new("protocols", Kind::List(','), "", "Allowed versions, of TLSv1.2 and TLSv1.3. If empty, both."),
    Key::new("ciphers", Kind::List(','), "", "Allowed cipher suites, by IANA or OpenSSL name. If empty, all."),
    Key::with_derived_default(
        "config.file",
        Kind::Path,
        "/etc/rocketmq/tls.properties if it exists and the process is started from a Java file, else none",
        "A Java properties file with further tls.* keys. Keys in this table take precedence.",
    ),
    Key::new(
        "reload_interval",
        millis(10, 86_400_000),
        "1s",
        "How often certificate, key and trust files are checked for changes.",
    ),
];

/// `useTLS` (Java: `NettyClientConfig`). Unlike the keys above, it belongs to the settings of the container, the
/// NameServer, the Controller and each broker.
pub(super) const USE_TLS: &[Key] =
    &[Key::new("useTLS", Kind::Bool, "false", "Sets enable in [tls], which applies to the whole process.")];
