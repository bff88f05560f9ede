//! Simulated operators who add and remove members of a DLedger group and transfer leadership. Like `mqadmin`, they use
//! `updateBrokerConfig`.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::raft::MemberId;

use super::{World, member};

impl World {
    /// Picks a random member and asks the leader to change its role (voter, learner or none) or to transfer leadership
    /// to it. Schedules the next change.
    pub(super) fn reconfigure_group(&mut self) {
        let Some(pause) = self.mode.scenario.reconfiguration_pause.filter(|_| self.is_fault_phase) else { return };
        let pause = pause / 4 + self.fault_rng.below(pause);
        self.schedule(i64::try_from(pause).unwrap(), World::reconfigure_group);
        let Some(leader) = self.leader() else { return };
        let target_member = self.fault_rng.index(self.members.len());
        let Some(running) = &self.members[leader].running else { return };
        let Some(group) = running.machine.core.ha.dledger_member() else { return };
        let current = group.raft().membership().clone();
        let (mut voters, mut learners) = (current.voters.clone(), current.learners.clone());
        let id = MemberId(u32::try_from(target_member).unwrap());
        let mut preferred_leader = None;
        let random_percentile = self.fault_rng.below(100);
        // The pair says whether the target is currently a voter and whether it is a learner.
        match (voters.contains(&id), learners.contains(&id)) {
            (true, _) if random_percentile < 40 => preferred_leader = Some(id),
            (true, _) if voters.len() > 1 => {
                voters.remove(&id);
                self.coverage.record(if target_member == leader {
                    "leaders removed"
                } else {
                    "operator reconfigurations"
                });
            }
            (false, true) if random_percentile < 70 => {
                learners.remove(&id);
                voters.insert(id);
                self.coverage.record("learners made voters");
            }
            (false, true) => drop(learners.remove(&id)),
            (false, false) if random_percentile < 70 => drop(learners.insert(id)),
            (false, false) => drop(voters.insert(id)),
            _ => return,
        }
        let all_members = voters.iter().chain(&learners).map(|member| member.0 as usize);
        let mut properties = format!("dLegerPeers={}\n", member::peers(all_members));
        let learners: Vec<String> = learners.iter().map(ToString::to_string).collect();
        properties += &format!("raft.learners={}\n", learners.join(";"));
        properties += &format!("preferredLeaderId={}\n", preferred_leader.map(|id| id.to_string()).unwrap_or_default());
        self.trace(|| format!("an operator reconfigures n{leader}: {}", properties.replace('\n', " ")));
        let command =
            Command { code: request::UPDATE_BROKER_CONFIG, body: properties.into_bytes().into(), ..Command::default() };
        self.request(leader, command, |world, response| {
            let is_refused = response.code != 0;
            world.coverage.record(if is_refused {
                "operator reconfigurations refused"
            } else {
                "operator reconfigurations"
            });
        });
    }
}
