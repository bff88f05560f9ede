//! A temporary directory that stands in for the file system of a pod, so that the chart's files run on this machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::release::{Release, entry};
use crate::deploy::host::PROGRAM;
use crate::deploy::{items, text};
use crate::support::TestResult;
use crate::support::namespaces::{HostsFile, run_script};
use crate::support::process::{Process, isolated};

pub const FIRST_POD_HOST: &str = "mq-mqcontainer-0.mq-mqcontainer-pods.default.svc.cluster.local";

pub struct Pod {
    root: TempDir,
}

impl Pod {
    pub fn new() -> Pod {
        let pod = Pod { root: tempfile::tempdir().unwrap() };
        for dir in ["etc/mqcontainer/config", "etc/mqcontainer/installed", "home/rocketmq/store"] {
            fs::create_dir_all(pod.path(dir)).unwrap();
        }
        pod
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.root.path().join(relative)
    }

    /// Moves the absolute paths in `content` into this pod's directory.
    fn relocate(&self, content: &str) -> String {
        let root = self.root.path().display();
        content
            .replace("/etc/mqcontainer", &format!("{root}/etc/mqcontainer"))
            .replace("/home/rocketmq", &format!("{root}/home/rocketmq"))
    }

    /// Writes the `files` of a ConfigMap or Secret into the directory `dir` of `/etc/mqcontainer`.
    pub fn mount(&self, dir: &str, files: &Value) {
        let dir = self.path("etc/mqcontainer").join(dir);
        fs::create_dir_all(&dir).unwrap();
        for (name, content) in files.as_object().unwrap() {
            fs::write(dir.join(name), self.relocate(text(content))).unwrap();
        }
    }

    /// Returns a command with the arguments `words` and the variables of `container`, as in the first pod.
    pub fn command(&self, container: &Value, words: &Value) -> Command {
        let words: Vec<String> = items(words)
            .iter()
            .map(|word| self.relocate(text(word)).replace("$(POD_NAME)", "mq-mqcontainer-0"))
            .collect();
        let mut command = isolated(&words[0]);
        command.args(&words[1..]).current_dir(self.path("etc/mqcontainer/config"));
        command.env("PATH", format!("{}:/usr/bin:/bin", Path::new(PROGRAM).parent().unwrap().display()));
        command.env("POD_NAME", "mq-mqcontainer-0").env("HOME", self.path("home/rocketmq"));
        for variable in items(&container["env"]).iter().filter(|variable| variable["value"].is_string()) {
            command.env(text(&variable["name"]), text(&variable["value"]));
        }
        command
    }

    /// Mounts the files of the Job `check` or `apply`, and returns its command.
    pub fn job(&self, release: &Release, component: &str) -> Command {
        let spec = &release.job(component)["spec"]["template"]["spec"];
        let secret = text(&entry(&spec["volumes"], "files")["secret"]["secretName"]);
        self.mount("config", &release.named("Secret", secret)["stringData"]);
        let container = &spec["containers"][0];
        self.command(container, &container["command"])
    }

    /// Mounts the servers' ConfigMap, and returns the command of the first init container.
    pub fn prepare(&self, release: &Release) -> Command {
        self.mount("installed", release.server_files());
        let container = &release.server_pod()["spec"]["initContainers"][0];
        self.command(container, &container["command"])
    }

    /// Starts the server of a release with a single pod, whose address is `ip`. Use it only inside `run_isolated`.
    pub fn start_server(&self, release: &Release, ip: &str) -> TestResult<Process> {
        let options = if ip.contains(':') { "nodad" } else { "" };
        run_script(&format!("ip link set lo up; ip address add {ip} dev lo {options}"))?;
        HostsFile::mount(self.root.path())?.set(&format!("{ip} {FIRST_POD_HOST}\n"))?;
        self.mount("config", release.server_files());
        let container = &release.server_pod()["spec"]["containers"][0];
        Process::start(&mut self.command(container, &container["command"]))
    }
}
