//! Configuration changes at run time: UPDATE_BROKER_CONFIG (25) and UPDATE_CONTROLLER_CONFIG. `Namesrv::update` is
//! offered to library users; the NameServer itself handles UPDATE_NAMESRV_CONFIG in `namesrv/settings.rs`.
//!
//! Java accepts any key that has a setter, although it reads most keys only at startup. It then rewrites the whole
//! configuration file. The functions here reject the whole request unless every key in it takes effect immediately. For
//! a request to a broker, `update_request.rs` has already separated the keys that need a restart or have no effect.
//!
//! If a broker's key comes from its `.conf` file or is unset, the change is written to that file, and other lines are
//! preserved. A change to a key set in `container.toml` is not saved, so it lasts only until the process exits.
//! `container.toml` belongs to the operator and is never rewritten. Saving the change in a separate file instead would
//! silently override the operator's value.

use std::path::{Path, PathBuf};

use super::checked::{Broker, Container, Controller, Namesrv};
use super::error::{Error, Errors};
use super::java_server::NO_FILE;
use super::keys::{Key, Kind, Section};
use super::properties::{read_properties, with_value};
use super::raw::RawEntry;
use super::resolve::default_in_sync_replicas;
use super::rules::{check_broker, wildcard_address_error, wildcard_address_keys};
use super::values::{Entry, Value, Values};

/// Keys that can never be changed at run time (Java: `AdminBrokerProcessor.initConfigBlackList` and its counterparts in
/// the other servers).
const ALWAYS_BLACKLISTED: [&str; 6] =
    ["configBlackList", "brokerConfigPath", "brokerConfigPaths", "rocketmqHome", "configStorePath", "kvConfigPath"];

/// Broker keys that need a restart in DLedger and Controller mode:
/// - `flushDiskType`, because a replica records only at startup whether a power failure can lose acknowledged data.
/// - `minInSyncReplicas`, because the master and the Controller based the current SyncStateSet on its value.
const FIXED_IN_FAILOVER_MODES: [&str; 2] = ["flushDiskType", "minInSyncReplicas"];

/// The start of the remark that lists the changes that last only until the process exits.
pub(super) const NOT_SAVED: &str = "in effect, but not saved for the next start";

/// One key that changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: &'static str,
    /// The old value.
    pub from: String,
    /// The new value.
    pub to: String,
    /// The file to write the change to (a broker's `.conf` file or a Controller's `configStorePath`), or `None` if the
    /// change lasts only until the process exits.
    pub file: Option<PathBuf>,
}

/// Refuses `changes` that make a broker advertise a wildcard address. Only a Java file may start a broker with one.
pub(super) fn refuse_new_wildcard_addresses(values: &Values, changes: &[Change], errors: &mut Errors) {
    let keys = wildcard_address_keys(values).filter(|key| changes.iter().any(|change| change.key == *key));
    errors.0.extend(keys.map(|key| wildcard_address_error(values, key)));
}

/// Restores the default of `inSyncReplicas` if `changes` give a slave to a master that has had none.
fn wait_for_first_slave(values: &mut Values, changes: &[Change]) {
    const KEY: &str = "inSyncReplicas";
    let gains_slave = changes.iter().any(|change| change.key == "totalReplicas" && change.from == "1");
    if gains_slave && !values.is_set(KEY) && changes.iter().all(|change| change.key != KEY) {
        let value = Value::Int(default_in_sync_replicas(values));
        values.entries.insert(KEY, Entry { value, location: None });
    }
}

