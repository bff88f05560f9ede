//! The values of one configuration table, such as `[container]`, after its sources are merged. Each value has been
//! checked against the kind (type) and bounds of its key. The typed getters panic if the key is missing or of another
//! kind, which is a programming error.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use mqcontainer_auth::{AddressList, Secret};

use super::checked::DelayLevels;
use super::error::SourceLocation;
use super::host_env::HostEnv;
use super::keys::{Kind, Section};
use super::secrets::HIDDEN;

/// A value of the right kind and within its bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// [`Kind::Bool`].
    Bool(bool),
    /// A value of [`Kind::Int`], of [`Kind::Bytes`] in bytes, or of [`Kind::Time`] in the unit of its key.
    Int(i64),
    /// A value of [`Kind::Words`] (one of a fixed set of choices), [`Kind::Name`], [`Kind::Text`] or [`Kind::Address`],
    /// or a [`Kind::Host`] that is a host name.
    Text(String),
    /// [`Kind::Path`].
    Path(PathBuf),
    /// A value of [`Kind::Ip`], or a [`Kind::Host`] that is an IP address.
    Ip(IpAddr),
    /// [`Kind::Endpoint`]: an IP address and a port.
    SocketAddr(SocketAddr),
    /// [`Kind::Addresses`] and [`Kind::List`], with the separator used when the list is written as one string.
    List(Vec<String>, char),
    /// [`Kind::HoursOfDay`].
    Hours(Vec<u8>),
    /// A value of [`Kind::Delays`], with the text from which it was parsed.
    Delays(DelayLevels, String),
    /// [`Kind::Secret`]. An empty secret stands for a key that is not set.
    Secret(Secret),
}

impl fmt::Display for Value {
    /// Formats the value as in a Java properties file.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bool(value) => value.fmt(f),
            Value::Int(value) => value.fmt(f),
            Value::Text(value) | Value::Delays(_, value) => value.fmt(f),
            Value::Path(value) => value.display().fmt(f),
            Value::Ip(value) => value.fmt(f),
            Value::SocketAddr(value) => value.fmt(f),
            Value::List(values, separator) => f.write_str(&values.join(&separator.to_string())),
            Value::Secret(_) => f.write_str(HIDDEN),
            Value::Hours(hours) => {
                let hours: Vec<_> = hours.iter().map(|hour| format!("{hour:02}")).collect();
                f.write_str(&hours.join(";"))
            }
        }
    }
}

/// One value and where it came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The value.
    pub value: Value,
    /// Location of the setting, or `None` for a default.
    pub location: Option<SourceLocation>,
}

/// The values of one table. Every key of the section has an entry, with one exception: some defaults are computed from
/// other keys or from the host, and if that yields nothing for an unset key, the key is absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Values {
    /// The section to which the values belong.
    pub section: Section,
    /// Location of the table header.
    pub location: SourceLocation,
    /// The values by key name.
    pub entries: BTreeMap<&'static str, Entry>,
    /// Values that an admin request has written to the configuration file and that take effect only at the next start.
    pub saved_for_restart: BTreeMap<&'static str, Entry>,
}

impl Values {
    /// Returns all values except secrets as text, as GET_BROKER_CONFIG shows them.
    pub(crate) fn effective(&self) -> BTreeMap<String, String> {
        let shown = self.entries.iter().filter(|(_, entry)| !matches!(entry.value, Value::Secret(_)));
        shown.map(|(key, entry)| ((*key).to_owned(), entry.value.to_string())).collect()
    }

    /// Returns where `key` is set in the configuration, or where the table starts if the key is not set.
    pub(crate) fn location(&self, key: &str) -> SourceLocation {
        let entry = self.entries.get(key).and_then(|entry| entry.location.as_ref());
        entry.unwrap_or(&self.location).clone()
    }

