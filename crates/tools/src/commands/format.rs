//! The text form of counts, times and rates in tables.

use std::fmt::Display;

use chrono::{Local, SecondsFormat, TimeZone};
use mqcontainer_admin::PendingWork;

/// Formats a value, or `-` if there is none.
pub(super) fn value_or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a sum over the brokers, with a mark if one of them has not contributed.
pub(super) fn sum(value: impl Display, is_incomplete: bool) -> String {
    format!("{value}{}", if is_incomplete { " (incomplete)" } else { "" })
}

/// Formats a count with a noun that has a regular plural, such as "1 broker" or "2 brokers".
pub(crate) fn count<N: Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    format!("{number} {noun}{}", if number == N::from(1) { "" } else { "s" })
}

/// Formats milliseconds since the Unix epoch as a local time that `--from` and `--to` accept.
pub(crate) fn time(millis: i64) -> String {
    let local = Local.timestamp_millis_opt(millis).single();
    local.map_or_else(|| millis.to_string(), |time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Formats a duration in its two largest units, or in a single unit if it is shorter than a minute.
pub(crate) fn duration(millis: i64) -> String {
    match millis / 1_000 {
        ..=0 if millis > 0 => format!("{millis}ms"),
        seconds @ ..60 => format!("{}s", seconds.max(0)),
        seconds @ ..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
        seconds => format!("{}d{:02}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// Formats a size in binary units, rounded to one decimal place unless it is a whole number of them.
pub(super) fn size(bytes: i64) -> String {
    let units = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, factor)| bytes >= *factor) {
        Some((unit, factor)) if bytes % factor == 0 => format!("{}{unit}", bytes / factor),
        Some((unit, factor)) => format!("{:.1}{unit}", bytes as f64 / factor as f64),
        None => format!("{bytes}B"),
    }
}

/// Formats a number of messages per second, with one decimal place if it is between 0 and 10.
pub(super) fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 10.0 { format!("{per_second:.1}") } else { format!("{:.0}", per_second.abs()) }
}

/// Lists the kinds of pending work that exist, such as "7 timers" and "1 open transaction". `delayed_prefix` precedes
/// the number of delayed messages.
pub(super) fn pending_work(pending: &PendingWork, delayed_prefix: &str) -> Vec<String> {
    let part = |number: Option<i64>, noun| number.filter(|number| *number > 0).map(|number| count(number, noun));
    let parts = [
        part(pending.timers, "timer"),
        part(pending.delayed, "delayed message").map(|text| format!("{delayed_prefix}{text}")),
        part(pending.transactions, "open transaction"),
        part(pending.in_flight, "message").map(|text| format!("{text} in flight")),
    ];
    parts.into_iter().flatten().collect()
}

/// Formats the sum of those numbers that are known, or `-` if none is.
pub(super) fn known_sum(numbers: impl IntoIterator<Item = Option<i64>>) -> String {
    value_or_dash(numbers.into_iter().flatten().reduce(i64::saturating_add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_show_a_fraction_only_if_they_have_one() {
        assert_eq!([0, 1_023, 10_240, 1_536, 50 << 30].map(size), ["0B", "1023B", "10KiB", "1.5KiB", "50GiB"]);
    }

    #[test]
    fn durations_show_two_units() {
        let millis = [0, 999, 59_999, 61_000, 3_660_000, 90_000_000];
        assert_eq!(millis.map(duration), ["0s", "999ms", "59s", "1m01s", "1h01m", "1d01h"]);
    }
}
