//! SQL92 expressions over the properties of messages (Java: `rocketmq-filter`).
//!
//! ```text
//! a > 5 AND b IS NOT NULL --words.rs--> words --grammar.rs--> Expression --evaluate(properties)--> true | false | unknown | an error
//!                                                             (expression.rs, value.rs)
//! ```
//!
//! Only what is true is wanted. The same expressions are refused as in Java, and the others have the same answer for every message; `tests/interop/sql92.rs`
//! compares the two. What surprises in Java's language is therefore here too:
//!
//! - properties are texts, and take the type of what they are compared with: `a > 1` is an error where `a` is `1.5` or `3000000000`, and an error
//!   anywhere leaves the message out, whatever stands behind an `OR`;
//! - a property alone is never true, texts are only equal or not, and 0.0 is no number;
//! - what follows a whole expression is ignored: `a LIKE 'x'` means `a`. [`Filter::ignored_from`] says so, for somebody to tell.
//!
//! Different: digits of other scripts and hexadecimal fractions in properties are no numbers here.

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

/// Bytes of an expression at most.
pub const LENGTH_MAX: usize = 64 * 1024;

/// How deep parentheses, `NOT` and signs may stand in each other.
pub const NESTING_MAX: usize = 100;

/// The cost of splitting one byte of a message's properties into names and values, and of looking the names up.
const PROPERTY_BYTE_COST: usize = 4;

/// An expression that no message can be held against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// Characters before the place.
    pub place: usize,
    /// What stands there; nothing at the end.
    pub found: String,
    /// What is wrong with it.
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

/// An expression that was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    condition: Expression,
    names: HashMap<String, PropertyIndex>,
    /// How often an evaluation may scan the value of each property.
    scans: Vec<usize>,
    /// The part of [`Evaluation::cost`] that does not depend on the message.
    fixed_cost: usize,
    ignored_from: Option<usize>,
}

/// Literals are numbers, never NaN.
impl Eq for Filter {}

impl Filter {
    /// Reads an expression.
    ///
    /// # Errors
    /// [`SyntaxError`] with the place.
    pub fn parse(text: &str) -> Result<Filter, SyntaxError> {
        parser::parse(text)
    }

    /// How many characters count, if others follow.
    #[must_use]
    pub fn ignored_from(&self) -> Option<usize> {
        self.ignored_from
    }

    /// Whether a message with these properties is wanted; `None` when that is unknown.
    ///
    /// # Errors
    /// [`Incomparable`] when a property is not what it is compared with.
    pub fn evaluate(&self, properties: &str) -> Result<Option<bool>, Incomparable> {
        self.condition.evaluate(&self.prepare(properties).values)
    }

    /// Whether a message with these properties is wanted for certain.
    #[must_use]
    pub fn matches(&self, properties: &str) -> bool {
        self.prepare(properties).matches()
    }

    /// Finds the values that the expression uses, in one pass over a message's properties.
    #[must_use]
    pub fn prepare<'a>(&'a self, properties: &'a str) -> Evaluation<'a> {
        let mut values = smallvec![None; self.names.len()];
        let mut cost = self.fixed_cost + PROPERTY_BYTE_COST * properties.len();
        for (name, value) in properties::iter(properties) {
            if let Some(&index) = self.names.get(name) {
                values[index] = Some(value);
                cost = cost.saturating_add(self.scans[index].saturating_mul(value.len()));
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

    /// Whether the message is wanted for certain.
    #[must_use]
    pub fn matches(&self) -> bool {
        self.condition.evaluate(&self.values) == Ok(Some(true))
    }
}

#[cfg(test)]
mod tests;
