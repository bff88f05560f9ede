//! The start of a member's host, which asks the members that it can reach before it opens its store.

use mqcontainer_env::Disk as _;
use mqcontainer_protocol::generation::{ReplicaReport, Stage};
use mqcontainer_quorum::generation::{Applicant, Decision};
use mqcontainer_replication::generation_file::{GenerationFile, adopt};

use super::{Bug, MEMBERS, World};
use crate::disk::Crash;

/// The pause before a member that stays out asks again.
const PAUSE_MILLIS: i64 = 200;

impl World {
    pub(super) fn generation_file(&self, member: usize) -> GenerationFile {
        GenerationFile::load(&self.members[member].disk, &self.members[member].config).unwrap()
    }

    fn is_empty(&self, member: usize) -> bool {
        let (config, disk) = (&self.members[member].config, &self.members[member].disk);
        disk.exists(&config.store.resync_marker()) || !disk.exists(&config.epoch_file())
    }

    pub(super) fn shut_down(&mut self, member: usize) {
        if self.processes[member].is_up {
            self.crash(member, Crash::Process);
        }
        let state = &mut self.members[member].state;
        (state.stage, state.boots) = (None, state.boots + 1);
    }

    /// Starts the host, unless it runs.
    pub(super) fn boot(&mut self, member: usize) {
        if self.members[member].state.stage.is_none() {
            self.members[member].state.stage = Some(Stage::Asking);
            let latency = self.io_rng.signed_below(30);
            self.ask_after(member, latency);
        }
    }

    fn ask_after(&mut self, member: usize, millis: i64) {
        let boots = self.members[member].state.boots;
        self.schedule(millis, move |world| {
            if world.members[member].state.boots == boots {
                world.ask(member);
            }
        });
    }

    fn report_of(&self, member: usize) -> Option<ReplicaReport> {
        let stage = self.members[member].state.stage?;
        Some(ReplicaReport {
            name: "g".to_owned(),
            address: self.processes[member].address.clone(),
            generation: self.generation_file(member).generation,
            stage: if self.is_leader(member) { Stage::Master } else { stage },
            has_data: !self.is_empty(member),
        })
    }

    fn ask(&mut self, member: usize) {
        let is_asked = |other: &usize| {
            *other != member && self.can_connect(member, *other) && self.bug != Some(Bug::IgnoreGenerations)
        };
        let reports = Vec::from_iter((0..MEMBERS).filter(is_asked).filter_map(|other| self.report_of(other)));
        let (config, disk) = (&self.members[member].config, &self.members[member].disk);
        let file = self.generation_file(member);
        let decision = match Applicant::new(config, file, self.is_empty(member)).decide(&reports) {
            Decision::StayOut(_) if self.bug == Some(Bug::IgnoreGenerations) => Decision::Join,
            decision => decision,
        };
        self.trace(|| format!("n{member} with {file:?} decides on {decision:?}"));
        if let Some(updated) = decision.updated_file(file) {
            updated.save(disk, config).unwrap();
        }
        if let Decision::Adopt(generation) = decision {
            adopt(disk, config, generation, self.wall()).unwrap();
            self.coverage.record_times("generations adopted", (generation != file.generation).into());
        }
        self.members[member].state.stage = Some(decision.stage());
        match decision.stage() {
            Stage::Superseded => self.coverage.record("members superseded"),
            Stage::Excluded => self.coverage.record("members excluded"),
            _ => return self.open_store(member),
        }
        self.ask_after(member, PAUSE_MILLIS);
    }

    fn open_store(&mut self, member: usize) {
        // The founding survey asks the members of the group, of which a file with one host lists no other.
        self.members[member].group = usize::from(self.members[member].config.listed_replicas.is_empty());
        self.release(member);
        self.members[member].group = 0;
        self.processes[member].is_held = true;
    }
}
