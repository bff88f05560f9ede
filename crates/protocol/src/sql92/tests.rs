//! Tests of the semantics of SQL92 filter expressions. `tests/interop/sql92.rs` compares them with Java's.

use proptest::prelude::*;

use super::*;

/// The encoded properties a=5, t=text, b=true and x=1.5. `\u{1}` separates a name from its value, and `\u{2}` ends a
/// pair. The expressions use `none` and `nothing` for absent properties.
const PROPERTIES: &str = "a\u{1}5\u{2}t\u{1}text\u{2}b\u{1}true\u{2}x\u{1}1.5\u{2}";

/// Evaluates `expression` on `PROPERTIES`. `Ok(None)` is SQL's unknown.
fn check(expression: &str, expected: Result<Option<bool>, Incomparable>) {
    let filter = Filter::parse(expression).unwrap_or_else(|error| panic!("{expression}: {error}"));
    assert_eq!(filter.evaluate(PROPERTIES), expected, "{expression}");
}

fn check_all(expected: Result<Option<bool>, Incomparable>, expressions: &[&str]) {
    expressions.iter().for_each(|expression| check(expression, expected));
}

#[test]
fn conditions_are_true_false_or_unknown() {
    check_all(
        Ok(Some(true)),
        &[
            "a = 5 AND t = 'text'",
            "a > 4.5 and a <= 5L",
            "a BETWEEN 5 AND 6",
            "a NOT BETWEEN 6 AND 7",
            "t IN ('other', 'text')",
            "t NOT IN ('other')",
            "t CONTAINS 'ex' AND t STARTSWITH 'te' AND t ENDSWITH 'xt'",
            "t NOT CONTAINS 'y'",
            "none IS NULL OR none > 1",
            "a IS NOT NULL",
            "b = TRUE",
            "x > 1.4 /* a comment */ -- and another one\n AND TRUE",
            "none = nothing",
            "(a = 5) = TRUE",
            "TRUE = b",
            "-a = -5 AND -t IS NULL",
            "a IN ('text', -5, +5.0) AND t IN ('text', 5)",
        ],
    );
    check_all(
        Ok(Some(false)),
        &["a <> 5", "NOT (a = 5)", "x = 1", "none CONTAINS 'x'", "none NOT CONTAINS 'x'", "a = none"],
    );
    check_all(
        Ok(None),
        &["none = a", "none > 1", "none NOT IN ('x')", "none BETWEEN 1 AND 2", "NULL", "a = 5 AND NULL"],
    );
}

#[test]
fn a_property_that_is_no_number_filters_the_message_out_unless_the_rest_decides() {
    check_all(Err(Incomparable), &["t > 1", "NOT (t > 1)", "t > a", "t NOT IN (1)", "t > 1 OR none > 1 OR a = 6"]);
    check_all(Ok(Some(true)), &["a = 5 OR t > 1", "t > 1 OR a = 5", "NOT (t > 1 AND a = 6)", "x > a OR x < a"]);
    assert!(!Filter::parse("t > 1 AND a = 5").unwrap().matches(PROPERTIES));
}

