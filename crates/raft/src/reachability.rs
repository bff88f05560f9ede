//! Whether the members can connect to a possible successor of the leader.
//!
//! A member's responses show only that it can reach the leader, since Raft messages use a connection that either side
//! may have opened. Followers replicate over connections that they open to the leader's address. That fails if a
//! firewall blocks one direction, or if their DNS caches still hold the address of a replaced machine.
//!
//! Before a planned transfer, the leader therefore probes the successor (tries to connect to it), and asks the voters
//! to do the same. The request and the results travel as [`Gossip`].

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::Moment;

use super::{Action, Gossip, MemberId, Raft};

/// Minimum interval between two rounds of probes.
const PROBE_INTERVAL_MILLIS: i64 = 500;

/// A request or result is valid for this long, or for an election timeout if that is longer.
const VALIDITY_MILLIS_MIN: i64 = 2_000;

/// Probe requests and results. The times are those of the latest request or result.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    /// The members that this leader wants to have probed.
    requested: BTreeMap<MemberId, Moment>,
    /// The members for which an [`Action::Probe`] is due.
    due: BTreeSet<MemberId>,
    last_round_at: Option<Moment>,
    /// The members that this member has connected to.
    reached: BTreeMap<MemberId, Moment>,
    /// The members that each other voter has connected to.
    reports: BTreeMap<MemberId, (Moment, BTreeSet<MemberId>)>,
}

impl Reachability {
    pub(super) fn on_reached(&mut self, now: Moment, member: MemberId) {
        self.reached.insert(member, now);
    }

    pub(super) fn emit_probes(&mut self, actions: &mut Vec<Action>) {
        actions.extend(std::mem::take(&mut self.due).into_iter().map(|member| Action::Probe { member }));
    }
}

impl Raft {
    /// Returns what this member tells the recipient of each message that it sends now.
    #[must_use]
    pub fn gossip(&self, now: Moment) -> Gossip {
        let recent = |times: &BTreeMap<MemberId, Moment>| {
            times.iter().filter(|(_, at)| self.is_recent(now, **at)).map(|(member, _)| *member).collect()
        };
        Gossip {
            marks: self.marks_to_send(),
            probe_requests: recent(&self.reachability.requested),
            reached: recent(&self.reachability.reached),
            ..Gossip::default()
        }
    }

    /// Returns whether this leader and the other running voters have just been able to connect to `member`. A voter
    /// that sends no results is not considered.
    #[must_use]
    pub fn is_reachable_by_voters(&self, now: Moment, member: MemberId) -> bool {
        let Reachability { reached, reports, .. } = &self.reachability;
        let mut current_reports =
            reports.iter().filter(|(voter, (at, _))| **voter != member && self.is_recent(now, *at));
        reached.get(&member).is_some_and(|at| self.is_recent(now, *at))
            && current_reports.all(|(_, (_, reached))| reached.contains(&member))
    }

    /// Handles [`super::Event::ProbeSuccessors`].
    pub(super) fn probe_successors(&mut self, now: Moment, members: &BTreeSet<MemberId>) {
        self.reachability.requested = members.iter().map(|member| (*member, now)).collect();
        self.start_probes(now, members);
    }

    /// Handles the probe requests and results in another member's gossip.
    pub(super) fn on_probe_gossip(&mut self, now: Moment, from: MemberId, gossip: Gossip) {
        self.start_probes(now, &gossip.probe_requests);
        let voters = &self.saved_hard_state.membership.voters;
        self.reachability.reports.insert(from, (now, gossip.reached));
        self.reachability.reports.retain(|member, _| voters.contains(member));
        self.reachability.reached.retain(|member, _| voters.contains(member));
    }

    fn start_probes(&mut self, now: Moment, members: &BTreeSet<MemberId>) {
        let reachability = &mut self.reachability;
        if members.is_empty() || reachability.last_round_at.is_some_and(|at| now.since(at) < PROBE_INTERVAL_MILLIS) {
            return;
        }
        reachability.last_round_at = Some(now);
        let voters = members.intersection(&self.saved_hard_state.membership.voters);
        reachability.due = voters.copied().filter(|member| *member != self.me).collect();
    }

    fn is_recent(&self, now: Moment, at: Moment) -> bool {
        now.since(at) < VALIDITY_MILLIS_MIN.max(self.options.election_max_millis)
    }
}
