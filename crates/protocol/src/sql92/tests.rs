//! Tests of the semantics of SQL92 filter expressions. `tests/interop/sql92.rs` checks that Java agrees.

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
            "- -a IS NULL",
        ],
    );
    check_all(Ok(Some(false)), &["a <> 5", "a", "NOT a = 5", "none CONTAINS 'x'", "none NOT CONTAINS 'x'", "a = none"]);
    check_all(
        Ok(None),
        &["none", "none = a", "none > 1", "none NOT IN ('x')", "none BETWEEN 1 AND 2", "NULL", "a = 5 AND NULL"],
    );
}

#[test]
fn a_type_mismatch_filters_the_message_out() {
    check_all(Err(Incomparable), &["t > 1", "x = 1", "t > a", "TRUE = b", "t > 1 OR a = 5"]);
    check_all(Ok(Some(true)), &["a = 5 OR t > 1", "x > a OR x < a"]);
    assert!(!Filter::parse("t > 1 OR a = 5").unwrap().matches(PROPERTIES));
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
        "a IN (1)",
        "(a = 1) IN ('x')",
        "a = 9223372036854775808",
        "a > 0.0",
        "a > 1e999",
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
fn trailing_input_is_ignored_and_reported() {
    let ignored_from = |expression: &str| Filter::parse(expression).unwrap().ignored_from();
    assert_eq!(ignored_from("a = 1 "), None);
    assert_eq!(ignored_from("a LIKE 'x'"), Some(2));
    assert_eq!(ignored_from("a = 007"), Some(5));
}

#[test]
fn deep_or_long_expressions_do_not_overflow_the_stack() {
    let chain = |part: &str, count: usize| format!("a{}", part.repeat(count));
    let nested = |count: usize| format!("{}a{}", "(".repeat(count), ")".repeat(count));
    assert!(Filter::parse(&nested(NESTING_MAX - 1)).is_ok_and(|filter| !filter.matches(PROPERTIES)));
    for too_deep in [
        nested(NESTING_MAX),
        chain(" = a", 10_000),
        chain(" IS NULL", 5_000),
        // Each chain of 60 comparisons is within the nesting limit. Their depths add up, however, because the one in
        // parentheses is the first operand of the other.
        format!("({} OR a){}", chain(" = a", 60), " = a".repeat(60)),
        "NOT ".repeat(10_000),
        "-".repeat(LENGTH_MAX),
    ] {
        assert!(Filter::parse(&too_deep).is_err(), "{} bytes", too_deep.len());
    }
    assert!(Filter::parse(&chain(" = 5 OR a", 5_000)).is_ok_and(|filter| filter.matches(PROPERTIES)));
    assert!(Filter::parse(&chain(" = a = a OR a", 1_000)).is_ok());
    assert!(Filter::parse(&" ".repeat(LENGTH_MAX + 1)).is_err());
}

#[test]
fn an_integer_literal_does_not_match_a_property_with_a_fraction() {
    let matches = |expression: &str, amount: &str| {
        Filter::parse(expression).unwrap().matches(&format!("amount\u{1}{amount}\u{2}"))
    };
    assert!(matches("amount > 100", "150"));
    assert!(!matches("amount > 100", "150.5"));
    assert!(!matches("NOT (amount > 100)", "150.5"));
    assert!(!matches("amount > 100", "3000000000"));
    for amount in ["150", "150.5", "3000000000"] {
        assert!(matches("amount > 100.0", amount), "{amount}");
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
    for (term, scans) in [("a CONTAINS 'x'", 1), ("a > 1", 1), ("a = 1", 1), ("a <> a", 2), ("a BETWEEN 1 AND 2", 2)] {
        assert!(cost(term) >= scans * TERMS * VALUE_BYTES, "{term}");
    }
    for term in ["a = 'x'", "a IN ('x', 'y')", "b > 1"] {
        assert!(cost(term) < 10 * VALUE_BYTES, "{term}");
    }
}
