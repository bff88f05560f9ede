//! The lines of container.toml for the new store. They are read by the configuration's own code before anything is written, so what the
//! operator is told to write down is what the queues were built with.

use std::path::{Path, PathBuf};

use super::error::ImportError;
use super::source::Source;
use crate::config::{self, Config, HostEnv};
use crate::env::Disk;

/// Stands in the lines where the operator has to write the broker's name: the directory does not tell it.
const PLACEHOLDER_BROKER_NAME: &str = "the-name-it-had";

/// The `[[broker]]` table of the new store.
pub(super) struct Settings {
    /// As it belongs into container.toml.
    pub(super) lines: String,
    pub(super) broker: config::Broker,
    pub(super) warnings: config::Warnings,
}

/// What the operator gave.
pub(super) struct SettingsInput<'a> {
    /// The broker's `.conf`.
    pub(super) conf: Option<&'a Path>,
    /// `messageDelayLevel`.
    pub(super) delay_levels: Option<&'a str>,
    /// The new store's place.
    pub(super) to: &'a Path,
}

/// Makes the lines and reads them.
pub(super) fn settings(
    input: &SettingsInput<'_>,
    source: &Source,
    disk: &dyn Disk,
    outside: &HostEnv,
) -> Result<Settings, ImportError> {
    let text = |value: &str| toml::Value::from(value).to_string();
    let path = |path: &Path| text(&path.display().to_string());
    let mut lines = vec!["[[broker]]".to_owned()];
    if let Some(conf) = input.conf {
        lines.push(format!("include = {}", path(conf)));
        lines.push("enableDLegerCommitLog = false".to_owned());
        lines.push(format!("storePathCommitLog = {}", path(&input.to.join("commitlog"))));
    } else {
        lines.push(format!("brokerName = {}", text(PLACEHOLDER_BROKER_NAME)));
    }
    lines.push(format!("storePathRootDir = {}", path(input.to)));
    lines.push(format!("mappedFileSizeCommitLog = {}", source.entries.file_bytes()));
    if let Some(bytes) = queue_file_bytes(disk, &source.root)? {
        lines.push(format!("mappedFileSizeConsumeQueue = {bytes}"));
    }
    if let Some(levels) = input.delay_levels {
        lines.push(format!("messageDelayLevel = {}", text(levels)));
    }
    let lines = lines.join("\n") + "\n";
    let name = Path::new("the import's container.toml");
    let (mut config, warnings) = Config::load(name, lines.as_bytes(), outside).map_err(ImportError::Settings)?;
    let broker = config.brokers.remove(0);
    Ok(Settings { lines, broker, warnings })
}

/// Bytes of a consume queue file of the source; none when it has no queue.
fn queue_file_bytes(disk: &dyn Disk, root: &Path) -> Result<Option<u64>, ImportError> {
    let queues = root.join("consumequeue");
    let subdirs = |dir: &PathBuf| -> Result<Vec<PathBuf>, ImportError> {
        let entries = disk.list(dir).map_err(ImportError::io("list", dir))?;
        Ok(entries.into_iter().filter(|entry| entry.is_dir).map(|entry| dir.join(entry.name)).collect())
    };
    for topic in subdirs(&queues)? {
        for queue in subdirs(&topic)? {
            let files = disk.list(&queue).map_err(ImportError::io("list", &queue))?;
            if let Some(file) = files.iter().find(|file| !file.is_dir && file.len > 0 && file.len % 20 == 0) {
                return Ok(Some(file.len));
            }
        }
    }
    Ok(None)
}
