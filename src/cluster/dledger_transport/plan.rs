//! Pure state of the transport between members (brokers) of DLedger groups: the location of each member, the dial
//! schedule, and the choice between duplicate streams.
//!
//! A stream is the connection between two containers. It carries rosters (the list of members that the sending
//! container hosts) and parcels (Raft messages with their group, sender and recipient). A roster gives each member an
//! incarnation, a number that changes whenever the member restarts. Times are `Duration`s on the monotonic clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::Peer;
use mqcontainer_protocol::raft::{Incarnation, MemberId, Roster};

use super::GroupMemberKey;
use super::stream::IDLE_TIMEOUT;

/// Delay after the first failed dial; it doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Maximum delay between dials.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Maximum number of streams of one container. This is ample, because a group has only a few members, and streams to
/// containers that share no group with this one are closed.
pub(super) const STREAMS_MAX: usize = 256;

/// Two containers that list the same member for this long are both alive, because the stream of a process that has
/// vanished is closed sooner.
const DUPLICATE_PROVEN_AFTER: Duration = IDLE_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Identifies a stream; ids increase in the order of opening.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamId(pub u64);

/// Identifies a container's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContainerId(pub u128);

/// An action for the transport's task to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Connect, and report the result to [`TransportPlan::on_stream_opened`] or [`TransportPlan::on_dial_failed`].
    Dial { address: String },
    /// Close the stream; there is no need to call [`TransportPlan::on_stream_closed`] afterwards.
    Close { stream: StreamId },
    /// Notify the local member `to` that `member` has stopped.
    NotifyStopped { to: GroupMemberKey, member: MemberId },
}

/// Where a parcel goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextHop {
    /// To a member of this process.
    Local,
    /// To another container, over this stream.
    Stream(StreamId),
    /// No route is known.
    None,
}

/// The reason why a dial failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DialError {
    /// The connection was refused, so no process listens at the address.
    Refused,
    /// Any other failure; the peer may still be running.
    Other,
}

/// A member of this process.
#[derive(Debug)]
struct LocalMember {
    /// A peer without an address is accepted, but not dialed.
    peers: Vec<Peer>,
    incarnation: Incarnation,
}

/// Another container that is or was connected.
#[derive(Debug)]
struct RemoteContainer {
    /// `None` after the stream was closed.
    stream: Option<StreamId>,
    /// Whether this side dialed the stream.
    is_outbound: bool,
    /// Whether a roster has arrived on the current stream.
    has_roster: bool,
    /// The latest roster. It is kept when the stream closes, because the container may still be running.
    roster: Roster,
    /// The members that are left out of `roster` because another connected container listed them first.
    claims: BTreeMap<GroupMemberKey, Claim>,
}

/// A container's claim to a member that another container has.
#[derive(Clone, Copy, Debug)]
struct Claim {
    incarnation: Incarnation,
    since: Duration,
    /// How often the container has been told that the member is a duplicate.
    refusal_count: u64,
}

/// Dial state for the address of a peer that has no route.
#[derive(Debug)]
struct DialTarget {
    is_dialing: bool,
    failures: u32,
    next_dial_at: Duration,
}

/// The transport's routing and dialing state. It does no I/O, but returns `Action`s for the transport's task.
#[derive(Debug)]
pub(super) struct TransportPlan {
    container_id: ContainerId,
    local_members: BTreeMap<GroupMemberKey, LocalMember>,
    containers: BTreeMap<ContainerId, RemoteContainer>,
    dial_targets: BTreeMap<String, DialTarget>,
    last_stream_id: u64,
    last_incarnation: u32,
}

impl TransportPlan {
    pub(super) fn new(container_id: ContainerId) -> TransportPlan {
        let (local_members, containers, dial_targets) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        TransportPlan { container_id, local_members, containers, dial_targets, last_stream_id: 0, last_incarnation: 0 }
    }

