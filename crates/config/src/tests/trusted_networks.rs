//! `trusted_networks`, the named servers, and the check of a file that serves other machines.

use std::path::Path;

use super::{fake_host, load};
use crate::keys::Section;
use crate::{Config, HostChoice};

const VARIABLE: &str = "MQCONTAINER_TRUSTED_NETWORKS";
const BROKER: &str = "[[broker]]\nbrokerName = 'a'\n";
const CLOSED: &str = "[security]\naccess_key = 'container'\nsecret_key = 'long-enough'\nrequire_credentials = true\n";
const HOSTS: &str = "[hosts]\na = { id = 0, address = '10.0.0.1' }\nb = { id = 1, address = 'b.example' }\n\
                     c = { id = 2, address = 'fd00::3' }\n";

fn config(text: &str) -> Config {
    let loaded = Config::load_host(Path::new("c.toml"), text.as_bytes(), HostChoice::Named("a"), &fake_host(&[], &[]));
    loaded.unwrap_or_else(|errors| panic!("{errors} in\n{text}")).0
}

#[test]
fn the_key_takes_precedence_over_the_variable() {
    let networks = |file: &str, text: &str, variable: &str| {
        let loaded = Config::load(Path::new(file), text.as_bytes(), &fake_host(&[], &[(VARIABLE, variable)]));
        loaded.unwrap().0.trusted_networks.map(|list| list.to_string())
    };
    let both = Some("10.0.0.0/8,fd00::/8".to_owned());
    assert_eq!(networks("c.toml", "[namesrv]", " "), None);
    assert_eq!(networks("c.toml", "[namesrv]", "10.0.0.0/8, fd00::/8"), both);
    assert_eq!(networks("c.toml", "[namesrv]\n[security]\ntrusted_networks = []", "::/0"), Some(String::new()));
    assert_eq!(networks("b.conf", "brokerName=a", "10.0.0.0/8,fd00::/8"), both);
    assert_eq!(networks("b.conf", "brokerName=a\nsecurity.trusted_networks=10.0.0.0/8,fd00::/8", "::/0"), both);

    let error = load("[namesrv]", &fake_host(&[], &[(VARIABLE, "office")])).unwrap_err().to_string();
    assert!(error.contains(VARIABLE) && error.contains("separated by commas"), "{error}");
}

#[test]
fn an_overridden_variable_is_reported() {
    let text = "[namesrv]\n[security]\ntrusted_networks = []";
    let (_, warnings) =
        Config::load(Path::new("c.toml"), text.as_bytes(), &fake_host(&[], &[(VARIABLE, "::1")])).unwrap();
    assert!(format!("{warnings:?}").contains("has no effect"), "{warnings:?}");
}

#[test]
fn only_the_zero_address_can_stand_for_all_networks() {
    let file = |networks: &str| format!("[namesrv]\n[security]\ntrusted_networks = '{networks}'");
    assert!(load(&file("0.0.0.0/0,::/0"), &fake_host(&[], &[])).is_ok());
    for (text, variable) in [(file("10.1.0.0/0"), ""), ("[namesrv]".to_owned(), "fd00::/0")] {
        let error = load(&text, &fake_host(&[], &[(VARIABLE, variable)])).unwrap_err().to_string();
        assert!(error.contains("admits every address"), "{error}");
    }
}

#[test]
fn every_server_in_a_file_is_named() {
    let named = |text: &str| Vec::from_iter(config(text).named_servers()).join(" ");
    let ordinary = "[container]\nnamesrvAddr = 'ns:1'\n[proxy]\nnamesrvAddr = 'proxy-ns:2'\n\
        [controller]\ncontrollerDLegerPeers = 'n0-c0:3;n1-c-1:3'\ncontrollerDLegerSelfId = 'n0'\n\
        [defaults]\nbrokerIP1 = 'own'\nstorePathRootDir = '/${brokerName}'\n\
        [[broker]]\nbrokerName = 'a'\nlistenPort = 1010\nenableControllerMode = true\ncontrollerAddr = 'ctl:4'\n\
        [[broker]]\nbrokerName = 'b'\nlistenPort = 1020\nbrokerRole = 'SLAVE'\nbrokerId = 1\n\
        haMasterAddress = 'master:5'\n\
        [[broker]]\nbrokerName = 'c'\nlistenPort = 1030\nenableDLegerCommitLog = true\n\
        dLegerPeers = 'n0-d0:6;n1-d1:6'\ndLegerSelfId = 'n0'\n";
    assert_eq!(named(ordinary), "c-1:3 c0:3 ctl:4 d0:6 d1:6 master:5 ns:1 proxy-ns:2");

    let cluster = format!(
        "{HOSTS}[namesrv]\nhosts = ['b']\n{BROKER}hosts = ['a', 'b']\nmaster = 'a'\n\
         on.a.brokerIP2 = '10.9.0.1'\non.b.brokerIP2 = '10.9.0.2'\n"
    );
    let named = named(&cluster);
    for server in ["10.0.0.1:0", "b.example:0", "[fd00::3]:0", "10.9.0.2:6888"] {
        assert!(named.contains(server), "{server} in {named}");
    }
    assert!(!named.contains("10.9.0.1"), "{named}");
}

/// Without a port, one false denial by DNS would close all connections from that address.
#[test]
fn a_name_that_nobody_connects_to_has_a_port_that_shows_it_is_in_use() {
    let text = format!(
        "{HOSTS}[namesrv]\nhosts = ['a']\n[proxy]\nhosts = ['b']\n{BROKER}listenPort = 1010\nhosts = ['a', 'c']\n\
         master = 'a'\non.c.brokerIP2 = 'replication.example'\n"
    );
    let named = config(&text).named_servers();
    assert!(named.contains("b.example:10811") && named.contains("replication.example:1010"), "{named:?}");
}

