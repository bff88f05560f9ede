//! Recursive-descent parser (Java: `SelectorParser.jj`). The grammar, from lowest to highest precedence:
//!
//! ```text
//! or           and (OR and)*
//! and          equality (AND equality)*
//! equality     comparison (= comparison | <> comparison | IS [NOT] NULL)*
//! comparison   operand ((< | > | <= | >=) operand | [NOT] predicate)*
//! predicate    BETWEEN operand AND operand | IN '(' item (, item)* ')'
//!              | (CONTAINS | STARTSWITH | ENDSWITH) string
//! item         string | [+ | -] number
//! operand      + operand | - operand | NOT operand | literal | property | '(' or ')'
//! ```

use hashbrown::HashMap;

use super::expression::{ComparisonOp, Expression, List, MatchPosition, PropertyIndex};
use super::lexer::{Lexer, Token};
use super::number::Number;
use super::value::{Value, compare_numeric};
use super::{Filter, LENGTH_MAX, NESTING_MAX, SyntaxError};

type ParseResult = Result<Expression, SyntaxError>;

pub(super) fn parse(text: &str) -> Result<Filter, SyntaxError> {
    let lexer = Lexer::new(text);
    if text.len() > LENGTH_MAX {
        return Err(lexer.error(0, "an expression of more than 64 KiB"));
    }
    let mut parser = Parser { lexer, position: 0, token: Token::End, nesting: 0, property_indexes: HashMap::new() };
    parser.advance()?;
    let start = parser.position;
    let expression = parser.or_expression()?;
    parser.expect(Token::End, "an operator or the end of the expression is expected")?;
    let condition = parser.require_condition(start, expression)?;
    // `cost` counts how often an evaluation scans the value of each property, and returns the remaining, fixed cost.
    let mut scans = vec![0; parser.property_indexes.len()];
    let fixed_cost = condition.cost(&mut scans);
    Ok(Filter { condition, property_indexes: parser.property_indexes, scans_per_property: scans, fixed_cost })
}

struct Parser<'t> {
    lexer: Lexer<'t>,
    /// The lookahead token.
    token: Token<'t>,
    /// The byte position at which `token` starts.
    position: usize,
    /// The current nesting depth.
    nesting: usize,
    /// The index assigned to each distinct property name.
    property_indexes: HashMap<String, PropertyIndex>,
}

