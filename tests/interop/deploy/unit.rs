//! Tests of what the server reports under its systemd unit: the priorities in the journal, and the hints about paths
//! that the unit forbids.

use super::host::{Host, Kind};
use super::package::{CONFIG, build, install, property};

fn start_host() -> Option<Host> {
    let host = Host::start(Kind::Systemd)?;
    build(&host, "1.0");
    install(&host, "1.0");
    Some(host)
}

/// Replaces `old` in the default configuration by `new`.
fn configure(host: &Host, old: &str, new: &str) {
    let default = include_str!("../../../deploy/systemd/container.toml");
    assert!(default.contains(old));
    host.write(CONFIG, &default.replace(old, new));
}

fn move_store(host: &Host, directory: &str) {
    configure(host, "/var/lib/mqcontainer/broker-a", directory);
}

/// Restarts the service with additional `settings` and an empty journal. The start may fail.
fn restart(host: &Host, settings: &str) {
    host.write("/etc/systemd/system/mqcontainer.service.d/override.conf", &format!("[Service]\n{settings}\n"));
    host.exec("systemctl daemon-reload; systemctl stop mqcontainer; systemctl reset-failed").ok();
    host.exec("journalctl --sync; journalctl --rotate --vacuum-files 1; systemctl start --no-block mqcontainer").ok();
}

/// Waits for a line with exactly this `priority` that contains `text`, and returns it.
#[track_caller]
fn await_journal(host: &Host, priority: &str, text: &str) -> String {
    let command = format!("journalctl --identifier mqcontainer --output cat --priority {priority}..{priority}");
    host.await_exec(&command, text).lines().find(|line| line.contains(text)).unwrap().to_owned()
}

/// Runs the command that follows `introduction` at the end of a quoted field of the log `line`.
#[track_caller]
fn run_advised_command(host: &Host, line: &str, introduction: &str) {
    let (_, command) = line.split_once(introduction).unwrap_or_else(|| panic!("no command in {line}"));
    host.exec(command.split('"').next().unwrap()).ok();
}

#[track_caller]
fn assert_serves_with(host: &Host, settings: &str) {
    restart(host, settings);
    host.await_exec("mqcontainer send orders hello", "");
}

#[test]
fn slow_the_journal_has_the_priority_of_each_line() {
    let Some(host) = &start_host() else { return };
    configure(host, "listenPort = 10911", "flushDiskType = \"SYNC\"");
    restart(host, "");
    assert!(await_journal(host, "err", "flushDiskType").starts_with("error: "));
    host.await_exec("systemctl is-failed mqcontainer", "failed");
    assert_eq!(property(host, "NRestarts"), "0");

    move_store(host, "/srv/store");
    restart(host, "");
    await_journal(host, "err", " ERROR ");
    await_journal(host, "info", " INFO ");

    configure(host, "[http]", "log.file = \"/srv/logs/mqcontainer.log\"\n[http]");
    restart(host, "");
    await_journal(host, "warning", "ReadWritePaths=/srv/logs ");

    // stdout still goes to the journal, so systemd sets JOURNAL_STREAM.
    move_store(host, "/srv/store");
    restart(host, "StandardError=file:/srv/stderr");
    let log = host.await_exec("cat /srv/stderr", " ERROR ");
    assert!(!log.lines().any(|line| line.starts_with('<')), "{log}");
}

#[test]
fn slow_systemctl_reload_applies_a_change_unless_it_needs_a_confirmation() {
    let Some(host) = &start_host() else { return };
    assert_serves_with(host, "");
    let process = property(host, "MainPID");
    let settings = "mqcontainer mqadmin getBrokerConfig -b 127.0.0.1:10911";
    configure(host, "listenPort = 10911", "listenPort = 10911\nregionId = \"first\"");
    host.exec(&format!("systemctl reload mqcontainer && {settings} | grep first")).ok();

    configure(host, "listenPort = 10911", "listenPort = 10911\nregionId = \"second\"\nfileReservedTime = 1");
    host.exec(&format!("! systemctl reload mqcontainer && {settings} | grep first")).ok();
    host.await_exec("journalctl --identifier mqcontainer --output cat", "add --yes to confirm");
    assert_eq!([property(host, "ActiveState"), property(host, "MainPID")], ["active".to_owned(), process]);
}

#[test]
fn slow_a_forbidden_path_is_reported_with_a_remedy_that_works() {
    let Some(host) = &start_host() else { return };
    move_store(host, "/srv/100% of it");
    restart(host, "");
    let setting = "ReadWritePaths='/srv/100%% of it'";
    run_advised_command(host, &await_journal(host, "err", setting), "as root, run: ");
    restart(host, "");
    assert!(!await_journal(host, "err", setting).contains("chown"));
    assert_serves_with(host, setting);

    host.exec("install -d -o mqcontainer /home/java/store; chmod 700 /home/java; ln -s ../home/java /opt/link").ok();
    for store in ["/opt/link/store", "/home/java/store"] {
        move_store(host, store);
        restart(host, "");
        let hint = format!("hides /home with ProtectHome=yes: add ProtectHome=read-only and ReadWritePaths={store} ");
        await_journal(host, "err", &hint);
    }
    let settings = "ProtectHome=read-only\nReadWritePaths=/home/java/store";
    restart(host, settings);
    run_advised_command(host, &await_journal(host, "err", "may not enter /home/java"), "for example with: ");
    assert_serves_with(host, settings);

    host.exec("cp /repo/deploy/systemd/container.toml /home/java").ok();
    let settings = "ExecStart=\nExecStart=mqcontainer --config /home/java/container.toml";
    restart(host, settings);
    await_journal(host, "err", "move the file, or add ProtectHome=read-only");
    assert_serves_with(host, &format!("{settings}\nProtectHome=read-only"));

    // The unit is not blamed for a file system that is read-only for everyone, or for a wrong owner.
    host.exec("mount -t tmpfs -o ro tmpfs /mnt; mkdir /media/store").ok();
    for (store, hint) in [("/mnt/store", "/mnt is on a read-only file system"), ("/media/store", "chown -R")] {
        move_store(host, store);
        restart(host, "ReadWritePaths=/media/store");
        assert!(!await_journal(host, "err", hint).contains("systemd"));
    }
}

#[test]
fn slow_the_service_runs_and_reloads_its_host_of_a_cluster_file() {
    let Some(host) = &start_host() else { return };
    let file = include_str!("../../../examples/controller.toml").replace("10.0.0", "127.0.0");
    host.write(CONFIG, &file);
    restart(host, "");
    await_journal(host, "err", "MQCONTAINER_HOST");

    host.write("/etc/default/mqcontainer", "MQCONTAINER_HOST=b\n");
    restart(host, "");
    host.await_exec("systemctl status mqcontainer --lines 0", "waiting for host a (127.0.0.1:");
    for name in ["a", "c"] {
        host.exec(&format!("systemd-run mqcontainer run -c {CONFIG} --host {name}")).ok();
    }
    host.await_exec(&format!("mqcontainer -c {CONFIG} status --wait 1m --brokers 9"), "");
    host.await_exec("! systemctl status mqcontainer --lines 0 | grep 'waiting for host'", "");

    host.write(CONFIG, &file.replace("[defaults]", "[defaults]\nregionId = \"edited\""));
    host.exec("systemctl reload mqcontainer").ok();
    let settings = |ip: &str| host.exec(&format!("mqcontainer mqadmin getBrokerConfig -b {ip}:10911")).ok();
    assert!(settings("127.0.0.2").contains("edited") && !settings("127.0.0.1").contains("edited"));
}
