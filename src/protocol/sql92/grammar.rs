//! The grammar (Java: `SelectorParser.jj`), from what binds least to what binds most.
//!
//! ```text
//! any          all (OR all)*
//! all          equality (AND equality)*
//! equality     comparison (= comparison | <> comparison | IS [NOT] NULL)*
//! comparison   operand (< > <= >= operand | [NOT] (BETWEEN operand AND operand | IN (texts) | CONTAINS | STARTSWITH | ENDSWITH text))*
//! operand      + operand | - operand | NOT operand | literal | property | ( any )
//! ```

use hashbrown::HashMap;

use super::expression::{Expression, Order, Place, PropertyIndex};
use super::value::{self, Value};
use super::words::{Word, Words};
use super::{Filter, LENGTH_MAX, NESTING_MAX, SyntaxError};

type Parsed = Result<Expression, SyntaxError>;

/// Parses the condition that a text begins with.
pub(super) fn parse(text: &str) -> Result<Filter, SyntaxError> {
    let words = Words::new(text);
    if text.len() > LENGTH_MAX {
        return Err(words.error(0, "an expression of more than 64 KiB"));
    }
    let mut parser = Parser { words, place: 0, word: Word::End, nesting: 0, names: HashMap::new() };
    parser.next()?;
    let start = parser.place;
    let expression = parser.any()?;
    let condition = parser.condition(start, expression)?;
    let ignored_from = (parser.word != Word::End).then(|| text[..parser.place].chars().count());
    let mut scans = vec![0; parser.names.len()];
    let fixed_cost = condition.cost(&mut scans);
    Ok(Filter { condition, names: parser.names, scans, fixed_cost, ignored_from })
}

struct Parser<'t> {
    words: Words<'t>,
    /// The word that comes next, and where it stands.
    word: Word<'t>,
    place: usize,
    nesting: usize,
    names: HashMap<String, PropertyIndex>,
}

