//! Durations on the command line.

use std::time::Duration;

use crate::config::units::{TimeUnit, parse_time};

/// Parses a positive duration with a unit, such as "500ms" or "2h".
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = with_unit(text).filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| "expected a positive number with a unit: ms, s, m, h or d".to_owned())
}

/// Parses a duration of `bench`, which also accepts zero, and a number of seconds without a unit.
pub(crate) fn parse_duration_or_seconds(text: &str) -> Result<Duration, String> {
    let duration = with_unit(text).or_else(|| with_unit(&format!("{text}s")).filter(|_| !has_unit(text)));
    duration.ok_or_else(|| "expected a time such as 30s, 2m or 500ms".to_owned())
}

fn with_unit(text: &str) -> Option<Duration> {
    let millis = parse_time(text, TimeUnit::Millis).filter(|_| has_unit(text))?;
    u64::try_from(millis).ok().map(Duration::from_millis)
}

fn has_unit(text: &str) -> bool {
    text.ends_with(char::is_alphabetic)
}
