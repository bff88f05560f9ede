//! Tests of ACL 1.0 (`plain_acl.yml`) and its migration to ACL 2.0.

use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::requests::Port;
use proptest::prelude::*;

use super::{fixed_seed_config, ip, request_with_all_fields, served_codes};
use crate::*;

const FILE: &str = "
globalWhiteRemoteAddresses:
- 10.10.103.*
accounts:
- accessKey: shipping
  secretKey: 12345678
  whiteRemoteAddress:
  admin: false
  defaultTopicPerm: SUB
  topicPerms:
  - orders=PUB
  - typo=pub
  groupPerms:
  - g=SUB
- accessKey: operator
  secretKey: 12345678
  whiteRemoteAddress: 192.168.1.{1,2}
  admin: true
";

fn parse(text: &str) -> Result<PlainAcl, PlainAclError> {
    PlainAcl::parse([("plain_acl.yml", text)])
}

fn signed_request(user: &str, code: i32, topic: &str, group: &str) -> Command {
    let mut request = request_with_all_fields(code, topic, group);
    Credentials::new(user, "12345678").sign(&mut request);
    request
}

#[test]
fn whitelisted_addresses_are_admitted_without_a_signature() {
    let acl = parse(FILE).unwrap();
    let mut request = request_with_all_fields(DELETE_TOPIC_IN_BROKER, "t", "g");
    assert_eq!(acl.check(&request, ip("10.10.103.7")), Ok(PlainAllowReason::GlobalAddress));
    assert_eq!(acl.check(&request, ip("192.168.1.2")), Err(AuthenticationError::Unsigned.into()));
    request.ext.set_text(ACCESS_KEY_FIELD, "operator");
    assert_eq!(acl.check(&request, ip("192.168.1.2")), Ok(PlainAllowReason::AccountAddress("operator")));
    assert_eq!(acl.check(&request, ip("192.168.1.3")), Err(AuthenticationError::WrongSignature.into()));
}

#[test]
fn resuming_a_transaction_check_needs_pub_on_the_stored_topic_or_an_administrator() {
    let acl = parse(FILE).unwrap();
    let request = request_with_all_fields(RESUME_CHECK_HALF_MESSAGE, "orders", "g");
    let actions = RecordActions::for_request(&request).unwrap();
    let rights = acl.record_rights("shipping", actions).expect("the account is restricted");
    assert_eq!(["orders", "other"].map(|topic| rights.allows(ResourceKind::Topic, topic)), [true, false]);
    assert_eq!(acl.record_rights("operator", actions), None);
}

