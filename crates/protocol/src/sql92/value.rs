//! The values of SQL92 filter expressions, and their comparison (Java: `ComparisonExpression.__compare`).

use std::cmp::Ordering;

use super::number::Number;
use crate::typed_text;

/// A literal, or the value of a subexpression for one message. `T` is the string type, `String` or `&str`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value<T> {
    Text(T),
    Boolean(bool),
    Number(Number<T>),
}

/// The error when a property is compared as a number or a boolean, but is none. The consumer does not receive the
/// message, unless the rest of the expression decides that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a property cannot be converted to the type that it is compared with")]
pub struct Incomparable;

impl Value<String> {
    pub(super) fn borrowed(&self) -> Value<&str> {
        match self {
            Value::Text(text) => Value::Text(text),
            Value::Boolean(value) => Value::Boolean(*value),
            Value::Number(number) => Value::Number(number.borrowed()),
        }
    }
}

impl<'t> Value<&'t str> {
    /// Returns the number that the value is or spells.
    pub(super) fn to_number(self) -> Result<Number<&'t str>, Incomparable> {
        match self {
            Value::Number(number) => Ok(number),
            Value::Text(text) => Number::parse(text).ok_or(Incomparable),
            Value::Boolean(_) => Err(Incomparable),
        }
    }
}

/// Returns whether two values are equal. A string is converted to the type of the other value.
pub(super) fn is_equal(left: Value<&str>, right: Value<&str>) -> Result<bool, Incomparable> {
    Ok(match (left, right) {
        (Value::Text(left), Value::Text(right)) => left == right,
        (Value::Boolean(left), Value::Boolean(right)) => left == right,
        (Value::Text(text), Value::Boolean(value)) | (Value::Boolean(value), Value::Text(text)) => {
            typed_text::boolean(text).ok_or(Incomparable)? == value
        }
        (Value::Boolean(_), Value::Number(_)) | (Value::Number(_), Value::Boolean(_)) => false,
        _ => compare_numeric(left, right)?.is_eq(),
    })
}

/// Compares two values as numbers.
pub(super) fn compare_numeric(left: Value<&str>, right: Value<&str>) -> Result<Ordering, Incomparable> {
    Ok(left.to_number()?.compare(right.to_number()?))
}
