//! The expression tree and its evaluation with SQL's three-valued logic: true, false or unknown.

use std::cmp::Ordering;

use super::number::Number;
use super::value::{Incomparable, Value, compare_numeric, is_equal};

/// The fixed cost of evaluating one node. One unit of cost is about the work of scanning one byte.
const NODE_COST: usize = 10;

/// A property, as an index into the distinct names that the expression uses.
pub(super) type PropertyIndex = usize;

/// A node of the expression tree. `Not` and all variants after it evaluate to true, false or unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expression {
    /// A string, a number, TRUE or FALSE; `None` is NULL.
    Literal(Option<Value<String>>),
    /// The value of a message property, which is always a string.
    Property(PropertyIndex),
    /// `-x`.
    Negative(Box<Expression>),
    Not(Box<Expression>),
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Equal(Box<[Expression; 2]>),
    IsNull(Box<Expression>),
    Comparison(ComparisonOp, Box<[Expression; 2]>),
    /// `x [NOT] BETWEEN low AND high`.
    Between {
        operands: Box<[Expression; 3]>,
        negated: bool,
    },
    /// `property [NOT] IN (literals)`.
    In {
        property: PropertyIndex,
        list: List,
        negated: bool,
    },
    /// `x [NOT] CONTAINS 'pattern'`, or the same with STARTSWITH or ENDSWITH.
    Substring {
        position: MatchPosition,
        operand: Box<Expression>,
        pattern: String,
        negated: bool,
    },
}

/// The literals of an `IN`, sorted for a binary search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct List {
    texts: Vec<String>,
    numbers: Vec<Number<String>>,
}

impl List {
    pub(super) fn new(mut texts: Vec<String>, mut numbers: Vec<Number<String>>) -> List {
        texts.sort();
        numbers.sort_by(|one, other| one.borrowed().compare(other.borrowed()));
        List { texts, numbers }
    }

    /// Returns whether a property with the value `text` equals one of the literals.
    fn contains(&self, text: &str) -> Result<bool, Incomparable> {
        let is_listed_text = self.texts.binary_search_by(|item| item.as_str().cmp(text)).is_ok();
        if is_listed_text || self.numbers.is_empty() {
            return Ok(is_listed_text);
        }
        let number = Value::Text(text).to_number()?;
        Ok(self.numbers.binary_search_by(|item| item.borrowed().compare(number)).is_ok())
    }

    /// Returns the cost of both searches, without the parsing of the property.
    fn cost(&self) -> usize {
        let search = |count: usize, item_cost_max: Option<usize>| {
            item_cost_max.map_or(0, |item_cost| (count.ilog2() as usize + 1) * (NODE_COST + item_cost))
        };
        search(self.texts.len(), self.texts.iter().map(String::len).max())
            + search(self.numbers.len(), self.numbers.iter().map(Number::cost).max())
    }
}

/// An ordering operator: `<`, `<=`, `>` or `>=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ComparisonOp {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl ComparisonOp {
    fn is_satisfied_by(self, ordering: Ordering) -> bool {
        match self {
            ComparisonOp::Less => ordering.is_lt(),
            ComparisonOp::LessOrEqual => ordering.is_le(),
            ComparisonOp::Greater => ordering.is_gt(),
            ComparisonOp::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

/// The position in a string at which a pattern must match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MatchPosition {
    Start,
    Anywhere,
    End,
}

impl MatchPosition {
    fn matches(self, text: &str, pattern: &str) -> bool {
        match self {
            MatchPosition::Start => text.starts_with(pattern),
            MatchPosition::Anywhere => text.contains(pattern),
            MatchPosition::End => text.ends_with(pattern),
        }
    }
}

/// The values that a message has for the expression's properties, by [`PropertyIndex`].
pub(super) type Properties<'a> = [Option<&'a str>];

/// True, false or unknown (`None`), or an error if a property cannot be converted for a comparison.
type ConditionResult = Result<Option<bool>, Incomparable>;

impl Expression {
    /// Returns whether the expression is boolean, and so a valid operand of AND, OR and NOT but not of `<`.
    pub(super) fn is_condition(&self) -> bool {
        match self {
            Expression::Literal(value) => matches!(value, None | Some(Value::Boolean(_))),
            Expression::Property(_) | Expression::Negative(_) => false,
            _ => true,
        }
    }

    /// Estimates the worst-case cost of an evaluation, in two parts. The return value is the fixed part. The other part
    /// depends on the lengths of a message's property values: `scan_counts[property]` is increased by the number of
    /// times that the property's value may be read in full.
    pub(super) fn cost(&self, scan_counts: &mut [usize]) -> usize {
        let sum = |parts: &[Expression], scan_counts: &mut [usize]| {
            parts.iter().map(|part| part.cost(scan_counts)).sum::<usize>()
        };
        let operand_cost = match self {
            Expression::Literal(Some(Value::Text(text))) => text.len(),
            Expression::Literal(Some(Value::Number(number))) => number.cost(),
            Expression::Literal(_) => 0,
            Expression::Property(property) => {
                scan_counts[*property] += 1;
                0
            }
            Expression::Negative(operand) | Expression::Not(operand) | Expression::IsNull(operand) => {
                operand.cost(scan_counts)
            }
            Expression::And(conditions) | Expression::Or(conditions) => sum(conditions, scan_counts),
            Expression::Equal(operands) => match &**operands {
                // The comparison reads at most as many bytes as the literal has, however long the property is.
                [Expression::Property(_), literal @ Expression::Literal(Some(Value::Text(_)))] => {
                    literal.cost(scan_counts)
                }
                operands => sum(operands, scan_counts),
            },
            Expression::Comparison(_, operands) => sum(&**operands, scan_counts),
            Expression::Between { operands, .. } => {
                // The value is parsed once for each bound.
                if let Expression::Property(property) = operands[0] {
                    scan_counts[property] += 1;
                }
                sum(&**operands, scan_counts)
            }
            Expression::In { property, list, .. } => {
                scan_counts[*property] += usize::from(!list.numbers.is_empty());
                list.cost()
            }
            Expression::Substring { operand, pattern, .. } => operand.cost(scan_counts) + pattern.len(),
        };
        NODE_COST + operand_cost
    }

