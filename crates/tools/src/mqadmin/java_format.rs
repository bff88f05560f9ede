//! Formatting of maps and times as Java's `mqadmin` prints them.

use std::collections::BTreeMap;
use std::fmt::Display;

use chrono::{Local, TimeZone};

/// Formats a map as `{key=value, key=value}`.
pub(super) fn map(map: &BTreeMap<impl Display, impl Display>) -> String {
    let entries: Vec<String> = map.iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!("{{{}}}", entries.join(", "))
}

/// Formats milliseconds since the Unix epoch as a local time, with a `strftime` pattern.
pub(super) fn local_time(millis: i64, pattern: &str) -> String {
    let time = Local.timestamp_millis_opt(millis).single();
    time.map_or_else(|| millis.to_string(), |time| time.format(pattern).to_string())
}
