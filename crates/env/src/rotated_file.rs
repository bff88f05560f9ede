//! A log file that is rotated to `name.1`, `name.2`, ... when it is full.
//!
//! The crate `file-rotate` cannot replace it: that keeps writing to a file that was moved, and cannot remove a line that a
//! full disk has cut off.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::file_modes::{close_file, create_public_dir, dir_builder, file_options};

/// How far from the end of a file the start of an incomplete line is looked for.
const INCOMPLETE_LINE_BYTES_MAX: u64 = 1 << 20;

/// Appends to a file and rotates it when it is full. After an I/O error, the next write reopens the file.
#[derive(Debug)]
pub struct RotatedFile {
    path: PathBuf,
    /// Maximum size of one file.
    max_bytes: u64,
    /// Maximum number of files, including the current one.
    max_files: usize,
    /// Whether a line that was written only in part is removed.
    has_whole_lines: bool,
    /// Whether only the owner and the group may use the files.
    is_closed_to_others: bool,
    /// The current file and its length in bytes, or `None` while no file is open.
    current_file: Option<(fs::File, u64)>,
}

impl RotatedFile {
    /// Creates a writer that appends to any existing content. The file is not opened yet.
    #[must_use]
    pub fn new(path: &Path, max_bytes: u64, max_files: usize) -> RotatedFile {
        RotatedFile {
            path: path.to_owned(),
            max_bytes,
            max_files: max_files.max(1),
            has_whole_lines: false,
            is_closed_to_others: false,
            current_file: None,
        }
    }

    /// Makes the writer remove a line that a full disk or a crash has cut off, for a file that programs parse. Each
    /// write must then consist of whole lines.
    #[must_use]
    pub fn with_whole_lines(self) -> RotatedFile {
        RotatedFile { has_whole_lines: true, ..self }
    }

    /// Keeps the log from other users than its owner and group, and removes their permissions from its existing files.
    #[must_use]
    pub fn closed_to_others(self) -> RotatedFile {
        let rotated = (1..self.max_files).map(|number| self.rotated_path(number));
        let errors = Vec::from_iter(rotated.chain([self.path.clone()]).filter_map(|path| close_file(&path).err()));
        if let Some(error) = errors.last() {
            tracing::warn!(file = %self.path.display(), %error, "other users of this machine can read this log; remove their permissions");
        }
        RotatedFile { is_closed_to_others: true, ..self }
    }

    /// Opens the file unless it is open, creating its directory if needed.
    ///
    /// # Errors
    /// The directory or file cannot be created or opened. The next write tries again.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn open(&mut self) -> io::Result<()> {
        if self.current_file.is_none() {
            match self.path.parent() {
                Some(dir) if self.is_closed_to_others => dir_builder().recursive(true).create(dir)?,
                Some(dir) => create_public_dir(dir)?,
                None => {}
            }
            let mut options = if self.is_closed_to_others { file_options() } else { fs::OpenOptions::new() };
            let mut file = options.append(true).create(true).open(&self.path)?;
            if self.has_whole_lines && matches!(remove_incomplete_line(&self.path, &file), Ok(false)) {
                file.write_all(b"\n")?;
            }
            let length = file.metadata()?.len();
            self.current_file = Some((file, length));
        }
        Ok(())
    }

    fn rotated_path(&self, number: usize) -> PathBuf {
        let mut name = self.path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        PathBuf::from(name)
    }

    /// Renames every file to the next number, overwriting the oldest.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    fn rotate(&mut self) -> io::Result<()> {
        self.current_file = None;
        if self.max_files == 1 {
            return fs::remove_file(&self.path);
        }
        for number in (1..self.max_files - 1).rev() {
            // Errors are ignored, because some of the rotated files may not exist yet.
            let _rename_result = fs::rename(self.rotated_path(number), self.rotated_path(number + 1));
        }
        fs::rename(&self.path, self.rotated_path(1))
    }
}

fn end_of_last_line(text: &[u8]) -> Option<usize> {
    text.iter().rposition(|byte| *byte == b'\n').map(|index| index + 1)
}

/// Truncates `file`, which is open at `path`, after its last line break. Returns `false` if an incomplete line stays,
/// because it is too long or the file is append-only.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
fn remove_incomplete_line(path: &Path, file: &fs::File) -> io::Result<bool> {
    let length = file.metadata()?.len();
    if length == 0 {
        return Ok(true);
    }
    let start = length.saturating_sub(INCOMPLETE_LINE_BYTES_MAX);
    let mut tail = vec![0; (length - start) as usize];
    fs::File::open(path)?.read_exact_at(&mut tail, start)?;
    Ok(match end_of_last_line(&tail).or((start == 0).then_some(0)) {
        Some(end) => end == tail.len() || file.set_len(start + end as u64).is_ok(),
        None => false,
    })
}

impl Write for RotatedFile {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.open()?;
        let is_full = self
            .current_file
            .as_ref()
            .is_some_and(|(_, length)| *length > 0 && length + text.len() as u64 > self.max_bytes);
        if is_full {
            match self.rotate() {
                // `NotFound` is ignored: it means that another process has moved or deleted the file.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => self.open()?,
            }
        }
        let Some((file, length)) = &mut self.current_file else { return Ok(0) };
        match file.write(text) {
            Ok(written) if self.has_whole_lines && written < text.len() => {
                // Reopening removes the incomplete line.
                self.current_file = None;
                self.open()?;
                match end_of_last_line(&text[..written]) {
                    Some(end) => Ok(end),
                    None => Err(io::ErrorKind::StorageFull.into()),
                }
            }
            Ok(written) => {
                *length += written as u64;
                Ok(written)
            }
            Err(error) => {
                self.current_file = None;
                Err(error)
            }
        }
    }

    /// Closes the file if it was deleted or moved. That frees a deleted file's space, and the next write creates a new
    /// file.
    fn flush(&mut self) -> io::Result<()> {
        let inode = |metadata: io::Result<fs::Metadata>| metadata.ok().map(|metadata| (metadata.dev(), metadata.ino()));
        self.current_file.take_if(|(file, _)| inode(file.metadata()) != inode(fs::metadata(&self.path)));
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test reads the written files directly")]
mod tests {
    use super::*;

    #[test]
    fn rotation_deletes_the_oldest_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/x.log");
        for number in 0..10 {
            // A new writer for each line simulates a process restart.
            let mut file = RotatedFile::new(&path, 12, 3);
            file.write_all(format!("line {number}\n").as_bytes()).unwrap();
        }
        let read = |name: &str| std::fs::read_to_string(dir.path().join("logs").join(name)).ok();
        assert_eq!(read("x.log").as_deref(), Some("line 9\n"));
        assert_eq!(read("x.log.1").as_deref(), Some("line 8\n"));
        assert_eq!(read("x.log.2").as_deref(), Some("line 7\n"));
        assert_eq!(read("x.log.3"), None);
    }
}
