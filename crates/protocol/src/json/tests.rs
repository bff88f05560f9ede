//! Tests of reading and writing Java's JSON dialect.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde::Deserialize;
use serde_json::Value;

use super::*;

/// Checks that the fastjson text `java` is rewritten as the JSON text `standard`, and can be parsed.
fn assert_rewritten(java: &str, standard: &str) {
    let rewritten = Rewriter::rewrite(java.as_bytes(), InvalidText::Reject).unwrap();
    assert_eq!(String::from_utf8(rewritten).unwrap(), standard);
    let value: Value = from_java(java.as_bytes()).unwrap();
    assert!(!value.is_null());
}

#[test]
fn fastjson_extensions_are_rewritten_as_standard_json() {
    assert_rewritten(r#"{0:"x",-1:[1, 2 ,{a:true}]}"#, r#"{"0":"x","-1":[1,2,{"a":true}]}"#);
    assert_rewritten(
        r#"{{"brokerName":"}","queueId":0}:{"a":1},{}:2}"#,
        r#"{"{\"brokerName\":\"}\",\"queueId\":0}":{"a":1},"{}":2}"#,
    );
    assert_rewritten(r#"{"a":null,"b":1,"c":null,"d":[null],"e": null }"#, r#"{"b":1,"d":[null]}"#);
    assert_rewritten(r#" { "a\"" : "\\" , "nullable" : 1.5e3 } "#, r#"{"a\"":"\\","nullable":1.5e3}"#);
    assert_rewritten("[]", "[]");
}

#[test]
fn invalid_json_is_an_error_with_its_position() {
    let error_position = |text: &str| match Rewriter::rewrite(text.as_bytes(), InvalidText::Repair) {
        Err(JsonError::Syntax { position, .. }) => Some(position),
        _ => None,
    };
    assert_eq!(error_position(""), Some(0));
    assert_eq!(error_position("{"), Some(1));
    assert_eq!(error_position(r#"{"a"}"#), Some(4));
    assert_eq!(error_position(r#"{"a":"#), Some(5));
    assert_eq!(error_position(r#"{"a\"#), Some(4));
    assert_eq!(error_position("{{{"), Some(2));
    assert_eq!(error_position("1 2"), Some(2));
    assert_eq!(error_position(&"[".repeat(100_000)), Some(DEPTH_MAX));
    assert!(from_java::<Value>(b"{\"a\":tru}").is_err());
    assert!(from_java::<Value>("[".repeat(100_000).as_bytes()).is_err());
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord, Debug, Clone)]
struct Name {
    name: String,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct Table {
    #[serde(with = "object_keys")]
    by_name: BTreeMap<Name, i64>,
    by_number: BTreeMap<i64, String>,
    by_text: BTreeMap<String, i32>,
}

#[test]
fn keys_are_written_as_java_reads_them() {
    let table = Table {
        by_name: BTreeMap::from([(Name { name: "a\"\\\u{1}ä".into() }, 1), (Name { name: "b".into() }, 2)]),
        by_number: BTreeMap::from([(0, "x".into()), (i64::MIN, "y".into())]),
        by_text: BTreeMap::from([(String::new(), 1), ("a\n".into(), 2), ("\"".into(), 3)]),
    };
    let java = to_java(&table);
    let expected = r#"{"by_name":{{"name":"a\"\\\u0001ä"}:1,{"name":"b"}:2},"by_number":{"-9223372036854775808":"y","0":"x"},"by_text":{"":1,"\"":3,"a\n":2}}"#;
    assert_eq!(String::from_utf8(java.clone()).unwrap(), expected);
    assert_eq!(from_java::<Table>(&java).unwrap(), table);
}

#[derive(Deserialize, PartialEq, Debug)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum SampleEnum {
    OneWay,
    AnyWay,
}

#[derive(Deserialize, PartialEq, Debug)]
struct SampleBody {
    number: i32,
    is_old: bool,
    name: String,
    way: SampleEnum,
    tags: BTreeMap<i32, Option<u64>>,
}

#[test]
fn values_are_coerced_to_the_field_type() {
    let expected = SampleBody {
        number: 97,
        is_old: true,
        name: "5".into(),
        way: SampleEnum::AnyWay,
        tags: BTreeMap::from([(1, Some(2))]),
    };
    for body in [
        r#"{"number":97,"is_old":true,"name":"5","way":"ANY_WAY","tags":{"1":2}}"#,
        r#"{"number":" 97","is_old":"true","name":5,"way":1,"tags":{1:"2"},"unknown":[{}]}"#,
        r#"{"number":"96","is_old":1,"number":"97","name":5,"way":0,"way":1,"tags":{"1":"2"}}"#,
    ] {
        assert_eq!(from_java::<SampleBody>(body.as_bytes()).unwrap(), expected, "{body}");
    }
    let parse_error = |number: &str| {
        let body = format!(r#"{{"number":{number},"is_old":false,"name":"","way":0,"tags":{{}}}}"#);
        from_java::<SampleBody>(body.as_bytes()).unwrap_err().to_string()
    };
    assert!(parse_error("\"many\"").contains("expected i32 at line 1 column"), "{}", parse_error("\"many\""));
    assert!(parse_error("[]").contains("invalid type: sequence, expected i32"), "{}", parse_error("[]"));
    assert!(parse_error("4294967296").contains("expected i32"), "{}", parse_error("4294967296"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn rewriting_preserves_standard_json(text in "[\\[\\]{}:,\"\\\\a0 n]{0,40}") {
        if let Ok(value) = serde_json::from_str::<Value>(&text) {
            let rewritten = Rewriter::rewrite(text.as_bytes(), InvalidText::Repair).unwrap();
            prop_assert_eq!(serde_json::from_slice::<Value>(&rewritten).unwrap(), value);
        } else {
            // Either result is fine for invalid JSON, as long as the rewriter does not panic.
            let _is_ok = Rewriter::rewrite(text.as_bytes(), InvalidText::Repair).is_ok();
        }
    }
}
