//! Ends of queues that the log does not tell (`<storePathRootDir>/queueEnds`), as another broker has told them or as this one has seen them.
//!
//! A copy whose log begins late never sees the messages of a quiet queue that had expired before. Were it to number the next one from 0, groups
//! that stand at 40 would not get it. So it asks where the queues end, and has that on disk before the first byte of its log. When all messages of a
//! queue expire here, only its own files know where it ends, and those people delete to have them made anew: so it is written down here too.
//!
//! One end a line: `end queue topic`. What is here of a queue wins: its first message says its number itself, and once its files are there they say
//! where it ends. So a told end counts from when this store assigns numbers, and only where nothing else is known. Java leaves the file alone.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::queue::Queue;
use super::table::QueueTable;
use crate::env::Disk;
use crate::protocol::body::queue_ends::QueueEnds;
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::store::error::Error;
use crate::store::files::layout;
use crate::store::job::Work;
use crate::store::retention::reserve;
use crate::store::store::Store;

/// The first line of a file that may lack queues which this copy has never seen.
const PARTIAL_HEADER: &str = "partial\n";

/// The file.
pub(crate) struct QueueEndsFile {
    path: PathBuf,
    /// It has something, or is to have.
    is_used: AtomicBool,
    is_dirty: AtomicBool,
    /// It lacks the end of a queue whose messages have expired here. Locked while that is saved.
    has_unsaved_expired: Mutex<bool>,
    /// The log had lost its beginning before there was a file, and nobody has told the ends since.
    is_partial: AtomicBool,
    /// One writer at a time.
    write_lock: Mutex<()>,
}

impl QueueEndsFile {
    pub(crate) fn new(path: PathBuf) -> QueueEndsFile {
        let (is_used, is_dirty, has_unsaved_expired, is_partial, write_lock) = Default::default();
        QueueEndsFile { path, is_used, is_dirty, has_unsaved_expired, is_partial, write_lock }
    }

    /// Queues have gone, with what was told of them.
    pub(super) fn mark_dirty(&self) {
        if self.is_used.load(Ordering::Acquire) {
            self.is_dirty.store(true, Ordering::Release);
        }
    }

    /// Notes whether one of these queues has lost its last message, and the file does not say so.
    pub(crate) fn check_expired(&self, queues: &[Arc<Queue>]) {
        if queues.iter().any(|queue| queue.has_unreported_end()) {
            self.is_used.store(true, Ordering::Release);
            *self.has_unsaved_expired.lock().unwrap_or_else(PoisonError::into_inner) = true;
        }
    }

    /// Saves the ends of such queues, on a full disk with the space of `reserve`. A failure stops nothing: their own files say them too, a full disk is
    /// why files go, and every survey tries again.
    pub(crate) fn save_expired(&self, disk: &dyn Disk, queues: &QueueTable, reserve: Option<&Path>) {
        let mut has_unsaved = self.has_unsaved_expired.lock().unwrap_or_else(PoisonError::into_inner);
        if !*has_unsaved {
            return;
        }
        self.mark_dirty();
        let save = || self.save(disk, queues);
        match reserve.map_or_else(save, |reserve| reserve::retry_with_reserve(disk, reserve, save)) {
            Ok(()) => *has_unsaved = false,
            Err(error) => tracing::warn!(%error, "the ends of queues cannot be kept"),
        }
    }

