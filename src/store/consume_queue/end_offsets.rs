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
use super::table::Queues;
use crate::env::Disk;
use crate::protocol::body::queue_ends::QueueEnds;
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::store::error::Error;
use crate::store::files::layout;
use crate::store::job::Work;
use crate::store::retention::reserve;
use crate::store::store::Store;

/// The first line of a file that may lack queues which this copy has never seen.
const PARTIAL: &str = "partial\n";

/// The file.
pub(crate) struct Told {
    path: PathBuf,
    /// It has something, or is to have.
    is_used: AtomicBool,
    is_dirty: AtomicBool,
    /// It lacks the end of a queue whose messages have expired here. Locked while that is saved.
    lacks_expired: Mutex<bool>,
    /// The log had lost its beginning before there was a file, and nobody has told the ends since.
    is_partial: AtomicBool,
    /// One writer at a time.
    writing: Mutex<()>,
}

impl Told {
    pub(crate) fn new(path: PathBuf) -> Told {
        let (is_used, is_dirty, lacks_expired, is_partial, writing) = Default::default();
        Told { path, is_used, is_dirty, lacks_expired, is_partial, writing }
    }

    /// Queues have gone, with what was told of them.
    pub(super) fn is_out_of_date(&self) {
        if self.is_used.load(Ordering::Acquire) {
            self.is_dirty.store(true, Ordering::Release);
        }
    }

    /// Notes whether one of these queues has lost its last message, and the file does not say so.
    pub(crate) fn look_for_expired(&self, queues: &[Arc<Queue>]) {
        if queues.iter().any(|queue| queue.has_untold_end()) {
            self.is_used.store(true, Ordering::Release);
            *self.lacks_expired.lock().unwrap_or_else(PoisonError::into_inner) = true;
        }
    }

    /// Saves the ends of such queues, on a full disk with the space of `reserve`. A failure stops nothing: their own files say them too, a full disk is
    /// why files go, and every survey tries again.
    pub(crate) fn save_expired(&self, disk: &dyn Disk, queues: &Queues, reserve: Option<&Path>) {
        let mut lacks = self.lacks_expired.lock().unwrap_or_else(PoisonError::into_inner);
        if !*lacks {
            return;
        }
        self.is_out_of_date();
        let save = || self.save(disk, queues);
        match reserve.map_or_else(save, |reserve| reserve::with_room(disk, reserve, save)) {
            Ok(()) => *lacks = false,
            Err(error) => tracing::warn!(%error, "the ends of queues cannot be kept"),
        }
    }

    /// Tells queues what the file says; the log begins at `first`.
    pub(crate) fn load(&self, disk: &dyn Disk, queues: &Queues, first: PhysicalOffset) -> Result<(), Error> {
        if !disk.exists(&self.path) {
            self.is_partial.store(first.0 > 0, Ordering::Release);
            return Ok(());
        }
        let content = disk.read(&self.path).map_err(Error::io("read", &self.path))?;
        self.is_partial.store(content.starts_with(PARTIAL.as_bytes()), Ordering::Release);
        for (end, queue, topic) in String::from_utf8_lossy(&content).lines().filter_map(parse) {
            queues.get_or_create(topic, queue, || topic.into()).tell_end(end);
            self.is_used.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Brings changes to the disk.
    pub(crate) fn save(&self, disk: &dyn Disk, queues: &Queues) -> Result<(), Error> {
        let _one = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_dirty.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let mut text = String::from(if self.is_partial.load(Ordering::Acquire) { PARTIAL } else { "" });
        for queue in queues.all() {
            if let Some(end) = queue.told_end().max(queue.expired_end()) {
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
pub(crate) fn forget(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    if disk.exists(path) { disk.remove(path).map_err(Error::io("delete", path)) } else { Ok(()) }
}

/// A line; none when it is no such line.
fn parse(line: &str) -> Option<(i64, QueueId, &str)> {
    let mut fields = line.splitn(3, ' ');
    let (end, queue) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let topic = fields.next().filter(|topic| layout::check_topic(topic).is_ok())?;
    (end > 0).then_some((end, QueueId(queue), topic))
}

impl Queues {
    /// Whether this store assigns numbers from now on, or a master does.
    pub(crate) fn end_as_told(&self, leads: bool) {
        if self.told.is_used.load(Ordering::Acquire) {
            self.all().iter().for_each(|queue| queue.end_as_told(leads));
        }
    }
}

impl Store {
    /// The broker whose log this one copies says where its queues end. Those of which the copy never gets a message go on from there when this store
    /// leads. That survives any crash once [`Store::ends_known`] says so.
    pub fn learn_ends(&mut self, told: &QueueEnds) {
        if self.is_leading() {
            return;
        }
        let queues = &self.shared.queues;
        let end_of = |topic: &str, queue| told.ends.get(topic).and_then(|ends| ends.get(&queue)).copied();
        // Another broker may have said something else before.
        queues.all().iter().for_each(|queue| queue.tell_end(end_of(&queue.topic, queue.id.0).unwrap_or(0)));
        for (topic, ends) in told.ends.iter().filter(|(topic, _)| layout::check_topic(topic).is_ok()) {
            for (queue, end) in ends.iter().filter(|(queue, end)| **queue >= 0 && **end > 0) {
                queues.get_or_create(topic, QueueId(*queue), || topic.as_str().into()).tell_end(*end);
            }
        }
        queues.told.is_partial.store(false, Ordering::Release);
        queues.told.is_used.store(true, Ordering::Release);
        queues.told.is_out_of_date();
        self.upkeep.ends_to_keep = Some(PhysicalOffset(told.position));
    }

    /// An empty log is to copy another one than before: what it was told of that one's queues holds no more.
    pub fn forget_ends(&mut self) {
        if self.shared.queues.told.is_used.load(Ordering::Acquire) {
            self.ends_known = None;
            self.learn_ends(&QueueEnds::default());
        }
    }

    /// Whether the log does not begin with its first message, and nobody has ever said where queues end that have none in it.
    #[must_use]
    pub fn lacks_ends(&self, disk: &dyn Disk) -> bool {
        let told = &self.shared.queues.told;
        self.shared.log.first() > PhysicalOffset(0)
            && (told.is_partial.load(Ordering::Acquire) || !disk.exists(&told.path))
    }

    /// Up to where the log had gone when the ends were told that are on disk now; none in a life in which nobody was asked.
    #[must_use]
    pub fn ends_known(&self) -> Option<PhysicalOffset> {
        self.ends_known
    }

    /// The job that keeps them.
    pub(in crate::store) fn keep_ends(&mut self) -> Option<Work> {
        self.upkeep.ends_to_keep.take().map(|position| Work::KeepEnds { position })
    }

    /// They are on disk, or not: then they are asked for again.
    pub(crate) fn ends_kept(&mut self, result: Result<PhysicalOffset, Error>) {
        self.upkeep.running = false;
        match result {
            // Others were told meanwhile.
            Ok(_) if self.upkeep.ends_to_keep.is_some() => {}
            Ok(position) => self.ends_known = Some(position),
            Err(error) => tracing::warn!(%error, "the ends of queues cannot be kept"),
        }
    }
}
