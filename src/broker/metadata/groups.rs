//! Consumer groups and their settings (Java: `SubscriptionGroupManager`, `subscriptionGroup.json`).
//!
//! In DLedger mode, each change is replicated as a commit log record. An undo log holds the changes that are applied in
//! memory but not committed yet, and the records are built from its entries. An update that changes nothing gets an
//! entry too, so that its response also waits until a record is committed. In other modes, the undo log is disabled.

use std::collections::BTreeMap;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use super::snapshot::{Differences, Entries, Page, TableSnapshot};
use super::table::{Table, VersionState};
use super::undo_log::EntryChange;
use crate::env::Computation;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::body::group::{SubscriptionGroupConfig, SubscriptionGroupTable};
use crate::protocol::ids::Millis;
use crate::protocol::json;
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name;

/// Maximum number of groups per broker. A limit is needed because clients choose the names.
pub const GROUPS_MAX: usize = 200_000;

/// These and [`UNVERSIONED_SYSTEM_GROUPS`] are the built-in groups of every broker (Java:
/// `SubscriptionGroupManager.init`).
const SYSTEM_GROUPS: [&str; 6] = [
    "TOOLS_CONSUMER",
    "FILTERSRV_CONSUMER",
    "SELF_TEST_C_GROUP",
    "CID_ONS-HTTP-PROXY",
    "CID_ONSAPI_PULL",
    "CID_ONSAPI_PERMISSION",
];

/// Built-in groups that earlier releases of mqcontainer did not create. Adding them leaves the table's version
/// unchanged, so that an upgraded replica does not appear to be ahead of its master.
const UNVERSIONED_SYSTEM_GROUPS: [&str; 2] = ["CID_ONSAPI_OWNER", "CID_RMQ_SYS_TRANS"];

/// All groups of a broker.
#[derive(Debug, Default)]
pub struct Groups {
    table: Entries<SubscriptionGroupConfig>,
    /// Topics that a group may not read, in Java's layout: group -> topic -> permission bits.
    forbidden: ForbiddenTopics,
    versioning: VersionState<GroupEntry>,
}

/// A persistent (copy-on-write) map, so that a snapshot can share it.
type ForbiddenTopics = RedBlackTreeMapSync<String, BTreeMap<String, i32>>;

/// A snapshot of the groups, for reading on another thread. In DLedger mode, it leaves out uncommitted changes.
#[derive(Debug)]
pub struct CommittedGroups {
    /// The settings of the groups.
    pub configs: TableSnapshot<SubscriptionGroupConfig>,
    forbidden: ForbiddenTopics,
}

impl CommittedGroups {
    /// Copies the groups of a page, or the whole table if `page` is `None`.
    #[must_use]
    pub fn to_table(&self, page: Option<&Page>) -> SubscriptionGroupTable {
        let groups = self.configs.to_map(page);
        let forbidden: Vec<_> = match page {
            Some(_) => groups.keys().filter_map(|group| self.forbidden.get_key_value(group.as_str())).collect(),
            None => self.forbidden.iter().collect(),
        };
        SubscriptionGroupTable {
            data_version: self.configs.version,
            forbidden_table: forbidden.into_iter().map(|(group, topics)| (group.clone(), topics.clone())).collect(),
            subscription_group_table: groups,
        }
    }
}

/// Everything that the table stores for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEntry {
    /// The group's settings.
    pub config: Arc<SubscriptionGroupConfig>,
    /// Topics that the group may not read, with Java's permission bits.
    pub forbidden: BTreeMap<String, i32>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupsFile {
    #[serde(default)]
    data_version: DataVersion,
    #[serde(default)]
    forbidden_table: BTreeMap<String, BTreeMap<String, i32>>,
    subscription_group_table: BTreeMap<String, SubscriptionGroupConfig>,
}

impl Groups {
    /// Checks that `content` is a valid `subscriptionGroup.json`.
    ///
    /// # Errors
    /// The content is not JSON of the expected shape.
    pub fn validate_json(content: &[u8]) -> Result<(), json::JsonError> {
        json::from_java::<GroupsFile>(content).map(drop)
    }

