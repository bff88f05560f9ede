//! A leader's view of its standbys, which count as replicas nowhere else, and the tables that a standby holds back.

use std::borrow::Cow;

use mqcontainer_protocol::body::standby::StandbyLag;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::raft::MemberId;
use mqcontainer_replication::progress::{FollowerIdentity, Progress};

use super::dledger_member_id;
use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::ha::dledger::standby::LagClock;
use crate::features::ha::slave_sync::FetchedTable;
use crate::features::scheduled::delay::levels::log_end_of_offsets;

/// Returns whether a follower is one of the group's standbys.
pub(crate) fn is_standby(context: &BrokerContext, replica: FollowerIdentity) -> bool {
    dledger_member_id(replica).is_some_and(|member| context.config.standbys.contains(&member.0))
}

impl HaState {
    /// Returns the links of the followers that are no standbys.
    pub(crate) fn progress_without_standbys(&self, context: &BrokerContext) -> Cow<'_, Progress> {
        let mut progress = Cow::Borrowed(&self.log.progress);
        for (id, _) in self.log.progress.sessions().filter(|(_, link)| is_standby(context, link.replica)) {
            progress.to_mut().on_closed(id);
        }
        progress
    }

    /// Runs in every turn, and so at least once per heartbeat.
    pub(crate) fn measure_standby_lags(&mut self, context: &BrokerContext) {
        let standbys = if context.is_slave() { &[][..] } else { &context.config.standbys };
        self.standby.lags.retain(|member, _| standbys.contains(member));
        let now = context.time.steady;
        for member in standbys {
            let acknowledged = self.acknowledged_by(context, MemberId(*member));
            let clock = self.standby.lags.entry(*member).or_insert_with(|| LagClock::new(now));
            clock.observe(now, context.view.log_range().1, acknowledged);
        }
    }

    /// Returns an entry for each standby if this broker is the leader, and otherwise none.
    pub(crate) fn standby_lags(&self, context: &BrokerContext) -> Vec<StandbyLag> {
        let report = |(member, clock): (&u32, &LagClock)| {
            let acknowledged = self.acknowledged_by(context, MemberId(*member));
            let is_complete = acknowledged >= Some(context.view.log_range().1);
            Some(StandbyLag {
                member: *member,
                host: HostPort::split(&context.config.known_peer(*member)?.address).host_text.to_owned(),
                lag_millis: if is_complete { 0 } else { clock.lag_millis(context.time.steady) },
                is_lower_bound: clock.is_lower_bound() && !is_complete,
                is_connected: acknowledged.is_some(),
                is_complete,
            })
        };
        self.standby.lags.iter().filter_map(report).collect()
    }

    /// Returns the hosts of the voters that respond to this leader. A standby gets a vote only if they all agree.
    pub(crate) fn running_voter_hosts(&self, context: &BrokerContext) -> Vec<String> {
        let Some(member) = self.dledger_member() else { return Vec::new() };
        let raft = member.raft();
        let running = raft.membership().voters.iter().filter(|voter| raft.is_running(context.time.steady, **voter));
        let peers = running.filter_map(|voter| context.config.known_peer(voter.0));
        peers.map(|peer| HostPort::split(&peer.address).host_text.to_owned()).collect()
    }

    /// Returns the table, unless this standby must first receive the log that it describes.
    pub(crate) fn hold_if_standby(&mut self, context: &BrokerContext, table: FetchedTable) -> Option<FetchedTable> {
        let Some(member) = self.dledger_member().filter(|_| context.config.is_standby()) else { return Some(table) };
        let committed = member.raft().leader_committed();
        match table {
            FetchedTable::ConsumerOffsets(offsets) => {
                self.standby.consumer_offsets.hold(offsets.log_position().unwrap_or_default().max(committed), offsets);
            }
            FetchedTable::DelayOffsets(content) => {
                self.standby.delay_offsets.hold(log_end_of_offsets(&content).unwrap_or(committed), content);
            }
            table => return Some(table),
        }
        None
    }

    /// Returns a held table whose log has arrived.
    pub(crate) fn release_held_table(&mut self, context: &BrokerContext) -> Option<FetchedTable> {
        if !context.config.is_standby() {
            return None;
        }
        let log_end = context.view.log_range().1;
        let consumer_offsets = self.standby.consumer_offsets.release(log_end).map(FetchedTable::ConsumerOffsets);
        consumer_offsets.or_else(|| self.standby.delay_offsets.release(log_end).map(FetchedTable::DelayOffsets))
    }
}
