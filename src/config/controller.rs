//! From `[controller]`, a `controller.conf` or the keys of a NameServer's table to a [`Controller`].

use std::net::SocketAddr;

use super::checked::{Controller, Peer, member};
use super::error::Error;
use super::keys::{Kind, Section};
use super::outside::Outside;
use super::raw::{Document, RawEntry, RawTable};
use super::recognize::is_toml;
use super::resolve::{Findings, resolve};
use super::values::{Value, Values};

/// That of Java's `controller-standalone.conf`.
const PORT: u16 = 9878;

/// Each change goes to all of them.
const PEERS_MAX: usize = 15;

const PEERS: &str = "controllerDLegerPeers";
const CHANGES: &str = "configStorePath";
const SELF_ID: &str = "controllerDLegerSelfId";

/// With `enableControllerInNamesrv` one table configures both, as in Java; what `[controller]` says wins.
pub(super) fn split_from_namesrv(mut document: Document) -> Document {
    let Some(namesrv) = &mut document.namesrv else { return document };
    let switch = namesrv.entries.iter().rfind(|entry| entry.key == "enableControllerInNamesrv");
    if switch.and_then(|entry| Kind::Bool.read(&entry.value)) != Some(Value::Bool(true)) {
        return document;
    }
    let is_only_its = |entry: &RawEntry| Section::Controller.knows(&entry.key) && !Section::Namesrv.knows(&entry.key);
    let is_its = |entry: &&RawEntry| is_only_its(entry) || Section::Controller.key(&entry.key).is_some();
    let entries: Vec<RawEntry> = namesrv.entries.iter().filter(is_its).cloned().collect();
    namesrv.entries.retain(|entry| !is_only_its(entry));
    let table = document.controller.get_or_insert(RawTable { place: namesrv.place.clone(), entries: Vec::new() });
    table.entries.splice(..0, entries);
    document
}

/// None when something is wrong; then `findings` says what.
pub(super) fn build(
    table: &RawTable,
    container: &Values,
    outside: &Outside,
    findings: &mut Findings,
) -> Option<Controller> {
    let computed = |key: &str, values: &Values| default(key, values, container, outside);
    let values = resolve(Section::Controller, &table.place, &table.entries, computed, findings)?;
    let peers: Vec<Peer> = values.list(PEERS).iter().filter_map(|text| Peer::parse(text)).collect();
    if let Some((key, what)) = contradiction(&values, &peers) {
        findings.errors.push(Error::Contradiction { place: values.place(key), what });
        return None;
    }
    if peers.len().is_multiple_of(2) {
        let remark = "an even number of Controllers survives no more failures than one fewer";
        findings.warnings.push(&values.place(PEERS), PEERS, remark);
    }
    Some(Controller::from_values(values))
}

fn contradiction(values: &Values, peers: &[Peer]) -> Option<(&'static str, String)> {
    if !(1..=PEERS_MAX).contains(&peers.len()) {
        return Some((
            PEERS,
            format!("{PEERS} has {} members: a group of Controllers has 1 to {PEERS_MAX}", peers.len()),
        ));
    }
    if values.optional_path(CHANGES).is_some_and(|file| is_toml(&file, "")) {
        return Some((CHANGES, format!("{CHANGES} is written as properties: name a .conf, or leave it out")));
    }
    for (index, peer) in peers.iter().enumerate() {
        if peers[..index].iter().any(|other| other.member == peer.member || other.address == peer.address) {
            return Some((
                PEERS,
                format!("{PEERS} has the number {} or the address {} twice", peer.member, peer.address),
            ));
        }
    }
    match values.text(SELF_ID) {
        own if peers.iter().any(|peer| Some(peer.member) == member(own)) => None,
        _ if is_jraft(values) && !values.stands(SELF_ID) => Some((
            "jRaftServerId",
            "jRaftServerId must be among jRaftInitConf, and jRaftControllerRPCAddr have an address for each".into(),
        )),
        "" => Some((SELF_ID, format!("{SELF_ID} is missing: which of {PEERS} is this?"))),
        own => Some((SELF_ID, format!("{SELF_ID} = {own} is not among {PEERS}"))),
    }
}

fn is_jraft(values: &Values) -> bool {
    values.text("controllerType") == "jRaft"
}

fn default(key: &str, values: &Values, container: &Values, outside: &Outside) -> Option<Value> {
    let bind = if values.stands("bindAddress") { values } else { container }.ip("bindAddress");
    Some(match (key, is_jraft(values)) {
        ("bindAddress", _) => Value::Ip(bind),
        ("controllerStorePath", _) => {
            Value::Path(outside.home().join(format!("{}Controller", values.text("controllerType"))))
        }
        ("controllerDLegerGroup", false) => Value::Text("controller".to_owned()),
        ("controllerDLegerGroup", true) => Value::Text(values.text("jRaftGroupId").to_owned()),
        (PEERS, false) => {
            let host = if bind.is_unspecified() { outside.local_address } else { bind };
            Value::List(vec![format!("n0-{}", SocketAddr::new(host, PORT))], ';')
        }
        (PEERS, true) => {
            let addresses = values.list("jRaftControllerRPCAddr").into_iter().enumerate();
            Value::List(addresses.map(|(number, address)| format!("n{number}-{address}")).collect(), ';')
        }
        (SELF_ID, false) => match values.list(PEERS).as_slice() {
            [only] => Value::Text(only.split('-').next()?.to_owned()),
            _ => Value::Text(String::new()),
        },
        (SELF_ID, true) => {
            let number = values.list("jRaftInitConf").iter().position(|name| name == values.text("jRaftServerId"));
            Value::Text(number.map(|number| format!("n{number}")).unwrap_or_default())
        }
        _ => return None,
    })
}
