//! Locations of the broker declarations in the configuration file. When an operator adds or removes a broker at run
//! time, the response uses them to name the line to edit so that the change survives a restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer_protocol::ids::BrokerIdentity;

use super::error::{Errors, SourceLocation, Warnings};
use super::host_env::HostEnv;
use super::java_server::JavaOptions;
use super::raw::{Document, RawTable};
use super::rules::normalize_path;
use super::{BUILT_IN_NAME, Config, HostChoice, MainFile};
use crate::advice::Advice;

/// The key that lists the broker files in a Java container's configuration.
const CONFIG_PATHS_KEY: &str = "brokerConfigPaths";
/// A hint for a process that runs the built-in configuration: the operator must first export it to a file. Starting
/// from an empty file would lose the built-in brokers.
fn create_file_hint() -> String {
    format!(" (this file does not exist yet: create it from the output of {})", Advice::print_built_in())
}

/// The locations at which the configuration declares its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerDeclarations {
    /// The main configuration file.
    file: Arc<Path>,
    /// Location of `brokerConfigPaths`, if it is set.
    config_paths_location: Option<SourceLocation>,
    /// Whether the file is a Java container's properties file rather than TOML, or `java_options` is set.
    is_java_file: bool,
    /// Set if the process was started by one of Java's start commands, such as `mqbroker`.
    java_options: Option<JavaOptions>,
    /// Whether a program has passed the configuration as text. `file` is then only a name for messages.
    is_text: bool,
    brokers: BTreeMap<BrokerIdentity, BrokerDeclaration>,
}

/// The declaration of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerDeclaration {
    /// Location of the broker's `[[broker]]` table, or of the key that lists its file.
    pub location: SourceLocation,
    /// The broker's `.conf` file, if it has one.
    pub conf: Option<PathBuf>,
    /// Whether the broker's table has keys other than `include`.
    pub has_inline_keys: bool,
}

impl BrokerDeclarations {
    /// Creates the declarations of a file, still without brokers. `file_start` only supplies the file's path.
    pub(super) fn new(file_start: &SourceLocation, document: &Document) -> BrokerDeclarations {
        let container = document.container.as_ref();
        let is_java = container.is_some_and(|table| table.entries.iter().any(|entry| entry.properties_info.is_some()));
        let last_paths_entry =
            |table: &RawTable| table.entries.iter().rev().find(|entry| entry.key == CONFIG_PATHS_KEY).cloned();
        let config_paths_location = container.and_then(last_paths_entry).map(|entry| entry.location);
        BrokerDeclarations {
            file: Arc::clone(&file_start.file),
            config_paths_location,
            is_java_file: is_java || document.java_options.is_some(),
            java_options: document.java_options.clone(),
            is_text: false,
            brokers: BTreeMap::new(),
        }
    }

    pub(super) fn insert(&mut self, broker: &BrokerIdentity, declaration: BrokerDeclaration) {
        self.brokers.insert(broker.clone(), declaration);
    }

    /// Returns the name of the file that the operator must edit, for use in messages.
    fn file_to_edit(&self) -> String {
        match self.is_built_in() {
            true => format!("container.toml{}", create_file_hint()),
            false => self.file.display().to_string(),
        }
    }

    /// Returns whether the process runs the configuration that is compiled into the binary, because it has no file.
    fn is_built_in(&self) -> bool {
        *self.file == *Path::new(BUILT_IN_NAME)
    }
}

impl Config {
    /// Loads the configuration file again, as the next start would. Returns `None` if it is unreadable or invalid.
    #[must_use]
    pub fn reload(&self, host_env: &HostEnv) -> Option<Config> {
        let loaded = match &self.declarations.java_options {
            // Such a command needs no file.
            Some(options) => Config::load_java(options, host_env),
            None => self.load_again(host_env)?,
        };
        loaded.ok().map(|(config, _warnings)| config)
    }

    /// Like [`Config::reload`], with the errors and warnings. Returns `None` if the configuration has no file.
    pub fn load_again(&self, host_env: &HostEnv) -> Option<Result<(Config, Warnings), Errors>> {
        let declarations = &self.declarations;
        if let Some(options) = &declarations.java_options {
            return options.file.is_some().then(|| Config::load_java(options, host_env));
        }
        if declarations.is_text || declarations.is_built_in() {
            return None;
        }
        let file = &declarations.file;
        let file = MainFile::read(file, host_env).map_err(|error| Errors::unreadable(file, &error));
        let host = self.cluster_host.as_ref().map_or(HostChoice::Local, |host| HostChoice::Named(&host.name));
        Some(file.and_then(|file| file.load(host, host_env)).map(|(config, mut warnings)| {
            config.warn_unregistered(&mut warnings);
            config.warn_unauthenticated_ports(&mut warnings);
            (config, warnings)
        }))
    }

