//! Migration from ACL 1.0 to ACL 2.0. The result allows nothing that ACL 1.0 refuses.

use std::fmt;

use mqcontainer_protocol::body::access::{PolicyInfo, UserInfo};
use mqcontainer_protocol::topic_name;

use super::{Account, Grants, PlainAcl};
use crate::{
    AccessTable, Action, Actions, AddressList, EditError, Effect, PolicyEntry, PolicyType, ResourceKind,
    ResourcePattern,
};

/// Something that ACL 1.0 allows and the migrated users and policies do not. The `Display` text includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrationNote {
    /// An item of `globalWhiteRemoteAddresses`.
    GlobalAddress(String),
    /// An account, and its `whiteRemoteAddress`.
    AccountAddress(String, String),
    /// An administrator account that has `topicPerms` or `groupPerms`. It becomes a normal user, not a super user.
    RestrictedAdmin(String),
    /// An account, and a topic or group name in its permissions that a policy cannot hold: the name is empty, or ends
    /// with `*`, which ACL 2.0 would read as a wildcard.
    InvalidName(String, String),
    /// An account that cannot become a user, and the reason.
    Skipped(String, EditError),
    /// Queries and offset resets, which ACL 1.0 allows to every account.
    UncheckedRequests,
}

impl fmt::Display for MigrationNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MigrationNote::GlobalAddress(pattern) => write!(
                f,
                "globalWhiteRemoteAddresses {pattern:?} is not migrated; clients and slaves at these addresses need \
                 credentials"
            ),
            MigrationNote::AccountAddress(account, pattern) => write!(
                f,
                "account {account:?}: whiteRemoteAddress {pattern:?} is not migrated; clients at these addresses need \
                 the secret key and are held to the policies"
            ),
            MigrationNote::RestrictedAdmin(account) => write!(
                f,
                "account {account:?} is an administrator with topicPerms or groupPerms, so it becomes a normal user \
                 that may also create and delete topics and groups; grant it Update on the cluster if it needs more"
            ),
            MigrationNote::InvalidName(account, name) => write!(
                f,
                "account {account:?}: {name:?} is not migrated, because no topic or group can have this name and ACL \
                 1.0 has no wildcards"
            ),
            MigrationNote::Skipped(account, error) => write!(f, "account {account:?} is not migrated: {error}"),
            MigrationNote::UncheckedRequests => f.write_str(
                "ACL 1.0 allows queries and offset resets to every account; grant Get, List or Update to the users \
                 that need them",
            ),
        }
    }
}

impl PlainAcl {
    /// Converts the accounts to ACL 2.0 users and policies, and lists what those cannot express.
    #[must_use]
    pub fn migrate(&self) -> (AccessTable, Vec<MigrationNote>) {
        let mut table = AccessTable::default();
        let mut notes: Vec<_> =
            self.global_whitelist.iter().map(|pattern| MigrationNote::GlobalAddress(pattern.text.clone())).collect();
        for (name, account) in &self.accounts {
            if let Some(pattern) = &account.whitelisted_addresses {
                notes.push(MigrationNote::AccountAddress(name.clone(), pattern.text.clone()));
            }
            let user = UserInfo {
                password: Some(account.secret.expose().to_owned()),
                user_status: None,
                user_type: account.is_unrestricted().then(|| "Super".to_owned()),
                username: name.clone(),
            };
            let policies =
                if account.is_unrestricted() { Vec::new() } else { convert_permissions(name, account, &mut notes) };
            if let Err(error) = table.import(&user, &policies) {
                notes.push(MigrationNote::Skipped(name.clone(), error));
            }
        }
        if table.users().any(|user| !user.is_super) {
            notes.push(MigrationNote::UncheckedRequests);
        }
        (table, notes)
    }
}

/// Converts the permissions of the account `name` into policies, and adds to `notes` what they cannot express.
fn convert_permissions(name: &str, account: &Account, notes: &mut Vec<MigrationNote>) -> Vec<PolicyInfo> {
    if account.is_admin {
        notes.push(MigrationNote::RestrictedAdmin(name.to_owned()));
    }
    let mut topics = account.topics.clone();
    // ACL 1.0 lets every account send to the trace topic.
    topics.by_name.insert(topic_name::TRACE.to_owned(), topics.get(topic_name::TRACE) | Action::Pub);
    let mut entries = Vec::new();
    for (kind, mut grants) in [(ResourceKind::Topic, topics), (ResourceKind::Group, account.groups.clone())] {
        let invalid = grants.by_name.extract_if(.., |resource, _| resource.is_empty() || resource.ends_with('*'));
        notes.extend(invalid.map(|(resource, _)| MigrationNote::InvalidName(name.to_owned(), resource)));
        add_entries(kind, &grants, account.is_admin, &mut entries);
    }
    let to_policy = |entry: &PolicyEntry| PolicyInfo {
        entries: vec![entry.to_info()],
        policy_type: Some(entry.policy.to_string()),
    };
    entries.iter().map(to_policy).collect()
}

/// Converts an account's topic or group permissions into policy entries. In ACL 1.0, a topic's or group's own
/// permission replaces the default permission. In ACL 2.0, it becomes an entry of the Custom policy, and actions that
/// the entry does not mention fall through to the Default policy, which must therefore deny them. For example, a
/// default of `PUB|SUB` with `orders=SUB` needs a Default entry that denies Pub on `orders`.
fn add_entries(kind: ResourceKind, grants: &Grants, is_admin: bool, entries: &mut Vec<PolicyEntry>) {
    // `sources` restricts an entry to certain client addresses. The empty list means no restriction.
    let mut add = |policy, resource, actions: Actions, effect| {
        if actions != Actions::default() {
            let actions = actions.iter().collect();
            entries.push(PolicyEntry { policy, resource, actions, sources: AddressList::default(), effect });
        }
    };
    let default = if is_admin { grants.default | Action::Create | Action::Delete } else { grants.default };
    add(PolicyType::Default, ResourcePattern::Kind(kind), default, Effect::Allow);
    for (name, granted) in &grants.by_name {
        let resource = ResourcePattern::Literal(kind, name.clone());
        let denied = grants.default.iter().filter(|action| !granted.contains(*action)).collect();
        add(PolicyType::Custom, resource.clone(), *granted, Effect::Allow);
        add(PolicyType::Default, resource, denied, Effect::Deny);
    }
}
