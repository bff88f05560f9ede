//! The YAML files of ACL 1.0, read as Java 4.9.8 reads them.
//!
//! Of a key that occurs twice, the last occurrence counts. The keys of an account match in any letter case and with any
//! `_` and `-`, because Java fills in accounts with fastjson. Whatever Java would ignore causes a warning.

use std::collections::BTreeMap;

use mqcontainer_protocol::json::is_same_name;
use mqcontainer_protocol::topic_name::RETRY_PREFIX;

use super::{Account, AddressPattern, Grants, PlainAcl};
use crate::yaml::{Member, Node, YamlError};
use crate::{Action, Actions};

/// Maximum size of one ACL 1.0 file.
pub(crate) const PLAIN_FILE_BYTES_MAX: usize = 4 << 20;

/// Maximum number of warnings about one file.
const WARNINGS_MAX: usize = 100;

/// Minimum length of an access key or secret key, in UTF-16 units. Java rejects a file with a shorter key.
const KEY_LENGTH_MIN: usize = 7;

const GLOBAL_ADDRESSES: &str = "globalWhiteRemoteAddresses";

/// The top-level keys. Java writes `dataVersion`, which has no effect on access.
const FILE_KEYS: [&str; 3] = [GLOBAL_ADDRESSES, "accounts", "dataVersion"];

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

/// The reason why an ACL 1.0 file is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {reason}")]
pub struct PlainAclError {
    file: String,
    reason: String,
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
            let (file, content) = (name.as_ref(), content.as_ref());
            let error = |reason| PlainAclError { file: file.to_owned(), reason };
            if content.len() > PLAIN_FILE_BYTES_MAX {
                return Err(error(format!("the file is larger than {PLAIN_FILE_BYTES_MAX} bytes")));
            }
            let mut reader = FileReader { acl: &mut acl, file, warning_count: 0 };
            reader.read(content).map_err(|mistake| error(mistake.to_string()))?;
        }
        Ok(acl)
    }
}

/// The values of a map by the names in `FILE_KEYS` or `ACCOUNT_KEYS`.
type Fields<'n, 'a> = BTreeMap<&'static str, &'n Node<'a>>;

/// Adds the content of one file to `acl`.
struct FileReader<'r> {
    acl: &'r mut PlainAcl,
    file: &'r str,
    warning_count: usize,
}