impl<'t> Parser<'t> {
    /// Takes the next word.
    fn next(&mut self) -> Result<Word<'t>, SyntaxError> {
        let (place, word) = self.words.next()?;
        self.place = place;
        Ok(std::mem::replace(&mut self.word, word))
    }

    /// Takes the next word if it is this one.
    fn takes(&mut self, word: Word<'_>) -> Result<bool, SyntaxError> {
        let is_next = self.word == word;
        if is_next {
            self.next()?;
        }
        Ok(is_next)
    }

    fn expect(&mut self, word: Word<'_>, reason: &'static str) -> Result<(), SyntaxError> {
        if self.takes(word)? { Ok(()) } else { Err(self.error(reason)) }
    }

    fn error(&self, reason: &'static str) -> SyntaxError {
        self.words.error(self.place, reason)
    }

    /// Expressions are read and evaluated by functions that call themselves.
    fn deeper(&mut self) -> Result<(), SyntaxError> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX { Err(self.error("more than 100 levels")) } else { Ok(()) }
    }

    /// Of several operators side by side each has the one before it as its operand: `a = b = c`.
    fn link(&mut self, number: usize) -> Result<(), SyntaxError> {
        if number < 2 { Ok(()) } else { self.deeper() }
    }

    /// What stands at `place`, as something that may be true.
    fn condition(&self, place: usize, expression: Expression) -> Parsed {
        match expression {
            Expression::Property(property) => Ok(Expression::Condition(property)),
            condition if condition.is_condition() => Ok(condition),
            _ => Err(self.words.error(place, "a value where a condition is expected")),
        }
    }

    fn any(&mut self) -> Parsed {
        self.joined(Word::Or, Parser::all, Expression::Or)
    }

    fn all(&mut self) -> Parsed {
        self.joined(Word::And, Parser::equality, Expression::And)
    }

    fn joined(
        &mut self,
        by: Word<'_>,
        part: fn(&mut Self) -> Parsed,
        join: fn(Vec<Expression>) -> Expression,
    ) -> Parsed {
        let mut place = self.place;
        let first = part(self)?;
        if self.word != by {
            return Ok(first);
        }
        let mut conditions = vec![self.condition(place, first)?];
        while self.takes(by)? {
            place = self.place;
            let next = part(self)?;
            conditions.push(self.condition(place, next)?);
        }
        Ok(join(conditions))
    }

    fn equality(&mut self) -> Parsed {
        let mut left = self.comparison()?;
        for number in 0.. {
            self.link(number)?;
            let place = self.place;
            left = match self.word {
                Word::Equal | Word::Unequal => {
                    let is_equal = self.next()? == Word::Equal;
                    let right = self.comparison()?;
                    let equal = self.equal(place, left, right)?;
                    if is_equal { equal } else { Expression::Not(Box::new(equal)) }
                }
                Word::Is => {
                    self.next()?;
                    let not = self.takes(Word::Not)?;
                    self.expect(Word::Null, "NULL or NOT NULL is expected after IS")?;
                    let is_null = Expression::IsNull(Box::new(left));
                    if not { Expression::Not(Box::new(is_null)) } else { is_null }
                }
                _ => break,
            };
        }
        Ok(left)
    }

    fn equal(&self, place: usize, left: Expression, right: Expression) -> Parsed {
        match (&left, &right) {
            (Expression::Literal(None), _) | (_, Expression::Literal(None)) => {
                Err(self.words.error(place, "nothing is equal to NULL: write IS NULL or IS NOT NULL"))
            }
            (Expression::Literal(Some(Value::Boolean(_))), Expression::Literal(Some(other)))
                if !matches!(other, Value::Boolean(_)) =>
            {
                Err(self.words.error(place, "TRUE and FALSE cannot be compared with this"))
            }
            _ => Ok(Expression::Equal(Box::new([left, right]))),
        }
    }

    fn comparison(&mut self) -> Parsed {
        let mut left = self.operand()?;
        for number in 0.. {
            self.link(number)?;
            let place = self.place;
            let order = match self.word {
                Word::Less => Order::Less,
                Word::LessOrEqual => Order::LessOrEqual,
                Word::Greater => Order::Greater,
                Word::GreaterOrEqual => Order::GreaterOrEqual,
                Word::Not | Word::Between | Word::In | Word::Contains | Word::StartsWith | Word::EndsWith => {
                    left = self.test(left)?;
                    continue;
                }
                _ => break,
            };
            self.next()?;
            let right = self.operand()?;
            self.check_amounts(place, &[&left, &right])?;
            left = Expression::Ordered(order, Box::new([left, right]));
        }
        Ok(left)
    }

    /// Only numbers and properties are less or greater than others.
    fn check_amounts(&self, place: usize, operands: &[&Expression]) -> Result<(), SyntaxError> {
        let is_amount = |operand: &&Expression| match operand {
            Expression::Literal(value) => value.as_ref().is_some_and(Value::is_number),
            other => !other.is_condition(),
        };
        let reason = "only numbers and properties are less or greater than others";
        if operands.iter().all(is_amount) { Ok(()) } else { Err(self.words.error(place, reason)) }
    }

    fn test(&mut self, left: Expression) -> Parsed {
        let not = self.takes(Word::Not)?;
        let place = self.place;
        let part = match self.next()? {
            Word::Between => return self.between(place, left, not),
            Word::In => return self.one_of(place, left, not),
            Word::Contains => Place::Anywhere,
            Word::StartsWith => Place::Start,
            Word::EndsWith => Place::End,
            _ => {
                let reason = "BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH is expected after NOT";
                return Err(self.words.error(place, reason));
            }
        };
        Ok(Expression::Part { place: part, of: Box::new(left), part: self.text()?, not })
    }

    fn between(&mut self, place: usize, value: Expression, not: bool) -> Parsed {
        let low = self.operand()?;
        self.expect(Word::And, "AND is expected between the bounds of BETWEEN")?;
        let high = self.operand()?;
        self.check_amounts(place, &[&value, &low, &high])?;
        if let (false, Expression::Literal(Some(low)), Expression::Literal(Some(high))) = (not, &low, &high)
            && value::compare(high.borrowed(), low.borrowed()).is_ok_and(std::cmp::Ordering::is_lt)
        {
            return Err(self.words.error(place, "the first bound of BETWEEN is greater than the second"));
        }
        Ok(Expression::Between { operands: Box::new([value, low, high]), not })
    }

    fn one_of(&mut self, place: usize, left: Expression, not: bool) -> Parsed {
        self.expect(Word::Open, "( is expected after IN")?;
        let mut texts = vec![self.text()?];
        while self.takes(Word::Comma)? {
            texts.push(self.text()?);
        }
        self.expect(Word::Close, "a comma or ) is expected")?;
        texts.sort();
        texts.dedup();
        match left {
            Expression::Property(property) => Ok(Expression::In { property, texts, not }),
            _ => Err(self.words.error(place, "a property is expected before IN")),
        }
    }

    fn text(&mut self) -> Result<String, SyntaxError> {
        let Word::Text(text) = self.word else { return Err(self.error("a text in single quotes is expected")) };
        self.next()?;
        Ok(text.replace("''", "'"))
    }

    fn operand(&mut self) -> Parsed {
        let place = self.place;
        self.deeper()?;
        let operand = match self.next()? {
            Word::Plus => self.operand()?,
            Word::Minus => Expression::Negative(Box::new(self.operand()?)),
            Word::Not => {
                let inner = self.place;
                let operand = self.operand()?;
                Expression::Not(Box::new(self.condition(inner, operand)?))
            }
            Word::Open => {
                let inner = self.any()?;
                self.expect(Word::Close, ") is expected")?;
                inner
            }
            Word::Name(name) => {
                let next = self.names.len();
                Expression::Property(*self.names.entry_ref(name).or_insert(next))
            }
            literal => Expression::Literal(self.literal(place, literal)?),
        };
        self.nesting -= 1;
        Ok(operand)
    }

    fn literal(&self, place: usize, word: Word<'_>) -> Result<Option<Value<String>>, SyntaxError> {
        let error = |reason| Err(self.words.error(place, reason));
        Ok(Some(match word {
            Word::Null => return Ok(None),
            Word::True => Value::Boolean(true),
            Word::False => Value::Boolean(false),
            Word::Text(text) => Value::Text(text.replace("''", "'")),
            Word::Whole(digits) => match (digits.parse(), digits.parse()) {
                (Ok(number), _) => Value::Int(number),
                (_, Ok(number)) => Value::Long(number),
                _ => return error("a number greater than 9223372036854775807"),
            },
            Word::Fraction(digits) => match value::double(digits) {
                Ok(number) if number > 0.0 && number.is_finite() => Value::Double(number),
                Ok(number) if number.is_finite() => return error("a fraction that is 0 or too close to it: write 0"),
                _ => return error("a number that is too large"),
            },
            _ => return error("a property, a literal or ( is expected"),
        }))
    }
}