    /// Returns the roster of local members to send to other containers.
    pub(super) fn roster(&self) -> Roster {
        let entry = |(group_member, local_member): (&GroupMemberKey, &LocalMember)| {
            ((group_member.group.clone(), group_member.member), local_member.incarnation)
        };
        Roster(self.local_members.iter().map(entry).collect())
    }

    /// Adds a local member that has started.
    pub(super) fn add_member(&mut self, group_member: GroupMemberKey, peers: Vec<Peer>, now: Duration) {
        self.last_incarnation += 1;
        let group = Arc::clone(&group_member.group);
        let is_first_of_group = self.local_members.range(keys_of_group(&group)).next().is_none();
        self.local_members.insert(group_member, LocalMember { peers, incarnation: Incarnation(self.last_incarnation) });
        if is_first_of_group {
            // Only its own group could have dialed this member, so all targets are still needed.
            self.add_dial_targets(self.unreachable_addresses(keys_of_group(&group)), now);
        } else {
            self.update_dial_targets(now);
        }
    }

    /// Replaces the peers of a local member.
    pub(super) fn update_peers(&mut self, group_member: &GroupMemberKey, peers: Vec<Peer>, now: Duration) {
        if let Some(local_member) = self.local_members.get_mut(group_member) {
            local_member.peers = peers;
        }
        self.update_dial_targets(now);
    }

    /// Removes a local member that has stopped.
    pub(super) fn remove_member(&mut self, group_member: &GroupMemberKey, now: Duration, actions: &mut Vec<Action>) {
        if self.local_members.remove(group_member).is_some() {
            self.notify_stopped(group_member, actions);
            self.update_dial_targets(now);
            self.close_unneeded_streams(actions);
        }
    }

    /// Records a new stream to a container. `dialed` is the address that this side dialed, or `None` for an accepted
    /// connection. Returns the stream's id, or `None` if the stream should be closed.
    pub(super) fn on_stream_opened(
        &mut self,
        container: ContainerId,
        dialed: Option<&str>,
        now: Duration,
        actions: &mut Vec<Action>,
    ) -> Option<StreamId> {
        let is_outbound = dialed.is_some();
        if let Some(address) = dialed {
            // The container that answered may not host the member expected at this address, so schedule another dial as
            // after a failure. That dial is cancelled once a roster lists the member.
            self.back_off(address, now);
            self.update_dial_targets(now);
        }
        let streams = self.containers.values().filter(|other| other.stream.is_some()).count();
        let known = self.containers.get(&container);
        let existing_stream = known.and_then(|known| Some((known.stream?, known.is_outbound)));
        let has_lower_id = self.container_id < container;
        // If the containers have dialed each other, the stream dialed by the one with the lower id stays. Of two
        // streams dialed by the same side, the newer stays.
        let keep_existing = existing_stream
            .is_some_and(|(_, was_outbound)| was_outbound != is_outbound && was_outbound == has_lower_id);
        if container == self.container_id || keep_existing || (existing_stream.is_none() && streams >= STREAMS_MAX) {
            return None;
        }
        if let Some((stream, _)) = existing_stream {
            actions.push(Action::Close { stream });
        }
        self.last_stream_id += 1;
        let stream = StreamId(self.last_stream_id);
        let roster = self.containers.remove(&container).map(|known| known.roster).unwrap_or_default();
        self.containers.insert(
            container,
            RemoteContainer { stream: Some(stream), is_outbound, has_roster: false, roster, claims: BTreeMap::new() },
        );
        Some(stream)
    }

