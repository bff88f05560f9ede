//! What a member finds when it starts: `raftState`, or a directory that was a master's or a slave's until now.

use std::path::{Path, PathBuf};

use crate::broker::ha::state_error::StateFileError;
use crate::config::{Broker, Dledger, FlushDiskType};
use crate::env::Disk;
use crate::protocol::raft::{MemberId, Membership, Term};
use crate::raft::{HardState, SuspectedLogLoss};
use crate::replication::epochs::Epochs;

/// How far behind the newest epoch of a master the terms of its new group begin. A master begins an epoch with each start; those of the last
/// starts may be unknown to its slaves, and a term with the number of one of them would be taken for it.
const TERM_GAP_AFTER_EPOCHS: i32 = 1_000;

/// The kernel's name for the time since it was started: page caches do not outlive it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// What the mark of a life says that acknowledged nothing before it was synced.
const SYNC_FLUSH_MARKER: &[u8] = b"synced";

/// Whether a member lost what it had not synced: the file `raftLife` names the boot during which its last life began.
#[derive(Debug)]
pub struct BootMarker {
    path: PathBuf,
    content: Vec<u8>,
    /// The last life ended without a stop, and the machine has been started since.
    pub lost_power: bool,
}

impl BootMarker {
    /// Looks at the last life; must come before the store is opened, which marks it as running.
    #[must_use]
    pub fn inspect(disk: &dyn Disk, config: &Broker) -> BootMarker {
        let path = config.store.root.join("raftLife");
        let boot_id = disk.read(Path::new(BOOT_ID)).unwrap_or_default();
        let is_async = config.store.flush.disk == FlushDiskType::Async;
        let stopped_cleanly = !disk.exists(&config.store.abort());
        // A mark that cannot be read, or none, may hide anything.
        let previous = disk.read(&path).ok();
        let is_safe = match &previous {
            Some(content) => content == SYNC_FLUSH_MARKER || !boot_id.is_empty() && *content == boot_id,
            None => !is_async,
        };
        let content = if is_async { boot_id } else { SYNC_FLUSH_MARKER.to_vec() };
        BootMarker { path, content, lost_power: !stopped_cleanly && !is_safe }
    }

    /// The next life begins; what was found out is on disk by now.
    ///
    /// # Errors
    /// [`StateFileError::Io`].
    pub fn save(self, disk: &dyn Disk) -> Result<(), StateFileError> {
        let is_same = disk.read(&self.path).is_ok_and(|content| content == self.content);
        let written = if is_same { Ok(()) } else { disk.replace(&self.path, &self.content, None) };
        written.map_err(|error| StateFileError::Io { path: self.path, reason: error.to_string() })
    }
}

/// Whether the promises in `path` say that the log is to be given up.
#[must_use]
pub fn is_log_discard_pending(disk: &dyn Disk, path: &Path) -> bool {
    let hard_state =
        disk.read(path).ok().and_then(|content| HardState::from_file(&String::from_utf8_lossy(&content)).ok());
    hard_state.is_some_and(|hard_state| hard_state.suspected_log_loss == Some(SuspectedLogLoss::WholeLog))
}

/// A member whose group has deleted what its log needs next gives its log up; queues and index go with it when the store is opened. Its promises stay, and
/// say until then that this is to be done: a crash on the way is gone on from.
///
/// # Errors
/// [`StateFileError::Io`].
pub fn discard_log_if_pending(disk: &dyn Disk, path: &Path, config: &Broker) -> Result<(), StateFileError> {
    if !is_log_discard_pending(disk, path) {
        return Ok(());
    }
    let (log, epochs) = (&config.store.commit_log, config.store.epoch_file());
    let io = |error: std::io::Error| StateFileError::Io { path: log.clone(), reason: error.to_string() };
    // Whoever has it locked is named when the store is opened.
    let Ok(_lock) = disk.lock(&config.store.lock()) else { return Ok(()) };
    tracing::warn!(path = %log.display(), "the log is given up and begins anew where that of the group begins");
    let is_commit_log_file = |name: &str| name.len() == 20 && name.bytes().all(|digit| digit.is_ascii_digit());
    for entry in disk.list(log).map_err(io)?.into_iter().filter(|entry| is_commit_log_file(&entry.name)) {
        disk.remove(&log.join(entry.name)).map_err(io)?;
    }
    disk.sync_dir(log).map_err(io)?;
    disk.remove(&epochs.with_extension("bak")).and_then(|()| disk.remove(&epochs)).map_err(io)
}

