//! The `-Dname=value` options that a Java process would get from its environment.

use super::address_server;
use super::host_env::HostEnv;

/// Splits the value of an environment variable into options.
type Split = fn(&str) -> Vec<String>;

/// The variables that hold options, from the lowest to the highest precedence. Java's scripts pass on JAVA_OPT and
/// JAVA_OPT_EXT, and the JVM itself reads the others.
const OPTION_VARIABLES: [(&str, Split); 5] = [
    ("JAVA_TOOL_OPTIONS", split_outside_quotes),
    ("JDK_JAVA_OPTIONS", split_outside_quotes),
    ("JAVA_OPT", split_at_whitespace),
    ("JAVA_OPT_EXT", split_at_whitespace),
    ("_JAVA_OPTIONS", split_outside_quotes),
];

/// The property that replaces `conf/plain_acl.yml`.
pub(super) const ACL_FILE: &str = "rocketmq.acl.plain.file";
/// The property that replaces the comma between the directories of `storePathCommitLog`.
pub(super) const PATH_SEPARATOR: &str = "rocketmq.broker.multiPathSplitter";
/// Pairs of a property and the environment variable that it overrides.
const OVERRIDDEN_VARIABLES: [(&str, &str); 3] = [
    ("rocketmq.home.dir", "ROCKETMQ_HOME"),
    ("rocketmq.namesrv.addr", "NAMESRV_ADDR"),
    ("rocketmq.zone", "ROCKETMQ_ZONE"),
];
/// The name of a property, and of the environment variable that overrides it.
const PROXY_HOME: &str = "RMQ_PROXY_HOME";

/// One `-D` option.
pub struct SystemProperty {
    /// The environment variable that holds the option.
    pub variable: &'static str,
    pub name: String,
    pub value: String,
}

impl SystemProperty {
    /// Returns whether this module's users give the property its meaning. That leaves out the `tls.*` properties, which
    /// are checked like configuration keys.
    pub fn is_read_by_config(&self) -> bool {
        let name = self.name.as_str();
        [ACL_FILE, PATH_SEPARATOR, PROXY_HOME].contains(&name)
            || address_server::PROPERTIES.contains(&name)
            || OVERRIDDEN_VARIABLES.iter().any(|it| it.0 == name)
    }
}

impl HostEnv {
    /// Returns the `-D` options in the order in which the JVM would get them.
    pub fn system_properties(&self) -> Vec<SystemProperty> {
        let mut properties = Vec::new();
        for (variable, split) in OPTION_VARIABLES {
            let options = split(&(self.var)(variable).unwrap_or_default());
            properties.extend(options.iter().filter_map(|option| option.strip_prefix("-D")).map(|property| {
                let (name, value) = property.split_once('=').unwrap_or((property, ""));
                SystemProperty { variable, name: name.into(), value: value.into() }
            }));
        }
        properties
    }

    /// Returns the value of the last `-D` option with this name, or `None` if there is no such option or its value is
    /// empty.
    pub fn system_property(&self, name: &str) -> Option<String> {
        let last = self.system_properties().into_iter().rfind(|property| property.name == name)?;
        Some(last.value).filter(|value| !value.is_empty())
    }

    /// Copies each property that Java reads in place of an environment variable into that variable.
    pub fn with_variables_from_properties(mut self) -> HostEnv {
        let lacks_proxy_home = (self.var)(PROXY_HOME).is_none_or(|dir| dir.is_empty());
        let proxy_home = lacks_proxy_home.then_some((PROXY_HOME, PROXY_HOME));
        for (property, variable) in OVERRIDDEN_VARIABLES.into_iter().chain(proxy_home) {
            if let Some(value) = self.system_property(property) {
                self = self.with_variable(variable, value);
            }
        }
        self
    }
}

/// Splits like a shell that expands a variable: quotes are ordinary characters.
fn split_at_whitespace(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Splits like the JVM: single or double quotes protect whitespace, and are removed.
fn split_outside_quotes(text: &str) -> Vec<String> {
    let mut options = Vec::new();
    let mut option = String::new();
    let mut open_quote = None;
    for character in text.chars() {
        match open_quote {
            Some(quote) if character == quote => open_quote = None,
            None if matches!(character, '"' | '\'') => open_quote = Some(character),
            None if character.is_whitespace() => options.push(std::mem::take(&mut option)),
            _ => option.push(character),
        }
    }
    options.push(option);
    options
}
