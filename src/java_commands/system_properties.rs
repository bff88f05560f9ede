//! The `-D` options that only the start commands read, and the warnings about those that nothing reads. `config` parses
//! the options, and itself reads those for access control and TLS.

use std::collections::BTreeSet;

use mqcontainer_config::{HostEnv, Override};

/// Pairs of a property and the broker configuration key that it overrides. The property is a fraction, such as 0.85,
/// and the key is a percentage.
const DISK_RATIOS: [(&str, &str); 2] = [
    ("rocketmq.broker.diskSpaceWarningLevelRatio", "diskSpaceWarningLevelRatio"),
    ("rocketmq.broker.diskSpaceCleanForciblyRatio", "diskSpaceCleanForciblyRatio"),
];

/// The property that names the Proxy's configuration file if `mqproxy` is run without `-pc`.
pub(super) const PROXY_CONFIG_PATH: &str = "com.rocketmq.proxy.configPath";

/// The beginnings of the names of properties that have no effect, each with advice for the operator.
const IGNORED: [(&[&str], &str); 3] = [
    (
        &["javax.net.ssl.", "jdk.tls.", "jdk.certpath.", "java.security.properties"],
        "the JVM's TLS settings do not apply; use -Dtls.protocols, -Dtls.ciphers and the trustCertPath options",
    ),
    (
        &["rmq.logback.", "logback.", "rocketmq.log.", "brokerLogDir"],
        "the log is written to logs/rocketmqlogs in the home directory; -Duser.home changes that directory",
    ),
    (&["user.dir"], "relative paths start from the working directory"),
];

/// Returns the broker configuration values that the properties override.
pub(super) fn broker_overrides(host_env: &HostEnv) -> Vec<Override> {
    let overrides = DISK_RATIOS.into_iter().filter_map(|(property, key)| {
        let text = host_env.system_property(property)?;
        // A non-numeric value is passed on unchanged, so that the validation of the key reports it.
        let percent = text.parse::<f64>().map_or(text, |ratio| format!("{:.0}", ratio * 100.0));
        Some(Override { key, value: percent, source: property })
    });
    overrides.collect()
}

/// Returns a warning for each property that would affect a Java server but has no effect here. The warning omits the
/// value, which may be secret.
pub(super) fn warnings(host_env: &HostEnv) -> Vec<String> {
    let is_read_here = |name: &str| name == PROXY_CONFIG_PATH || DISK_RATIOS.iter().any(|it| it.0 == name);
    let unread =
        host_env.system_properties().into_iter().filter(|it| !it.is_read_by_config() && !is_read_here(&it.name));
    let names: BTreeSet<String> = unread.map(|property| property.name).collect();
    let warnings = names.iter().filter_map(|name| {
        let listed = IGNORED.iter().find(|(prefixes, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        let advice = match listed {
            Some((_, advice)) => *advice,
            None if name.contains("rocketmq.") => "mqcontainer has no such setting",
            None => return None,
        };
        Some(format!("-D{name} is ignored: {advice}"))
    });
    warnings.collect()
}
