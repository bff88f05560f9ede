//! Tests of the Debian package, the tarball and the systemd unit.
//!
//! systemd itself does not run, because it would take over the machine's control groups. The tests start the unit's
//! command as its user instead, and record what the package asks of `systemctl`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::container::{Container, ContainerSpec};
use super::image::Image;
use super::sandbox::{Sandbox, run_in_sandbox};
use super::{repository_path, run};
use crate::grpc::client::DEADLINE;

const CONFIG: &str = "/etc/mqcontainer/container.toml";
const DATA: &str = "/var/lib/mqcontainer";

/// Builds the package and the tarball from the program under test. `start_machine` mounts the directory `output` at
/// `/dist`.
fn build(output: &Path, version: &str) {
    let mut script = Command::new(repository_path("deploy/debian/build.sh"));
    // Compressing a debug build with xz would take minutes.
    script.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    run(script.args(["--binary", env!("CARGO_BIN_EXE_mqcontainer"), "--version", version, "--output"]).arg(output));
}

/// Starts a container that stands in for a Debian machine, on which the test runs commands as root.
fn start_machine(sandbox: &Sandbox, dist: &Path) -> Container {
    let spec = ContainerSpec::new("debian", &["sleep", "infinity"]).mount_read_only(dist, "/dist");
    Container::start(sandbox, &Image::debian(sandbox), spec)
}

/// Returns the names, owners, modes, times and sizes of all data files.
fn data_listing(machine: &Container) -> String {
    machine.exec(&format!("find {DATA} -printf '%p %u %g %m %T@ %C@ %s\\n' | sort")).ok()
}

/// The running command of the installed unit.
struct Service {
    container: Container,
    notifications: UnixDatagram,
}

impl Service {
    /// Starts the command of the systemd unit that is installed under `prefix`, such as `/usr`, and waits until it
    /// reports readiness. As with `ProtectSystem=strict`, it can write only to its state directory.
    fn start(sandbox: &Sandbox, machine: &Container, prefix: &str) -> Service {
        let unit = machine.exec(&format!("cat {prefix}/lib/systemd/system/mqcontainer.service")).ok();
        let setting = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap();
        assert_eq!(setting("Type"), "notify");
        let user = machine.exec(&format!("id -u {}", setting("User"))).ok().trim().parse().unwrap();
        let working_dir = setting("WorkingDirectory").to_owned();
        let image = Image { root: machine.root.clone(), user, working_dir, ..Image::debian(sandbox) };

        // Use the system's temporary directory. The path of a socket is limited to 108 bytes, which a path in the
        // sandbox's directory may exceed.
        let socket_dir = tempfile::tempdir().unwrap();
        let socket = socket_dir.path().join("notify");
        let notifications = UnixDatagram::bind(&socket).unwrap();
        notifications.set_read_timeout(Some(DEADLINE)).unwrap();
        fs::set_permissions(&socket, Permissions::from_mode(0o666)).unwrap();

        let state_dir = format!("var/lib/{}", setting("StateDirectory"));
        let mut spec = ContainerSpec::new("service", &setting("ExecStart").split(' ').collect::<Vec<_>>())
            .env("NOTIFY_SOCKET", "/run/notify")
            .env("WATCHDOG_USEC", "1000000")
            .mount(&socket, "/run/notify")
            .mount(&machine.root.join(&state_dir), &state_dir);
        spec.has_read_only_root = true;
        let service = Service { container: Container::start(sandbox, &image, spec), notifications };
        service.await_notification("READY=1");
        service.await_notification("WATCHDOG=1");
        service.container.exec("mqcontainer status --wait 5m").ok();
        service
    }

    fn await_notification(&self, expected: &str) {
        let mut buffer = [0; 4096];
        loop {
            let length = self.notifications.recv(&mut buffer).expect(expected);
            if String::from_utf8_lossy(&buffer[..length]).lines().any(|line| line == expected) {
                return;
            }
        }
    }

    fn stop(mut self) {
        // The queue of a datagram socket is short, and a full one would block the service's notifications. Read them
        // until `STOPPING=1`, and then close the socket.
        self.container.terminate();
        self.await_notification("STOPPING=1");
        drop(self.notifications);
        assert_eq!(self.container.wait_for_exit(), Some(0));
    }
}

/// Makes the package's scripts believe that systemd is running the service. Returns the file that records their calls
/// of `systemctl`.
fn record_systemctl_calls(machine: &Container) -> PathBuf {
    let script = "#!/bin/sh\necho \"$*\" >>/systemctl.log\ncase \"$*\" in *is-enabled*) echo enabled ;; esac\n";
    let path = machine.root.join("usr/local/bin/systemctl");
    fs::write(&path, script).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    machine.exec("mkdir -p /run/systemd/system").ok();
    machine.root.join("systemctl.log")
}

