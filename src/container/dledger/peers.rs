//! Who is in a DLedger group: its members know, whatever their files say.
//!
//! ```text
//! raftState: members of the group --\
//! raftPeers: where they were --------+--> dLegerPeers in force: those of the file, and whoever else is in the group
//! the file: dLegerPeers ------------/  \-> what differs, and what to do
//! ```
//!
//! A member that was added while the group ran is missing in files that nobody has changed, and has a vote all the same: without its address the others would
//! neither believe nor follow it. `raftPeers` is the address book for that: what was in force last. Voters are changed by the leader alone, on demand.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::config::{Broker, Dledger, Peer};
use crate::env::{Disk, Env};
use crate::protocol::raft::{MemberId, Membership};
use crate::raft::HardState;

use crate::container::supervisor::display_name::display_name;

/// The address book, in `storePathRootDir`.
const PEERS_FILE: &str = "raftPeers";

/// The member with the peers that its group has; any other broker as it is.
pub(crate) async fn with_effective_peers(env: &Env, broker: &Arc<Broker>) -> Arc<Broker> {
    if broker.dledger.is_none() {
        return Arc::clone(broker);
    }
    let (disk, config) = (Arc::clone(&env.disk), Arc::clone(broker));
    let effective = env.pool.share(1, 1).run(move || load_effective_peers(&*disk, &config)).await;
    effective.unwrap_or_else(|_full| Arc::clone(broker))
}

/// These peers are in force from now on.
pub(super) async fn save(env: &Env, root: &Path, peers: &[Peer]) {
    let (disk, root, text) = (Arc::clone(&env.disk), root.to_owned(), format_peers(peers));
    let written = env.pool.share(1, 1).run(move || write(&*disk, &root, &text)).await;
    drop(written);
}

fn write(disk: &dyn Disk, root: &Path, text: &str) {
    let path = root.join(PEERS_FILE);
    if disk.read(&path).is_ok_and(|before| before == text.as_bytes()) {
        return;
    }
    // Without the book the file alone counts, as before.
    if let Err(error) = disk.replace(&path, text.as_bytes(), None) {
        tracing::warn!(path = %path.display(), %error, "the addresses of the group's members were not saved");
    }
}

fn load_effective_peers(disk: &dyn Disk, broker: &Arc<Broker>) -> Arc<Broker> {
    let (Some(dledger), root) = (&broker.dledger, &broker.store.root) else { return Arc::clone(broker) };
    let state = disk.read(&root.join("raftState")).unwrap_or_default();
    // Of a damaged one the start says what to do.
    let Ok(HardState { membership, .. }) = HardState::from_file(&String::from_utf8_lossy(&state)) else {
        return Arc::clone(broker);
    };
    if let Some(warning) = describe_mismatch(dledger, &membership) {
        tracing::warn!(broker = display_name(broker), "{warning}");
    }
    let saved_peers = disk.read(&root.join(PEERS_FILE)).unwrap_or_default();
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
    write(disk, root, &peers);
    effective
}

fn format_peers(peers: &[Peer]) -> String {
    peers.iter().map(|peer| format!("{}-{}", MemberId(peer.member), peer.address)).collect::<Vec<_>>().join(";")
}

/// The properties that make the peers whole: members of the group that are missing in the file and stand in the book. None when there are none.
fn missing_peer_properties(file: &Dledger, group: &Membership, saved_peers: &[Peer]) -> Option<String> {
    let is_missing = |peer: &&Peer| group.contains(MemberId(peer.member)) && file.peer(peer.member).is_none();
    let missing: Vec<Peer> = saved_peers.iter().filter(is_missing).cloned().collect();
    if missing.is_empty() {
        return None;
    }
    let missing_learners =
        missing.iter().map(|peer| peer.member).filter(|member| group.learners.contains(&MemberId(*member)));
    let learners: Vec<String> =
        file.learners.iter().copied().chain(missing_learners).map(|member| MemberId(member).to_string()).collect();
    let peers = [&file.peers[..], &missing].concat();
    Some(format!("dLegerPeers={}\nraft.learners={}\n", format_peers(&peers), learners.join(";")))
}

