//! Detection of the systemd settings that keep this process from a path (see systemd.exec(5)). The kernel reports them
//! as ordinary errors, which neither `chown` nor `mount` can fix.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, statvfs};

use super::mounts::mount_of;

/// The directories that `ProtectHome=yes` covers with an empty directory that has no permissions.
const HOME_DIRS: [&str; 3] = ["/home", "/root", "/run/user"];
/// Maximum number of symbolic links that are followed in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// Returns whether systemd started this very process. A shell in a desktop session inherits the variable too.
fn is_service() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid.parse() == Ok(std::process::id()))
}

/// Returns the directory on the way to `path` that `ProtectHome=yes` hides, if there is one.
pub(super) fn hidden_home(path: &Path) -> Option<PathBuf> {
    if !is_service() {
        return None;
    }
    // `canonicalize` fails on a link that leads into a hidden directory, so the links are followed one by one.
    let follow_link = |path: &PathBuf| {
        path.ancestors()
            .find_map(|link| Some(link.parent()?.join(link.read_link().ok()?).join(path.strip_prefix(link).ok()?)))
    };
    let target = std::iter::successors(Some(path.to_owned()), follow_link).take(LINKS_MAX).last()?;
    let dir = target.ancestors().find_map(|ancestor| ancestor.canonicalize().ok())?;
    let has_permissions = dir.metadata().ok()?.mode() & 0o777 != 0;
    (!has_permissions && HOME_DIRS.map(Path::new).contains(&dir.as_path())).then_some(dir)
}

/// Returns whether this service sees the existing `path` read-only although its file system is writable.
pub(super) fn needs_read_write_path(path: &Path) -> bool {
    is_service()
        && statvfs(path).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
        && !is_file_system_read_only(path).unwrap_or(false)
}

/// Returns whether the file system of `path` is itself read-only, for example after a disk error.
fn is_file_system_read_only(path: &Path) -> io::Result<bool> {
    Ok(mount_of(path.metadata()?.dev()).is_some_and(|mount| mount.super_options.contains_key("ro")))
}

/// Adds the cause and its remedy to the `error` of reading `path`, if `ProtectHome=yes` hides that file.
pub(super) fn explain_read_error(path: &Path, error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    let Some(home) = hidden_home(path) else { return error };
    let message = format!(
        "{error}; the systemd unit hides {} with ProtectHome=yes: move the file, or add ProtectHome=read-only with \
         `systemctl edit`",
        home.display()
    );
    io::Error::new(error.kind(), message)
}
