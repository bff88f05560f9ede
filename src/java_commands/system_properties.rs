//! The `-D` options that Java's scripts pass to the JVM from JAVA_OPT and JAVA_OPT_EXT. Other JVM options, such as heap
//! sizes, have no meaning here. `config` reads the `tls.*` properties itself.

use std::collections::BTreeMap;

use crate::config::{HostEnv, Override};

/// Pairs of a property and the environment variable that it overrides.
const VARIABLES: [(&str, &str); 3] =
    [("user.home", "HOME"), ("rocketmq.home.dir", "ROCKETMQ_HOME"), ("rocketmq.namesrv.addr", "NAMESRV_ADDR")];

/// Pairs of a property and the broker configuration key that it overrides. The property is a fraction, such as 0.85,
/// and the key is a percentage.
const DISK_RATIOS: [(&str, &str); 2] = [
    ("rocketmq.broker.diskSpaceWarningLevelRatio", "diskSpaceWarningLevelRatio"),
    ("rocketmq.broker.diskSpaceCleanForciblyRatio", "diskSpaceCleanForciblyRatio"),
];

/// The property that names the Proxy's configuration file if `mqproxy` is run without `-pc`.
pub(super) const PROXY_CONFIG_PATH: &str = "com.rocketmq.proxy.configPath";

/// The system properties by name.
#[derive(Debug)]
pub(super) struct SystemProperties(BTreeMap<String, String>);

impl SystemProperties {
    /// Reads the properties from the environment. If a property is set twice, the last value wins, and JAVA_OPT_EXT is
    /// read after JAVA_OPT.
    pub(super) fn from_environment(host_env: &HostEnv) -> SystemProperties {
        SystemProperties(
            host_env.system_properties().into_iter().map(|property| (property.name, property.value)).collect(),
        )
    }

    /// Returns a property's value. An empty value counts as not set.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns `host_env` with each environment variable of `VARIABLES` overridden by its property, if that is set.
    pub(super) fn override_variables(&self, host_env: HostEnv) -> HostEnv {
        VARIABLES.into_iter().fold(host_env, |host_env, (property, variable)| match self.get(property) {
            Some(value) => with_variable(host_env, variable, value.to_owned()),
            None => host_env,
        })
    }

    /// Returns the broker configuration values that the properties override.
    pub(super) fn broker_overrides(&self) -> Vec<Override> {
        let overrides = DISK_RATIOS.into_iter().filter_map(|(property, key)| {
            let text = self.get(property)?;
            // A non-numeric value is passed on unchanged, so that the validation of the key reports it.
            let percent = text.parse::<f64>().map_or_else(|_| text.to_owned(), |ratio| format!("{:.0}", ratio * 100.0));
            Some(Override { key, value: percent, source: property })
        });
        overrides.collect()
    }

    /// Returns a warning for each property of RocketMQ that has no effect here. The warning omits the value, which may
    /// be secret.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let is_supported = |name: &str| {
            name == PROXY_CONFIG_PATH || VARIABLES.iter().chain(&DISK_RATIOS).any(|(property, _)| *property == name)
        };
        let ignored = self.0.keys().filter(move |name| name.contains("rocketmq.") && !is_supported(name));
        ignored.map(|name| match name.starts_with("rocketmq.namesrv.domain") {
            true => format!("-D{name} is ignored: address servers are not supported; use -n or NAMESRV_ADDR"),
            false => format!("-D{name} is ignored: mqcontainer has no such setting"),
        })
    }
}

/// Returns `host_env` with the environment variable `name` set to `value`.
pub(super) fn with_variable(host_env: HostEnv, name: &'static str, value: String) -> HostEnv {
    let read_original = host_env.var;
    let var = move |requested: &str| if requested == name { Some(value.clone()) } else { read_original(requested) };
    HostEnv { var: Box::new(var), ..host_env }
}
