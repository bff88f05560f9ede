//! Tests of ACL 2.0 users and policies, their limits and their JSON form.

use mqcontainer_protocol::body::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use proptest::prelude::*;

use super::{fixed_seed_config, ip};
use crate::*;

fn user(name: &str, user_type: &str) -> UserInfo {
    let (password, user_type) = (Some("hunter2".into()), Some(user_type.into()));
    UserInfo { username: name.into(), password, user_type, user_status: None }
}

/// Builds the policies of user `u` from entries such as `Custom Allow Pub,Sub Topic:t 10.0.0.0/8`: the policy type, the
/// decision, the actions, the resource and optional source addresses.
fn acl(entries: &[&str]) -> AclInfo {
    let policy = |entry: &&str| {
        let words: Vec<_> = entry.split(' ').map(str::to_owned).collect();
        let actions = words[2].split_terminator(',').map(str::to_owned).collect();
        let (decision, resource, source_ips) = (words[1].clone(), words[3].clone(), words[4..].to_vec());
        let entries = vec![PolicyEntryInfo { actions, decision, resource, source_ips }];
        PolicyInfo { entries, policy_type: Some(words[0].clone()) }
    };
    AclInfo { subject: "User:u".into(), policies: entries.iter().map(policy).collect() }
}

/// Builds a table whose only user, `u`, has these policy entries.
fn table(entries: &[&str]) -> AccessTable {
    let mut table = AccessTable::default();
    table.import(&user("u", ""), &acl(entries).policies).unwrap();
    table
}

/// Returns whether user `u`, connecting from 10.0.0.1, may perform `action` on `resource`.
fn allows(table: &AccessTable, action: Action, resource: &str) -> bool {
    table.decide("u", &resource.parse().unwrap(), action, ip("10.0.0.1")).is_allowed()
}

#[test]
fn custom_precedes_default_and_the_most_specific_entry_decides() {
    let by_precedence = ["Topic:abc", "Topic:ab*", "Topic:a*", "Topic:*", "*"];
    let by_precedence: Vec<_> =
        ["Custom", "Default"].iter().flat_map(|policy| by_precedence.map(|item| (policy, item))).collect();
    for (rank, (policy, resource)) in by_precedence.iter().enumerate() {
        for (other_policy, other_resource) in &by_precedence[rank + 1..] {
            for (effect, opposite) in [("Allow", "Deny"), ("Deny", "Allow")] {
                let entries = [
                    format!("{policy} {effect} Pub {resource}"),
                    format!("{other_policy} {opposite} All {other_resource}"),
                ];
                assert_eq!(allows(&table(&[&entries[0], &entries[1]]), Action::Pub, "Topic:abc"), effect == "Allow");
            }
        }
    }
    // Between equally specific entries, `Deny` wins.
    let tie = ["Custom Allow Pub Topic:t", "Custom Deny Pub Topic:t", "Custom Allow Pub Topic:t"];
    assert!(!allows(&table(&tie), Action::Pub, "Topic:t"));
}

#[test]
fn access_to_all_topics_is_refused_if_one_topic_is_denied() {
    let table = table(&["Custom Allow All *", "Custom Deny All Topic:secret"]);
    assert!(!allows(&table, Action::Get, "Topic:*"));
    assert!(allows(&table, Action::List, "Topic:*") && allows(&table, Action::Get, "Group:*"));
}

#[test]
fn a_later_entry_replaces_the_entries_for_its_resource_in_the_same_policy() {
    let mut table = table(&["Custom Allow Pub Topic:t", "Custom Allow Get Topic:t", "Default Allow Update Topic:t"]);
    table.put_acl(&acl(&["Custom Allow Sub Topic:t"])).unwrap();
    let allowed = |table: &AccessTable| {
        [Action::Pub, Action::Get, Action::Sub, Action::Update].map(|action| allows(table, action, "Topic:t"))
    };
    assert_eq!(allowed(&table), [false, false, true, true]);
    table.delete_acl("User:u", Some("Custom"), Some("topic:t")).unwrap();
    assert_eq!(allowed(&table), [false, false, false, true]);
    table.delete_acl("User:u", None, None).unwrap();
    assert_eq!(table.delete_acl("User:u", None, None), Err(EditError::NoPolicies));
}

#[test]
fn a_deletion_that_names_no_policy_revokes_a_default_right_and_keeps_a_default_denial() {
    for entries in [
        &["Default Allow Pub Topic:t"][..],
        &["Custom Allow Pub Topic:t", "Default Allow Pub Topic:t"],
        &["Custom Allow Pub Topic:t", "Default Deny Pub Topic:t", "Default Allow Pub Topic:*"],
    ] {
        let mut table = table(&[entries, &["Default Allow Pub Topic:other"][..]].concat());
        assert!(allows(&table, Action::Pub, "Topic:t"), "{entries:?}");
        table.delete_acl("User:u", None, Some("Topic:t")).unwrap();
        assert!(!allows(&table, Action::Pub, "Topic:t") && allows(&table, Action::Pub, "Topic:other"), "{entries:?}");
    }
}

