//! Tests of the changes of ACL 2.0 users that are refused or that withdraw access.

use mqcontainer_protocol::body::access::{AclInfo, PolicyInfo, UserInfo};
use mqcontainer_protocol::ids::Millis;

use crate::*;

const BY_SUPER_USER: bool = true;

fn user(password: &str) -> UserInfo {
    UserInfo { username: "u".into(), password: Some(password.into()), ..UserInfo::default() }
}

fn table_with_user(password: &str) -> AccessTable {
    let mut table = AccessTable::default();
    table.create_user(&user(password), BY_SUPER_USER).unwrap();
    table
}

#[test]
fn a_refused_edit_changes_nothing() {
    let mut table = table_with_user("first");
    let no_entries = PolicyInfo { entries: Vec::new(), policy_type: None };
    let empty_acl = AclInfo { subject: "User:u".into(), policies: vec![no_entries] };
    assert_eq!(table.put_acl(&empty_acl), Err(EditError::Empty("policies")));
    assert_eq!(table.share_users_of(&table_with_user("second")), Err(EditError::UserExists));
    let unknown_type = UserInfo { user_type: Some("Admin".into()), ..user("second") };
    assert!(matches!(table.update_user(&unknown_type, BY_SUPER_USER), Err(EditError::Malformed(_))));
    assert_eq!(table, table_with_user("first"));
}

#[test]
fn an_expiry_that_has_passed_withdraws_the_old_password() {
    let mut table = table_with_user("first");
    let now = Millis(1_000);
    for (expires_at, accepts_old) in [(Millis(2_000), true), (now, false)] {
        table.update_user_keeping_password(&user("second"), BY_SUPER_USER, expires_at, now).unwrap();
        let accepts = |password: &str| table.user("u").unwrap().accepts(&password.into());
        assert_eq!(["first", "second"].map(accepts), [accepts_old, true]);
    }
}
