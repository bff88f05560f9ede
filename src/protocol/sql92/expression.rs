//! What an expression says of a message, with SQL's third answer: unknown.

use std::cmp::Ordering;

use super::value::{Incomparable, Value, compare, compare_amounts};

/// The cost of one node of an expression, beside the bytes that it scans.
const NODE_COST: usize = 10;

/// A property, as an index into the distinct names that the expression uses.
pub(super) type PropertyIndex = usize;

/// An expression or a part of one. From `Condition` on they are true, false or unknown.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Expression {
    /// A text, a number, TRUE or FALSE; none is NULL.
    Literal(Option<Value<String>>),
    /// The value of a property, which is a text.
    Property(PropertyIndex),
    /// `-x`.
    Negative(Box<Expression>),
    /// A property where a condition is expected. As no text is TRUE, it is false or, without the property, unknown.
    Condition(PropertyIndex),
    Not(Box<Expression>),
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Equal(Box<[Expression; 2]>),
    IsNull(Box<Expression>),
    Ordered(Order, Box<[Expression; 2]>),
    /// `x BETWEEN low AND high`, or NOT.
    Between {
        operands: Box<[Expression; 3]>,
        not: bool,
    },
    /// `property IN (texts)`, or NOT. The texts are sorted.
    In {
        property: PropertyIndex,
        texts: Vec<String>,
        not: bool,
    },
    /// `x CONTAINS 'part'` and its like, or NOT.
    Part {
        place: Place,
        of: Box<Expression>,
        part: String,
        not: bool,
    },
}

/// `<` and its like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Order {
    fn allows(self, found: Ordering) -> bool {
        match self {
            Order::Less => found.is_lt(),
            Order::LessOrEqual => found.is_le(),
            Order::Greater => found.is_gt(),
            Order::GreaterOrEqual => found.is_ge(),
        }
    }
}

/// Where a part of a text is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Start,
    Anywhere,
    End,
}

impl Place {
    fn has(self, text: &str, part: &str) -> bool {
        match self {
            Place::Start => text.starts_with(part),
            Place::Anywhere => text.contains(part),
            Place::End => text.ends_with(part),
        }
    }
}

/// The values that a message has for the expression's properties, by [`PropertyIndex`].
pub(super) type Properties<'a> = [Option<&'a str>];

type Answer = Result<Option<bool>, Incomparable>;

impl Expression {
    /// Whether it may stand beside AND, OR and NOT, and not beside `<`.
    pub(super) fn is_condition(&self) -> bool {
        match self {
            Expression::Literal(value) => matches!(value, None | Some(Value::Boolean(_))),
            Expression::Property(_) | Expression::Negative(_) => false,
            _ => true,
        }
    }

    /// An upper bound on the cost of an evaluation, without the bytes of property values. Adds to `scans` how often
    /// each property's value may be scanned in full.
    pub(super) fn cost(&self, scans: &mut [usize]) -> usize {
        let sum = |parts: &[Expression], scans: &mut [usize]| parts.iter().map(|part| part.cost(scans)).sum::<usize>();
        let operands = match self {
            Expression::Literal(Some(Value::Text(text))) => text.len(),
            Expression::Literal(_) | Expression::Condition(_) => 0,
            Expression::Property(property) => {
                scans[*property] += 1;
                0
            }
            Expression::Negative(of) | Expression::Not(of) | Expression::IsNull(of) => of.cost(scans),
            Expression::And(conditions) | Expression::Or(conditions) => sum(conditions, scans),
            Expression::Equal(operands) => match &**operands {
                // The comparison ends with the literal, however long the property is.
                [Expression::Property(_), literal @ Expression::Literal(Some(Value::Text(_)))] => literal.cost(scans),
                operands => sum(operands, scans),
            },
            Expression::Ordered(_, operands) => sum(&**operands, scans),
            Expression::Between { operands, .. } => {
                // The value is parsed once for each bound.
                if let Expression::Property(property) = operands[0] {
                    scans[property] += 1;
                }
                sum(&**operands, scans)
            }
            Expression::In { texts, .. } => {
                let comparisons = texts.len().checked_ilog2().unwrap_or(0) as usize + 1;
                comparisons * (NODE_COST + texts.iter().map(String::len).max().unwrap_or(0))
            }
            Expression::Part { of, part, .. } => of.cost(scans) + part.len(),
        };
        NODE_COST + operands
    }

