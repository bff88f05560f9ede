//! How a DLedger leader makes the membership follow the members' configurations.
//!
//! Each member gossips the members that its configuration lists. The leader makes a change only if its own
//! configuration and those of a majority of the voters call for it. The member concerned has no say in that majority, so
//! the same voters decide a change and its reversal, and a minority with an outdated file can undo nothing.
//!
//! A request to the leader alone leaves a majority with outdated files. A later leader therefore acts only on edits: it
//! removes only members that it has dropped, and leaves alone those that the group has changed against its configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_config::{Dledger, Peer};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{ConfiguredMembers, Gossip, MemberId, Membership, Term};
use mqcontainer_raft::{MemberChange, Raft};

/// What a member last said about itself.
#[derive(Clone, Debug, Default)]
struct MemberReport {
    /// `None` if the member's gossip names no members.
    configured: Option<Arc<ConfiguredMembers>>,
    has_caught_up: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Seat {
    Voter,
    Learner,
}

impl Seat {
    fn of(member: MemberId, voters: &BTreeSet<MemberId>, learners: &BTreeSet<MemberId>) -> Option<Seat> {
        voters.contains(&member).then_some(Seat::Voter).or(learners.contains(&member).then_some(Seat::Learner))
    }
}

/// What one member knows of the configurations in its group.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    own: Option<Arc<ConfiguredMembers>>,
    /// The membership when `observe` last ran.
    membership: Membership,
    /// The members that the group has changed against `own`, until `own` changes for them.
    overruled: BTreeSet<MemberId>,
    /// Has entries only for members of the group.
    reports: BTreeMap<MemberId, MemberReport>,
    /// The term in which an operator has sent a list to this leader, which then chooses the learners alone.
    requested_in: Option<Term>,
    /// The commit offset at the leader's previous check. A learner that has reached it keeps up with the log.
    previous_commit: PhysicalOffset,
}

impl Agreement {
    pub(super) fn own(&self) -> Option<&Arc<ConfiguredMembers>> {
        self.own.as_ref()
    }

    /// Records this member's configuration. It runs in every turn, so it allocates only after a change.
    pub(super) fn set_own(&mut self, config: &Dledger) {
        let voters = || config.voters().map(MemberId);
        let peers = || config.peers.iter().map(|peer| peer.member);
        let learners = || peers().filter(|member| config.learners.contains(member)).map(MemberId);
        let is_current = |own: &ConfiguredMembers| {
            own.voters.iter().copied().eq(voters()) && own.learners.iter().copied().eq(learners())
        };
        if !self.own.as_deref().is_some_and(is_current) {
            self.replace_own(ConfiguredMembers { voters: voters().collect(), learners: learners().collect() });
        }
    }

    fn replace_own(&mut self, new: ConfiguredMembers) {
        if let Some(old) = &self.own {
            self.overruled
                .retain(|it| Seat::of(*it, &old.voters, &old.learners) == Seat::of(*it, &new.voters, &new.learners));
        }
        self.own = Some(Arc::new(new));
    }

    /// Notes the members for which the group has departed from this member's configuration.
    pub(super) fn observe(&mut self, membership: &Membership) {
        if self.membership.id == membership.id {
            return;
        }
        let previous = std::mem::replace(&mut self.membership, membership.clone());
        // A membership of term 0 comes from a file, not from a leader.
        let Some(own) = self.own.as_ref().filter(|_| previous.id.term > Term(0)) else { return };
        for member in previous.members().chain(membership.members()) {
            let wanted = Seat::of(member, &own.voters, &own.learners);
            if wanted == Seat::of(member, &membership.voters, &membership.learners) {
                self.overruled.remove(&member);
            } else if wanted == Seat::of(member, &previous.voters, &previous.learners) {
                self.overruled.insert(member);
            }
        }
    }

    pub(super) fn on_gossip(&mut self, from: MemberId, gossip: &Gossip, membership: &Membership) {
        self.reports
            .insert(from, MemberReport { configured: gossip.configured.clone(), has_caught_up: gossip.has_caught_up });
        self.reports.retain(|member, _| membership.contains(*member));
    }

