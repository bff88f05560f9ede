//! Creation of the new store. It is built in the staging directory `<to>.importing`, where `<to>` is the value of
//! `--to`. The directory is renamed once it is durable, so a store with the final name is always complete.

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
use crate::store::Progress as RecoveryProgress;
use crate::store::layout;
use crate::store::{Event, Store};
use crate::tools::progress::Progress as ProgressBar;

/// Size at which the write buffer is written to the file.
const WRITE_BUFFER_BYTES: usize = 4 << 20;
/// Interval between progress reports while the consume queues and the index are built.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between updates of the progress bar, which replaces the progress lines on a terminal.
const PROGRESS_BAR_INTERVAL: Duration = Duration::from_millis(100);

/// The staging directory and the final path of the new store.
pub(super) struct Target {
    disk: Arc<dyn Disk>,
    final_dir: PathBuf,
    staging_dir: PathBuf,
}

impl Target {
    /// Validates the target path `to` without writing anything. `sources` are the directories that are imported.
    pub(super) fn new(disk: &Arc<dyn Disk>, to: &Path, sources: &[&Path]) -> Result<Target, ImportError> {
        let mut name = to.as_os_str().to_owned();
        name.push(".importing");
        let staging_dir = PathBuf::from(name);
        if let Some(from) = sources.iter().find(|from| to.starts_with(from) || from.starts_with(to)) {
            return Err(ImportError::Nested { to: to.to_owned(), from: from.to_path_buf() });
        }
        if disk.exists(&staging_dir) {
            return Err(ImportError::StagingDirExists(staging_dir));
        }
        if disk.exists(to) {
            // This also rejects a regular file at `to`, because listing it fails.
            let entries = disk.list(to).map_err(ImportError::io("list", to))?;
            if !entries.is_empty() {
                return Err(ImportError::TargetNotEmpty(to.to_owned()));
            }
            let parent = to.parent().unwrap_or(to);
            let device = |path: &Path| disk.device(path).map_err(ImportError::io("inspect", path));
            if device(to)? != device(parent)? {
                return Err(ImportError::MountPoint(to.to_owned()));
            }
        }
        Ok(Target { disk: Arc::clone(disk), final_dir: to.to_owned(), staging_dir })
    }

    /// Returns the staging directory.
    pub(super) fn staging_dir(&self) -> &Path {
        &self.staging_dir
    }

    /// Returns the commit log directory within the staging directory.
    pub(super) fn commit_log_dir(&self) -> PathBuf {
        self.staging_dir.join("commitlog")
    }

    /// Creates the directories and checks that `needed_bytes` are free.
    pub(super) fn create_dirs(&self, needed_bytes: u64) -> Result<(), ImportError> {
        let commit_log = self.commit_log_dir();
        self.disk.create_dir(&commit_log).map_err(ImportError::io("create", &commit_log))?;
        let space = self.disk.space(&self.staging_dir).map_err(ImportError::io("inspect", &self.staging_dir))?;
        if space.available < needed_bytes {
            let path = self.staging_dir.parent().unwrap_or(&self.staging_dir).to_owned();
            return Err(ImportError::InsufficientSpace { path, needed: needed_bytes, available: space.available });
        }
        Ok(())
    }

    /// Copies a file of the source's `config` directory to `dir`.
    pub(super) fn copy_config_file(&self, from: &Path, dir: &Path, name: &str) -> Result<(), ImportError> {
        let content = self.disk.read(from).map_err(ImportError::io("read", from))?;
        let path = dir.join(name);
        self.disk.replace(&path, &content, None).map_err(ImportError::io("write", &path))
    }

    /// Removes the staging directory of a failed import.
    pub(super) fn abort(&self) {
        if let Err(error) = self.disk.remove_dir(&self.staging_dir) {
            tracing::warn!(path = %self.staging_dir.display(), %error, "cannot delete the unfinished import");
        }
    }

    /// Rebuilds the consume queues and the index from the commit log, as broker recovery does, which validates every
    /// record again. Then shuts the store down gracefully. Returns the number of messages found and the end of the log.
    pub(super) fn build_queues_and_index(
        &self,
        options: Options,
        now: Millis,
        log: &mut dyn FnMut(&str),
    ) -> Result<(u64, PhysicalOffset), ImportError> {
        // No step here depends on elapsed time, so a constant monotonic time is enough.
        let now = Now { wall: now, steady: Moment(0) };
        let progress = Arc::new(RecoveryProgress::default());
        let mut store = self.open_store(options, now, &progress, log)?;
        let (message_count, end) = (progress.records(), store.written());
        shut_down(&mut store, self.disk.as_ref(), now)?;
        Ok((message_count, end))
    }

