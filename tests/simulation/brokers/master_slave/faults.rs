//! The load of a master and its slaves, and the choice of their faults.

use mqcontainer_config::FlushDiskType;

use super::*;
use crate::brokers::load::Message;

impl World {
    /// Sends a random number of messages to the leader and schedules the next sends.
    pub(super) fn produce(&mut self) {
        if !self.is_fault_phase {
            return;
        }
        let pause = 1 + self.load_rng.signed_below(80);
        self.schedule(pause, World::produce);
        if self.members[LEADER].running.is_some() {
            // A broker handles all waiting requests together in one turn.
            let max_batch = if self.load_rng.percent(5) { 40 } else { 3 };
            (0..=self.load_rng.below(max_batch)).for_each(|_| self.send_message());
        }
    }

    pub(super) fn send_message(&mut self) {
        self.send_message_if(|_| true);
    }

    pub(super) fn send_message_if(&mut self, is_wanted: impl Fn(&Message) -> bool) {
        let (wall, id) = (self.clock(LEADER).wall, self.next_id());
        let message = self.mode.load.next_message(wall.0, self.uses_light_queues, &mut self.load_rng);
        if !is_wanted(&message) {
            return;
        }
        let Message { command, body, level } = message;
        if let Some(level) = level {
            self.mode.delayed_messages.record_send(body.clone(), level, self.now, wall);
        }
        self.mode.load.on_request(id, body, level);
        self.request(LEADER, command, move |world, response| world.on_send_response(id, &response));
    }

    pub(super) fn inject_fault(&mut self) {
        if !self.is_fault_phase {
            return;
        }
        let pause = 200 + self.fault_rng.signed_below(2_500);
        self.schedule(pause, World::inject_fault);
        let (member, other) = (self.fault_rng.index(self.members.len()), self.fault_rng.index(self.members.len()));
        if self.fault_rng.percent(10) {
            let offset = self.fault_rng.between(-3_600_000, 3_600_000);
            self.members_on_host_of(member).into_iter().for_each(|member| self.set_wall_clock(member, offset));
            self.coverage.record("wall clock jumps");
        }
        match self.fault_rng.below(11) {
            0..=2 => MasterSlave::crash_host(self, member),
            3 => self.kill_broker(member, 2_000),
            4 | 5 => {
                match self.fault_rng.percent(60) {
                    true => self.cut_link(member, other),
                    false => self.partition_one_way(member, other),
                }
                let duration = self.fault_rng.signed_below(6_000);
                self.schedule(duration, World::heal_partitions);
            }
            6 | 7 => (0..self.members.len()).for_each(|member| self.break_links(member, 30)),
            8 => self.members[member].disk.fail_syncs(1),
            10 if self.bug.is_none_or(|bug| bug == Bug::OpenForeignStore) => self.mount_foreign_store(member),
            _ if self.mode.changes_disks && self.fault_rng.percent(50) => self.change_leader_disk(),
            _ => self.run_retention(member),
        }
    }

    fn members_on_host_of(&self, member: usize) -> Vec<usize> {
        (0..self.members.len()).filter(|other| self.processes[*other].host == self.processes[member].host).collect()
    }

    /// Crashes all brokers of a member's host, and schedules their restart.
    pub(super) fn crash_host_of(&mut self, member: usize, crash: Crash) {
        let (members, pause) = (self.members_on_host_of(member), self.fault_rng.signed_below(3_000));
        members.iter().for_each(|member| self.interrupt_disk_work(*member));
        self.members[member].disk.crash(crash);
        for member in members {
            self.exit(member, crash);
            self.start_after(member, pause);
            if crash == Crash::Power {
                self.forget_discarded(member);
                // With ASYNC_FLUSH, the leader may lose any acknowledged message.
                if member == LEADER && self.members[member].config.store.flush.disk == FlushDiskType::Async {
                    self.mode.required_end = 0;
                }
            }
        }
    }

    /// Stops one broker abruptly while the others on its host continue. It restarts within `millis`.
    pub(super) fn kill_broker(&mut self, member: usize, millis: u64) {
        self.exit(member, Crash::Process);
        let pause = self.fault_rng.signed_below(millis);
        self.start_after(member, pause);
    }

    /// Keeps the member down for `pause` ms, while the operator works on its disk, and then starts it.
    pub(super) fn restart_after(&mut self, member: usize, pause: i64) {
        self.processes[member].down_until = self.now + pause;
        self.start_after(member, pause);
    }
}
