//! The processes that descend from this one.

use std::path::Path;

use rustix::process::{Pid, getpid};

/// A process, which may have exited without having been reaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descendant {
    /// Its id.
    pub pid: Pid,
    parent: Pid,
}

/// Returns the descendants of this process, without those in `excluded` and their own descendants. The result is empty if
/// `/proc` is missing, or belongs to another PID namespace, whose ids would name other processes here.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub fn descendants(excluded: &[Pid]) -> Vec<Descendant> {
    let read = |dir: &Path| parse_stat(&String::from_utf8_lossy(&std::fs::read(dir.join("stat")).ok()?));
    if std::fs::read_link("/proc/self").ok() != Some(getpid().as_raw_pid().to_string().into()) {
        return Vec::new();
    }
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| read(&entry.path())).filter(|process| !excluded.contains(&process.pid));
    descendants_of(getpid(), processes.collect())
}

fn descendants_of(root: Pid, mut others: Vec<Descendant>) -> Vec<Descendant> {
    let (mut found, mut parents) = (Vec::new(), vec![root]);
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |process| process.parent == parent) {
            parents.push(child.pid);
            found.push(child);
        }
    }
    found
}

/// Parses proc_pid_stat(5), which begins with `pid (name) state parent`. The name may contain any character.
fn parse_stat(stat: &str) -> Option<Descendant> {
    let to_pid = |text: &str| text.parse::<i32>().ok().filter(|id| *id > 0).and_then(Pid::from_raw);
    let parent = stat.rsplit_once(") ")?.1.split(' ').nth(1)?;
    Some(Descendant { pid: to_pid(stat.split(' ').next()?)?, parent: to_pid(parent)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_and_their_children_are_found_whatever_their_names_and_order() {
        let stats = ["7 (a) S 5 7) S 9 7 1", "9 (b) Z 5 0 1", "5 (root) S 1 5 1", "8 (c) S 1 5 1", "1 (init) S 0 1 1"];
        let found = descendants_of(Pid::from_raw(5).unwrap(), stats.into_iter().filter_map(parse_stat).collect());
        let ids = Vec::from_iter(found.iter().map(|process| process.pid.as_raw_pid()));
        assert_eq!(ids, [9, 7]);
    }
}