/// What this member has promised, from `path`, and with `epochs` the newest in its log. `lacks` is what it may have lost of what it has acknowledged.
///
/// A directory without the file was no member's before: its terms begin behind its epochs. So do those of one that a master has written to since.
/// Whatever is new is on disk when this returns.
///
/// # Errors
/// [`StateFileError`].
pub fn open_state(
    disk: &dyn Disk,
    path: &Path,
    config: &Dledger,
    epochs: &Epochs,
    suspected_loss: Option<SuspectedLogLoss>,
) -> Result<HardState, StateFileError> {
    let io = |error: std::io::Error| StateFileError::Io { path: path.to_owned(), reason: error.to_string() };
    let saved = match disk.exists(path) {
        false => None,
        true => {
            let content = disk.read(path).map_err(io)?;
            let hard_state = HardState::from_file(&String::from_utf8_lossy(&content));
            Some(hard_state.map_err(|reason| StateFileError::Corrupt { path: path.to_owned(), reason })?)
        }
    };
    let newest = epochs.newest().map(|epoch| Term(epoch.number));
    let mut hard_state = initial_hard_state(saved.clone(), newest, config);
    // Whoever had a leader has a byte of its term at least.
    let is_emptied = newest.is_none() && hard_state.membership.id.term > Term(0);
    let suspected_loss = if is_emptied || hard_state.suspected_log_loss == Some(SuspectedLogLoss::WholeLog) {
        Some(SuspectedLogLoss::Unknown)
    } else {
        suspected_loss
    };
    if hard_state.suspected_log_loss != Some(SuspectedLogLoss::Unknown) && suspected_loss.is_some() {
        tracing::warn!(path = %path.display(), ?suspected_loss, "this member may lack what it has acknowledged: its vote counts only with everybody's until it has caught up");
        hard_state.suspected_log_loss = suspected_loss;
    }
    if saved.as_ref() != Some(&hard_state) {
        disk.replace(path, hard_state.to_file().as_bytes(), None).map_err(io)?;
    }
    Ok(hard_state)
}

fn initial_hard_state(saved: Option<HardState>, newest: Option<Term>, config: &Dledger) -> HardState {
    let is_used = |newest: &Term| saved.as_ref().is_none_or(|saved| saved.term < *newest);
    let first_term = newest.filter(is_used).map(|newest| Term(newest.0.saturating_add(TERM_GAP_AFTER_EPOCHS)));
    // It may have been a member of this group before, with another disk.
    let new = || HardState {
        membership: first_membership(config),
        suspected_log_loss: Some(SuspectedLogLoss::Unknown),
        ..HardState::default()
    };
    let mut hard_state = saved.unwrap_or_else(new);
    if let Some(term) = first_term {
        (hard_state.term, hard_state.voted_for) = (term, None);
    }
    hard_state
}

/// A member that only learns is told by the leader who belongs to the group.
fn first_membership(config: &Dledger) -> Membership {
    match config.learners.contains(&config.me) {
        true => Membership::default(),
        false => Membership::initial(config.voters().map(MemberId)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::Peer;

    fn config(learners: &[u32]) -> Dledger {
        let peer = |member| Peer { member, address: format!("127.0.0.1:{}", 10_000 + member) };
        Dledger {
            group: "g".to_owned(),
            me: 2,
            peers: (0..3).map(peer).collect(),
            preferred: Vec::new(),
            learners: learners.to_vec(),
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        }
    }

    fn saved(term: i32, voted_for: Option<u32>) -> HardState {
        let membership = Membership::initial([MemberId(7)]);
        HardState { term: Term(term), voted_for: voted_for.map(MemberId), membership, suspected_log_loss: None }
    }

    fn check(found: Option<HardState>, newest: Option<i32>, expected: HardState) {
        assert_eq!(initial_hard_state(found, newest.map(Term), &config(&[])), expected);
    }

    #[test]
    fn term_starts_above_master_epochs_and_is_otherwise_kept() {
        let membership = Membership::initial([0, 1, 2].map(MemberId));
        let log_loss = Some(SuspectedLogLoss::Unknown);
        let new = |term: i32| HardState {
            term: Term(term),
            voted_for: None,
            membership: membership.clone(),
            suspected_log_loss: log_loss,
        };
        check(None, None, new(0));
        check(None, Some(7), new(1_007));
        check(Some(saved(7, Some(1))), Some(7), saved(7, Some(1)));
        check(Some(saved(7, Some(1))), None, saved(7, Some(1)));
        // A master has written to it since.
        check(Some(saved(7, Some(1))), Some(9), saved(1_009, None));
    }

    #[test]
    fn learner_starts_with_empty_membership() {
        assert_eq!(first_membership(&config(&[2])), Membership::default());
        assert_eq!(first_membership(&config(&[1])), Membership::initial([0, 2].map(MemberId)));
    }
}