    /// Records a failed dial. If the connection was refused, each member at that address counts as stopped, unless it
    /// is still reachable over a stream. After any failure, a container that claims such a member gets it.
    pub(super) fn on_dial_failed(
        &mut self,
        address: &str,
        failure: DialError,
        now: Duration,
        actions: &mut Vec<Action>,
    ) {
        self.back_off(address, now);
        let peer_at_address = |(group_member, local_member): (&GroupMemberKey, &LocalMember)| {
            let peer = local_member.peers.iter().find(|peer| peer.address == address)?;
            Some(GroupMemberKey { group: group_member.group.clone(), member: MemberId(peer.member) })
        };
        let has_no_stream = |group_member: &GroupMemberKey| self.stream_of(group_member).is_none();
        let members: Vec<GroupMemberKey> =
            self.local_members.iter().filter_map(peer_at_address).filter(has_no_stream).collect();
        for group_member in &members {
            if failure == DialError::Refused {
                self.remove_from_rosters(group_member, None, actions);
            }
            self.grant_claim(group_member, actions);
        }
        // While a host is down, the dial to each of its members fails every second. That changes no target.
        let is_still_needed =
            !members.is_empty() && members.iter().all(|group_member| self.next_hop(group_member) == NextHop::None);
        if !is_still_needed {
            self.update_dial_targets(now);
        }
    }

    /// Gives a member that has no route to a container that claims it, if there is one.
    fn grant_claim(&mut self, group_member: &GroupMemberKey, actions: &mut Vec<Action>) {
        let mut containers = self.containers.iter_mut();
        let claimed =
            containers.find_map(|(id, container)| Some((*id, container.claims.remove(group_member)?, container)));
        let Some((id, claim, container)) = claimed else { return };
        container.roster.0.insert((group_member.group.clone(), group_member.member), claim.incarnation);
        self.remove_from_rosters(group_member, Some(id), actions);
    }

    /// Removes from `roster`, which has arrived from container `id`, the members that another connected container
    /// has. Returns the claims to them.
    fn extract_claims(&self, id: ContainerId, roster: &mut Roster, now: Duration) -> BTreeMap<GroupMemberKey, Claim> {
        let mut claims = BTreeMap::new();
        let Some(container) = self.containers.get(&id) else { return claims };
        roster.0.retain(|(group, member), incarnation| {
            let group_member = GroupMemberKey { group: group.clone(), member: *member };
            let is_taken = self.stream_of(&group_member).is_some_and(|stream| Some(stream) != container.stream);
            if is_taken {
                let new_claim = Claim { incarnation: *incarnation, since: now, refusal_count: 0 };
                let earlier_claim =
                    container.claims.get(&group_member).filter(|claim| claim.incarnation == *incarnation);
                claims.insert(group_member, earlier_claim.copied().unwrap_or(new_claim));
            }
            !is_taken
        });
        claims
    }

    /// Decides whether `sender` in the container behind `stream` is a second running process with that id. If so,
    /// returns how often it has been refused, including this time.
    pub(super) fn refuse_duplicate(&mut self, stream: StreamId, sender: &GroupMemberKey, now: Duration) -> Option<u64> {
        self.stream_of(sender)?;
        let id = self.container_of(stream)?;
        let claim = self.containers.get_mut(&id)?.claims.get_mut(sender)?;
        (now >= claim.since + DUPLICATE_PROVEN_AFTER).then(|| {
            claim.refusal_count += 1;
            claim.refusal_count
        })
    }

    /// Applies a roster received on a stream.
    pub(super) fn apply_roster(
        &mut self,
        stream: StreamId,
        mut roster: Roster,
        now: Duration,
        actions: &mut Vec<Action>,
    ) {
        let Some(id) = self.container_of(stream) else { return };
        let claims = self.extract_claims(id, &mut roster, now);
        let Some(container) = self.containers.get_mut(&id) else { return };
        container.has_roster = true;
        container.claims = claims;
        let previous_roster = std::mem::replace(&mut container.roster, roster.clone());
        for ((group, member), incarnation) in &previous_roster.0 {
            if roster.0.get(&(group.clone(), *member)) != Some(incarnation) {
                self.notify_stopped(&GroupMemberKey { group: group.clone(), member: *member }, actions);
            }
        }
        // A member has left a disconnected container that listed it earlier.
        for (group, member) in roster.0.keys().filter(|key| !previous_roster.0.contains_key(*key)) {
            self.remove_from_rosters(&GroupMemberKey { group: group.clone(), member: *member }, Some(id), actions);
        }
        self.update_dial_targets(now);
        self.close_unneeded_streams(actions);
    }