    /// Opens the store on another thread, so that this thread can report progress.
    fn open_store(
        &self,
        options: Options,
        now: Now,
        progress: &Arc<RecoveryProgress>,
        log: &mut dyn FnMut(&str),
    ) -> Result<Store, ImportError> {
        let (sender, receiver) = crossbeam_channel::bounded(1);
        let (disk, job_progress) = (Arc::clone(&self.disk), Arc::clone(progress));
        let job = move || drop(sender.send(Store::open(options, disk, now, &job_progress)));
        // One thread runs this single job. If the pool rejects the job, it runs on the calling thread instead.
        let (threads, jobs_max, weight) = (1, 1, 1);
        let pool =
            IoPool::start(threads, jobs_max).map_err(ImportError::io("start a thread for", &self.staging_dir))?;
        if let Err(refused) = pool.create_share(weight, jobs_max).submit(Box::new(job)) {
            (refused.job)();
        }
        let bar = ProgressBar::bytes("consume queues and index", 0);
        loop {
            match receiver.recv_timeout(if bar.is_enabled() { PROGRESS_BAR_INTERVAL } else { PROGRESS_LINE_INTERVAL }) {
                Ok(store) => return Ok(store?),
                Err(crossbeam_channel::RecvTimeoutError::Timeout) if bar.is_enabled() => {
                    let (done, total) = progress.scanned_and_total_bytes();
                    bar.set_total(total);
                    bar.set(done);
                }
                Err(crossbeam_channel::RecvTimeoutError::Timeout) => {
                    let (done, total) = progress.scanned_and_total_bytes();
                    log(&format!("consume queues and index: {done} of {total} bytes, {} messages", progress.records()));
                }
                Err(crossbeam_channel::RecvTimeoutError::Disconnected) => {
                    let error = std::io::Error::other("the thread that opens the store exited unexpectedly");
                    return Err(ImportError::io("open", &self.staging_dir)(error));
                }
            }
        }
    }

    /// Renames the staging directory to its final name and makes the rename durable.
    pub(super) fn finish(&self) -> Result<(), ImportError> {
        self.disk.sync_dir(&self.staging_dir).map_err(ImportError::io("sync", &self.staging_dir))?;
        self.disk.rename(&self.staging_dir, &self.final_dir).map_err(ImportError::io("rename to", &self.final_dir))?;
        let parent = self.final_dir.parent().unwrap_or(&self.final_dir);
        self.disk.sync_dir(parent).map_err(ImportError::io("sync", parent))
    }
}

/// Shuts the store down gracefully: fsyncs all data, writes the checkpoint and removes the `abort` file. The store
/// hands out its disk work as jobs, which are run here on the calling thread.
fn shut_down(store: &mut Store, disk: &dyn Disk, now: Now) -> Result<(), ImportError> {
    let mut events = Vec::new();
    // Stop accepting writes and begin the last fsync.
    store.begin_drain();
    while !store.is_drained() {
        // Dispatch the remaining records to the consume queues and the index.
        store.reput(&mut Vec::new());
        for job in store.take_due_jobs(now) {
            events.extend(store.complete(job.run(disk), now.wall));
        }
    }
    let final_result = store.create_final_job(now).run(disk);
    events.extend(store.complete(final_result, now.wall));
    match events.into_iter().find_map(|event| if let Event::Failed(error) = event { Some(error) } else { None }) {
        Some(error) => Err(ImportError::Store(error)),
        None => Ok(()),
    }
}

/// Writes the files of a commit log sequentially.
pub(super) struct CommitLogWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: i64,
    file: Option<Arc<dyn File>>,
    buffer: BytesMut,
    /// The log offset at which the buffer will be written.
    buffer_start: PhysicalOffset,
}

impl CommitLogWriter {
    /// Creates a writer at `start`, which must be the start of a file.
    pub(super) fn new(disk: &Arc<dyn Disk>, dir: &Path, start: PhysicalOffset, segment_bytes: i64) -> CommitLogWriter {
        let (disk, dir) = (Arc::clone(disk), dir.to_owned());
        CommitLogWriter { disk, dir, segment_bytes, file: None, buffer: BytesMut::new(), buffer_start: start }
    }

    fn current_file_path(&self) -> PathBuf {
        self.dir.join(layout::file_name_for_offset(self.buffer_start.0 - self.position_in_file()))
    }

    fn position_in_file(&self) -> i64 {
        self.buffer_start.0.rem_euclid(self.segment_bytes)
    }

    /// Returns the buffer to append records to, after writing it out if it is full. The caller must not append beyond
    /// the end of the current file.
    pub(super) fn buffer(&mut self) -> Result<&mut BytesMut, Error> {
        if self.buffer.len() >= WRITE_BUFFER_BYTES {
            self.write_buffer()?;
        }
        Ok(&mut self.buffer)
    }

    fn write_buffer(&mut self) -> Result<(), Error> {
        let path = self.current_file_path();
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => {
                let len = self.segment_bytes.unsigned_abs();
                self.disk.open(&path, OpenMode::Create { len }).map_err(Error::io("create", &path))?
            }
        };
        file.write_all_at(self.position_in_file().unsigned_abs(), &self.buffer).map_err(Error::io("write", &path))?;
        self.file = Some(file);
        self.buffer_start = self.buffer_start + i64::try_from(self.buffer.len()).unwrap_or(0);
        self.buffer.clear();
        Ok(())
    }

    /// Ends the current file with a blank marker (RocketMQ's end-of-file record) and fsyncs it. Later records go to the
    /// next file.
    pub(super) fn end_file(&mut self) -> Result<(), Error> {
        self.write_buffer()?;
        let (path, remaining) = (self.current_file_path(), self.segment_bytes - self.position_in_file());
        let end = self.buffer_start + remaining;
        self.buffer.extend_from_slice(&record::blank(i32::try_from(remaining).unwrap_or(i32::MAX)));
        self.write_buffer()?;
        if let Some(file) = self.file.take() {
            file.sync().map_err(Error::io("sync", &path))?;
        }
        self.buffer_start = end;
        Ok(())
    }

    /// Writes the remaining data and fsyncs the last file and the directory.
    pub(super) fn finish(mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            self.write_buffer()?;
        }
        let path = self.current_file_path();
        if let Some(file) = self.file.take() {
            file.sync().map_err(Error::io("sync", &path))?;
        }
        self.disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))
    }
}