    pub(super) fn on_request(&mut self, term: Term) {
        self.requested_in = Some(term);
        self.overruled.clear();
    }

    /// Returns the change that the leader `me` should make now. `dropped` are the peers that it used to list.
    pub(super) fn next_change(
        &mut self,
        raft: &Raft,
        me: MemberId,
        dropped: &[Peer],
        now: Moment,
    ) -> Option<MemberChange> {
        let previous_commit = std::mem::replace(&mut self.previous_commit, raft.committed());
        let is_requested = self.requested_in == Some(raft.term());
        let group = self.group(raft, me, dropped, now, previous_commit)?;
        group.learner_change(is_requested).or_else(|| group.voter_change().filter(|_| raft.knows_running_members(now)))
    }

    /// Returns the voters to which the leader `me` should hand over, because it is to become a learner.
    pub(super) fn successors_if_demoted(&self, raft: &Raft, me: MemberId, now: Moment) -> Vec<MemberId> {
        // This runs periodically, so the usual case allocates nothing.
        if self.own.as_ref().is_none_or(|own| !own.learners.contains(&me)) {
            return Vec::new();
        }
        let group = self.group(raft, me, &[], now, self.previous_commit);
        group.map(|group| group.successors_if_demoted()).unwrap_or_default()
    }

    fn group<'a>(
        &'a self,
        raft: &'a Raft,
        me: MemberId,
        dropped: &[Peer],
        now: Moment,
        previous_commit: PhysicalOffset,
    ) -> Option<Group<'a>> {
        let own = self.own.as_ref()?;
        let mut running =
            BTreeMap::from([(me, MemberReport { configured: Some(Arc::clone(own)), has_caught_up: true })]);
        for (member, progress) in raft.progress().filter(|(member, _)| raft.is_running(now, *member)) {
            let mut report = self.reports.get(&member).cloned().unwrap_or_default();
            report.has_caught_up &= progress.matched >= previous_commit;
            running.insert(member, report);
        }
        let is_requested = self.requested_in == Some(raft.term());
        let is_known = |member: MemberId| own.contains(member) || dropped.iter().any(|peer| peer.member == member.0);
        let mut untouched = self.overruled.clone();
        untouched.extend(raft.membership().members().filter(|member| !is_requested && !is_known(*member)));
        Some(Group { membership: raft.membership(), me, own, running, untouched })
    }
}

/// The group as its leader sees it.
struct Group<'a> {
    membership: &'a Membership,
    me: MemberId,
    own: &'a ConfiguredMembers,
    /// The members that respond, including the leader.
    running: BTreeMap<MemberId, MemberReport>,
    /// The members about which the leader's configuration is outdated.
    untouched: BTreeSet<MemberId>,
}

