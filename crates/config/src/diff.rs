//! Differences between a running configuration and its file, from which `mqcontainer reload` makes its plan.
//!
//! A change is *live* if a reload applies it without a restart. That covers the keys that UPDATE_BROKER_CONFIG can
//! change, and also quotas, weights and the trusted networks, which no request may change.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use super::address_server;
use super::address_updates::ADDRESS_KEYS;
use super::checked::{ArchiveTable, Broker, Config, Controller};
use super::controller::PEERS_KEY;
use super::error::Errors;
use super::keys::{self, Key, Kind, Section};
use super::load::INCLUDE;
use super::raw::{Document, RawEntry, RawValue};
use super::risks::{Risk, risk_of};
use super::rules::check_broker;
use super::security::TRUSTED_NETWORKS_KEY;
use super::update::is_reloadable;
use super::values::{Value, Values};

const DLEDGER_KEY: &str = "enableDLegerCommitLog";
const QUOTA_PREFIX: &str = "quota.";
const WEIGHT_KEYS: [&str; 2] = ["limits.cpu_weight", "limits.io_weight"];

/// Keys whose effect shows in other values: in the list of brokers, in the included keys, or in `[tls]`.
const INDIRECT_KEYS: [&str; 3] = ["brokerConfigPaths", "include", "useTLS"];

/// One key whose value in the file differs from the value in force. The texts never contain a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// The name of the key, without its table.
    pub key: &'static str,
    /// The value in force, or an empty string if there is none.
    pub from: String,
    /// The new value, or an empty string if there is none.
    pub to: String,
    /// Whether the change can take effect without a restart.
    pub is_live: bool,
    /// Why the change needs a confirmation, if it does.
    pub risk: Option<Risk>,
}

impl KeyChange {
    /// Returns whether the change may cause stored data to be deleted sooner.
    pub fn deletes_earlier(&self) -> bool {
        matches!(self.risk, Some(Risk::DeletesEarlier | Risk::DeletesEarlierOrRefuses))
    }

    /// Returns whether the change needs a confirmation because it relaxes an access restriction.
    pub fn opens_access(&self) -> bool {
        self.risk == Some(Risk::OpensAccess)
    }

    /// Returns whether the key is one of those that determine a network address.
    pub fn sets_address(&self) -> bool {
        ADDRESS_KEYS.contains(&self.key)
    }
}

/// The differences in everything but the brokers.
#[derive(Debug, Default)]
pub struct ProcessChanges {
    /// The live changes of each table that has some.
    pub live: Vec<(Section, Vec<KeyChange>)>,
    /// The keys and tables that need a new process, such as `limits.io_threads of [container]`.
    pub pending: Vec<String>,
}

/// The keys, as written, of the tables whose options keep no [`Values`]. They serve only to name what has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WrittenKeys(Vec<(Section, RawEntry)>);

impl WrittenKeys {
    pub(super) fn new(document: &Document) -> WrittenKeys {
        let tables = [
            (Section::Security, &document.security),
            (Section::Tls, &document.tls),
            (Section::Archive, &document.archive),
        ];
        let mut keys = Vec::new();
        for (section, table) in tables {
            let entries = table.iter().flat_map(|table| &table.entries);
            let needs_restart = |entry: &&RawEntry| entry.key != TRUSTED_NETWORKS_KEY;
            keys.extend(entries.filter(needs_restart).map(|entry| (section, entry.clone())));
        }
        WrittenKeys(keys)
    }

    fn value(&self, section: Section, key: &str) -> Option<&RawValue> {
        let (_, entry) = self.0.iter().rfind(|(table, entry)| *table == section && entry.key == key)?;
        Some(&entry.value)
    }

    /// Names the changed keys of a table whose options differ. If the difference comes from elsewhere, such as a file
    /// with a secret, it names the table.
    fn describe_changes(&self, new: &WrittenKeys, section: Section) -> Vec<String> {
        let changed = section.keys().filter(|key| self.value(section, key.name) != new.value(section, key.name));
        let names: Vec<String> = changed.map(|key| describe_key(section, key.name)).collect();
        if names.is_empty() { vec![section.title().to_owned()] } else { names }
    }
}

