//! Construction of the [`Controller`] options from `[controller]`, a `controller.conf` or the keys in a NameServer's
//! table.
//!
//! A `Document` holds the unvalidated TOML tables of a configuration file, and `Values` the validated values of one
//! table.

use std::net::SocketAddr;

use super::checked::{Controller, Peer, parse_member_number};
use super::error::Error;
use super::file_kind::is_toml;
use super::host_env::HostEnv;
use super::java_paths::use_java_paths_that_hold_data;
use super::keys::{Kind, Section};
use super::raw::{Document, RawEntry, RawTable};
use super::resolve::{Diagnostics, resolve};
use super::values::{Value, Values};

/// The port in Java's `controller-standalone.conf`.
pub(super) const DEFAULT_PORT: u16 = 9878;

/// Maximum size of a Controller group. It is limited because every change is replicated to all members.
const PEERS_MAX: usize = 15;

pub(super) const PEERS_KEY: &str = "controllerDLegerPeers";
const CONFIG_STORE_PATH_KEY: &str = "configStorePath";
pub(super) const SELF_ID_KEY: &str = "controllerDLegerSelfId";

/// Moves the Controller's keys out of the NameServer's table. With `enableControllerInNamesrv`, one table configures
/// both, as in Java. Keys in `[controller]` take precedence.
pub(super) fn split_from_namesrv(mut document: Document) -> Document {
    let Some(namesrv) = &mut document.namesrv else { return document };
    let enable_entry = namesrv.entries.iter().rfind(|entry| entry.key == "enableControllerInNamesrv");
    if enable_entry.and_then(|entry| Kind::Bool.read(&entry.value)) != Some(Value::Bool(true)) {
        return document;
    }
    // `Section::key` finds only the keys that mqcontainer implements. `Section::knows` also accepts Java's other keys.
    let is_known_only_to_controller =
        |entry: &RawEntry| Section::Controller.knows(&entry.key) && !Section::Namesrv.knows(&entry.key);
    let is_controller_entry =
        |entry: &&RawEntry| is_known_only_to_controller(entry) || Section::Controller.key(&entry.key).is_some();
    let entries: Vec<RawEntry> = namesrv.entries.iter().filter(is_controller_entry).cloned().collect();
    // Some keys, such as `configStorePath`, apply to both servers in Java but only to the Controller in mqcontainer.
    // Remove them from the NameServer's table too, where they would be reported as not implemented.
    let is_implemented_only_by_controller =
        |entry: &RawEntry| Section::Controller.key(&entry.key).is_some() && Section::Namesrv.key(&entry.key).is_none();
    namesrv.entries.retain(|entry| !is_known_only_to_controller(entry) && !is_implemented_only_by_controller(entry));
    let table = document.controller.get_or_insert(RawTable { location: namesrv.location.clone(), entries: Vec::new() });
    table.entries.splice(..0, entries);
    document
}

