//! The values of SQL92 filter expressions, which are compared as in Java (`ComparisonExpression.__compare`).

use std::cmp::Ordering;

/// A literal, or the value of a subexpression for one message. `T` is the string type, `String` or `&str`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Value<T> {
    Text(T),
    Boolean(bool),
    Int(i32),
    Long(i64),
    Double(f64),
}

/// The error when a property cannot be converted to the type that it is compared with. The consumer does not
/// receive the message that has the property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a property cannot be converted to the type that it is compared with")]
pub struct Incomparable;

impl Value<String> {
    pub(super) fn borrowed(&self) -> Value<&str> {
        match self {
            Value::Text(text) => Value::Text(text),
            Value::Boolean(value) => Value::Boolean(*value),
            Value::Int(number) => Value::Int(*number),
            Value::Long(number) => Value::Long(*number),
            Value::Double(number) => Value::Double(*number),
        }
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(self, Value::Int(_) | Value::Long(_) | Value::Double(_))
    }
}

impl Value<&str> {
    /// Returns `-x`, or `None` if the value is not a number.
    pub(super) fn negated(self) -> Option<Self> {
        match self {
            Value::Int(number) => Some(Value::Int(number.wrapping_neg())),
            Value::Long(number) => Some(Value::Long(number.wrapping_neg())),
            Value::Double(number) => Some(Value::Double(-number)),
            Value::Text(_) | Value::Boolean(_) => None,
        }
    }
}

/// Compares two values. A string is converted to the type of the other value.
pub(super) fn compare(left: Value<&str>, right: Value<&str>) -> Result<Ordering, Incomparable> {
    Ok(match (left, right) {
        (Value::Text(left), Value::Text(right)) => left.cmp(right),
        (Value::Text(text), Value::Boolean(right)) => text.eq_ignore_ascii_case("true").cmp(&right),
        // This reproduces a Java bug: for a property `a`, `TRUE = a` fails although `a = TRUE` works.
        (Value::Boolean(_), Value::Text(_)) => return Err(Incomparable),
        (Value::Text(text), number) => compare(parse_as_type_of(number, text)?, number)?,
        (number, Value::Text(text)) => compare(number, parse_as_type_of(number, text)?)?,
        (Value::Boolean(left), Value::Boolean(right)) => left.cmp(&right),
        (Value::Boolean(_), _) | (_, Value::Boolean(_)) => Ordering::Less,
        (Value::Double(left), right) => left.total_cmp(&as_double(right)),
        (left, Value::Double(right)) => as_double(left).total_cmp(&right),
        (left, right) => as_long(left).cmp(&as_long(right)),
    })
}

/// Compares two values for an ordering operator such as `<`, which parses strings as numbers.
pub(super) fn compare_numeric(left: Value<&str>, right: Value<&str>) -> Result<Ordering, Incomparable> {
    match (left, right) {
        (Value::Text(left), Value::Text(right)) => Ok(parse_double(left)?.total_cmp(&parse_double(right)?)),
        _ => compare(left, right),
    }
}

/// Parses `text` as a number of the same type as `number`.
fn parse_as_type_of<'t>(number: Value<&str>, text: &str) -> Result<Value<&'t str>, Incomparable> {
    match number {
        Value::Int(_) => text.parse().map(Value::Int).map_err(|_| Incomparable),
        Value::Long(_) => text.parse().map(Value::Long).map_err(|_| Incomparable),
        _ => parse_double(text).map(Value::Double),
    }
}

fn as_long(number: Value<&str>) -> i64 {
    match number {
        Value::Int(number) => i64::from(number),
        Value::Long(number) => number,
        _ => 0,
    }
}

fn as_double(number: Value<&str>) -> f64 {
    match number {
        Value::Double(number) => number,
        integer => as_long(integer) as f64,
    }
}

/// Parses like Java's `Double.valueOf`, which ignores surrounding whitespace and a type suffix.
pub(super) fn parse_double(text: &str) -> Result<f64, Incomparable> {
    let text = text.trim_matches(|character| character <= ' ');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    match unsigned {
        "NaN" => return Ok(f64::NAN),
        "Infinity" => return Ok(if text.starts_with('-') { f64::NEG_INFINITY } else { f64::INFINITY }),
        _ => {}
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    // Rust also accepts words such as `inf` and `nan`, which Java rejects.
    let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'+' | b'-' | b'.' | b'e' | b'E'));
    if is_plain { number.parse().map_err(|_| Incomparable) } else { Err(Incomparable) }
}