    /// Tells queues what the file says; the log begins at `first`.
    pub(crate) fn load(&self, disk: &dyn Disk, queues: &QueueTable, log_start: PhysicalOffset) -> Result<(), Error> {
        if !disk.exists(&self.path) {
            self.is_partial.store(log_start.0 > 0, Ordering::Release);
            return Ok(());
        }
        let content = disk.read(&self.path).map_err(Error::io("read", &self.path))?;
        self.is_partial.store(content.starts_with(PARTIAL_HEADER.as_bytes()), Ordering::Release);
        for (end, queue, topic) in String::from_utf8_lossy(&content).lines().filter_map(parse) {
            queues.get_or_create(topic, queue, || topic.into()).set_reported_end(end);
            self.is_used.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Brings changes to the disk.
    pub(crate) fn save(&self, disk: &dyn Disk, queues: &QueueTable) -> Result<(), Error> {
        let _write_guard = self.write_lock.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_dirty.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let mut text = String::from(if self.is_partial.load(Ordering::Acquire) { PARTIAL_HEADER } else { "" });
        for queue in queues.all() {
            if let Some(end) = queue.reported_end().max(queue.expired_end()) {
                // Writing to a string does not fail.
                let _infallible = writeln!(text, "{end} {} {}", queue.id, queue.topic);
            }
        }
        disk.replace(&self.path, text.as_bytes(), None).map_err(|error| {
            self.is_dirty.store(true, Ordering::Release);
            Error::io("write", &self.path)(error)
        })
    }
}

/// The log begins anew, perhaps as a copy of another one.
pub(crate) fn remove_file(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    if disk.exists(path) { disk.remove(path).map_err(Error::io("delete", path)) } else { Ok(()) }
}

/// A line; none when it is no such line.
fn parse(line: &str) -> Option<(i64, QueueId, &str)> {
    let mut fields = line.splitn(3, ' ');
    let (end, queue) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let topic = fields.next().filter(|topic| layout::check_topic(topic).is_ok())?;
    (end > 0).then_some((end, QueueId(queue), topic))
}

impl QueueTable {
    /// Whether this store assigns numbers from now on, or a master does.
    pub(crate) fn adopt_reported_ends(&self, is_leader: bool) {
        if self.ends_file.is_used.load(Ordering::Acquire) {
            self.all().iter().for_each(|queue| queue.adopt_reported_end(is_leader));
        }
    }
}

impl Store {
    /// The broker whose log this one copies says where its queues end. Those of which the copy never gets a message go on from there when this store
    /// leads. That survives any crash once [`Store::reported_ends_position`] says so.
    pub fn set_reported_ends(&mut self, reported: &QueueEnds) {
        if self.is_leading() {
            return;
        }
        let queues = &self.shared.queues;
        let end_of = |topic: &str, queue| reported.ends.get(topic).and_then(|ends| ends.get(&queue)).copied();
        // Another broker may have said something else before.
        queues.all().iter().for_each(|queue| queue.set_reported_end(end_of(&queue.topic, queue.id.0).unwrap_or(0)));
        for (topic, ends) in reported.ends.iter().filter(|(topic, _)| layout::check_topic(topic).is_ok()) {
            for (queue, end) in ends.iter().filter(|(queue, end)| **queue >= 0 && **end > 0) {
                queues.get_or_create(topic, QueueId(*queue), || topic.as_str().into()).set_reported_end(*end);
            }
        }
        queues.ends_file.is_partial.store(false, Ordering::Release);
        queues.ends_file.is_used.store(true, Ordering::Release);
        queues.ends_file.mark_dirty();
        self.maintenance.ends_to_save = Some(PhysicalOffset(reported.position));
    }

    /// An empty log is to copy another one than before: what it was told of that one's queues holds no more.
    pub fn clear_reported_ends(&mut self) {
        if self.shared.queues.ends_file.is_used.load(Ordering::Acquire) {
            self.reported_ends_position = None;
            self.set_reported_ends(&QueueEnds::default());
        }
    }

    /// Whether the log does not begin with its first message, and nobody has ever said where queues end that have none in it.
    #[must_use]
    pub fn needs_queue_ends(&self, disk: &dyn Disk) -> bool {
        let ends_file = &self.shared.queues.ends_file;
        self.shared.log.start() > PhysicalOffset(0)
            && (ends_file.is_partial.load(Ordering::Acquire) || !disk.exists(&ends_file.path))
    }

    /// Up to where the log had gone when the ends were told that are on disk now; none in a life in which nobody was asked.
    #[must_use]
    pub fn reported_ends_position(&self) -> Option<PhysicalOffset> {
        self.reported_ends_position
    }

    /// The job that keeps them.
    pub(in crate::store) fn save_ends_work(&mut self) -> Option<Work> {
        self.maintenance.ends_to_save.take().map(|position| Work::SaveQueueEnds { position })
    }

    /// They are on disk, or not: then they are asked for again.
    pub(crate) fn on_ends_saved(&mut self, result: Result<PhysicalOffset, Error>) {
        self.maintenance.running = false;
        match result {
            // Others were told meanwhile.
            Ok(_) if self.maintenance.ends_to_save.is_some() => {}
            Ok(position) => self.reported_ends_position = Some(position),
            Err(error) => tracing::warn!(%error, "the ends of queues cannot be kept"),
        }
    }
}