    /// Parses a `subscriptionGroup.json` written by Java or mqcontainer, and adds missing system groups. `content` is
    /// `None` if the file does not exist.
    ///
    /// # Errors
    /// The content is not JSON of the expected shape.
    pub fn load(content: Option<&[u8]>, now: Millis) -> Result<Groups, json::JsonError> {
        let file: GroupsFile = content.map(json::from_java).transpose()?.unwrap_or_default();
        let mut groups = Groups {
            versioning: VersionState::with_version(file.data_version),
            forbidden: file.forbidden_table.into_iter().collect(),
            ..Groups::default()
        };
        for (name, mut group) in file.subscription_group_table {
            group.group_name.clone_from(&name);
            groups.table.insert_mut(name.into(), Arc::new(group));
        }
        for name in SYSTEM_GROUPS {
            if !groups.table.contains_key(name) {
                let broadcast = name.starts_with("CID_ONS");
                groups.put(
                    now,
                    SubscriptionGroupConfig {
                        consume_broadcast_enable: broadcast
                            || SubscriptionGroupConfig::default().consume_broadcast_enable,
                        ..default_config(name)
                    },
                );
            }
        }
        for name in UNVERSIONED_SYSTEM_GROUPS {
            if !groups.table.contains_key(name) {
                groups.table.insert_mut(name.into(), Arc::new(default_config(name)));
            }
        }
        Ok(groups)
    }

    /// Returns a snapshot of the settings of all groups, including uncommitted changes.
    #[must_use]
    pub fn snapshot(&self) -> TableSnapshot<SubscriptionGroupConfig> {
        self.versioning.snapshot(&self.table)
    }

    /// Returns a snapshot of the whole table without the uncommitted changes.
    #[must_use]
    pub fn committed_snapshot(&self) -> CommittedGroups {
        let (mut configs, mut forbidden) = (self.snapshot(), self.forbidden.clone());
        for EntryChange { name, before, .. } in self.versioning.undo_log.uncommitted() {
            set_entry((&mut configs.entries, &mut forbidden), name, before.clone());
        }
        CommittedGroups { configs, forbidden }
    }

