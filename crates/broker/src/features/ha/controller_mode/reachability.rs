//! Checks which other replicas this one can reach at their advertised addresses.
//!
//! A replica that reaches its master and the Controllers may still be unreachable itself, for example while DNS caches
//! hold its previous address. As master, it would have no slaves. Each replica therefore pings the others and reports
//! the result in its heartbeats.

use std::collections::BTreeMap;

use mqcontainer_protocol::codes::{request as code, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::incarnation::{ID_LIST_LENGTH_MAX, IdList, PingResponse};
use mqcontainer_protocol::ids::Moment;

use super::{Effect, ReplicaCall, request};

/// The minimum time between two pings of one replica. Pings follow the Controller's heartbeat responses.
const PING_INTERVAL_MILLIS_MIN: i64 = 500;

/// The time between two pings of a reachable replica in a steady group, unless half the heartbeat timeout is less.
const STEADY_PING_INTERVAL_MILLIS: i64 = 5_000;

/// The result of the pings of one incarnation.
#[derive(Debug, Default)]
struct Peer {
    /// Whether the last ping succeeded, or `None` until the first one has completed.
    is_reached: Option<bool>,
    is_ping_in_flight: bool,
    last_ping_at: Option<Moment>,
}

/// The schedule and the results of a replica's pings.
#[derive(Debug)]
pub(super) struct Reachability {
    /// The other replicas of the group, keyed by incarnation.
    peers: BTreeMap<i64, Peer>,
    steady_interval_millis: i64,
}

impl Reachability {
    pub fn new(heartbeat_timeout_millis: i64) -> Reachability {
        let steady_interval_millis =
            (heartbeat_timeout_millis / 2).clamp(PING_INTERVAL_MILLIS_MIN, STEADY_PING_INTERVAL_MILLIS);
        Reachability { peers: BTreeMap::new(), steady_interval_millis }
    }

    /// Pings those of `peers` whose turn has come, and forgets all others. `peers` is the Controller's list of live
    /// replicas, in the form `incarnation@address;...`.
    pub fn ping(&mut self, now: Moment, peers: &str, is_steady: bool, effects: &mut Vec<Effect>) {
        let mut known = std::mem::take(&mut self.peers);
        let listed = peers.split(';').filter_map(|peer| {
            let (incarnation, address) = peer.split_once('@')?;
            Some((incarnation.parse().ok()?, address))
        });
        for (incarnation, address) in listed.take(ID_LIST_LENGTH_MAX) {
            let peer = self.peers.entry(incarnation).or_insert_with(|| known.remove(&incarnation).unwrap_or_default());
            let interval_millis = match peer.is_reached {
                Some(true) if is_steady => self.steady_interval_millis,
                _ => PING_INTERVAL_MILLIS_MIN,
            };
            if !peer.is_ping_in_flight && peer.last_ping_at.is_none_or(|at| now.since(at) >= interval_millis) {
                peer.is_ping_in_flight = true;
                peer.last_ping_at = Some(now);
                let call = ReplicaCall::Ping { incarnation, has_failed_before: peer.is_reached == Some(false) };
                effects.push(Effect::Call(address.to_owned(), request(code::EXCHANGE_BROKER_HA_INFO), call));
            }
        }
    }

    /// Records the result of a ping. `response` is `None` if the call failed.
    pub fn on_response(&mut self, incarnation: i64, response: Option<&Command>) {
        let Some(peer) = self.peers.get_mut(&incarnation) else { return };
        // An outdated address may lead to another broker. A broker need not name its incarnation.
        let is_from_peer = |response: &Command| {
            response.code == response::SUCCESS
                && PingResponse::decode(&response.ext).ok().is_none_or(|responder| responder.life == incarnation)
        };
        (peer.is_reached, peer.is_ping_in_flight) = (Some(response.is_some_and(is_from_peer)), false);
    }

    /// Returns the incarnations that responded to their last ping.
    pub fn reached(&self) -> IdList {
        self.peers
            .iter()
            .filter(|(_, peer)| peer.is_reached == Some(true))
            .map(|(incarnation, _)| *incarnation)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_reached_only_while_its_own_incarnation_responds() {
        let (mut reachability, mut effects) = (Reachability::new(10_000), Vec::new());
        let response_of = |incarnation| {
            let mut response = Command::default();
            PingResponse { life: incarnation }.encode(&mut response.ext);
            response
        };
        reachability.ping(Moment(0), "7@a:1;8@b:1;9@c:1;broken", false, &mut effects);
        reachability.ping(Moment(1_000), "7@a:1;8@b:1;9@c:1", false, &mut effects);
        assert_eq!(effects.len(), 3, "only one ping per peer is in flight");
        reachability.on_response(7, Some(&response_of(7)));
        reachability.on_response(8, Some(&response_of(5)));
        reachability.on_response(9, Some(&Command::default()));
        assert_eq!(*reachability.reached(), [7, 9]);
        reachability.ping(Moment(2_000), "7@a:1", false, &mut effects);
        assert_eq!(*reachability.reached(), [7]);
        reachability.on_response(7, None);
        assert!(reachability.reached().is_empty());
    }

    #[test]
    fn only_a_reachable_peer_in_a_steady_group_is_pinged_less_often() {
        let pings_in_ten_seconds = |timeout_millis: i64, is_steady: bool, response: Option<Command>| {
            let mut reachability = Reachability::new(timeout_millis);
            let mut effects = Vec::new();
            for second in 0..10 {
                reachability.ping(Moment(second * 1_000), "7@a:1", is_steady, &mut effects);
                reachability.on_response(7, response.as_ref());
            }
            effects.len()
        };
        assert_eq!(pings_in_ten_seconds(10_000, true, Some(Command::default())), 2);
        assert_eq!(pings_in_ten_seconds(2_000, true, Some(Command::default())), 10);
        assert_eq!(pings_in_ten_seconds(10_000, false, Some(Command::default())), 10);
        assert_eq!(pings_in_ten_seconds(10_000, true, None), 10);
    }
}