impl FileReader<'_> {
    fn read(&mut self, content: &str) -> Result<(), YamlError> {
        let root = Node::parse(content)?;
        let fields = self.fields(root.members("the file")?, "the file", &FILE_KEYS, |written, key| written == key);
        for item in items(&fields, GLOBAL_ADDRESSES)? {
            let pattern = self.address_pattern(item, GLOBAL_ADDRESSES)?;
            self.acl.global_whitelist.extend(pattern);
        }
        for (index, account) in items(&fields, "accounts")?.enumerate() {
            let owner = format!("account {}", index + 1);
            let fields = self.fields(account.members(&owner)?, &owner, &ACCOUNT_KEYS, is_account_key);
            self.add_account(account, &fields)
                .map_err(|YamlError { line, reason }| YamlError { line, reason: format!("{owner}: {reason}") })?;
        }
        Ok(())
    }

    fn warn(&mut self, line: usize, text: &str) {
        self.warning_count += 1;
        if self.warning_count <= WARNINGS_MAX {
            self.acl.warnings.push(format!("{}: line {line}: {text}", self.file));
        } else if self.warning_count == WARNINGS_MAX + 1 {
            self.acl.warnings.push(format!("{}: further warnings are left out", self.file));
        }
    }

    /// Assigns `members` to `keys`, and warns about every member that has no effect, because it may hold DENY entries.
    /// An unknown key is not quoted, because a typo can turn part of a secret into a key.
    fn fields<'n, 'a>(
        &mut self,
        members: &'n [Member<'a>],
        owner: &str,
        keys: &[&'static str],
        is_key: fn(&str, &str) -> bool,
    ) -> Fields<'n, 'a> {
        let mut fields = Fields::new();
        for member in members {
            let problem = match keys.iter().find(|key| is_key(member.key(), key)) {
                None => format!("an unknown key, which is ignored as in Java; the keys are {}", keys.join(", ")),
                Some(key) => match fields.insert(key, &member.value) {
                    Some(_) => format!("{key} more than once; as in Java, its earlier value is ignored"),
                    None => continue,
                },
            };
            self.warn(member.line(), &format!("{owner} has {problem}"));
        }
        fields
    }

    fn add_account(&mut self, node: &Node<'_>, fields: &Fields<'_, '_>) -> Result<(), YamlError> {
        let is_admin = fields.get("admin").map_or(Ok(false), |value| value.bool("admin"))?;
        let access_key = self.credential(node, fields, "accessKey")?;
        let secret = self.credential(node, fields, "secretKey")?.into();
        let mut topics = self.default_grants(fields, "defaultTopicPerm")?;
        let mut groups = self.default_grants(fields, "defaultGroupPerm")?;
        for item in items(fields, "groupPerms")? {
            let (name, actions) = self.grant(item, "groupPerms")?;
            groups.by_name.insert(name.to_owned(), actions);
        }
        for item in items(fields, "topicPerms")? {
            let (name, actions) = self.grant(item, "topicPerms")?;
            match name.strip_prefix(RETRY_PREFIX) {
                Some(group) => groups.by_name.insert(group.to_owned(), actions),
                None => topics.by_name.insert(name.to_owned(), actions),
            };
        }
        let whitelisted_addresses = match self.single_value(fields, "whiteRemoteAddress") {
            Some(value) => self.address_pattern(value, "whiteRemoteAddress")?,
            None => None,
        };
        if self.acl.accounts.contains_key(&access_key) {
            self.warn(node.line, &format!("account {access_key:?} is defined again; only its first definition counts"));
            return Ok(());
        }
        self.acl.accounts.insert(access_key, Account { secret, whitelisted_addresses, is_admin, topics, groups });
        Ok(())
    }

    /// Returns the access key or the secret key of `account`.
    fn credential(&mut self, account: &Node<'_>, fields: &Fields<'_, '_>, key: &str) -> Result<String, YamlError> {
        let value = fields.get(key).ok_or_else(|| account.error(format!("{key} is missing")))?;
        let text = value.text(key)?.unwrap_or_default();
        if text.encode_utf16().count() < KEY_LENGTH_MIN {
            return Err(value.error(format!("{key} must have at least {KEY_LENGTH_MIN} characters")));
        }
        if value.plain_text().is_some_and(may_be_rewritten_by_java) {
            let warning =
                format!("{key} is used as written, but Java may read it as a number or date; put it in quotes");
            self.warn(value.line, &warning);
        }
        Ok(text.to_owned())
    }

    /// Returns the value of a key that grants something and takes no list. Java reads a list there as a text that
    /// grants nothing.
    fn single_value<'n, 'a>(&mut self, fields: &Fields<'n, 'a>, key: &str) -> Option<&'n Node<'a>> {
        let value = *fields.get(key)?;
        if value.is_list() {
            self.warn(value.line, &format!("{key} is a list, so it grants nothing, as in Java; write a single value"));
            return None;
        }
        Some(value)
    }

    fn default_grants(&mut self, fields: &Fields<'_, '_>, key: &str) -> Result<Grants, YamlError> {
        let mut grants = Grants::default();
        if let Some(value) = self.single_value(fields, key)
            && let Some(permission) = value.text(key)?
        {
            grants.default = self.actions(permission, value.line, key);
        }
        Ok(grants)
    }

    /// Reads an item of `topicPerms` or `groupPerms`, such as `orders=PUB`.
    fn grant<'n>(&mut self, item: &'n Node<'_>, key: &str) -> Result<(&'n str, Actions), YamlError> {
        let text = item.text(&format!("an item of {key}"))?.unwrap_or_default();
        match text.split('=').filter(|part| !part.is_empty()).collect::<Vec<_>>()[..] {
            [name, permission] => Ok((name.trim(), self.actions(permission, item.line, key))),
            _ => Err(item.error(format!("{text:?} in {key} is not a permission such as orders=PUB|SUB"))),
        }
    }

    fn actions(&mut self, permission: &str, line: usize, key: &str) -> Actions {
        match permission.trim() {
            "PUB" => Action::Pub.into(),
            "SUB" => Action::Sub.into(),
            "PUB|SUB" | "SUB|PUB" => Action::Pub | Action::Sub,
            "DENY" => Actions::default(),
            _ => {
                self.warn(line, &format!("the unknown permission {permission:?} in {key} counts as DENY"));
                Actions::default()
            }
        }
    }

    fn address_pattern(&mut self, value: &Node<'_>, key: &str) -> Result<Option<AddressPattern>, YamlError> {
        let Some(text) = value.text(key)?.map(str::trim).filter(|text| !text.is_empty()) else { return Ok(None) };
        let pattern = AddressPattern::parse(text).ok_or_else(|| {
            let examples = "10.0.0.1, 10.0.0.{1,2}, 10.0.0.1-9 or 10.0.*.*";
            value.error(format!("{text:?} in {key} is not an address pattern such as {examples}"))
        })?;
        if pattern.is_empty() {
            self.warn(value.line, &format!("{text:?} in {key} matches no address, as in Java"));
        }
        Ok(Some(pattern))
    }
}

/// Returns the items of the list under `key`, or none if the key is missing.
fn items<'n, 'a>(
    fields: &Fields<'n, 'a>,
    key: &str,
) -> Result<impl Iterator<Item = &'n Node<'a>> + use<'n, 'a>, YamlError> {
    let list = fields.get(key).map(|&list| list.items(key)).transpose()?;
    Ok(list.unwrap_or_default().iter().map(|item| &**item))
}

/// Returns whether fastjson takes `written` for `key`. It also accepts `is` before the name of a boolean.
fn is_account_key(written: &str, key: &str) -> bool {
    is_same_name(written, key) || key == "admin" && written.strip_prefix("is").is_some_and(|it| is_same_name(it, key))
}

/// Returns whether a scalar without quotes looks like a number or date other than a decimal integer. Java converts such
/// a value and formats it again, so `012345670`, which is octal, becomes `2739128`.
fn may_be_rewritten_by_java(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    if unsigned.bytes().all(|byte| byte.is_ascii_digit()) {
        return unsigned.starts_with('0') && !unsigned.contains(['8', '9']);
    }
    let is_hexadecimal = unsigned.strip_prefix("0x").is_some_and(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()));
    is_hexadecimal || unsigned.bytes().all(|byte| byte.is_ascii_digit() || b"+-_.:eE".contains(&byte))
}