#[test]
fn syntax_errors_report_their_position() {
    let check_error = |expression: &str, expected: &str| {
        let error = Filter::parse(expression).expect_err(expression);
        assert_eq!(error.to_string(), expected, "{expression}");
    };
    check_error("", "a property, a literal or ( is expected, at the end of the expression");
    check_error("a >", "a property, a literal or ( is expected, at the end of the expression");
    check_error("ä = 1", "an unexpected character, at character 1 of the expression: ä = 1");
    check_error(
        "t = 'ä' AND a > 'x'",
        "only numbers and properties can be compared with < or >, at character 15 of the expression: > 'x'",
    );
    check_error("a = 'open", "an unterminated string, at character 5 of the expression: 'open");
    check_error(
        "a = NULL",
        "nothing is equal to NULL: write IS NULL or IS NOT NULL, at character 3 of the expression: = NULL",
    );
    check_error("5", "a value where a condition is expected, at character 1 of the expression: 5");
    for invalid in [
        "a BETWEEN 2 AND 1",
        "a IN ()",
        "a IN (1,)",
        "a IN (b)",
        "(a = 1) IN ('x')",
        "a > 1e2147483648",
        "(a = 1",
        "a NOT 1",
        "a IS 1",
        "TRUE = 1",
        "a > TRUE",
        "a . b",
        "/* a = 1",
        "a = 1 AND 'x'",
        "NOT 5",
    ] {
        assert!(Filter::parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn what_java_reads_as_another_expression_is_refused() {
    let place = |expression: &str| Filter::parse(expression).expect_err(expression).place;
    assert_eq!(["a LIKE 'x'", "a = 007", "a = 1 b = 2", "a > 1,000", "a > 5k"].map(place), [2, 5, 6, 5, 5]);
    assert_eq!(["vip", "NOT a = 5", "NOT a IS NULL", "a = 1 OR b"].map(place), [0, 4, 4, 9]);
}

#[test]
fn deep_or_long_expressions_do_not_overflow_the_stack() {
    let chain = |part: &str, count: usize| format!("a{}", part.repeat(count));
    let nested = |count: usize| format!("{}a = 6{}", "(".repeat(count), ")".repeat(count));
    assert!(Filter::parse(&nested(NESTING_MAX - 1)).is_ok_and(|filter| !filter.matches(PROPERTIES)));
    for too_deep in [
        nested(NESTING_MAX),
        chain(" = a", 10_000),
        chain(" IS NULL", 5_000),
        // Each chain of 60 comparisons is within the nesting limit. Their depths add up, however, because the one in
        // parentheses is the first operand of the other.
        format!("({} OR TRUE){}", chain(" = a", 60), " = a".repeat(60)),
        "NOT ".repeat(10_000),
        "-".repeat(LENGTH_MAX),
    ] {
        assert!(Filter::parse(&too_deep).is_err(), "{} bytes", too_deep.len());
    }
    assert!(Filter::parse(&(chain(" = 5 OR a", 5_000) + " = 5")).is_ok_and(|filter| filter.matches(PROPERTIES)));
    assert!(Filter::parse(&(chain(" = a = a OR a", 1_000) + " = a")).is_ok());
    assert!(Filter::parse(&" ".repeat(LENGTH_MAX + 1)).is_err());
}

fn evaluate_for(expression: &str, amount: &str) -> Result<Option<bool>, Incomparable> {
    Filter::parse(expression).unwrap().evaluate(&format!("amount\u{1}{amount}"))
}

#[test]
fn numbers_are_compared_by_their_exact_value() {
    for (expression, amounts) in [
        ("amount > 100", &["150", "150.5", "3000000000", "100.000000000000000000001", "1E400", "Infinity"][..]),
        ("amount = 100", &["100.0", "+100", "0100", " 100 ", "1e2", "100.", ".1E+3"]),
        ("amount = 0.0", &["0", "-0", "-0.00e5"]),
        ("amount < -1e999", &["-Infinity"]),
        ("amount > 9007199254740992.0", &["9007199254740993"]),
        ("amount IN (18446744073709551615) AND amount <> 18446744073709551614", &["18446744073709551615"]),
    ] {
        for amount in amounts {
            assert_eq!(evaluate_for(expression, amount), Ok(Some(true)), "{expression} with {amount}");
        }
    }
    for amount in ["NaN", "inf", "5f", "0x10", "1,000", "1.2.3", "1e", "e1", ".", "-", "+-1", "1e2147483648", "５"] {
        assert_eq!(evaluate_for("amount <> 1", amount), Err(Incomparable), "{amount}");
    }
}

#[test]
fn only_true_and_false_are_booleans() {
    for (text, is_false) in [("false", true), ("False ", true), ("true", false), (" TRUE", false)] {
        assert_eq!(evaluate_for("amount = FALSE", text), Ok(Some(is_false)), "{text}");
    }
    for text in ["yes", "0", "flase"] {
        for expression in ["amount = FALSE", "amount <> TRUE", "NOT (TRUE = amount)"] {
            assert_eq!(evaluate_for(expression, text), Err(Incomparable), "{expression} with {text}");
        }
    }
}

/// Generates three numbers, each in thousandths and as a text. They are close together, so that they are often equal
/// and a rounded comparison would confuse them.
fn neighbors() -> impl Strategy<Value = [(i128, String); 3]> {
    let power_of_two = |exponent: u32| 1_000_i128 << exponent;
    let limits = [0, 1_000, 100_000, power_of_two(31), power_of_two(53), power_of_two(63), power_of_two(64)];
    let base = prop_oneof![prop::sample::select(limits.to_vec()), 0..i128::MAX / 2];
    let distance = prop::sample::select(vec![-1_000, -1, 0, 1, 500, 1_000]);
    (base, any::<bool>(), prop::array::uniform3((distance, 0..4))).prop_map(|(base, is_negative, spellings)| {
        spellings.map(|(distance, form)| {
            let thousandths = if is_negative { -base } else { base } + distance;
            let (sign, digits) = (if thousandths < 0 { "-" } else { "" }, thousandths.unsigned_abs());
            let decimal = format!("{sign}{}.{:03}", digits / 1_000, digits % 1_000);
            let text = match form {
                0 => decimal.trim_end_matches('0').trim_end_matches('.').to_owned(),
                1 => decimal,
                2 => format!("{sign}{digits}e-3"),
                _ => format!("{sign}0.00{digits}E{}", digits.to_string().len() - 1),
            };
            (thousandths, text)
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn every_operator_agrees_with_exact_arithmetic([(a, a_text), one, other] in neighbors()) {
        let ((low, low_text), (high, high_text)) = (one.clone().min(other.clone()), one.max(other));
        let properties = format!("a\u{1}{a_text}\u{2}low\u{1}{low_text}");
        for (expression, expected) in [
            (format!("a = {low_text}"), a == low),
            (format!("{low_text} <> a"), a != low),
            (format!("a < {low_text}"), a < low),
            (format!("a <= {high_text}"), a <= high),
            (format!("{low_text} > a"), low > a),
            (format!("-a >= -({low_text})"), -a >= -low),
            (format!("{a_text} < {high_text}"), a < high),
            ("a > low".to_owned(), a > low),
            (format!("a BETWEEN {low_text} AND {high_text}"), (low..=high).contains(&a)),
            (format!("a NOT BETWEEN {low_text} AND {high_text}"), !(low..=high).contains(&a)),
            (format!("a IN ({high_text}, 1e99, {low_text}, -1e99)"), a == low || a == high),
            (format!("a NOT IN ({low_text}, 'x')"), a != low),
        ] {
            let result = Filter::parse(&expression).map(|filter| filter.evaluate(&properties));
            prop_assert_eq!(result, Ok(Ok(Some(expected))), "{} with a = {}", expression, a_text);
        }
    }
}

#[test]
fn the_last_duplicate_property_wins() {
    assert!(Filter::parse("a = 2").unwrap().matches("a\u{1}1\u{2}a\u{1}2\u{2}"));
}

#[test]
fn the_estimated_cost_counts_every_scan_of_a_long_property_value() {
    const TERMS: usize = 100;
    const VALUE_BYTES: usize = 10_000;
    let properties = format!("a\u{1}{}\u{2}", "0".repeat(VALUE_BYTES));
    let cost = |term: &str| Filter::parse(&[term; TERMS].join(" OR ")).unwrap().prepare(&properties).cost();
    for (term, scans) in
        [("a CONTAINS 'x'", 1), ("a > 1", 1), ("a IN (1)", 1), ("a = 1", 1), ("a <> a", 2), ("a BETWEEN 1 AND 2", 2)]
    {
        assert!(cost(term) >= scans * TERMS * VALUE_BYTES, "{term}");
    }
    for term in ["a = 'x'", "a IN ('x', 'y')", "b > 1"] {
        assert!(cost(term) < 10 * VALUE_BYTES, "{term}");
    }
}
