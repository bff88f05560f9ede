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

const BINARY_UNITS: [(&str, i64); 4] = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];

/// A third digit is refused, because the point in "1.000" separates thousands in many countries.
const FRACTION_DIGITS_MAX: usize = 2;

/// Parses a size such as "1GiB", "1.5 gb" or "4096" into whole bytes. A single letter, as in "100G", is a binary unit,
/// as it is for the JVM. Returns `None` if the size is invalid or does not fit in 63 bits.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<i64> {
    parse_amount(text, 1_024)
}

/// Like [`parse_bytes`], for a rate of bytes or messages. Here a single letter is decimal, so "10k" is 10,000.
pub(crate) fn parse_per_second(text: &str) -> Option<i64> {
    parse_amount(text, 1_000)
}

fn parse_amount(text: &str, base_of_single_letter: i64) -> Option<i64> {
    let Quantity { hundredths, unit } = Quantity::parse(text)?;
    // These may mean bits.
    if matches!(unit, "Kb" | "Mb" | "Gb" | "Tb") {
        return None;
    }
    let unit = unit.to_ascii_lowercase();
    if matches!(unit.as_str(), "" | "b" | "byte" | "bytes") {
        return whole_number(hundredths);
    }
    let (exponent, rest) =
        (1..).zip("kmgt".chars()).find_map(|(power, prefix)| Some((power, unit.strip_prefix(prefix)?)))?;
    let base: i64 = match rest {
        "" => base_of_single_letter,
        "i" | "ib" => 1_024,
        "b" => 1_000,
        _ => return None,
    };
    (hundredths.checked_mul(base.pow(exponent).into())? / 100).try_into().ok()
}

/// Parses a time such as "72h", "7 days" or "1d12h" into `unit`s. A plain number is already in `unit`s. Returns `None`
/// if the text is invalid or not a whole number of `unit`s, such as "90s" for a key in hours.
#[must_use]
pub fn parse_time(text: &str, unit: TimeUnit) -> Option<i64> {
    if let Ok(number) = text.trim().parse() {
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
    let Quantity { hundredths, unit } = Quantity::parse(text)?;
    let millis_per_unit = match unit.to_ascii_lowercase().as_str() {
        // This may mean months, and a retention of minutes would then delete messages.
        _ if unit == "M" => return None,
        "ms" | "msec" | "millis" | "millisecond" | "milliseconds" => 1,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        "w" | "week" | "weeks" => 604_800_000,
        _ => return None,
    };
    whole_number(hundredths.checked_mul(millis_per_unit)?)
}

/// Parses a delay level such as "30s" or "2h" into milliseconds. The suffixes are s, m, h and d (Java:
/// `ScheduleMessageService.parseDelayLevel`).
#[must_use]
pub fn parse_delay(text: &str) -> Option<i64> {
    let is_java_format = matches!(Quantity::parse(text)?.unit, "s" | "m" | "h" | "d") && !text.contains('.');
    parse_millis(text).filter(|millis| is_java_format && *millis >= 0)
}

/// Formats a size in the largest binary unit that divides it evenly.
#[must_use]
pub fn show_bytes(bytes: i64) -> String {
    let unit = BINARY_UNITS.iter().rev().find(|(_, factor)| bytes != 0 && bytes % factor == 0);
    match unit {
        Some((name, factor)) => format!("{}{name}", bytes / factor),
        None => bytes.to_string(),
    }
}

/// A decimal number and the text that follows it.
struct Quantity<'a> {
    hundredths: i128,
    unit: &'a str,
}

impl Quantity<'_> {
    fn parse(text: &str) -> Option<Quantity<'_>> {
        let text = text.trim();
        let number_end = text.find(|c: char| !matches!(c, '0'..='9' | '-' | '.')).unwrap_or(text.len());
        let (number, unit) = text.split_at(number_end);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if !whole.ends_with(|c: char| c.is_ascii_digit()) || fraction.len() > FRACTION_DIGITS_MAX {
            return None;
        }
        let hundredths = format!("{whole}{fraction:0<FRACTION_DIGITS_MAX$}").parse().ok()?;
        Some(Quantity { hundredths, unit: unit.trim_start() })
    }
}

fn whole_number(hundredths: i128) -> Option<i64> {
    i64::try_from(hundredths / 100).ok().filter(|_| hundredths % 100 == 0)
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
            ("1 gib", Some(1 << 30)),
            ("100G", Some(100 << 30)),
            ("512Mi", Some(512 << 20)),
            ("2\u{a0}gb", Some(2_000_000_000)),
            ("100Mb", None),
            ("1.000MB", None),
            ("1,5G", None),
            ("1.5", None),
            ("GiB", None),
            ("1.5GiB", Some(3 << 29)),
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
            ("1 week", TimeUnit::Hours, Some(168)),
            ("1 Day 12 hours", TimeUnit::Hours, Some(36)),
            ("1.5h", TimeUnit::Seconds, Some(5_400)),
            ("0.5ms", TimeUnit::Millis, None),
            ("6M", TimeUnit::Seconds, None),
            ("1 month", TimeUnit::Seconds, None),
        ];
        for (text, unit, expected) in cases {
            assert_eq!(parse_time(text, unit), expected, "{text}");
        }
    }

    #[test]
    fn rates_are_decimal_and_delay_levels_keep_the_format_of_java() {
        assert_eq!(["10k", "1MiB"].map(parse_per_second), [Some(10_000), Some(1 << 20)]);
        assert_eq!(["2m", "2ms", "2days", "1.5h", "-1s"].map(parse_delay), [Some(120_000), None, None, None, None]);
    }

    #[test]
    fn sizes_are_shown_in_the_largest_whole_unit() {
        let cases = [(0, "0"), (6_000_000, "6000000"), (4096, "4KiB"), (1 << 30, "1GiB")];
        for (bytes, expected) in cases {
            assert_eq!(show_bytes(bytes), expected);
        }
    }
}
