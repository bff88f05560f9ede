//! Creation of the new store. It is built in the staging directory `<to>.importing`, where `<to>` is the value of
//! `--to`. The directory is renamed once it is durable, so a store with the final name is always complete.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use mqcontainer_env::{Disk, File, OpenMode};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record;
use mqcontainer_store::Error;
use mqcontainer_store::layout;

use super::error::ImportError;

/// Size at which the write buffer is written to the file.
const WRITE_BUFFER_BYTES: usize = 4 << 20;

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

    /// Renames the staging directory to its final name and makes the rename durable.
    pub(super) fn finish(&self) -> Result<(), ImportError> {
        self.disk.sync_dir(&self.staging_dir).map_err(ImportError::io("sync", &self.staging_dir))?;
        self.disk.rename(&self.staging_dir, &self.final_dir).map_err(ImportError::io("rename to", &self.final_dir))?;
        let parent = self.final_dir.parent().unwrap_or(&self.final_dir);
        self.disk.sync_dir(parent).map_err(ImportError::io("sync", parent))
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
