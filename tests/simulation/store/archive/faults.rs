//! The fault phase: each action is a piece of load or a fault, followed by some of one member's background work.

use mqcontainer_env::{Disk, ObjectStore};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_store::{FloorLimits, TopicRetention};

use super::member::{Member, Step};
use super::network::Damage;
use super::world::{EXPIRING_DISK_USAGE, LONG_RETENTION, QUEUES, StartedStep, TOPICS, World};
use crate::disk::Crash;
use crate::store::world::path;

/// Disk usages at which no file is deleted, expired files are, and all closed files are.
const DISK_USAGES: [f64; 4] = [0.5, EXPIRING_DISK_USAGE, EXPIRING_DISK_USAGE, 0.88];

impl World {
    /// Takes one action. Returns a step that the caller must run.
    pub fn act(&mut self) -> Option<StartedStep> {
        self.actions_left = self.actions_left.checked_sub(1)?;
        self.now += self.rng.between(0, 2_000);
        self.network.state().is_bucket_down = self.now < self.outage_ends_at;
        self.network.apply_late_changes(4);
        let member = self.rng.index(self.members.len());
        match self.rng.below(100) {
            0..50 if self.leader.is_some() => self.add_load(),
            50..62 if self.members[member].has_matching_log() => self.check_random_reads(member),
            62..74 if self.rng.percent(self.scenario.fault_percent) => self.inject_fault(member),
            74..100 if self.leader.is_none() => self.elect(),
            74..78 if self.scenario.has_mistakes => self.make_mistake(member),
            78..84 => self.run_copy(),
            _ => {}
        }
        let member = self.rng.index(self.members.len());
        self.work_in_background(member)
    }

    pub fn actions_during_request(&mut self) -> u64 {
        if self.scripted_action_delay > 0 {
            self.scripted_action_delay -= 1;
        } else if let Some(action) = self.scripted_action.take() {
            action(self);
        }
        match self.rng.percent(self.scenario.slow_percent) {
            true if self.rng.percent(10) => self.rng.below(80),
            true => self.rng.below(6),
            false => 0,
        }
    }

    fn add_load(&mut self) {
        let topic = TOPICS[self.rng.index(TOPICS.len())];
        match self.rng.below(100) {
            0..4 => {
                let stored_before = Some(Millis(self.now - self.rng.between(30_000, 400_000)));
                self.enforce_limits(topic, FloorLimits { stored_before, bytes_to_keep: None });
            }
            4..8 => {
                let stored_before = self.rng.percent(30).then(|| Millis(self.now - self.rng.between(0, 400_000)));
                let bytes_to_keep = Some(self.rng.between(1, 50_000));
                self.enforce_limits(topic, FloorLimits { stored_before, bytes_to_keep });
            }
            8 if self.rng.percent(60) => self.purge(topic),
            9 if self.rng.percent(60) => self.delete_topic(topic),
            10..12 => {
                let retentions = [
                    None,
                    Some(LONG_RETENTION),
                    Some(TopicRetention { millis: Some(3_600_000), bytes: None }),
                    Some(TopicRetention { bytes: Some(1 << 20), ..LONG_RETENTION }),
                ];
                let retention = retentions[self.rng.index(retentions.len())];
                self.set_retention(topic, retention);
            }
            _ => {
                for _ in 0..self.rng.within(1..=3) {
                    // The last topic is quiet, so that its queues often have no message in the log.
                    let topic = TOPICS[self.rng.index(20) * 9 / 85];
                    let queue = self.rng.below(QUEUES as u64) as i32;
                    let body_bytes = self.rng.within(1..=800);
                    self.send(topic, queue, body_bytes);
                }
            }
        }
    }

    fn inject_fault(&mut self, member: usize) {
        let may_end = self.members[member].process.is_some() && !self.members[member].is_in_step();
        let until = self.now + self.rng.between(0, 90_000);
        match self.rng.below(20) {
            0..2 if may_end => {
                let disk = self.members[member].disk.clone();
                for job in std::mem::take(&mut self.members[member].process().jobs) {
                    disk.crash_after_changes(self.rng.below(12), |disk| drop(job.run(disk)));
                }
                self.crash_at_random(member);
            }
            2 if may_end => self.restart_gracefully(member),
            3..7 => self.elect(),
            7..9 => {
                let keeps_directory = self.rng.percent(30);
                self.wipe(member, keeps_directory);
            }
            9..12 => self.members[member].lags_until = until,
            12 => self.members[member].step_waits_until = until,
            13 => self.outage_ends_at = until,
            14..17 => self.members[member].disk.set_used_ratio(Some(DISK_USAGES[self.rng.index(DISK_USAGES.len())])),
            17 => self.damage_object(),
            18..20 if self.scenario.switches_to_bucket && self.actions_left < 300 => self.switch_to_bucket(),
            _ => {}
        }
    }