fn describe_key(section: Section, key: &str) -> String {
    format!("{key} of {}", section.title())
}

fn changes_between(old: &Values, new: &Values, is_live: impl Fn(&Key) -> bool) -> Vec<KeyChange> {
    let change = |key: &'static Key| {
        let [from, to] = [old, new].map(|values| values.entries.get(key.name).map(|entry| &entry.value));
        change_of(key, from, to, is_live(key))
    };
    old.section.keys().filter_map(change).collect()
}

fn change_of(key: &Key, from: Option<&Value>, to: Option<&Value>, is_live: bool) -> Option<KeyChange> {
    let show = |value: Option<&Value>| value.map_or_else(String::new, Value::to_string);
    let has_effect = key.idle.is_none() && !INDIRECT_KEYS.contains(&key.name);
    (has_effect && from != to).then(|| KeyChange {
        key: key.name,
        from: show(from),
        to: show(to),
        is_live,
        risk: risk_of(key.name, from, to),
    })
}

/// Returns the value that a broker gets from `defaults` if it does not set `key`. Placeholders stay as they are.
fn default_value(defaults: &[RawEntry], key: &Key) -> Option<Value> {
    match (defaults.iter().rfind(|entry| entry.key == key.name), key.default) {
        (Some(entry), _) => {
            let as_written = || (key.kind != Kind::Secret).then(|| Value::Text(entry.value.to_string()));
            key.kind.read(&entry.value).or_else(as_written)
        }
        (None, keys::Default::Value(text)) => key.kind.read(&RawValue::Text(text.to_owned())),
        (None, keys::Default::Computed(_) | keys::Default::Required) => None,
    }
}

/// Returns `old` with the values that `new` has for the live ones of `changes`.
fn with_live_values(old: &Values, new: &Values, changes: &[KeyChange]) -> Values {
    let mut values = old.clone();
    for KeyChange { key, .. } in changes.iter().filter(|change| change.is_live) {
        values.entries.remove(key);
        values.entries.extend(new.entries.get(key).map(|entry| (*key, entry.clone())));
    }
    values
}

impl Broker {
    /// Returns the keys in which `file` differs from this running broker.
    pub fn changes_to(&self, file: &Broker) -> Vec<KeyChange> {
        let mut changes = self.changes_by_key(file);
        // If the live values are valid only together with the others, all of them wait for the restart.
        if self.with_changes(file, &changes).is_err() {
            changes.iter_mut().for_each(|change| change.is_live = false);
        }
        changes
    }

    /// Returns this running broker's options with the live values of `file`.
    ///
    /// # Errors
    /// These values contradict the ones that need a restart.
    pub fn with_live_values_of(&self, file: &Broker) -> Result<Broker, Errors> {
        self.with_changes(file, &self.changes_by_key(file))
    }

    fn changes_by_key(&self, file: &Broker) -> Vec<KeyChange> {
        let [old_peer, new_peer] = [self, file].map(|broker| broker.dledger.as_ref().and_then(|it| it.local_peer()));
        let keeps_port = self.ports.main == file.ports.main;
        let is_live = |key: &Key| match key.name {
            // At run time, this key changes only the advertised port.
            "listenPort" => keeps_port,
            "controllerAddr" => self.values.list(key.name).len() == file.values.list(key.name).len(),
            "dLegerPeers" => old_peer == new_peer,
            "raft.standbys" => self.is_standby() == file.is_standby(),
            name => is_reloadable(&self.values, key) || name.starts_with(QUOTA_PREFIX) || WEIGHT_KEYS.contains(&name),
        };
        let mut changes = changes_between(&self.values, &file.values, is_live);
        // The NameServers belong to the process.
        changes.retain(|change| change.key != "namesrvAddr" && !address_server::KEYS.contains(&change.key));
        if !keeps_port && changes.iter().all(|change| change.key != "listenPort") {
            let [from, to] = [self, file].map(|broker| broker.ports.main.to_string());
            changes.push(KeyChange { key: "listenPort", from, to, is_live: false, risk: None });
        }
        // A broker whose store refuses the implied mode must start again once the file names that mode.
        let keeps_mode = self.dledger.is_some() == file.dledger.is_some();
        if self.has_implied_mode && keeps_mode && file.values.is_set(DLEDGER_KEY) && !file.has_implied_mode {
            let (from, to) = (String::new(), file.dledger.is_some().to_string());
            changes.push(KeyChange { key: DLEDGER_KEY, from, to, is_live: true, risk: None });
        }
        // UPDATE_BROKER_CONFIG saves its changes in this file.
        let [from, to] = [self, file]
            .map(|broker| broker.unshared_conf_file().map_or_else(String::new, |path| path.display().to_string()));
        if from != to {
            changes.push(KeyChange { key: INCLUDE, from, to, is_live: true, risk: None });
        }
        changes
    }

