//! Keeps new Controllers from founding a second group beside the running one. Each group would elect its own master
//! for the same broker name.

use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_config::parse_member_number;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::ControllerMetadata;
use mqcontainer_quorum::could_found_group;
use mqcontainer_remoting::Client;

use super::error::OpenError;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Compares the members of a Controller that has no state with those of its running peers. Peers that do not respond
/// cannot prevent the start, because a new group starts in any order.
pub(super) async fn check(config: &mqcontainer_config::Controller, client: &Client) -> Result<(), OpenError> {
    let voters = Vec::from_iter(config.peers.iter().map(|peer| peer.member));
    let others = Vec::from_iter(config.peers.iter().filter(|peer| peer.member != config.me));
    let queries = Vec::from_iter(others.iter().map(|peer| members_known_to(client, &peer.address)));
    let responses = join_all(queries).await;
    for (peer, known) in others.into_iter().zip(responses) {
        if known.is_some_and(|known| could_found_group(config.me, &voters, &known)) {
            return Err(OpenError::SecondGroup { address: peer.address.clone() });
        }
    }
    Ok(())
}

async fn members_known_to(client: &Client, address: &str) -> Option<Vec<u32>> {
    let query = Command { code: request::CONTROLLER_GET_METADATA_INFO, ..Command::default() };
    let result = client.call(address, query, QUERY_TIMEOUT).await;
    // The backoff after a failed connection must not delay the first election.
    client.forget(address, "the Controller's members have been queried");
    let response = result.ok()?;
    let peers = ControllerMetadata::decode(&response.ext).ok()?.peers?;
    Some(peers.split(';').filter_map(|peer| parse_member_number(peer.split_once(':')?.0)).collect())
}