impl Group<'_> {
    /// Returns whether a majority of the voters other than `subject` is running and `agrees`. No majority counts
    /// if the leader's configuration is outdated.
    fn has_majority(&self, subject: MemberId, agrees: impl Fn(Option<&ConfiguredMembers>) -> bool) -> bool {
        let voters = || self.membership.voters.iter().filter(|voter| **voter != subject);
        let reports = voters().filter_map(|voter| self.running.get(voter));
        !self.untouched.contains(&subject)
            && reports.filter(|report| agrees(report.configured.as_deref())).count() > voters().count() / 2
    }

    /// Every new member begins as a learner. A member that names no members leaves `raft.learners` to its leader, so it
    /// agrees.
    fn learner_change(&self, is_requested: bool) -> Option<MemberChange> {
        let may_join = |member: &MemberId| {
            let is_learner = self.own.learners.contains(member);
            is_requested || self.has_majority(*member, |list| list.map_or(is_learner, |it| it.contains(*member)))
        };
        let may_leave = |member: &MemberId| {
            is_requested || self.has_majority(*member, |list| list.is_none_or(|it| !it.contains(*member)))
        };
        let listed = self.own.voters.union(&self.own.learners).copied();
        let joining = listed.filter(|member| !self.membership.contains(*member)).find(may_join);
        let leaving = self.membership.learners.iter().copied().filter(|it| !self.own.contains(*it)).find(may_leave);
        joining.map(MemberChange::AddLearner).or(leaving.map(MemberChange::RemoveLearner))
    }

    fn voter_change(&self) -> Option<MemberChange> {
        let promoted = self.membership.learners.iter().copied().find(|learner| self.should_promote(*learner));
        let removed = self.membership.voters.iter().copied().find(|voter| self.should_remove(*voter));
        promoted.map(MemberChange::AddVoter).or(removed.map(MemberChange::RemoveVoter))
    }

    /// A leader does not take its own vote away; its successor does. The leader's file alone is no reason, because a
    /// member that joined as a learner may still have that file. A successor's own file must let it stay the leader.
    fn successors_if_demoted(&self) -> Vec<MemberId> {
        let demotes = |list: Option<&ConfiguredMembers>| list.is_some_and(|it| it.learners.contains(&self.me));
        if !demotes(Some(self.own)) || !self.has_majority(self.me, demotes) {
            return Vec::new();
        }
        let is_successor = |voter: &MemberId| {
            let list = self.running.get(voter).and_then(|report| report.configured.as_deref());
            demotes(list) && list.is_some_and(|it| it.voters.contains(voter))
        };
        self.membership.voters.iter().copied().filter(is_successor).collect()
    }

    /// All running voters must list the learner, because they could not follow it otherwise.
    fn should_promote(&self, learner: MemberId) -> bool {
        let agrees = |list: Option<&ConfiguredMembers>| list.is_some_and(|it| it.voters.contains(&learner));
        let mut voters = self.membership.voters.iter().filter_map(|voter| self.running.get(voter));
        self.running.get(&learner).is_some_and(|report| report.has_caught_up && agrees(report.configured.as_deref()))
            && self.has_majority(learner, agrees)
            && voters.all(|report| agrees(report.configured.as_deref()))
    }

    /// A voter stays until it stops, because it may be relaying requests and must then know the leader. It leaves
    /// earlier if its stop would cost the majority, or if it is to become a learner.
    fn should_remove(&self, voter: MemberId) -> bool {
        if voter == self.me || self.own.voters.contains(&voter) {
            return false;
        }
        let others: BTreeSet<MemberId> = self.running.keys().copied().filter(|member| *member != voter).collect();
        let can_stay = self.running.contains_key(&voter) && self.membership.is_quorum(&others);
        (!can_stay || self.own.learners.contains(&voter))
            && self.has_majority(voter, |list| list.is_some_and(|it| !it.voters.contains(&voter)))
    }
}

#[cfg(test)]
mod tests {
    use super::MemberChange::{AddLearner, AddVoter, RemoveLearner, RemoveVoter};
    use super::*;

    /// Parses the digits of the voters and, after a `+`, those of the learners.
    fn members(text: &str) -> ConfiguredMembers {
        let set = |digits: &str| digits.chars().filter_map(|digit| digit.to_digit(10)).map(MemberId).collect();
        let (voters, learners) = text.split_once('+').unwrap_or((text, ""));
        ConfiguredMembers { voters: set(voters), learners: set(learners) }
    }

    /// `files` has the configuration of each member, beginning with the leader n0.
    fn change(current: &str, files: &[&str]) -> Option<MemberChange> {
        change_except(BTreeSet::new(), current, files)
    }

    fn change_except(untouched: BTreeSet<MemberId>, current: &str, files: &[&str]) -> Option<MemberChange> {
        with_group(untouched, current, files, |group| group.learner_change(false).or(group.voter_change()))
    }

