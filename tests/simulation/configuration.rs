//! Configurations that do not depend on the machine that runs the tests.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use mqcontainer_config::{Broker, Config, HostEnv};

pub fn parse_config(text: &str) -> Config {
    let host_env = HostEnv {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: Ipv4Addr::LOCALHOST.into(),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    Config::load(Path::new("container.toml"), text.as_bytes(), &host_env).unwrap().0
}

/// Returns the configuration of a broker that keeps its data below `dir`, which may be on a nearly full disk.
pub fn broker_in(dir: &Path) -> Broker {
    let text = format!(
        "[[broker]]\nbrokerName = \"a\"\nbrokerIP1 = \"127.0.0.1\"\nstorePathRootDir = \"{}/a\"\n\
         mappedFileSizeCommitLog = \"16MiB\"\ndiskSpaceWarningLevelRatio = 98\ndiskMaxUsedSpaceRatio = 95\n",
        dir.display()
    );
    parse_config(&text).brokers.remove(0)
}
