//! The table of all configuration keys. It is the source of the defaults, of the validation in `mqcontainer check` and
//! of docs/reference/configuration.md. A test checks `container.toml` against it.

mod access;
mod archive;
mod broker;
mod container;
mod controller;
mod controller_mode;
mod dledger;
mod group;
mod java;
mod lite;
mod pop;
mod proxy;
mod replication;
mod security;
mod store;
mod timers;
mod tls;
mod transactions;
mod unsupported;

use super::units::{TimeUnit, show_bytes};

/// The TOML table to which a key belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// `[container]`.
    Container,
    /// `[http]`.
    Http,
    /// `[namesrv]`.
    Namesrv,
    /// `[defaults]`, `[[broker]]` and `.conf` files.
    Broker,
    /// `[proxy]` and `rmq-proxy.json`.
    Proxy,
    /// `[controller]`.
    Controller,
    /// `[security]`.
    Security,
    /// `[tls]`.
    Tls,
    /// `[archive]`.
    Archive,
}

impl Section {
    /// All sections, in the order of `container.toml`.
    pub const ALL: [Section; 9] = [
        Section::Container,
        Section::Http,
        Section::Namesrv,
        Section::Broker,
        Section::Proxy,
        Section::Controller,
        Section::Security,
        Section::Tls,
        Section::Archive,
    ];

    /// Returns the table header as it appears in errors and warnings.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Section::Container => "[container]",
            Section::Http => "[http]",
            Section::Namesrv => "[namesrv]",
            Section::Controller => "[controller]",
            Section::Broker => "[[broker]]",
            Section::Proxy => "[proxy]",
            Section::Security => "[security]",
            Section::Tls => "[tls]",
            Section::Archive => "[archive]",
        }
    }

    /// Returns the keys of this section that mqcontainer implements.
    pub fn keys(self) -> impl Iterator<Item = &'static Key> {
        let tables: &[&[Key]] = match self {
            Section::Container => &[container::CONTAINER, container::ADDRESS_SERVER, tls::USE_TLS],
            Section::Http => &[container::HTTP],
            Section::Proxy => &[proxy::KEYS, access::KEYS, access::PROXY_KEYS],
            Section::Security => &[security::KEYS],
            Section::Namesrv => &[container::NAMESRV, tls::USE_TLS],
            Section::Controller => &[controller::KEYS, tls::USE_TLS],
            Section::Tls => &[tls::KEYS],
            Section::Archive => &[archive::KEYS],
            Section::Broker => &[
                broker::KEYS,
                container::ADDRESS_SERVER,
                store::KEYS,
                timers::KEYS,
                replication::KEYS,
                transactions::KEYS,
                pop::KEYS,
                lite::KEYS,
                unsupported::KEYS,
                group::KEYS,
                dledger::KEYS,
                controller_mode::KEYS,
                access::KEYS,
                access::BROKER_KEYS,
                tls::USE_TLS,
            ],
        };
        tables.iter().copied().flatten()
    }

    /// Returns the keys for which only one value is accepted, because ignoring any other value would lose or expose
    /// messages.
    #[must_use]
    pub fn fixed_value_keys(self) -> &'static [Refused] {
        match self {
            Section::Broker => java::REFUSED,
            _ => &[],
        }
    }

    /// Returns the keys that Java 5.5.0 or 5.5.1 accepts and mqcontainer does not implement.
    pub fn unimplemented_java_keys(self) -> impl Iterator<Item = &'static str> {
        java::key_names(self).filter(move |name| self.key(name).is_none())
    }

    /// Returns the keys that RocketMQ 5 does not read but that often appear in published example configurations, each
    /// with the warning to show for it.
    #[must_use]
    pub fn obsolete_keys(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Section::Broker => java::OBSOLETE_KEYS,
            _ => &[],
        }
    }

    /// Returns whether `name` is an implemented, fixed-value, obsolete or Java-only key of this section.
    #[must_use]
    pub fn knows(self, name: &str) -> bool {
        self.key(name).is_some()
            || self.fixed_value_keys().iter().any(|refused| refused.name == name)
            || self.obsolete_keys().iter().any(|(known, _)| *known == name)
            || self.unimplemented_java_keys().any(|known| known == name)
    }

    /// Returns the implemented key with this name.
    #[must_use]
    pub fn key(self, name: &str) -> Option<&'static Key> {
        self.keys().find(|key| key.name == name)
    }

    /// Parses `text` as a value of the key `name`. Returns `None` if the key is unknown or the value is invalid.
    pub fn parse_value(self, name: &str, text: &str) -> Option<super::Value> {
        self.key(name)?.kind.read(&super::raw::RawValue::Text(text.to_owned()))
    }

    /// Returns the title of another section that implements `name`, if any.
    #[must_use]
    pub fn other_section_with(self, name: &str) -> Option<&'static str> {
        let mut others = Section::ALL.into_iter().filter(|other| *other != self);
        others.find(|other| other.key(name).is_some()).map(Section::title)
    }

    /// Returns this section's own key for a setting that other sections or programs call `name`.
    pub(super) fn synonym(self, name: &str) -> Option<&'static str> {
        match (self, name) {
            (Section::Http, "listenPort" | "bindAddress" | "port" | "address") => Some("listen"),
            (Section::Proxy, "listenPort" | "port") => Some("grpcServerPort"),
            (Section::Controller, "listenPort" | "port") => Some("controllerDLegerPeers"),
            (Section::Container | Section::Namesrv | Section::Broker, "listen" | "port") => Some("listenPort"),
            (Section::Tls, "useTLS") => Some("enable"),
            _ => None,
        }
    }

    /// Returns the known key closest to `name`, ignoring case, if at most a third of its characters differ.
    #[must_use]
    pub fn nearest(self, name: &str) -> Option<&'static str> {
        let names = self
            .keys()
            .map(|key| key.name)
            .chain(self.fixed_value_keys().iter().map(|refused| refused.name))
            .chain(self.unimplemented_java_keys());
        nearest(name, names)
    }
}

