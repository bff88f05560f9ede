//! The state files of a replica (a broker in Controller mode): two hold its broker id, as in Java (`BrokerMetadata`,
//! `TempBrokerMetadata`), and a third marks that its commit log may have lost acknowledged messages.

use std::path::{Path, PathBuf};

use crate::broker::ha::state_error::StateFileError;
use crate::config::{Broker, ControllerMode};
use crate::env::Disk;
use crate::protocol::ids::{BrokerId, BrokerIdentity};

/// A file in which a replica saves its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaFile {
    /// `brokerIdentity`, which contains `cluster#name#id`.
    Identity,
    /// `brokerIdentity-temp`, which exists while the replica waits for the Controller to grant its id. It contains
    /// `cluster#name#id#check code`.
    TempIdentity,
    /// `inDoubt`, which is created at startup if acknowledged messages may have been lost, and removed once the replica
    /// has caught up with a master or has become the master.
    LogLossMarker,
}

impl ReplicaFile {
    /// Returns the path of the file.
    #[must_use]
    pub fn path(self, root: &Path, mode: &ControllerMode) -> PathBuf {
        let mut identity = mode.identity_file.clone();
        match self {
            ReplicaFile::Identity => {}
            ReplicaFile::TempIdentity => identity.as_mut_os_string().push("-temp"),
            ReplicaFile::LogLossMarker => return root.join("inDoubt"),
        }
        identity
    }
}

/// A replica's id. While the replica is still requesting the id from the Controller, it also has a check code: a token
/// by which the Controller recognizes a repeated request from the same replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub(super) id: BrokerId,
    pub(super) check_code: Option<String>,
}

impl Identity {
    pub(super) fn to_file_content(&self, broker: &BrokerIdentity) -> String {
        let code = self.check_code.as_ref().map(|code| format!("#{code}")).unwrap_or_default();
        format!("{}#{}#{}{code}", broker.cluster, broker.name, self.id)
    }

    fn from_file_content(text: &str, broker: &BrokerIdentity) -> Result<Identity, String> {
        let mut fields = text.trim().splitn(4, '#');
        let (cluster, name) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
        let id = fields.next().and_then(|id| id.parse().ok()).filter(|id| *id > 0);
        let id = id.ok_or(
            "the content is not cluster#name#id; restore the file, or remove it to join the group as a new replica",
        )?;
        if cluster != broker.cluster || name != broker.name {
            return Err(format!(
                "the file belongs to broker {name} of cluster {cluster}; correct brokerName or storePathBrokerIdentity"
            ));
        }
        Ok(Identity { id: BrokerId(id), check_code: fields.next().map(str::to_owned) })
    }
}

/// Returns the saved identity, if any, and whether the log loss marker exists. Blocks on disk I/O.
///
/// `may_have_lost_log` means that this startup found signs of lost messages. If it is set and the replica already has
/// an identity file, the marker is created first, so that the suspicion survives a restart.
///
/// # Errors
/// Fails if a file cannot be read or written, or belongs to another broker.
pub fn load_identity(
    disk: &dyn Disk,
    (config, mode): (&Broker, &ControllerMode),
    may_have_lost_log: bool,
) -> Result<(Option<Identity>, bool), StateFileError> {
    let [identity_path, temp_identity_path, log_loss_path] =
        [ReplicaFile::Identity, ReplicaFile::TempIdentity, ReplicaFile::LogLossMarker]
            .map(|file| file.path(&config.store.root, mode));
    let io_error = |path: &Path, reason: String| StateFileError::Io { path: path.to_owned(), reason };
    if may_have_lost_log && disk.exists(&identity_path) {
        tracing::warn!(broker = %config.identity, "this replica may have lost acknowledged messages; its log is compared with those of the other replicas \
             before it can be elected");
        disk.replace(&log_loss_path, b"", None).map_err(|error| io_error(&log_loss_path, error.to_string()))?;
    }
    if let Some(dir) = identity_path.parent() {
        disk.create_dir(dir).map_err(|error| io_error(dir, error.to_string()))?;
    }
    let read = |path: &PathBuf| {
        let content = disk.read(path).map_err(|error| io_error(path, error.to_string()))?;
        Identity::from_file_content(&String::from_utf8_lossy(&content), &config.identity)
            .map_err(|reason| io_error(path, reason))
    };
    let identity = [identity_path, temp_identity_path].iter().find(|path| disk.exists(path)).map(read).transpose()?;
    Ok((identity, disk.exists(&log_loss_path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_file_format_round_trips_and_foreign_or_invalid_files_are_rejected() {
        let broker = BrokerIdentity { cluster: "c".into(), name: "a".into(), id: BrokerId(0) };
        for text in ["c#a#2", "c#a#2#10.0.0.1:10911;1798160000000"] {
            assert_eq!(Identity::from_file_content(text, &broker).unwrap().to_file_content(&broker), text);
        }
        for text in ["", "c#a", "c#a#0", "c#a#x", "c#b#1", "d#a#1"] {
            assert!(Identity::from_file_content(text, &broker).is_err(), "{text}");
        }
    }
}
