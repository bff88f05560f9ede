//! Runs a command of an image as a container engine does: as PID 1 and as the image's user, with its own root file
//! system, host name and address. In this module, a container is such a Docker-like container, not the mqcontainer
//! process. Its `Endpoint` holds its network namespace, host name and address.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::image::Image;
use super::network::Endpoint;
use super::run;
use super::sandbox::{Sandbox, bind_mount};
use crate::grpc::deployment::eventually;
use crate::run::tail;
use crate::support::shell::Exited;

/// The options of `docker run`.
#[derive(Clone, Default)]
pub struct ContainerSpec {
    pub host_name: String,
    /// Replaces the image's entrypoint.
    pub entrypoint: Option<Vec<String>>,
    /// If empty, the image's default arguments are used.
    pub arguments: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    pub has_read_only_root: bool,
}

#[derive(Clone)]
pub struct Mount {
    pub source: PathBuf,
    pub target: String,
    pub is_read_only: bool,
}

impl ContainerSpec {
    pub fn new(host_name: &str, arguments: &[&str]) -> ContainerSpec {
        let arguments = arguments.iter().map(|&word| word.to_owned()).collect();
        ContainerSpec { host_name: host_name.to_owned(), arguments, ..ContainerSpec::default() }
    }

    pub fn env(mut self, name: &str, value: &str) -> ContainerSpec {
        self.env.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn mount(mut self, source: &Path, target: &str) -> ContainerSpec {
        self.mounts.push(Mount { source: source.to_owned(), target: target.to_owned(), is_read_only: false });
        self
    }

    pub fn mount_read_only(mut self, source: &Path, target: &str) -> ContainerSpec {
        self.mounts.push(Mount { source: source.to_owned(), target: target.to_owned(), is_read_only: true });
        self
    }
}

/// A started container. Its log is printed if the test fails.
pub struct Container {
    pub endpoint: Endpoint,
    /// The container's root directory, as the test sees it.
    pub root: PathBuf,
    host_name: String,
    /// The image's settings, with the container's environment.
    image: Image,
    /// The `unshare` process, which is the parent of the container's PID 1 and exits with the same status.
    parent: Child,
    log_file: PathBuf,
}

impl Container {
    pub fn start(sandbox: &Sandbox, image: &Image, spec: ContainerSpec) -> Container {
        Container::start_on(sandbox.network.connect(&spec.host_name), sandbox, image, spec)
    }

    /// Like `start`, but uses an endpoint that the caller has created, so that the caller can first publish further DNS
    /// names for its address.
    pub fn start_on(endpoint: Endpoint, sandbox: &Sandbox, image: &Image, spec: ContainerSpec) -> Container {
        let root = mount_root(sandbox, image, &spec);
        let mut image = image.clone();
        image.env.extend(spec.env);
        let log_file = sandbox.new_directory("log").join("output");
        let log = File::create(&log_file).unwrap();
        let mut unshare = endpoint.command("unshare");
        unshare.args(["--pid", "--fork", "--mount-proc", "--wd", &image.working_dir, "--root"]).arg(&root);
        apply_user_and_env(&mut unshare, &image);
        let uses_defaults = spec.entrypoint.is_none() && spec.arguments.is_empty();
        unshare.args(spec.entrypoint.as_ref().unwrap_or(&image.entrypoint));
        unshare.args(if uses_defaults { &image.default_arguments } else { &spec.arguments });
        let parent = unshare.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        Container { endpoint, root, host_name: spec.host_name, image, parent, log_file }
    }

    #[track_caller]
    pub fn assert_running(&self) {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let exit_status = waitid(WaitId::Pid(Pid::from_child(&self.parent)), options).unwrap();
        assert!(exit_status.is_none(), "container {} has exited", self.host_name);
    }