    /// Returns whether `key` is set explicitly rather than by default.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        let entry = self.entries.get(key);
        entry.is_some_and(|entry| entry.location.is_some())
    }

    pub fn bool(&self, key: &str) -> bool {
        match self.value(key) {
            Value::Bool(value) => *value,
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub(crate) fn optional_bool(&self, key: &str) -> Option<bool> {
        self.entries.contains_key(key).then(|| self.bool(key))
    }

    /// Returns a number, size or time in the unit of its key. The key's bounds must fit in `T`.
    pub fn number<T: TryFrom<i64>>(&self, key: &str) -> T {
        match self.value(key) {
            value @ Value::Int(number) => T::try_from(*number).unwrap_or_else(|_| self.panic_wrong_kind(key, value)),
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub(crate) fn optional_number<T: TryFrom<i64>>(&self, key: &str) -> Option<T> {
        self.entries.contains_key(key).then(|| self.number(key))
    }

    pub fn duration(&self, key: &str) -> Duration {
        let Some(Kind::Time { unit, .. }) = self.section.key(key).map(|key| key.kind) else {
            panic!("{key} of {} is not a time", self.section.title());
        };
        let number: u64 = self.number(key);
        Duration::from_millis(number * unit.millis().unsigned_abs())
    }

    pub fn text(&self, key: &str) -> &str {
        match self.value(key) {
            Value::Text(value) => value,
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub fn path(&self, key: &str) -> PathBuf {
        match self.value(key) {
            Value::Path(value) => value.clone(),
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub(crate) fn optional_path(&self, key: &str) -> Option<PathBuf> {
        self.entries.contains_key(key).then(|| self.path(key))
    }

    pub fn ip(&self, key: &str) -> IpAddr {
        match self.value(key) {
            Value::Ip(value) => *value,
            other => self.panic_wrong_kind(key, other),
        }
    }

    /// Returns the IP address of a [`Kind::Host`] key, or `Err` with its host name.
    pub fn host(&self, key: &str) -> Result<IpAddr, &str> {
        match self.value(key) {
            Value::Ip(value) => Ok(value.to_canonical()),
            Value::Text(name) => Err(name),
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub(crate) fn socket_addr(&self, key: &str) -> SocketAddr {
        match self.value(key) {
            Value::SocketAddr(value) => *value,
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub fn list(&self, key: &str) -> Vec<String> {
        match self.value(key) {
            Value::List(values, _) => values.clone(),
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub(crate) fn hours_of_day(&self, key: &str) -> Vec<u8> {
        match self.value(key) {
            Value::Hours(hours) => hours.clone(),
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub fn delay_levels(&self, key: &str) -> DelayLevels {
        match self.value(key) {
            Value::Delays(levels, _) => levels.clone(),
            other => self.panic_wrong_kind(key, other),
        }
    }

    /// Returns a secret, or `None` if it is not set.
    pub fn secret(&self, key: &str) -> Option<&Secret> {
        match self.value(key) {
            Value::Secret(secret) => Some(secret).filter(|secret| !secret.expose().is_empty()),
            other => self.panic_wrong_kind(key, other),
        }
    }

    pub fn networks(&self, key: &str) -> AddressList {
        AddressList::parse(self.list(key)).unwrap_or_else(|_| self.panic_wrong_kind(key, self.value(key)))
    }

    /// Replaces a leading `~` in the path `key` with the home directory, because no shell expands the values in a
    /// configuration file.
    pub(crate) fn expand_home(&mut self, key: &str, host_env: &HostEnv) {
        if let Some(Entry { value: Value::Path(path), .. }) = self.entries.get_mut(key)
            && let Ok(relative) = path.strip_prefix("~")
        {
            *path = host_env.home().join(relative);
        }
    }

    fn value(&self, key: &str) -> &Value {
        match self.entries.get(key) {
            Some(entry) => &entry.value,
            None => panic!("{key} has no value in {}", self.section.title()),
        }
    }

    /// Panics because the key's definition in `config/keys` and the code that reads the key disagree about its type. A
    /// test guards against this by reading every key with its smallest and largest value.
    fn panic_wrong_kind(&self, key: &str, value: &Value) -> ! {
        panic!("{key} of {} is {value:?}", self.section.title());
    }
}
