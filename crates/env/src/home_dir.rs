//! The home directory in the user database, which may differ from the environment variable HOME.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use super::{Disk, SystemDisk};

/// Returns the home directory in the passwd entry of this process's user, or `None` if there is no such entry.
///
/// A user of a directory service, such as LDAP, is not in `/etc/passwd` and is looked up with `getent`. Unlike
/// `getpwuid`, that also works in a statically linked program.
#[must_use]
pub fn passwd_home() -> Option<String> {
    let user_id = rustix::process::getuid().as_raw();
    let local_entries = SystemDisk.read(Path::new("/etc/passwd")).unwrap_or_default();
    find_home(&local_entries, user_id).or_else(|| {
        let output = Command::new("getent").args(["passwd", &user_id.to_string()]).output().ok()?;
        find_home(&output.stdout, user_id)
    })
}

/// Finds the home directory of a user in lines of the format of passwd(5).
fn find_home(entries: &[u8], user_id: u32) -> Option<String> {
    let entries = String::from_utf8_lossy(entries);
    let mut lines = entries.lines().filter(|line| !line.trim_start().starts_with('#'));
    let home = lines.find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
        [_name, _password, id, _group, _comment, home, ..] if id.parse() == Ok(user_id) => Some(home),
        _ => None,
    })?;
    (!home.is_empty()).then(|| home.to_owned())
}

/// Returns whether both paths exist and lead to the same file or directory, for example through a link or a mount.
#[must_use]
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path| fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_entry_with_the_user_id_counts() {
        let entries = b"#old:x:7:7::/old:/bin/sh\nbroken\nroot:x:0:7:\xff:/root:/bin/sh\nmq:x:7:8::/srv/mq:\n\
                        alias:x:7:8::/alias:/bin/sh\nhomeless:x:9:9:::/bin/sh";
        let homes = [0, 7, 8, 9].map(|user_id| find_home(entries, user_id));
        assert_eq!(homes, [Some("/root".to_owned()), Some("/srv/mq".to_owned()), None, None]);
    }
}