    fn with_changes(&self, file: &Broker, changes: &[KeyChange]) -> Result<Broker, Errors> {
        let mut values = with_live_values(&self.values, &file.values, changes);
        // A key may have moved to another file, which decides whether UPDATE_BROKER_CONFIG saves it.
        for (key, entry) in &mut values.entries {
            if let Some(in_file) = file.values.entries.get(key).filter(|it| it.value == entry.value) {
                entry.location.clone_from(&in_file.location);
            }
        }
        let mut errors = Errors::default();
        check_broker(&values, &mut errors);
        let mut new = Broker::from_values(values, file.origin.clone(), self.archive_table());
        new.addresses = self.addresses;
        new.limits.open_files = self.limits.open_files;
        new.keep_ports_and_check_addresses(self, &mut [], &mut errors);
        new.peer_history.from_file.extend(&file.peer_history.from_file);
        new.listed_replicas.clone_from(&file.listed_replicas);
        new.listed_learners.clone_from(&file.listed_learners);
        new.has_implied_mode = file.has_implied_mode;
        new.is_only_broker = file.is_only_broker;
        new.update_constraints.shares_file = file.update_constraints.shares_file;
        errors.into_result(Some(new))
    }

    fn archive_table(&self) -> ArchiveTable {
        ArchiveTable { options: self.archive.clone(), times: self.archive_times }
    }

    /// Returns these options for a start in the running `process`, whose `[archive]` may differ from the file's.
    pub fn in_process(&self, process: &Config) -> Broker {
        Broker { archive: process.archive.clone(), archive_times: process.archive_times, ..self.clone() }
    }

    /// Hashes all values. They include secrets, so the result may be shown only if `hasher` has a secret key.
    pub fn hash_values(&self, hasher: &mut impl Hasher) {
        for (key, entry) in &self.values.entries {
            match &entry.value {
                Value::Secret(secret) => (key, secret.expose()).hash(hasher),
                value => (key, value.to_string()).hash(hasher),
            }
        }
    }
}

impl Controller {
    /// Another member's address is live, because the group cannot spare this one while that member is being replaced.
    fn is_live(&self, key: &Key, file: &Controller) -> bool {
        if key.name != PEERS_KEY {
            return key.reloadable;
        }
        let [old_ids, new_ids] =
            [self, file].map(|it| it.peers.iter().map(|peer| it.id_of(peer.member)).collect::<BTreeSet<_>>());
        let is_same_member = self.group == file.group && self.me == file.me;
        is_same_member && old_ids == new_ids && self.address_of(self.me) == file.address_of(file.me)
    }

    /// Returns this running Controller's options with the live values of `file`.
    pub fn with_live_values_of(&self, file: &Controller) -> Controller {
        let changes = changes_between(&self.values, &file.values, |key| self.is_live(key, file));
        Controller::from_values(with_live_values(&self.values, &file.values, &changes))
    }
}

impl Config {
    /// Compares everything but the brokers of this running configuration with `file`.
    pub fn process_changes_to(&self, file: &Config) -> ProcessChanges {
        let mut changes = ProcessChanges::default();
        let sections = [Section::Container, Section::Http, Section::Namesrv, Section::Controller, Section::Proxy];
        for section in sections {
            if self.values_of(section).is_some() != file.values_of(section).is_some() {
                changes.pending.push(section.title().to_owned());
            }
            let (live, pending): (Vec<_>, Vec<_>) =
                self.section_changes(file, section).into_iter().partition(|change| change.is_live);
            changes.pending.extend(pending.iter().map(|change| describe_key(section, change.key)));
            if !live.is_empty() {
                changes.live.push((section, live));
            }
        }
        changes.live.extend(self.trusted_networks_change(file).map(|change| (Section::Security, vec![change])));
        if self.container.address_server != file.container.address_server {
            changes.pending.push("the address server".to_owned());
        }
        let is_changed = [
            (Section::Security, self.security != file.security),
            (Section::Tls, self.tls != file.tls),
            (Section::Archive, self.archive != file.archive || self.archive_times != file.archive_times),
        ];
        for (section, _) in is_changed.into_iter().filter(|(_, is_changed)| *is_changed) {
            changes.pending.extend(self.written_keys.describe_changes(&file.written_keys, section));
        }
        changes
    }

