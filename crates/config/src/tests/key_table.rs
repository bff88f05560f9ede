//! Tests that the key table, `container.toml` and the reference documentation agree. `document` generates
//! docs/reference/configuration.md, and `ignored_keys` generates docs/reference/ignored-keys.md.

use std::collections::BTreeSet;

use mqcontainer_env::testing::repository_file;

use super::{fake_host, load};
use crate::keys::{Default, Key, Kind, Section};
use crate::raw::{RawValue, parse_toml};
use crate::resolve::default_value;
use crate::{Errors, document, ignored_keys};

#[test]
fn the_reference_docs_match_the_key_table() {
    let check = |committed: &str, generated: &str, command: &str| {
        let first_difference =
            committed.lines().zip(generated.lines()).find(|(committed, generated)| committed != generated);
        assert_eq!(first_difference, None, "run: cargo run -- check {command}");
        assert_eq!(committed.len(), generated.len(), "run: cargo run -- check {command}");
    };
    check(&repository_file("docs/reference/configuration.md"), &document(), "--keys > docs/reference/configuration.md");
    assert!(document().contains("sub-tables: `acl`, `admin`, `audit`, "));
    check(
        &repository_file("docs/reference/ignored-keys.md"),
        &ignored_keys(),
        "--ignored-keys > docs/reference/ignored-keys.md",
    );
}

#[test]
fn every_key_is_unique_and_has_a_valid_default() {
    for section in Section::ALL {
        let mut names = BTreeSet::new();
        for key in section.keys() {
            assert!(names.insert(key.name), "{} twice in {}", key.name, section.title());
            assert!(key.doc.ends_with('.'), "the description of {} must end with a period", key.name);
            if let Default::Value(text) = key.default {
                // Panics if the default is invalid.
                default_value(key, text);
            }
        }
        // A fixed-value key is an unimplemented Java key for which only one value is accepted.
        let fixed_value_names = section.fixed_value_keys().iter().map(|key| key.name);
        for name in fixed_value_names {
            assert!(!names.contains(name), "{name} is both implemented and refused in {}", section.title());
        }
        for name in section.unimplemented_java_keys() {
            let is_obsolete = section.obsolete_keys().iter().any(|(key, _)| *key == name);
            assert!(!is_obsolete, "{name} is listed as obsolete, but Java still reads it");
        }
    }
}

/// Loading must not panic on any valid value, for example because a key's bounds exceed the integer type of its field.
#[test]
fn every_key_accepts_its_boundary_values() {
    for section in Section::ALL {
        for key in section.keys().filter(|key| key.name != "include") {
            for value in sample_toml_values(key) {
                let header = match section {
                    Section::Broker => "[[broker]]\nbrokerName = \"sample\"".to_owned(),
                    other => format!("[namesrv]\n{}", if other == Section::Namesrv { "" } else { other.title() }),
                };
                let header = if key.name == "brokerName" { "[[broker]]".to_owned() } else { header };
                let text = format!("{header}\n{} = {value}\n", key.name);
                if let Err(errors) = load(&text, &fake_host(&[("x.conf", "brokerName=x")], &[])) {
                    assert_only_cross_key_errors(&errors, key);
                }
            }
        }
    }
}

/// Asserts that the value itself was accepted. Rules between keys may still reject it.
fn assert_only_cross_key_errors(errors: &Errors, key: &Key) {
    let text = errors.to_string();
    assert!(!text.contains("expected") && !text.contains("unknown"), "{}: {text}", key.name);
}

