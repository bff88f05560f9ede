//! Decimal numbers of any size and precision, compared exactly.
//!
//! A number keeps the digits of its text. No binary type would do: an `f64` cannot tell large ids apart, and an integer
//! has no fraction.

use std::cmp::Ordering;

/// The number `sign * 0.DIGITS * 10^exponent`. `T` is the string type, `String` or `&str`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Number<T> {
    /// -1, 0 or 1.
    sign: i8,
    exponent: i64,
    /// The text from the first to the last digit that is not 0. A decimal point within it means nothing.
    digits: T,
}

impl<'t> Number<&'t str> {
    /// Parses forms such as `-12`, `1.50`, `.5`, `1E9` and `Infinity`, with any surrounding whitespace. Returns `None`
    /// for other text, and for an exponent beyond 32 bits.
    pub(super) fn parse(text: &'t str) -> Option<Self> {
        let text = text.trim_matches(|character| character <= ' ');
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        if unsigned == "Infinity" {
            return Some(Number { sign, exponent: i64::MAX, digits: "1" });
        }
        let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
            None => (unsigned, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all_digits = || whole.bytes().chain(fraction.bytes());
        if all_digits().next().is_none() || !all_digits().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let Some(leading_zeros) = all_digits().position(|digit| digit != b'0') else {
            return Some(Number { sign: 0, exponent: 0, digits: "" });
        };
        let exponent = i64::from(exponent) + whole.len() as i64 - leading_zeros as i64;
        Some(Number { sign, exponent, digits: mantissa.trim_matches(['0', '.']) })
    }

    pub(super) fn compare(self, other: Number<&str>) -> Ordering {
        self.sign.cmp(&other.sign).then_with(|| {
            let magnitude = self.exponent.cmp(&other.exponent).then_with(|| self.digits().cmp(other.digits()));
            if self.sign < 0 { magnitude.reverse() } else { magnitude }
        })
    }

    pub(super) fn negated(self) -> Self {
        Number { sign: -self.sign, ..self }
    }

    pub(super) fn into_owned(self) -> Number<String> {
        Number { sign: self.sign, exponent: self.exponent, digits: self.digits.to_owned() }
    }

    fn digits(self) -> impl Iterator<Item = u8> {
        self.digits.bytes().filter(|byte| *byte != b'.')
    }
}

impl Number<String> {
    pub(super) fn borrowed(&self) -> Number<&str> {
        Number { sign: self.sign, exponent: self.exponent, digits: &self.digits }
    }

    /// Returns the most bytes that a comparison with this number reads of it.
    pub(super) fn cost(&self) -> usize {
        self.digits.len()
    }
}