    /// Returns the id of the container's first process, once that has entered the container's root.
    fn init_pid(&self) -> Pid {
        eventually("the container's first process", || {
            self.assert_running();
            let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.parent.id()));
            let pid: i32 = children.ok()?.trim().parse().ok()?;
            let program = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
            Pid::from_raw(pid).filter(|_| program != "unshare\n")
        })
    }

    /// Returns a command that runs its arguments in the container, like `docker exec`.
    pub fn exec_command(&self) -> Command {
        let mut nsenter = Command::new("nsenter");
        let target = format!("--target={}", self.init_pid().as_raw_nonzero());
        nsenter.args([&target, "--net", "--uts", "--pid", "--mount", "--root", "--wd"]);
        apply_user_and_env(&mut nsenter, &self.image);
        nsenter
    }

    /// Runs a shell command line in the container.
    pub fn exec(&self, line: &str) -> Exited {
        Exited::run(self.exec_command().args(["sh", "-c", line]), b"")
    }

    /// Repeats a shell command line until it succeeds with an output that contains `expected`.
    #[track_caller]
    pub fn await_exec(&self, line: &str, expected: &str) {
        eventually(&format!("{line} to print {expected:?}"), || {
            Some(self.exec(line)).filter(|exited| exited.code == 0 && exited.stdout.contains(expected))
        });
    }

    /// Runs the image's health check once.
    pub fn is_healthy(&self) -> bool {
        Exited::run(self.exec_command().args(&self.image.health_check), b"").code == 0
    }

    #[track_caller]
    pub fn await_healthy(&self) {
        eventually(&format!("{} to be healthy", self.host_name), || self.is_healthy().then_some(()));
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap()
    }

    #[track_caller]
    pub fn await_log(&self, expected: &str) {
        eventually(&format!("{} to log {expected:?}", self.host_name), || {
            self.assert_running();
            self.log().contains(expected).then_some(())
        });
    }

    /// Sends SIGTERM to the container's first process.
    pub fn terminate(&self) {
        kill_process(self.init_pid(), Signal::TERM).unwrap();
    }

    /// Terminates the container, and asserts that it exits with 0.
    #[track_caller]
    pub fn stop(&mut self) {
        self.terminate();
        assert_eq!(self.wait_for_exit(), Some(0), "exit code of {}", self.host_name);
    }

    /// Ends the container as the loss of its machine would: its peers do not even see their connections close.
    pub fn crash(&mut self) {
        self.endpoint.disconnect();
        kill_process(self.init_pid(), Signal::KILL).unwrap();
        self.wait_for_exit();
    }

    /// Returns the exit code, or `None` if a signal ended the container.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        eventually(&format!("{} to exit", self.host_name), || self.parent.try_wait().unwrap()).code()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("--- log of {}\n{}", self.host_name, tail(&self.log()));
        }
    }
}

/// Makes an `unshare` or `nsenter` command use the image's user and environment. It ends the options with `--`, so the
/// caller's next argument is the program to run.
fn apply_user_and_env(command: &mut Command, image: &Image) {
    let user = image.user.to_string();
    command.args(["--setuid", &user, "--setgid", &user, "--"]).env_clear().envs(&image.env);
}

/// Mounts the container's file system, and returns its root.
fn mount_root(sandbox: &Sandbox, image: &Image, spec: &ContainerSpec) -> PathBuf {
    let root = sandbox.overlay(&image.root);
    let in_root = |path: &str| root.join(path.trim_start_matches('/'));
    for device in ["/dev/null", "/dev/urandom"] {
        bind_mount(Path::new(device), &in_root(device), false);
    }
    run(Command::new("mount").args(["-t", "tmpfs", "shm"]).arg(in_root("/dev/shm")));
    bind_mount(&sandbox.network.hosts_file, &in_root("/etc/hosts"), true);
    // Without a DNS server, the lookup of a name that is not in the hosts file fails at once.
    fs::write(in_root("/etc/resolv.conf"), "").unwrap();
    for mount in &spec.mounts {
        bind_mount(&mount.source, &in_root(&mount.target), mount.is_read_only);
    }
    if spec.has_read_only_root {
        run(Command::new("mount").args(["-o", "remount,bind,ro"]).arg(&root));
    }
    root
}