#[test]
fn a_change_with_an_invalid_part_is_rejected_entirely() {
    let mut table = table(&["Custom Allow Pub Topic:t"]);
    let before = table.clone();
    for entry in [
        "Custom Deny Pub,Subb Topic:t",
        "Custom Deny Any Topic:t",
        "Custom Deny  Topic:t",
        "Costum Deny Pub Topic:t",
        "Custom Maybe Pub Topic:t",
        "Custom Deny Pub Topic",
        "Custom Deny Pub Topic:**",
        "Custom Deny Pub Topic:t localhost/8",
    ] {
        assert!(table.put_acl(&acl(&["Custom Allow Sub Group:g", entry])).is_err(), "{entry}");
    }
    assert!(table.delete_acl("User:u", None, Some("Topik:t")).is_err());
    // The status "disabled" is invalid, because RocketMQ spells it "disable". The argument `true` says that the caller
    // is a super user.
    assert!(table.update_user(&UserInfo { user_status: Some("disabled".into()), ..user("u", "") }, true).is_err());
    assert!(table.create_user(&user("a\nb", ""), true).is_err());
    assert_eq!(table, before);
}

#[test]
fn only_super_users_manage_super_users() {
    let mut table = table(&[]);
    // The last argument of each call is whether the caller is a super user.
    assert_eq!(table.create_user(&user("root", "super"), false), Err(EditError::MayNotGrantSuper));
    assert_eq!(table.update_user(&user("u", "Super"), false), Err(EditError::MayNotGrantSuper));
    table.create_user(&user("root", "super"), true).unwrap();
    assert_eq!(table.update_user(&user("root", "Normal"), false), Err(EditError::MayNotChangeSuperUser));
    assert_eq!(table.delete_user("root", false), Err(EditError::MayNotChangeSuperUser));
    table.delete_user("root", true).unwrap();
    assert_eq!(table, self::table(&[]));
}

#[test]
fn a_full_table_rejects_additions_but_can_still_disable_a_user() {
    let entries: Vec<_> = (0..ENTRIES_PER_USER_MAX).map(|n| format!("Custom Allow Pub Topic:{n:0400}")).collect();
    let entries: Vec<_> = entries.iter().map(String::as_str).collect();
    let mut table = table(&entries);
    let is_limit_error = |result| matches!(result, Err(EditError::Limit { .. }));
    assert!(is_limit_error(table.put_acl(&acl(&["Custom Allow Pub Topic:more"]))));
    assert!(is_limit_error(table.import(&user("v", ""), &acl(&entries).policies)));
    table.update_user(&UserInfo { user_status: Some("disable".into()), ..user("u", "") }, true).unwrap();
    assert_eq!(table.decide("u", &Resource::topic("t"), Action::Pub, ip("::1")), Verdict::DisabledUser);
}

#[test]
fn unknown_versions_and_invalid_json_give_errors_that_reveal_no_content() {
    assert_eq!(AccessTable::from_json(br#"{"version":2,"users":7}"#), Err(TableError::Version(2)));
    let error = AccessTable::from_json(br#"{"version":1,"users":["hunter2"]}"#).unwrap_err();
    assert!(matches!(error, TableError::Json { line: 1, .. }));
    assert!(AccessTable::from_json(b"").is_err());
}

#[test]
fn addresses_match_regardless_of_their_notation() {
    let list: AddressList = "10.0.0.0/8, 192.168.0.1;FD00:0::1 ::ffff:172.16.0.0/112".parse().unwrap();
    for address in ["10.9.9.9", "::ffff:10.0.0.1", "192.168.0.1", "fd00::1", "172.16.3.4"] {
        assert!(list.contains(ip(address)), "{address}");
    }
    assert!(!["11.0.0.0", "192.168.0.2", "::a00:1"].iter().any(|address| list.contains(ip(address))));
    assert!(!AddressList::default().contains(ip("10.0.0.1")));
}

proptest! {
    #![proptest_config(fixed_seed_config())]

    #[test]
    fn a_table_round_trips_through_json(
        entries in prop::collection::vec(
            "(Custom|Default) (Allow|Deny) (Pub|all|Sub,Get) (\\*|(Topic|Group):[a\"é:][a*]{0,3})( 10\\.0\\.0\\.1(/8)?| ::1)?",
            0..8,
        ),
    ) {
        let table = table(&entries.iter().map(String::as_str).collect::<Vec<_>>());
        prop_assert_eq!(AccessTable::from_json(&table.to_json()), Ok(table));
    }

    #[test]
    fn resource_patterns_and_address_lists_round_trip_through_text(
        resource in "(topic|Group|:|\\*|a){0,5}",
        addresses in "(10\\.0\\.0\\.1|::|ffff:|/|8|99|,){0,6}",
    ) {
        if let Ok(pattern) = resource.parse::<ResourcePattern>() {
            prop_assert_eq!(pattern.to_string().parse(), Ok(pattern));
        }
        if let Ok(list) = addresses.parse::<AddressList>() {
            prop_assert_eq!(list.to_string().parse(), Ok(list));
        }
    }
}
