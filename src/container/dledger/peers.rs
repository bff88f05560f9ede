//! Effective peer list of a DLedger group. The group's persisted membership takes precedence over the configuration
//! file.
//!
//! ```text
//! raftState: members of the group ---\
//! raftPeers: last known addresses ----+--> effective dLegerPeers: configured peers plus the other group members
//! configuration: dLegerPeers --------/ \-> a warning that lists the differences and how to resolve them
//! ```
//!
//! A member that was added at runtime is missing from configuration files that were not updated, but it still votes.
//! Without its address, the other members would neither accept its messages nor follow it. `raftPeers` therefore stores
//! the last effective peer list. Editing the configuration file never changes the voters: only the leader does that, at
//! an operator's request.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::config::{Broker, Dledger, Peer};
use crate::env::{Disk, Env};
use crate::protocol::raft::{MemberId, Membership};
use crate::raft::HardState;
use crate::store::file_names::{RAFT_PEERS, RAFT_STATE};

use crate::container::supervisor::display_name::display_name;

/// Returns the broker's configuration with the effective peer list. A broker without DLedger is returned unchanged.
pub(crate) async fn with_effective_peers(env: &Env, broker: &Arc<Broker>) -> Arc<Broker> {
    if broker.dledger.is_none() {
        return Arc::clone(broker);
    }
    let (disk, config) = (Arc::clone(&env.disk), Arc::clone(broker));
    // Run on the I/O pool, with a scheduling weight of 1 and a limit of one job.
    let effective = env.pool.create_share(1, 1).run(move || load_effective_peers(&*disk, &config)).await;
    effective.unwrap_or_else(|_pool_full| Arc::clone(broker))
}

/// Persists `peers` as the effective peer list. A failure is not fatal: the next start then uses the previously saved
/// list.
pub(super) async fn save(env: &Env, root: &Path, peers: &[Peer]) {
    let (disk, root, text) = (Arc::clone(&env.disk), root.to_owned(), format_peers(peers));
    let written = env.pool.create_share(1, 1).run(move || write_peers_file(&*disk, &root, &text)).await;
    drop(written);
}

fn write_peers_file(disk: &dyn Disk, root: &Path, text: &str) {
    let path = root.join(RAFT_PEERS);
    if disk.read(&path).is_ok_and(|content| content == text.as_bytes()) {
        return;
    }
    // A failed write is not fatal: the next start uses the previously saved list or, if there is none, only the
    // configured peers.
    if let Err(error) = disk.replace(&path, text.as_bytes(), None) {
        tracing::warn!(path = %path.display(), %error, "the addresses of the group's members were not saved");
    }
}

/// The blocking part of `with_effective_peers`. Also saves the resulting list to `raftPeers`.
fn load_effective_peers(disk: &dyn Disk, broker: &Arc<Broker>) -> Arc<Broker> {
    let (Some(dledger), root) = (&broker.dledger, &broker.store.root) else { return Arc::clone(broker) };
    let state = disk.read(&root.join(RAFT_STATE)).unwrap_or_default();
    // Ignore a corrupt `raftState` here. The broker reports it, with advice, when it starts.
    let Ok(HardState { membership, .. }) = HardState::from_file(&String::from_utf8_lossy(&state)) else {
        return Arc::clone(broker);
    };
    if let Some(warning) = describe_mismatch(dledger, &membership) {
        tracing::warn!(broker = display_name(broker), "{warning}");
    }
    let saved_peers = disk.read(&root.join(RAFT_PEERS)).unwrap_or_default();
    let saved_peers: Vec<Peer> =
        String::from_utf8_lossy(&saved_peers).trim().split(';').filter_map(Peer::parse).collect();
    let effective = match missing_peer_properties(dledger, &membership, &saved_peers).map(|text| broker.update(&text)) {
        None => Arc::clone(broker),
        Some(Ok((updated, _))) => Arc::new(updated),
        Some(Err(errors)) => {
            tracing::warn!(broker = display_name(broker), %errors, "the addresses of members that are missing in dLegerPeers cannot be used");
            Arc::clone(broker)
        }
    };
    let peers = effective.dledger.as_ref().map_or_else(String::new, |dledger| format_peers(&dledger.peers));
    write_peers_file(disk, root, &peers);
    effective
}

fn format_peers(peers: &[Peer]) -> String {
    peers.iter().map(|peer| format!("{}-{}", MemberId(peer.member), peer.address)).collect::<Vec<_>>().join(";")
}

