//! SQL92 filters: the same answers as Java's own, and stock consumers that filter by them.

use std::fs;

use mqcontainer::protocol::properties;
use mqcontainer::protocol::sql92::{Filter, Incomparable};

use crate::support::chance::Chance;
use crate::{run, server, toolchain};

/// Expressions, each with the properties of one message. `SQL92_SEED` and `SQL92_CASES` ask for others.
const CASES: u64 = 100_000;

const NAMES: [&str; 6] = ["a", "b", "c", "TAGS", "_x$1", "none"];

/// Values of properties: numbers as Java writes and reads them, and what is none.
const VALUES: [&str; 28] = [
    "0",
    "1",
    "5",
    "-1",
    "+5",
    "-0",
    "1.5",
    "-0.0",
    "1e3",
    "1d",
    " 7 ",
    "1.",
    ".5",
    ".",
    "NaN",
    "-NaN",
    "Infinity",
    "-Infinity",
    "inf",
    "2147483648",
    "3000000000",
    "9223372036854775808",
    "true",
    "TRUE",
    "abc",
    "it's",
    "ä",
    "x y",
];

const NUMBERS: [&str; 12] =
    ["0", "1", "5", "1L", "5l", "2147483647", "2147483648", "9223372036854775807", "1.5", ".5", "5.", "1e3"];

const OTHERS: [&str; 10] = ["'abc'", "'it''s'", "'1'", "'1.5'", "'ä'", "''", "TRUE", "false", "True", "null"];

/// Most of them are refused, or end the expression.
const TRAPS: [&str; 12] =
    ["007", "0L", "9223372036854775808", "5.e-1", "00.5", "0.0", "1e400", "1e-400", "'a", "'''", "1e", "NULL"];

/// What may stand between two words.
const BLANKS: [&str; 10] = [" ", " ", " ", " ", " ", "  ", "\t", "\r\n", "/* * / */", " -- or not\n"];

/// Characters that one in a few expressions gets too many.
const NOISE: [&str; 16] = ["(", ")", "'", "-", "--", "/*", "*/", ".", ",", "#", "<", "=", "1", "not", " like ", "ü"];

/// Writes an expression word by word.
struct Writer {
    chance: Chance,
    text: String,
}

impl Writer {
    fn word(&mut self, word: &str) {
        self.text.push_str(BLANKS[self.chance.below(BLANKS.len())]);
        match self.chance.below(3) {
            0 if !word.contains('\'') => self.text.push_str(&word.to_lowercase()),
            _ => self.text.push_str(word),
        }
    }

    fn one_of(&mut self, words: &[&str]) {
        let word = words[self.chance.below(words.len())];
        self.text.push_str(BLANKS[self.chance.below(BLANKS.len())]);
        self.text.push_str(word);
    }

    fn operand(&mut self, depth: usize) {
        match self.chance.below(if depth == 0 { 40 } else { 46 }) {
            0..=22 => self.one_of(&NAMES),
            23..=32 => self.one_of(&NUMBERS),
            33..=38 => self.one_of(&OTHERS),
            39 => self.one_of(&TRAPS),
            40 => {
                self.one_of(&["-", "+", "NOT"]);
                self.operand(depth - 1);
            }
            _ => {
                self.word("(");
                self.any(depth - 1);
                self.word(")");
            }
        }
    }

    /// What may be less or greater than others, mostly.
    fn amount(&mut self, depth: usize) {
        match self.chance.below(20) {
            0 => self.operand(depth),
            1..=3 => {
                self.word("-");
                self.one_of(&NUMBERS);
            }
            4..=9 => self.one_of(&NUMBERS),
            _ => self.one_of(&NAMES),
        }
    }

