//! The values of the properties that change a message's delivery.
//!
//! Each parser returns `None` for a malformed or out-of-range value. A broker refuses such a value in a send, with the
//! error of [`check`]. A stored message may still have one, and is then delivered as if the property were absent.

use super::key;
use crate::typed_text;

/// The characters of an invalid value that its error quotes.
const QUOTED_CHARS_MAX: usize = 64;

/// A property whose value is malformed or out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the property {name} is {:?}, expected {expected}", .value.chars().take(QUOTED_CHARS_MAX).collect::<String>())]
pub struct InvalidProperty<'p> {
    name: &'p str,
    value: &'p str,
    expected: &'static str,
}

/// Checks the value of one property. A property that does not change delivery may have any value.
///
/// # Errors
/// The property's parser does not understand the value.
pub fn check<'p>(name: &'p str, value: &'p str) -> Result<(), InvalidProperty<'p>> {
    let (is_valid, expected) = match name {
        key::DELAY_TIME_LEVEL => (delay_level(value).is_some(), "the number of a delay level, or 0 for no delay"),
        key::TIMER_DELAY_SEC => (time(value).is_some(), "a whole number of seconds"),
        key::TIMER_DELAY_MS => (time(value).is_some(), "a whole number of milliseconds"),
        key::TIMER_DELIVER_MS => (time(value).is_some(), "a whole number of milliseconds since 1970"),
        key::TRANSACTION_PREPARED => (prepares_transaction(value).is_some(), "true or false"),
        key::CHECK_IMMUNITY_TIME_IN_SECONDS => {
            (immunity_seconds(value).is_some(), "a whole number of seconds, or -1 for the broker's default")
        }
        key::PRIORITY => (priority(value).is_some(), "a whole number from 0 to 2147483647"),
        _ => return Ok(()),
    };
    if is_valid { Ok(()) } else { Err(InvalidProperty { name, value, expected }) }
}

/// Parses `DELAY`. Both 0 and -1, which brokers set on a dead letter, mean no delay.
pub fn delay_level(text: &str) -> Option<i32> {
    text.parse().ok().filter(|level| *level >= -1)
}

/// Parses the delay or time in a timer property. A negative delay is a time in the past, which is due at once.
pub fn time(text: &str) -> Option<i64> {
    text.parse().ok()
}

/// Parses `TRAN_MSG`. Unlike [`typed_text::boolean`], it accepts no surrounding spaces, because Java's clients and
/// brokers take ` true` for false.
pub fn prepares_transaction(text: &str) -> Option<bool> {
    typed_text::boolean(text).filter(|_| text.trim() == text)
}

/// Parses `CHECK_IMMUNITY_TIME_IN_SECONDS`. As in Java, -1 selects the broker's `transactionTimeOut`.
pub fn immunity_seconds(text: &str) -> Option<i64> {
    text.parse().ok().filter(|seconds| *seconds >= -1)
}

/// Parses `_SYS_MSG_PRIORITY_`.
pub fn priority(text: &str) -> Option<i32> {
    text.parse().ok().filter(|priority| *priority >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_property_accepts_only_its_own_values() {
        let times: [&[&str]; 2] = [&["0", "-5", "9223372036854775807"], &["3s", "3.0", " 3", "9223372036854775808"]];
        let cases: [(&str, [&[&str]; 2]); 8] = [
            (key::DELAY_TIME_LEVEL, [&["-1", "0", "3", "+3"], &["-2", "3s", "3.0", " 3", "2147483648"]]),
            (key::TIMER_DELAY_SEC, times),
            (key::TIMER_DELAY_MS, times),
            (key::TIMER_DELIVER_MS, times),
            (key::TRANSACTION_PREPARED, [&["true", "True", "FALSE"], &["1", "yes", " true"]]),
            (key::CHECK_IMMUNITY_TIME_IN_SECONDS, [&["-1", "0", "60"], &["-2", "1m"]]),
            (key::PRIORITY, [&["0", "2147483647"], &["-1", "high", "2147483648"]]),
            ("colour", [&["3s"], &[]]),
        ];
        for (name, [valid, invalid]) in cases {
            valid.iter().for_each(|value| assert_eq!(check(name, value), Ok(())));
            invalid.iter().for_each(|value| assert!(check(name, value).is_err(), "{name} = {value}"));
        }
    }

    #[test]
    fn an_error_quotes_the_start_of_the_value() {
        let error = check(key::TRANSACTION_PREPARED, &format!("\n{}", "ä".repeat(999))).unwrap_err().to_string();
        assert_eq!(error, format!(r#"the property TRAN_MSG is "\n{}", expected true or false"#, "ä".repeat(63)));
    }
}
