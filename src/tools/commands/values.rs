//! Options and option values that several commands share.

use std::time::Duration;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime};
use clap::Args;

use crate::admin::{Position, Scope};
use crate::protocol::ids::Millis;
use crate::tools::durations::parse_duration;

/// The smallest number that is accepted as milliseconds since the Unix epoch (a date in 1973). A smaller one was
/// probably meant as seconds or as an offset.
const EPOCH_MILLIS_MIN: i64 = 100_000_000_000;

#[derive(Args)]
pub(super) struct ScopeOptions {
    /// Only on the brokers of this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Only on this broker; can be repeated
    #[arg(long = "broker", value_name = "NAME")]
    brokers: Vec<String>,
}

impl From<ScopeOptions> for Scope {
    fn from(options: ScopeOptions) -> Scope {
        Scope { cluster: options.cluster, brokers: options.brokers }
    }
}

/// A position in a queue as given on the command line: its start or end, a time, or an age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PositionOption {
    Absolute(Position),
    Ago(Duration),
}

impl PositionOption {
    /// Returns the position, converting an age to the time `now - age`.
    pub fn resolve(self, now: Millis) -> Position {
        match self {
            PositionOption::Absolute(position) => position,
            PositionOption::Ago(age) => {
                Position::Time(now.plus(-i64::try_from(age.as_millis()).unwrap_or(i64::MAX)).max(Millis(0)))
            }
        }
    }
}

pub(super) fn parse_position(text: &str) -> Result<PositionOption, String> {
    let position = match text {
        "first" => Some(Position::First),
        "last" => Some(Position::Last),
        _ => parse_time(text).map(|millis| Position::Time(Millis(millis.max(0)))),
    };
    let position =
        position.map(PositionOption::Absolute).or_else(|| parse_duration(text).ok().map(PositionOption::Ago));
    position.ok_or_else(|| {
        "expected first, last, an age such as 15m, a time such as 2026-03-01T14:30:00, or milliseconds since 1970"
            .into()
    })
}

/// Parses a time with a UTC offset, a local time or date, or milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Option<i64> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(time.timestamp_millis());
    }
    if let Ok(millis) = text.parse() {
        return (millis >= EPOCH_MILLIS_MIN).then_some(millis);
    }
    let text = text.replacen(' ', "T", 1);
    let local = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M"]
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok())
        .or_else(|| Some(NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?.and_time(NaiveTime::MIN)))?;
    Some(local.and_local_timezone(Local).earliest()?.timestamp_millis())
}

/// Parses `NAME=VALUE`. The value may be empty.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(|| "expected NAME=VALUE".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `text` and resolves it at a current time of 1,000,000 ms (1,000 s) after the Unix epoch.
    fn resolved_position(text: &str) -> Option<Position> {
        parse_position(text).ok().map(|position| position.resolve(Millis(1_000_000)))
    }

    #[test]
    fn positions_are_names_ages_or_times() {
        assert_eq!(resolved_position("last"), Some(Position::Last));
        assert_eq!(resolved_position("15m"), Some(Position::Time(Millis(100_000))));
        assert_eq!(resolved_position("99999d"), Some(Position::Time(Millis(0))));
        assert_eq!(resolved_position("2001-09-09T03:46:40+02:00"), resolved_position("1000000000000"));
        assert_eq!(resolved_position("2026-03-01 00:00"), resolved_position("2026-03-01"));
        assert!(resolved_position("2026-03-01").is_some() && resolved_position("2026-03-01T14:30:00.250").is_some());
        for text in ["", "15", "1700000000", "-1", "2026-13-01", "yesterday"] {
            assert_eq!(resolved_position(text), None, "{text}");
        }
    }
}
