//! What `check` says about the hosts together. It contacts none of these addresses.

use super::run_with_file;
use crate::support::TRUSTED_NETWORKS;
use crate::support::cluster::{Cluster, Mode};

const FILE: &str = "[hosts]
a = { id = 0, address = '198.18.0.1' }
b = { id = 1, address = '198.18.0.2' }
[namesrv]
hosts = ['a', 'b']
[[broker]]
hosts = ['a', 'b']
brokerName = 'events'
enableDLegerCommitLog = true
";

/// Returns the warnings of a valid file, except that about the machine's time zone.
fn warnings(text: &str) -> Vec<String> {
    let exited = run_with_file(text, "check", &[("OWN_IP", "198.18.0.1"), ("TZ", "UTC")]);
    assert_eq!(exited.code, 0, "{exited:#?}");
    let lines = exited.stderr.lines().filter(|line| line.starts_with("warning"));
    lines.map(str::to_owned).collect()
}

#[test]
fn a_value_that_contradicts_another_host_gives_one_warning() {
    let one_machine = &FILE.replace("198.18.", "127.0.");
    let mixed = &FILE.replace("198.18.0.2", "127.0.0.1");
    let cases: [(&str, &str, &str); 15] = [
        (FILE, "brokerIP1 = '198.18.0.2'", ":10: brokerIP1: host a uses the address of host b"),
        (FILE, "brokerIP1 = 'mq.test'", "both advertise mq.test:6888"),
        (FILE, "brokerIP1 = 'localhost'", "localhost leads each host to itself"),
        (FILE, "dLegerPeers = 'n0-127.0.0.1:7001;n1-127.0.0.1:7011'", "dLegerPeers: 127.0.0.1 leads"),
        (FILE, "on.b.brokerClusterName = 'Other'", "different values for events"),
        (FILE, "on.b.brokerIP1 = '2001:db8::2'", "nothing listens on it"),
        (FILE, "[container]\nnamesrvAddr = '127.0.0.1:9876'", "namesrvAddr: 127.0.0.1 leads"),
        (FILE, "[container]\nnamesrvAddr = '198.18.0.1:9876'", "1 of the 2 NameServers"),
        (FILE, "[container]\nbindAddress = '198.18.0.1'", "bindAddress: host b uses the address of host a"),
        (FILE, "[http]\nlisten = '198.18.0.1:5557'", "listen: host b uses the address of host a"),
        (FILE, "[controller]\nhosts = ['a']\nbindAddress = '127.0.0.1'", "listens only on 127.0.0.1"),
        (mixed, "", "host a cannot reach host b"),
        (one_machine, "storePathRootDir = '/data/events'", "both use /data/events"),
        (one_machine, "[http]\nlisten = '127.0.0.1:5557'", "both open port 5557"),
        (one_machine, "on.b.brokerIP2 = '127.0.0.9'", "brokerIP2: this address is advertised, but nothing"),
    ];
    for (file, lines, expected) in cases {
        let warnings = warnings(&format!("{file}{lines}"));
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{lines}: {warnings:#?}");
    }
}

#[test]
fn values_that_differ_between_the_hosts_give_no_warning() {
    for lines in [
        "storePathRootDir = '/data/events'",
        "brokerIP1 = '${host}.mq.test'",
        "brokerIP1 = '${env:OWN_IP}'\n[container]\nbindAddress = '${env:OWN_IP}'",
        "[container]\non.a.bindAddress = '198.19.0.7'",
        "on.b.brokerIP1 = '2001:db8::2'\n[container]\nbindAddress = '::'",
    ] {
        assert_eq!(warnings(&format!("{FILE}{lines}")), [""; 0], "{lines}");
    }
    assert_eq!(warnings(&FILE.replace("198.18.", "127.0.")), [""; 0]);
}

#[test]
fn a_file_for_other_machines_must_say_who_may_connect() {
    let unset = [(TRUSTED_NETWORKS, "")];
    for line in ["check", "check --host a", "run --host a"] {
        let refused = run_with_file(FILE, line, &unset);
        assert!(refused.stderr.contains("mqcontainer secure"), "{refused:#?}");
        refused.expect(1, "trusted_networks");
    }
    run_with_file(&format!("{FILE}[security]\ntrusted_networks = []"), "check", &unset).ok();
}

#[test]
fn a_rolling_restart_stops_at_a_file_that_would_refuse_its_clients() {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).start();
    cluster.edit("container.bindAddress = '0.0.0.0'\ndefaults.brokerIP1 = '198.18.0.1'");
    cluster.shell().run("reload --all --restart --yes").expect(2, "trusted_networks");
    cluster.await_health(1);
}

#[test]
fn a_host_does_not_need_the_variables_of_another() {
    let file = format!("{FILE}on.b.storePathRootDir = '${{env:DISK}}/events'");
    run_with_file(&file, "check --host a", &[]).expect(0, "the host b was not fully checked");
    run_with_file(&file, "check --host b", &[]).expect(1, "DISK");
}

#[test]
fn a_machine_that_is_no_host_checks_the_whole_file_without_its_secrets() {
    for secrets in [
        "[security]\ndirectory = 'missing'",
        "[security]\naccess_key = 'a'\nsecret_key = 'file:missing'",
        "[defaults]\ninitAuthenticationUser = 'env:ADMIN'\ninnerClientAuthenticationCredentials = 'file:missing'",
    ] {
        let file = format!("{FILE}{secrets}\n");
        run_with_file(&file, "check", &[]).expect(0, "secrets, TLS files and bucket were not checked");
        run_with_file(&file, "check --host a", &[]).expect(1, "missing");
        // Ports are compared only when every table has been loaded.
        run_with_file(&format!("{file}[container]\nlistenPort = 9876"), "check", &[]).expect(1, "port 9876");
    }
    run_with_file(&format!("{FILE}include = 'missing.conf'"), "check", &[]).expect(1, "missing.conf");
}

#[test]
fn a_machine_in_another_domain_is_not_silently_taken_for_a_host() {
    let file = FILE.replace("198.18.0.2", "b.prod.test");
    let is_doubted = |line: &str, variables: &[(&str, &str)]| {
        run_with_file(&file, line, variables).stderr.contains("acts as host b at b.prod.test")
    };
    let staging = ("HOSTNAME", "b.staging.test");
    assert!(is_doubted("check", &[staging]) && is_doubted("archive list", &[staging]));
    assert!(!is_doubted("check --host b", &[staging]) && !is_doubted("check", &[staging, ("MQCONTAINER_HOST", "b")]));
    for name in ["b", "b.prod", "B.PROD.test."] {
        assert!(!is_doubted("check", &[("HOSTNAME", name)]), "{name}");
    }
}

#[test]
fn a_store_command_does_not_take_the_local_store_for_that_of_another_host() {
    let file = format!("{FILE}storePathRootDir = 'events'");
    for line in ["backup copy --host b", "restore copy --host b", "archive list --host b"] {
        run_with_file(&file, line, &[("HOSTNAME", "a")]).expect(1, "run this command on host b");
    }
    let separate = run_with_file(FILE, "archive list --host b", &[("HOSTNAME", "a")]);
    assert!(separate.stderr.contains("Using the stores of host b"), "{separate:#?}");
}