    fn condition(&mut self, depth: usize) {
        if self.chance.permille(100) {
            self.word("NOT");
        }
        let negated = self.chance.permille(300);
        match self.chance.below(12) {
            0..=2 => {
                self.operand(depth);
                self.one_of(&["=", "<>"]);
                self.operand(depth);
            }
            3..=5 => {
                self.amount(depth);
                self.one_of(&["<", "<=", ">", ">="]);
                self.amount(depth);
            }
            6 => {
                self.operand(depth);
                self.word("IS");
                self.word(if negated { "NOT NULL" } else { "NULL" });
            }
            7 => {
                self.amount(depth);
                self.word(if negated { "NOT BETWEEN" } else { "BETWEEN" });
                self.amount(depth);
                self.word("AND");
                self.amount(depth);
            }
            8 => self.one_of_texts(negated),
            9 => {
                self.operand(depth);
                self.word(if negated { "NOT" } else { "" });
                self.one_of(&["CONTAINS", "STARTSWITH", "ENDSWITH"]);
                self.one_of(&["'a'", "'1'", "''", "'''s'", "'y'", "'c'", "' '"]);
            }
            _ => self.one_of(&NAMES),
        }
    }

    fn one_of_texts(&mut self, negated: bool) {
        self.one_of(&NAMES);
        self.word(if negated { "NOT IN" } else { "IN" });
        self.word("(");
        self.one_of(&["'1'", "'abc'", "'it''s'"]);
        for _ in 0..self.chance.below(7) {
            self.word(",");
            self.one_of(&["'5'", "'ä'", "''", "'true'", "' 7 '"]);
        }
        self.word(")");
    }

    fn any(&mut self, depth: usize) {
        self.condition(depth);
        while self.chance.permille(300) {
            self.one_of(&["AND", "OR", "and", "Or"]);
            self.condition(depth);
        }
    }

    fn noise(&mut self) {
        let places: Vec<usize> = self.text.char_indices().map(|(at, _)| at).collect();
        let at = places[self.chance.below(places.len())];
        self.text.insert_str(at, NOISE[self.chance.below(NOISE.len())]);
    }
}

/// An expression, and the properties of a message.
fn case(seed: u64) -> (String, String) {
    let mut writer = Writer { chance: Chance::new(seed), text: String::new() };
    writer.any(2);
    if writer.chance.permille(100) {
        writer.noise();
    }
    let Writer { mut chance, text } = writer;
    let there = NAMES[..5].iter().filter(|_| chance.permille(700)).copied().collect::<Vec<_>>();
    let pairs = there.into_iter().map(|name| (name, VALUES[chance.below(VALUES.len())]));
    (text, properties::from_pairs(pairs))
}

fn ours(expression: &str, properties: &str) -> char {
    match Filter::parse(expression).map(|filter| filter.evaluate(properties)) {
        Ok(Ok(Some(true))) => 't',
        Ok(Ok(Some(false))) => 'f',
        Ok(Ok(None)) => 'u',
        Ok(Err(Incomparable)) => 'e',
        Err(_) => 'x',
    }
}

#[test]
fn consumers_get_what_their_expression_wants() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["sql92"]);
}

#[test]
fn expressions_mean_what_they_mean_in_java() {
    let Some(java) = toolchain::java() else { return };
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let (first, count) = (number("SQL92_SEED").unwrap_or(1), number("SQL92_CASES").unwrap_or(CASES));
    let cases: Vec<(String, String)> = (first..first + count).map(case).collect();
    let mut bytes = Vec::new();
    for text in cases.iter().flat_map(|(expression, properties)| [expression, properties]) {
        bytes.extend(u32::try_from(text.len()).unwrap().to_be_bytes());
        bytes.extend(text.as_bytes());
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cases");
    fs::write(&file, bytes).unwrap();
    let output = run::jvm(&java.server_5_5_0).arg("FilterAnswers").arg(&file).output().expect("start java");
    let theirs = String::from_utf8(output.stdout).unwrap();
    let theirs: Vec<char> = theirs.trim_end().chars().collect();
    assert_eq!(theirs.len(), cases.len(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut counts = [('t', 0), ('f', 0), ('u', 0), ('e', 0), ('x', 0)];
    let mut different = Vec::new();
    for ((seed, (expression, properties)), java) in (first..).zip(&cases).zip(theirs) {
        let ours = ours(expression, properties);
        counts.iter_mut().filter(|(answer, _)| *answer == java).for_each(|(_, count)| *count += 1);
        if ours != java {
            different.push(format!("seed {seed}: Java {java}, ours {ours}: {expression:?} with {properties:?}"));
        }
    }
    println!("Java's answers: {counts:?}");
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different[..different.len().min(20)].join("\n"));
    assert!(count < CASES || counts.iter().all(|(_, count)| *count > 1_000), "each answer often enough: {counts:?}");
}
