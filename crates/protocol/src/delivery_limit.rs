//! The group attributes that slow or pause the delivery of messages to a consumer group.
//!
//! Java validates only the attributes that a request changes. It therefore stores, replicates and keeps these two, but
//! neither enforces nor changes them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The attribute with the number of messages per second that each broker may deliver to the group.
pub(crate) const MAX_RATE: &str = "consume.max.rate";
/// The attribute that is `true` while the group is paused. It is separate, so that the rate outlasts a pause.
pub(crate) const PAUSED: &str = "consume.paused";
/// The names of the group attributes that store a [`DeliveryLimit`].
pub const ATTRIBUTES: [&str; 2] = [MAX_RATE, PAUSED];

/// The highest value of `MAX_RATE`.
pub const RATE_MAX: u32 = 10_000_000;

/// The header field of a pull with which a tool reads in a group's name. The group's limit does not apply to that pull.
pub const INSPECTION_FIELD: &str = "isInspection";

/// The limit of one group. The default is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryLimit {
    /// Whether delivery is stopped, regardless of `max_rate`.
    pub paused: bool,
    /// The messages per second that each broker may deliver, or `None` for any rate.
    pub max_rate: Option<u32>,
}

impl DeliveryLimit {
    /// Reads a group's attributes. An invalid value, which only an edited file can contain, sets no limit.
    pub fn of(attributes: &BTreeMap<String, String>) -> DeliveryLimit {
        let max_rate = attributes.get(MAX_RATE).and_then(|rate| rate.parse().ok());
        DeliveryLimit {
            paused: attributes.get(PAUSED).is_some_and(|paused| paused == "true"),
            max_rate: max_rate.filter(|rate| (1..=RATE_MAX).contains(rate)),
        }
    }

    /// Makes `attributes` describe this limit.
    pub fn write_to(self, attributes: &mut BTreeMap<String, String>) {
        attributes.retain(|name, _| !ATTRIBUTES.contains(&name.as_str()));
        attributes.extend(self.max_rate.map(|rate| (MAX_RATE.to_owned(), rate.to_string())));
        attributes.extend(self.paused.then(|| (PAUSED.to_owned(), "true".to_owned())));
    }

    /// Returns the attributes of a request that replaces `current` with this limit: `+name` sets one, and `-name`
    /// removes it.
    pub fn changes_from(self, current: DeliveryLimit) -> BTreeMap<String, String> {
        let change = |name: &str, value: Option<String>| match value {
            Some(value) => (format!("+{name}"), value),
            None => (format!("-{name}"), String::new()),
        };
        let mut changes = BTreeMap::new();
        if self.max_rate != current.max_rate {
            changes.extend([change(MAX_RATE, self.max_rate.map(|rate| rate.to_string()))]);
        }
        if self.paused != current.paused {
            changes.extend([change(PAUSED, self.paused.then(|| "true".to_owned()))]);
        }
        changes
    }

    /// Returns whether the group is paused or has a maximum rate.
    pub fn is_set(self) -> bool {
        self != DeliveryLimit::default()
    }

    /// Returns the messages per second that are allowed now, or `None` if there is no limit.
    pub fn current_rate(self) -> Option<u32> {
        if self.paused { Some(0) } else { self.max_rate }
    }

    /// Returns the stricter value of each setting.
    pub fn strictest(self, other: DeliveryLimit) -> DeliveryLimit {
        let max_rate = self.max_rate.into_iter().chain(other.max_rate).min();
        DeliveryLimit { paused: self.paused || other.paused, max_rate }
    }
}

/// Describes the limit in words that can follow "the group is".
impl fmt::Display for DeliveryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.current_rate() {
            None => f.write_str("not limited"),
            Some(0) => f.write_str("paused"),
            Some(1) => f.write_str("limited to 1 message per second on each broker"),
            Some(rate) => write!(f, "limited to {rate} messages per second on each broker"),
        }
    }
}