impl<'t> Parser<'t> {
    /// Consumes and returns the lookahead token.
    fn advance(&mut self) -> Result<Token<'t>, SyntaxError> {
        let (position, token) = self.lexer.next_token()?;
        self.position = position;
        Ok(std::mem::replace(&mut self.token, token))
    }

    /// Consumes the lookahead token if it equals `token`, and returns whether it did.
    fn accept(&mut self, token: Token<'_>) -> Result<bool, SyntaxError> {
        let is_next = self.token == token;
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn expect(&mut self, token: Token<'_>, reason: &'static str) -> Result<(), SyntaxError> {
        if self.accept(token)? { Ok(()) } else { Err(self.error(reason)) }
    }

    fn error(&self, reason: &'static str) -> SyntaxError {
        self.lexer.error(self.position, reason)
    }

    /// Counts one level of nesting. The depth is limited because parsing and evaluation are recursive.
    fn enter_nesting(&mut self) -> Result<(), SyntaxError> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX { Err(self.error("more than 100 levels")) } else { Ok(()) }
    }

    /// Adds a nesting level for each operator of a chain except the first, because `a = b = c` parses as `(a = b) = c`.
    /// These levels stay counted after the chain ends, whereas a closing parenthesis removes its level.
    fn count_chained_operator(&mut self, operators_so_far: usize) -> Result<(), SyntaxError> {
        if operators_so_far < 2 { Ok(()) } else { self.enter_nesting() }
    }

    /// Returns the expression that starts at `position`, or fails if it is not a condition.
    fn require_condition(&self, position: usize, expression: Expression) -> ParseResult {
        match expression {
            Expression::Property(_) => {
                let reason =
                    "a property where a condition is expected: write a = TRUE, or NOT (a = 1) with parentheses";
                Err(self.lexer.error(position, reason))
            }
            condition if condition.is_condition() => Ok(condition),
            _ => Err(self.lexer.error(position, "a value where a condition is expected")),
        }
    }

    fn or_expression(&mut self) -> ParseResult {
        self.operator_chain(Token::Or, Parser::and_expression, Expression::Or)
    }

    fn and_expression(&mut self) -> ParseResult {
        self.operator_chain(Token::And, Parser::equality, Expression::And)
    }

    /// Parses one or more operands separated by `operator` (AND or OR). `combine` joins them if there are several.
    fn operator_chain(
        &mut self,
        operator: Token<'_>,
        parse_operand: fn(&mut Self) -> ParseResult,
        combine: fn(Vec<Expression>) -> Expression,
    ) -> ParseResult {
        let (mut position, nesting_before) = (self.position, self.nesting);
        let first = parse_operand(self)?;
        if self.token != operator {
            return Ok(first);
        }
        let mut conditions = vec![self.require_condition(position, first)?];
        while self.accept(operator)? {
            position = self.position;
            // The operands are siblings, so only the deepest one adds to the depth of the expression.
            let deepest = std::mem::replace(&mut self.nesting, nesting_before);
            let next = parse_operand(self)?;
            self.nesting = self.nesting.max(deepest);
            conditions.push(self.require_condition(position, next)?);
        }
        Ok(combine(conditions))
    }

    fn equality(&mut self) -> ParseResult {
        let mut left = self.comparison()?;
        for operators_so_far in 0.. {
            self.count_chained_operator(operators_so_far)?;
            let position = self.position;
            left = match self.token {
                Token::Equal | Token::NotEqual => {
                    let is_equal = self.advance()? == Token::Equal;
                    let right = self.comparison()?;
                    let equal = self.build_equal(position, left, right)?;
                    if is_equal { equal } else { Expression::Not(Box::new(equal)) }
                }
                Token::Is => {
                    self.advance()?;
                    let negated = self.accept(Token::Not)?;
                    self.expect(Token::Null, "NULL or NOT NULL is expected after IS")?;
                    let is_null = Expression::IsNull(Box::new(left));
                    if negated { Expression::Not(Box::new(is_null)) } else { is_null }
                }
                _ => break,
            };
        }
        Ok(left)
    }

    fn build_equal(&self, position: usize, left: Expression, right: Expression) -> ParseResult {
        match (&left, &right) {
            (Expression::Literal(None), _) | (_, Expression::Literal(None)) => {
                Err(self.lexer.error(position, "nothing is equal to NULL: write IS NULL or IS NOT NULL"))
            }
            (Expression::Literal(Some(Value::Boolean(_))), Expression::Literal(Some(other)))
                if !matches!(other, Value::Boolean(_)) =>
            {
                Err(self.lexer.error(position, "TRUE and FALSE cannot be compared with this"))
            }
            _ => Ok(Expression::Equal(Box::new([left, right]))),
        }
    }

    fn comparison(&mut self) -> ParseResult {
        let mut left = self.operand()?;
        for operators_so_far in 0.. {
            self.count_chained_operator(operators_so_far)?;
            let position = self.position;
            let op = match self.token {
                Token::Less => ComparisonOp::Less,
                Token::LessOrEqual => ComparisonOp::LessOrEqual,
                Token::Greater => ComparisonOp::Greater,
                Token::GreaterOrEqual => ComparisonOp::GreaterOrEqual,
                Token::Not | Token::Between | Token::In | Token::Contains | Token::StartsWith | Token::EndsWith => {
                    left = self.keyword_predicate(left)?;
                    continue;
                }
                _ => break,
            };
            self.advance()?;
            let right = self.operand()?;
            self.check_numeric_operands(position, &[&left, &right])?;
            left = Expression::Comparison(op, Box::new([left, right]));
        }
        Ok(left)
    }

    /// Checks that the operands of an ordering comparison are numbers or properties.
    fn check_numeric_operands(&self, position: usize, operands: &[&Expression]) -> Result<(), SyntaxError> {
        let is_numeric = |operand: &&Expression| match operand {
            Expression::Literal(value) => matches!(value, Some(Value::Number(_))),
            other => !other.is_condition(),
        };
        let reason = "only numbers and properties can be compared with < or >";
        if operands.iter().all(is_numeric) { Ok(()) } else { Err(self.lexer.error(position, reason)) }
    }

    /// Parses `[NOT] BETWEEN`, `IN`, `CONTAINS`, `STARTSWITH` or `ENDSWITH` after its left operand.
    fn keyword_predicate(&mut self, left: Expression) -> ParseResult {
        let negated = self.accept(Token::Not)?;
        let position = self.position;
        let match_position = match self.advance()? {
            Token::Between => return self.between(position, left, negated),
            Token::In => return self.in_list(position, left, negated),
            Token::Contains => MatchPosition::Anywhere,
            Token::StartsWith => MatchPosition::Start,
            Token::EndsWith => MatchPosition::End,
            _ => {
                let reason = "BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH is expected after NOT";
                return Err(self.lexer.error(position, reason));
            }
        };
        Ok(Expression::Substring {
            position: match_position,
            operand: Box::new(left),
            pattern: self.string_literal()?,
            negated,
        })
    }

    fn between(&mut self, position: usize, value: Expression, negated: bool) -> ParseResult {
        let low = self.operand()?;
        self.expect(Token::And, "AND is expected between the bounds of BETWEEN")?;
        let high = self.operand()?;
        self.check_numeric_operands(position, &[&value, &low, &high])?;
        if let (false, Expression::Literal(Some(low)), Expression::Literal(Some(high))) = (negated, &low, &high)
            && compare_numeric(high.borrowed(), low.borrowed()).is_ok_and(std::cmp::Ordering::is_lt)
        {
            return Err(self.lexer.error(position, "the first bound of BETWEEN is greater than the second"));
        }
        Ok(Expression::Between { operands: Box::new([value, low, high]), negated })
    }

    fn in_list(&mut self, position: usize, left: Expression, negated: bool) -> ParseResult {
        self.expect(Token::LeftParen, "( is expected after IN")?;
        let (mut texts, mut numbers) = (Vec::new(), Vec::new());
        loop {
            match self.token {
                Token::Text(_) => texts.push(self.string_literal()?),
                _ => numbers.push(self.listed_number()?),
            }
            if !self.accept(Token::Comma)? {
                break;
            }
        }
        self.expect(Token::RightParen, "a comma or ) is expected")?;
        match left {
            Expression::Property(property) => Ok(Expression::In { property, list: List::new(texts, numbers), negated }),
            _ => Err(self.lexer.error(position, "a property is expected before IN")),
        }
    }

    fn listed_number(&mut self) -> Result<Number<String>, SyntaxError> {
        let is_negative = !self.accept(Token::Plus)? && self.accept(Token::Minus)?;
        let Token::Number(text) = self.token else {
            return Err(self.error("a string in single quotes or a number is expected"));
        };
        let number = self.number(self.position, text)?;
        self.advance()?;
        Ok(if is_negative { number.negated() } else { number }.into_owned())
    }

    fn number<'n>(&self, position: usize, text: &'n str) -> Result<Number<&'n str>, SyntaxError> {
        Number::parse(text).ok_or_else(|| self.lexer.error(position, "a number whose exponent is too large"))
    }

    fn string_literal(&mut self) -> Result<String, SyntaxError> {
        let Token::Text(text) = self.token else { return Err(self.error("a string in single quotes is expected")) };
        self.advance()?;
        Ok(text.replace("''", "'"))
    }

    fn operand(&mut self) -> ParseResult {
        let position = self.position;
        self.enter_nesting()?;
        let operand = match self.advance()? {
            Token::Plus => self.operand()?,
            Token::Minus => Expression::Negative(Box::new(self.operand()?)),
            Token::Not => {
                let operand_position = self.position;
                let operand = self.operand()?;
                Expression::Not(Box::new(self.require_condition(operand_position, operand)?))
            }
            Token::LeftParen => {
                let inner = self.or_expression()?;
                self.expect(Token::RightParen, ") is expected")?;
                inner
            }
            Token::Identifier(name) => {
                let next_index = self.property_indexes.len();
                Expression::Property(*self.property_indexes.entry_ref(name).or_insert(next_index))
            }
            literal => Expression::Literal(self.literal(position, literal)?),
        };
        self.nesting -= 1;
        Ok(operand)
    }

    /// Converts a token to the value of a literal. `None` is NULL.
    fn literal(&self, position: usize, token: Token<'_>) -> Result<Option<Value<String>>, SyntaxError> {
        Ok(Some(match token {
            Token::Null => return Ok(None),
            Token::True => Value::Boolean(true),
            Token::False => Value::Boolean(false),
            Token::Text(text) => Value::Text(text.replace("''", "'")),
            Token::Number(text) => Value::Number(self.number(position, text)?.into_owned()),
            _ => return Err(self.lexer.error(position, "a property, a literal or ( is expected")),
        }))
    }
}
