//! Tests of the Debian package and the tarball, on a host that runs systemd.

use std::fs;
use std::process::Command;

use super::host::{Host, Kind, PROGRAM};
use super::{repository_path, run};
use crate::grpc::deployment::eventually;

pub const CONFIG: &str = "/etc/mqcontainer/container.toml";
const DATA: &str = "/var/lib/mqcontainer";

/// Builds the package and the tarball from the program under test, in the host's `/shared/target/dist`.
pub fn build(host: &Host, version: &str) {
    let mut script = Command::new(repository_path("deploy/debian/build.sh"));
    // Compressing a debug build with xz would take minutes.
    script.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    run(script.args(["--binary", PROGRAM, "--version", version, "--output"]).arg(host.shared().join("target/dist")));
}

pub fn install(host: &Host, version: &str) {
    host.exec(&format!("apt-get install /shared/target/dist/mqcontainer_{version}_*.deb")).ok();
}

/// Returns a property of the service, such as `ActiveState`.
pub fn property(host: &Host, name: &str) -> String {
    host.exec(&format!("systemctl show mqcontainer --value --property {name}")).ok().trim().to_owned()
}

/// Returns the commands of the first code block after `heading` in the manual's page on Debian.
fn commands_in_manual(heading: &str) -> String {
    let page = fs::read_to_string(repository_path("docs/deployment/debian.md")).unwrap();
    let (_, section) = page.split_once(heading).unwrap();
    let block = section.split("```").nth(1).unwrap();
    block.lines().filter_map(|line| line.strip_prefix("$ ")).collect::<Vec<_>>().join("\n")
}

/// Returns the names, owners, modes, times and sizes of all data files.
fn data_listing(host: &Host) -> String {
    host.exec(&format!("find {DATA} -printf '%p %u %g %m %T@ %C@ %s\\n' | sort")).ok()
}

/// Asserts that `command` leads to a new process of the service, which still has the test's message.
#[track_caller]
fn assert_starts_new_process(host: &Host, command: &str) {
    let old_pid = property(host, "MainPID");
    host.exec(command).ok();
    let is_new = format!("test $(systemctl show mqcontainer --value --property MainPID) != {old_pid}");
    host.await_exec(&format!("{is_new}; systemctl is-active mqcontainer; mqcontainer read orders"), "first order");
}

#[test]
fn slow_the_package_is_installed_upgraded_and_purged_without_touching_data() {
    let Some(host) = &Host::start(Kind::Systemd) else { return };
    build(host, "1.0");
    install(host, "1.0");
    assert_eq!(property(host, "ActiveState"), "inactive");
    assert_eq!(host.exec(&format!("dpkg --verify mqcontainer; stat -c '%U %a' {DATA}")).ok(), "mqcontainer 750\n");
    host.exec("cd /usr/share; ls man/man1/mqcontainer-send.1.gz zsh/vendor-completions/_mqcontainer").ok();
    host.exec(". /usr/share/bash-completion/completions/mqcontainer; complete -p mqcontainer").ok();
    assert_unit_is_valid_and_hardened(host);

    host.exec("systemctl enable --now mqcontainer; mqcontainer status --wait 5m").ok();
    host.exec("mqcontainer send orders 'first order' --timeout 1m").ok();
    host.await_exec("/usr/share/mqcontainer/bin/mqadmin topicList -n 127.0.0.1:9876", "orders");
    host.await_exec("systemctl status mqcontainer --lines 0", "Status: ");
    let watchdog = property(host, "WatchdogTimestampMonotonic");
    eventually("a watchdog notification", || (property(host, "WatchdogTimestampMonotonic") != watchdog).then_some(()));
    assert_starts_new_process(host, "systemctl restart mqcontainer");
    assert_starts_new_process(host, "systemctl kill --kill-whom main --signal KILL mqcontainer");

    build(host, "2.0");
    host.exec(&format!("echo 'fileReservedTime = 999' >>{CONFIG}")).ok();
    assert_starts_new_process(host, "apt-get install /shared/target/dist/mqcontainer_2.0_*.deb");
    assert_eq!(property(host, "UnitFileState"), "enabled");
    assert_upgrade_spares_a_service_with_a_refused_file(host);

    host.exec("apt-get remove --yes mqcontainer").ok();
    assert_eq!(property(host, "ActiveState"), "inactive");
    host.exec(&format!("grep 999 {CONFIG}; test ! -e /usr/bin/mqcontainer; test ! -e {DATA}/broker-a/abort")).ok();
    let data = data_listing(host);
    assert!(data.contains("commitlog"), "{data}");
    host.write("/etc/mqcontainer/secrets/admin.json", "");
    host.exec("apt-get purge --yes mqcontainer").ok();
    host.exec(&format!("test ! -e {CONFIG}; test -e /etc/mqcontainer/secrets/admin.json")).ok();
    assert_eq!(host.exec("find /etc/systemd -name mqcontainer.service").ok(), "");

    // An upgrade does not start a stopped service.
    install(host, "1.0");
    install(host, "2.0");
    assert_eq!(property(host, "ActiveState"), "inactive");
    assert_eq!(data_listing(host), data);
    assert_starts_new_process(host, "systemctl start mqcontainer");
}

