//! Operators: members come and go, another one is to lead. All of it through `updateBrokerConfig`, as `mqadmin` does it.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::raft::MemberId;

use super::clients::Asked;
use super::{Happening, World, member};

impl World {
    pub(super) fn operate(&mut self) {
        let Some(pause) = self.draws.operate_pause.filter(|_| self.faulty) else { return };
        let pause = pause / 4 + self.chance.below(pause);
        self.happens(i64::try_from(pause).unwrap(), Happening::Operate);
        let Some(leader) = self.leader() else { return };
        let other = usize::try_from(self.chance.below(self.nodes.len() as u64)).unwrap();
        let Some(living) = &self.nodes[leader].life else { return };
        let Some(group) = living.machine.core.leadership.in_group() else { return };
        let present = group.raft().membership().clone();
        let (mut voters, mut learners) = (present.voters.clone(), present.learners.clone());
        let id = MemberId(u32::try_from(other).unwrap());
        let mut preferred = None;
        let dice = self.chance.below(100);
        match (voters.contains(&id), learners.contains(&id)) {
            (true, _) if dice < 40 => preferred = Some(id),
            (true, _) if voters.len() > 1 => {
                voters.remove(&id);
                self.coverage.met(if other == leader { "leaders removed" } else { "operators' wishes" });
            }
            (false, true) if dice < 70 => {
                learners.remove(&id);
                voters.insert(id);
                self.coverage.met("learners made voters");
            }
            (false, true) => drop(learners.remove(&id)),
            (false, false) if dice < 70 => drop(learners.insert(id)),
            (false, false) => drop(voters.insert(id)),
            _ => return,
        }
        let all = voters.iter().chain(&learners).map(|member| member.0 as usize);
        let mut text = format!("dLegerPeers={}\n", member::peers(all));
        let learners: Vec<String> = learners.iter().map(ToString::to_string).collect();
        text += &format!("raft.learners={}\n", learners.join(";"));
        text += &format!("preferredLeaderId={}\n", preferred.map(|id| id.to_string()).unwrap_or_default());
        self.tell(|| format!("an operator wants of n{leader}: {}", text.replace('\n', " ")));
        let command =
            Command { code: request::UPDATE_BROKER_CONFIG, body: text.into_bytes().into(), ..Command::default() };
        self.ask(leader, command, Asked::Wish);
    }
}
