//! A file that is written to its end, set aside as `name.1`, `name.2`, ... and begun anew.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Appends to a file and sets it aside when it is full. A disk that refuses is tried again with the next write.
#[derive(Debug)]
pub struct RotatedFile {
    path: PathBuf,
    /// Bytes of one file.
    max_bytes: u64,
    /// Files, with the one that is written.
    max_files: usize,
    open: Option<(fs::File, u64)>,
}

impl RotatedFile {
    /// Goes on behind what is in the file already. Nothing is opened yet.
    #[must_use]
    pub fn new(path: &Path, size: u64, files: usize) -> RotatedFile {
        RotatedFile { path: path.to_owned(), max_bytes: size, max_files: files.max(1), open: None }
    }

    /// Opens the file if need be, and makes its folder.
    ///
    /// # Errors
    /// The kernel's; the next write tries again.
    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    pub fn open(&mut self) -> io::Result<()> {
        if self.open.is_none() {
            if let Some(dir) = self.path.parent() {
                fs::create_dir_all(dir)?;
            }
            let file = fs::OpenOptions::new().append(true).create(true).open(&self.path)?;
            let length = file.metadata()?.len();
            self.open = Some((file, length));
        }
        Ok(())
    }

    fn rotated_path(&self, number: usize) -> PathBuf {
        let mut name = self.path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        PathBuf::from(name)
    }

    /// Every file takes the next number; the last one is replaced.
    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn rotate(&mut self) -> io::Result<()> {
        self.open = None;
        if self.max_files == 1 {
            return fs::remove_file(&self.path);
        }
        for number in (1..self.max_files - 1).rev() {
            // There may be fewer yet.
            let _missing = fs::rename(self.rotated_path(number), self.rotated_path(number + 1));
        }
        fs::rename(&self.path, self.rotated_path(1))
    }
}

impl Write for RotatedFile {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.open()?;
        let is_full =
            self.open.as_ref().is_some_and(|(_, length)| *length > 0 && length + text.len() as u64 > self.max_bytes);
        if is_full {
            match self.rotate() {
                // Somebody else has taken it away.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => self.open()?,
            }
        }
        let Some((file, length)) = &mut self.open else { return Ok(0) };
        match file.write(text) {
            Ok(written) => {
                *length += written as u64;
                Ok(written)
            }
            Err(error) => {
                self.open = None;
                Err(error)
            }
        }
    }

    /// Lets go of a file that somebody has deleted or moved: its space is free only then, and the next line begins a new one.
    fn flush(&mut self) -> io::Result<()> {
        let inode = |metadata: io::Result<fs::Metadata>| metadata.ok().map(|metadata| (metadata.dev(), metadata.ino()));
        self.open.take_if(|(file, _)| inode(file.metadata()) != inode(fs::metadata(&self.path)));
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test looks at what was written")]
mod tests {
    use super::*;

    #[test]
    fn rotation_deletes_the_oldest_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/x.log");
        for number in 0..10 {
            // As after a restart of the process each time.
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
