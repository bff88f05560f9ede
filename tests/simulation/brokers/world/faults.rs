//! Load, and what goes wrong.

use super::*;
use crate::brokers::invariants::owned;
use crate::brokers::load::Message;

/// A job that ends with its machine has made fewer changes to the disk.
const CHANGES_MAX: u64 = 12;
/// As many changes as a start makes, or more.
const STEPS_MAX: u64 = 30;

impl World {
    pub(super) fn produce(&mut self) -> Result<(), String> {
        if self.healing {
            return Ok(());
        }
        let pause = 1 + i64::try_from(self.producers.below(80)).unwrap();
        self.happens(pause, Happening::Produce);
        let now = self.time(LEADER);
        let Some(living) = &mut self.members[LEADER].life else { return Ok(()) };
        // As the actor takes all that has come since its last turn.
        let most = if self.producers.percent(5) { 40 } else { 3 };
        for _ in 0..=self.producers.below(most) {
            let Message { command, body, level } = self.load.message(now.wall.0, &mut self.producers);
            if let Some(level) = level {
                self.delays.sent(body.clone(), level, now);
            }
            self.load.asked(living.request(command).0, body, level);
        }
        self.take_turn(LEADER)
    }

    pub(super) fn fault(&mut self) -> Result<(), String> {
        if self.healing {
            return Ok(());
        }
        let pause = 200 + i64::try_from(self.faults.below(2_500)).unwrap();
        self.happens(pause, Happening::Fault);
        let member = usize::try_from(self.faults.below(self.members.len() as u64)).unwrap();
        let node = self.members[member].node;
        self.set_clock(node);
        match self.faults.below(11) {
            0..=2 => self.crash_node(node),
            3 => {
                // One broker dies, its neighbours go on.
                self.die(member);
                let pause = i64::try_from(self.faults.below(2_000)).unwrap();
                self.happens(pause, Happening::Start { member });
            }
            4 | 5 => {
                let other = self.members[usize::try_from(self.faults.below(self.members.len() as u64)).unwrap()].node;
                self.network.cut(node, other);
                if self.faults.percent(60) {
                    self.network.cut(other, node);
                }
                self.coverage.cuts_of_ways += 1;
                let pause = i64::try_from(self.faults.below(6_000)).unwrap();
                self.happens(pause, Happening::Heal);
            }
            6 | 7 => {
                for link in self.network.links.keys().copied().collect::<Vec<_>>() {
                    if self.faults.percent(50) {
                        self.break_link(link);
                    }
                }
            }
            8 => self.disks[node].fail_syncs(1),
            10 if self.bug.is_none_or(|bug| bug == Bug::OpenForeign) => self.mix_folders_up(member),
            _ if self.changes_disks && self.faults.percent(50) => self.change_disk(),
            _ => self.clean(member)?,
        }
        Ok(())
    }

    /// Now and then a wall clock is set, up to an hour ahead or behind.
    fn set_clock(&mut self, node: usize) {
        if self.times.percent(10) {
            self.clocks[node] = i64::try_from(self.times.below(7_200_000)).unwrap() - 3_600_000;
            self.delays.clock_set(node, self.now, self.clocks[node]);
            self.coverage.clocks += 1;
        }
    }

    /// The jobs of a member end with its machine or process, in the midst of their work.
    fn interrupt_jobs(&mut self, member: usize) {
        let Member { life: Some(Life { number: life, .. }), node, .. } = &self.members[member] else { return };
        let (life, disk) = (*life, self.disks[*node].clone());
        let is_its = |_: &(i64, u64), what: &mut Happening| {
            let Happening::Job { member: whose, life: then, .. } = what else { return false };
            (*whose, *then) == (member, life)
        };
        let jobs: Vec<Happening> = self.queue.extract_if(.., is_its).map(|(_, what)| what).collect();
        for what in jobs {
            if let Happening::Job { job, .. } = what
                && self.interrupted.percent(50)
            {
                disk.end_within(self.interrupted.below(CHANGES_MAX), |disk| drop(job.run(disk)));
            }
        }
    }

    pub(super) fn crash_node(&mut self, node: usize) {
        let power = self.faults.percent(60);
        if power {
            self.coverage.power_failures += 1;
        } else {
            self.coverage.process_crashes += 1;
        }
        let pause = i64::try_from(self.faults.below(3_000)).unwrap();
        for member in 0..self.members.len() {
            if self.members[member].node != node {
                continue;
            }
            self.interrupt_jobs(member);
            self.die(member);
            if power {
                self.forget_given_up(member);
            }
            self.happens(pause, Happening::Start { member });
            let asynchronous = self.members[member].config.store.flush.disk == FlushDiskType::Async;
            if power && member == LEADER && asynchronous {
                self.promised = 0;
            }
        }
        self.tell(|| format!("machine {node} dies, with its page cache: {power}"));
        self.disks[node].crash(if power { Crash::Power } else { Crash::Process });
    }

