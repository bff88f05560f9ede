//! Keeps data from the other users of the machine, which here means those who are neither its owner nor in its group.
//!
//! New files and directories get their mode from the call that creates them, and not from a changed umask, because the
//! process may belong to an application that embeds the library. The umask still decides what the group may do.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::process::geteuid;

use super::private_files::is_shared_dir;
use super::system_disk::LOST_FOUND;

/// The permission bits of other users.
const OTHERS: u32 = 0o007;

/// Returns options with which a new file is closed to others.
pub(super) fn file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o666 & !OTHERS);
    options
}

/// Like [`File::create`], but a new file is closed to others.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub(super) fn create_file(path: &Path) -> io::Result<File> {
    file_options().write(true).create(true).truncate(true).open(path)
}

/// Returns a builder whose directories are closed to others.
pub(super) fn dir_builder() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o777 & !OTHERS);
    builder
}

/// Creates a directory and its parents for files that all users should be able to read, such as manual pages.
///
/// # Errors
/// Returns the operating system's error.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub fn create_public_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Closes the file to which the shell has redirected stdout, if there is one.
///
/// # Errors
/// The file stays open to others, for example because it belongs to another user.
pub fn close_stdout_to_others() -> io::Result<()> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let metadata = file.metadata()?;
    if metadata.is_file() && is_open(&metadata) { file.set_permissions(closed(&metadata)) } else { Ok(()) }
}

/// Closes `path` if it is a regular file. A missing file is no error.
pub(super) fn close_file(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => close_tree(path, &metadata),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Implements [`super::Disk::close_to_others`]. Fails if others can still reach one of the own entries.
pub(super) fn close_dir(dir: &Path, is_own: &dyn Fn(&str) -> bool) -> io::Result<()> {
    let mut has_only_own_entries = true;
    let mut result = Ok(());
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_name().to_str() {
            Some(LOST_FOUND) => {}
            Some(name) if is_own(name) => {
                // At this level, a symbolic link is how an operator moves a part of the data to another disk.
                let path = entry.path();
                result = result.and(fs::metadata(&path).and_then(|metadata| close_tree(&path, &metadata)));
            }
            _ => has_only_own_entries = false,
        }
    }
    let metadata = fs::metadata(dir)?;
    // If the directory stays open, as the root of a Kubernetes volume does, closed entries are enough.
    let is_dir_closed =
        !is_open(&metadata) || has_only_own_entries && is_ours(dir, &metadata) && close_entry(dir, &metadata).is_ok();
    if is_dir_closed { Ok(()) } else { result }
}

/// Closes `path` and everything below it. A directory is closed after its entries, so a closed one need not be read
/// again, and the next call completes an interrupted one.
fn close_tree(path: &Path, metadata: &Metadata) -> io::Result<()> {
    if metadata.is_symlink() || !is_open(metadata) {
        return Ok(());
    }
    if !is_ours(path, metadata) {
        return Err(io::Error::other(format!("{} belongs to another user, or is shared", path.display())));
    }
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            match entry.metadata().and_then(|metadata| close_tree(&entry.path(), &metadata)) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => return Err(error),
                // An entry that stays open cannot be reached once its directory is closed.
                _ => {}
            }
        }
    }
    close_entry(path, metadata)
}

/// Fails with `Unsupported` if the file system ignores the change, so that no start walks through such a store in vain.
fn close_entry(path: &Path, metadata: &Metadata) -> io::Result<()> {
    let changed = fs::set_permissions(path, closed(metadata)).and_then(|()| fs::metadata(path));
    let reason = match changed {
        Ok(metadata) if !is_open(&metadata) => return Ok(()),
        Ok(_) => "the file system ignores it".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::new(io::ErrorKind::Unsupported, format!("cannot change the mode of {}: {reason}", path.display())))
}

fn is_open(metadata: &Metadata) -> bool {
    metadata.mode() & OTHERS != 0
}

fn is_ours(path: &Path, metadata: &Metadata) -> bool {
    metadata.uid() == geteuid().as_raw() && !(metadata.is_dir() && is_shared_dir(path))
}