/// Builds the Controller's options. If the options are invalid, adds the errors to `diagnostics` and returns `None`.
/// `container` holds the values of `[container]`, which supply the default `bindAddress`.
pub(super) fn build(
    table: &RawTable,
    container: &Values,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<Controller> {
    let default_for = |key: &str, values: &Values| computed_default(key, values, container, host_env);
    let mut values = resolve(Section::Controller, &table.location, &table.entries, default_for, diagnostics)?;
    use_java_paths_that_hold_data(&mut values, &table.entries, default_for, host_env, diagnostics);
    let peers: Vec<Peer> = values.list(PEERS_KEY).iter().filter_map(|text| Peer::parse(text)).collect();
    if let Some((key, message)) = find_contradiction(&values, &peers) {
        diagnostics.errors.push(Error::Contradiction { place: values.location(key), what: message });
        return None;
    }
    if peers.len().is_multiple_of(2) {
        let remark = "an even number of Controllers tolerates no more failures than a group with one Controller fewer";
        diagnostics.warnings.push(&values.location(PEERS_KEY), PEERS_KEY, remark);
    }
    Some(Controller::from_values(values))
}

/// Returns the first key whose value is inconsistent with the others, and the error message for it.
fn find_contradiction(values: &Values, peers: &[Peer]) -> Option<(&'static str, String)> {
    if !(1..=PEERS_MAX).contains(&peers.len()) {
        return Some((
            PEERS_KEY,
            format!("{PEERS_KEY} has {} members: a group of Controllers has 1 to {PEERS_MAX}", peers.len()),
        ));
    }
    // The file may not exist yet, so `is_toml` gets no content and judges by the extension alone.
    if values.optional_path(CONFIG_STORE_PATH_KEY).is_some_and(|file| is_toml(&file, "")) {
        return Some((
            CONFIG_STORE_PATH_KEY,
            format!("{CONFIG_STORE_PATH_KEY} is written as properties: name a .conf, or leave it out"),
        ));
    }
    for (index, peer) in peers.iter().enumerate() {
        if peers[..index].iter().any(|other| other.member == peer.member || other.address == peer.address) {
            return Some((
                PEERS_KEY,
                format!("{PEERS_KEY} has the number {} or the address {} twice", peer.member, peer.address),
            ));
        }
    }
    match values.text(SELF_ID_KEY) {
        self_id if peers.iter().any(|peer| Some(peer.member) == parse_member_number(self_id)) => None,
        _ if is_jraft(values) && !values.is_set(SELF_ID_KEY) => Some((
            "jRaftServerId",
            "jRaftServerId must be listed in jRaftInitConf, and jRaftControllerRPCAddr must have an address for \
             each entry"
                .into(),
        )),
        "" => Some((SELF_ID_KEY, format!("{SELF_ID_KEY} is missing: set it to this Controller's id in {PEERS_KEY}"))),
        self_id => Some((SELF_ID_KEY, format!("{SELF_ID_KEY} = {self_id} is not among {PEERS_KEY}"))),
    }
}

fn is_jraft(values: &Values) -> bool {
    values.text("controllerType") == "jRaft"
}

/// Returns the default of a key that depends on other keys or on the host. With `controllerType = jRaft`, the group,
/// peers and member id are derived from Java's `jRaft*` keys.
fn computed_default(key: &str, values: &Values, container: &Values, host_env: &HostEnv) -> Option<Value> {
    let bind = if values.is_set("bindAddress") { values } else { container }.ip("bindAddress");
    Some(match (key, is_jraft(values)) {
        ("bindAddress", _) => Value::Ip(bind),
        ("controllerStorePath", _) => {
            Value::Path(host_env.home().join(format!("{}Controller", values.text("controllerType"))))
        }
        ("controllerDLegerGroup", false) => Value::Text("controller".to_owned()),
        ("controllerDLegerGroup", true) => Value::Text(values.text("jRaftGroupId").to_owned()),
        (PEERS_KEY, false) => {
            let host = if bind.is_unspecified() { host_env.local_address } else { bind };
            Value::List(vec![format!("n0-{}", SocketAddr::new(host, DEFAULT_PORT))], ';')
        }
        (PEERS_KEY, true) => {
            let addresses = values.list("jRaftControllerRPCAddr").into_iter().enumerate();
            Value::List(addresses.map(|(number, address)| format!("n{number}-{address}")).collect(), ';')
        }
        (SELF_ID_KEY, false) => match values.list(PEERS_KEY).as_slice() {
            [only] => Value::Text(only.split('-').next()?.to_owned()),
            _ => Value::Text(String::new()),
        },
        (SELF_ID_KEY, true) => {
            let number = values.list("jRaftInitConf").iter().position(|name| name == values.text("jRaftServerId"));
            Value::Text(number.map(|number| format!("n{number}")).unwrap_or_default())
        }
        _ => return None,
    })
}
