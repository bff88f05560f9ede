//! `mqcontainer standby drill`. It reads only the cluster file and the backup, and opens no connection.

use std::path::{Path, PathBuf};

use clap::Args;
use mqcontainer_config::advice::Advice;
use mqcontainer_config::{Config, DrillSite};
use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::host_port::HostPort;

use super::{Site, file_error};
use crate::commands::{Error, Outcome, Output};

const FILE_NAME: &str = "cluster.toml";

#[derive(Args)]
pub struct Arguments {
    /// A backup of the standby
    backup: PathBuf,
    /// A new or empty directory for the copy's stores and its cluster file
    dir: PathBuf,
    /// The address at which the copy serves; it must be that of no host of the cluster
    #[arg(long, default_value = "127.0.0.1")]
    address: String,
}

/// Promotes a backup of the standby `site` in a directory of its own.
pub fn run(arguments: &Arguments, site: &Site<'_>) -> Result<Outcome, Error> {
    let Arguments { backup, dir, address } = arguments;
    let host = site.host()?;
    if !site.config.is_standby_host() {
        return Err(site.no_standby_error());
    }
    if let Some(owner) = site.config.listed_hosts.iter().find(|it| it.address.trim_matches(['[', ']']) == address) {
        return Err(Error::Failed(format!(
            "{address} is the address of host {}; choose another with --address",
            owner.name
        )));
    }
    let dir = std::path::absolute(dir).map_err(file_error("resolve", dir))?;
    if !SystemDisk.list(&dir).map_err(file_error("list", &dir))?.is_empty() {
        return Err(Error::Failed(format!("{} is not empty; name a new directory", dir.display())));
    }
    let path = dir.join(FILE_NAME);
    let promoted = site.promoted(&path, Some(DrillSite { address, dir: &dir }))?;
    check_is_apart(&promoted.config, &dir)?;
    check_advertises_itself(&promoted.config)?;
    let outcome = site.found_group(&promoted.config, Some(backup.clone()))?;
    SystemDisk.replace_private(&path, promoted.text.as_bytes()).map_err(file_error("write", &path))?;
    let start = Advice::run_host(path.display(), host);
    Output::run_command(
        /* is_json */ false,
        |out| out.line(format!("The copy is ready. Start it with {start}.")),
    )?;
    Ok(outcome)
}

/// An included file can still lead to the original's directories.
fn check_is_apart(config: &Config, dir: &Path) -> Result<(), Error> {
    let paths =
        config.brokers.iter().flat_map(|it| [it.store.root.clone(), it.store.commit_log.clone(), it.epoch_file()]);
    match paths.into_iter().find(|path| !path.starts_with(dir)) {
        Some(path) => Err(Error::Failed(format!(
            "the copy would use {}, which an included file sets; move that key into the cluster file",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// An address in an included file would lead the copy's clients to production.
fn check_advertises_itself(config: &Config) -> Result<(), Error> {
    let is_own =
        |endpoint: &str| config.listed_hosts.iter().any(|it| it.address == HostPort::split(endpoint).host_text);
    let brokers = config.brokers.iter().map(|broker| ("brokerIP1", broker.client_endpoint()));
    let proxy = config.proxy.iter().map(|proxy| ("remotingAccessAddr", proxy.remoting_access.clone()));
    match brokers.chain(proxy).find(|(_, endpoint)| !endpoint.is_empty() && !is_own(endpoint)) {
        Some((key, endpoint)) => Err(Error::Failed(format!(
            "the copy would send its clients to {endpoint}, because an included file sets {key}; move that key into the \
             cluster file"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_config::{HostChoice, HostEnv};

    use super::*;

    const FILE: &str = "[hosts]
a = { id = 0, address = '10.0.0.1' }
s = { id = 9, address = '10.1.0.1', standby = true }
[namesrv]
hosts = ['a']
[proxy]
hosts = ['a']
include = 'proxy.json'
[defaults]
hosts = ['a']
enableDLegerCommitLog = true
[[broker]]
brokerName = 'orders'
listenPort = 10911
include = 'orders.conf'
";

    /// Derives and checks the file of a drill, given the contents of the included files.
    fn prepare(proxy: &'static str, broker: &'static str) -> Result<(), Error> {
        let host_env = HostEnv {
            read: Box::new(move |path| match path.to_str() {
                Some("/proxy.json") => Ok(proxy.into()),
                Some("/orders.conf") => Ok(broker.into()),
                _ => Err(std::io::ErrorKind::NotFound.into()),
            }),
            var: Box::new(|name| (name == "HOME").then(|| "/home".to_owned())),
            local_address: [127, 0, 0, 1].into(),
            current_dir: "/".into(),
            cores: 1,
        };
        let path = Path::new("/cluster.toml");
        let file = mqcontainer_config::MainFile::parse(path, FILE.as_bytes());
        let (config, _) = file.load(HostChoice::Named("s"), &host_env).unwrap();
        let drill = DrillSite { address: "127.0.0.5", dir: Path::new("/drill") };
        let promoted = Site { path, file: &file, config: &config, host_env: &host_env }.promoted(path, Some(drill))?;
        check_advertises_itself(&promoted.config)
    }

    #[test]
    fn an_included_file_cannot_lead_the_copy_to_production() {
        prepare("{}", "").unwrap();
        for (proxy, broker, key) in [
            (r#"{"namesrvAddr":"10.0.0.1:9876"}"#, "", "sets namesrvAddr"),
            (r#"{"remotingAccessAddr":"main.example.com"}"#, "", "sets remotingAccessAddr"),
            ("{}", "brokerIP1=10.0.0.1", "sets brokerIP1"),
        ] {
            let error = prepare(proxy, broker).unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }
}
