//! The new store while it is made. It stands beside its place as `<to>.importing` and gets its name when all of it is durable, so that what
//! has the name is whole.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use super::error::ImportError;
use crate::env::{Disk, File, IoPool, OpenMode};
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset};
use crate::protocol::record;
use crate::store::Error;
use crate::store::Options;
use crate::store::Progress;
use crate::store::layout;
use crate::store::{Event, Store};

/// So many bytes are written at once.
const WRITE_BYTES: usize = 4 << 20;
/// How often the progress of the last step is told.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Where the new store is made, and where it goes.
pub(super) struct Target {
    disk: Arc<dyn Disk>,
    to: PathBuf,
    staging_dir: PathBuf,
}

impl Target {
    /// Looks at the place; writes nothing yet.
    pub(super) fn new(disk: &Arc<dyn Disk>, to: &Path, sources: &[&Path]) -> Result<Target, ImportError> {
        let mut name = to.as_os_str().to_owned();
        name.push(".importing");
        let staging_dir = PathBuf::from(name);
        if let Some(from) = sources.iter().find(|from| to.starts_with(from) || from.starts_with(to)) {
            return Err(ImportError::Nested { to: to.to_owned(), from: from.to_path_buf() });
        }
        if disk.exists(&staging_dir) {
            return Err(ImportError::Unfinished(staging_dir));
        }
        if disk.exists(to) {
            // A file in its place cannot be listed.
            let entries = disk.list(to).map_err(ImportError::io("list", to))?;
            if !entries.is_empty() {
                return Err(ImportError::TargetInUse(to.to_owned()));
            }
            let parent = to.parent().unwrap_or(to);
            let device = |path: &Path| disk.device(path).map_err(ImportError::io("look at", path));
            if device(to)? != device(parent)? {
                return Err(ImportError::MountPoint(to.to_owned()));
            }
        }
        Ok(Target { disk: Arc::clone(disk), to: to.to_owned(), staging_dir })
    }

    /// The folder it is made in.
    pub(super) fn root(&self) -> &Path {
        &self.staging_dir
    }

    /// The folder of its log.
    pub(super) fn commit_log(&self) -> PathBuf {
        self.staging_dir.join("commitlog")
    }

    /// Makes the folders, if there is room for so many bytes.
    pub(super) fn create_dirs(&self, needed: u64) -> Result<(), ImportError> {
        let commit_log = self.commit_log();
        self.disk.create_dir(&commit_log).map_err(ImportError::io("create", &commit_log))?;
        let space = self.disk.space(&self.staging_dir).map_err(ImportError::io("look at", &self.staging_dir))?;
        if space.available < needed {
            let path = self.staging_dir.parent().unwrap_or(&self.staging_dir).to_owned();
            return Err(ImportError::InsufficientSpace { path, needed, available: space.available });
        }
        Ok(())
    }

    /// Takes over a file of the source's `config`.
    pub(super) fn copy(&self, from: &Path, dir: &Path, name: &str) -> Result<(), ImportError> {
        let content = self.disk.read(from).map_err(ImportError::io("read", from))?;
        let path = dir.join(name);
        self.disk.replace(&path, &content, None).map_err(ImportError::io("write", &path))
    }

    /// An import that is given up leaves nothing.
    pub(super) fn abort(&self) {
        if let Err(error) = self.disk.remove_dir(&self.staging_dir) {
            tracing::warn!(path = %self.staging_dir.display(), %error, "cannot delete the unfinished import");
        }
    }

    /// Builds queues and index from the log as a broker does that has lost them, which reads and checks every record once more; then stops
    /// that store in order. Returns messages found and the end of the log.
    pub(super) fn build(
        &self,
        options: Options,
        now: Millis,
        log: &mut dyn FnMut(&str),
    ) -> Result<(u64, PhysicalOffset), ImportError> {
        // Nothing waits for time here.
        let now = Now { wall: now, steady: Moment(0) };
        let progress = Arc::new(Progress::default());
        let mut store = self.open(options, now, &progress, log)?;
        let (found, end) = (progress.records(), store.written());
        shut_down(&mut store, self.disk.as_ref(), now)?;
        Ok((found, end))
    }