    /// Records that a stream closed unexpectedly. Peers without a route are dialed immediately.
    pub(super) fn on_stream_closed(&mut self, stream: StreamId, now: Duration) {
        let Some(id) = self.container_of(stream) else { return };
        if let Some(container) = self.containers.get_mut(&id) {
            container.stream = None;
            container.claims.clear();
        }
        for target in self.dial_targets.values_mut() {
            target.next_dial_at = now;
        }
        self.update_dial_targets(now);
        self.remove_empty_containers();
    }

    /// Returns the route to a member.
    pub(super) fn next_hop(&self, group_member: &GroupMemberKey) -> NextHop {
        match self.local_members.contains_key(group_member) {
            true => NextHop::Local,
            false => self.stream_of(group_member).map_or(NextHop::None, NextHop::Stream),
        }
    }

    /// Returns whether `to` is a member of this process and has `from` among its peers.
    pub(super) fn has_peer(&self, to: &GroupMemberKey, from: MemberId) -> bool {
        to.member != from
            && self
                .local_members
                .get(to)
                .is_some_and(|local_member| local_member.peers.iter().any(|peer| peer.member == from.0))
    }

    /// Returns whether `stream` leads to the container that hosts `from`. Parcels of `from` are accepted only on that
    /// stream.
    pub(super) fn is_stream_of(&self, stream: StreamId, from: &GroupMemberKey) -> bool {
        self.stream_of(from) == Some(stream)
    }

    /// Returns the dials that are due and marks them as in progress.
    pub(super) fn take_due_dials(&mut self, now: Duration) -> Vec<Action> {
        let due = self.dial_targets.iter_mut().filter(|(_, target)| !target.is_dialing && target.next_dial_at <= now);
        let dial = |(address, target): (&String, &mut DialTarget)| {
            target.is_dialing = true;
            Action::Dial { address: address.clone() }
        };
        due.map(dial).collect()
    }

    /// Returns the time at which the next dial is due.
    pub(super) fn next_dial_due(&self) -> Option<Duration> {
        self.dial_targets.values().filter(|target| !target.is_dialing).map(|target| target.next_dial_at).min()
    }

    /// Returns the number of open streams.
    pub(super) fn stream_count(&self) -> usize {
        self.containers.values().filter(|container| container.stream.is_some()).count()
    }

    fn container_of(&self, stream: StreamId) -> Option<ContainerId> {
        self.containers.iter().find(|(_, container)| container.stream == Some(stream)).map(|(id, _)| *id)
    }

    /// Returns the stream to the container that has the member.
    fn stream_of(&self, group_member: &GroupMemberKey) -> Option<StreamId> {
        let key = (group_member.group.clone(), group_member.member);
        self.containers
            .values()
            .filter(|container| container.roster.0.contains_key(&key))
            .find_map(|container| container.stream)
    }

    /// Keeps a dial target for the address of every peer that is neither in this process nor reachable over a stream.
    fn update_dial_targets(&mut self, now: Duration) {
        let addresses = self.unreachable_addresses(..);
        self.dial_targets.retain(|address, target| target.is_dialing || addresses.contains(address));
        self.add_dial_targets(addresses, now);
    }

    /// Returns the addresses of the peers of these local members that have no route.
    fn unreachable_addresses(&self, members: impl RangeBounds<GroupMemberKey>) -> BTreeSet<String> {
        let mut addresses = BTreeSet::new();
        for (group_member, local_member) in self.local_members.range(members) {
            for peer in &local_member.peers {
                let other = GroupMemberKey { group: group_member.group.clone(), member: MemberId(peer.member) };
                if !peer.address.is_empty() && self.next_hop(&other) == NextHop::None {
                    addresses.insert(peer.address.clone());
                }
            }
        }
        addresses
    }