    pub fn restart_gracefully(&mut self, member: usize) {
        self.stop_gracefully(member);
        self.start(member);
        self.coverage.record("graceful restarts");
    }

    pub fn crash_at_random(&mut self, member: usize) {
        let crash = if self.rng.percent(50) { Crash::Power } else { Crash::Process };
        self.coverage.record_if(crash == Crash::Power, "power failures");
        self.crash(member, crash);
        self.members[member].down_until = self.now + self.rng.between(0, 20_000);
        // Only the consume queue knows the max offset of a queue whose last message the log has lost, or may still lose.
        if self.rng.percent(60) && !self.members[member].has_lost_records && !self.may_lose_a_whole_queue(member) {
            self.trace(|| format!("n{member} loses its queues"));
            self.members[member].disk.remove_dir(&path("consumequeue")).unwrap();
            self.coverage.record("queues rebuilt");
        }
    }

    /// Elects any member, even one that is behind. One that still awaits its archive is preferred.
    pub fn elect(&mut self) {
        let mut candidates = self.electable_members();
        candidates.retain(|member| Some(*member) != self.leader);
        let incomplete = candidates.iter().find(|member| self.members[**member].view().awaits_archive());
        if let Some(member) = incomplete.or(candidates.get(self.rng.index(candidates.len()))) {
            self.promote(*member);
        }
    }

    /// A missing manifest is left out, because a replica that has never seen it cannot notice its absence.
    fn damage_object(&mut self) {
        let mut network = self.network.state();
        let index = self.rng.index(network.objects.len());
        let Some((name, object)) = network.objects.iter_mut().nth(index) else { return };
        // An object that reappears may have been missed by the deletion of its upload.
        object.has_arrived_late |= object.damage == Some(Damage::Missing);
        object.damage = Some(match name.starts_with("data/") && self.rng.percent(50) {
            true => Damage::Missing,
            false => Damage::FlippedBit { at: self.rng.index(object.content.len()) },
        });
        self.trace(|| format!("{name} is damaged: {:?}", object.damage));
    }

    /// Restarts all members with the bucket. Each must have its whole archive, because a replica that uses a bucket
    /// copies nothing from other directories.
    pub fn switch_to_bucket(&mut self) {
        let is_ready = |member: &Member| {
            member.process.is_some() && member.log_start.is_some() && !member.is_in_step() && !member.is_incomplete()
        };
        if self.uses_bucket || !self.members.iter().all(is_ready) {
            return;
        }
        self.trace(|| "the group switches to the bucket".to_owned());
        self.uses_bucket = true;
        for member in 0..self.members.len() {
            self.coverage.record_if(self.members[member].has_local_data(), "switches of a used directory to a bucket");
            self.restart_gracefully(member);
            let objects = self.members[member].archive_directory().list("data").unwrap();
            self.objects_to_move.extend(objects.into_iter().map(|object| object.name));
        }
    }

    fn work_in_background(&mut self, index: usize) -> Option<StartedStep> {
        let now = self.clocks();
        if self.members[index].process.is_none() {
            if self.members[index].down_until <= self.now {
                self.start(index);
            }
            return None;
        }
        if self.members[index].lags_until <= self.now {
            self.replicate(index);
        }
        let member = &mut self.members[index];
        member.poll(now);
        let job_count = member.process().jobs.len();
        if self.rng.percent(70) {
            member.finish_jobs(now);
        } else if job_count > 0 {
            member.run_job(self.rng.index(job_count), now);
        }
        if member.step_waits_until > self.now {
            return None;
        }
        if matches!(member.process().step, Step::Done(_)) {
            self.advance_step(index);
            self.members[index].poll(now);
        }
        let is_nested = self.members.iter().any(|member| member.is_in_step());
        let mut step = self.advance_step(index)?;
        self.coverage.record_if(is_nested, "steps within another step");
        if self.rng.percent(self.scenario.fault_percent) && self.rng.percent(3) {
            step.fatal_change = Some(self.rng.below(30));
            self.members[index].process().connection.die_after_requests(self.rng.below(10));
        }
        Some(step)
    }
}