    /// On another thread, so that this one can tell how far it is.
    fn open(
        &self,
        options: Options,
        now: Now,
        progress: &Arc<Progress>,
        log: &mut dyn FnMut(&str),
    ) -> Result<Store, ImportError> {
        let (sender, opened) = crossbeam_channel::bounded(1);
        let (disk, job_progress) = (Arc::clone(&self.disk), Arc::clone(progress));
        let job = move || drop(sender.send(Store::open(options, disk, now, &job_progress)));
        let pool = IoPool::start(1, 1).map_err(ImportError::io("start a thread for", &self.staging_dir))?;
        if let Err(refused) = pool.share(1, 1).submit(Box::new(job)) {
            (refused.job)();
        }
        loop {
            match opened.recv_timeout(PROGRESS_INTERVAL) {
                Ok(store) => return Ok(store?),
                Err(crossbeam_channel::RecvTimeoutError::Timeout) => {
                    let (done, total) = progress.bytes();
                    log(&format!("consume queues and index: {done} of {total} bytes, {} messages", progress.records()));
                }
                Err(crossbeam_channel::RecvTimeoutError::Disconnected) => {
                    let lost = std::io::Error::other("its thread ended");
                    return Err(ImportError::io("open", &self.staging_dir)(lost));
                }
            }
        }
    }

    /// Gives the new store its name.
    pub(super) fn finish(&self) -> Result<(), ImportError> {
        self.disk.sync_dir(&self.staging_dir).map_err(ImportError::io("sync", &self.staging_dir))?;
        self.disk.rename(&self.staging_dir, &self.to).map_err(ImportError::io("rename to", &self.to))?;
        let parent = self.to.parent().unwrap_or(&self.to);
        self.disk.sync_dir(parent).map_err(ImportError::io("sync", parent))
    }
}

/// An ordered stop: everything synced, the checkpoint written, `abort` gone.
fn shut_down(store: &mut Store, disk: &dyn Disk, now: Now) -> Result<(), ImportError> {
    let mut events = Vec::new();
    store.drain();
    while !store.is_drained() {
        store.reput(&mut Vec::new());
        for job in store.jobs(now) {
            events.extend(store.complete(job.run(disk), now.wall));
        }
    }
    let last = store.stopping(now).run(disk);
    events.extend(store.complete(last, now.wall));
    match events.into_iter().find_map(|event| if let Event::Failed(error) = event { Some(error) } else { None }) {
        Some(error) => Err(ImportError::Store(error)),
        None => Ok(()),
    }
}

/// Writes the files of a commit log one behind the other.
pub(super) struct CommitLogWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: i64,
    file: Option<Arc<dyn File>>,
    buffer: BytesMut,
    /// Where the buffer goes.
    at: PhysicalOffset,
}

impl CommitLogWriter {
    /// Begins at the start of a file.
    pub(super) fn new(disk: &Arc<dyn Disk>, dir: &Path, start: PhysicalOffset, segment_bytes: i64) -> CommitLogWriter {
        let (disk, dir) = (Arc::clone(disk), dir.to_owned());
        CommitLogWriter { disk, dir, segment_bytes, file: None, buffer: BytesMut::new(), at: start }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(layout::offset_name(self.at.0 - self.file_offset()))
    }

    fn file_offset(&self) -> i64 {
        self.at.0.rem_euclid(self.segment_bytes)
    }

    /// Where records are appended to; they must not go beyond the end of the file.
    pub(super) fn buffer(&mut self) -> Result<&mut BytesMut, Error> {
        if self.buffer.len() >= WRITE_BYTES {
            self.write()?;
        }
        Ok(&mut self.buffer)
    }

    fn write(&mut self) -> Result<(), Error> {
        let path = self.path();
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => {
                let len = self.segment_bytes.unsigned_abs();
                self.disk.open(&path, OpenMode::Create { len }).map_err(Error::io("create", &path))?
            }
        };
        file.write_all_at(self.file_offset().unsigned_abs(), &self.buffer).map_err(Error::io("write", &path))?;
        self.file = Some(file);
        self.at = self.at + i64::try_from(self.buffer.len()).unwrap_or(0);
        self.buffer.clear();
        Ok(())
    }

    /// Closes the file with a blank; what follows goes to the next one.
    pub(super) fn end_file(&mut self) -> Result<(), Error> {
        self.write()?;
        let (path, left) = (self.path(), self.segment_bytes - self.file_offset());
        let end = self.at + left;
        self.buffer.extend_from_slice(&record::blank(i32::try_from(left).unwrap_or(i32::MAX)));
        self.write()?;
        if let Some(file) = self.file.take() {
            file.sync().map_err(Error::io("sync", &path))?;
        }
        self.at = end;
        Ok(())
    }

    /// Everything is written and durable.
    pub(super) fn finish(mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            self.write()?;
        }
        let path = self.path();
        if let Some(file) = self.file.take() {
            file.sync().map_err(Error::io("sync", &path))?;
        }
        self.disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))
    }
}
