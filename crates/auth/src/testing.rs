//! Helpers for the unit tests of access control, which create and describe ACL users.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use mqcontainer_protocol::body::access::{PolicyEntryInfo, PolicyInfo, UserInfo};

use super::user_set::UserSet;
use crate::{AccessTable, User};

/// Returns a normal user (not a super user) who may publish to `topics`.
pub fn user(name: &str, password: &str, topics: &[&str]) -> User {
    let entry = |topic| PolicyEntryInfo {
        actions: vec!["Pub".to_owned()],
        decision: "Allow".to_owned(),
        resource: format!("Topic:{topic}"),
        source_ips: Vec::new(),
    };
    let info = UserInfo { username: name.to_owned(), password: Some(password.to_owned()), ..UserInfo::default() };
    let mut table = AccessTable::default();
    table.import(&info, &[PolicyInfo { entries: topics.iter().map(entry).collect(), policy_type: None }]).unwrap();
    table.user(name).unwrap().clone()
}

/// Describes each user in `user_set` (a broker's mergeable users and policies) by its name, password and resources,
/// such as `ann:secret Topic:a Topic:b`.
pub fn describe_users(user_set: &UserSet) -> Vec<String> {
    let (table, omitted) = user_set.to_table();
    assert_eq!(omitted, []);
    let describe_user = |user: &User| {
        let resources: String = user.entries.iter().map(|entry| format!(" {}", entry.resource)).collect();
        format!("{}:{}{resources}", user.name, user.secret.expose())
    };
    table.users().map(describe_user).collect()
}