    fn add_dial_targets(&mut self, addresses: BTreeSet<String>, now: Duration) {
        for address in addresses {
            self.dial_targets.entry(address).or_insert(DialTarget {
                is_dialing: false,
                failures: 0,
                next_dial_at: now,
            });
        }
    }

    /// Ends the dial in progress to `address`, and schedules the next one with exponential backoff. If the target is no
    /// longer needed, the caller must drop it with `update_dial_targets`.
    fn back_off(&mut self, address: &str, now: Duration) {
        if let Some(target) = self.dial_targets.get_mut(address) {
            target.is_dialing = false;
            target.next_dial_at = now + BACKOFF_MIN.saturating_mul(1 << target.failures.min(8)).min(BACKOFF_MAX);
            target.failures = target.failures.saturating_add(1);
        }
    }

    /// Removes a member from the rosters of all containers but `except`, and reports it as stopped if one listed it.
    fn remove_from_rosters(
        &mut self,
        group_member: &GroupMemberKey,
        except: Option<ContainerId>,
        actions: &mut Vec<Action>,
    ) {
        let key = (group_member.group.clone(), group_member.member);
        let others = self.containers.iter_mut().filter(|(id, _)| Some(**id) != except);
        let removed_count = others.filter_map(|(_, container)| container.roster.0.remove(&key)).count();
        if removed_count > 0 {
            self.notify_stopped(group_member, actions);
        }
        self.remove_empty_containers();
    }

    /// Notifies the local peers of `stopped` that it has stopped.
    fn notify_stopped(&self, stopped: &GroupMemberKey, actions: &mut Vec<Action>) {
        let others = self.local_members.range(keys_of_group(&stopped.group)).filter(|(group_member, local_member)| {
            group_member.member != stopped.member
                && local_member.peers.iter().any(|peer| peer.member == stopped.member.0)
        });
        actions.extend(others.map(|(to, _)| Action::NotifyStopped { to: to.clone(), member: stopped.member }));
    }

    /// Closes streams to containers that share no group with this one. A stream whose roster has not arrived stays
    /// open.
    fn close_unneeded_streams(&mut self, actions: &mut Vec<Action>) {
        let local_members = &self.local_members;
        let shares_group = |container: &RemoteContainer| {
            container.roster.0.keys().any(|(group, member)| {
                let mut of_group = local_members.range(keys_of_group(group));
                of_group.any(|(_, local_member)| local_member.peers.iter().any(|peer| peer.member == member.0))
            })
        };
        self.containers.retain(|_, container| {
            let is_needed = shares_group(container)
                || !container.claims.is_empty()
                || (container.stream.is_some() && !container.has_roster);
            if let Some(stream) = container.stream.filter(|_| !is_needed) {
                actions.push(Action::Close { stream });
            }
            is_needed
        });
    }

    fn remove_empty_containers(&mut self) {
        self.containers.retain(|_, container| container.stream.is_some() || !container.roster.0.is_empty());
    }
}

