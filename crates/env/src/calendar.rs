//! The local calendar: "today" and file names follow the machine's time zone, as in Java.

use chrono::{DateTime, Datelike, Local, TimeZone};

fn local_time(millis: i64) -> Option<DateTime<Local>> {
    Local.timestamp_millis_opt(millis).single()
}

/// Returns the number of the local day that contains `millis` (since the Unix epoch). It grows by one at each local
/// midnight.
#[must_use]
pub fn local_day(millis: i64) -> i64 {
    local_time(millis).map_or(0, |time| i64::from(time.num_days_from_ce()))
}

/// Formats `millis` since the Unix epoch as local time, in Java's pattern `yyyyMMddHHmmssSSS`.
#[must_use]
pub fn local_timestamp(millis: i64) -> String {
    local_time(millis).map_or_else(|| format!("{millis:017}"), |time| time.format("%Y%m%d%H%M%S%3f").to_string())
}
