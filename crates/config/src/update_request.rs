//! Classifies the keys of a broker's UPDATE_BROKER_CONFIG (25) request by when they take effect.
//!
//! Operators send the same requests as to a Java broker, which accepts every key. To accept as many of them as
//! possible, each key is either applied at once, saved for the next start, or skipped because it has no effect here.
//! The whole request is refused if any key is blacklisted, is invalid or allows none of these three treatments.

use std::collections::BTreeMap;
use std::path::Path;

use super::checked::Broker;
use super::error::Errors;
use super::keys::{Key, Kind, Section};
use super::load::STANDALONE_BROKER_CONTAINER_KEYS;
use super::properties::{properties_text, read_properties};
use super::raw::{RawEntry, RawValue};
use super::rules::check_broker;
use super::update::{
    Change, NOT_SAVED, is_blacklisted, is_reloadable, needs_restart_error, refuse_new_wildcard_addresses,
};
use super::values::Entry;

/// Keys that an existing store depends on. If one of them changed, the next start would refuse the store or open a
/// different store.
const FIXED_BY_THE_STORE: [&str; 14] = [
    "brokerClusterName",
    "brokerName",
    "brokerId",
    "enableDLegerCommitLog",
    "dLegerGroup",
    "dLegerSelfId",
    "enableControllerMode",
    "mappedFileSizeCommitLog",
    "mappedFileSizeConsumeQueue",
    "mappedFileSizeTimerLog",
    "maxHashSlotNum",
    "maxIndexNum",
    "timerPrecisionMs",
    "messageDelayLevel",
];

/// Substrings, in lower case, that mark a key as protected: it concerns paths, access control or TLS. Such a key is
/// never skipped or saved for a restart, so a change that cannot be applied at once is refused. Matching by name also
/// covers the keys that only Java implements, because skipping one would report success and let the operator believe
/// that the broker is secured.
const PROTECTED_NAME_PARTS: [&str; 7] = ["path", "auth", "acl", "tls", "secret", "security", "quota."];

/// Java's keys that match `PROTECTED_NAME_PARTS` by accident and are not protected: `dataclean` contains `acl`.
const ACCIDENTAL_MATCHES: [&str; 1] = ["filterDataCleanTimeSpan"];

/// Keys that open a port for metrics. Only a file can set them.
const METRICS_KEYS: [&str; 3] = ["metricsExporterType", "metricsPromExporterHost", "metricsPromExporterPort"];

/// Keys whose saved value could conflict with another setting of the process at the next start, as when two ports are
/// equal.
const MAY_CONFLICT_KEYS: [&str; 3] = ["listenPort", "haListenPort", "namesrvAddr"];

/// Maximum number of skipped keys that a response names.
const SKIPPED_KEYS_SHOWN_MAX: usize = 20;
/// Maximum number of characters shown of a skipped key, whose name the client chooses.
const KEY_CHARS_SHOWN_MAX: usize = 64;

/// The result of an accepted request.
#[derive(Debug)]
pub struct BrokerUpdate {
    /// The options that apply from now on.
    pub config: Broker,
    /// The changes that take effect at once.
    pub applied: Vec<Change>,
    /// The changes that are only written to the broker's file.
    pub after_restart: Vec<Change>,
    /// Set if the request's only key already has the requested value. The value is still written to the broker's file,
    /// which may have been edited since it was loaded.
    pub unchanged_to_save: Option<Change>,
    /// Keys that were applied in memory only, although the operator would expect them to be saved: the broker has a
    /// `.conf` file, and container.toml does not override them.
    pub not_saved: Vec<&'static str>,
    /// The keys that have no effect in mqcontainer.
    pub skipped: Vec<String>,
    /// Whether the request names a key that lists the members of a DLedger group, even with its current value.
    pub has_membership_key: bool,
}

