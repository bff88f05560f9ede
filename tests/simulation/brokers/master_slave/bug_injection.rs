//! Injects the bugs of a master and its slaves, by altering their inputs, effects and files.

use mqcontainer_broker::basics::scan::Scan;
use mqcontainer_protocol::codes::request;
use mqcontainer_replication::LinkEvent;

use super::*;

impl World {
    /// Returns the input that the member receives for an event of its link.
    pub(super) fn inject_into_link_event(&mut self, member: usize, mut event: LinkEvent) -> Option<Input> {
        let wall = self.clock(member).wall;
        let RunningBroker { machine, state, .. } = self.members[member].running.as_mut().unwrap();
        match (self.bug, &mut event) {
            (Some(Bug::TrustInflatedReports), LinkEvent::FollowerAcked { end, .. }) if self.io_rng.percent(5) => {
                *end = *end + 5_000;
            }
            (Some(Bug::FlipBit), LinkEvent::Received { bytes, .. }) if bytes.len() > 60 && self.io_rng.percent(1) => {
                let mut flipped = bytes.to_vec();
                // Byte 50 of a record is in the born host, which no CRC covers.
                flipped[50] ^= 1;
                *bytes = flipped.into();
            }
            (Some(Bug::RejectUnusualProperties), LinkEvent::Received { bytes, .. })
                if bytes.windows(8).any(|window| window == b"__CRC32#") =>
            {
                state.refused_writes += 1;
                return None;
            }
            // These two write to the store directly, and so bypass the broker's decision.
            (Some(Bug::SkipQueueEndsQuery), LinkEvent::Received { at, bytes, .. })
                if at.0 > 0 && machine.store.written().0 == 0 =>
            {
                machine.store.append_replicated(*at, bytes.clone(), wall).ok()?;
                return Some(Input::Event(Event::Replication(event)));
            }
            (Some(Bug::SkipQuarantine), LinkEvent::Truncate { to, .. }) => {
                state.refused_writes += u64::from(machine.store.truncate(*to).is_err());
                return None;
            }
            _ => {}
        }
        Some(Input::Replication(event))
    }

    pub(super) fn inject_after_turn(&mut self, member: usize, effects: &mut TurnEffects) {
        let now = self.clock(member);
        let running = self.members[member].running.as_mut().unwrap();
        running.log.rejected_writes += running.state.refused_writes;
        match self.bug {
            Some(Bug::RespondBeforeFlush) => {
                running.inputs.push(Input::Event(Event::Flushed(running.machine.store.written())));
                running.continue_turn(now, effects);
            }
            Some(Bug::AcceptFollowersEarly) => running.log.accepts_followers = true,
            Some(Bug::SendNothingNew) => running.log.end = running.log.end.min(PhysicalOffset(40_000)),
            Some(Bug::RespondTwice) if self.io_rng.percent(2) => {
                effects.replies.extend(effects.replies.last().cloned())
            }
            Some(Bug::SkipPreOnlineComparison) => {
                for call in effects.calls.extract_if(.., |call| call.command.code == request::GET_BROKER_EPOCH_CACHE) {
                    let event = Event::CallCompleted { then: call.then, response: Ok(Command::default()) };
                    self.push_event_after(member, 1, event);
                }
            }
            Some(Bug::TrustWallClock) => effects.scans.drain(..).for_each(|scan| self.scan_by_wall_clock(member, scan)),
            _ => {}
        }
    }

    /// Withholds the result of a scan until its first delayed message is due by the wall clock.
    fn scan_by_wall_clock(&mut self, member: usize, scan: Arc<dyn Scan<Event>>) {
        match scan.run(&self.store(member).view()) {
            Event::DelayQueueRead { entries: Ok(entries), .. }
                if entries.first().is_some_and(|entry| entry.due > self.clock(member).wall) =>
            {
                self.schedule_in(member, 1_000, move |world| world.scan_by_wall_clock(member, scan));
            }
            event => self.push_event_after(member, 1, event),
        }
    }

    /// Alters the leader's files before a restart, to imitate the effect of the injected bug.
    pub(super) fn inject_bug_before_start(&mut self, disk: &SimDisk) {
        let config = Arc::clone(&self.members[LEADER].config);
        let last_acknowledged_offset = self.mode.load.acknowledged.last().map_or(0, |message| message.physical_offset);
        let segment = i64::try_from(config.store.commit_log_file_bytes).unwrap();
        let path = config
            .store
            .commit_log
            .join(format!("{:020}", last_acknowledged_offset - last_acknowledged_offset % segment));
        let offset_in_file = u64::try_from(last_acknowledged_offset % segment).unwrap();
        match self.bug {
            Some(Bug::StopRecoveryEarly) if last_acknowledged_offset > 0 => {
                let file = disk.open(&path, OpenMode::Existing).unwrap();
                file.zero(offset_in_file, segment.unsigned_abs() - offset_in_file).unwrap();
            }
            Some(Bug::LyingDisk) if last_acknowledged_offset > 0 => {
                let file = disk.open(&path, OpenMode::Existing).unwrap();
                file.zero(offset_in_file, 64).unwrap();
            }
            Some(Bug::DeleteBeforeCheckpoint) => {
                let expired =
                    retention::log_files(disk, &config, last_acknowledged_offset - last_acknowledged_offset % segment);
                expired.iter().for_each(|path| disk.remove(path).unwrap());
            }
            Some(Bug::RestartQueueAtZero) => self.delete_quiet_queue_files(disk),
            Some(Bug::ReuseEpoch) => {
                let path = config.store.epoch_file();
                let text = String::from_utf8(disk.read(&path).unwrap()).unwrap();
                // Remove the newest epoch. The file has a count, a checksum, and then one line per epoch.
                let epoch_lines: Vec<&str> = text.lines().skip(2).collect();
                let kept = &epoch_lines[..epoch_lines.len().saturating_sub(1)];
                let content = format!("{}\n0\n{}\n", kept.len(), kept.join("\n"));
                disk.replace(&path, content.trim_end().as_bytes(), None).unwrap();
            }
            _ => {}
        }
    }
}
