//! `mqcontainer standby drill`. It reads only the cluster file and the backup, and opens no connection.

use std::path::{Path, PathBuf};

use clap::Args;
use mqcontainer_config::advice::Advice;
use mqcontainer_config::{Config, DrillSite};
use mqcontainer_env::{Disk, SystemDisk};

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
    let promoted = site.promoted(&site.read(site.path)?, &path, Some(DrillSite { address, dir: &dir }))?;
    check_is_apart(&promoted.config, &dir)?;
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
