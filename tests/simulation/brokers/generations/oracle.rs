//! The invariants. They read the members' disks, so they also cover stores that are closed or quarantined.

use std::collections::BTreeSet;
use std::path::Path;

use mqcontainer_protocol::generation::Generation;
use mqcontainer_store::file_names::QUARANTINE;

use super::{LEARNER, MEMBERS, World};

const BODY_PREFIX: &str = "<message ";

pub(super) fn body(number: usize) -> String {
    format!("{BODY_PREFIX}{number}>")
}

impl World {
    /// Returns the numbers of the messages in the files below `dir`.
    fn messages_in(&self, member: usize, dir: &Path) -> BTreeSet<usize> {
        let disk = &self.members[member].disk;
        let mut numbers = BTreeSet::new();
        for content in disk.paths().iter().filter(|path| path.starts_with(dir)).filter_map(|path| disk.content(path)) {
            let text = String::from_utf8_lossy(&content);
            let bodies = text.split(BODY_PREFIX).skip(1);
            numbers.extend(bodies.filter_map(|rest| rest.split_once('>')?.0.parse::<usize>().ok()));
        }
        numbers
    }

    fn messages_in_log(&self, member: usize) -> BTreeSet<usize> {
        self.messages_in(member, &self.members[member].config.store.commit_log)
    }

    /// The old group never changes its voters, so other ones come from the new group.
    pub(super) fn check_membership(&self, member: usize) -> Result<(), String> {
        let ha = &self.members[member].running.as_ref().unwrap().machine.core.ha;
        let voters = &ha.dledger_member().unwrap().raft().membership().voters;
        let is_original = voters.is_empty() || voters.iter().map(|voter| voter.0 as usize).eq(0..LEARNER);
        if is_original || !ha.generation.is_first() {
            return Ok(());
        }
        Err(format!("n{member} has taken the voters {voters:?} of another generation"))
    }

    /// A log has only messages that were sent to its generation, or that the new group had when it was restored.
    pub(super) fn check_logs_are_separate(&self) -> Result<(), String> {
        for member in 0..MEMBERS {
            let own = self.generation_file(member).generation;
            let is_foreign = |number: &usize| self.mode.sent[*number] != own && *number >= self.mode.inheritable;
            if let Some(number) = self.messages_in_log(member).into_iter().find(is_foreign) {
                return Err(format!("n{member} has message {number} of another generation"));
            }
        }
        Ok(())
    }

    /// The chosen generation serves all that it has acknowledged, and the rest is there too or in a quarantine.
    pub(super) fn check_acknowledged(&self, kept: Generation) -> Result<(), String> {
        let served = self.messages_in_log(self.leader_of(kept).unwrap());
        let quarantine = |member: usize| self.members[member].config.store.root.join(QUARANTINE);
        let quarantined =
            BTreeSet::from_iter((0..MEMBERS).flat_map(|member| self.messages_in(member, &quarantine(member))));
        for (number, generation) in &self.mode.acknowledged {
            if !served.contains(number) && (*generation == kept || !quarantined.contains(number)) {
                return Err(format!("message {number}, which generation {generation} has acknowledged, is lost"));
            }
        }
        Ok(())
    }
}
