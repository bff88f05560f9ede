//! Sizes and times with units. A number without a suffix is in the unit that Java uses for the configuration key.

use std::time::Duration;

/// The unit of a time value that has no suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// Milliseconds.
    Millis,
    /// Seconds.
    Seconds,
    /// Hours.
    Hours,
}

impl TimeUnit {
    /// Returns the number of milliseconds in one unit.
    #[must_use]
    pub fn millis(self) -> i64 {
        match self {
            TimeUnit::Millis => 1,
            TimeUnit::Seconds => 1_000,
            TimeUnit::Hours => 3_600_000,
        }
    }

    /// Returns the suffix that denotes this unit.
    #[must_use]
    pub fn suffix(self) -> &'static str {
        match self {
            TimeUnit::Millis => "ms",
            TimeUnit::Seconds => "s",
            TimeUnit::Hours => "h",
        }
    }
}

const SIZE_UNITS: [(&str, i64); 9] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
];

const TIME_UNITS: [(&str, i64); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Parses a size such as "1GiB", "64 KiB" or "4096" into bytes. Returns `None` if it is invalid or does not fit in 63
/// bits.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<i64> {
    let (number, unit) = split_number_and_unit(text)?;
    let factor = if unit.is_empty() { 1 } else { SIZE_UNITS.iter().find(|(name, _)| *name == unit)?.1 };
    number.checked_mul(factor)
}

/// Parses a time such as "72h", "200ms" or "1d12h" into `unit`s. A plain number is already in `unit`s. Returns `None`
/// if the text is invalid or not a whole number of `unit`s, such as "90s" for a key in hours.
#[must_use]
pub fn parse_time(text: &str, unit: TimeUnit) -> Option<i64> {
    let (number, suffix) = split_number_and_unit(text)?;
    if suffix.is_empty() {
        return Some(number);
    }
    let millis = parse_millis(text).or_else(|| i64::try_from(parse_duration(text)?.as_millis()).ok())?;
    (millis % unit.millis() == 0).then(|| millis / unit.millis())
}

/// Parses one or more numbers with units, such as "1h30m", and adds them up.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut total = Duration::ZERO;
    let mut rest = text.trim();
    loop {
        let unit_start = rest.find(char::is_alphabetic)?;
        let unit_end = rest[unit_start..].find(|c: char| !c.is_alphabetic()).map_or(rest.len(), |end| unit_start + end);
        total = total.checked_add(Duration::from_millis(parse_millis(&rest[..unit_end])?.try_into().ok()?))?;
        rest = &rest[unit_end..];
        if rest.is_empty() {
            return Some(total);
        }
    }
}

/// Parses one number, which may be negative, with its unit.
fn parse_millis(text: &str) -> Option<i64> {
    let (number, suffix) = split_number_and_unit(text)?;
    number.checked_mul(TIME_UNITS.iter().find(|(name, _)| *name == suffix)?.1)
}

/// Parses a delay level such as "30s" or "2h" into milliseconds. The suffixes are s, m, h and d (Java:
/// `ScheduleMessageService.parseDelayLevel`).
#[must_use]
pub fn parse_delay(text: &str) -> Option<i64> {
    let (number, suffix) = split_number_and_unit(text)?;
    let is_delay_suffix = matches!(suffix, "s" | "m" | "h" | "d");
    let factor = TIME_UNITS.iter().find(|(name, _)| is_delay_suffix && *name == suffix)?.1;
    number.checked_mul(factor).filter(|millis| *millis >= 0)
}

/// Formats a size in the largest binary unit that divides it evenly.
#[must_use]
pub fn show_bytes(bytes: i64) -> String {
    let unit = SIZE_UNITS[1..5].iter().rev().find(|(_, factor)| bytes != 0 && bytes % factor == 0);
    match unit {
        Some((name, factor)) => format!("{}{name}", bytes / factor),
        None => bytes.to_string(),
    }
}

fn split_number_and_unit(text: &str) -> Option<(i64, &str)> {
    let text = text.trim();
    let number_end = text.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(text.len());
    let number = text[..number_end].parse().ok()?;
    Some((number, text[number_end..].trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed() {
        let cases = [
            ("4096", Some(4096)),
            ("1GiB", Some(1 << 30)),
            ("64 KiB", Some(65536)),
            ("5MB", Some(5_000_000)),
            ("1TB", Some(1_000_000_000_000)),
            ("-1", Some(-1)),
            ("1 gib", None),
            ("GiB", None),
            ("1.5GiB", None),
            ("", None),
            ("9999999999TiB", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_bytes(text), expected, "{text}");
        }
    }

    #[test]
    fn times_are_converted_to_the_unit_of_their_key() {
        let cases = [
            ("500", TimeUnit::Millis, Some(500)),
            ("10s", TimeUnit::Millis, Some(10_000)),
            ("72", TimeUnit::Hours, Some(72)),
            ("3d", TimeUnit::Hours, Some(72)),
            ("1d12h", TimeUnit::Hours, Some(36)),
            ("1h30m", TimeUnit::Hours, None),
            ("1d12", TimeUnit::Hours, None),
            ("-1s", TimeUnit::Millis, Some(-1_000)),
            ("90m", TimeUnit::Hours, None),
            ("2m", TimeUnit::Seconds, Some(120)),
            ("200ms", TimeUnit::Seconds, None),
            ("1 week", TimeUnit::Hours, None),
        ];
        for (text, unit, expected) in cases {
            assert_eq!(parse_time(text, unit), expected, "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_in_the_largest_whole_unit() {
        let cases = [(0, "0"), (6_000_000, "6000000"), (4096, "4KiB"), (1 << 30, "1GiB")];
        for (bytes, expected) in cases {
            assert_eq!(show_bytes(bytes), expected);
        }
    }
}
