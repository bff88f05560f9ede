//! Cutting the end of the log back: a follower has records that its new master has not (Java:
//! `DefaultMessageStore.truncateFiles`, which only moves positions in memory, so that a crash brings the records back).
//!
//! ```text
//! (what a master has not is copied to a folder of its own: quarantine.rs)
//! readers stop at the cut -> checkpoint lowered -> zeros from the cut on, synced -> later files deleted, newest first
//!                         -> queue files erased, synced -> index cut
//! ```
//!
//! The checkpoint goes first: were the zeros there and the checkpoint still behind them, recovery would begin behind the hole.
//! A crash before the zeros leaves the log as it was; one after them leaves it cut, and recovery does the rest.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use super::quarantine;
use crate::env::Disk;
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::protocol::record::BodyCrc;
use crate::store::commit_log::durable_offset;
use crate::store::commit_log::iter::walk;
use crate::store::commit_log::record::{self, Found};
use crate::store::commit_log::segments::Patience;
use crate::store::consume_queue::queue::Queue;
use crate::store::error::{AppendError, Error, ReadError};
use crate::store::files::layout;
use crate::store::job::Work;
use crate::store::read::view::store_time_of;
use crate::store::recovery::checkpoint::{Checkpoint, Ours};
use crate::store::recovery::cut_index;
use crate::store::shared::Shared;
use crate::store::store::{Event, Store};
use crate::store::timers;

/// Store time and whatever comes before it: both hosts may be IPv6.
const RECORD_HEAD_BYTES: usize = 76;

/// A cut that is not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// It waits for the jobs that run; what goes is kept in the folder first, if there is one.
    Wanted {
        to: PhysicalOffset,
        aside: Option<PathBuf>,
    },
    /// What goes is being copied.
    Keeping {
        to: PhysicalOffset,
    },
    Running,
}

/// What a cut did.
pub(crate) struct CutDone {
    /// The log ends here.
    pub(crate) end: PhysicalOffset,
    /// The checkpoint that is on disk.
    pub(crate) checkpoint: Checkpoint,
    /// Units that have left memory.
    pub(crate) units: usize,
    /// Index files that were shortened and are not synced.
    pub(crate) index_changed: Vec<u64>,
    pub(crate) index_deleted: Vec<u64>,
}

impl Store {
    /// Cuts the end of a copy back to `to`, or to the start of the record that holds `to`: records, their places in queues
    /// and their keys are gone, durably. A job does it, after those that run; [`Event::CutBack`] says where the log ends.
    /// Until then no bytes are taken and nothing is dispatched.
    ///
    /// # Errors
    /// The store does not follow a master, has failed or is stopping, another cut is not done, `to` is not in the log, or a group has
    /// committed what would go.
    pub fn cut_back(&mut self, to: PhysicalOffset) -> Result<(), AppendError> {
        self.cut(to, None)
    }

    /// As [`Store::cut_back`], after what goes was copied to a folder of its own, which is returned. [`Event::NotSetAside`] when that did
    /// not work: the log is as it was then.
    ///
    /// # Errors
    /// As [`Store::cut_back`].
    pub fn set_aside(&mut self, to: PhysicalOffset, now: Millis) -> Result<PathBuf, AppendError> {
        let folder = quarantine::folder(&self.shared.options.store.root, to, now);
        self.cut(to, Some(folder.clone()))?;
        Ok(folder)
    }

    fn cut(&mut self, to: PhysicalOffset, aside: Option<PathBuf>) -> Result<(), AppendError> {
        if let Some(reason) = self.poisoned() {
            return Err(AppendError::Poisoned(reason.to_owned()));
        }
        if self.is_leading() {
            return Err(AppendError::NotFollowing);
        }
        if self.is_cutting() {
            return Err(AppendError::Changing);
        }
        let (first, end) = (self.shared.log.first(), self.written());
        if to < first || to > end {
            return Err(AppendError::CutOutside { to, first, end });
        }
        let committed = self.committed();
        if to < committed && !self.shared.options.revocable_commits {
            return Err(AppendError::CutCommitted { to, committed });
        }
        self.restart_stream();
        self.cut = Some(Cut::Wanted { to, aside });
        Ok(())
    }

    pub(crate) fn is_cutting(&self) -> bool {
        self.cut.is_some()
    }

    /// The cut, once it is alone; no other job starts before it is done.
    pub(in crate::store) fn cut_work(&mut self) -> Option<Work> {
        if !self.is_quiet() {
            return None;
        }
        let Some(Cut::Wanted { to, aside }) = &mut self.cut else { return None };
        let to = *to;
        if let Some(folder) = aside.take() {
            self.cut = Some(Cut::Keeping { to });
            return Some(Work::SetAside { from: to, folder });
        }
        self.cut = Some(Cut::Running);
        Some(Work::CutBack { to, checkpoint: self.upkeep.checkpoint() })
    }

    /// What goes was copied, or could not be: then it stays.
    pub(crate) fn kept_aside(&mut self, result: Result<(), Error>, events: &mut Vec<Event>) {
        let Some(Cut::Keeping { to }) = self.cut else { return };
        self.cut = result.is_ok().then_some(Cut::Wanted { to, aside: None });
        events.extend(result.err().map(Event::NotSetAside));
    }

