//! The state files of a replica (a broker in Controller mode): two hold its broker id, as in Java (`BrokerMetadata`,
//! `TempBrokerMetadata`). A third marks that its commit log may have lost acknowledged messages, and a fourth lets the
//! Controller recognize a store that was restored or copied.

use std::path::{Path, PathBuf};

use mqcontainer_config::{Broker, ControllerMode, StoreOptions};
use mqcontainer_env::Disk;
use mqcontainer_protocol::headers::FieldValue;
use mqcontainer_protocol::headers::incarnation::IdList;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, PhysicalOffset};
use mqcontainer_store::{file_names, owner, replace_using_reserve};

use crate::features::ha::state_error::StateFileError;

/// How many starts a store remembers. A replica can fail before it has recorded its admission. If it then starts this
/// often without being admitted again, the Controllers take it for a copy.
const STARTS_MAX: usize = 32;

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
    /// `replicaHistory`, which lists the last starts on this store and names the origin of its commit log.
    History,
}

impl ReplicaFile {
    /// Returns the path of the file.
    #[must_use]
    pub fn path(self, root: &Path, mode: &ControllerMode) -> PathBuf {
        match self {
            ReplicaFile::Identity => mode.identity_file.clone(),
            ReplicaFile::TempIdentity => mode.temp_identity_file(),
            ReplicaFile::LogLossMarker => root.join(file_names::LOG_LOSS_MARKER),
            ReplicaFile::History => root.join(file_names::REPLICA_HISTORY),
        }
    }
}

/// A replica's id. While the replica is still requesting the id from the Controller, it also has a check code: a token
/// by which the Controller recognizes a repeated request from the same replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub(crate) id: BrokerId,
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

/// What a store records about its past.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    /// The random ids of the last incarnations that opened the store, oldest first. A backup lacks
    /// those that started after it was taken. Unlike a counter, the list never catches up through further restarts.
    pub incarnations: IdList,
    /// The last incarnation that received an assignment. The Controllers look for it in `incarnations`, so it stays there
    /// however often the broker restarts without reaching them.
    pub admitted: Option<i64>,
    /// The number by which the Controllers identify the group's commit log.
    pub log_origin: Option<i64>,
}

impl History {
    pub fn to_file_content(&self) -> String {
        let origin = self.log_origin.map(|origin| format!("logOrigin={origin}\n")).unwrap_or_default();
        let admitted = self.admitted.map(|incarnation| format!("admitted={incarnation}\n")).unwrap_or_default();
        format!("starts={}\n{admitted}{origin}", self.incarnations)
    }

    fn read(disk: &dyn Disk, path: &Path) -> History {
        History::from_file_content(&String::from_utf8_lossy(&disk.read(path).unwrap_or_default()))
    }

    /// Ignores what is malformed, because the Controller then only doubts the store.
    fn from_file_content(text: &str) -> History {
        let value = |prefix| text.lines().find_map(|line| line.strip_prefix(prefix));
        History {
            incarnations: value("starts=").and_then(IdList::read).unwrap_or_default(),
            admitted: value("admitted=").and_then(|incarnation| incarnation.parse().ok()),
            log_origin: value("logOrigin=").and_then(|origin| origin.parse().ok()),
        }
    }

    fn add_start(&mut self, incarnation: i64) {
        let mut incarnations = self.incarnations.to_vec();
        while incarnations.len() >= STARTS_MAX {
            let is_oldest_admitted = incarnations.first().copied() == self.admitted;
            incarnations.remove(usize::from(is_oldest_admitted));
        }
        self.incarnations = incarnations.into_iter().chain([incarnation]).collect();
    }
}

/// The state with which a replica starts.
#[derive(Debug)]
pub(crate) struct SavedState {
    pub(crate) identity: Option<Identity>,
    /// Whether the log loss marker exists.
    pub(super) suspects_log_loss: bool,
    /// The id of the starting incarnation, which `history` already lists.
    pub(super) incarnation: i64,
    pub(super) history: History,
}

