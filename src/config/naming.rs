//! Where the file of a process names its brokers: which line makes it last that one was added or removed while the process ran.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::Place;
use super::outside::Outside;
use super::raw::{Document, RawTable};
use super::rules::normalize;
use super::{BUILT_IN_NAME, Config};
use crate::protocol::ids::BrokerIdentity;

/// Key of a Java container's file.
const PATHS: &str = "brokerConfigPaths";
/// Whoever made an empty one would lose the brokers that run without it.
const MAKE_IT: &str = " (there is none yet: `mqcontainer check --built-in > container.toml` makes it)";

/// Where brokers are named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Naming {
    file: Arc<Path>,
    /// Where `brokerConfigPaths` stands, if it does.
    paths: Option<Place>,
    /// It is a Java container's: properties, not tables.
    is_java: bool,
    brokers: BTreeMap<BrokerIdentity, Named>,
}

/// Where one broker is named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Named {
    /// Of its table, or of the key that names its file.
    pub place: Place,
    /// Its own file, if it has one.
    pub conf: Option<PathBuf>,
    /// Whether its table says more than which file it has.
    pub has_own: bool,
}

impl Naming {
    pub(super) fn new(start: &Place, document: &Document) -> Naming {
        let container = document.container.as_ref();
        let is_java = container.is_some_and(|table| table.entries.iter().any(|entry| entry.properties.is_some()));
        let paths = |table: &RawTable| table.entries.iter().rev().find(|entry| entry.key == PATHS).cloned();
        let paths = container.and_then(paths).map(|entry| entry.place);
        Naming { file: Arc::clone(&start.file), paths, is_java, brokers: BTreeMap::new() }
    }

    pub(super) fn named(&mut self, broker: &BrokerIdentity, named: Named) {
        self.brokers.insert(broker.clone(), named);
    }

    fn file(&self) -> String {
        match self.is_built_in() {
            true => format!("container.toml{MAKE_IT}"),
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
    pub fn read_again(&self, outside: &Outside) -> Option<Config> {
        let file = &self.naming.file;
        let content = (outside.read)(file).ok()?;
        Config::load(file, &content, outside).ok().map(|(config, _warnings)| config)
    }

    /// How long a broker stays that was added with this file and has its messages in `store`, in words for whoever added it.
    #[must_use]
    pub fn stays(&self, broker: &BrokerIdentity, conf: &Path, store: &Path) -> String {
        let naming = &self.naming;
        let Some(named) = naming.brokers.get(broker) else {
            let how = match naming.is_java {
                true => {
                    let place = naming.paths.as_ref().map_or_else(|| naming.file(), ToString::to_string);
                    format!("add {} to {PATHS} at {place}", conf.display())
                }
                false => {
                    let (conf, file) = (conf.display(), naming.file());
                    format!("add a table [[broker]] with the line include = \"{conf}\" to {file}")
                }
            };
            return format!("only until the container's next start; to make it last, {how}");
        };
        let place = &named.place;
        match &named.conf {
            Some(own) if self.is_one(own, conf) && self.is_one(self.store_of(broker), store) => {
                let besides = if named.has_own { ", with what else that table has" } else { "" };
                format!("it is there after the container's next start too, as {place} says{besides}")
            }
            other => {
                let (conf, store) = (conf.display(), self.store_of(broker).display());
                let how = match other {
                    Some(other) if naming.paths.as_ref() == Some(place) => {
                        format!("put {conf} in the place of {} in {PATHS} at {place}", other.display())
                    }
                    _ => format!("leave only the line include = \"{conf}\" in the table [[broker]] at {place}"),
                };
                format!(
                    "only until the container's next start, which starts the one of {place} instead, with the messages in {store}; to make this \
                     one last, {how}"
                )
            }
        }
    }

    /// How long a broker stays away that was removed and had its messages in `store`, in words for whoever removed it.
    #[must_use]
    pub fn stays_away(&self, broker: &BrokerIdentity, store: &Path) -> String {
        let naming = &self.naming;
        let Some(Named { place, .. }) = naming.brokers.get(broker) else {
            return format!("it does not come back by itself: {} does not name it", naming.file.display());
        };
        let what = match naming.paths.as_ref() == Some(place) {
            true => format!("its file out of {PATHS}"),
            false => "the table [[broker]] away".to_owned(),
        };
        let messages = match self.store_of(broker) {
            own if self.is_one(own, store) => "it has now".to_owned(),
            own => format!("in {}", own.display()),
        };
        format!(
            "only until the container's next start, which brings it back with the messages {messages}; to make it last, take {what} at \
             {place}{}",
            if naming.is_built_in() { MAKE_IT } else { "" }
        )
    }

    /// Where a broker that the file names has its messages.
    fn store_of(&self, broker: &BrokerIdentity) -> &Path {
        let named = self.brokers.iter().find(|named| named.identity == *broker);
        named.map_or(Path::new(""), |named| &named.store.root)
    }

    /// Whether two paths are one, by text alone.
    fn is_one(&self, one: &Path, other: &Path) -> bool {
        let [one, other] = [one, other].map(|path| normalize(&self.current_dir.join(path)));
        one == other
    }
}
