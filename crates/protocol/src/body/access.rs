//! Bodies of the requests that manage users and policies (codes 3001 to 3010). The responses to 3005 AUTH_LIST_USER and
//! 3010 AUTH_LIST_ACL are JSON arrays of `UserInfo` and `AclInfo` respectively.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A user. In an update, an absent field keeps its value. Java: `UserInfo`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserInfo {
    /// The password in plaintext. `Debug` leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// `enable` or `disable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_status: Option<String>,
    /// `Super` or `Normal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_type: Option<String>,
    /// The user's name. A Java broker ignores this field in a request and uses the name in the request header.
    pub username: String,
}

impl fmt::Debug for UserInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserInfo")
            .field("username", &self.username)
            .field("user_type", &self.user_type)
            .field("user_status", &self.user_status)
            .finish_non_exhaustive()
    }
}

/// A user with the fields that only mqcontainer has. Java ignores them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExtendedUserInfo {
    /// Java's fields.
    #[serde(flatten)]
    pub user: UserInfo,
    /// The previous password in plaintext. Only a Proxy asks for it, and an update cannot set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_password: Option<String>,
    /// When the previous password stops working, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_password_expires_at: Option<i64>,
}

/// The policies of a user. Java: `AclInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AclInfo {
    /// The policies.
    pub policies: Vec<PolicyInfo>,
    /// The user to whom the policies apply, as `User:NAME`.
    pub subject: String,
}

/// One policy. Java: `AclInfo.PolicyInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyInfo {
    /// The entries.
    pub entries: Vec<PolicyEntryInfo>,
    /// The policy type, `Custom` or `Default`. An absent type means `Custom`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_type: Option<String>,
}

/// One rule of a policy. Java: `AclInfo.PolicyEntryInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyEntryInfo {
    /// Actions such as `Pub` and `Sub`.
    pub actions: Vec<String>,
    /// `Allow` or `Deny`.
    pub decision: String,
    /// A resource or a pattern, such as `Topic:orders*`.
    pub resource: String,
    /// The addresses and CIDR ranges of the clients to which the entry applies. An empty list means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_ips: Vec<String>,
}