/// Returns the candidate with the smallest case-insensitive edit distance to `name`, if that distance is at most a
/// third of the candidate's length.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let lower = name.to_lowercase();
    candidates
        .map(|candidate| (strsim::levenshtein(&lower, &candidate.to_lowercase()), candidate))
        .min_by_key(|(distance, _)| *distance)
        .filter(|(distance, candidate)| distance * 3 <= candidate.len())
        .map(|(_, candidate)| candidate)
}

/// One implemented key.
#[derive(Debug)]
pub struct Key {
    /// The name in Java's spelling. Keys specific to mqcontainer are in snake_case and prefixed with their sub-table
    /// (`limits.io_threads`).
    pub name: &'static str,
    /// The type and range of the key's values.
    pub kind: Kind,
    /// The value used when the key is not set.
    pub default: Default,
    /// Whether an admin request, such as UPDATE_BROKER_CONFIG (25), may change the key while the process runs.
    pub reloadable: bool,
    /// Description for the reference documentation.
    pub doc: &'static str,
    /// Whether an out-of-range number is clamped to the nearest bound, as in Java.
    pub clamped: bool,
    /// For a Java key that mqcontainer accepts but ignores, the reason why it has no effect. `None` for other keys.
    pub idle: Option<&'static str>,
}

impl Key {
    const fn new(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Key {
        Key { name, kind, default: Default::Value(default), reloadable: false, doc, clamped: false, idle: None }
    }

    /// Creates a key whose default is derived from other values, as `description` explains.
    const fn with_derived_default(name: &'static str, kind: Kind, description: &'static str, doc: &'static str) -> Key {
        Key { default: Default::Computed(description), ..Key::new(name, kind, "", doc) }
    }

    const fn required(name: &'static str, kind: Kind, doc: &'static str) -> Key {
        Key { default: Default::Required, ..Key::new(name, kind, "", doc) }
    }

    /// Creates a Java key that has no effect in mqcontainer. Any valid value is accepted.
    const fn without_effect(name: &'static str, kind: Kind, default: &'static str, reason: &'static str) -> Key {
        Key { idle: Some(reason), ..Key::new(name, kind, default, reason) }
    }

    const fn clamped(self) -> Key {
        Key { clamped: true, ..self }
    }

    const fn reloadable(self) -> Key {
        Key { reloadable: true, ..self }
    }
}

/// The value of a key that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Default {
    /// A fixed default, parsed like a value in a file.
    Value(&'static str),
    /// A default derived from other values or from the host. The text describes it for the documentation.
    Computed(&'static str),
    /// The key has no default and must be set.
    Required,
}

/// A fixed-value key: every value except `allowed` is refused. The key may also be absent.
#[derive(Debug)]
pub struct Refused {
    /// Java's spelling.
    pub name: &'static str,
    /// The only value accepted, Java's default.
    pub allowed: &'static str,
    /// The reason that other values are rejected.
    pub why: &'static str,
}

/// The type and range of a key's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// true or false.
    Bool,
    /// A whole number.
    Int {
        /// Minimum value.
        min: i64,
        /// Maximum value.
        max: i64,
    },
    /// A size, written as a number of bytes or with a unit, such as "1GiB".
    Bytes {
        /// Minimum size in bytes.
        min: i64,
        /// Maximum size in bytes.
        max: i64,
    },
    /// A duration, written as a number of `unit`s or with a suffix, such as "72h".
    Time {
        /// The unit of a number without a suffix.
        unit: TimeUnit,
        /// Minimum value, in `unit`s.
        min: i64,
        /// Maximum value, in `unit`s.
        max: i64,
    },
    /// One of these words, in any letter case.
    Words(&'static [&'static str]),
    /// The name of a cluster or broker: at most 127 letters, digits and characters from `_-.|%@`.
    Name,
    /// Any text.
    Text,
    /// A path. A relative path is resolved against the working directory.
    Path,
    /// An IP address.
    Ip,
    /// An IP address or the name of a host.
    Host,
    /// A socket address, `ip:port`. Unlike `Address`, it accepts no host name but `localhost`.
    Endpoint,
    /// `host:port`, where the host is a name or an IP address, or an empty string.
    Address,
    /// Several `host:port` addresses, as a list or as one string separated by `;`.
    Addresses,
    /// Several strings, as a list or as one string with this separator. Other separators are part of an item.
    List(char),
    /// Several strings that cannot contain a separator, as a list or as one string with any of the usual separators.
    Items,
    /// Several `n0-host:port` peers, as a list or as one string separated by `;`.
    Peers,
    /// A member id such as `n0` (a letter and digits), or an empty string.
    Member,
    /// Several member ids, as a list or as one string separated by `;`.
    Members,
    /// A range of two durations in milliseconds, the shorter first, as a list or as one string separated by `;`.
    Span {
        /// Minimum for both durations.
        min: i64,
        /// Maximum for both durations.
        max: i64,
    },
    /// Hours of the day, 00 to 23, separated by `;`.
    HoursOfDay,
    /// Delays such as `1s 5m 2h`, separated by spaces.
    Delays,
    /// A secret, or its source as `file:PATH` or `env:NAME`. It never appears in a log line, an error or a response.
    Secret,
    /// Several IP addresses and CIDR networks, as a list or as one string separated by `;`.
    Networks,
    /// A default rate and `name=rate` exceptions, as a list or as one string separated by `;`. A rate may have a unit.
    Rates,
}

