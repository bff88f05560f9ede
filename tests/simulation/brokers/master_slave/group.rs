//! What a master and its slaves learn from outside their links: the members that a simulated NameServer lists, and the
//! master's progress, which the slaves poll.

use mqcontainer_broker::{FetchedTable, UpstreamStatus};
use mqcontainer_protocol::body::stats::HaRuntimeInfo;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::json;

use super::*;

/// The interval at which the brokers fetch the member list, and at which a slave polls its master.
const POLL_INTERVAL_MILLIS: i64 = 1_000;
const QUERY_TIMEOUT_MILLIS: i64 = 3_000;

/// The NameServer's member list.
pub(super) struct Group {
    rng: SeededRng,
    /// Milliseconds without a heartbeat after which the NameServer drops a member.
    expiry_millis: i64,
    /// The time at which each member's registration expires.
    listed_until: Vec<i64>,
}

impl Group {
    pub(super) fn new(members: usize, mut rng: SeededRng) -> Group {
        Group { expiry_millis: 2_000 + rng.signed_below(8_000), rng, listed_until: vec![0; members] }
    }

    /// Possibly unregisters a crashed broker at once, as if the NameServer saw its connection close.
    pub(super) fn on_exit(&mut self, member: usize) {
        if self.rng.percent(50) {
            self.listed_until[member] = 0;
        }
    }
}

impl World {
    pub(super) fn follow_configured_master(&mut self, slave: usize) {
        let master = Some(address(LEADER));
        self.running_broker(slave).upstream = Upstream { term: None, address: master.clone(), log_address: master };
    }

    /// Renews the registrations of online brokers, and usually sends the member list to each broker whose list is out
    /// of date.
    pub(super) fn publish_members(&mut self) {
        self.schedule(POLL_INTERVAL_MILLIS, World::publish_members);
        let all = 0..self.members.len();
        for member in all.clone() {
            // A partition between hosts may also cut the host off from the NameServer.
            let is_heard = !all.clone().any(|other| self.is_blocked(member, other)) || self.mode.group.rng.percent(20);
            if is_heard && self.members[member].running.as_ref().is_some_and(|running| !running.is_pre_online()) {
                self.mode.group.listed_until[member] = self.now + self.mode.group.expiry_millis;
            }
        }
        let listed = all.clone().filter(|member| self.mode.group.listed_until[*member] > self.now);
        let members =
            Members(listed.map(|member| (self.members[member].config.identity.id, address(member))).collect());
        for member in all {
            let Some(running) = &mut self.members[member].running else { continue };
            if running.state.listed_members.as_ref() == Some(&members) || self.mode.group.rng.percent(10) {
                continue;
            }
            running.state.listed_members = Some(members.clone());
            if member != LEADER && members.0.contains_key(&BrokerId::MASTER) {
                self.follow_configured_master(member);
            }
            self.push_event(member, Event::MembersUpdated(members.clone()));
        }
    }

    /// Makes each slave query the end of its master's log and, if it may become acting master, the delay offsets.
    pub(super) fn poll_leader(&mut self) {
        self.schedule(POLL_INTERVAL_MILLIS, World::poll_leader);
        let query = |code| Command { code, ..Command::default() };
        for slave in 1..self.members.len() {
            let Some(master) = self.upstream_of(slave).map(address) else { continue };
            if self.mode.disk_replacement.is_enabled {
                self.call(
                    slave,
                    (&master, query(request::GET_BROKER_HA_STATUS), QUERY_TIMEOUT_MILLIS),
                    move |world, reply| {
                        let status = reply.map_or(UpstreamStatus::Unreachable, |reply| master_log_end(&reply));
                        world.push_event(slave, Event::MasterStatus(status));
                    },
                );
            }
            if self.mode.uses_pre_online {
                self.call(
                    slave,
                    (&master, query(request::GET_ALL_DELAY_OFFSET), QUERY_TIMEOUT_MILLIS),
                    move |world, reply| {
                        if let Some(reply) =
                            reply.filter(|it| it.code == response::SUCCESS && world.is_replicating(slave))
                        {
                            let table = FetchedTable::DelayOffsets(reply.body.to_bytes().to_vec());
                            world.push_event(slave, Event::MetadataFetched(table));
                        }
                    },
                );
            }
        }
    }

    /// Returns whether the member's log is a replica of its master's log. Only then does it fetch metadata.
    pub(super) fn is_replicating(&self, member: usize) -> bool {
        self.members[member].running.as_ref().is_some_and(|running| running.log.leader_contact_count.is_some())
    }
}

/// Extracts the end of the log from a master's HA status response. Any other response counts as an unreachable master.
fn master_log_end(response: &Command) -> UpstreamStatus {
    let status = json::from_java::<HaRuntimeInfo>(&response.body.to_bytes()).ok().filter(|status| status.master);
    status.map_or(UpstreamStatus::Unreachable, |status| {
        UpstreamStatus::EndsAt(PhysicalOffset(status.master_commit_log_max_offset))
    })
}
