//! A store that has run with access control, and a file that lacks it.

use std::fs;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::shell::Shell;

const REFUSAL: &str = "has run with access control that this file turns off";

fn secured_host() -> Cluster {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).proxies().secured().start();
    cluster.shell().ok("topic create t");
    cluster.shell().ok("send t private");
    cluster
}

#[track_caller]
fn assert_stays_closed(host: &mut Host, parts: &str) {
    host.run("check").expect(1, &format!("{REFUSAL} ({parts})"));
    let refusals = host.log().matches(REFUSAL).count();
    assert!(host.try_start().is_err());
    assert_eq!(host.log().matches(REFUSAL).count(), refusals + 1);
}

#[track_caller]
fn assert_opens(host: &mut Host) {
    host.start();
    host.await_ready();
    let unsigned = Shell::new(&host.namesrv());
    unsigned.await_messages("t", 1);
    assert!(unsigned.ok("read t").contains("private"));
    host.stop();
}

#[test]
fn an_outdated_file_opens_a_store_only_with_the_key() {
    let mut cluster = secured_host();
    let host = cluster.host_mut("a");
    host.stop();
    // A start without the Proxy must not end its protection.
    let with_proxy = fs::read(host.file.path()).unwrap();
    host.file.remove("proxy");
    host.start();
    host.stop();
    fs::write(host.file.path(), with_proxy).unwrap();

    host.file.edit("security.stage = 'servers'");
    assert_stays_closed(host, "brokers broker_policies");
    host.file.remove("security");
    let all_parts = "brokers broker_policies proxy proxy_policies servers";
    assert_stays_closed(host, all_parts);

    let cluster_file = fs::read(host.file.path()).unwrap();
    fs::write(host.file.path(), host.run("check --expand").ok()).unwrap();
    assert_stays_closed(host, all_parts);
    fs::write(host.file.path(), cluster_file).unwrap();

    fs::write(host.store("a").join("access-control"), "").unwrap();
    host.run("check").expect(1, "access-control is damaged");
    host.run("run").expect(2, "access-control is damaged");

    // The stores of earlier releases have no record.
    fs::remove_file(host.store("a").join("access-control")).unwrap();
    assert_stays_closed(host, "brokers");

    host.file.edit("security.allow_open_access = true");
    host.run("check").expect(0, "remove the key after the start");
    assert_opens(host);
    host.file.remove("security");
    assert_opens(host);
}

#[test]
fn a_confirmed_reload_opens_a_store_unless_the_edit_is_taken_back() {
    let mut cluster = secured_host();
    let reload = format!("reload --timeout 60s --connection {}", cluster.secrets().display());
    let confirmed = format!("{reload} --yes");
    let host = cluster.host_mut("a");
    let secured_file = fs::read(host.file.path()).unwrap();
    host.file.remove("security");
    host.run(&reload).expect(2, "the file turns off access control");
    host.run("check").expect(1, REFUSAL);
    host.run(&confirmed).ok();
    host.run("check").ok();

    fs::write(host.file.path(), secured_file).unwrap();
    host.run(&reload).ok();
    host.file.remove("security");
    host.run("check").expect(1, REFUSAL);

    host.run(&confirmed).ok();
    host.stop();
    assert_opens(host);
}

#[test]
fn a_broker_that_restarts_neither_undoes_nor_renews_a_confirmation() {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).secured().settings("security.stage = 'servers'").start();
    let host = cluster.host("a");
    let reload = format!("reload --yes --timeout 60s --connection {}", cluster.secrets().display());
    host.file.edit("security.stage = 'prepare'\ndefaults.haTransferBatchSize = 65536");
    host.run(&reload).expect(0, "done: restart");
    host.run("check").ok();

    host.file.edit("security.stage = 'servers'\ndefaults.haTransferBatchSize = 32768");
    host.run(&reload).expect(0, "done: restart");
    host.file.edit("security.stage = 'prepare'");
    host.run("check").expect(1, REFUSAL);
}

#[test]
fn adding_a_broker_does_not_open_its_store() {
    let cluster = secured_host();
    let host = cluster.host("a");
    let conf = cluster.dir().join("open.conf");
    let port = crate::support::free_port();
    let keys = format!("brokerName=a\nlistenPort={port}\nauthenticationEnabled=false\nauthorizationEnabled=false\n");
    fs::write(&conf, keys).unwrap();
    let options = format!("--container {} --yes", host.container());
    cluster.shell().ok(&format!("broker remove a {options}"));
    cluster.shell().run(&format!("broker add {} {options}", conf.display())).expect(2, REFUSAL);
}
