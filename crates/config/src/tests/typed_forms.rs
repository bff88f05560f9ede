//! Tests that every key accepts the same separators and letter cases.

use std::path::Path;

use mqcontainer_protocol::typed_text::LIST_SEPARATORS;

use super::{diagnostic_lines, fake_host, load};
use crate::keys::{Kind, Section};
use crate::raw::RawValue;
use crate::{Config, Role, Value};

fn read(kind: Kind, text: &str) -> Option<Value> {
    kind.read(&RawValue::Text(text.to_owned()))
}

/// Returns the errors or warnings of a broker's properties file that has this line.
fn diagnostics_of(line: &str) -> String {
    let text = format!("brokerName=a\n{line}\n");
    diagnostic_lines(Config::load(Path::new("broker.conf"), text.as_bytes(), &fake_host(&[], &[]))).join("\n")
}

#[test]
fn a_list_whose_items_cannot_contain_a_separator_takes_every_separator() {
    for key in Section::ALL.into_iter().flat_map(Section::keys) {
        let items = match key.kind {
            Kind::Addresses => ["a:1", "b:2"],
            Kind::Members | Kind::Items => ["n0", "n1"],
            Kind::Networks => ["10.0.0.1", "fd00::/8"],
            Kind::Span { .. } => ["1s", "2s"],
            Kind::HoursOfDay => ["04", "16"],
            _ => continue,
        };
        let expected = read(key.kind, &items.join(";"));
        assert_eq!(expected.as_ref().map(|value| value.to_string().split(';').count()), Some(2), "{}", key.name);
        for separator in LIST_SEPARATORS {
            let text = items.join(&format!("{separator} "));
            assert_eq!(read(key.kind, &text), expected, "{}: {text}", key.name);
            assert_eq!(key.kind.read(&RawValue::List(vec![text])), expected, "{}", key.name);
        }
        assert_eq!(key.kind.read(&RawValue::List(items.map(str::to_owned).to_vec())), expected, "{}", key.name);
    }
}

#[test]
fn the_environment_takes_a_full_width_separator() {
    let (config, _) = load("[[broker]]\nbrokerName = 'a'", &fake_host(&[], &[("NAMESRV_ADDR", "a:1；b:2")])).unwrap();
    assert_eq!(config.container.namesrv_addrs, ["a:1", "b:2"]);
}

#[test]
fn every_keyword_is_read_in_any_letter_case() {
    for key in Section::ALL.into_iter().flat_map(Section::keys) {
        let Kind::Words(words) = key.kind else { continue };
        for word in words {
            for text in [word.to_lowercase(), format!(" {} ", word.to_uppercase())] {
                assert_eq!(read(key.kind, &text), Some(Value::Text((*word).to_owned())), "{}", key.name);
            }
        }
    }
    let (config, _) =
        load("[[broker]]\nbrokerName = 'a'\nbrokerId = '1'\nbrokerRole = 'slave'", &fake_host(&[], &[])).unwrap();
    assert_eq!(config.brokers[0].role, Role::Slave);
}

#[test]
fn the_stage_of_a_security_directory_is_read_in_any_letter_case() {
    let is_closed = |stage: &str| {
        let host = fake_host(&[], &[]);
        let text = format!("[security]\ndirectory = '/s'\nstage = '{stage}'\n[namesrv]");
        let document = crate::raw::parse_toml(&Path::new("c").into(), &text, &mut Default::default());
        let expanded = crate::security_directory::expand(&document.unwrap(), &host, &mut Default::default());
        expanded.security.unwrap().entries.iter().any(|entry| entry.key.ends_with("require_credentials"))
    };
    assert_eq!(["Prepare", "SERVERS"].map(is_closed), [false, true]);
}

#[test]
fn a_form_that_java_or_this_key_reads_differently_gets_a_warning() {
    for (line, warning) in [
        ("flushDiskType=sync_flush", "Java ignores"),
        ("namesrvAddr=a:1|b:2", "cannot be a host"),
        ("namesrvAddr=http://a:1", "cannot be a host"),
        ("authenticationWhitelist=10;11", "only a comma"),
        ("configBlackList=a,b", "only a semicolon"),
        ("dLegerPeers=n0-a:1，n1-b:2", "only a semicolon"),
        ("quota.topic.send_messages_per_second=1000，orders=50", "only a semicolon"),
    ] {
        assert!(diagnostics_of(line).contains(warning), "{line}: {}", diagnostics_of(line));
    }
    for line in [
        "flushDiskType=SYNC_FLUSH",
        "namesrvAddr=my_host.example:1，[::1]:2;0:0:0:0:0:0:0:1:3;[fe80::1%2]:4",
        "authenticationWhitelist=10,11",
        "quota.topic.send_messages_per_second=1000;orders=50",
    ] {
        let text = diagnostics_of(line);
        assert!(
            !["Java ignores", "cannot be a host", "only a", "expected"].iter().any(|it| text.contains(it)),
            "{text}"
        );
    }
}

/// Another reading would open requests, or lift a quota of "1,000".
#[test]
fn whitelists_and_quotas_keep_their_one_separator() {
    let whitelist = Section::Broker.parse_value("authenticationWhitelist", "10;11");
    assert_eq!(whitelist, Some(Value::List(vec!["10;11".to_owned()], ',')));
    assert_eq!(read(Kind::Rates, "1,000"), None);
}

/// Splitting these would add members to a running group, show messages under more names, or allow more ciphers.
#[test]
fn an_item_that_a_release_accepted_with_a_separator_stays_one_item() {
    for (name, text) in [
        ("dLegerPeers", "n0-a:1,n1-b:2"),
        ("controllerDLegerPeers", "n0-a:1，n1-b:2，n2-c:3"),
        ("host_names", "a,b"),
        ("configBlackList", "a,b"),
        ("ciphers", "a;b"),
    ] {
        let keys = Vec::from_iter(Section::ALL.into_iter().flat_map(Section::keys).filter(|key| key.name == name));
        assert!(!keys.is_empty(), "{name}");
        for key in keys {
            for raw in [RawValue::Text(text.to_owned()), RawValue::List(vec![text.to_owned()])] {
                assert!(matches!(key.kind.read(&raw), Some(Value::List(items, _)) if items == [text]), "{name}");
            }
        }
    }
}