/// Returns valid values of `key` in TOML syntax, including the lowest and highest value if it has a range.
fn sample_toml_values(key: &Key) -> Vec<String> {
    match key.kind {
        Kind::Bool => vec!["true".into(), "false".into()],
        Kind::Int { min, max } | Kind::Bytes { min, max } | Kind::Time { min, max, .. } => {
            vec![min.to_string(), max.to_string()]
        }
        Kind::Words(words) => words.iter().map(|word| format!("{word:?}")).collect(),
        Kind::Name | Kind::Text => vec!["\"x\"".into()],
        Kind::Path => vec!["\"/x\"".into()],
        Kind::Ip => vec!["\"::1\"".into()],
        Kind::Host => vec!["\"::1\"".into(), "\"broker-a.example\"".into()],
        // An `Endpoint` is an IP address with a port, whereas an `Address` may also have a host name.
        Kind::Endpoint => vec!["\"[::1]:1\"".into()],
        Kind::Address => vec!["\"\"".into(), "\"x:1\"".into()],
        Kind::Addresses => vec!["[]".into(), "\"x:1\"".into()],
        Kind::List(_) | Kind::Items => vec!["[]".into(), "\"x.conf\"".into()],
        Kind::Peers => vec!["[]".into(), "\"n0-x:1;n1-x-y:2\"".into()],
        Kind::Member => vec!["\"\"".into(), "\"n7\"".into()],
        Kind::Members => vec!["[]".into(), "\"n0;n1\"".into()],
        // A `Span` is a range of durations.
        Kind::Span { min, max } => vec![format!("[{min}, {max}]"), format!("\"{max};{max}ms\"")],
        Kind::HoursOfDay => vec!["4".into(), "\"04;23\"".into()],
        Kind::Delays => vec!["\"1s\"".into()],
        Kind::Secret => vec!["\"\"".into(), "\"x\"".into()],
        Kind::Networks => vec!["[]".into(), "\"::1;10.0.0.0/8\"".into()],
        Kind::Rates => vec!["[]".into(), "\"a=0;b=1MiB\"".into()],
    }
}

#[test]
fn commented_lines_of_container_toml_show_defaults() {
    let mut checked_lines = 0;
    let mut section = None;
    let mut prefix = "";
    let built_in = repository_file("container.toml");
    for line in built_in.lines() {
        // Remove a trailing comment, which follows two spaces.
        let line = line.split("  #").next().unwrap_or(line).trim_end();
        if let Some(table) = line.strip_prefix('[') {
            (section, prefix) = match table.trim_matches(['[', ']']) {
                "container" => (Some(Section::Container), ""),
                "container.limits" => (Some(Section::Container), "limits."),
                "container.log" => (Some(Section::Container), "log."),
                "container.masters" => (Some(Section::Container), "masters."),
                "http" => (Some(Section::Http), ""),
                "security" => (Some(Section::Security), ""),
                "archive" => (Some(Section::Archive), ""),
                "proxy" => (Some(Section::Proxy), ""),
                "namesrv" => (Some(Section::Namesrv), ""),
                "defaults" | "broker" => (Some(Section::Broker), ""),
                "broker.limits" => (Some(Section::Broker), "limits."),
                other => panic!("unknown table {other}"),
            };
        }
        let Some((name, value)) = line.strip_prefix("# ").and_then(|line| line.split_once(" = ")) else {
            continue;
        };
        // Skip the `include` example, and prose that happens to contain " = ".
        if name == "include" || name.contains([' ', '`']) {
            continue;
        }
        let section = section.expect("every key follows a table header");
        let key = section.key(&format!("{prefix}{name}")).unwrap_or_else(|| panic!("unknown key {name}"));
        let Default::Value(default) = key.default else {
            panic!("{name} has no fixed default");
        };
        let value = key.kind.read(&toml_value(value));
        assert_eq!(value, Some(default_value(key, default)), "{name}");
        checked_lines += 1;
    }
    assert!(checked_lines > 10, "too few lines were recognized as commented-out defaults");
}

fn toml_value(value: &str) -> RawValue {
    let mut errors = Errors::default();
    let text = format!("[defaults]\nkey = {value}");
    let document = parse_toml(&std::path::Path::new("x").into(), &text, &mut errors);
    assert_eq!(errors, Errors::default(), "{value}");
    document.and_then(|document| document.defaults).expect("a table").entries.remove(0).value
}
