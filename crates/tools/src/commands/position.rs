//! Positions in a queue on the command line, as in `--from 15m` and `--to 2026-03-01T14:30`.

use std::ops::Range;
use std::time::Duration;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime};
use mqcontainer_admin::Position;
use mqcontainer_protocol::ids::Millis;

use super::{Error, format};
use crate::durations::parse_duration;

/// The numbers that are read as seconds since the Unix epoch (from 2001 on). A smaller one is probably an offset.
const EPOCH_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;
/// The smallest number that is read as milliseconds since the Unix epoch (a date in 1973).
const EPOCH_MILLIS_MIN: i64 = 100_000_000_000;
/// How far a time may be in the future. This allows for another time zone. A later time is a typing mistake, and would
/// skip all messages.
const FUTURE_MILLIS_MAX: i64 = 24 * 3_600_000;

/// The forms of a local time: ours, those of Java's `mqadmin`, and that of its clients' `consumeTimestamp`.
const LOCAL_TIME_FORMATS: [&str; 6] = [
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%dT%H:%M",
    "%Y-%m-%d#%H:%M:%S",
    "%Y-%m-%dT%H:%M:%S,%3f",
    "%Y-%m-%d#%H:%M:%S:%3f",
    COMPACT_FORMAT,
];
const COMPACT_FORMAT: &str = "%Y%m%d%H%M%S";
const COMPACT_LENGTH: usize = "yyyyMMddHHmmss".len();

const EXPECTED: &str = "expected first, last, now, an age such as 1h30m, a time such as 2026-03-01T14:30:00 or \
                        20260301143000, or seconds or milliseconds since 1970";

/// A position in a queue as given on the command line: its start or end, a time, or an age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PositionOption {
    Absolute(Position),
    Ago(Duration),
}

impl PositionOption {
    /// Returns the position, converting an age to the time `now - age`.
    ///
    /// # Errors
    /// The time is far in the future.
    pub fn resolve(self, now: Millis) -> Result<Position, Error> {
        match self {
            PositionOption::Absolute(Position::Time(time)) if time.since(now) > FUTURE_MILLIS_MAX => {
                Err(Error::Failed(format!(
                    "{} is more than a day in the future; to skip all messages, use last",
                    format::time(time.0)
                )))
            }
            PositionOption::Absolute(position) => Ok(position),
            PositionOption::Ago(age) => {
                Ok(Position::Time(now.plus(-i64::try_from(age.as_millis()).unwrap_or(i64::MAX)).max(Millis(0))))
            }
        }
    }
}

pub(crate) fn parse_position(text: &str) -> Result<PositionOption, String> {
    Ok(match text.trim().to_ascii_lowercase().as_str() {
        "first" | "earliest" => PositionOption::Absolute(Position::First),
        "last" | "latest" => PositionOption::Absolute(Position::Last),
        "now" => PositionOption::Ago(Duration::ZERO),
        _ => match parse_duration(text) {
            Ok(age) => PositionOption::Ago(age),
            Err(_) => PositionOption::Absolute(Position::Time(Millis(parse_time(text)?.max(0)))),
        },
    })
}

/// Parses a time with a UTC offset, a local time or date, or a number. Returns milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Result<i64, String> {
    if let Ok(number) = text.parse()
        && text.len() != COMPACT_LENGTH
    {
        return parse_epoch_time(number);
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(time.timestamp_millis());
    }
    let text = text.replacen(' ', "T", 1);
    let local = LOCAL_TIME_FORMATS
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok())
        .or_else(|| Some(NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?.and_time(NaiveTime::MIN)))
        .ok_or(EXPECTED)?;
    let time = local.and_local_timezone(Local).single();
    let time =
        time.ok_or("the clocks change at that local time; add its UTC offset, as in 2026-10-25T02:30:00+02:00")?;
    Ok(time.timestamp_millis())
}

fn parse_epoch_time(number: i64) -> Result<i64, String> {
    let with_seconds = format!("{number}00");
    if with_seconds.len() == COMPACT_LENGTH && NaiveDateTime::parse_from_str(&with_seconds, COMPACT_FORMAT).is_ok() {
        Err(format!(
            "this can be a time without seconds, or milliseconds since 1970; for the time, write {with_seconds}"
        ))
    } else if EPOCH_SECONDS.contains(&number) {
        Ok(number * 1_000)
    } else if number >= EPOCH_MILLIS_MIN {
        Ok(number)
    } else {
        Err(EXPECTED.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-05-28T20:26:40Z.
    const NOW: Millis = Millis(1_780_000_000_000);

    fn position(text: &str) -> Option<Position> {
        parse_position(text).ok()?.resolve(NOW).ok()
    }

    #[test]
    fn positions_are_names_or_ages() {
        assert_eq!(["first", "earliest"].map(position), [Some(Position::First); 2]);
        assert_eq!(["last", "latest", "LAST"].map(position), [Some(Position::Last); 3]);
        assert_eq!(position("now"), Some(Position::Time(NOW)));
        assert_eq!(position("1h30m"), Some(Position::Time(NOW.plus(-5_400_000))));
        assert_eq!(position("99999d"), Some(Position::Time(Millis(0))));
    }

    #[test]
    fn all_forms_of_a_time_mean_the_same() {
        for text in ["2001-09-09T03:46:40+02:00", "1000000000000", "1000000000"] {
            assert_eq!(position(text), Some(Position::Time(Millis(1_000_000_000_000))), "{text}");
        }
        let midnight = position("2026-03-01").unwrap();
        for text in [
            "2026-03-01 00:00",
            "2026-03-01T00:00:00.000",
            "2026-03-01 00:00:00,000",
            "2026-03-01#00:00:00",
            "2026-03-01#00:00:00:000",
            "20260301000000",
        ] {
            assert_eq!(position(text), Some(midnight), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_far_future_times_are_refused() {
        let invalid = ["", "15", "-1", "2026-13-01", "20261301000000", "yesterday"];
        let ambiguous = ["20260301", "202603011430"];
        let future = ["2026030114", "20260301143000000", "2026-05-31", "20270101000000"];
        for text in invalid.into_iter().chain(ambiguous).chain(future) {
            assert_eq!(position(text), None, "{text}");
        }
        assert!(position("2026-05-29T10:00:00Z").is_some(), "another time zone can explain this");
    }
}