    /// Evaluates the expression to a value; `None` is NULL.
    fn value<'a>(&'a self, properties: &Properties<'a>) -> Result<Option<Value<&'a str>>, Incomparable> {
        match self {
            Expression::Literal(value) => Ok(value.as_ref().map(Value::borrowed)),
            Expression::Property(property) => Ok(properties[*property].map(Value::Text)),
            Expression::Negative(operand) => {
                // As in Java, the negative of anything but a number is NULL.
                let number = operand.value(properties)?.and_then(|value| value.to_number().ok());
                Ok(number.map(|number| Value::Number(number.negated())))
            }
            condition => Ok(condition.evaluate(properties)?.map(Value::Boolean)),
        }
    }

    /// Evaluates the expression as a condition on a message's properties; `None` is SQL's unknown.
    pub(super) fn evaluate<'a>(&'a self, properties: &Properties<'a>) -> ConditionResult {
        match self {
            Expression::Literal(_) | Expression::Property(_) | Expression::Negative(_) => {
                let value = self.value(properties)?;
                Ok(value.and_then(|value| if let Value::Boolean(value) = value { Some(value) } else { None }))
            }
            Expression::Not(condition) => Ok(condition.evaluate(properties)?.map(|is_true| !is_true)),
            Expression::And(conditions) => {
                short_circuit(false, conditions.iter().map(|item| item.evaluate(properties)))
            }
            Expression::Or(conditions) => short_circuit(true, conditions.iter().map(|item| item.evaluate(properties))),
            Expression::Equal(operands) => {
                let [left, right] = &**operands;
                equal(left.value(properties)?, right.value(properties)?)
            }
            Expression::IsNull(operand) => Ok(Some(operand.value(properties)?.is_none())),
            Expression::Comparison(op, operands) => {
                let [left, right] = &**operands;
                evaluate_comparison(*op, left.value(properties)?, right, properties)
            }
            Expression::Between { operands, negated } => between(operands, *negated, properties),
            Expression::In { property, list, negated } => {
                properties[*property].map(|text| Ok(list.contains(text)? != *negated)).transpose()
            }
            Expression::Substring { position, operand, pattern, negated } => {
                // If the property is absent, substring conditions are false, whereas most other conditions are unknown.
                // With an empty pattern, a substring condition is always false, even with NOT.
                let operand_value = if pattern.is_empty() { None } else { operand.value(properties)? };
                Ok(Some(
                    matches!(operand_value, Some(Value::Text(text)) if position.matches(text, pattern) != *negated),
                ))
            }
        }
    }
}

/// Evaluates AND or OR. `decisive` is the operand value that settles the result and ends the evaluation: false for AND,
/// true for OR. If no operand has that value, an error takes precedence over unknown. The order of the operands
/// therefore does not matter.
fn short_circuit(decisive: bool, results: impl Iterator<Item = ConditionResult>) -> ConditionResult {
    let mut result_so_far = Ok(Some(!decisive));
    for result in results {
        match result {
            Ok(Some(is_true)) if is_true == decisive => return result,
            Ok(Some(_)) => {}
            Ok(None) | Err(Incomparable) => result_so_far = result_so_far.and(result),
        }
    }
    result_so_far
}

/// Evaluates `=` as Java does: `NULL = NULL` is true, `value = NULL` is false, and `NULL = value` is unknown.
fn equal(left: Option<Value<&str>>, right: Option<Value<&str>>) -> ConditionResult {
    match (left, right) {
        (Some(left), Some(right)) => is_equal(left, right).map(Some),
        (Some(_), None) => Ok(Some(false)),
        (None, Some(_)) => Ok(None),
        (None, None) => Ok(Some(true)),
    }
}

fn evaluate_comparison<'a>(
    op: ComparisonOp,
    left: Option<Value<&str>>,
    right: &'a Expression,
    properties: &Properties<'a>,
) -> ConditionResult {
    let Some(left) = left else { return Ok(None) };
    let Some(right) = right.value(properties)? else { return Ok(None) };
    Ok(Some(op.is_satisfied_by(compare_numeric(left, right)?)))
}

fn between<'a>([value, low, high]: &'a [Expression; 3], negated: bool, properties: &Properties<'a>) -> ConditionResult {
    let value = value.value(properties)?;
    let ops = if negated {
        [ComparisonOp::Less, ComparisonOp::Greater]
    } else {
        [ComparisonOp::GreaterOrEqual, ComparisonOp::LessOrEqual]
    };
    let bounds = ops.into_iter().zip([low, high]);
    // BETWEEN is the AND of its two comparisons, and NOT BETWEEN is the OR, so `negated` is the decisive value.
    short_circuit(negated, bounds.map(|(op, bound)| evaluate_comparison(op, value, bound, properties)))
}
