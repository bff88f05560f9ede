//! Lexer for SQL92 expressions (Java: the tokens of `SelectorParser.jj`).

use super::SyntaxError;

/// The number of characters of the expression that are quoted in an error.
const ERROR_CONTEXT_CHARS: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'t> {
    Not,
    And,
    Or,
    Between,
    In,
    True,
    False,
    Null,
    Is,
    Contains,
    StartsWith,
    EndsWith,
    Equal,
    NotEqual,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
    LeftParen,
    Comma,
    RightParen,
    Plus,
    Minus,
    /// A number, without the `L` that may follow a whole one.
    Number(&'t str),
    /// The contents of a string literal, in which a quote is still escaped as two quotes.
    Text(&'t str),
    /// The name of a message property.
    Identifier(&'t str),
    /// The end of the input.
    End,
}

/// Reserved words, matched case-insensitively.
const KEYWORDS: [(&str, Token<'_>); 12] = [
    ("NOT", Token::Not),
    ("AND", Token::And),
    ("OR", Token::Or),
    ("BETWEEN", Token::Between),
    ("IN", Token::In),
    ("TRUE", Token::True),
    ("FALSE", Token::False),
    ("NULL", Token::Null),
    ("IS", Token::Is),
    ("CONTAINS", Token::Contains),
    ("STARTSWITH", Token::StartsWith),
    ("ENDSWITH", Token::EndsWith),
];

/// Operators, longest first so that `<=` is not read as `<`.
const OPERATORS: [(&str, Token<'_>); 11] = [
    ("<>", Token::NotEqual),
    (">=", Token::GreaterOrEqual),
    ("<=", Token::LessOrEqual),
    ("=", Token::Equal),
    (">", Token::Greater),
    ("<", Token::Less),
    ("(", Token::LeftParen),
    (",", Token::Comma),
    (")", Token::RightParen),
    ("+", Token::Plus),
    ("-", Token::Minus),
];

/// Splits an expression into tokens.
pub(super) struct Lexer<'t> {
    text: &'t str,
    position: usize,
    /// The position of the last line break, or 0. As in Java, a `--` comment must end with a line break, so a `--`
    /// after this position does not start one.
    last_line_break: usize,
}

impl<'t> Lexer<'t> {
    pub(super) fn new(text: &'t str) -> Lexer<'t> {
        Lexer { text, position: 0, last_line_break: text.rfind(['\n', '\r']).unwrap_or(0) }
    }

    /// Returns the start position of the next token, and the token.
    pub(super) fn next_token(&mut self) -> Result<(usize, Token<'t>), SyntaxError> {
        self.skip_whitespace_and_comments();
        let start = self.position;
        let rest = &self.text[start..];
        let (token, length) = match rest.bytes().next() {
            None => (Token::End, 0),
            Some(b'\'') => lex_string(rest).ok_or_else(|| self.error(start, "an unterminated string"))?,
            Some(b'0'..=b'9' | b'.') => lex_number(rest).ok_or_else(|| self.error(start, "an invalid number"))?,
            Some(first) if is_identifier_byte(first) => lex_word(rest),
            Some(_) => {
                let operator = OPERATORS.iter().find(|(operator, _)| rest.starts_with(operator));
                let (operator, token) = operator.ok_or_else(|| self.error(start, "an unexpected character"))?;
                (*token, operator.len())
            }
        };
        self.position += length;
        Ok((start, token))
    }

    /// Creates a syntax error at the byte `position` of the expression.
    pub(super) fn error(&self, position: usize, reason: &'static str) -> SyntaxError {
        SyntaxError {
            // `place` is the position in characters rather than bytes.
            place: self.text[..position].chars().count(),
            found: self.text[position..].chars().take(ERROR_CONTEXT_CHARS).collect(),
            reason,
        }
    }

    fn skip_whitespace_and_comments(&mut self) {
        loop {
            let rest = &self.text[self.position..];
            let content = rest.trim_start_matches([' ', '\t', '\n', '\r', '\u{c}']);
            self.position += rest.len() - content.len();
            let comment_len = self.comment_len();
            self.position += comment_len;
            if comment_len == 0 {
                return;
            }
        }
    }

    /// Returns the length of the comment at the current position, or 0. `--` starts a comment only if there is a line
    /// break somewhere after it.
    fn comment_len(&self) -> usize {
        let rest = &self.text[self.position..];
        let end = match rest.as_bytes() {
            [b'-', b'-', ..] if self.position < self.last_line_break => rest.find(['\n', '\r']).map(|end| end + 1),
            // The length includes the two bytes of each delimiter.
            [b'/', b'*', ..] => rest[2..].find("*/").map(|end| end + 4),
            _ => None,
        };
        end.unwrap_or(0)
    }
}

/// Lexes the longest string literal at the start of `rest`, and returns it with its length. Two quotes in a row
/// normally stand for one quote. But if no closing quote follows, the literal ends at the first quote of the last such
/// pair, as in Java.
fn lex_string(rest: &str) -> Option<(Token<'_>, usize)> {
    let (mut end, mut from) = (None, 1);
    while let Some(quote) = rest[from..].find('\'') {
        let position = from + quote;
        end = Some(position);
        if !rest[position + 1..].starts_with('\'') {
            break;
        }
        from = position + 2;
    }
    end.map(|end| (Token::Text(&rest[1..end]), end + 1))
}

/// Lexes the longest number at the start of `rest`, and returns it with its length. An integer other than 0 cannot
/// start with 0, so `012` is lexed as `0` followed by `12`.
fn lex_number(rest: &str) -> Option<(Token<'_>, usize)> {
    let count_digits_at = |from: usize| rest[from..].bytes().take_while(u8::is_ascii_digit).count();
    let integer_digits = count_digits_at(0);
    let fraction_len =
        if rest[integer_digits..].starts_with('.') { 1 + count_digits_at(integer_digits + 1) } else { 0 };
    if integer_digits == 0 && fraction_len < 2 {
        return None;
    }
    let mantissa_len = integer_digits + fraction_len;
    let exponent_len = match rest.as_bytes()[mantissa_len..] {
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => 2 + count_digits_at(mantissa_len + 2),
        [b'e' | b'E', b'0'..=b'9', ..] => 1 + count_digits_at(mantissa_len + 1),
        _ => 0,
    };
    if fraction_len + exponent_len > 0 {
        let length = mantissa_len + exponent_len;
        return Some((Token::Number(&rest[..length]), length));
    }
    let integer_digits = if rest.starts_with('0') { 1 } else { integer_digits };
    let is_long = !rest.starts_with('0') && rest[integer_digits..].starts_with(['l', 'L']);
    Some((Token::Number(&rest[..integer_digits]), integer_digits + usize::from(is_long)))
}

fn is_identifier_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$')
}

/// Lexes the keyword or property name at the start of `rest`, and returns it with its length.
fn lex_word(rest: &str) -> (Token<'_>, usize) {
    let length = rest.bytes().take_while(|byte| is_identifier_byte(*byte)).count();
    let name = &rest[..length];
    let keyword = KEYWORDS.iter().find(|(word, _)| word.eq_ignore_ascii_case(name));
    (keyword.map_or(Token::Identifier(name), |(_, token)| *token), length)
}
