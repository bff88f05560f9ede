//! The container.toml lines for the new store. Before the import writes anything, it parses these lines with the
//! regular configuration loader. The import builds the consume queues with the parsed settings, so the queues match the
//! lines that it prints for the operator.

use std::path::{Path, PathBuf};

use mqcontainer_config::{Config, HostEnv};
use mqcontainer_env::Disk;

use super::error::ImportError;
use super::source::Source;

/// A placeholder that the operator must replace, because the store directory does not record the broker's name.
const PLACEHOLDER_BROKER_NAME: &str = "the-name-it-had";

/// The `[[broker]]` table of the new store.
pub(super) struct Settings {
    /// The text to add to container.toml.
    pub(super) broker_toml: String,
    /// The result of parsing `broker_toml`.
    pub(super) broker: mqcontainer_config::Broker,
    pub(super) warnings: mqcontainer_config::Warnings,
}

/// The command-line options that affect the settings.
pub(super) struct SettingsInput<'a> {
    /// The path of the Java broker's `.conf` file, if the operator gave one.
    pub(super) conf: Option<&'a Path>,
    /// The broker's `messageDelayLevel` setting: the delay of each level.
    pub(super) delay_levels: Option<&'a str>,
    /// The root directory of the new store.
    pub(super) new_store_root: &'a Path,
}

/// Generates the container.toml lines and parses them.
pub(super) fn settings(
    input: &SettingsInput<'_>,
    source: &Source,
    disk: &dyn Disk,
    host_env: &HostEnv,
) -> Result<Settings, ImportError> {
    let toml_string = |value: &str| toml::Value::from(value).to_string();
    let toml_path = |path: &Path| toml_string(&path.display().to_string());
    let mut lines = vec!["[[broker]]".to_owned()];
    if let Some(conf) = input.conf {
        lines.push(format!("include = {}", toml_path(conf)));
        lines.push("enableDLegerCommitLog = false".to_owned());
        lines.push(format!("storePathCommitLog = {}", toml_path(&input.new_store_root.join("commitlog"))));
    } else {
        lines.push(format!("brokerName = {}", toml_string(PLACEHOLDER_BROKER_NAME)));
    }
    lines.push(format!("storePathRootDir = {}", toml_path(input.new_store_root)));
    lines.push(format!("mappedFileSizeCommitLog = {}", source.dledger_log.file_bytes()));
    if let Some(bytes) = queue_file_bytes(disk, &source.root)? {
        lines.push(format!("mappedFileSizeConsumeQueue = {bytes}"));
    }
    if let Some(levels) = input.delay_levels {
        lines.push(format!("messageDelayLevel = {}", toml_string(levels)));
    }
    let broker_toml = lines.join("\n") + "\n";
    let name = Path::new("the import's container.toml");
    let (mut config, warnings) = Config::load(name, broker_toml.as_bytes(), host_env).map_err(ImportError::Settings)?;
    let broker = config.brokers.remove(0);
    Ok(Settings { broker_toml, broker, warnings })
}

/// Returns the size of the source's consume queue files, or `None` if it has none. The size of a valid file is a
/// multiple of 20 bytes, the size of one entry.
fn queue_file_bytes(disk: &dyn Disk, root: &Path) -> Result<Option<u64>, ImportError> {
    let consume_queue_dir = root.join("consumequeue");
    let subdirs = |dir: &PathBuf| -> Result<Vec<PathBuf>, ImportError> {
        let entries = disk.list(dir).map_err(ImportError::io("list", dir))?;
        Ok(entries.into_iter().filter(|entry| entry.is_dir).map(|entry| dir.join(entry.name)).collect())
    };
    for topic_dir in subdirs(&consume_queue_dir)? {
        for queue_dir in subdirs(&topic_dir)? {
            let files = disk.list(&queue_dir).map_err(ImportError::io("list", &queue_dir))?;
            if let Some(file) = files.iter().find(|file| !file.is_dir && file.len > 0 && file.len % 20 == 0) {
                return Ok(Some(file.len));
            }
        }
    }
    Ok(None)
}