/// Returns properties text that extends `dLegerPeers` and `raft.learners` with the group's members that are missing
/// from the configuration but have a saved address. Returns `None` if there are no such members.
fn missing_peer_properties(configured: &Dledger, group: &Membership, saved_peers: &[Peer]) -> Option<String> {
    let is_missing = |peer: &&Peer| group.contains(MemberId(peer.member)) && configured.peer(peer.member).is_none();
    let missing: Vec<Peer> = saved_peers.iter().filter(is_missing).cloned().collect();
    if missing.is_empty() {
        return None;
    }
    let missing_learners =
        missing.iter().map(|peer| peer.member).filter(|member| group.learners.contains(&MemberId(*member)));
    let learners: Vec<String> = configured
        .learners
        .iter()
        .copied()
        .chain(missing_learners)
        .map(|member| MemberId(member).to_string())
        .collect();
    let peers = [&configured.peers[..], &missing].concat();
    Some(format!("dLegerPeers={}\nraft.learners={}\n", format_peers(&peers), learners.join(";")))
}

/// Returns a warning if the configured voters differ from the group's voters as last known to this member.
fn describe_mismatch(configured: &Dledger, group: &Membership) -> Option<String> {
    let configured_voters: BTreeSet<MemberId> = configured.voters().map(MemberId).collect();
    if group.voters.is_empty() || configured_voters == group.voters {
        return None;
    }
    let list = |members: &BTreeSet<MemberId>| members.iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
    let difference = |one: &BTreeSet<MemberId>, other: &BTreeSet<MemberId>| -> BTreeSet<MemberId> { one - other };
    let (only_in_file, only_in_group) =
        (difference(&configured_voters, &group.voters), difference(&group.voters, &configured_voters));
    let mut text = format!(
        "dLegerPeers of the file has the voters {}, but the group has {}, which takes precedence.",
        list(&configured_voters),
        list(&group.voters)
    );
    if !only_in_file.is_empty() {
        text += &format!(" {} only in the file: not voting.", list(&only_in_file));
    }
    if !only_in_group.is_empty() {
        text += &format!(" {} only in the group: still voting.", list(&only_in_group));
    }
    text += " If the file is right, change the group: run mqadmin updateBrokerConfig -k dLegerPeers on its leader, \
         adding or removing one voter at a time. If the group is right, write its members into dLegerPeers of the \
         file.";
    Some(text)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn peer(member: u32) -> Peer {
        Peer { member, address: format!("h{member}:1") }
    }

    fn dledger_config(members: &[u32], learners: &[u32]) -> Dledger {
        Dledger {
            group: "g".to_owned(),
            me: 0,
            peers: members.iter().copied().map(peer).collect(),
            preferred: Vec::new(),
            learners: learners.to_vec(),
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        }
    }

    fn membership(voters: &[u32], learners: &[u32]) -> Membership {
        let learners = learners.iter().copied().map(MemberId).collect();
        Membership { learners, ..Membership::initial(voters.iter().copied().map(MemberId)) }
    }

    #[test]
    fn voter_mismatch_is_reported_with_advice() {
        // `members` and `learners` are configured, `voters` are the group's, and `expected` are parts of the warning.
        let check = |members: &[u32], learners: &[u32], voters: &[u32], expected: &[&str]| {
            let warning = describe_mismatch(&dledger_config(members, learners), &membership(voters, &[]));
            assert_eq!(warning.is_none(), expected.is_empty(), "{warning:?}");
            for part in expected {
                assert!(warning.as_ref().is_some_and(|text| text.contains(part)), "{part}: {warning:?}");
            }
        };
        check(&[0, 1, 2], &[], &[0, 1, 2], &[]);
        check(&[0, 1, 2, 3], &[3], &[0, 1, 2], &[]);
        // A member that has no persisted membership yet.
        check(&[0, 1, 2], &[], &[], &[]);
        let advice = "mqadmin updateBrokerConfig -k dLegerPeers";
        check(&[0, 1, 2, 3, 4], &[], &[0, 1, 2], &["the group has n0;n1;n2,", "n3;n4 only in the file", advice]);
        check(&[0, 1, 2], &[], &[0, 1, 2, 3, 4], &["n3;n4 only in the group", advice]);
    }

    #[test]
    fn saved_addresses_complete_the_configured_peers() {
        let saved_peers: Vec<Peer> = (0..6).map(peer).collect();
        let check = |members: &[u32], group: &Membership, expected: Option<&str>| {
            let configured = dledger_config(members, &[]);
            assert_eq!(missing_peer_properties(&configured, group, &saved_peers).as_deref(), expected);
        };
        check(&[0, 1, 2], &membership(&[0, 1, 2], &[]), None);
        check(&[0, 1, 2, 3], &membership(&[0, 1, 2], &[]), None);
        let with_a_voter = "dLegerPeers=n0-h0:1;n1-h1:1;n2-h2:1;n3-h3:1\nraft.learners=\n";
        check(&[0, 1, 2], &membership(&[0, 1, 2, 3], &[]), Some(with_a_voter));
        let with_a_learner = "dLegerPeers=n0-h0:1;n1-h1:1;n2-h2:1;n4-h4:1\nraft.learners=n4\n";
        check(&[0, 1, 2], &membership(&[0, 1, 2], &[4]), Some(with_a_learner));
        check(&[0, 1, 2], &membership(&[0, 1, 2, 9], &[]), None);
    }
}
