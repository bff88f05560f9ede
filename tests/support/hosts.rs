//! Runs a configuration file of `examples/` on this machine, with one process for each of its hosts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use toml::{Table, Value};

use super::process::{Process, isolated};
use super::shell::Exited;
use super::{DEADLINE, NO_FAST_FAILURE, free_port, host_disk, paths};

pub struct Hosts {
    /// The operator's copy of the file. A host gets it when it starts or reloads.
    pub file: Table,
    pub namesrv_port: u16,
    processes: BTreeMap<String, Process>,
    /// Declared last, so that the processes end before their files are removed.
    dir: TempDir,
}

impl Hosts {
    /// Moves an example to loopback, free ports and small files. All hosts have the same ports.
    pub fn from_example(name: &str) -> Hosts {
        let dir = tempfile::tempdir().unwrap();
        let text = fs::read_to_string(paths::repository().join(format!("examples/{name}.toml"))).unwrap();
        let text = text.replace("10.0.0.", "127.0.0.").replace("/var/lib/mqcontainer", dir.path().to_str().unwrap());
        let namesrv_port = free_port();
        let mut hosts = Hosts { file: text.parse().unwrap(), namesrv_port, processes: BTreeMap::new(), dir };
        let [admin_port, grpc_port, remoting_port] = [free_port(), free_port(), free_port()];
        let warning_level = host_disk::warning_level_setting(hosts.dir());
        hosts.edit(&format!(
            "container.listenPort = {admin_port}\nnamesrv.listenPort = {namesrv_port}\nhttp.listen = '127.0.0.1:0'\n\
             [proxy]\ngrpcServerPort = {grpc_port}\nremotingListenPort = {remoting_port}\n\
             [defaults]\nmappedFileSizeCommitLog = '16MiB'\ncleanFileForciblyEnable = false\n\
             {NO_FAST_FAILURE}{warning_level}"
        ));
        if !hosts.file.contains_key("hosts") {
            hosts.edit("container.bindAddress = '127.0.0.1'");
        }
        if hosts.file.contains_key("controller") {
            hosts.edit(&format!("controller.listenPort = {}", free_port()));
        }
        for broker in hosts.file["broker"].as_array_mut().unwrap() {
            broker["listenPort"] = Value::Integer(free_port().into());
        }
        hosts
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Sets the keys of `text` in the operator's copy. An array replaces the existing one.
    pub fn edit(&mut self, text: &str) {
        merge(&mut self.file, text.parse().unwrap());
    }

    /// Starts the hosts together, because none may become ready without the others.
    pub fn start(&mut self, names: &[&str]) {
        let start = |name: &str| {
            let log = File::options().create(true).append(true).open(self.log_of(name)).unwrap();
            let mut command = self.command(name);
            command.env("MQCONTAINER_HOST", name).stderr(log);
            (name.to_owned(), Process::start_until_banner(&mut command).unwrap().0)
        };
        let started: Vec<(String, Process)> = std::thread::scope(|scope| {
            let threads: Vec<_> = names.iter().map(|&name| scope.spawn(move || start(name))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        self.processes.extend(started);
    }

    /// Returns a host's process, so that the caller can stop or kill it.
    pub fn take(&mut self, name: &str) -> Process {
        self.processes.remove(name).unwrap()
    }

    /// Copies the file to a host, and runs a command for that host.
    pub fn run_on(&self, name: &str, line: &str) -> Exited {
        Exited::run(self.command(name).args(line.split(' ')).args(["--host", name]), b"")
    }

    /// Runs a shell command on a machine that is none of the hosts.
    pub fn run(&self, line: &str) -> Exited {
        let timeout = format!("--timeout={}s", DEADLINE.as_secs());
        Exited::run(self.command("operator").args(line.split(' ')).arg(timeout), b"")
    }

    #[track_caller]
    pub fn await_health(&self, replicas: usize) {
        self.run(&format!("status --wait 180s --brokers {replicas}")).ok();
    }

    /// Copies the file to `machine`, and returns a command that uses that copy.
    pub fn command(&self, machine: &str) -> Command {
        let file = self.dir().join(format!("{machine}.toml"));
        fs::write(&file, self.file.to_string()).unwrap();
        let mut command = isolated(paths::program());
        command.arg("-c").arg(file).env("HOSTNAME", "operator").current_dir(self.dir());
        command
    }

    fn log_of(&self, name: &str) -> PathBuf {
        self.dir().join(format!("{name}.log"))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let paths = fs::read_dir(self.dir()).into_iter().flatten().flatten().map(|entry| entry.path());
            for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
                eprintln!("{}:\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default());
            }
        }
    }
}

fn merge(table: &mut Table, changes: Table) {
    for (key, value) in changes {
        let merged = match (table.remove(&key), value) {
            (Some(Value::Table(mut inner)), Value::Table(changes)) => {
                merge(&mut inner, changes);
                Value::Table(inner)
            }
            (_, value) => value,
        };
        table.insert(key, merged);
    }
}