#[test]
fn a_file_for_other_machines_must_say_who_may_connect() {
    let advertised = format!("{BROKER}brokerIP1 = '10.0.0.5'\n");
    let with_users = format!("{advertised}authenticationEnabled = true\nauthorizationEnabled = true\n");
    let only_namesrv = format!("{HOSTS}[namesrv]\nhosts = ['a']\n{BROKER}hosts = ['b']\n");
    // The file, and the host that its error names.
    let table = [
        (format!("[namesrv]\n[controller]\n[proxy]\n{BROKER}"), None),
        (format!("[container]\nbindAddress = '0.0.0.0'\n[http]\nlisten = '0.0.0.0:1'\n{BROKER}"), None),
        (format!("[container]\nnamesrvAddr = 'localhost:1;[::1]:1;::1:1'\n{BROKER}brokerIP1 = '127.0.0.2'"), None),
        (format!("[container]\nbindAddress = '127.0.0.1'\nnamesrvAddr = 'ns:1'\n{BROKER}"), None),
        (format!("{BROKER}networks.addresses = ['host=127.0.0.1:1']"), None),
        (advertised.clone(), Some("10.0.0.5")),
        (format!("{BROKER}brokerIP2 = 'fd00::5'"), Some("fd00::5")),
        (format!("{BROKER}networks.addresses = ['outside=mq.example:1']"), Some("mq.example")),
        (format!("[container]\nnamesrvAddr = 'ns-0:1'\n{BROKER}"), Some("ns-0")),
        ("[namesrv]\nbindAddress = '10.0.0.5'".to_owned(), Some("10.0.0.5")),
        ("[namesrv]\n[proxy]\nremotingAccessAddr = 'mq.example'".to_owned(), Some("mq.example")),
        ("[controller]\ncontrollerDLegerPeers = 'n0-c-0:1'\ncontrollerDLegerSelfId = 'n0'".to_owned(), Some("c-0")),
        (format!("{advertised}[security]\ntrusted_networks = ['10.0.0.0/8']"), None),
        (format!("{advertised}[security]\ntrusted_networks = []"), None),
        (with_users.clone(), None),
        // Each of these has a port for clients that lets no one in by credentials.
        (format!("{advertised}{CLOSED}"), Some("10.0.0.5")),
        (format!("{with_users}[namesrv]\n[proxy]"), Some("10.0.0.5")),
        (only_namesrv.clone(), Some("10.0.0.1")),
        (format!("{only_namesrv}{CLOSED}"), None),
        (format!("{only_namesrv}[defaults]\nauthenticationEnabled = true\nauthorizationEnabled = true"), None),
    ];
    for (text, host) in table {
        match (config(&text).check_exposure().map_err(|errors| errors.to_string()), host) {
            (Ok(()), None) => {}
            (Err(error), Some(host)) => {
                for part in [&format!("names {host},"), "trusted_networks", VARIABLE, "mqcontainer secure"] {
                    assert!(error.contains(part), "{part} in {error}");
                }
            }
            (result, _) => panic!("{result:?} for\n{text}"),
        }
    }
    let (config, _) = load(BROKER, &fake_host(&[], &[("NAMESRV_ADDR", "ns:9876")])).unwrap();
    assert!(config.check_exposure().is_err());
}

#[test]
fn ports_without_credentials_cause_a_warning_only_next_to_users() {
    let warnings = |text: &str| {
        let (config, mut warnings) = load(text, &fake_host(&[], &[])).unwrap();
        config.warn_unauthenticated_ports(&mut warnings);
        Vec::from_iter(warnings.0.iter().map(ToString::to_string)).join("\n")
    };
    let trusted = "trusted_networks = ['10.0.0.0/8']\n";
    let open = format!("[namesrv]\n[http]\n{BROKER}brokerIP1 = '10.0.0.7'\n");
    let with_users = format!("{open}authenticationEnabled = true\nauthorizationEnabled = true\n");
    assert_eq!(warnings(&format!("{open}[security]\n{trusted}")), "");
    assert_eq!(warnings(&format!("{with_users}{CLOSED}{trusted}")), "");
    assert_eq!(warnings(&format!("{with_users}[security]\ntrusted_networks = []")), "");
    assert!(warnings(&with_users).contains("(namesrv, admin, ha): not set, so these ports refuse the slaves"));
    let side_door = warnings(&format!("{with_users}{CLOSED}{trusted}ha.require_credentials = false"));
    assert!(side_door.contains("(ha): not set although access control is on"), "{side_door}");
}

#[test]
fn a_reload_changes_the_networks_without_a_restart() {
    let with = |networks: &str| config(&format!("[namesrv]\n[security]\ntrusted_networks = '{networks}'"));
    let mut running = with("10.0.0.0/24;10.1.0.0/24");
    assert!(running.process_changes_to(&with("10.1.0.0/24;10.0.0.0/24")).live.is_empty());
    for (networks, opens_access) in [("10.0.0.0/8", true), ("10.0.0.0/24", false)] {
        let file = with(networks);
        let changes = running.process_changes_to(&file);
        let [(Section::Security, live)] = changes.live.as_slice() else { panic!("{changes:?}") };
        assert!(changes.pending.is_empty() && live[0].risk.is_some(), "{changes:?}");
        assert_eq!(live[0].opens_access(), opens_access);
        running.adopt_live_values(&file, Section::Security);
        assert!(running.process_changes_to(&file).live.is_empty());
    }
}
