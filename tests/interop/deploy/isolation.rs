//! Tests that a host is isolated from this machine, and leaves nothing behind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::host::{Host, Kind, is_supported, script};
use super::run;
use crate::grpc::deployment::eventually;
use crate::run::KillOnDrop;
use crate::support::shell::{Background, Exited};

/// What a host has created on this machine.
struct Footprint {
    directory: PathBuf,
    cgroups: Vec<PathBuf>,
}

impl Footprint {
    fn of(host: &Host) -> Footprint {
        let directory = host.directory();
        let cgroups = fs::read_to_string(directory.join("cgroups")).unwrap().lines().map(PathBuf::from).collect();
        let footprint = Footprint { directory, cgroups };
        assert!(footprint.cgroups.iter().all(|cgroup| cgroup.exists()));
        assert!(footprint.has_processes() && footprint.has_mounts());
        footprint
    }

    fn has_processes(&self) -> bool {
        any_process_mentions("cgroup", &self.cgroups[0])
    }

    fn has_mounts(&self) -> bool {
        any_process_mentions("mountinfo", self.directory.parent().unwrap())
    }

    #[track_caller]
    fn assert_removed(&self) {
        assert!(!self.directory.exists());
        assert_eq!(self.cgroups.iter().find(|cgroup| cgroup.exists()), None);
        assert!(!self.has_mounts());
        // A dead process names its cgroup until its parent has reaped it.
        eventually("the host's processes to be reaped", || (!self.has_processes()).then_some(()));
    }
}

/// Returns whether `/proc/PID/<file>` of any process contains the last component of `path`, which is a random name.
fn any_process_mentions(file: &str, path: &Path) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    let mut processes = fs::read_dir("/proc").unwrap().flatten();
    processes.any(|process| fs::read_to_string(process.path().join(file)).is_ok_and(|text| text.contains(name)))
}

/// Returns the kernel settings that Docker or systemd change on an ordinary host.
fn kernel_settings() -> String {
    let files = "fs/{file-max,nr_open,protected_*} kernel/{core_pattern,hostname,pid_max,keys/root_max*} \
                 net/{ipv4/ip_forward,unix/max_dgram_qlen} vm/max_map_count";
    run(Command::new("bash").args(["-ec", &format!("cd /proc/sys; grep '' {files}; grep cgroup /proc/mounts")]))
}

#[test]
fn slow_a_host_changes_nothing_outside_and_removes_only_itself() {
    let settings = kernel_settings();
    let Some(neighbor) = Host::start(Kind::Systemd) else { return };
    let host = Host::start(Kind::Docker).unwrap();
    // `ip` names the namespace of each link that leads to another one.
    assert!(!host.exec("ip link").ok().contains("link-netns"));
    host.exec("test ! -w /proc/sys/kernel/pid_max; test ! -w /sys/kernel; test ! -w /repo").ok();
    host.exec("tar -c /lib* | docker import - links").ok();
    host.exec("docker pause $(docker run --detach --volume /usr:/usr:ro links sleep infinity)").ok();
    let client = Background::start(&mut host.client(1, Command::new("sh").args(["-c", "hostname; exec sleep inf"])));
    assert_eq!(client.next_line(), "host");

    let footprint = Footprint::of(&host);
    drop(host);
    assert_eq!(client.exit_code(), None);
    footprint.assert_removed();

    neighbor.exec("systemctl is-active systemd-journald").ok();
    let footprint = Footprint::of(&neighbor);
    drop(neighbor);
    footprint.assert_removed();
    assert_eq!(kernel_settings(), settings);
}

#[test]
fn slow_a_host_is_removed_when_its_owner_is_killed() {
    if !is_supported() {
        return;
    }
    let owner = KillOnDrop(Command::new("sleep").arg("infinity").spawn().unwrap());
    let host = Host::start_for_owner(Kind::Plain, owner.0.id());
    let footprint = Footprint::of(&host);
    drop(owner);
    eventually("the removal of the host", || (!footprint.directory.exists()).then_some(()));
    footprint.assert_removed();
}

#[test]
fn slow_a_host_that_fails_to_boot_is_removed() {
    if !is_supported() {
        return;
    }
    let scratch = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = scratch.path().join("host");
    // The kind is checked in the last step of the boot, when the cgroups and mounts exist.
    let failed = Exited::run(script("start").arg(&directory).arg("misspelt"), b"");
    let created = failed.stderr.lines().filter_map(|line| line.strip_prefix("creating the cgroup "));
    let cgroups = created.map(PathBuf::from).collect();
    failed.expect(1, "unknown kind of host");
    Footprint { directory, cgroups }.assert_removed();
}