    /// Returns a group's name, as the `Arc` that the table holds, and its settings.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<(&Arc<str>, &Arc<SubscriptionGroupConfig>)> {
        self.table.get_key_value(name)
    }

    /// Returns a group, first creating it with default settings if it is missing and may be created (Java:
    /// `findSubscriptionGroupConfig`). A group whose name starts with `CID_RMQ_SYS_` may be created even without
    /// `auto_create`.
    pub fn find_or_create(
        &mut self,
        now: Millis,
        name: &str,
        auto_create: bool,
    ) -> Option<(Arc<str>, Arc<SubscriptionGroupConfig>)> {
        if !self.table.contains_key(name) {
            let may_create = auto_create || name.starts_with(topic_name::SYSTEM_GROUP_PREFIX);
            if !may_create || topic_name::check_group(name).is_err() || self.table.size() >= GROUPS_MAX {
                return None;
            }
            self.put(now, default_config(name));
        }
        self.get(name).map(|(name, group)| (Arc::clone(name), Arc::clone(group)))
    }

    /// Like [`Groups::find_or_create`], but does not insert the group. Slaves use this because their table mirrors the
    /// master's.
    #[must_use]
    pub fn find_or_default(&self, name: &str, auto_create: bool) -> Option<(Arc<str>, Arc<SubscriptionGroupConfig>)> {
        if let Some((name, group)) = self.get(name) {
            return Some((Arc::clone(name), Arc::clone(group)));
        }
        let may_create = auto_create || name.starts_with(topic_name::SYSTEM_GROUP_PREFIX);
        let is_usable = may_create && topic_name::check_group(name).is_ok();
        is_usable.then(|| (name.into(), Arc::new(default_config(name))))
    }

    /// Replaces this table with the master's and returns the groups that were removed. An empty table is ignored,
    /// because every broker has at least the system groups.
    ///
    /// If the differences between the two tables have already been computed, passing them avoids comparing every group
    /// again.
    pub fn adopt_from_master(
        &mut self,
        master: &SubscriptionGroupTable,
        differences: Option<Differences>,
    ) -> Vec<Arc<str>> {
        let SubscriptionGroupTable { data_version, forbidden_table, subscription_group_table } = master;
        if subscription_group_table.is_empty() {
            return Vec::new();
        }
        let mut removed = Vec::new();
        for name in self.snapshot().differing_names(subscription_group_table, differences) {
            if let Some(group) = subscription_group_table.get(&*name) {
                let group = SubscriptionGroupConfig { group_name: name.to_string(), ..group.clone() };
                self.table.insert_mut(name, Arc::new(group));
            } else {
                self.table.remove_mut(&name);
                removed.push(name);
            }
        }
        self.forbidden = forbidden_table.clone().into_iter().collect();
        self.versioning.version = *data_version;
        self.versioning.changes.record_change();
        removed
    }

    /// Merges a slave's table if its version is newer, which means that this master has lost changes. Deletes nothing.
    /// Returns the number of groups that differed.
    pub fn restore_from_slave(&mut self, slave: SubscriptionGroupTable) -> usize {
        let SubscriptionGroupTable { data_version, forbidden_table, subscription_group_table } = slave;
        let insert = |name: Arc<str>, group| {
            let previous = self.table.get(&name).cloned();
            self.table.insert_mut(name, group);
            previous
        };
        let restored = self.versioning.restore_from_slave(
            (data_version, subscription_group_table),
            |group| &mut group.group_name,
            insert,
        );
        if restored.is_some() {
            forbidden_table.into_iter().for_each(|(group, topics)| self.forbidden.insert_mut(group, topics));
        }
        restored.unwrap_or(0)
    }

    /// Returns whether any group other than the built-in ones (`SYSTEM_GROUPS`, `UNVERSIONED_SYSTEM_GROUPS`) exists.
    #[must_use]
    pub fn has_user_groups(&self) -> bool {
        self.table.keys().any(|name| !SYSTEM_GROUPS.contains(&&**name) && !UNVERSIONED_SYSTEM_GROUPS.contains(&&**name))
    }

    /// Creates or replaces a group.
    pub fn put(&mut self, now: Millis, group: SubscriptionGroupConfig) {
        let is_unchanged = self.table.get(group.group_name.as_str()).is_some_and(|old| **old == group);
        if is_unchanged && !self.versioning.undo_log.is_enabled() {
            return;
        }
        let name: Arc<str> = group.group_name.as_str().into();
        let before = self.entry(&name);
        self.table.insert_mut(Arc::clone(&name), Arc::new(group));
        self.record_in_undo_log(name, before);
        if !is_unchanged {
            self.mark_changed(now);
        }
    }

    /// Deletes a group. Returns `false` if it did not exist.
    pub fn remove(&mut self, now: Millis, name: &str) -> bool {
        let before = self.entry(name);
        let removed = self.table.remove_mut(name);
        if removed {
            self.forbidden.remove_mut(name);
        }
        self.record_in_undo_log(name.into(), before);
        if removed {
            self.mark_changed(now);
        }
        removed
    }

    /// Whether an operator has forbidden the group to read the topic. In the `forbidden` table, a set read bit (Java:
    /// `PermName.INDEX_PERM_READ`) forbids reading instead of allowing it.
    #[must_use]
    pub fn is_reading_forbidden(&self, group: &str, topic: &str) -> bool {
        self.forbidden.get(group).and_then(|topics| topics.get(topic)).is_some_and(|bits| perm::is_readable(*bits))
    }

    /// Forbids a group to read a topic, or allows it again.
    pub fn set_reading_forbidden(&mut self, now: Millis, group: &str, topic: &str, forbidden: bool) {
        let is_unchanged = self.is_reading_forbidden(group, topic) == forbidden;
        if is_unchanged && !self.versioning.undo_log.is_enabled() {
            return;
        }
        let before = self.entry(group);
        let mut topics = self.forbidden.get(group).cloned().unwrap_or_default();
        let bits = topics.get(topic).copied().unwrap_or(0);
        match if forbidden { bits | perm::READ } else { bits & !perm::READ } {
            0 => topics.remove(topic),
            bits => topics.insert(topic.to_owned(), bits),
        };
        set_forbidden(&mut self.forbidden, group, topics);
        self.record_in_undo_log(group.into(), before);
        if !is_unchanged {
            self.mark_changed(now);
        }
    }

    /// Iterates over all groups in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<SubscriptionGroupConfig>)> {
        self.table.iter()
    }

    /// Returns the number of groups.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.size()
    }

    /// Returns whether the table is empty. A loaded table never is, because it has the system groups.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    fn entry(&self, name: &str) -> Option<GroupEntry> {
        let config = Arc::clone(self.table.get(name)?);
        Some(GroupEntry { config, forbidden: self.forbidden.get(name).cloned().unwrap_or_default() })
    }

    fn record_in_undo_log(&mut self, name: Arc<str>, before: Option<GroupEntry>) {
        if self.versioning.undo_log.is_enabled() {
            let after = self.entry(&name);
            self.versioning.undo_log.record(EntryChange { name, before, after });
        }
    }
}

