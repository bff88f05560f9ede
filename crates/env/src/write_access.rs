//! Diagnosis of a data directory that this process cannot write, typically because it belongs to root or because a
//! systemd unit does not allow it.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use super::unit_sandbox::{hidden_home, needs_read_write_path};

/// Maximum number of entries that are checked in one directory.
const ENTRIES_MAX: usize = 100;
/// Number of directory levels that are checked below a data directory.
const DEPTH_MAX: usize = 2;

/// Returns the text of `error`. If one of `dirs` is not writable, appends advice on how to fix the first such
/// directory. This function reads the file system, so call it only after a failure.
#[must_use]
pub fn with_write_access_hint(error: impl ToString, dirs: &[&Path]) -> String {
    let error = error.to_string();
    match dirs.iter().find_map(|dir| advice(dir, DEPTH_MAX)) {
        Some(advice) => format!("{error}; {advice}"),
        None => error,
    }
}

/// Returns why this process could not keep data in `dir`, which need not exist yet. Nothing is written.
pub fn dir_write_problem(dir: &Path) -> Option<String> {
    file_in_the_way(dir).or_else(|| advice(dir, DEPTH_MAX))
}

/// Like [`dir_write_problem`], for one file in a directory that other programs may use too.
pub fn file_write_problem(file: &Path) -> Option<String> {
    if file.exists() {
        return advice(file, 0);
    }
    let file = std::path::absolute(file).ok()?;
    let dir = file.parent()?;
    if !dir.is_dir() {
        return dir_write_problem(dir);
    }
    // The usual advice would change the owner of a directory such as /var/log.
    first_unwritable(dir, 0)?;
    Some(format!(
        "user {} cannot create files in {}: allow that, or choose another path",
        geteuid().as_raw(),
        dir.display()
    ))
}

fn file_in_the_way(dir: &Path) -> Option<String> {
    let existing = dir.ancestors().find(|ancestor| ancestor.exists())?;
    (!existing.is_dir()).then(|| format!("{} is not a directory: choose another path", existing.display()))
}

/// Returns advice on how to make `dir` and `depth` levels below it writable, or `None` if no problem is found.
fn advice(dir: &Path, depth: usize) -> Option<String> {
    let dir = std::path::absolute(dir).ok()?;
    if let Some(home) = hidden_home(&dir) {
        return Some(format!(
            "the systemd unit hides {} with ProtectHome=yes: add ProtectHome=read-only and {} with `systemctl edit`",
            home.display(),
            read_write_setting(&dir)
        ));
    }
    let nearest_existing = dir.ancestors().find(|ancestor| ancestor.exists())?;
    let dir_exists = nearest_existing == dir;
    let user = geteuid().as_raw();
    if !dir_exists && is_closed_dir(nearest_existing) {
        let parent = shell_quote(nearest_existing);
        return Some(format!("user {user} may not enter {parent}: allow that, for example with: chmod a+x {parent}"));
    }
    let (path, cause) = first_unwritable(nearest_existing, if dir_exists { depth } else { 0 })?;
    let shown = path.display();
    // The advised command changes the owner of only the data directory, never of a parent such as /var/lib.
    let quoted_dir = shell_quote(&dir);
    let mkdir = if dir_exists { String::new() } else { format!("mkdir -p {quoted_dir} && ") };
    let chown = format!("as root, run: {mkdir}chown -R {user}:{} {quoted_dir}", getegid().as_raw());
    Some(if needs_read_write_path(&path) {
        // An entry of `dir` may be a link to another volume, which a setting for `dir` would not cover.
        let setting = read_write_setting(if dir_exists { &path } else { &dir });
        let edit = format!("the systemd unit makes {shown} read-only: add {setting} with `systemctl edit`");
        // systemd does not start a unit whose ReadWritePaths do not exist.
        if dir_exists && cause == Errno::ROFS { edit } else { format!("{edit}, and {chown}") }
    } else if cause == Errno::ROFS {
        format!("{shown} is on a read-only file system: mount a writable volume at {}", dir.display())
    } else {
        format!("user {user} may not write to {shown}: {chown}")
    })
}

/// Returns whether `path` is a directory that this process may not enter.
fn is_closed_dir(path: &Path) -> bool {
    path.is_dir() && accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS) == Err(Errno::ACCESS)
}

/// Returns the line of a systemd unit that makes `dir` writable. A unit has quotes like a shell, and expands `%`.
fn read_write_setting(dir: &Path) -> String {
    format!("ReadWritePaths={}", shell_quote(dir).replace('%', "%%"))
}

/// Checks `path` and the entries up to `depth` levels below it. Returns the first one that this process cannot write,
/// and the cause.
fn first_unwritable(path: &Path, depth: usize) -> Option<(PathBuf, Errno)> {
    if let Err(cause @ (Errno::ACCESS | Errno::ROFS)) = accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS) {
        return Some((path.to_owned(), cause));
    }
    let depth = depth.checked_sub(1)?;
    let entries = std::fs::read_dir(path).ok()?.flatten().take(ENTRIES_MAX);
    // Skip `lost+found`: every ext4 volume has one that belongs to root, and nothing needs to write to it.
    entries.filter(|entry| entry.file_name() != "lost+found").find_map(|entry| first_unwritable(&entry.path(), depth))
}

/// Quotes a path for a POSIX shell, if it needs quoting.
fn shell_quote(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Returns `text` in a form that a shell reads as one word.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:,=+@%".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
