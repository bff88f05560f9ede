//! Refuses to remove voters from a DLedger group that has lost its majority. Only a leader can change the members, so
//! the reload would succeed without any effect.

use mqcontainer_config::Broker;
use mqcontainer_quorum::LOST_MAJORITY_REMEDY;

use super::addresses::try_each;
use super::plan::RunningBroker;

/// Checks the `new` settings of a running broker.
///
/// # Errors
/// The reason why the group cannot follow them.
pub(super) async fn check(old: &RunningBroker, new: &Broker) -> Result<(), String> {
    let (Some(voters), Some(old_group), Some(new_group)) = (&old.voters, &old.config.dledger, &new.dledger) else {
        return Ok(());
    };
    let is_removed =
        |member: u32| old_group.voters().any(|it| it == member) && new_group.voters().all(|it| it != member);
    if !voters.iter().any(|voter| is_removed(voter.0)) {
        return Ok(());
    }
    // The members are asked directly, because a leader notices their loss late, and the NameServers may be lost too.
    let others = voters.iter().filter(|voter| voter.0 != old_group.me);
    let peers = others.filter_map(|voter| new_group.peer(voter.0).or_else(|| old.config.known_peer(voter.0)));
    let addresses = Vec::from_iter(peers.map(|peer| peer.address.clone()));
    let unreachable = try_each(&addresses).await.into_iter().filter(|accepts| !accepts).count();
    if 2 * unreachable < voters.len() {
        return Ok(());
    }
    Err(format!(
        "{} cannot reach {unreachable} of its {} voters; {LOST_MAJORITY_REMEDY}",
        new.log_label(),
        voters.len()
    ))
}