    /// A broker is gone from one moment to the next.
    pub(super) fn die(&mut self, member: usize) {
        if self.members[member].life.take().is_none() {
            return;
        }
        self.members[member].wakes = None;
        if member == LEADER {
            self.load.died();
        }
        self.unlist(member);
        let links = self.network.links.iter().filter(|(_, link)| link.follower == member || link.leader == member);
        for link in links.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.break_link(link);
        }
    }

    /// Somebody works at its disk for so long.
    pub(super) fn starts_after(&mut self, member: usize, pause: i64) {
        self.back[member] = self.now + pause;
        self.happens(pause, Happening::Start { member });
    }

    /// Its machine or its process ends again while a member opens what it has.
    fn ends_while_it_starts(&mut self, member: usize) -> bool {
        let is_planted = self.bug.is_some() || self.folders.is_wrong(member);
        if self.healing || is_planted || !self.interrupted.percent(10) {
            return false;
        }
        let node = self.members[member].node;
        let (now, seed, changes) = (self.time(member), self.interrupted.next(), self.interrupted.below(STEPS_MAX));
        self.tell(|| format!("{member} starts, and ends after {changes} changes to its disk"));
        let disk = self.disks[node].clone();
        disk.end_within(changes, |disk| drop(self.members[member].start(disk, now, seed, None)));
        self.members[member].life = None;
        self.crash_node(node);
        true
    }

    pub(super) fn start(&mut self, member: usize) -> Result<(), String> {
        if self.members[member].life.is_some() || self.now < self.back[member] {
            return Ok(());
        }
        if self.ends_while_it_starts(member) {
            return Ok(());
        }
        self.coverage.restarts += 1;
        let is_wrong = self.folders.is_wrong(member);
        let node = self.members[member].node;
        let disk = self.disks[node].clone();
        if member == LEADER && self.members[member].lives > 0 && !is_wrong {
            self.plant_before_start(&disk);
        }
        if !is_wrong {
            self.damage_before_start(member, &disk);
        }
        self.forget_owner(member, &disk);
        let (now, seed) = match self.bug {
            // Numbers come from the clock and from chance, so both repeat themselves.
            Some(Bug::ReuseEpoch) if member == LEADER => (Now { wall: Millis(BEGIN), ..self.time(member) }, 7),
            _ => (self.time(member), self.pool.next()),
        };
        if let Err(error) = self.members[member].start(&disk, now, seed, self.bug) {
            // A disk that fails while the store opens: again, as the supervisor would.
            self.tell(|| format!("{member} does not start: {error}"));
            if !is_wrong {
                self.happens(500, Happening::Start { member });
            }
            return Ok(());
        }
        if is_wrong {
            return owned::check(member, true, true);
        }
        if let Some(living) = &self.members[member].life {
            self.tell(|| format!("{member} starts: {} {:?}", living.machine.store.written(), living.log.epochs.list()));
        }
        if member == LEADER
            && let Some(living) = &self.members[member].life
        {
            acknowledged::check(living.machine.store.written().0, self.promised)?;
        }
        self.begin_part(member);
        self.turn(member)
    }

    pub(super) fn plant_before_start(&mut self, disk: &SimDisk) {
        let broker = std::sync::Arc::clone(&self.members[LEADER].config);
        let last = self.load.acknowledged.last().map_or(0, |message| message.physical);
        let segment = i64::try_from(broker.store.commit_log_file_bytes).unwrap();
        let path = broker.store.commit_log.join(format!("{:020}", last - last % segment));
        let within = u64::try_from(last % segment).unwrap();
        match self.bug {
            Some(Bug::StopRecoveryEarly) if last > 0 => {
                let file = disk.open(&path, OpenMode::Existing).unwrap();
                file.zero(within, segment.unsigned_abs() - within).unwrap();
            }
            Some(Bug::LyingDisk) if last > 0 => {
                let file = disk.open(&path, OpenMode::Existing).unwrap();
                file.zero(within, 64).unwrap();
            }
            Some(Bug::CleanUnsettled) => {
                let expired = cleaning::log_files(disk, &broker, last - last % segment);
                expired.iter().for_each(|path| disk.remove(path).unwrap());
            }
            Some(Bug::CountFromZero) => self.forget_quiet_queues(disk),
            Some(Bug::ReuseEpoch) => {
                let path = broker.store.epoch_file();
                let text = String::from_utf8(disk.read(&path).unwrap()).unwrap();
                let lines: Vec<&str> = text.lines().skip(2).collect();
                let kept = &lines[..lines.len().saturating_sub(1)];
                let content = format!("{}\n0\n{}\n", kept.len(), kept.join("\n"));
                disk.replace(&path, content.trim_end().as_bytes(), None).unwrap();
            }
            _ => {}
        }
    }

    pub(super) fn heal(&mut self) {
        for (link, way, message) in self.network.heal() {
            self.send(link, way, message);
        }
        if self.healing {
            for member in 0..self.members.len() {
                self.happens(0, Happening::Start { member });
            }
        }
    }
}
