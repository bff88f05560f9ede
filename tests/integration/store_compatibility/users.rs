//! The users and policies of the fixture stores, from format version 3 on.

use crate::access::user_admin::{UserAdmin, create_user, delete_user, grant, revoke, update_user};
use crate::support::TestResult;

/// The broker setting that creates the super user `inner`, as which the replicas exchange their users.
pub const CONFIG_LINE: &str =
    "innerClientAuthenticationCredentials = '{\"accessKey\":\"inner\",\"secretKey\":\"inner-password\"}'\n";

fn admin() -> UserAdmin {
    UserAdmin::new("inner", "inner-password")
}

/// Creates users, and then changes a password, revokes a right, disables one user and deletes another.
pub async fn write(master: &str) {
    let changes = [
        create_user("alice", "first", "Normal"),
        create_user("bob", "b", "Normal"),
        create_user("carol", "c", "Normal"),
        grant("alice", "Topic:orders"),
        grant("alice", "Topic:payments"),
        revoke("alice", "Topic:payments"),
        update_user("alice", "password", "second"),
        update_user("bob", "userStatus", "disable"),
        delete_user("carol"),
    ];
    for change in changes {
        admin().until_acknowledged(master, change).await;
    }
}

const EXPECTED: [&str; 3] = ["alice:second Topic:orders", "bob:b disabled", "inner:inner-password"];

/// Waits until a replica has all changes of [`write`].
pub async fn wait_until_replicated(replica: &str) {
    admin().until_users(replica, &EXPECTED).await;
}

/// Checks that a broker has all changes of [`write`].
pub async fn check(broker: &str) -> TestResult<()> {
    assert_eq!(admin().users(broker).await?, EXPECTED, "at {broker}");
    Ok(())
}
