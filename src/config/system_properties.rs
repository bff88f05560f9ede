//! The `-Dname=value` options that Java's scripts pass to the JVM from JAVA_OPT and JAVA_OPT_EXT.

use super::host_env::HostEnv;

/// One `-D` option.
pub(crate) struct SystemProperty {
    /// The environment variable that holds the option.
    pub(crate) variable: &'static str,
    pub(crate) name: String,
    pub(crate) value: String,
}

impl HostEnv {
    /// Returns the `-D` options in the order in which the JVM would get them.
    pub(crate) fn system_properties(&self) -> Vec<SystemProperty> {
        let mut properties = Vec::new();
        for variable in ["JAVA_OPT", "JAVA_OPT_EXT"] {
            let options = (self.var)(variable).unwrap_or_default();
            let pairs = options.split_whitespace().filter_map(|option| option.strip_prefix("-D")?.split_once('='));
            properties.extend(pairs.map(|(name, value)| SystemProperty {
                variable,
                name: name.into(),
                value: value.into(),
            }));
        }
        properties
    }

    /// Returns the value of the last `-D` option with this name, or `None` if there is no such option or its value is
    /// empty.
    pub(crate) fn system_property(&self, name: &str) -> Option<String> {
        let last = self.system_properties().into_iter().rfind(|property| property.name == name)?;
        Some(last.value).filter(|value| !value.is_empty())
    }
}