    /// The store times of the first record at `from` or behind it, and of the newest one; none when there is no such record. One that cannot be
    /// read counts as old, since nobody knows what would go. Blocks.
    #[must_use]
    pub fn times_from(&self, from: PhysicalOffset) -> Option<(Millis, Millis)> {
        let (log, end) = (&self.shared.log, self.written());
        // Retention may have deleted what stood there.
        let mut position = from.max(log.first());
        while position < end {
            let head = log.read_up_to(position, end, RECORD_HEAD_BYTES, Patience::MayBlock).ok().flatten();
            let head = head.unwrap_or_default();
            if !matches!(record::find(&head, position, BodyCrc::Trust), Found::Blank) {
                let first = store_time_of(&head).unwrap_or(Millis(0));
                return Some((first, self.follow.newest_time().max(first)));
            }
            position = log.file_end(position);
        }
        None
    }

    /// The cut is done: the owner's positions follow.
    pub(crate) fn cut_done(&mut self, done: &CutDone, events: &mut Vec<Event>) {
        (self.cut, self.ends_known) = (None, None);
        if done.end < self.follow.dispatched() {
            self.timers = timers::Owner::new(&self.shared);
        }
        self.writer.cut_back(done.end);
        if self.shared.options.revocable_commits {
            self.flush.revoke(done.end);
        }
        self.flush.cut_back(done.end);
        self.follow.cut_back(done.end);
        self.upkeep.cut_back(done);
        self.restart_stream();
        events.push(Event::CutBack(done.end));
    }
}

/// Does the cut; nobody else writes to the store meanwhile.
pub(crate) fn cut_back(
    shared: &Shared,
    disk: &dyn Disk,
    to: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<CutDone, Error> {
    let end = boundary(shared, to)?;
    shared.cut_back(end);
    let (units, shortened) = cut_queues(shared, end)?;
    let checkpoint = lower(shared, disk, end, checkpoint)?;
    durable_offset::lower(disk, &durable_offset::path(&shared.options.store), end)?;
    timers::cut_back(shared, disk, end)?;
    erase_behind(shared, disk, end)?;
    for queue in &shortened {
        shared.queues.trim(disk, queue)?;
    }
    let (index_changed, index_deleted) = cut_index(&shared.index, disk, end)?;
    Ok(CutDone { end, checkpoint, units, index_changed, index_deleted })
}

/// The newest start of a record at or before `to`.
fn boundary(shared: &Shared, to: PhysicalOffset) -> Result<PhysicalOffset, Error> {
    let written = shared.log.written();
    // A record that knows its place saves reading its file.
    let head = match shared.log.read_up_to(to, written, 1 << 20, Patience::MayBlock) {
        Ok(head) => head.unwrap_or_default(),
        Err(ReadError::Failed(error)) => return Err(error),
        Err(ReadError::WouldBlock) => bytes::Bytes::new(),
    };
    if to == written || matches!(record::find(&head, to, BodyCrc::Check), Found::Record(_)) {
        return Ok(to);
    }
    walk(shared, PhysicalOffset(shared.log.base_of(to)), to, |_| ControlFlow::Continue(()))
}

/// Cuts the queues in memory. Returns how many units that had, and the queues that are shorter now.
fn cut_queues(shared: &Shared, end: PhysicalOffset) -> Result<(usize, Vec<Arc<Queue>>), Error> {
    let (mut units, mut shortened) = (0, Vec::new());
    for queue in shared.queues.all() {
        if let Some(offset) = shared.queues.first_behind(&queue, end)? {
            units += queue.cut_back(offset);
            shortened.push(queue);
        }
    }
    Ok((units, shortened))
}

/// All records before the end that the checkpoint vouched for are in the queues still.
fn lower(shared: &Shared, disk: &dyn Disk, end: PhysicalOffset, checkpoint: Checkpoint) -> Result<Checkpoint, Error> {
    if checkpoint.queues_position <= end {
        return Ok(checkpoint);
    }
    let lowered = Checkpoint { ours: Some(Ours { messages: None }), ..checkpoint.lowered(end) };
    lowered.store(disk, &shared.options.store.checkpoint())?;
    Ok(lowered)
}

/// Erases the log behind its end.
fn erase_behind(shared: &Shared, disk: &dyn Disk, end: PhysicalOffset) -> Result<(), Error> {
    let (log, dir) = (&shared.log, &shared.options.store.commit_log);
    let base = log.base_of(end);
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    let mut later: Vec<i64> = entries.iter().filter_map(|entry| layout::parse_offset_name(&entry.name)).collect();
    later.retain(|file| *file >= base);
    later.sort();
    if later.first() == Some(&base) {
        let path = log.path_of(base);
        let file = log.open(base)?;
        let within = (end.0 - base).unsigned_abs();
        let rest = log.segment_bytes().unsigned_abs() - within;
        file.zero(within, rest).map_err(Error::io("erase the end of", &path))?;
        file.sync().map_err(Error::io("sync", &path))?;
        later.remove(0);
    }
    later.iter().rev().try_for_each(|file| log.remove(*file))
}