impl Broker {
    /// Applies the properties in `text` and returns the updated options and the values that changed.
    ///
    /// # Errors
    /// Returns the problems that were found in the request. In that case nothing changes.
    pub fn update(&self, text: &str) -> Result<(Broker, Vec<Change>), Errors> {
        let (mut values, mut changes) = update_values(&self.values, text, self.unshared_conf_file())?;
        wait_for_first_slave(&mut values, &changes);
        let mut errors = Errors::default();
        check_broker(&values, &mut errors);
        refuse_new_wildcard_addresses(&values, &changes, &mut errors);
        let archive = super::checked::ArchiveTable { options: self.archive.clone(), times: self.archive_times };
        // `origin` is the path of the broker's `.conf` file.
        let mut new = Broker::from_values(values, self.origin.clone(), archive).with_addresses(self.addresses);
        // The bound ports stay as they are. A new `listenPort` changes only the advertised port.
        new.keep_ports_and_check_addresses(self, &mut changes, &mut errors);
        let local_peer = |broker: &Broker| broker.dledger.as_ref().and_then(|member| member.local_peer().cloned());
        if local_peer(&new) != local_peer(self) {
            let message = "the address of this broker in dLegerPeers cannot be changed while it runs".to_owned();
            errors.push(Error::Contradiction { place: self.values.location("dLegerPeers"), what: message });
        }
        errors.into_result(Some((new, changes)))
    }

    /// Returns the `.conf` file in which changes are saved. A file that several brokers include is never written,
    /// because the change would spread to all of them at the next start.
    pub(super) fn unshared_conf_file(&self) -> Option<&Path> {
        self.origin.as_deref().filter(|_| !self.update_constraints.shares_file)
    }
}

impl Container {
    /// Returns a response remark which warns that `changes` are not saved, as is the case for all container keys.
    /// Returns `None` unless the container was started from a properties file, because only then does an operator
    /// expect the file to be rewritten, as in Java.
    pub fn not_saved_remark(&self, changes: &[Change]) -> Option<String> {
        let file = &self.values.location.file;
        let is_properties_file = file.as_os_str() != NO_FILE && file.extension().is_none_or(|it| it != "toml");
        let keys: Vec<&str> = changes.iter().map(|change| change.key).collect();
        (is_properties_file && !keys.is_empty()).then(|| format!("{NOT_SAVED}: {}", keys.join(", ")))
    }

    /// Applies the properties in `text` and returns the updated options and the values that changed.
    ///
    /// # Errors
    /// Returns the problems that were found in the request. In that case nothing changes.
    pub fn update(&self, text: &str) -> Result<(Container, Vec<Change>), Errors> {
        let (values, changes) = update_values(&self.values, text, None)?;
        Ok((self.with_values(values), changes))
    }
}

impl Controller {
    /// Applies the properties in `text` and returns the updated options and the values that changed.
    ///
    /// # Errors
    /// Returns the problems that were found in the request. In that case nothing changes.
    pub fn update(&self, text: &str) -> Result<(Controller, Vec<Change>), Errors> {
        let (values, mut changes) = update_values(&self.values, text, None)?;
        changes.iter_mut().for_each(|change| change.file.clone_from(&self.changes_file));
        Ok((Controller::from_values(values), changes))
    }
}

impl Namesrv {
    /// Applies the properties in `text` and returns the updated options and the values that changed.
    ///
    /// # Errors
    /// Returns the problems that were found in the request. In that case nothing changes.
    pub fn update(&self, text: &str) -> Result<(Namesrv, Vec<Change>), Errors> {
        let (values, changes) = update_values(&self.values, text, None)?;
        Ok((Namesrv::from_values(values), changes))
    }
}

/// Returns `content`, the bytes of the `.conf` at `file`, with the changes for that file applied.
#[must_use]
pub fn rewrite_content(content: &[u8], file: &Path, changes: &[Change]) -> Vec<u8> {
    changes
        .iter()
        .filter(|change| change.file.as_deref() == Some(file))
        .fold(content.to_owned(), |content, change| with_value(&content, change.key, &change.to))
}

/// Returns whether a request that names this key is rejected, whatever the value. That includes secrets: setting a key
/// to its current value succeeds, which would let a caller confirm a guessed secret.
pub(super) fn is_blacklisted(values: &Values, name: &str) -> bool {
    values.section.key(name).is_some_and(|key| key.kind == Kind::Secret)
        || ALWAYS_BLACKLISTED.contains(&name)
        || values.list("configBlackList").iter().any(|listed| listed == name)
}

