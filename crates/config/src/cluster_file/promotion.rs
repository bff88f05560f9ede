//! The cluster file of a promoted standby: the same settings, with the standby as the only host.
//!
//! It edits the TOML values as they are written, so secrets and `${env:NAME}` stay what they were. Comments are lost.

use std::path::Path;

use toml::{Table, Value};

use super::brokers::DLEDGER_KEY;
use super::hosts::STANDBY_KEY;
use super::tables::HOSTS_KEY;

/// Keys that name servers or members of the former site. The new file derives them again.
const SITE_KEYS: [&str; 5] = ["namesrvAddr", "dLegerPeers", "preferredLeaderId", "raft.learners", "raft.standbys"];

/// Keys that lead clients to a site. Only a value that the file gives to the standby itself remains.
const ENTRY_KEYS: [&str; 2] = ["remotingAccessAddr", "grpc.advertised_address"];

/// Keys with addresses and files of the real hosts, which a drill must not use.
const MACHINE_KEYS: [&str; 15] = [
    "bindAddress",
    "brokerIP1",
    "brokerIP2",
    "listen",
    "networks.addresses",
    "remotingAccessAddr",
    "grpc.advertised_address",
    "storePathRootDir",
    "storePathCommitLog",
    "storePathEpochFile",
    "storePathBrokerIdentity",
    "kvConfigPath",
    "configStorePath",
    "log.file",
    "audit.file",
];

/// Where the copy for a drill runs.
#[derive(Clone, Copy, Debug)]
pub struct DrillSite<'a> {
    /// The address of the copy.
    pub address: &'a str,
    /// The absolute directory that takes all its data.
    pub dir: &'a Path,
}

/// Returns the cluster file `content` as it is after the promotion of `host`. For a `drill`, it also has none of the
/// original's addresses and directories, and no archive settings.
///
/// # Errors
/// The content is no TOML, or `host` is not one of its standbys.
pub fn promoted_file(content: &str, host: &str, drill: Option<DrillSite<'_>>) -> Result<String, String> {
    let mut file: Table = content.parse().map_err(|error: toml::de::Error| error.message().to_owned())?;
    let entry = file.remove(HOSTS_KEY).and_then(|hosts| hosts.get(host)?.as_table().cloned());
    let mut entry = entry.filter(|it| it.contains_key(STANDBY_KEY)).ok_or(format!("host {host} is no standby"))?;
    entry.remove(STANDBY_KEY);
    // DLedger groups need no Controller.
    file.remove("controller");
    for title in ["namesrv", "defaults"] {
        file.entry(title).or_insert_with(|| Table::new().into());
    }
    for (title, value) in &mut file {
        for table in tables_in(value) {
            keep_only_host(table, host, drill.is_some());
            if ["namesrv", "proxy", "defaults"].contains(&title.as_str()) {
                table.insert(HOSTS_KEY.to_owned(), vec![host].into());
            }
            // A planned switch makes the whole former site read-only.
            if title == "defaults" {
                table.remove("brokerPermission");
                // The file may only have implied the mode, which a single host does not.
                table.insert(DLEDGER_KEY.to_owned(), true.into());
            }
            if let Some((key, path)) = drill.and_then(|drill| drill_path(title, drill.dir)) {
                table.insert(key.to_owned(), path.into());
            }
        }
    }
    if let Some(drill) = drill {
        entry.insert("address".to_owned(), drill.address.into());
        file.remove("archive");
    }
    let tables = toml::to_string(&file).map_err(|error| error.to_string())?;
    Ok(format!("[hosts]\n{host} = {}\n\n{tables}", Value::from(entry)))
}

/// Returns a table, or the tables of an array such as `[[broker]]`.
fn tables_in(value: &mut Value) -> Vec<&mut Table> {
    match value {
        Value::Array(values) => values.iter_mut().filter_map(Value::as_table_mut).collect(),
        value => Vec::from_iter(value.as_table_mut()),
    }
}

fn keep_only_host(table: &mut Table, host: &str, is_drill: bool) {
    let machine_keys = if is_drill { &MACHINE_KEYS[..] } else { &[] };
    let own = table.remove("on").and_then(|overrides| overrides.get(host)?.as_table().cloned());
    for key in SITE_KEYS.iter().chain(machine_keys).chain(&ENTRY_KEYS).chain(&[HOSTS_KEY]) {
        remove_key(table, key);
    }
    let mut own = own.unwrap_or_default();
    SITE_KEYS.iter().chain(machine_keys).for_each(|key| remove_key(&mut own, key));
    // These stay overrides, so that they do not apply to the hosts that are added later.
    if !own.is_empty() {
        table.insert("on".to_owned(), Table::from_iter([(host.to_owned(), own.into())]).into());
    }
}

/// Removes a key, whether its dots are part of its name or stand for nested tables.
fn remove_key(table: &mut Table, key: &str) {
    table.remove(key);
    if let Some((outer, rest)) = key.split_once('.')
        && let Some(Value::Table(inner)) = table.get_mut(outer)
    {
        remove_key(inner, rest);
        if inner.is_empty() {
            table.remove(outer);
        }
    }
}

/// Returns the key that places the data of the table `title` in `dir`. A broker's own table overrides an included file.
fn drill_path(title: &str, dir: &Path) -> Option<(&'static str, String)> {
    let (key, path) = match title {
        "broker" => ("storePathRootDir", "store/${brokerName}"),
        "namesrv" => ("kvConfigPath", "namesrv/kvConfig.json"),
        _ => return None,
    };
    Some((key, dir.join(path).display().to_string()))
}
