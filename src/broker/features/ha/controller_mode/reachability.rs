//! Checks which other replicas this one can reach at their advertised addresses.
//!
//! A replica that reaches its master and the Controllers may still be unreachable itself, for example while DNS caches
//! hold its previous address. As master, it would have no slaves. Each replica therefore pings the others and reports
//! the result in its heartbeats.

use std::collections::BTreeMap;

use super::{Effect, ReplicaCall, request};
use crate::protocol::codes::{request as code, response};
use crate::protocol::command::Command;
use crate::protocol::headers::incarnation::{ID_LIST_LENGTH_MAX, IdList, PingResponse};
use crate::protocol::ids::Moment;

/// The minimum time between two pings of one replica. Pings follow the Controller's heartbeat responses.
const PING_INTERVAL_MILLIS_MIN: i64 = 500;

/// The result of the pings of one incarnation.
#[derive(Debug, Default)]
struct Peer {
    /// Whether the last ping succeeded, or `None` until the first one has completed.
    is_reached: Option<bool>,
    is_ping_in_flight: bool,
    next_ping_at: Moment,
}

/// The other replicas of the group, keyed by incarnation.
#[derive(Debug, Default)]
pub(super) struct Reachability(BTreeMap<i64, Peer>);

impl Reachability {
    /// Pings those of `peers` whose turn has come, and forgets all others. `peers` is the Controller's list of live
    /// replicas, in the form `incarnation@address;...`.
    pub fn ping(&mut self, now: Moment, peers: &str, effects: &mut Vec<Effect>) {
        let mut known = std::mem::take(&mut self.0);
        let listed = peers.split(';').filter_map(|peer| {
            let (incarnation, address) = peer.split_once('@')?;
            Some((incarnation.parse().ok()?, address))
        });
        for (incarnation, address) in listed.take(ID_LIST_LENGTH_MAX) {
            let peer = self.0.entry(incarnation).or_insert_with(|| known.remove(&incarnation).unwrap_or_default());
            if !peer.is_ping_in_flight && now >= peer.next_ping_at {
                (peer.is_ping_in_flight, peer.next_ping_at) = (true, now.plus(PING_INTERVAL_MILLIS_MIN));
                let call = ReplicaCall::Ping { incarnation, has_failed_before: peer.is_reached == Some(false) };
                effects.push(Effect::Call(address.to_owned(), request(code::EXCHANGE_BROKER_HA_INFO), call));
            }
        }
    }

    /// Records the result of a ping. `response` is `None` if the call failed.
    pub fn on_response(&mut self, incarnation: i64, response: Option<&Command>) {
        let Some(peer) = self.0.get_mut(&incarnation) else { return };
        // An outdated address may lead to another broker. A 0.1.0 broker does not name its incarnation.
        let is_from_peer = |response: &Command| {
            response.code == response::SUCCESS
                && PingResponse::decode(&response.ext).ok().is_none_or(|responder| responder.life == incarnation)
        };
        (peer.is_reached, peer.is_ping_in_flight) = (Some(response.is_some_and(is_from_peer)), false);
    }

    /// Returns the incarnations that responded to their last ping.
    pub fn reached(&self) -> IdList {
        self.0.iter().filter(|(_, peer)| peer.is_reached == Some(true)).map(|(incarnation, _)| *incarnation).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_reached_only_while_its_own_incarnation_responds() {
        let (mut reachability, mut effects) = (Reachability::default(), Vec::new());
        let response_of = |incarnation| {
            let mut response = Command::default();
            PingResponse { life: incarnation }.encode(&mut response.ext);
            response
        };
        reachability.ping(Moment(0), "7@a:1;8@b:1;9@c:1;broken", &mut effects);
        reachability.ping(Moment(1_000), "7@a:1;8@b:1;9@c:1", &mut effects);
        assert_eq!(effects.len(), 3, "only one ping per peer is in flight");
        reachability.on_response(7, Some(&response_of(7)));
        reachability.on_response(8, Some(&response_of(5)));
        reachability.on_response(9, Some(&Command::default()));
        assert_eq!(*reachability.reached(), [7, 9]);
        reachability.ping(Moment(2_000), "7@a:1", &mut effects);
        assert_eq!(*reachability.reached(), [7]);
        reachability.on_response(7, None);
        assert!(reachability.reached().is_empty());
    }
}
