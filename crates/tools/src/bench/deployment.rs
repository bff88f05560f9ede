//! Configuration files and commands that start brokers, containers and NameServers. mqcontainer and Java use the same
//! files where possible.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The settings of a standard Java broker `.conf` file, which both implementations read. All other keys keep Java's
/// defaults.
pub struct Broker<'a> {
    pub name: &'a str,
    pub id: usize,
    pub port: u16,
    pub namesrv: &'a str,
    pub store: &'a Path,
    /// Additional lines, in Java properties syntax.
    pub extra_lines: &'a str,
}

impl Broker<'_> {
    /// Returns the text of the `.conf` file. It sets Java's default for forced cleaning, because many loads have no
    /// consumer, and mqcontainer would refuse their sends at the broker's share of the disk.
    pub fn conf(&self) -> String {
        let Broker { name, id, port, namesrv, store, extra_lines } = self;
        let store = store.display();
        format!(
            "brokerClusterName=DefaultCluster\nbrokerName={name}\nbrokerId={id}\nbrokerIP1=127.0.0.1\nlistenPort={port}\n\
             namesrvAddr={namesrv}\nstorePathRootDir={store}\nstorePathCommitLog={store}/commitlog\n\
             cleanFileForciblyEnable=true\n{extra_lines}"
        )
    }
}

/// Returns an mqcontainer configuration that includes the broker files `confs`. If `http` is given, the container
/// serves `/metrics` at that address.
pub fn container(port: u16, namesrv: &str, confs: &[PathBuf], http: Option<&str>) -> String {
    container_with(port, namesrv, "", confs, http)
}

/// Like [`container`], with `extra_lines` of TOML in the table `[container]`.
pub(super) fn container_with(
    port: u16,
    namesrv: &str,
    extra_lines: &str,
    confs: &[PathBuf],
    http: Option<&str>,
) -> String {
    let mut text = format!(
        "[container]\nlistenPort = {port}\nnamesrvAddr = \"{namesrv}\"\nbindAddress = \"127.0.0.1\"\n{extra_lines}"
    );
    for conf in confs {
        let _ = write!(text, "\n[[broker]]\ninclude = \"{}\"\n", conf.display());
    }
    if let Some(address) = http {
        let _ = write!(text, "\n[http]\nlisten = \"{address}\"\n");
    }
    text
}

/// Returns an mqcontainer configuration with no brokers and a NameServer that listens on `port` and keeps its data in
/// `dir`. `container_port` is the container's own admin port.
pub fn namesrv(container_port: u16, port: u16, dir: &Path) -> String {
    let address = format!("127.0.0.1:{port}");
    let kv = dir.join("kvConfig.json");
    let container = container(container_port, &address, &[], None);
    format!("{container}\n[namesrv]\nlistenPort = {port}\nkvConfigPath = \"{}\"\n", kv.display())
}

/// Returns a Java container configuration for the broker files `confs`.
pub fn java_container(port: u16, namesrv: &str, confs: &[PathBuf]) -> String {
    let paths: Vec<String> = confs.iter().map(|conf| conf.display().to_string()).collect();
    format!("listenPort={port}\nnamesrvAddr={namesrv}\nbrokerConfigPaths={}\n", paths.join(":"))
}

/// Builds the command that runs the Java main class `class` with the configuration file `conf` and default JVM options.
/// RocketMQ writes its log files below `home`.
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

/// The main class of the Java container.
pub const JAVA_CONTAINER_CLASS: &str = "org.apache.rocketmq.container.BrokerContainerStartup";

#[cfg(test)]
mod tests {
    use mqcontainer_config::{Config, HostEnv};

    use super::*;

    #[test]
    fn a_broker_accepts_a_load_that_nobody_consumes() {
        let store = Path::new("/store");
        let conf = Broker { name: "a", id: 0, port: 7000, namesrv: "127.0.0.1:9876", store, extra_lines: "" }.conf();
        let host_env = HostEnv {
            read: Box::new(move |_| Ok(conf.clone().into_bytes())),
            var: Box::new(|_| None),
            local_address: [127, 0, 0, 1].into(),
            current_dir: "/".into(),
            cores: 2,
        };
        let text = container(7100, "127.0.0.1:9876", &["/a.conf".into()], None);
        let (config, _) = Config::load(Path::new("/c.toml"), text.as_bytes(), &host_env).unwrap();
        assert!(config.brokers[0].store.retention.clean_forcibly && !config.brokers[0].cleans_only_consumed());
    }
}