/// What an operator is to know when the voters of the file are not those of the group, as this member knows it.
fn describe_mismatch(file: &Dledger, group: &Membership) -> Option<String> {
    let wanted: BTreeSet<MemberId> = file.voters().map(MemberId).collect();
    if group.voters.is_empty() || wanted == group.voters {
        return None;
    }
    let list = |members: &BTreeSet<MemberId>| members.iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
    let difference = |one: &BTreeSet<MemberId>, other: &BTreeSet<MemberId>| -> BTreeSet<MemberId> { one - other };
    let (added, removed) = (difference(&wanted, &group.voters), difference(&group.voters, &wanted));
    let mut text = format!(
        "dLegerPeers of the file has the voters {}, but the group has {}, and that counts.",
        list(&wanted),
        list(&group.voters)
    );
    if !added.is_empty() {
        text += &format!(" {} in the file alone: no vote.", list(&added));
    }
    if !removed.is_empty() {
        text += &format!(" {} in the group alone: a vote as before.", list(&removed));
    }
    text += " If the file is right, change the group: mqadmin updateBrokerConfig -k dLegerPeers at its leader, one voter more or less each time. \
             If the group is right, write its members into dLegerPeers of the file.";
    Some(text)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn peer(member: u32) -> Peer {
        Peer { member, address: format!("h{member}:1") }
    }

    fn file(members: &[u32], learners: &[u32]) -> Dledger {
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

    fn group(voters: &[u32], learners: &[u32]) -> Membership {
        let learners = learners.iter().copied().map(MemberId).collect();
        Membership { learners, ..Membership::initial(voters.iter().copied().map(MemberId)) }
    }

    #[test]
    fn voter_mismatch_is_reported_with_advice() {
        let check = |members: &[u32], learners: &[u32], voters: &[u32], expected: &[&str]| {
            let warning = describe_mismatch(&file(members, learners), &group(voters, &[]));
            assert_eq!(warning.is_none(), expected.is_empty(), "{warning:?}");
            for part in expected {
                assert!(warning.as_ref().is_some_and(|said| said.contains(part)), "{part}: {warning:?}");
            }
        };
        check(&[0, 1, 2], &[], &[0, 1, 2], &[]);
        check(&[0, 1, 2, 3], &[3], &[0, 1, 2], &[]);
        // A member that has never heard of its group.
        check(&[0, 1, 2], &[], &[], &[]);
        let advice = "mqadmin updateBrokerConfig -k dLegerPeers";
        check(&[0, 1, 2, 3, 4], &[], &[0, 1, 2], &["the group has n0;n1;n2,", "n3;n4 in the file alone", advice]);
        check(&[0, 1, 2], &[], &[0, 1, 2, 3, 4], &["n3;n4 in the group alone", advice]);
    }

    #[test]
    fn saved_addresses_complete_the_configured_peers() {
        let saved_peers: Vec<Peer> = (0..6).map(peer).collect();
        let check = |members: &[u32], group: &Membership, expected: Option<&str>| {
            assert_eq!(missing_peer_properties(&file(members, &[]), group, &saved_peers).as_deref(), expected);
        };
        check(&[0, 1, 2], &group(&[0, 1, 2], &[]), None);
        check(&[0, 1, 2, 3], &group(&[0, 1, 2], &[]), None);
        let with_a_voter = "dLegerPeers=n0-h0:1;n1-h1:1;n2-h2:1;n3-h3:1\nraft.learners=\n";
        check(&[0, 1, 2], &group(&[0, 1, 2, 3], &[]), Some(with_a_voter));
        let with_a_learner = "dLegerPeers=n0-h0:1;n1-h1:1;n2-h2:1;n4-h4:1\nraft.learners=n4\n";
        check(&[0, 1, 2], &group(&[0, 1, 2], &[4]), Some(with_a_learner));
        check(&[0, 1, 2], &group(&[0, 1, 2, 9], &[]), None);
    }
}