/// Returns whether a change of `key` takes effect while the process runs.
pub(super) fn is_reloadable(values: &Values, key: &Key) -> bool {
    let is_failover_mode = || values.bool("enableDLegerCommitLog") || values.bool("enableControllerMode");
    key.reloadable && !(FIXED_IN_FAILOVER_MODES.contains(&key.name) && is_failover_mode())
}

/// Returns the error for a key that cannot change at run time, so that the operator has to edit `file` and restart.
pub(super) fn needs_restart_error(key: &str, file: &Path) -> Error {
    let file =
        if file.as_os_str() == NO_FILE { "a file passed with -c".to_owned() } else { file.display().to_string() };
    Error::NotReloadable { key: key.to_owned(), file }
}

/// Applies the properties in `text` to a copy of `values`, and returns the copy and the changes. `conf_file` is the
/// file in which changes may be saved, if there is one.
fn update_values(values: &Values, text: &str, conf_file: Option<&Path>) -> Result<(Values, Vec<Change>), Errors> {
    let request = read_properties(&Path::new("request").into(), text).entries;
    if let Some(entry) = request.iter().find(|entry| is_blacklisted(values, &entry.key)) {
        let key = entry.key.clone();
        return Err(Errors(vec![Error::BlackListed { key }]));
    }
    let mut new = values.clone();
    let mut changes = Vec::new();
    let mut errors = Errors::default();
    for entry in &request {
        match validate_change(values, entry, conf_file) {
            Ok(None) => {}
            Ok(Some((change, entry))) => {
                new.entries.insert(change.key, entry);
                changes.push(change);
            }
            Err(error) => errors.push(error),
        }
    }
    errors.into_result(Some((new, changes)))
}

/// Validates one requested change, and returns it with the key's new entry. Returns `None` if the key already has that
/// value.
fn validate_change(
    values: &Values,
    request: &RawEntry,
    conf_file: Option<&Path>,
) -> Result<Option<(Change, Entry)>, Error> {
    let section = values.section;
    let name = request.key.as_str();
    let Some(key) = section.key(name) else {
        let is_java_key = section.unimplemented_java_keys().any(|known| known == name)
            || section.fixed_value_keys().iter().any(|fixed_key| fixed_key.name == name);
        return Err(if is_java_key {
            Error::NotImplemented { key: name.to_owned() }
        } else {
            Error::UnknownKey {
                place: request.location.clone(),
                key: name.to_owned(),
                section: section.title(),
                nearest: section.nearest(name),
                elsewhere: section.other_section_with(name),
            }
        });
    };
    // Reject a value with `${` if it may be saved, because the next start would read it as a placeholder.
    let may_be_saved = conf_file.is_some() || section == Section::Controller;
    let is_storable = !may_be_saved || !request.value.to_string().contains("${");
    let value = key.kind.read(&request.value).filter(|_| is_storable).ok_or_else(|| Error::BadValue {
        place: None,
        key: name.to_owned(),
        value: request.value.to_string(),
        expected: key.kind.expected_instead_of(&request.value),
    })?;
    let old = values.entries.get(key.name);
    if old.is_some_and(|old| old.value == value) {
        return Ok(None);
    }
    let location = values.location(name);
    // An "idle" key is a Java key that is accepted in files but has no effect.
    if let Some(reason) = key.idle {
        return Err(Error::NoEffect { key: key.name, why: reason });
    }
    if !is_reloadable(values, key) {
        return Err(needs_restart_error(name, conf_file.unwrap_or(&location.file)));
    }
    let old_location = old.and_then(|old| old.location.clone());
    // A key that is set in container.toml is not written to the `.conf` file. `[[broker]]` takes precedence over the
    // `.conf` file, which takes precedence over `[defaults]`. At the next start, the saved value would therefore either
    // be ignored or silently override the operator's.
    let is_unset_or_set_in_conf =
        |conf_file: &&Path| old_location.as_ref().is_none_or(|location| *location.file == **conf_file);
    let change = Change {
        key: key.name,
        from: old.map_or_else(String::new, |old| old.value.to_string()),
        to: value.to_string(),
        file: conf_file.filter(is_unset_or_set_in_conf).map(Path::to_owned),
    };
    Ok(Some((change, Entry { value, location: old_location })))
}
