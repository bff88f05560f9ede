//! The YAML files of ACL 1.0.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{Account, AddressPattern, Grants, PlainAcl};
use crate::auth::{Action, Actions};
use crate::protocol::topic_name::RETRY_PREFIX;

/// Maximum size of one ACL 1.0 file.
pub const PLAIN_FILE_BYTES_MAX: usize = 4 << 20;

/// Minimum number of characters in an access key or secret key. Java rejects a file with a shorter key.
const KEY_LENGTH_MIN: usize = 7;

/// The reason why an ACL 1.0 file is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {reason}")]
pub struct PlainAclError {
    file: String,
    reason: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AclFile {
    global_white_remote_addresses: Option<Vec<Option<String>>>,
    accounts: Option<Vec<AccountEntry>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AccountEntry {
    access_key: Option<String>,
    secret_key: Option<String>,
    white_remote_address: Option<String>,
    admin: Option<bool>,
    default_topic_perm: Option<String>,
    default_group_perm: Option<String>,
    topic_perms: Option<Vec<String>>,
    group_perms: Option<Vec<String>>,
}

/// The YAML keys of [`AccountEntry`].
const ACCOUNT_KEYS: [&str; 8] = [
    "accessKey",
    "secretKey",
    "whiteRemoteAddress",
    "admin",
    "defaultTopicPerm",
    "defaultGroupPerm",
    "topicPerms",
    "groupPerms",
];

/// The YAML keys that each account of a file has, including unknown ones.
#[derive(Default, Deserialize)]
struct FileKeys {
    accounts: Vec<BTreeMap<String, IgnoredAny>>,
}

impl PlainAcl {
    /// Parses files, each given by its name and content. If two accounts have the same access key, the first account
    /// counts, so the order of the files matters. Java reads the files below `conf/acl` first and `conf/plain_acl.yml`
    /// last.
    ///
    /// # Errors
    /// A file is too large or malformed, or has an invalid account or address.
    pub fn parse(
        files: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<PlainAcl, PlainAclError> {
        let mut acl = PlainAcl::default();
        for (name, content) in files {
            let (file, first_new_warning) = (name.as_ref(), acl.warnings.len());
            acl.add_file(content.as_ref()).map_err(|reason| PlainAclError { file: file.to_owned(), reason })?;
            acl.warnings[first_new_warning..].iter_mut().for_each(|warning| *warning = format!("{file}: {warning}"));
        }
        Ok(acl)
    }

    fn add_file(&mut self, content: &str) -> Result<(), String> {
        if content.len() > PLAIN_FILE_BYTES_MAX {
            return Err(format!("the file is larger than {PLAIN_FILE_BYTES_MAX} bytes"));
        }
        // The parser's message is left out because it quotes the file, which holds secret keys.
        let file: Option<AclFile> = serde_saphyr::from_str(content).map_err(|error| match error.location() {
            Some(location) => {
                format!("malformed YAML or unexpected value at line {}, column {}", location.line(), location.column())
            }
            None => "malformed YAML".to_owned(),
        })?;
        let AclFile { global_white_remote_addresses, accounts } = file.unwrap_or_default();
        for text in global_white_remote_addresses.unwrap_or_default() {
            self.global_whitelist.extend(parse_addresses(text.as_deref())?);
        }
        for (index, entry) in accounts.unwrap_or_default().into_iter().enumerate() {
            self.add_account(entry).map_err(|reason| format!("account {}: {reason}", index + 1))?;
        }
        self.warn_unknown_keys(content);
        Ok(())
    }

    /// Warns of unknown YAML keys in accounts, because the DENY entries under a misspelled key such as `topicPerm`
    /// would otherwise be ignored silently. The warning does not quote the unknown key, because a typo can turn part of
    /// a secret into a YAML key.
    fn warn_unknown_keys(&mut self, content: &str) {
        let FileKeys { accounts } = serde_saphyr::from_str(content).unwrap_or_default();
        for (index, account) in accounts.iter().enumerate() {
            if account.keys().any(|key| !ACCOUNT_KEYS.contains(&key.as_str())) {
                let (number, known) = (index + 1, ACCOUNT_KEYS.join(", "));
                self.warnings
                    .push(format!("account {number} has an unknown key, which is ignored; the keys are {known}"));
            }
        }
    }

    fn add_account(&mut self, entry: AccountEntry) -> Result<(), String> {
        let validate_key = |key: Option<String>, name: &str| {
            key.filter(|key| key.chars().count() >= KEY_LENGTH_MIN)
                .ok_or_else(|| format!("{name} must have at least {KEY_LENGTH_MIN} characters"))
        };
        let access_key = validate_key(entry.access_key, "accessKey")?;
        let mut parse_or_deny = |permission: &str| {
            parse_permission(permission).unwrap_or_else(|| {
                self.warnings
                    .push(format!("account {access_key:?}: the unknown permission {permission:?} counts as DENY"));
                Actions::default()
            })
        };
        let mut grants_with_default = |permission: Option<String>| Grants {
            default: permission.as_deref().map(&mut parse_or_deny).unwrap_or_default(),
            ..Grants::default()
        };
        let (mut topics, mut groups) =
            (grants_with_default(entry.default_topic_perm), grants_with_default(entry.default_group_perm));
        for item in entry.group_perms.unwrap_or_default() {
            let (name, permission) = split_item(&item)?;
            groups.by_name.insert(name.to_owned(), parse_or_deny(permission));
        }
        for item in entry.topic_perms.unwrap_or_default() {
            let (name, permission) = split_item(&item)?;
            match name.strip_prefix(RETRY_PREFIX) {
                Some(group) => groups.by_name.insert(group.to_owned(), parse_or_deny(permission)),
                None => topics.by_name.insert(name.to_owned(), parse_or_deny(permission)),
            };
        }
        let account = Account {
            secret: validate_key(entry.secret_key, "secretKey")?.into(),
            whitelisted_addresses: parse_addresses(entry.white_remote_address.as_deref())?,
            is_admin: entry.admin.unwrap_or(false),
            topics,
            groups,
        };
        match self.accounts.entry(access_key) {
            Entry::Vacant(vacant) => {
                vacant.insert(account);
            }
            Entry::Occupied(first) => {
                self.warnings
                    .push(format!("account {:?} is defined again; only its first definition counts", first.key()));
            }
        }
        Ok(())
    }
}

fn parse_addresses(text: Option<&str>) -> Result<Option<AddressPattern>, String> {
    let parse = |text: &str| {
        AddressPattern::parse(text).ok_or_else(|| {
            format!("{text:?} is not an address pattern such as 10.0.0.1, 10.0.0.{{1,2}}, 10.0.0.1-9 or 10.0.*.*")
        })
    };
    text.map(str::trim).filter(|text| !text.is_empty()).map(parse).transpose()
}

/// Splits an item of `topicPerms` or `groupPerms`, such as `orders=PUB`, into the name and the permission.
fn split_item(item: &str) -> Result<(&str, &str), String> {
    match item.split('=').filter(|part| !part.is_empty()).collect::<Vec<_>>()[..] {
        [name, permission] => Ok((name.trim(), permission)),
        _ => Err(format!("{item:?} is not a permission such as orders=PUB|SUB")),
    }
}

fn parse_permission(permission: &str) -> Option<Actions> {
    match permission.trim() {
        "PUB" => Some(Action::Pub.into()),
        "SUB" => Some(Action::Sub.into()),
        "PUB|SUB" | "SUB|PUB" => Some(Action::Pub | Action::Sub),
        "DENY" => Some(Actions::default()),
        _ => None,
    }
}