impl BrokerUpdate {
    /// Returns the remark that tells the operator which keys have not taken effect or were not saved, if there are any.
    pub fn remark(&self) -> Option<String> {
        let mut parts = Vec::new();
        if !self.after_restart.is_empty() {
            let keys: Vec<&str> = self.after_restart.iter().map(|change| change.key).collect();
            parts.push(format!("saved, but in effect only after a restart: {}", keys.join(", ")));
        }
        if !self.not_saved.is_empty() {
            parts.push(format!("{NOT_SAVED}: {}", self.not_saved.join(", ")));
        }
        if !self.skipped.is_empty() {
            let shorten = |key: &String| key.chars().take(KEY_CHARS_SHOWN_MAX).collect::<String>();
            let keys: Vec<String> = self.skipped.iter().take(SKIPPED_KEYS_SHOWN_MAX).map(shorten).collect();
            let more = if keys.len() < self.skipped.len() { ", ..." } else { "" };
            parts.push(format!("skipped, without effect in mqcontainer: {}{more}", keys.join(", ")));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Returns whether a key was skipped or will not be saved. A key that only waits for a restart does not count.
    pub fn is_partial(&self) -> bool {
        !self.skipped.is_empty() || !self.not_saved.is_empty()
    }

    /// Returns the remark for the response if the broker's file cannot be written.
    pub fn remark_on_failed_write(&self) -> String {
        let keys: Vec<&str> = self.after_restart.iter().map(|change| change.key).collect();
        match (keys.is_empty(), self.applied.is_empty()) {
            (true, _) => "changed in memory, but the file was not written".to_owned(),
            (false, true) => "not in effect, and the file was not written".to_owned(),
            (false, false) => format!("changed in memory except for {}, but the file was not written", keys.join(", ")),
        }
    }
}

/// What happens to one key of a request.
enum Treatment {
    /// [`Broker::update`] applies the value, or gives the reason for refusing it.
    ApplyOrRefuse,
    /// The value is only written to the broker's file, and takes effect at the next start.
    SaveForRestart(Change, Entry),
    /// The key is ignored, because it has no effect in mqcontainer.
    Skip,
    /// Refused, because the key configures the whole process and its value can be validated only by starting the
    /// process.
    RefuseProcessKey,
    /// The key already has the requested value, and keeps it after a restart.
    Unchanged,
}

impl Broker {
    /// Decides how to treat each property in `text`, the body of an operator's request. Changes neither `self` nor any
    /// file.
    ///
    /// # Errors
    /// Fails if any key is refused, or if the saved values would keep the broker from starting again.
    pub fn plan_update(&self, text: &str) -> Result<BrokerUpdate, Errors> {
        let entries = read_properties(&Path::new("request").into(), text).entries;
        // As in a file, the last value wins if a key is repeated.
        let request: BTreeMap<&str, &RawEntry> = entries.iter().map(|entry| (entry.key.as_str(), entry)).collect();
        let request_has_known_key = request.keys().any(|name| Section::Broker.knows(name));
        let (mut immediate, mut after_restart, mut skipped) = (BTreeMap::new(), Vec::new(), Vec::new());
        let mut saved_for_restart = self.values.saved_for_restart.clone();
        let mut errors = Errors::default();
        for (name, entry) in &request {
            let RawValue::Text(value) = &entry.value else { continue };
            match self.treatment(name, value, request_has_known_key) {
                Treatment::ApplyOrRefuse => drop(immediate.insert((*name).to_owned(), value.clone())),
                Treatment::SaveForRestart(change, entry) => {
                    saved_for_restart.insert(change.key, entry);
                    after_restart.push(change);
                }
                Treatment::Skip => skipped.push((*name).to_owned()),
                Treatment::RefuseProcessKey => errors.push(needs_restart_error(name, &self.values.location.file)),
                Treatment::Unchanged => {}
            }
        }
        let (mut config, applied) = self.update(&properties_text(&immediate))?;
        // The saved values must also be valid together, or the broker would not start again.
        let mut next_start = config.values.clone();
        next_start.entries.extend(saved_for_restart.clone());
        check_broker(&next_start, &mut errors);
        refuse_new_wildcard_addresses(&next_start, &after_restart, &mut errors);
        config.values.saved_for_restart = saved_for_restart;
        if applied.iter().chain(&after_restart).any(|change| MAY_CONFLICT_KEYS.contains(&change.key)) {
            config.check_saved_ports(&mut errors);
        }
        // An unchanged value is saved only if it is the request's only key. A request with several keys may repeat the
        // whole configuration, and saving that would fill the file with defaults.
        let unchanged_to_save = immediate.keys().next().filter(|_| request.len() == 1 && applied.is_empty());
        let unchanged_to_save = unchanged_to_save.and_then(|name| self.change_for_current_value(name));
        let has_conf_file = self.origin.is_some();
        let not_saved = applied.iter().filter(|change| change.file.is_none()).map(|change| change.key);
        let not_saved = not_saved.filter(|key| has_conf_file && (self.is_standalone || !self.is_set_outside_conf(key)));
        let not_saved = not_saved.collect();
        let has_membership_key =
            ["dLegerPeers", "raft.learners", "raft.standbys"].iter().any(|key| request.contains_key(key));
        errors.into_result(Some(BrokerUpdate {
            config,
            applied,
            after_restart,
            unchanged_to_save,
            not_saved,
            skipped,
            has_membership_key,
        }))
    }

    /// Returns whether container.toml or a command-line option sets `key`, which overrides any value in the `.conf`
    /// file.
    fn is_set_outside_conf(&self, key: &str) -> bool {
        self.values.is_set(key) && self.origin.as_deref() != Some(&*self.values.location(key).file)
    }

    /// Returns the file in which a request may save `text` as the value of `key`, if there is one.
    fn file_to_save(&self, key: &Key, text: &str) -> Option<&Path> {
        // The next start would take `${` for the beginning of a placeholder.
        let can_be_saved = key.kind != Kind::Path && !FIXED_BY_THE_STORE.contains(&key.name) && !text.contains("${");
        // In a container, the port could belong to another broker at the next start.
        let could_collide = key.name == "haListenPort" && !self.is_standalone;
        self.unshared_conf_file().filter(|_| can_be_saved && !could_collide && !self.is_set_outside_conf(key.name))
    }

    /// Returns a change that writes the current value of the key `name` to the file, if a request may save that key.
    fn change_for_current_value(&self, name: &str) -> Option<Change> {
        // `idle` is set for a key that has no effect in mqcontainer.
        let key = Section::Broker.key(name).filter(|key| key.idle.is_none())?;
        let value = self.values.entries.get(name)?.value.to_string();
        let file = self
            .file_to_save(key, &value)
            .filter(|_| !self.is_protected(name) && !MAY_CONFLICT_KEYS.contains(&name))?;
        Some(Change { key: key.name, from: value.clone(), to: value, file: Some(file.to_owned()) })
    }

    fn is_protected(&self, name: &str) -> bool {
        let lower_case = name.to_lowercase();
        let has_protected_part = PROTECTED_NAME_PARTS.iter().any(|part| lower_case.contains(part));
        is_blacklisted(&self.values, name) || (has_protected_part && !ACCIDENTAL_MATCHES.contains(&name))
    }

    fn treatment(&self, name: &str, value: &str, request_has_known_key: bool) -> Treatment {
        if self.is_protected(name) {
            return Treatment::ApplyOrRefuse;
        }
        if METRICS_KEYS.contains(&name) {
            return match self.values.entries.get(name) {
                Some(entry) if entry.value.to_string() == value => Treatment::Unchanged,
                _ if self.is_standalone => Treatment::RefuseProcessKey,
                _ => Treatment::Skip,
            };
        }
        if self.is_standalone && STANDALONE_BROKER_CONTAINER_KEYS.contains(&name) {
            return Treatment::RefuseProcessKey;
        }
        if let Some(key) = Section::Broker.key(name) {
            return self.treatment_of_implemented(key, value).unwrap_or(Treatment::ApplyOrRefuse);
        }
        match Section::Broker.fixed_value_keys().iter().find(|refused| refused.name == name) {
            Some(refused) if value.eq_ignore_ascii_case(refused.allowed) => Treatment::Unchanged,
            Some(_) => Treatment::ApplyOrRefuse,
            // Java's mqadmin does not print the remark of a successful response, so the operator would not see that a
            // misspelled key was skipped. A request without any known key therefore has to fail.
            None if !request_has_known_key => Treatment::ApplyOrRefuse,
            None => Treatment::Skip,
        }
    }

    /// Decides on a key that mqcontainer defines. Returns `None` to leave the key to `Broker::update`, which applies it
    /// at once or refuses it.
    fn treatment_of_implemented(&self, key: &'static Key, text: &str) -> Option<Treatment> {
        let value = Section::Broker.parse_value(key.name, text)?;
        let active_entry = self.values.entries.get(key.name);
        let saved_entry = self.values.saved_for_restart.get(key.name);
        if saved_entry.is_none() && active_entry.is_some_and(|entry| entry.value == value) {
            return None;
        }
        // `idle` marks a key that Java uses but that has no effect in mqcontainer.
        if key.idle.is_some() {
            return Some(Treatment::Skip);
        }
        let file = self.file_to_save(key, text)?.to_owned();
        let location = active_entry.and_then(|entry| entry.location.clone());
        let from = saved_entry.or(active_entry).map_or_else(String::new, |old| old.value.to_string());
        let change = Change { key: key.name, from, to: value.to_string(), file: Some(file) };
        (!is_reloadable(&self.values, key)).then_some(Treatment::SaveForRestart(change, Entry { value, location }))
    }
}
