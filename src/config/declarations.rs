//! Where the file of a process names its brokers: which line makes it last that one was added or removed while the process ran.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::SourceLocation;
use super::host_env::HostEnv;
use super::raw::{Document, RawTable};
use super::rules::normalize;
use super::{BUILT_IN_NAME, Config};
use crate::protocol::ids::BrokerIdentity;

/// Key of a Java container's file.
const CONFIG_PATHS_KEY: &str = "brokerConfigPaths";
/// Whoever made an empty one would lose the brokers that run without it.
const CREATE_FILE_HINT: &str = " (there is none yet: `mqcontainer check --built-in > container.toml` makes it)";

/// Where brokers are named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerDeclarations {
    file: Arc<Path>,
    /// Where `brokerConfigPaths` stands, if it does.
    config_paths_location: Option<SourceLocation>,
    /// It is a Java container's: properties, not tables.
    is_java: bool,
    brokers: BTreeMap<BrokerIdentity, BrokerDeclaration>,
}

/// Where one broker is named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerDeclaration {
    /// Of its table, or of the key that names its file.
    pub location: SourceLocation,
    /// Its own file, if it has one.
    pub conf: Option<PathBuf>,
    /// Whether its table says more than which file it has.
    pub has_inline_keys: bool,
}

impl BrokerDeclarations {
    pub(super) fn new(start: &SourceLocation, document: &Document) -> BrokerDeclarations {
        let container = document.container.as_ref();
        let is_java = container.is_some_and(|table| table.entries.iter().any(|entry| entry.properties.is_some()));
        let paths = |table: &RawTable| table.entries.iter().rev().find(|entry| entry.key == CONFIG_PATHS_KEY).cloned();
        let paths = container.and_then(paths).map(|entry| entry.location);
        BrokerDeclarations {
            file: Arc::clone(&start.file),
            config_paths_location: paths,
            is_java,
            brokers: BTreeMap::new(),
        }
    }

    pub(super) fn insert(&mut self, broker: &BrokerIdentity, declaration: BrokerDeclaration) {
        self.brokers.insert(broker.clone(), declaration);
    }

    fn file(&self) -> String {
        match self.is_built_in() {
            true => format!("container.toml{CREATE_FILE_HINT}"),
            false => self.file.display().to_string(),
        }
    }

    fn is_built_in(&self) -> bool {
        *self.file == *Path::new(BUILT_IN_NAME)
    }
}

impl Config {
    /// What the next start will find: the file as it stands now. None when it cannot be read.
    #[must_use]
    pub fn reload(&self, host_env: &HostEnv) -> Option<Config> {
        let file = &self.declarations.file;
        let content = (host_env.read)(file).ok()?;
        Config::load(file, &content, host_env).ok().map(|(config, _warnings)| config)
    }

    /// How long a broker stays that was added with this file and has its messages in `store`, in words for whoever added it.
    #[must_use]
    pub fn describe_add_persistence(&self, broker: &BrokerIdentity, conf: &Path, store: &Path) -> String {
        let declarations = &self.declarations;
        let Some(declaration) = declarations.brokers.get(broker) else {
            let remedy = match declarations.is_java {
                true => {
                    let location = declarations
                        .config_paths_location
                        .as_ref()
                        .map_or_else(|| declarations.file(), ToString::to_string);
                    format!("add {} to {CONFIG_PATHS_KEY} at {location}", conf.display())
                }
                false => {
                    let (conf, file) = (conf.display(), declarations.file());
                    format!("add a table [[broker]] with the line include = \"{conf}\" to {file}")
                }
            };
            return format!("only until the container's next start; to make it last, {remedy}");
        };
        let location = &declaration.location;
        match &declaration.conf {
            Some(declared_conf)
                if self.is_same_path(declared_conf, conf) && self.is_same_path(self.store_root(broker), store) =>
            {
                let inline_note = if declaration.has_inline_keys { ", with what else that table has" } else { "" };
                format!("it is there after the container's next start too, as {location} says{inline_note}")
            }
            other => {
                let (conf, store) = (conf.display(), self.store_root(broker).display());
                let remedy = match other {
                    Some(other) if declarations.config_paths_location.as_ref() == Some(location) => {
                        format!("put {conf} in the place of {} in {CONFIG_PATHS_KEY} at {location}", other.display())
                    }
                    _ => format!("leave only the line include = \"{conf}\" in the table [[broker]] at {location}"),
                };
                format!(
                    "only until the container's next start, which starts the one of {location} instead, with the messages in {store}; to make this \
                     one last, {remedy}"
                )
            }
        }
    }

    /// How long a broker stays away that was removed and had its messages in `store`, in words for whoever removed it.
    #[must_use]
    pub fn describe_remove_persistence(&self, broker: &BrokerIdentity, store: &Path) -> String {
        let declarations = &self.declarations;
        let Some(BrokerDeclaration { location, .. }) = declarations.brokers.get(broker) else {
            return format!("it does not come back by itself: {} does not name it", declarations.file.display());
        };
        let removal = match declarations.config_paths_location.as_ref() == Some(location) {
            true => format!("its file out of {CONFIG_PATHS_KEY}"),
            false => "the table [[broker]] away".to_owned(),
        };
        let messages = match self.store_root(broker) {
            declared_store if self.is_same_path(declared_store, store) => "it has now".to_owned(),
            declared_store => format!("in {}", declared_store.display()),
        };
        format!(
            "only until the container's next start, which brings it back with the messages {messages}; to make it last, take {removal} at \
             {location}{}",
            if declarations.is_built_in() { CREATE_FILE_HINT } else { "" }
        )
    }

    /// Where a broker that the file names has its messages.
    fn store_root(&self, broker: &BrokerIdentity) -> &Path {
        let configured = self.brokers.iter().find(|configured| configured.identity == *broker);
        configured.map_or(Path::new(""), |configured| &configured.store.root)
    }

    /// Whether two paths are one, by text alone.
    fn is_same_path(&self, path_a: &Path, path_b: &Path) -> bool {
        let [path_a, path_b] = [path_a, path_b].map(|path| normalize(&self.current_dir.join(path)));
        path_a == path_b
    }
}