    fn with_group<T>(
        untouched: BTreeSet<MemberId>,
        current: &str,
        files: &[&str],
        decide: impl FnOnce(&Group<'_>) -> T,
    ) -> T {
        let ConfiguredMembers { voters, learners } = members(current);
        let membership = Membership { learners, ..Membership::initial(voters) };
        let report = |file: &str| MemberReport {
            configured: (file != "older release").then(|| Arc::new(members(file))),
            has_caught_up: !file.ends_with("behind"),
        };
        let running = (0..).zip(files).filter(|(_, file)| **file != "down");
        let running = running.map(|(number, file)| (MemberId(number), report(file))).collect();
        let own = members(files[0]);
        let group = Group { membership: &membership, me: MemberId(0), own: &own, running, untouched };
        decide(&group)
    }

    #[test]
    fn a_leader_hands_over_if_a_majority_of_the_files_makes_it_a_learner() {
        let successors = |untouched: &[u32], files: &[&str]| {
            let untouched = untouched.iter().copied().map(MemberId).collect();
            with_group(untouched, "012", files, |group| group.successors_if_demoted())
        };
        assert_eq!(successors(&[], &["12+0"; 3]), [MemberId(1), MemberId(2)]);
        assert_eq!(successors(&[], &["2+01"; 3]), [MemberId(2)]);
        for other in ["012", "12", "down", "older release"] {
            assert!(successors(&[], &["12+0", "12+0", other]).is_empty(), "{other}");
        }
        assert!(successors(&[], &["012", "12+0", "12+0"]).is_empty());
        assert!(successors(&[0], &["12+0"; 3]).is_empty(), "a request has made it a voter");
    }

    #[test]
    fn a_new_member_votes_once_it_has_caught_up_and_all_running_voters_list_it() {
        assert_eq!(change("012", &["0123", "0123", "down"]), Some(AddLearner(MemberId(3))));
        assert_eq!(change("012+3", &["0123", "0123", "down", "0123"]), Some(AddVoter(MemberId(3))));
        for learner in ["down", "0123 behind", "012+3"] {
            assert_eq!(change("012+3", &["0123", "0123", "down", learner]), None, "{learner}");
        }
        for voter in ["012", "012+3", "older release"] {
            assert_eq!(change("012+3", &["0123", "0123", voter, "0123"]), None, "{voter}");
        }
    }

    #[test]
    fn a_voter_leaves_when_it_has_stopped_unless_the_group_could_not_decide_then() {
        assert_eq!(change("0123", &["012", "012", "012", "0123"]), None);
        assert_eq!(change("0123", &["012", "012", "0123", "down"]), Some(RemoveVoter(MemberId(3))));
        assert_eq!(change("01", &["0", "01"]), Some(RemoveVoter(MemberId(1))));
        assert_eq!(change("012", &["01+2"; 3]), Some(RemoveVoter(MemberId(2))));
        assert_eq!(change("012", &["01", "down", "012"]), None, "n0 alone is no majority of two");
    }

    #[test]
    fn a_leader_with_an_outdated_file_reverts_nothing() {
        assert_eq!(change("012+3", &["012", "0123", "0123", "down"]), None);
        assert_eq!(change("0123", &["012", "0123", "0123", "down"]), None);
        assert_eq!(change("012", &["0123", "012", "012"]), None);
        assert_eq!(change("012", &["012+3", "012", "012"]), None);
        assert_eq!(change("012+3", &["012", "012", "0123", "down"]), Some(RemoveLearner(MemberId(3))));
    }

    #[test]
    fn a_majority_with_unchanged_files_does_not_revert_a_request_to_an_earlier_leader() {
        for (requested, voters) in [(RemoveVoter(MemberId(2)), "01"), (AddVoter(MemberId(3)), "0123")] {
            let mut before = Membership::initial(members("012").voters);
            before.id.term = Term(1);
            let mut agreement = Agreement::default();
            agreement.replace_own(members("012"));
            agreement.observe(&before);
            agreement.observe(&before.with_change(requested).unwrap());
            assert!(change(voters, &["012"; 3]).is_some());
            assert_eq!(change_except(agreement.overruled.clone(), voters, &["012"; 3]), None);
            agreement.replace_own(members(voters));
            assert!(agreement.overruled.is_empty(), "later edits count again");
        }
    }

    #[test]
    fn older_releases_agree_only_to_changes_of_the_learners() {
        assert_eq!(change("012", &["012+3", "older release", "down"]), Some(AddLearner(MemberId(3))));
        assert_eq!(change("012", &["01", "older release", "down"]), None);
    }
}