    /// Its value for a message; NULL is none.
    fn value<'a>(&'a self, properties: &Properties<'a>) -> Result<Option<Value<&'a str>>, Incomparable> {
        match self {
            Expression::Literal(value) => Ok(value.as_ref().map(Value::borrowed)),
            Expression::Property(property) => Ok(properties[*property].map(Value::Text)),
            Expression::Negative(of) => Ok(of.value(properties)?.and_then(Value::negated)),
            condition => Ok(condition.holds(properties)?.map(Value::Boolean)),
        }
    }

    /// Whether a message meets it; `None` is SQL's unknown.
    pub(super) fn holds<'a>(&'a self, properties: &Properties<'a>) -> Answer {
        match self {
            Expression::Literal(_) | Expression::Property(_) | Expression::Negative(_) => {
                let value = self.value(properties)?;
                Ok(value.and_then(|value| if let Value::Boolean(value) = value { Some(value) } else { None }))
            }
            Expression::Condition(property) => Ok(properties[*property].map(|_| false)),
            Expression::Not(condition) => Ok(condition.holds(properties)?.map(|holds| !holds)),
            Expression::And(conditions) => joined(false, conditions.iter().map(|one| one.holds(properties))),
            Expression::Or(conditions) => joined(true, conditions.iter().map(|one| one.holds(properties))),
            Expression::Equal(operands) => {
                let [left, right] = &**operands;
                equal(left.value(properties)?, right.value(properties)?)
            }
            Expression::IsNull(of) => Ok(Some(of.value(properties)?.is_none())),
            Expression::Ordered(order, operands) => {
                let [left, right] = &**operands;
                ordered(*order, left.value(properties)?, right, properties)
            }
            Expression::Between { operands, not } => between(operands, *not, properties),
            Expression::In { property, texts, not } => {
                let is_one = |text: &str| texts.binary_search_by(|one| one.as_str().cmp(text)).is_ok();
                Ok(properties[*property].map(|text| is_one(text) != *not))
            }
            Expression::Part { place, of, part, not } => {
                // Unlike other conditions these are false, not unknown, without the property.
                let found = if part.is_empty() { None } else { of.value(properties)? };
                Ok(Some(matches!(found, Some(Value::Text(text)) if place.has(text, part) != *not)))
            }
        }
    }
}

/// AND or OR: the first answer that decides, which for AND is false and for OR true; else unknown if one of them is.
fn joined(decisive: bool, answers: impl Iterator<Item = Answer>) -> Answer {
    let mut known = Some(!decisive);
    for answer in answers {
        match answer? {
            Some(holds) if holds == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => known = None,
        }
    }
    Ok(known)
}

/// `=`. Two that are not there are equal, and what is there differs from what is not; the other way round it is unknown.
fn equal(left: Option<Value<&str>>, right: Option<Value<&str>>) -> Answer {
    match (left, right) {
        (Some(left), Some(right)) => Ok(Some(compare(left, right)?.is_eq())),
        (Some(_), None) => Ok(Some(false)),
        (None, Some(_)) => Ok(None),
        (None, None) => Ok(Some(true)),
    }
}

fn ordered<'a>(order: Order, left: Option<Value<&str>>, right: &'a Expression, properties: &Properties<'a>) -> Answer {
    let Some(left) = left else { return Ok(None) };
    let Some(right) = right.value(properties)? else { return Ok(None) };
    Ok(Some(order.allows(compare_amounts(left, right)?)))
}

fn between<'a>([value, low, high]: &'a [Expression; 3], not: bool, properties: &Properties<'a>) -> Answer {
    let value = value.value(properties)?;
    let orders = if not { [Order::Less, Order::Greater] } else { [Order::GreaterOrEqual, Order::LessOrEqual] };
    let bounds = orders.into_iter().zip([low, high]);
    joined(not, bounds.map(|(order, bound)| ordered(order, value, bound, properties)))
}
