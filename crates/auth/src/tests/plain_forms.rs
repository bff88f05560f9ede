//! Tests of hand-edited and large ACL 1.0 files. Java 4.9.8 gives the same results for every file that it loads.

use std::fmt::Write;

use mqcontainer_protocol::codes::request::SEND_MESSAGE;

use super::{ip, request_with_all_fields};
use crate::{Action, PLAIN_FILE_BYTES_MAX, PlainAcl, Resource, Right};

/// An account that may send to every topic. Tests append keys to it.
const ACCOUNT: &str = "accounts:\n- accessKey: billing\n  secretKey: hunter22\n  defaultTopicPerm: PUB\n";

fn parse(text: &str) -> Result<PlainAcl, String> {
    PlainAcl::parse([("a.yml", text)]).map_err(|error| error.to_string())
}

fn with_keys(keys: &str) -> Result<PlainAcl, String> {
    parse(&format!("{ACCOUNT}  {keys}\n"))
}

fn may_send(acl: &PlainAcl, account: &str, topic: &str) -> bool {
    acl.permits(account, &Right::new(Resource::topic(topic), Action::Pub))
}

#[test]
fn a_deny_entry_counts_in_every_form_that_java_reads() {
    for keys in [
        "topic_perms: [a=DENY]",
        "topic-perms: [a=DENY]",
        "TOPICPERMS: [a=DENY]",
        "topicPerms: [b=DENY]\n  topicPerms: [a=DENY]",
        "topicPerms: [b=DENY]\n  topic_perms: [a=DENY]",
        "topic_perms: [b=DENY]\n  topicPerms: [a=DENY]",
        "topicPerms: [c=DENY,\na=DENY\n]",
        "default_topic_perm: DENY\n  topicPerms: [b=PUB]",
        "defaultTopicPerm: [PUB]\n  topicPerms: [b=PUB]",
        "<<: {topic_perms: [a=DENY]}",
        "topicPerms: [a=DENY]\n  <<: {topicPerms: [b=DENY]}",
        "<<: [{topicPerms: [a=DENY]}, {topicPerms: [b=DENY]}]",
        "<<: {topicPerms: [a=DENY]}\n  <<: {topicPerms: [b=DENY]}",
    ] {
        let verdicts = with_keys(keys).map(|acl| ["a", "b"].map(|topic| may_send(&acl, "billing", topic)));
        assert_eq!(verdicts, Ok([false, true]), "{keys}");
    }
}

#[test]
fn admin_is_converted_as_in_java() {
    let is_admin = |keys: &str| with_keys(keys).map(|acl| acl.is_admin("billing"));
    for keys in ["admin: 'true'", "admin: 1", "admin: '1'", "admin: yes", "admin: T", "Admin: on", "is_admin: true"] {
        assert_eq!(is_admin(keys), Ok(true), "{keys}");
    }
    for keys in ["admin: 'false'", "admin: 0", "admin: 2", "admin: ''", "admin:", "IsAdmin: 1", "admin: 1\n  Admin: N"]
    {
        assert_eq!(is_admin(keys), Ok(false), "{keys}");
    }
}

#[test]
fn empty_values_tags_and_document_markers_are_accepted() {
    let expected = parse(ACCOUNT).unwrap();
    for text in [
        format!("globalWhiteRemoteAddresses: ''\n{ACCOUNT}  topicPerms: ''\n"),
        format!("globalWhiteRemoteAddresses: [~, '']\n{ACCOUNT}"),
        format!("%YAML 1.1\n---\n{ACCOUNT}...\n"),
        ACCOUNT.replace("- ", "- !!org.apache.rocketmq.common.PlainAccessConfig\n  "),
        ACCOUNT.replace("Key", "_key"),
    ] {
        assert_eq!(parse(&text).as_ref(), Ok(&expected), "{text}");
    }
}

#[test]
fn whatever_has_no_effect_is_reported_with_its_line() {
    for (lines, expected) in [
        ("  topicPerms: [a=DENY]\n  topic_perms: []", "line 6: account 1 has topicPerms more than once"),
        ("topicPerms: [a=DENY]", "line 5: the file has an unknown key"),
        ("accounts: []", "line 5: the file has accounts more than once"),
        ("  whiteRemoteAddress:\n  - 10.0.0.*", "line 6: whiteRemoteAddress is a list"),
        ("  whiteRemoteAddress: 10.0.00.*", "line 5: \"10.0.00.*\" in whiteRemoteAddress matches no address"),
        ("- {accessKey: shipping, secretKey: 012345670}", "line 5: secretKey is used as written"),
    ] {
        let acl = parse(&format!("{ACCOUNT}{lines}")).unwrap();
        assert!(matches!(acl.warnings(), [warning] if warning.contains(expected)), "{:?}", acl.warnings());
        assert!(!acl.is_whitelisted(Some("billing"), ip("10.0.0.1")));
    }
    assert_eq!(with_keys(&"admin: no\n  ".repeat(500)).unwrap().warnings().len(), 101);
}

