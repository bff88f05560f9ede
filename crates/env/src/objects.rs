//! Storage for whole objects, in a directory or in a bucket.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::Disk;

/// The number of files in one page of a directory's listing.
const DIRECTORY_PAGE_ENTRIES: usize = 8_192;

/// One object of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectEntry {
    /// The whole name, whose parts are separated by `/`.
    pub name: String,
    /// The size in bytes.
    pub len: u64,
}

/// A part of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectPage {
    /// The objects, sorted by name.
    pub entries: Vec<ObjectEntry>,
    /// The `after` of the next page, or `None` if this is the last one. All names up to it have been listed.
    pub next: Option<String>,
}

/// A set of named objects. Every call blocks, for a bucket up to its time limit, so none may run on the runtime or on
/// the I/O pool. A call that fails may still have its effect, even later.
pub trait ObjectStore: Send + Sync {
    /// Creates or replaces an object atomically and durably.
    fn put(&self, name: &str, content: Bytes) -> io::Result<()>;

    /// Reads exactly these bytes of an object. Fails with `NotFound` only if the object is known to be missing, and
    /// with `UnexpectedEof` if it is known to be too short.
    fn get(&self, name: &str, range: Range<u64>) -> io::Result<Bytes>;

    /// Lists all objects below `dir`, at any depth, sorted by name. `dir` has no trailing `/`, and may be empty.
    fn list(&self, dir: &str) -> io::Result<Vec<ObjectEntry>>;

    /// Lists the next objects below `dir` whose names sort after `after`, which is empty for the first page. The default
    /// returns all of them in one page.
    fn list_page(&self, dir: &str, after: &str) -> io::Result<ObjectPage> {
        let mut entries = self.list(dir)?;
        entries.retain(|entry| *entry.name > *after);
        Ok(ObjectPage { entries, next: None })
    }

    /// Deletes an object. A missing object is not an error.
    fn delete(&self, name: &str) -> io::Result<()>;

    /// Makes the running and all later calls through this value fail soon, so that a shutdown does not wait for them.
    fn cancel(&self) {}
}

/// Objects as files below a directory.
pub struct ObjectDirectory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
}

impl ObjectDirectory {
    /// Uses the directory `root`, which is created with the first object.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, root: PathBuf) -> ObjectDirectory {
        ObjectDirectory { disk, root }
    }

    fn create_durable_dir(&self, dir: &Path) -> io::Result<()> {
        let Some(parent) = dir.parent().filter(|_| !self.disk.exists(dir)) else { return Ok(()) };
        self.create_durable_dir(parent)?;
        self.disk.create_dir(dir)?;
        self.disk.sync_dir(parent)
    }

    /// Appends the objects below `dir` that sort after `after` in order, until `objects` has `count_max` entries.
    fn list_into(&self, dir: &str, after: &str, count_max: usize, objects: &mut Vec<ObjectEntry>) -> io::Result<()> {
        // With its `/`, a directory sorts like the names in it.
        let to_entry = |entry: super::DirEntry| {
            let name = format!("{dir}{}{}", entry.name, if entry.is_dir { "/" } else { "" });
            ObjectEntry { name, len: entry.len }
        };
        let mut entries: Vec<_> =
            self.disk.list(&self.root.join(dir.trim_end_matches('/')))?.into_iter().map(to_entry).collect();
        entries.sort();
        for entry in entries {
            let is_dir = entry.name.ends_with('/');
            if objects.len() >= count_max {
                break;
            } else if is_dir && (*entry.name > *after || after.starts_with(&entry.name)) {
                self.list_into(&entry.name, after, count_max, objects)?;
            } else if *entry.name > *after {
                objects.push(entry);
            }
        }
        Ok(())
    }

    fn list_after(&self, dir: &str, after: &str, count_max: usize) -> io::Result<Vec<ObjectEntry>> {
        let mut objects = Vec::new();
        let dir = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        self.list_into(&dir, after, count_max, &mut objects)?;
        Ok(objects)
    }
}

impl ObjectStore for ObjectDirectory {
    fn put(&self, name: &str, content: Bytes) -> io::Result<()> {
        let path = self.root.join(name);
        self.create_durable_dir(path.parent().unwrap_or(&self.root))?;
        self.disk.replace(&path, &content, None)
    }

    fn get(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
        self.disk.open_to_read(&self.root.join(name))?.read_exact_at(range.start, &mut bytes)?;
        Ok(bytes.into())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<ObjectEntry>> {
        self.list_after(dir, "", usize::MAX)
    }

    fn list_page(&self, dir: &str, after: &str) -> io::Result<ObjectPage> {
        let entries = self.list_after(dir, after, DIRECTORY_PAGE_ENTRIES)?;
        let next = entries.get(DIRECTORY_PAGE_ENTRIES - 1).map(|last| last.name.clone());
        Ok(ObjectPage { entries, next })
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let path = self.root.join(name);
        self.disk.remove(&path)?;
        let Some(dir) = path.parent().filter(|dir| self.disk.exists(dir)) else { return Ok(()) };
        self.disk.sync_dir(dir)?;
        if dir != self.root && self.disk.list(dir)?.is_empty() { self.disk.remove_dir(dir) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SystemDisk;

    #[test]
    fn a_directory_is_listed_in_the_order_of_a_bucket_from_any_name_on() {
        let dir = tempfile::tempdir().unwrap();
        let directory = ObjectDirectory::new(Arc::new(SystemDisk), dir.path().to_owned());
        let names = ["a-b", "a/b/c", "a/b0", "a0", "b/a", "b/b"];
        names.iter().rev().for_each(|name| directory.put(name, Bytes::new()).unwrap());
        let list = |after, count_max| -> Vec<String> {
            directory.list_after("", after, count_max).unwrap().into_iter().map(|entry| entry.name).collect()
        };
        assert_eq!(list("", 9), names);
        for (index, after) in names.iter().enumerate() {
            assert_eq!(list(after, 2), names[index + 1..names.len().min(index + 3)]);
        }
    }
}