#[test]
fn every_way_to_send_or_consume_is_checked() {
    let acl = parse(FILE).unwrap();
    let allows = |code, topic, group| acl.check(&signed_request("shipping", code, topic, group), ip("::1")).is_ok();
    for code in [SEND_MESSAGE, SEND_MESSAGE_V2, SEND_BATCH_MESSAGE, SEND_REPLY_MESSAGE, RECALL_MESSAGE] {
        let topics = ["orders", "RMQ_SYS_TRACE_TOPIC", "%RETRY%g", "other", "typo", "%RETRY%h"];
        assert_eq!(topics.map(|topic| allows(code, topic, "g")), [true, true, true, false, false, false], "{code}");
    }
    for code in [PULL_MESSAGE, LITE_PULL_MESSAGE, POP_MESSAGE, PEEK_MESSAGE, POP_LITE_MESSAGE, HEART_BEAT] {
        let pairs = [("other", "g"), ("orders", "g"), ("other", "h")];
        assert_eq!(pairs.map(|(topic, group)| allows(code, topic, group)), [true, false, false], "{code}");
    }
    // Only administrators may create or delete topics (17, 18, 215) and groups (200, 207, 225), or change the broker's
    // configuration (25).
    for code in [17, 18, 25, 200, 207, 215, 225, DELETE_EXPIRED_COMMITLOG, AUTH_LIST_USER] {
        assert!(!allows(code, "orders", "g"), "{code}");
    }
    assert!(allows(GET_MAX_OFFSET, "typo", "h"));
    assert_eq!(
        acl.warnings(),
        [r#"plain_acl.yml: line 12: the unknown permission "pub" in topicPerms counts as DENY"#]
    );
}

#[test]
fn address_patterns_have_their_java_meaning() {
    for (pattern, inside, outside) in [
        ("10.0.0.1", "::ffff:10.0.0.1", "10.0.0.10"),
        ("10.0.0.1,10.0.0.3", "10.0.0.3", "10.0.0.2"),
        ("10.0.0.1-9", "10.0.0.9", "10.0.0.10"),
        ("10.1-2.*.*", "10.2.255.255", "10.3.0.0"),
        ("10.0.*.7", "10.0.3.4", "10.1.0.7"),
        ("fd00::{1,A}", "fd00::a", "fd00::2"),
        ("fd00::5:*", "fd00::5:ffff", "fd00::6:0"),
        ("fd00::1-f:*", "fd00::f:1", "fd00::10:1"),
        ("fd00::1-f", "fd00::f", "0.0.0.1"),
    ] {
        let acl = parse(&format!("globalWhiteRemoteAddresses: ['{pattern}']")).unwrap();
        let request = Command::default();
        assert_eq!(
            [inside, outside].map(|address| acl.check(&request, ip(address)).is_ok()),
            [true, false],
            "{pattern}"
        );
    }
    for pattern in ["host", "10.0.0", "10.*", "*.0.0.1", "10.0.0.9-1", "10.0.0.1-256", "10.0.0.0/8", "10.0.0.1{1}"] {
        assert!(parse(&format!("globalWhiteRemoteAddresses: ['{pattern}']")).is_err(), "{pattern}");
    }
}

#[test]
fn errors_locate_the_mistake_and_do_not_reveal_secrets() {
    for (text, expected) in [
        ("accounts:\n- accessKey: shipping\n  admin: hunter22", "line 3"),
        ("accounts:\n- secretKey: 'hunter22\n", "YAML"),
        ("accounts:\n- {accessKey: shipping, secretKey: hunter}", "account 1: secretKey must have at least 7"),
        ("accounts:\n- {accessKey: shipping, secretKey: hunter22, topicPerms: [t]}", "is not a permission"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(
            error.starts_with("plain_acl.yml: ") && error.contains(expected) && !error.contains("hunter"),
            "{error}"
        );
    }
    for empty in ["", "# comment\n", "accounts:\nglobalWhiteRemoteAddresses:\ndataVersion: [{counter: 1}]"] {
        assert_eq!(parse(empty), Ok(PlainAcl::default()), "{empty:?}");
    }
}

#[test]
fn the_first_definition_of_a_duplicate_account_wins() {
    let other = "accounts: [{accessKey: shipping, secretKey: 00000000}]";
    let acl = PlainAcl::parse([("a.yml", other), ("b.yml", FILE)]).unwrap();
    assert_eq!((acl.account_count(), acl.secret("shipping")), (2, Some(&"00000000".into())));
}

#[test]
fn migration_reports_what_it_leaves_out() {
    let extra = "- {accessKey: limited, secretKey: 12345678, admin: true, topicPerms: ['a*=PUB']}";
    let (table, notes) = parse(&format!("{FILE}{extra}")).unwrap().migrate();
    let users: Vec<_> = table.users().map(|user| (&*user.name, user.is_super)).collect();
    assert_eq!(users, [("limited", false), ("operator", true), ("shipping", false)]);
    assert!(!table.decide("limited", &Resource::topic("ab"), Action::Pub, ip("::1")).is_allowed());
    let expected = [
        MigrationNote::GlobalAddress("10.10.103.*".into()),
        MigrationNote::RestrictedAdmin("limited".into()),
        MigrationNote::InvalidName("limited".into(), "a*".into()),
        MigrationNote::AccountAddress("operator".into(), "192.168.1.{1,2}".into()),
        MigrationNote::UncheckedRequests,
    ];
    assert_eq!(notes, expected);
}

/// A regular expression for a permission in the file, including the invalid ones `ANY` and `pub`.
const PERMISSION: &str = "(PUB|SUB|PUB\\|SUB|DENY|ANY|pub)";
const TOPIC: &str = "(a|ab|%RETRY%a|%DLQ%a|RMQ_SYS_TRACE_TOPIC)";

fn strings_matching(pattern: &str) -> impl Strategy<Value = String> + use<> {
    prop::string::string_regex(pattern).unwrap()
}

proptest! {
    #![proptest_config(fixed_seed_config())]

    #[test]
    fn migration_grants_no_new_rights_and_keeps_the_rights_to_send_and_consume(
        is_admin in any::<bool>(),
        defaults in [PERMISSION, PERMISSION],
        topics in prop::collection::vec(strings_matching(&format!("({TOPIC}|a\\*|\\*)={PERMISSION}")), 0..4),
        groups in prop::collection::vec(strings_matching(&format!("(a|b|a\\*)={PERMISSION}")), 0..3),
        (topic, group) in (TOPIC, "(a|b|ab)"),
    ) {
        let acl = parse(&format!(
            "accounts: [{{accessKey: account, secretKey: 12345678, admin: {is_admin}, defaultTopicPerm: {}, \
             defaultGroupPerm: {}, topicPerms: {topics:?}, groupPerms: {groups:?}}}]",
            defaults[0], defaults[1],
        )).unwrap();
        let (table, _) = acl.migrate();
        let request = signed_request("account", 0, &topic, &group);
        let user = table.authenticate(&Signature::from_command(&request).unwrap()).unwrap();
        for code in served_codes(Port::Broker) {
            let request = signed_request("account", code, &topic, &group);
            let was_allowed = acl.check(&request, ip("::1")).is_ok();
            let is_allowed = user.authorize(&required_rights(Port::Broker, &request, "c").unwrap(), ip("::1")).is_ok();
            prop_assert!(was_allowed || !is_allowed, "code {code} is allowed only after the migration");
            let must_keep_right =
                matches!(code, SEND_MESSAGE | PULL_MESSAGE | POP_MESSAGE | HEART_BEAT | UPDATE_AND_CREATE_TOPIC);
            prop_assert!(!must_keep_right || was_allowed == is_allowed, "code {code} is no longer allowed");
        }
    }

    #[test]
    fn a_corrupt_file_is_rejected_or_migrates_to_a_valid_table(
        at in 0..FILE.len(),
        insert in "[-*:{}&,=\\[ \n.0é]{1,3}",
    ) {
        if let Ok(acl) = parse(&[&FILE[..at], &insert, &FILE[at..]].concat()) {
            let (table, _) = acl.migrate();
            prop_assert_eq!(AccessTable::from_json(&table.to_json()), Ok(table));
        }
    }
}

#[test]
fn an_unknown_key_of_an_account_is_reported() {
    let text = "accounts:\n- {accessKey: shipping, secretKey: hunter22, topicPerm: [secret=DENY]}";
    let acl = parse(text).unwrap();
    assert!(matches!(acl.warnings(), [warning] if warning.contains("account 1 has an unknown key")));
}