    /// Records that the configuration was not read from a file, so that no file of the same name is taken for it.
    pub fn mark_as_text(&mut self) {
        self.declarations.is_text = true;
    }

    /// Returns the path of the main file, as the user wrote it.
    pub fn main_file(&self) -> &Path {
        &self.declarations.file
    }

    /// Describes for the operator whether a broker that was added at run time survives a restart, and how to make the
    /// addition permanent. `conf` is the broker's configuration file, and `store` is its store directory.
    #[must_use]
    pub fn describe_add_persistence(&self, broker: &BrokerIdentity, conf: &Path, store: &Path) -> String {
        let declarations = &self.declarations;
        let Some(declaration) = declarations.brokers.get(broker) else {
            let remedy = match declarations.is_java_file {
                true => {
                    let location = declarations
                        .config_paths_location
                        .as_ref()
                        .map_or_else(|| declarations.file_to_edit(), ToString::to_string);
                    format!("add {} to {CONFIG_PATHS_KEY} at {location}", conf.display())
                }
                false => {
                    let (conf, file) = (conf.display(), declarations.file_to_edit());
                    let hosts = self.cluster_host.as_ref().map(|host| format!(" and hosts = [\"{}\"]", host.name));
                    let hosts = hosts.unwrap_or_default();
                    format!("add a table [[broker]] with the line include = \"{conf}\"{hosts} to {file}")
                }
            };
            return format!("only until the container's next start; to make it permanent, {remedy}");
        };
        let location = &declaration.location;
        match &declaration.conf {
            Some(declared_conf)
                if self.is_same_path(declared_conf, conf) && self.is_same_path(self.store_root(broker), store) =>
            {
                let inline_note =
                    if declaration.has_inline_keys { ", together with the other keys of that table" } else { "" };
                format!("it is also started at the container's next start, as configured at {location}{inline_note}")
            }
            declared_conf => {
                let (conf, store) = (conf.display(), self.store_root(broker).display());
                let remedy = match declared_conf {
                    Some(declared_conf) if declarations.config_paths_location.as_ref() == Some(location) => {
                        format!("use {conf} instead of {} in {CONFIG_PATHS_KEY} at {location}", declared_conf.display())
                    }
                    _ => format!("leave only the line include = \"{conf}\" in the table [[broker]] at {location}"),
                };
                format!(
                    "only until the container's next start, which starts the broker configured at {location} \
                     instead, with the messages in {store}; to make this one permanent, {remedy}"
                )
            }
        }
    }

    /// Describes for the operator whether a removed broker, whose store is in `store`, returns after a restart, and how
    /// to make the removal permanent.
    #[must_use]
    pub fn describe_remove_persistence(&self, broker: &BrokerIdentity, store: &Path) -> String {
        let declarations = &self.declarations;
        let Some(BrokerDeclaration { location, .. }) = declarations.brokers.get(broker) else {
            return format!("it does not come back by itself: {} does not name it", declarations.file.display());
        };
        let removal = match declarations.config_paths_location.as_ref() == Some(location) {
            true => format!("its file from {CONFIG_PATHS_KEY}"),
            false if self.cluster_host.is_some() => "this host from the hosts of the table [[broker]]".to_owned(),
            false => "the table [[broker]]".to_owned(),
        };
        let messages_location = match self.store_root(broker) {
            declared_store if self.is_same_path(declared_store, store) => "it has now".to_owned(),
            declared_store => format!("in {}", declared_store.display()),
        };
        // No list of hosts names a standby, so the advice below would not work there.
        if self.is_standby_host() {
            return format!(
                "only until the container's next start, which brings it back with the messages {messages_location}; \
                 during the promotion of a standby, this is expected and needs no action"
            );
        }
        format!(
            "only until the container's next start, which brings it back with the messages {messages_location}; to \
             make it permanent, remove {removal} at {location}{}",
            if declarations.is_built_in() { create_file_hint() } else { String::new() }
        )
    }

    /// Returns the store root of a declared broker, or an empty path if it is not declared.
    fn store_root(&self, broker: &BrokerIdentity) -> &Path {
        let configured = self.brokers.iter().find(|configured| configured.identity == *broker);
        configured.map_or(Path::new(""), |configured| &configured.store.root)
    }

    /// Compares two paths lexically, without accessing the file system.
    fn is_same_path(&self, path_a: &Path, path_b: &Path) -> bool {
        let [path_a, path_b] = [path_a, path_b].map(|path| normalize_path(&self.current_dir.join(path)));
        path_a == path_b
    }
}
