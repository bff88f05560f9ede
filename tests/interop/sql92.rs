//! SQL92 filter tests. They compare evaluation results with Java's and run stock consumers that use the filters.

use std::fs;

use mqcontainer_protocol::properties;
use mqcontainer_protocol::sql92::{Filter, Incomparable};

use crate::support::rng::SeededRng;
use crate::{run, server, toolchain};

/// Default number of generated cases, each an expression and the properties of one message. `SQL92_CASES` overrides the
/// count and `SQL92_SEED` the first seed.
const CASES: u64 = 100_000;

/// Property names. No message has the last one.
const NAMES: [&str; 6] = ["a", "b", "c", "TAGS", "_x$1", "none"];

/// Property values: numbers in the formats that Java prints and parses, and non-numeric values. `-0`, `NaN` and `1d` are
/// missing, because Java orders `-0` before `0` and takes the other two for numbers.
const VALUES: [&str; 24] = [
    "0",
    "1",
    "5",
    "-1",
    "+5",
    "1.5",
    "1e3",
    " 7 ",
    "1.",
    ".5",
    ".",
    "Infinity",
    "-Infinity",
    "inf",
    "2147483648",
    "3000000000",
    "9223372036854775808",
    "true",
    "TRUE",
    "false",
    "abc",
    "it's",
    "ä",
    "x y",
];

const NUMBERS: [&str; 12] =
    ["0", "1", "5", "1L", "5l", "2147483647", "2147483648", "9223372036854775807", "1.5", ".5", "5.", "1e3"];

const OTHER_LITERALS: [&str; 10] = ["'abc'", "'it''s'", "'1'", "'1.5'", "'ä'", "''", "TRUE", "false", "True", "null"];

/// Tokens at the edge of the grammar. Most of them are rejected or end the expression.
const EDGE_CASE_TOKENS: [&str; 8] = ["007", "0L", "5.e-1", "00.5", "'a", "'''", "1e", "NULL"];

/// Whitespace and comments that may separate two tokens.
const SEPARATORS: [&str; 10] = [" ", " ", " ", " ", " ", "  ", "\t", "\r\n", "/* * / */", " -- or not\n"];

/// Stray fragments, one of which is inserted into about a tenth of the expressions. None negates a property or
/// makes a literal that is 0.0 or exceeds 64 bits, all of which only mqcontainer understands.
const NOISE: [&str; 16] =
    ["(", ")", "'", "-1 ", "--\n", "/*", "*/", "..", ",", "#", "<", "=", " 1", "not", " like ", "ü"];

/// Generates a random expression token by token.
struct ExpressionGenerator {
    rng: SeededRng,
    text: String,
}

impl ExpressionGenerator {
    /// Appends a separator and `word`, sometimes in lower case.
    fn push_word(&mut self, word: &str) {
        self.text.push_str(SEPARATORS[self.rng.index(SEPARATORS.len())]);
        match self.rng.index(3) {
            0 if !word.contains('\'') => self.text.push_str(&word.to_lowercase()),
            _ => self.text.push_str(word),
        }
    }

    /// Appends a separator and a random one of `words`.
    fn push_one_of(&mut self, words: &[&str]) {
        let word = words[self.rng.index(words.len())];
        self.text.push_str(SEPARATORS[self.rng.index(SEPARATORS.len())]);
        self.text.push_str(word);
    }

    /// Appends a random operand. `depth` is the number of further nesting levels allowed.
    fn operand(&mut self, depth: usize) {
        match self.rng.index(if depth == 0 { 40 } else { 46 }) {
            0..=22 => self.push_one_of(&NAMES),
            23..=32 => self.push_one_of(&NUMBERS),
            33..=38 => self.push_one_of(&OTHER_LITERALS),
            39 => self.push_one_of(&EDGE_CASE_TOKENS),
            40 => {
                // There is no `-`, because Java takes the negative of a property for NULL.
                self.push_one_of(&["+", "NOT"]);
                self.operand(depth - 1);
            }
            _ => {
                self.push_word("(");
                self.expression(depth - 1);
                self.push_word(")");
            }
        }
    }

    /// Appends an operand that is usually valid in an ordering comparison such as `<`.
    fn numeric_operand(&mut self, depth: usize) {
        match self.rng.index(20) {
            0 => self.operand(depth),
            1..=3 => {
                self.push_word("-");
                self.push_one_of(&NUMBERS);
            }
            4..=9 => self.push_one_of(&NUMBERS),
            _ => self.push_one_of(&NAMES),
        }
    }

    fn condition(&mut self, depth: usize) {
        if self.rng.permille(100) {
            self.push_word("NOT");
        }
        let negated = self.rng.permille(300);
        match self.rng.index(41) / 4 {
            0..=2 => {
                self.operand(depth);
                self.push_one_of(&["=", "<>"]);
                self.operand(depth);
            }
            3..=5 => {
                self.numeric_operand(depth);
                self.push_one_of(&["<", "<=", ">", ">="]);
                self.numeric_operand(depth);
            }
            6 => {
                self.operand(depth);
                self.push_word("IS");
                self.push_word(if negated { "NOT NULL" } else { "NULL" });
            }
            7 => {
                self.numeric_operand(depth);
                self.push_word(if negated { "NOT BETWEEN" } else { "BETWEEN" });
                self.numeric_operand(depth);
                self.push_word("AND");
                self.numeric_operand(depth);
            }
            8 => self.in_list(negated),
            9 => {
                self.operand(depth);
                self.push_word(if negated { "NOT" } else { "" });
                self.push_one_of(&["CONTAINS", "STARTSWITH", "ENDSWITH"]);
                self.push_one_of(&["'a'", "'1'", "''", "'''s'", "'y'", "'c'", "' '"]);
            }
            _ => self.push_one_of(&NAMES),
        }
    }

