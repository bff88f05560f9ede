//! The processes that descend from this one.

use procfs::process::{Process, all_processes};
use rustix::process::{Pid, getpid};

/// A process, which may have exited without having been reaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descendant {
    /// Its id.
    pub pid: Pid,
    parent: Pid,
}

impl Descendant {
    /// Returns `None` for a process without a parent.
    fn new(pid: i32, parent: i32) -> Option<Descendant> {
        Some(Descendant { pid: Pid::from_raw(pid)?, parent: Pid::from_raw(parent)? })
    }
}

/// Returns the descendants of this process, without those in `excluded` and their own descendants. The result is empty if
/// `/proc` is missing, or belongs to another PID namespace, whose ids would name other processes here.
#[must_use]
pub fn descendants(excluded: &[Pid]) -> Vec<Descendant> {
    if !Process::myself().is_ok_and(|process| process.pid == getpid().as_raw_pid()) {
        return Vec::new();
    }
    let stats = all_processes().into_iter().flatten().filter_map(|process| process.ok()?.stat().ok());
    let processes = stats.filter_map(|stat| Descendant::new(stat.pid, stat.ppid));
    descendants_of(getpid(), processes.filter(|process| !excluded.contains(&process.pid)).collect())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_and_their_children_are_found_in_any_order() {
        let processes = [(7, 9), (9, 5), (5, 1), (8, 1), (1, 0)].map(|(pid, parent)| Descendant::new(pid, parent));
        let found = descendants_of(Pid::from_raw(5).unwrap(), processes.into_iter().flatten().collect());
        let ids = Vec::from_iter(found.iter().map(|process| process.pid.as_raw_pid()));
        assert_eq!(ids, [9, 7]);
    }
}