    fn trusted_networks_change(&self, file: &Config) -> Option<KeyChange> {
        let [from, to] = [self, file].map(|config| config.trusted_networks.clone().unwrap_or_default());
        let risk = if from.includes(&to) { Risk::RefusesMessages } else { Risk::OpensAccess };
        (!from.includes(&to) || !to.includes(&from)).then(|| KeyChange {
            key: TRUSTED_NETWORKS_KEY,
            from: from.to_string(),
            to: to.to_string(),
            is_live: true,
            risk: Some(risk),
        })
    }

    fn values_of(&self, section: Section) -> Option<&Values> {
        match section {
            Section::Container => Some(&self.container.values),
            Section::Http => self.http.as_ref().map(|it| &it.values),
            Section::Namesrv => self.namesrv.as_ref().map(|it| &it.values),
            Section::Controller => self.controller.as_ref().map(|it| &it.values),
            Section::Proxy => self.proxy.as_ref().map(|it| &it.values),
            Section::Broker | Section::Security | Section::Tls | Section::Archive => None,
        }
    }

    fn section_changes(&self, file: &Config, section: Section) -> Vec<KeyChange> {
        let (Some(old), Some(new)) = (self.values_of(section), file.values_of(section)) else { return Vec::new() };
        let [old_namesrv, new_namesrv] = [self, file].map(|it| it.namesrv.as_ref().map(|it| (it.bind, it.port)));
        let is_live = |key: &Key| match (section, key.name) {
            // The new list may name an embedded NameServer that only the next process has.
            (Section::Container, "namesrvAddr") => {
                old_namesrv == new_namesrv && !file.container.namesrv_addrs.is_empty()
            }
            (Section::Controller, _) => {
                self.controller.as_ref().zip(file.controller.as_ref()).is_some_and(|(old, new)| old.is_live(key, new))
            }
            (_, name) => key.reloadable || name.starts_with(QUOTA_PREFIX),
        };
        changes_between(old, new, is_live)
    }

    /// Takes the live values of the container, the Proxy or `[security]` from `file`.
    pub fn adopt_live_values(&mut self, file: &Config, section: Section) {
        if section == Section::Security {
            return self.trusted_networks.clone_from(&file.trusted_networks);
        }
        let (Some(old), Some(new)) = (self.values_of(section), file.values_of(section)) else { return };
        let values = with_live_values(old, new, &self.section_changes(file, section));
        if section == Section::Container {
            self.container = self.container.with_values(values);
        } else if section == Section::Proxy {
            self.proxy = Some(super::Proxy::from_values(values, &self.tls));
        }
    }

    /// Returns the keys in which the `[defaults]` of `file` differ.
    pub fn defaults_changes_to(&self, file: &Config) -> Vec<KeyChange> {
        let change = |key: &'static Key| {
            let [from, to] = [self, file].map(|config| default_value(&config.defaults, key));
            let is_live = true;
            change_of(key, from.as_ref(), to.as_ref(), is_live)
        };
        Section::Broker.keys().filter_map(change).collect()
    }

    /// Takes `[defaults]` from `file`, for the brokers that ADD_BROKER starts later.
    pub fn adopt_defaults(&mut self, file: &Config) {
        self.defaults.clone_from(&file.defaults);
    }

    /// Hashes `[defaults]`. They include secrets, so the result may be shown only if `hasher` has a secret key.
    pub fn hash_defaults(&self, hasher: &mut impl Hasher) {
        for entry in &self.defaults {
            (&entry.key, entry.value.to_string()).hash(hasher);
        }
    }
}