/// The file advertises the host's address, and does not say who may connect.
fn assert_upgrade_spares_a_service_with_a_refused_file(host: &Host) {
    let upgrade = "apt-get install --reinstall /shared/target/dist/mqcontainer_2.0_*.deb 2>&1";
    let pid = property(host, "MainPID");
    host.exec(&format!("sed -i -e '/^bindAddress/d' -e '/^brokerIP1/s/127.0.0.1/192.0.2.2/' {CONFIG}")).ok();
    assert!(host.exec(upgrade).ok().contains("MQCONTAINER_TRUSTED_NETWORKS"));
    assert_eq!(property(host, "MainPID"), pid);
    host.write("/etc/default/mqcontainer", "MQCONTAINER_TRUSTED_NETWORKS=192.0.2.0/24\n");
    assert_starts_new_process(host, upgrade);
}

fn assert_unit_is_valid_and_hardened(host: &Host) {
    // systemd-analyze only warns about an unknown setting, so its output must be empty too. `--man=no` is needed
    // because `man` is not installed.
    assert_eq!(host.exec("systemd-analyze verify --man=no mqcontainer.service 2>&1").ok(), "");
    // `--threshold=20` fails the command if the unit's exposure score is above 2.0. A unit without restrictions scores
    // 9.6.
    host.exec("systemd-analyze security --offline=yes --threshold=20 mqcontainer.service").ok();
}

#[test]
fn slow_the_tarball_is_installed_as_the_manual_says() {
    let Some(host) = &Host::start(Kind::Systemd) else { return };
    build(host, "1.0");
    host.exec(&format!("cd /shared; {}", commands_in_manual("## Install the tarball"))).ok();
    assert_eq!(property(host, "UnitFileState"), "enabled");
    assert_unit_is_valid_and_hardened(host);
    host.await_exec("mqadmin clusterList -n 127.0.0.1:9876", "broker-a");
    host.exec("systemctl stop mqcontainer").ok();
    assert_eq!(property(host, "Result"), "success");
}

#[test]
fn slow_the_service_is_secured_as_the_manual_says() {
    let Some(host) = &Host::start(Kind::Systemd) else { return };
    build(host, "1.0");
    install(host, "1.0");
    // /root plays the operator's machine. The host has no SSH server, so a local copy takes the place of rsync.
    let rsync = r#"rsync() { cp -a "$4" "${5#*:}"; chown -R "${3#--chown=}" "${5#*:}"; }"#;
    host.exec(&format!("cd /root; {rsync}; {}", commands_in_manual("[secure the service]"))).ok();
    assert_eq!(host.exec(&format!("find /root /etc {DATA} -xdev -name ca.key")).ok(), "/root/ca.key\n");

    host.exec(&format!("echo '[security]\ndirectory = \"/etc/mqcontainer/secrets\"' >>{CONFIG}")).ok();
    host.exec("systemctl restart mqcontainer").ok();
    host.await_exec(&commands_in_manual("`[security]`"), "broker-a");
    host.exec("mqcontainer send orders hello --timeout 1m --connection /etc/mqcontainer/secrets").ok();
    assert_ne!(host.exec("mqcontainer send orders hello").code, 0);
}
