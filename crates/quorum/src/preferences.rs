//! The `preferredLeaderId` of each member of a group. The lists differ while an operator changes them, and a leader that
//! followed only its own could pass the leadership around in a circle.

use std::collections::BTreeMap;

use mqcontainer_protocol::raft::MemberId;

/// The last list that each member has reported.
#[derive(Debug, Default)]
pub(super) struct Preferences(BTreeMap<MemberId, Vec<MemberId>>);

impl Preferences {
    pub(super) fn of(&self, member: MemberId) -> &[MemberId] {
        self.0.get(&member).map_or(&[], Vec::as_slice)
    }

    pub(super) fn record(&mut self, member: MemberId, preferred: impl Iterator<Item = MemberId> + Clone) {
        if !self.of(member).iter().copied().eq(preferred.clone()) {
            self.0.insert(member, preferred.collect());
        }
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.0.retain(|member, _| is_member(*member));
    }

    /// Returns those of the `available` members to which `leader` would hand over, the most preferred first. It leaves
    /// out a member from which the leadership would never come to rest.
    pub(super) fn successors_of(&self, leader: MemberId, available: &[MemberId]) -> Vec<MemberId> {
        let ranked_above = |member: MemberId| {
            let above = self.of(member).iter().copied().take_while(move |other| *other != member);
            above.filter(|other| available.contains(other))
        };
        let comes_to_rest = |first: &MemberId| {
            std::iter::successors(Some(*first), |member| ranked_above(*member).next()).nth(available.len()).is_none()
        };
        ranked_above(leader).filter(comes_to_rest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the successor of `leader`, given the lists of the members 0, 1 and 2.
    fn successor(lists: [&[u32]; 3], leader: u32, available: &[u32]) -> Option<u32> {
        let mut preferences = Preferences::default();
        for (member, list) in (0..).zip(lists) {
            preferences.record(MemberId(member), list.iter().copied().map(MemberId));
        }
        let available = Vec::from_iter(available.iter().copied().map(MemberId));
        preferences.successors_of(MemberId(leader), &available).first().map(|member| member.0)
    }

    #[test]
    fn a_leader_follows_its_list_unless_the_leadership_would_return() {
        assert_eq!(successor([&[1], &[], &[0]], 0, &[0, 1, 2]), Some(1));
        assert_eq!(successor([&[2, 1]; 3], 0, &[0, 1]), Some(1));
        assert_eq!(successor([&[2, 0, 1]; 3], 0, &[0, 1]), None);
        assert_eq!(successor([&[1], &[0], &[0]], 0, &[0, 1, 2]), None);
    }

    #[test]
    fn no_lists_cause_more_than_two_transfers() {
        let lists: [&[u32]; 10] = [&[], &[0], &[1], &[2], &[0, 1], &[0, 2], &[1, 0], &[1, 2], &[2, 0], &[2, 1]];
        for number in 0..1_000 {
            let lists = [number % 10, number / 10 % 10, number / 100].map(|index: usize| lists[index]);
            let mut leaders = std::iter::successors(Some(0), |leader| successor(lists, *leader, &[0, 1, 2]));
            assert_eq!(leaders.nth(3), None, "{lists:?}");
        }
    }
}
