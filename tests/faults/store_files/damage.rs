//! The files that the manual lists, and the ways to damage them.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::support::cluster::Host;
use crate::support::paths;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Damage {
    Deleted,
    /// A table is deleted together with its `.bak` file, as the error for an unreadable one permits.
    DeletedWithBackup,
    Truncated,
    Unreadable,
}

/// One kind of damage to one file, or to a directory if `path` ends with a slash.
#[derive(Clone, Debug)]
pub struct Case {
    /// Relative to a broker's store. The paths of the NameServer and the Controller start with `../`.
    pub path: String,
    pub damage: Damage,
}

impl Case {
    /// Returns each kind of damage for each path of `docs/reference/files.md`.
    pub fn all() -> Vec<Case> {
        let kinds = [Damage::Deleted, Damage::Truncated, Damage::Unreadable];
        let paths = documented_paths();
        let tables = paths.iter().filter(|path| path.starts_with("config/") && path.ends_with(".json"));
        let of_tables = tables.map(|path| Case { path: path.clone(), damage: Damage::DeletedWithBackup });
        paths.iter().flat_map(|path| kinds.map(|damage| Case { path: path.clone(), damage })).chain(of_tables).collect()
    }

    /// Whether the case can affect the other brokers of its container.
    pub fn affects_the_host(&self) -> bool {
        self.path.starts_with("../") || self.path == "maintenance"
    }

    /// Damages the store of a stopped broker. Many files exist only at times, so a missing one is created empty first.
    pub fn apply(&self, host: &Host, broker_name: &str) -> Damaged {
        let path = host.store(broker_name).join(&self.path);
        if self.path.ends_with('/') {
            fs::create_dir_all(&path).unwrap();
        } else {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            File::options().create(true).append(true).open(&path).unwrap();
        }
        match self.damage {
            Damage::Deleted if path.is_dir() => fs::remove_dir_all(&path).unwrap(),
            Damage::Deleted => fs::remove_file(&path).unwrap(),
            Damage::DeletedWithBackup => {
                fs::remove_file(&path).unwrap();
                let _had_none = fs::remove_file(path.with_added_extension("bak"));
            }
            Damage::Truncated => truncate(&path),
            Damage::Unreadable => fs::set_permissions(&path, Permissions::from_mode(0o300)).unwrap(),
        }
        Damaged(path)
    }
}

/// Makes a damaged path readable again on drop, so that the test's directory can be removed.
pub struct Damaged(PathBuf);

impl Drop for Damaged {
    fn drop(&mut self) {
        let _was_deleted = fs::set_permissions(&self.0, Permissions::from_mode(0o700));
    }
}

/// Cuts each file in the middle of its content, which in a preallocated file ends at the last byte that is not zero.
fn truncate(path: &Path) {
    /// The test writes less than this to any file.
    const CONTENT_BYTES_MAX: usize = 1 << 20;
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| truncate(&entry.unwrap().path()));
    }
    let mut bytes = fs::read(path).unwrap();
    bytes.truncate(CONTENT_BYTES_MAX);
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    fs::write(path, &bytes[..end / 2]).unwrap();
}

fn documented_paths() -> Vec<String> {
    let page = fs::read_to_string(paths::repository().join("docs/reference/files.md")).unwrap();
    let mut paths = Vec::new();
    for table in page.split("\n\n").filter(|block| block.starts_with('|')) {
        for row in table.lines().skip(2) {
            let cells = Vec::from_iter(row.split('|').skip(1).map(str::trim));
            match cells[0] {
                "NameServer" => paths.push(code_spans(cells[1]).concat().replace("kvConfigPath", "../kvConfig.json")),
                "Controller" => paths.push(format!("../controller/{}", code_spans(cells[1])[0])),
                cell => {
                    let dir = if table.starts_with("| File |") { "config/" } else { "" };
                    let spans = code_spans(cell);
                    assert!(!spans.is_empty(), "the row names no path: {row}");
                    paths.extend(spans.iter().map(|it| format!("{dir}{it}").replace("<topic>/<queue>", "t/0")));
                }
            }
        }
    }
    paths
}

fn code_spans(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}
