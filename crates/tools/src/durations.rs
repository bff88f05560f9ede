//! Durations on the command line.

use std::time::Duration;

use mqcontainer_config::units;

/// Parses a positive duration with a unit, such as "500ms" or "1h30m".
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = units::parse_duration(text).filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| "expected a positive number with a unit: ms, s, m, h or d, as in 1h30m".to_owned())
}

/// Parses a duration of `bench`, which also accepts zero, and a number of seconds without a unit.
pub(crate) fn parse_duration_or_seconds(text: &str) -> Result<Duration, String> {
    let duration = units::parse_duration(text).or_else(|| text.parse().ok().map(Duration::from_secs));
    duration.ok_or_else(|| "expected a time such as 30s, 2m or 500ms".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_of_a_duration_needs_a_unit() {
        assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5_400)));
        assert_eq!(parse_duration("1s500ms"), Ok(Duration::from_millis(1_500)));
        assert_eq!(parse_duration_or_seconds("30"), Ok(Duration::from_secs(30)));
        for text in ["", "h", "1h30", "1h-30m", "1,5h", "1x"] {
            assert!(parse_duration(text).is_err() && parse_duration_or_seconds(text).is_err(), "{text}");
        }
    }
}