/// Forgets the recorded starts if the store is a copy, whose age is unknown, so that the Controller doubts it. Must be
/// called before the store is opened, which erases the evidence. Blocks on disk I/O.
///
/// # Errors
/// Fails if the history file cannot be written.
pub(crate) fn forget_starts_if_copied(
    disk: &dyn Disk,
    config: &Broker,
    mode: &ControllerMode,
) -> Result<(), StateFileError> {
    let path = ReplicaFile::History.path(&config.store.root, mode);
    let history = History::read(disk, &path);
    if history.incarnations.is_empty() || !owner::is_copy(disk, &config.store) {
        return Ok(());
    }
    tracing::warn!(broker = %config.log_label(), "this store was copied or restored; if the group has other replicas, \
         this one is not elected until it has caught up with a master or they are back");
    let content = History { incarnations: IdList::default(), ..history }.to_file_content();
    Ok(replace_using_reserve(disk, &config.store, &path, content.as_bytes())?)
}

/// Loads a replica's files and records this start, which `seed` distinguishes from others. Blocks on disk I/O.
///
/// `may_have_lost_log` means that this startup found signs of lost messages. If it is set or the log is empty, and the
/// replica already has an identity file, the marker is created first, so that the suspicion survives a restart.
///
/// # Errors
/// Fails if a file cannot be read or written, or belongs to another broker.
pub(crate) fn load_state(
    disk: &dyn Disk,
    (config, mode): (&Broker, &ControllerMode),
    may_have_lost_log: bool,
    log_end: PhysicalOffset,
    seed: u64,
) -> Result<SavedState, StateFileError> {
    let [identity_path, temp_identity_path, log_loss_path] =
        [ReplicaFile::Identity, ReplicaFile::TempIdentity, ReplicaFile::LogLossMarker]
            .map(|file| file.path(&config.store.root, mode));
    let io_error = |path: &Path, reason: String| StateFileError::Io { path: path.to_owned(), reason };
    if (may_have_lost_log || log_end.0 == 0) && disk.exists(&identity_path) {
        tracing::warn!(broker = %config.log_label(), "this replica may have lost acknowledged messages; its log is compared with those of the other replicas \
             before it can be elected");
        replace_using_reserve(disk, &config.store, &log_loss_path, b"")?;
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
    let incarnation = seed.cast_signed();
    let history_path = ReplicaFile::History.path(&config.store.root, mode);
    let history = record_start(disk, &config.store, &history_path, incarnation, log_end);
    Ok(SavedState { identity, suspects_log_loss: disk.exists(&log_loss_path), incarnation, history })
}

/// Adds a start to the history file, and returns the new history. A failure does not prevent the start, because a
/// broker with a full disk must still serve its consumers.
fn record_start(
    disk: &dyn Disk,
    store: &StoreOptions,
    path: &Path,
    incarnation: i64,
    log_end: PhysicalOffset,
) -> History {
    let mut history = History::read(disk, path);
    history.add_start(incarnation);
    // An empty log can continue with any group's messages.
    history.log_origin.take_if(|_| log_end.0 == 0);
    if let Err(error) = replace_using_reserve(disk, store, path, history.to_file_content().as_bytes()) {
        tracing::warn!(%error, "cannot record this start; after the next one, the replica must \
             catch up with a master before it can be elected");
    }
    history
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keeps_the_last_starts_and_ignores_malformed_content() {
        let mut history = History { log_origin: Some(-5), ..History::default() };
        (1..=34).for_each(|incarnation| history.add_start(incarnation));
        let content = history.to_file_content();
        assert!(content.starts_with("starts=3;4;") && content.ends_with(";33;34\nlogOrigin=-5\n"), "{content}");
        assert_eq!(History::from_file_content(&history.to_file_content()), history);
        assert_eq!(History::from_file_content("starts=1;x\nlogOrigin=\n\0"), History::default());
    }

    #[test]
    fn history_keeps_the_admitted_start() {
        let mut history = History { admitted: Some(2), ..History::default() };
        (1..=50).for_each(|incarnation| history.add_start(incarnation));
        let content = history.to_file_content();
        assert!(content.starts_with("starts=2;20;21;") && content.ends_with(";49;50\nadmitted=2\n"), "{content}");
        assert_eq!(History::from_file_content(&history.to_file_content()), history);
    }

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