/// Keeps the bits of the owner and the group, and the set-group-id bit, on which Kubernetes's `fsGroup` relies.
fn closed(metadata: &Metadata) -> Permissions {
    Permissions::from_mode(metadata.mode() & !OTHERS)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests create files as other programs do")]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::{chown, symlink};

    use super::*;
    use crate::{Disk, OpenMode, RotatedFile, SystemDisk, TemporaryDir};

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o7777
    }

    /// Creates the entries below `root` in this order. A name that ends with `/` is a directory.
    fn create(root: &Path, entries: &[(&str, u32)]) {
        for (name, mode) in entries {
            let path = root.join(name);
            if name.ends_with('/') { fs::create_dir_all(&path) } else { fs::write(&path, "") }.unwrap();
            fs::set_permissions(&path, Permissions::from_mode(*mode)).unwrap();
        }
    }

    #[test]
    fn new_files_are_closed_to_others_and_leave_the_group_to_the_umask() {
        let dir = TemporaryDir::new("mqcontainer-test").unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("plain"), "").unwrap();
        create_public_dir(&path("public")).unwrap();
        SystemDisk.create_dir(&path("a/b")).unwrap();
        SystemDisk.open(&path("opened"), OpenMode::Create { len: 1 }).unwrap();
        drop(SystemDisk.lock(&path("lock")).unwrap());
        for _ in 0..2 {
            SystemDisk.replace(&path("replaced"), b"", Some(&path("backup"))).unwrap();
        }
        RotatedFile::new(&path("logs/audit"), 10, 2).closed_to_others().write_all(b"line\n").unwrap();
        for name in ["opened", "lock", "replaced", "backup", "logs/audit"] {
            assert_eq!(mode(&path(name)), mode(&path("plain")) & !OTHERS, "{name}");
        }
        for name in ["", "a", "a/b", "logs"] {
            assert_eq!(mode(&path(name)), mode(&path("public")) & !OTHERS, "{name}");
        }
    }

    #[test]
    fn existing_data_is_closed_and_keeps_the_access_of_its_group() {
        let dir = tempfile::tempdir().unwrap();
        let entries = [
            ("s/", 0o2775),
            ("s/a/", 0o2775),
            ("s/a/b/", 0o755),
            ("s/a/b/c", 0o666),
            ("s/d", 0o644),
            ("moved/", 0o755),
        ];
        create(dir.path(), &entries);
        create(dir.path(), &[("outside", 0o644), ("s/lost+found/", 0o700)]);
        symlink(dir.path().join("moved"), dir.path().join("s/link")).unwrap();
        symlink(dir.path().join("outside"), dir.path().join("s/a/link")).unwrap();
        close_dir(&dir.path().join("s"), &|name| name != LOST_FOUND).unwrap();
        for (name, before) in entries {
            assert_eq!(mode(&dir.path().join(name)), before & !OTHERS, "{name}");
        }
        assert_eq!(mode(&dir.path().join("outside")), 0o644);
    }

    #[test]
    fn a_directory_that_others_use_too_keeps_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &[("home/", 0o755), ("home/own", 0o644), ("home/foreign", 0o644)]);
        create(dir.path(), &[("tmp/", 0o1777), ("tmp/own", 0o644)]);
        for name in ["home", "tmp"] {
            close_dir(&dir.path().join(name), &|name| name == "own").unwrap();
        }
        let modes = ["home", "home/own", "home/foreign", "tmp", "tmp/own"].map(|name| mode(&dir.path().join(name)));
        assert_eq!(modes, [0o755, 0o640, 0o644, 0o1777, 0o640]);
    }

    #[test]
    fn a_closed_directory_is_not_read_again() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &[("closed/", 0o750), ("closed/file", 0o644)]);
        close_dir(dir.path(), &|_| true).unwrap();
        assert_eq!(mode(&dir.path().join("closed/file")), 0o644);
    }

    #[test]
    fn data_that_stays_readable_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &[("s/", 0o755), ("s/foreign", 0o644), ("s/own/", 0o755)]);
        let own = dir.path().join("s/own");
        // Only root can give a directory away. A shared one is treated in the same way.
        if chown(&own, Some(geteuid().as_raw() + 1), None).is_err() {
            create(dir.path(), &[("s/own/", 0o1777)]);
        }
        let error = close_dir(&dir.path().join("s"), &|name| name == "own").unwrap_err();
        assert!(error.to_string().contains("own belongs to another user"), "{error}");
        assert_ne!(mode(&own) & OTHERS, 0);
    }

    #[test]
    fn an_existing_log_is_closed_with_its_rotated_files_but_not_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &[("log/", 0o755), ("log/audit", 0o644), ("log/audit.2", 0o664)]);
        RotatedFile::new(&dir.path().join("log/audit"), 10, 3).closed_to_others().open().unwrap();
        assert_eq!(["log", "log/audit", "log/audit.2"].map(|name| mode(&dir.path().join(name))), [0o755, 0o640, 0o660]);
    }
}