/// Returns the commands that started or stopped the service since the previous call.
fn take_service_commands(calls: &Path) -> Vec<String> {
    let log = fs::read_to_string(calls).unwrap();
    fs::write(calls, "").unwrap();
    log.split_whitespace().filter(|word| word.ends_with("start") || *word == "stop").map(str::to_owned).collect()
}

#[test]
fn the_package_is_installed_upgraded_and_purged_without_touching_data() {
    run_in_sandbox(|sandbox| {
        let dist = sandbox.new_directory("dist");
        build(&dist, "1.0");
        build(&dist, "2.0");
        let machine = start_machine(sandbox, &dist);
        let systemctl_calls = record_systemctl_calls(&machine);

        machine.exec("dpkg --install /dist/mqcontainer_1.0_*.deb").ok();
        assert_eq!(take_service_commands(&systemctl_calls), [""; 0]);
        assert_eq!(
            machine.exec(&format!("dpkg --verify mqcontainer; stat -c '%U %a' {DATA}")).ok(),
            "mqcontainer 750\n"
        );
        machine.exec("cd /usr/share && ls man/man1/mqcontainer-send.1.gz zsh/vendor-completions/_mqcontainer").ok();
        machine.exec("bash -c '. /usr/share/bash-completion/completions/mqcontainer && complete -p mqcontainer'").ok();
        assert_unit_is_valid_and_hardened(&machine);
        let service = Service::start(sandbox, &machine, "/usr");
        service.container.exec("mqcontainer send orders 'sent before the upgrade' --timeout 1m").ok();
        service.container.await_exec("/usr/share/mqcontainer/bin/mqadmin topicList -n 127.0.0.1:9876", "orders");
        service.stop();

        machine.exec(&format!("echo 'fileReservedTime = 999' >>{CONFIG}")).ok();
        let data = data_listing(&machine);
        assert!(data.contains("commitlog"), "{data}");
        machine.exec("dpkg --install /dist/mqcontainer_2.0_*.deb").ok();
        assert_eq!(take_service_commands(&systemctl_calls), ["try-restart"]);
        machine.exec(&format!("grep 999 {CONFIG}")).ok();
        assert_eq!(data_listing(&machine), data);

        machine.exec("dpkg --remove mqcontainer").ok();
        assert_eq!(take_service_commands(&systemctl_calls), ["stop"]);
        machine.exec(&format!("grep 999 {CONFIG} && test ! -e /usr/bin/mqcontainer")).ok();
        machine.exec("mkdir /etc/mqcontainer/secrets && touch /etc/mqcontainer/secrets/admin.json").ok();
        machine.exec("dpkg --purge mqcontainer").ok();
        machine.exec(&format!("test ! -e {CONFIG} && test -e /etc/mqcontainer/secrets/admin.json")).ok();
        assert_eq!(data_listing(&machine), data);

        machine.exec("dpkg --install /dist/mqcontainer_2.0_*.deb").ok();
        let service = Service::start(sandbox, &machine, "/usr");
        service.container.await_exec("mqcontainer read orders", "sent before the upgrade");
    });
}

fn assert_unit_is_valid_and_hardened(machine: &Container) {
    // systemd-analyze only warns about an unknown setting, so its output must be empty too. `--man=no` is needed
    // because `man` is not installed.
    assert_eq!(machine.exec("systemd-analyze verify --man=no mqcontainer.service 2>&1").ok(), "");
    // `--threshold=20` fails the command if the unit's exposure score is above 2.0. A unit without restrictions scores
    // 9.6.
    machine.exec("systemd-analyze security --offline=yes --threshold=20 mqcontainer.service").ok();
}

/// Runs the commands that the manual gives for the tarball.
#[test]
fn the_tarball_is_installed_as_the_manual_says() {
    run_in_sandbox(|sandbox| {
        let dist = sandbox.new_directory("dist");
        build(&dist, "1.0");
        let machine = start_machine(sandbox, &dist);
        let page = fs::read_to_string(repository_path("docs/deployment/debian.md")).unwrap();
        let (_, section) = page.split_once("## Install the tarball").unwrap();
        let block = section.split("```").nth(1).unwrap();
        for command in block.lines().filter_map(|line| line.strip_prefix("$ sudo ")) {
            // `systemctl enable` works without a running systemd, but `--now` does not.
            machine.exec(&command.replace("target/dist", "/dist").replace(" --now", "")).ok();
        }
        machine.exec("test -e /etc/systemd/system/multi-user.target.wants/mqcontainer.service").ok();
        assert_unit_is_valid_and_hardened(&machine);

        // Create the state directory, as systemd would at the first start.
        machine.exec(&format!("install -d -o mqcontainer {DATA}")).ok();
        let service = Service::start(sandbox, &machine, "/usr/local");
        service.container.await_exec("mqadmin clusterList -n 127.0.0.1:9876", "broker-a");
        service.stop();
    });
}