    fn in_list(&mut self, negated: bool) {
        self.push_one_of(&NAMES);
        self.push_word(if negated { "NOT IN" } else { "IN" });
        self.push_word("(");
        self.push_one_of(&["'1'", "'abc'", "'it''s'"]);
        for _ in 0..self.rng.index(7) {
            self.push_word(",");
            self.push_one_of(&["'5'", "'ä'", "''", "'true'", "' 7 '"]);
        }
        self.push_word(")");
    }

    fn expression(&mut self, depth: usize) {
        self.condition(depth);
        while self.rng.permille(300) {
            self.push_one_of(&["AND", "OR", "and", "Or"]);
            self.condition(depth);
        }
    }

    fn insert_noise(&mut self) {
        let positions: Vec<usize> = self.text.char_indices().map(|(at, _)| at).collect();
        let at = positions[self.rng.index(positions.len())];
        self.text.insert_str(at, NOISE[self.rng.index(NOISE.len())]);
    }
}

/// Returns a random expression and the properties of a message.
fn generate_case(seed: u64) -> (String, String) {
    let mut generator = ExpressionGenerator { rng: SeededRng::new(seed), text: String::new() };
    generator.expression(2);
    if generator.rng.permille(100) {
        generator.insert_noise();
    }
    let ExpressionGenerator { mut rng, text } = generator;
    let present = NAMES[..5].iter().filter(|_| rng.permille(700)).copied().collect::<Vec<_>>();
    let pairs = present.into_iter().map(|name| (name, VALUES[rng.index(VALUES.len())]));
    (text, properties::from_pairs(pairs))
}

/// Evaluates an expression with mqcontainer. Returns the letter that the Java program `FilterAnswers` prints for the
/// same result: `t` (true), `f` (false), `u` (unknown), `e` (evaluation error) or `x` (parse error).
fn evaluate_native(expression: &str, properties: &str) -> char {
    match Filter::parse(expression).map(|filter| filter.evaluate(properties)) {
        Ok(Ok(Some(true))) => 't',
        Ok(Ok(Some(false))) => 'f',
        Ok(Ok(None)) => 'u',
        Ok(Err(Incomparable)) => 'e',
        Err(_) => 'x',
    }
}

/// Returns whether a result that differs from Java's does so on purpose, as the documentation of `sql92` lists.
fn is_deliberate_difference(expression: &str, native: char, java: char) -> bool {
    match Filter::parse(expression) {
        Err(error) => {
            ["an operator or the end", "a property where"].iter().any(|start| error.reason.starts_with(start))
        }
        // Java fails on a number of another type than the literal's, and at the first condition that fails.
        Ok(_) => java == 'e' || native == 'e' && may_compare_with_boolean(expression),
    }
}

/// Returns whether `=` or `<>` may have a boolean operand, with which Java compares any text. That takes a literal, a
/// nested or negated condition, or a chain of operators.
fn may_compare_with_boolean(expression: &str) -> bool {
    let text = expression.to_lowercase().replace("<>", "=").replace("<=", "<").replace(">=", ">");
    let has_boolean = ["true", "false", "(", "not"].iter().any(|word| text.contains(word));
    text.contains('=') && (has_boolean || text.matches(['=', '<', '>']).count() > 1)
}

#[test]
fn consumers_receive_only_matching_messages() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["sql92"]);
}

#[test]
fn expressions_evaluate_as_in_java() {
    let Some(java) = toolchain::java() else { return };
    let env_number = |name: &str| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let (first_seed, count) = (env_number("SQL92_SEED").unwrap_or(1), env_number("SQL92_CASES").unwrap_or(CASES));
    let cases: Vec<(String, String)> = (first_seed..first_seed + count).map(generate_case).collect();
    // The input of the Java program `FilterAnswers` has each expression and its properties, both prefixed by their
    // length.
    let mut bytes = Vec::new();
    for text in cases.iter().flat_map(|(expression, properties)| [expression, properties]) {
        bytes.extend(u32::try_from(text.len()).unwrap().to_be_bytes());
        bytes.extend(text.as_bytes());
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cases");
    fs::write(&file, bytes).unwrap();
    let output = run::jvm(&java.server_5_5_0).arg("FilterAnswers").arg(&file).output().expect("start java");
    let java_results = String::from_utf8(output.stdout).unwrap();
    let java_results: Vec<char> = java_results.trim_end().chars().collect();
    assert_eq!(java_results.len(), cases.len(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut counts = [('t', 0), ('f', 0), ('u', 0), ('e', 0), ('x', 0)];
    let mut mismatches = Vec::new();
    for ((seed, (expression, properties)), java) in (first_seed..).zip(&cases).zip(java_results) {
        let native = evaluate_native(expression, properties);
        counts.iter_mut().filter(|(result, _)| *result == java).for_each(|(_, count)| *count += 1);
        if native != java && !is_deliberate_difference(expression, native, java) {
            mismatches
                .push(format!("seed {seed}: Java {java}, mqcontainer {native}: {expression:?} with {properties:?}"));
        }
    }
    println!("Java's results: {counts:?}");
    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches[..mismatches.len().min(20)].join("\n")
    );
    assert!(
        count < CASES || counts.iter().all(|(_, count)| *count > 1_000),
        "each kind of result must occur more than 1,000 times: {counts:?}"
    );
}