#[test]
fn a_refusal_names_the_line_the_key_and_the_cause() {
    for (keys, expected) in [
        ("topicPerms: a=DENY", "line 5: account 1: topicPerms must be a list"),
        ("group_perms:\n  - g: DENY", "line 6: account 1: an item of groupPerms must be a single value"),
        ("topicPerms: [a]", "line 5: account 1: \"a\" in topicPerms is not a permission"),
        ("admin: maybe", "line 5: account 1: admin must be true or false"),
        ("whiteRemoteAddress: host", "line 5: account 1: \"host\" in whiteRemoteAddress is not an address pattern"),
        ("admin: no\n- secretKey: hunter22", "line 6: account 2: accessKey is missing"),
        ("admin: no\n---\naccounts: [{}]", "line 7: a second YAML document"),
        ("secretKey: @hunter22", "line 5: malformed YAML at column 14: unexpected character;"),
    ] {
        let error = with_keys(keys).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter") && !error.contains('@'), "{error}");
    }
}

#[test]
fn irregular_address_patterns_have_their_java_meaning() {
    let matches = |pattern: &str, address: &str| {
        let acl = parse(&format!("globalWhiteRemoteAddresses: ['{pattern}']"));
        acl.map(|acl| acl.check(&request_with_all_fields(SEND_MESSAGE, "t", "g"), ip(address)).is_ok())
    };
    for (pattern, inside, outside) in [
        ("10.0.0.{1,2,}", "10.0.0.2", "10.0.0.3"),
        ("10.0.0.*.", "10.0.0.7", "10.0.1.7"),
        ("2001:db8:*", "2001:db8:3::1", "2001:db9::1"),
        ("2001:db8:0-5", "2001:db8:5::1", "2001:db8:6::"),
        ("2001:db8:0-5:*", "2001:db8:3::1", "2001:db8:6::"),
        ("2001:db8:0:0:0:0:0:*", "2001:db8::1", "2001:db8::3:1"),
    ] {
        assert_eq!([inside, outside].map(|address| matches(pattern, address)), [Ok(true), Ok(false)], "{pattern}");
    }
    for pattern in ["010.0.0.*", "10.0.300.*", "*.*.0.1", "10.0.0.{}"] {
        assert_eq!(matches(pattern, "10.0.0.1"), Ok(false), "{pattern}");
    }
}

#[test]
fn a_file_of_the_maximum_size_loads() {
    let last_entry = "  - last=DENY\n";
    let mut text = format!("{ACCOUNT}  topicPerms:\n");
    text += &"  - a=SUB\n".repeat((PLAIN_FILE_BYTES_MAX - text.len() - last_entry.len()) / 10);
    text += last_entry;
    let acl = parse(&text).unwrap();
    assert_eq!(["last", "other"].map(|topic| may_send(&acl, "billing", topic)), [false, true]);
    assert!(parse(&(text + last_entry)).unwrap_err().contains("larger than"));
}

#[test]
fn many_accounts_may_share_one_anchor() {
    let mut text = "accounts:\n- &base {accessKey: billing, secretKey: hunter22, topicPerms: [a=PUB]}\n".to_owned();
    for number in 0..12_000 {
        writeln!(text, "- {{<<: *base, accessKey: account{number}}}").unwrap();
    }
    let acl = parse(&text).unwrap();
    assert!(acl.account_count() == 12_001 && may_send(&acl, "account11999", "a"));
}

#[test]
fn aliases_and_nesting_are_limited() {
    let chain = |copies: usize, levels: usize| {
        let level = |level: usize| format!("k{level}: &a{level} [{}]\n", format!("*a{}, ", level - 1).repeat(copies));
        format!("k0: &a0 x\n{}", (1..levels).map(level).collect::<String>())
    };
    for (text, expected) in [
        (chain(10, 12), "with its aliases expanded"),
        (chain(1, 100), "nested more than 64 levels"),
        (format!("k: {}{}", "[".repeat(100), "]".repeat(100)), "nested more than 64 levels"),
        ("accounts: &a [*a]".to_owned(), "refers to itself"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
