//! Fuzz target for the settings of access control, quotas and TLS: `cargo +nightly fuzz run access_config`. Loading a
//! configuration must not panic, whatever its values, the JVM options and the files that it refers to contain. The
//! value is also loaded as an `rmq-proxy.json` and as TOML, and the file as the `tools.yml` of a Proxy.
#![no_main]

use std::net::Ipv4Addr;
use std::path::Path;

use libfuzzer_sys::fuzz_target;
use mqcontainer_config::{Config, HostEnv};

/// Keys whose values have a syntax of their own, or name a file that has one.
const KEYS: [&str; 10] = [
    "fileReservedTime",
    "initAuthenticationUser",
    "innerClientAuthenticationCredentials",
    "authenticationWhitelist",
    "quota.user.send_messages_per_second",
    "quota.topic.receive_bytes_per_second",
    "security.secret_key",
    "security.trusted_networks",
    "security.trusted_proxies",
    "tls.config.file",
];

fuzz_target!(|input: (u8, String, String, Vec<u8>)| {
    let (key_index, value, java_options, file_content) = input;
    let host_env = HostEnv {
        read: Box::new(move |_| Ok(file_content.clone())),
        var: Box::new(move |name| (matches!(name, "JAVA_OPT" | "JAVA_TOOL_OPTIONS")).then(|| java_options.clone())),
        local_address: Ipv4Addr::LOCALHOST.into(),
        current_dir: "/".into(),
        cores: 1,
    };
    let key = KEYS[usize::from(key_index) % KEYS.len()];
    let text = format!("brokerName=a\nauthenticationEnabled=true\nauthorizationEnabled=true\n{key}={value}\n");
    let signing_proxy = r#"{"enableAclRpcHookForClusterMode": true}"#;
    for (file, text) in [
        ("broker.conf", &*text),
        ("rmq-proxy.json", &value),
        ("container.toml", &value),
        ("rmq-proxy.json", signing_proxy),
    ] {
        if let Err(errors) = Config::load(Path::new(file), text.as_bytes(), &host_env) {
            assert!(!errors.to_string().is_empty());
        }
    }
});
