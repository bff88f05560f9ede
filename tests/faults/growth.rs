//! A small cluster grows to three hosts with elections, and its hosts take the new file in every order.
//!
//! With `GROWTH_ORDERS=all`, each test runs all orders instead of its sample.

use std::fs;
use std::time::Duration;

use mqcontainer_quorum::founding::FOUNDING_WAIT;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::shared_journal::wait_until;
use crate::support::shell::Shell;

/// The hardest orders, in which the old master comes last, run first.
const ORDERS: [&str; 6] = ["bca", "cba", "bac", "cab", "abc", "acb"];

/// Requires users, but not TLS, whose handshakes time out on a busy machine.
const USERS: &str = "security = { access_key = 'container', secret_key = 'the-secret-of-this-test' }\n\
                     defaults.authenticationEnabled = true\ndefaults.authorizationEnabled = false";

/// By this time, two hosts have stopped waiting for the third and have held any election that they are going to hold.
const LAST_HOST_DELAY: Duration = FOUNDING_WAIT.saturating_add(Duration::from_secs(5));

#[derive(Clone, Copy, Debug)]
struct Growth {
    /// The hosts of the old cluster. `a` has its master and, in that mode, its only Controller.
    old_hosts: &'static [&'static str],
    from: Mode,
    to: Mode,
}

/// What an old host does until it is started with the new file.
#[derive(Clone, Copy, Debug, PartialEq)]
enum OldHosts {
    Run,
    AreDown,
}

impl Growth {
    fn check(self, sample: &[(&str, OldHosts)]) {
        let all = ORDERS.map(|order| [(order, OldHosts::Run), (order, OldHosts::AreDown)]).concat();
        let runs_all = std::env::var("GROWTH_ORDERS").is_ok_and(|orders| orders == "all");
        for (order, old_hosts) in if runs_all { &all[..] } else { sample } {
            eprintln!("{self:?} in the order {order}; the old hosts: {old_hosts:?}");
            self.grow(order, *old_hosts);
        }
    }

    fn grow(self, order: &str, old_hosts: OldHosts) {
        let mut cluster = Cluster::builder(self.to).settings(USERS).build();
        cluster.remove("defaults.raft");
        let new_file = fs::read(cluster.host("a").file.path()).unwrap();
        self.start_old_cluster(&mut cluster);
        let shell = cluster.shell();
        shell.ok(&format!("status --wait 180s --brokers {}", self.old_hosts.len()));
        fill(&shell);
        let mut messages = "consumed\nwaiting\n".to_owned();
        // A slave that stops before its master misses the last message.
        let mut stop = |cluster: &mut Cluster, name: &str| {
            if name == "a" && self.from == Mode::MasterSlave {
                // The master then stores it, but reports that it is not replicated.
                let sent = shell.run("send orders last");
                assert!(sent.stdout.starts_with("Sent ") && (sent.code == 0 || sent.stderr.contains("replicated")));
                messages += "last\n";
            }
            cluster.host_mut(name).stop();
        };
        if old_hosts == OldHosts::AreDown {
            self.old_hosts.iter().rev().for_each(|name| stop(&mut cluster, name));
        }
        for name in order.chars().map(String::from) {
            if name == "a" && order.ends_with('a') {
                std::thread::sleep(LAST_HOST_DELAY);
            }
            if old_hosts == OldHosts::Run && self.old_hosts.contains(&name.as_str()) {
                stop(&mut cluster, &name);
                if name == "a" && order.ends_with('a') && self.from == Mode::MasterSlave {
                    // A quick restart would hide that the others elect a master without the last message.
                    let b = cluster.host("b");
                    wait_until("b waits for the old master", || {
                        b.log().contains("has stopped, and may have newer data")
                    });
                }
            }
            fs::write(cluster.host(&name).file.path(), &new_file).unwrap();
            cluster.host_mut(&name).start();
        }
        cluster.edit("namesrv.hosts = ['a', 'b', 'c']");
        cluster.await_ready(3);
        assert_has_everything(&shell, &messages);

        // The new hosts, with their Controllers, can do without the old one.
        cluster.host_mut("a").stop();
        cluster.edit("namesrv.hosts = ['b', 'c']");
        shell.json_when("broker list", |brokers| brokers[0]["id"] == 0);
        assert_has_everything(&shell, &messages);
    }

    fn start_old_cluster(self, cluster: &mut Cluster) {
        cluster.edit("namesrv.hosts = ['a']");
        std::thread::scope(|scope| {
            for host in cluster.hosts.iter_mut().filter(|host| self.old_hosts.contains(&host.name.as_str())) {
                self.write_old_file(host);
                scope.spawn(move || host.start());
            }
        });
    }

    fn write_old_file(self, Host { file, .. }: &Host) {
        file.edit(&format!("namesrv.hosts = {0:?}\ndefaults.hosts = {0:?}", self.old_hosts));
        match self.from {
            Mode::MasterSlave => {
                file.remove("controller");
                for key in ["enableControllerMode", "enableDLegerCommitLog"] {
                    file.remove(&format!("defaults.{key}"));
                }
                file.edit("defaults.master = 'a'");
            }
            Mode::Controller => file.edit("controller.hosts = ['a']"),
            Mode::Dledger => {}
        }
    }
}

fn fill(shell: &Shell) {
    for line in ["topic create orders --queues 1", "topic create unused", "group create billing", "user create app"] {
        shell.ok(line);
    }
    shell.ok("send orders consumed");
    shell.await_messages("orders", 1);
    shell.ok("group reset billing --topic orders --to last --yes");
    shell.ok("send orders waiting");
}

fn assert_has_everything(shell: &Shell, messages: &str) {
    let count = messages.lines().count();
    shell.await_messages("orders", count);
    assert_eq!(shell.ok(&format!("read orders --follow --count {count}")), messages);
    shell.json_when("group show billing", |group| group["lag"] == count - 1);
    shell.json_when("topic show unused", |topic| topic["name"] == "unused");
    shell.json_when("user show app", |users| users[0]["name"] == "app");
}

#[test]
fn a_lone_broker_becomes_a_dledger_group() {
    Growth { old_hosts: &["a"], from: Mode::MasterSlave, to: Mode::Dledger }.check(&[("bca", OldHosts::Run)]);
}

#[test]
fn slow_a_lone_broker_enters_controller_mode() {
    Growth { old_hosts: &["a"], from: Mode::MasterSlave, to: Mode::Controller }.check(&[("abc", OldHosts::Run)]);
}

#[test]
fn slow_a_master_and_its_slave_become_a_dledger_group() {
    Growth { old_hosts: &["a", "b"], from: Mode::MasterSlave, to: Mode::Dledger }
        .check(&[("cab", OldHosts::Run), ("bca", OldHosts::Run)]);
}

#[test]
fn slow_a_master_and_its_slave_enter_controller_mode() {
    Growth { old_hosts: &["a", "b"], from: Mode::MasterSlave, to: Mode::Controller }
        .check(&[("bca", OldHosts::AreDown), ("cba", OldHosts::Run)]);
}

#[test]
fn slow_one_controller_becomes_three() {
    Growth { old_hosts: &["a"], from: Mode::Controller, to: Mode::Controller }.check(&[("cba", OldHosts::Run)]);
}

#[test]
fn slow_one_dledger_member_becomes_three() {
    Growth { old_hosts: &["a"], from: Mode::Dledger, to: Mode::Dledger }.check(&[("bac", OldHosts::Run)]);
}
