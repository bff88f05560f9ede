//! What a replica keeps on disk: its id in Java's two files (`BrokerMetadata`, `TempBrokerMetadata`), and that it is in doubt.

use std::path::{Path, PathBuf};

use crate::broker::ha::state_error::StateError;
use crate::config::{Broker, ControllerMode};
use crate::env::Disk;
use crate::protocol::ids::{BrokerId, BrokerIdentity};

/// One of these files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaFile {
    /// `brokerIdentity`: `cluster#name#id`.
    Identity,
    /// `brokerIdentity-temp`, while it applies for an id: `cluster#name#id#check code`.
    Application,
    /// `inDoubt`, from a start that may have lost acknowledged bytes until it has them again.
    Doubt,
}

impl ReplicaFile {
    /// Where it is.
    #[must_use]
    pub fn path(self, root: &Path, mode: &ControllerMode) -> PathBuf {
        let mut identity = mode.identity_file.clone();
        match self {
            ReplicaFile::Identity => {}
            ReplicaFile::Application => identity.as_mut_os_string().push("-temp"),
            ReplicaFile::Doubt => return root.join("inDoubt"),
        }
        identity
    }
}

/// An id, with the check code while it is only applied for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub(super) id: BrokerId,
    pub(super) check_code: Option<String>,
}

impl Identity {
    pub(super) fn to_file(&self, of: &BrokerIdentity) -> String {
        let code = self.check_code.as_ref().map(|code| format!("#{code}")).unwrap_or_default();
        format!("{}#{}#{}{code}", of.cluster, of.name, self.id)
    }

    fn from_file(text: &str, of: &BrokerIdentity) -> Result<Identity, String> {
        let mut fields = text.trim().splitn(4, '#');
        let (cluster, name) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
        let id = fields.next().and_then(|id| id.parse().ok()).filter(|id| *id > 0);
        let id = id.ok_or("it is not cluster#name#id; restore it, or remove it to join the group as a new replica")?;
        if cluster != of.cluster || name != of.name {
            return Err(format!("it belongs to {name} of {cluster}; correct brokerName or storePathBrokerIdentity"));
        }
        Ok(Identity { id: BrokerId(id), check_code: fields.next().map(str::to_owned) })
    }
}

/// The id that the files have, and whether the replica is in doubt; `may_lack` is what this start has found. Blocks.
///
/// # Errors
/// A file cannot be read or written, or is another broker's.
pub fn recall(
    disk: &dyn Disk,
    (config, mode): (&Broker, &ControllerMode),
    may_lack: bool,
) -> Result<(Option<Identity>, bool), StateError> {
    let [kept, applied, doubt] = [ReplicaFile::Identity, ReplicaFile::Application, ReplicaFile::Doubt]
        .map(|file| file.path(&config.store.root, mode));
    let wrong = |path: &Path, reason: String| StateError::Io { path: path.to_owned(), reason };
    if may_lack && disk.exists(&kept) {
        tracing::warn!(broker = %config.identity, "may lack what it has acknowledged: it is compared with the others before it is elected");
        disk.replace(&doubt, b"", None).map_err(|error| wrong(&doubt, error.to_string()))?;
    }
    if let Some(folder) = kept.parent() {
        disk.create_dir(folder).map_err(|error| wrong(folder, error.to_string()))?;
    }
    let read = |path: &PathBuf| {
        let content = disk.read(path).map_err(|error| wrong(path, error.to_string()))?;
        Identity::from_file(&String::from_utf8_lossy(&content), &config.identity).map_err(|reason| wrong(path, reason))
    };
    let identity = [kept, applied].iter().find(|path| disk.exists(path)).map(read).transpose()?;
    Ok((identity, disk.exists(&doubt)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_are_javas_and_those_of_others_are_refused() {
        let own = BrokerIdentity { cluster: "c".into(), name: "a".into(), id: BrokerId(0) };
        for text in ["c#a#2", "c#a#2#10.0.0.1:10911;1798160000000"] {
            assert_eq!(Identity::from_file(text, &own).unwrap().to_file(&own), text);
        }
        for text in ["", "c#a", "c#a#0", "c#a#x", "c#b#1", "d#a#1"] {
            assert!(Identity::from_file(text, &own).is_err(), "{text}");
        }
    }
}