/// Returns the range that covers all members of a group.
fn keys_of_group(group: &Arc<str>) -> RangeInclusive<GroupMemberKey> {
    let key = |member| GroupMemberKey { group: Arc::clone(group), member: MemberId(member) };
    key(0)..=key(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group_member(group: &str, member: u32) -> GroupMemberKey {
        GroupMemberKey { group: group.into(), member: MemberId(member) }
    }

    /// Returns the peers of the test group `g`: member 0 at address `a:1`, member 1 at `b:1` and member 2 at `c:1`.
    fn peers() -> Vec<Peer> {
        let peer = |(member, host): (u32, &str)| Peer { member, address: format!("{host}:1") };
        [(0, "a"), (1, "b"), (2, "c")].map(peer).to_vec()
    }

    /// Builds a roster of group `g` from (member, incarnation) pairs.
    fn roster(members: &[(u32, u32)]) -> Roster {
        Roster(
            members
                .iter()
                .map(|(member, incarnation)| (("g".into(), MemberId(*member)), Incarnation(*incarnation)))
                .collect(),
        )
    }

    /// Returns the plan of the container with id `own_id`, which hosts member 0.
    fn plan(own_id: u128) -> TransportPlan {
        let mut plan = TransportPlan::new(ContainerId(own_id));
        plan.add_member(group_member("g", 0), peers(), Duration::ZERO);
        plan
    }

    fn take_dial_addresses(plan: &mut TransportPlan, millis: u64) -> Vec<String> {
        let address = |action| match action {
            Action::Dial { address } => address,
            other => panic!("{other:?}"),
        };
        plan.take_due_dials(Duration::from_millis(millis)).into_iter().map(address).collect()
    }

    fn stop_notification(member: u32) -> Action {
        Action::NotifyStopped { to: group_member("g", 0), member: MemberId(member) }
    }

    #[test]
    fn missing_peers_are_dialed_immediately_then_with_backoff() {
        let mut plan = plan(5);
        assert_eq!(take_dial_addresses(&mut plan, 0), ["b:1", "c:1"]);
        assert_eq!(
            (take_dial_addresses(&mut plan, 9_000).len(), plan.next_dial_due()),
            (0, None),
            "one attempt at a time"
        );
        let mut delays = Vec::new();
        let mut now = Duration::ZERO;
        for _ in 0..7 {
            plan.on_dial_failed("b:1", DialError::Other, now, &mut Vec::new());
            let due = plan.next_dial_due().expect("a retry is scheduled");
            delays.push((due - now).as_millis());
            now = due;
            assert_eq!(plan.take_due_dials(now).len(), 1);
        }
        assert_eq!(delays, [50, 100, 200, 400, 800, 1_000, 1_000]);
    }

    #[test]
    fn members_are_dialed_only_while_no_connected_container_lists_them() {
        let (mut plan, mut actions) = (plan(5), Vec::new());
        let now = Duration::ZERO;
        take_dial_addresses(&mut plan, 0);
        let stream = plan.on_stream_opened(ContainerId(9), Some("b:1"), now, &mut actions).expect("accepted");
        assert_eq!(plan.next_hop(&group_member("g", 1)), NextHop::None, "no roster has arrived yet");
        plan.apply_roster(stream, roster(&[(1, 1), (2, 1)]), now, &mut actions);
        assert_eq!([1, 2].map(|member| plan.next_hop(&group_member("g", member))), [NextHop::Stream(stream); 2]);
        assert_eq!((take_dial_addresses(&mut plan, 99_000), actions), (vec![], vec![]));
        // One member leaves while its container stays, and another restarts with a new incarnation.
        let mut actions = Vec::new();
        plan.apply_roster(stream, roster(&[(2, 2)]), now, &mut actions);
        assert_eq!(actions, [stop_notification(1), stop_notification(2)]);
        assert_eq!(take_dial_addresses(&mut plan, 0), ["b:1"]);
        // After the stream closes, members are dialed at once and count as stopped only when the connection is refused.
        plan.on_stream_closed(stream, now);
        assert_eq!((plan.next_hop(&group_member("g", 2)), plan.stream_count()), (NextHop::None, 0));
        plan.on_dial_failed("c:1", DialError::Other, now, &mut actions);
        assert_eq!(actions.len(), 2);
        for _ in 0..2 {
            plan.on_dial_failed("c:1", DialError::Refused, now, &mut actions);
            assert_eq!(actions[2..], [stop_notification(2)], "notified once");
        }
    }

    #[test]
    fn both_sides_agree_on_which_duplicate_stream_to_keep() {
        // Both sides have dialed. Whichever stream opens first, the one dialed by the container with the lower id
        // stays.
        let check = |own_id: u128, other: u128, first_is_outbound: bool, first_stays: bool| {
            let (mut plan, mut actions) = (plan(own_id), Vec::new());
            let address = |is_outbound: bool| is_outbound.then_some("b:1");
            let container = ContainerId(other);
            let first = plan.on_stream_opened(container, address(first_is_outbound), Duration::ZERO, &mut actions);
            let second = plan.on_stream_opened(container, address(!first_is_outbound), Duration::ZERO, &mut actions);
            let is_first_closed =
                actions == first.map(|stream| Action::Close { stream }).into_iter().collect::<Vec<_>>();
            assert_eq!(
                (second.is_none(), is_first_closed),
                (first_stays, !first_stays),
                "{own_id} {first_is_outbound}"
            );
            assert_eq!(plan.stream_count(), 1);
        };
        check(1, 2, true, true);
        check(1, 2, false, false);
        check(2, 1, true, false);
        check(2, 1, false, true);
        // Of two streams dialed by the same side, the newer stays.
        let (mut plan, mut actions) = (plan(1), Vec::new());
        let first = plan.on_stream_opened(ContainerId(2), None, Duration::ZERO, &mut actions).expect("accepted");
        assert!(plan.on_stream_opened(ContainerId(2), None, Duration::ZERO, &mut actions).is_some());
        assert_eq!(actions, [Action::Close { stream: first }]);
        assert_eq!(plan.on_stream_opened(ContainerId(1), None, Duration::ZERO, &mut actions), None, "stream to itself");
    }

    #[test]
    fn a_second_process_gets_a_member_only_when_the_first_is_gone() {
        let (mut plan, mut actions) = (plan(5), Vec::new());
        let now = Duration::ZERO;
        let old = plan.on_stream_opened(ContainerId(9), None, now, &mut actions).expect("accepted");
        plan.apply_roster(old, roster(&[(1, 4), (2, 1)]), now, &mut actions);
        let new = plan.on_stream_opened(ContainerId(10), None, now, &mut actions).expect("accepted");
        plan.apply_roster(new, roster(&[(1, 4)]), now, &mut actions);
        let one = group_member("g", 1);
        assert_eq!(actions, []);
        assert!(plan.is_stream_of(old, &one) && !plan.is_stream_of(new, &one));
        assert_eq!(plan.refuse_duplicate(new, &one, IDLE_TIMEOUT), None, "the first process may have vanished");
        assert_eq!(plan.refuse_duplicate(new, &one, DUPLICATE_PROVEN_AFTER), Some(1));
        assert_eq!(plan.refuse_duplicate(old, &one, DUPLICATE_PROVEN_AFTER), None);

        // The first process keeps the member if only its connection has broken.
        plan.on_stream_closed(old, now);
        let old = plan.on_stream_opened(ContainerId(9), Some("b:1"), now, &mut actions).expect("accepted");
        plan.apply_roster(old, roster(&[(1, 4), (2, 1)]), now, &mut actions);
        assert_eq!((plan.next_hop(&one), &actions[..]), (NextHop::Stream(old), &[][..]));

        plan.on_stream_closed(old, now);
        plan.on_dial_failed("b:1", DialError::Other, now, &mut actions);
        assert_eq!(actions, [stop_notification(1)]);
        assert_eq!(plan.next_hop(&one), NextHop::Stream(new));
    }

    #[test]
    fn streams_without_a_shared_group_are_closed() {
        let (mut plan, mut actions) = (plan(5), Vec::new());
        let now = Duration::ZERO;
        let stream = plan.on_stream_opened(ContainerId(9), None, now, &mut actions).expect("accepted");
        plan.apply_roster(stream, roster(&[(7, 1)]), now, &mut actions);
        assert_eq!((actions, plan.stream_count()), (vec![Action::Close { stream }], 0));
        let mut actions = Vec::new();
        for number in 0..STREAMS_MAX {
            assert!(plan.on_stream_opened(ContainerId(100 + number as u128), None, now, &mut actions).is_some());
        }
        assert_eq!(plan.on_stream_opened(ContainerId(99), None, now, &mut actions), None);
        // After the last member leaves, nothing is dialed, but streams whose roster has not arrived stay open.
        plan.remove_member(&group_member("g", 0), now, &mut actions);
        assert_eq!((plan.stream_count(), plan.next_dial_due()), (STREAMS_MAX, None));
    }
}