impl Kind {
    /// Describes the accepted values, for error messages and the documentation.
    #[must_use]
    pub fn describe(&self) -> String {
        match *self {
            Kind::Bool => "true or false".into(),
            Kind::Int { min, max } => format!("number, {min} to {max}"),
            Kind::Bytes { min, max } => {
                format!("bytes, {} to {}", show_bytes(min), show_bytes(max))
            }
            Kind::Time { unit, min, max } => {
                let suffix = unit.suffix();
                format!("time in {suffix}, {min}{suffix} to {max}{suffix}")
            }
            Kind::Words(words) => format!("one of {}", words.join(", ")),
            Kind::Name => "name of letters, digits and _-.|%@, at most 127 characters".into(),
            Kind::Text => "text".into(),
            Kind::Path => "path".into(),
            Kind::Ip => "IP address".into(),
            Kind::Host => "IP address or host name".into(),
            Kind::Endpoint => "ip:port".into(),
            Kind::Address => "host:port".into(),
            Kind::Addresses => "list of host:port, or one text separated by ;".into(),
            Kind::List(separator) => format!("list, or one text separated by {separator}"),
            Kind::Items => "list, or one text separated by ; or ,".into(),
            Kind::Peers => "list of n0-host:port, or one text separated by ;".into(),
            Kind::Member => "id such as n0".into(),
            Kind::Members => "list of ids such as n0, or one text separated by ;".into(),
            Kind::Span { min, max } => {
                format!("two times in ms, the shorter first, {min}ms to {max}ms, as a list or one text separated by ;")
            }
            Kind::HoursOfDay => "hours of the day, 00 to 23, separated by ;".into(),
            Kind::Delays => "delays such as \"1s 5m 2h\", separated by spaces".into(),
            Kind::Secret => "secret text, file:PATH or env:NAME".into(),
            Kind::Networks => "list of IP addresses and networks such as 10.0.0.0/8, or one text separated by ;".into(),
            Kind::Rates => "a rate and name=rate exceptions, as a list or one text separated by ;".into(),
        }
    }
}

const PORT: Kind = Kind::Int { min: 1, max: 65535 };
/// The range of `listenPort`. It leaves room for the fast (VIP) port at `listenPort` - 2 and the HA port at
/// `listenPort` + 1.
const MAIN_PORT: Kind = Kind::Int { min: 3, max: 65534 };
const I32_MAX: i64 = i32::MAX as i64;

const fn int(min: i64, max: i64) -> Kind {
    Kind::Int { min, max }
}

const fn bytes(min: i64, max: i64) -> Kind {
    Kind::Bytes { min, max }
}

const fn millis(min: i64, max: i64) -> Kind {
    Kind::Time { unit: TimeUnit::Millis, min, max }
}
