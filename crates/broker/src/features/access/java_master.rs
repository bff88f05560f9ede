//! Replication of users from a Java master. As its slave, this broker polls the master with AUTH_LIST_USER and
//! AUTH_LIST_ACL. The listed users are applied to the user set, which holds this broker's users with a stamp (time of
//! change) on each value. This module does no I/O.
//!
//! The master's listing cannot simply replace the local users. It has no versions that would show which side is newer,
//! and the Java master may be a former slave that never received this broker's users. This broker therefore adopts only
//! the differences between two consecutive listings. It keeps a local user that the master has never listed, and keeps
//! a local change to a user as long as the master's entry for that user stays the same.

use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mqcontainer_auth::AccessTable;
use mqcontainer_auth::user_set::{UserSet, to_json};
use mqcontainer_auth::users_file::JavaUserDigests;
use mqcontainer_protocol::body::access::{AclInfo, UserInfo};
use mqcontainer_protocol::ids::Millis;
use sha1::{Digest, Sha1};

/// Applies the differences between the last listing, of which `digests` remains, and this one to the user set.
pub(crate) fn adopt(
    digests: &mut JavaUserDigests,
    user_set: &mut UserSet,
    now: Millis,
    users: &[UserInfo],
    acls: &[AclInfo],
) {
    let stamp = user_set.next_stamp(now);
    let acls: HashMap<_, _> = acls.iter().map(|acl| (acl.subject.as_str(), acl.policies.as_slice())).collect();
    let mut previous_digests = std::mem::take(digests);
    for info in users {
        let name = &info.username;
        let policies = acls.get(format!("User:{name}").as_str()).copied().unwrap_or_default();
        let user_digest = BASE64_STANDARD.encode(Sha1::digest(to_json(&(info, policies))));
        if previous_digests.remove(name).as_ref() != Some(&user_digest) {
            let mut table = AccessTable::default();
            match table.import(info, policies) {
                Ok(()) => table.users().for_each(|user| user_set.put(stamp, user)),
                Err(error) => {
                    tracing::warn!(user = ?name, %error, "a user of the Java master is invalid and has no access to this broker");
                    user_set.delete(stamp, name);
                }
            }
        }
        digests.insert(name.clone(), user_digest);
    }
    // The users that remain were in the previous listing but not in this one, so the master has deleted them.
    previous_digests.keys().for_each(|name| user_set.delete(stamp, name));
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_auth::User;
    use mqcontainer_auth::testing::{describe_users, user};

    #[test]
    fn only_changes_on_the_java_master_are_adopted() {
        let (mut java_users, mut user_set) = (JavaUserDigests::default(), UserSet::default());
        let mut poll = |user_set: &mut UserSet, users: &[User]| {
            let with_password = true;
            let infos: Vec<_> = users.iter().map(|user| user.to_info(with_password)).collect();
            adopt(
                &mut java_users,
                user_set,
                Millis(1),
                &infos,
                &users.iter().filter_map(User::to_acl_info).collect::<Vec<_>>(),
            );
            describe_users(user_set)
        };
        user_set.put(user_set.next_stamp(Millis(1)), &user("own", "p", &[]));
        let listed = [user("a", "p", &["t"]), user("b", "p", &["t"]), user("c", "p", &[])];
        // `a:p Topic:t` describes user `a` with password `p` and a policy entry for topic `t`.
        assert_eq!(poll(&mut user_set, &listed), ["a:p Topic:t", "b:p Topic:t", "c:p", "own:p"]);
        user_set.delete(user_set.next_stamp(Millis(1)), "a");
        assert_eq!(poll(&mut user_set, &[listed[0].clone(), user("b", "p", &[])]), ["b:p", "own:p"]);
    }

    #[test]
    fn a_user_whose_policies_become_invalid_on_the_java_master_loses_its_access() {
        let mut java_users = JavaUserDigests::default();
        let mut user_set = UserSet::default();
        let listed = [user("a", "p", &["t"]), user("b", "p", &["t"])];
        let with_password = true;
        let infos: Vec<_> = listed.iter().map(|user| user.to_info(with_password)).collect();
        let mut acls: Vec<_> = listed.iter().filter_map(User::to_acl_info).collect();
        adopt(&mut java_users, &mut user_set, Millis(1), &infos, &acls);
        assert_eq!(describe_users(&user_set), ["a:p Topic:t", "b:p Topic:t"]);
        acls[0].policies[0].entries[0].source_ips = vec!["not an address".to_owned()];
        adopt(&mut java_users, &mut user_set, Millis(2), &infos, &acls);
        assert_eq!(describe_users(&user_set), ["b:p Topic:t"]);
    }
}
