//! What a member finds when it starts: `raftState`, or a directory that was a master's or a slave's until now.

use std::path::{Path, PathBuf};

use crate::broker::ha::state_error::StateError;
use crate::config::{Broker, Dledger, FlushDiskType};
use crate::env::Disk;
use crate::protocol::raft::{MemberId, Membership, Term};
use crate::raft::{Doubt, HardState};
use crate::replication::epochs::Epochs;

/// How far behind the newest epoch of a master the terms of its new group begin. A master begins an epoch with each start; those of the last
/// starts may be unknown to its slaves, and a term with the number of one of them would be taken for it.
const TERMS_BEHIND_EPOCHS: i32 = 1_000;

/// The kernel's name for the time since it was started: page caches do not outlive it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// What the mark of a life says that acknowledged nothing before it was synced.
const SYNCED: &[u8] = b"synced";

/// Whether a member lost what it had not synced: the file `raftLife` names the boot during which its last life began.
#[derive(Debug)]
pub struct Life {
    path: PathBuf,
    mark: Vec<u8>,
    /// The last life ended without a stop, and the machine has been started since.
    pub lost_power: bool,
}

impl Life {
    /// Looks at the last life; must come before the store is opened, which marks it as running.
    #[must_use]
    pub fn look(disk: &dyn Disk, config: &Broker) -> Life {
        let path = config.store.root.join("raftLife");
        let boot = disk.read(Path::new(BOOT_ID)).unwrap_or_default();
        let is_async = config.store.flush.disk == FlushDiskType::Async;
        let has_stopped = !disk.exists(&config.store.abort());
        // A mark that cannot be read, or none, may hide anything.
        let before = disk.read(&path).ok();
        let is_safe = match &before {
            Some(mark) => mark == SYNCED || !boot.is_empty() && *mark == boot,
            None => !is_async,
        };
        let mark = if is_async { boot } else { SYNCED.to_vec() };
        Life { path, mark, lost_power: !has_stopped && !is_safe }
    }

    /// The next life begins; what was found out is on disk by now.
    ///
    /// # Errors
    /// [`StateError::Io`].
    pub fn begin(self, disk: &dyn Disk) -> Result<(), StateError> {
        let is_same = disk.read(&self.path).is_ok_and(|mark| mark == self.mark);
        let written = if is_same { Ok(()) } else { disk.replace(&self.path, &self.mark, None) };
        written.map_err(|error| StateError::Io { path: self.path, reason: error.to_string() })
    }
}

/// Whether the promises in `path` say that the log is to be given up.
#[must_use]
pub fn gives_log_up(disk: &dyn Disk, path: &Path) -> bool {
    let hard = disk.read(path).ok().and_then(|content| HardState::from_file(&String::from_utf8_lossy(&content)).ok());
    hard.is_some_and(|hard| hard.doubt == Some(Doubt::Log))
}

/// A member whose group has deleted what its log needs next gives its log up; queues and index go with it when the store is opened. Its promises stay, and
/// say until then that this is to be done: a crash on the way is gone on from.
///
/// # Errors
/// [`StateError::Io`].
pub fn begin_anew(disk: &dyn Disk, path: &Path, config: &Broker) -> Result<(), StateError> {
    if !gives_log_up(disk, path) {
        return Ok(());
    }
    let (log, epochs) = (&config.store.commit_log, config.store.epoch_file());
    let io = |error: std::io::Error| StateError::Io { path: log.clone(), reason: error.to_string() };
    // Whoever has it locked is named when the store is opened.
    let Ok(_alone) = disk.lock(&config.store.lock()) else { return Ok(()) };
    tracing::warn!(path = %log.display(), "the log is given up and begins anew where that of the group begins");
    let is_file_of_log = |name: &str| name.len() == 20 && name.bytes().all(|digit| digit.is_ascii_digit());
    for entry in disk.list(log).map_err(io)?.into_iter().filter(|entry| is_file_of_log(&entry.name)) {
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
/// [`StateError`].
pub fn open_state(
    disk: &dyn Disk,
    path: &Path,
    config: &Dledger,
    epochs: &Epochs,
    lacks: Option<Doubt>,
) -> Result<HardState, StateError> {
    let io = |error: std::io::Error| StateError::Io { path: path.to_owned(), reason: error.to_string() };
    let saved = match disk.exists(path) {
        false => None,
        true => {
            let content = disk.read(path).map_err(io)?;
            let hard = HardState::from_file(&String::from_utf8_lossy(&content));
            Some(hard.map_err(|reason| StateError::Damaged { path: path.to_owned(), reason })?)
        }
    };
    let newest = epochs.newest().map(|epoch| Term(epoch.number));
    let mut hard = begin(saved.clone(), newest, config);
    // Whoever had a leader has a byte of its term at least.
    let is_emptied = newest.is_none() && hard.membership.id.term > Term(0);
    let lacks = if is_emptied || hard.doubt == Some(Doubt::Log) { Some(Doubt::Anything) } else { lacks };
    if hard.doubt != Some(Doubt::Anything) && lacks.is_some() {
        tracing::warn!(path = %path.display(), ?lacks, "this member may lack what it has acknowledged: its vote counts only with everybody's until it has caught up");
        hard.doubt = lacks;
    }
    if saved.as_ref() != Some(&hard) {
        disk.replace(path, hard.to_file().as_bytes(), None).map_err(io)?;
    }
    Ok(hard)
}

fn begin(saved: Option<HardState>, newest: Option<Term>, config: &Dledger) -> HardState {
    let is_used = |newest: &Term| saved.as_ref().is_none_or(|saved| saved.term < *newest);
    let behind = newest.filter(is_used).map(|newest| Term(newest.0.saturating_add(TERMS_BEHIND_EPOCHS)));
    // It may have been a member of this group before, with another disk.
    let new =
        || HardState { membership: first_membership(config), doubt: Some(Doubt::Anything), ..HardState::default() };
    let mut hard = saved.unwrap_or_else(new);
    if let Some(term) = behind {
        (hard.term, hard.voted_for) = (term, None);
    }
    hard
}

/// A member that only learns is told by the leader who belongs to the group.
fn first_membership(config: &Dledger) -> Membership {
    match config.learners.contains(&config.me) {
        true => Membership::default(),
        false => Membership::first(config.voters().map(MemberId)),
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
        let membership = Membership::first([MemberId(7)]);
        HardState { term: Term(term), voted_for: voted_for.map(MemberId), membership, doubt: None }
    }

    fn check(found: Option<HardState>, newest: Option<i32>, expected: HardState) {
        assert_eq!(begin(found, newest.map(Term), &config(&[])), expected);
    }

    #[test]
    fn terms_begin_behind_the_epochs_of_a_master_and_go_on_otherwise() {
        let membership = Membership::first([0, 1, 2].map(MemberId));
        let doubt = Some(Doubt::Anything);
        let new = |term: i32| HardState { term: Term(term), voted_for: None, membership: membership.clone(), doubt };
        check(None, None, new(0));
        check(None, Some(7), new(1_007));
        check(Some(saved(7, Some(1))), Some(7), saved(7, Some(1)));
        check(Some(saved(7, Some(1))), None, saved(7, Some(1)));
        // A master has written to it since.
        check(Some(saved(7, Some(1))), Some(9), saved(1_009, None));
    }

    #[test]
    fn a_learner_knows_nobody_at_first() {
        assert_eq!(first_membership(&config(&[2])), Membership::default());
        assert_eq!(first_membership(&config(&[1])), Membership::first([0, 2].map(MemberId)));
    }
}
