//! SQL92 filter expressions over message properties (Java: `rocketmq-filter`).
//!
//! ```text
//! a > 5 AND b IS NOT NULL --lexer.rs--> tokens --parser.rs--> Expression (expression.rs, value.rs)
//! Expression --evaluate(properties)--> true | false | unknown | an error
//! ```
//!
//! A message matches only if the result is true. Apart from the differences listed last, the parser rejects the same
//! expressions as Java, and every other expression gives the same result as in Java for every message;
//! `tests/interop/sql92.rs` compares the two. Java's quirks therefore apply here too:
//!
//! - Properties are strings and are converted to the type of the other operand. `a > 1` is an error if `a` is `1.5` or
//!   `3000000000`, and an error filters the message out, regardless of what follows an `OR`.
//! - A property name without a comparison is never true, strings can only be compared for equality, and the literal
//!   `0.0` is a syntax error.
//! - Input after a complete expression is ignored: `LIKE` is not an operator, so `a LIKE 'x'` means `a`.
//!   [`Filter::ignored_from`] reports this so that the caller can warn about it.
//!
//! Unlike in Java, non-ASCII digits and hexadecimal floats in properties are not numbers, and an expression must stay
//! within `LENGTH_MAX` and `NESTING_MAX`.

mod expression;
mod lexer;
mod parser;
mod value;

use std::fmt;

use hashbrown::HashMap;
use smallvec::{SmallVec, smallvec};

use self::expression::{Expression, PropertyIndex};
pub use self::value::Incomparable;
use super::properties;

/// Maximum length of an expression in bytes.
pub const LENGTH_MAX: usize = 64 * 1024;

/// Maximum nesting depth of parentheses, `NOT` and signs.
pub const NESTING_MAX: usize = 100;

/// The cost per byte of parsing a message's properties and looking up their names. One unit of cost is about the work
/// of scanning one byte.
const PROPERTY_BYTE_COST: usize = 4;

/// A syntax error in a filter expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The position of the error, as the number of characters before it.
    pub place: usize,
    /// The text at that position; empty at the end of the expression.
    pub found: String,
    /// A description of the error.
    pub reason: &'static str,
}

impl std::error::Error for SyntaxError {}

impl fmt::Display for SyntaxError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SyntaxError { place, found, reason } = self;
        match found.as_str() {
            "" => write!(out, "{reason}, at the end of the expression"),
            found => write!(out, "{reason}, at character {} of the expression: {found}", place + 1),
        }
    }
}

/// A parsed filter expression.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    condition: Expression,
    property_indexes: HashMap<String, PropertyIndex>,
    /// For each property, the maximum number of times that one evaluation scans its value.
    scans_per_property: Vec<usize>,
    /// The part of [`Evaluation::cost`] that does not depend on the message.
    fixed_cost: usize,
    ignored_from: Option<usize>,
}

/// `Eq` is sound because number literals are never NaN.
impl Eq for Filter {}

impl Filter {
    /// Parses a filter expression.
    ///
    /// # Errors
    /// [`SyntaxError`] with the position of the error.
    pub fn parse(text: &str) -> Result<Filter, SyntaxError> {
        parser::parse(text)
    }

    /// Returns the character position from which trailing input is ignored, if there is any.
    #[must_use]
    pub fn ignored_from(&self) -> Option<usize> {
        self.ignored_from
    }

    /// Evaluates the filter for a message with these properties; `None` is SQL's unknown.
    ///
    /// # Errors
    /// [`Incomparable`] if a property cannot be converted to the type that it is compared with.
    pub fn evaluate(&self, properties: &str) -> Result<Option<bool>, Incomparable> {
        self.condition.evaluate(&self.prepare(properties).values)
    }

    /// Returns whether the filter is true for these properties. Unknown and errors count as false.
    #[must_use]
    pub fn matches(&self, properties: &str) -> bool {
        self.prepare(properties).matches()
    }

    /// Finds the values that the expression uses, in one pass over a message's properties. The caller can then check
    /// the cost of the evaluation before running it.
    #[must_use]
    pub fn prepare<'a>(&'a self, properties: &'a str) -> Evaluation<'a> {
        let mut values = smallvec![None; self.property_indexes.len()];
        let mut cost = self.fixed_cost + PROPERTY_BYTE_COST * properties.len();
        for (name, value) in properties::iter(properties) {
            if let Some(&index) = self.property_indexes.get(name) {
                values[index] = Some(value);
                cost = cost.saturating_add(self.scans_per_property[index].saturating_mul(value.len()));
            }
        }
        Evaluation { condition: &self.condition, values, cost }
    }
}

/// A filter that is about to be evaluated for one message.
#[derive(Debug)]
pub struct Evaluation<'a> {
    condition: &'a Expression,
    values: SmallVec<[Option<&'a str>; 8]>,
    cost: usize,
}

impl Evaluation<'_> {
    /// An upper bound on the work of the evaluation. One unit is about the work of scanning one byte.
    #[must_use]
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// Returns whether the filter is true for the message. Unknown and errors count as false.
    #[must_use]
    pub fn matches(&self) -> bool {
        self.condition.evaluate(&self.values) == Ok(Some(true))
    }
}

#[cfg(test)]
mod tests;
