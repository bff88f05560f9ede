//! What brokers, containers and NameServers are started with, ours and Java's: the same files for both where that is possible.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A broker in a stock Java file that both implementations read; everything it does not say has Java's default.
pub struct Broker<'a> {
    pub name: &'a str,
    pub id: usize,
    pub port: u16,
    pub namesrv: &'a str,
    pub store: &'a Path,
    /// Lines besides, in Java's spelling.
    pub extra_lines: &'a str,
}

impl Broker<'_> {
    pub fn conf(&self) -> String {
        let Broker { name, id, port, namesrv, store, extra_lines } = self;
        let store = store.display();
        format!(
            "brokerClusterName=DefaultCluster\nbrokerName={name}\nbrokerId={id}\nbrokerIP1=127.0.0.1\nlistenPort={port}\n\
             namesrvAddr={namesrv}\nstorePathRootDir={store}\nstorePathCommitLog={store}/commitlog\n{extra_lines}"
        )
    }
}

/// A container of ours with brokers of such files; with `/metrics` if there is an address for it.
pub fn container(port: u16, namesrv: &str, confs: &[PathBuf], http: Option<&str>) -> String {
    let mut text =
        format!("[container]\nlistenPort = {port}\nnamesrvAddr = \"{namesrv}\"\nbindAddress = \"127.0.0.1\"\n");
    for conf in confs {
        let _ = write!(text, "\n[[broker]]\ninclude = \"{}\"\n", conf.display());
    }
    if let Some(address) = http {
        let _ = write!(text, "\n[http]\nlisten = \"{address}\"\n");
    }
    text
}

/// A container of ours without brokers, for its NameServer.
pub fn namesrv(container_port: u16, port: u16, dir: &Path) -> String {
    let address = format!("127.0.0.1:{port}");
    let kv = dir.join("kvConfig.json");
    let container = container(container_port, &address, &[], None);
    format!("{container}\n[namesrv]\nlistenPort = {port}\nkvConfigPath = \"{}\"\n", kv.display())
}

/// Java's container with the same brokers.
pub fn java_container(port: u16, namesrv: &str, confs: &[PathBuf]) -> String {
    let paths: Vec<String> = confs.iter().map(|conf| conf.display().to_string()).collect();
    format!("listenPort={port}\nnamesrvAddr={namesrv}\nbrokerConfigPaths={}\n", paths.join(":"))
}

/// A program of Java's with the virtual machine's own defaults, and a home of its own for RocketMQ's log files.
pub fn java(class_path: &str, class: &str, conf: &Path, home: &Path) -> Command {
    let mut command = Command::new("java");
    command
        .arg(format!("-Duser.home={}", home.display()))
        .arg(format!("-Drocketmq.home.dir={}", home.display()))
        .args(["-cp", class_path, class, "-c"])
        .arg(conf)
        .env("ROCKETMQ_HOME", home);
    command
}

/// The container's class.
pub const JAVA_CONTAINER_CLASS: &str = "org.apache.rocketmq.container.BrokerContainerStartup";