impl Table for Groups {
    type Entry = GroupEntry;

    fn version_state(&self) -> &VersionState<GroupEntry> {
        &self.versioning
    }

    fn version_state_mut(&mut self) -> &mut VersionState<GroupEntry> {
        &mut self.versioning
    }

    fn mark_changed(&mut self, now: Millis) {
        self.versioning.version.next(now, self.versioning.version.state_version);
        // The file holds only committed changes. With the undo log enabled, the file therefore needs saving only once
        // the change is committed.
        self.versioning.changes.record_change_if(!self.versioning.undo_log.is_enabled());
    }

    fn file_content(&self) -> Computation<Vec<u8>> {
        let groups = self.committed_snapshot();
        Computation::new(groups.configs.entry_count(), move || {
            let SubscriptionGroupTable { data_version, forbidden_table, subscription_group_table } =
                groups.to_table(None);
            json::to_java(&GroupsFile { data_version, forbidden_table, subscription_group_table })
        })
    }

    fn set(&mut self, name: &str, group: Option<GroupEntry>) -> (Arc<str>, Option<GroupEntry>) {
        let (name, before): (Arc<str>, _) = (name.into(), self.entry(name));
        set_entry((&mut self.table, &mut self.forbidden), &name, group);
        (name, before)
    }
}

/// Replaces a group's forbidden topics. A group without any is removed from `table`.
fn set_forbidden(table: &mut ForbiddenTopics, group: &str, topics: BTreeMap<String, i32>) {
    match topics.is_empty() {
        true => _ = table.remove_mut(group),
        false => table.insert_mut(group.to_owned(), topics),
    }
}

/// Sets everything that is stored for a group, or removes it if `entry` is `None`.
fn set_entry(
    (configs, forbidden): (&mut Entries<SubscriptionGroupConfig>, &mut ForbiddenTopics),
    name: &Arc<str>,
    entry: Option<GroupEntry>,
) {
    let (config, topics) = entry.map(|entry| (entry.config, entry.forbidden)).unzip();
    set_forbidden(forbidden, name, topics.unwrap_or_default());
    match config {
        Some(config) => configs.insert_mut(Arc::clone(name), config),
        None => _ = configs.remove_mut(name),
    }
}

fn default_config(name: &str) -> SubscriptionGroupConfig {
    SubscriptionGroupConfig { group_name: name.to_owned(), ..SubscriptionGroupConfig::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_of_an_earlier_release_gains_all_system_groups_and_keeps_its_version() {
        let entries = SYSTEM_GROUPS.map(|name| format!(r#""{name}":{{}}"#)).join(",");
        let file = format!(r#"{{"dataVersion":{{"counter":7}},"subscriptionGroupTable":{{{entries}}}}}"#);
        let groups = Groups::load(Some(file.as_bytes()), Millis(1)).unwrap();
        assert!(groups.get("CID_ONSAPI_OWNER").is_some() && groups.get("CID_RMQ_SYS_TRANS").is_some());
        assert!(!groups.has_user_groups());
        assert_eq!(groups.snapshot().version.counter, 7);
    }
}
