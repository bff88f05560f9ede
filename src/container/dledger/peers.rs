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
//! the last effective peer list. It also names the peers that came from a file. If the file no longer lists one of
//! those, the operator has dropped it, so only its address is kept. If the file still lists one that is not in
//! the group, the file is outdated, and only a reload brings that member back.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use mqcontainer_config::{Broker, Dledger, Peer};
use mqcontainer_env::{Disk, Env};
use mqcontainer_protocol::raft::{MemberId, Membership, Term};
use mqcontainer_quorum::LOST_MAJORITY_REMEDY;
use mqcontainer_raft::HardState;
use mqcontainer_store::file_names::{RAFT_PEERS, RAFT_STATE};

use crate::container::supervisor::display_name::display_name;

/// In `raftPeers`, precedes the number of a peer that came from a file.
const FROM_FILE: &str = "file=";

/// In `raftPeers`, precedes the version that the membership had when a file last added a peer. Until the version
/// changes, a peer outside the group has yet to join.
const LISTED_AT: &str = "listedAt=";

/// The version of a membership that has never changed.
const INITIAL_VERSION: u64 = 1;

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

/// Returns the content of `raftPeers` for a broker with these settings.
pub(super) fn file_content(broker: &Broker) -> String {
    let mut items = vec![format_peers(&Vec::from_iter(broker.known_peers().cloned()))];
    items.extend(broker.peer_history.from_file.iter().map(|member| format!("{FROM_FILE}{member}")));
    items.join(";")
}

/// Writes `raftPeers`.
pub(super) async fn save(env: &Env, root: &Path, text: String) {
    let (disk, root) = (Arc::clone(&env.disk), root.to_owned());
    let written = env.pool.create_share(1, 1).run(move || write_peers_file(&*disk, &root, &text)).await;
    drop(written);
}

fn write_peers_file(disk: &dyn Disk, root: &Path, text: &str) {
    let path = root.join(RAFT_PEERS);
    let saved = String::from_utf8_lossy(&disk.read(&path).unwrap_or_default()).into_owned();
    let current = || read_membership(disk, root).map_or(INITIAL_VERSION, |membership| membership.id.version);
    let listed_at = if adds_peer(text, &saved) { current() } else { listed_at(&saved) };
    let text = format!("{text};{LISTED_AT}{listed_at}");
    if saved == text {
        return;
    }
    // A failed write is not fatal: the next start uses the previously saved list or, if there is none, only the
    // configured peers.
    if let Err(error) = disk.replace(&path, text.as_bytes(), None) {
        tracing::warn!(path = %path.display(), %error, "the addresses of the group's members were not saved");
    }
}

/// Ignores a corrupt `raftState`. The broker reports it, with advice, when it starts.
fn read_membership(disk: &dyn Disk, root: &Path) -> Option<Membership> {
    let state = disk.read(&root.join(RAFT_STATE)).ok()?;
    Some(HardState::from_file(&String::from_utf8_lossy(&state)).ok()?.membership)
}

/// Returns the numbers that follow `prefix` in the content of `raftPeers`.
fn numbers(content: &str, prefix: &str) -> BTreeSet<u64> {
    content.trim().split(';').filter_map(|item| item.strip_prefix(prefix)?.parse().ok()).collect()
}

fn listed_at(saved: &str) -> u64 {
    numbers(saved, LISTED_AT).pop_first().unwrap_or(INITIAL_VERSION)
}

/// Returns whether `saved` shows that earlier files lacked `member`. Releases before 0.1.3 did not record their files,
/// so an upgrade counts as no edit.
fn is_new_in_file(member: u64, saved: &str) -> bool {
    let from_file = numbers(saved, FROM_FILE);
    !from_file.is_empty() && !from_file.contains(&member)
}

fn adds_peer(content: &str, saved: &str) -> bool {
    numbers(content, FROM_FILE).into_iter().any(|member| is_new_in_file(member, saved))
}

/// The blocking part of `with_effective_peers`.
fn load_effective_peers(disk: &dyn Disk, broker: &Arc<Broker>) -> Arc<Broker> {
    let (Some(dledger), root) = (&broker.dledger, &broker.store.root) else { return Arc::clone(broker) };
    let Some(mut membership) = read_membership(disk, root) else { return Arc::clone(broker) };
    if disk.exists(&broker.store.resync_marker()) {
        // The versions in a store that gives way may be those of two groups, so they cannot show that a peer has left.
        membership.id.version = INITIAL_VERSION;
    }
    if let Some(warning) = describe_mismatch(dledger, &membership) {
        tracing::warn!(broker = display_name(broker), "{warning}");
    }
    let saved = disk.read(&root.join(RAFT_PEERS)).unwrap_or_default();
    Arc::new(with_saved_peers(broker, dledger, &membership, &String::from_utf8_lossy(&saved)))
}

/// `saved` is the content of `raftPeers`.
fn with_saved_peers(broker: &Broker, configured: &Dledger, group: &Membership, saved: &str) -> Broker {
    let from_file = numbers(saved, FROM_FILE);
    let has_changed = listed_at(saved) < group.id.version;
    let is_missing = |peer: &Peer| group.contains(MemberId(peer.member)) && configured.peer(peer.member).is_none();
    let (mut dropped, added): (Vec<Peer>, Vec<Peer>) = saved
        .trim()
        .split(';')
        .filter_map(Peer::parse)
        .filter(is_missing)
        .partition(|peer| from_file.contains(&u64::from(peer.member)));
    let has_left = |peer: &&Peer| {
        let is_absent = group.id.term > Term(0) && !group.contains(MemberId(peer.member));
        // `raft.standbys` must keep naming a peer.
        let is_exempt = peer.member == configured.me || broker.standbys.contains(&peer.member);
        is_absent && has_changed && !is_exempt && !is_new_in_file(u64::from(peer.member), saved)
    };
    let left = Vec::from_iter(configured.peers.iter().filter(has_left).cloned());
    let properties = effective_properties(configured, group, &added, &left);
    let mut effective = match properties.map(|text| broker.update(&text)) {
        None => broker.clone(),
        Some(Ok((updated, _))) => {
            dropped.extend(left);
            updated
        }
        Some(Err(errors)) => {
            tracing::warn!(broker = display_name(broker), %errors, "the addresses of members that are missing in dLegerPeers cannot be used");
            broker.clone()
        }
    };
    effective.peer_history.from_file.extend(dropped.iter().map(|peer| peer.member));
    effective.peer_history.dropped = dropped;
    effective
}

fn format_peers(peers: &[Peer]) -> String {
    peers.iter().map(|peer| format!("{}-{}", MemberId(peer.member), peer.address)).collect::<Vec<_>>().join(";")
}

/// Returns properties text that adds the `missing` members to the configuration, omits those that have `left`, and keeps
/// an outdated `raft.learners` from demoting a voter. Returns `None` if nothing changes.
fn effective_properties(configured: &Dledger, group: &Membership, missing: &[Peer], left: &[Peer]) -> Option<String> {
    let is_voter = |member: &u32| group.voters.contains(&MemberId(*member));
    if missing.is_empty() && left.is_empty() && !configured.learners.iter().any(is_voter) {
        return None;
    }
    let stays = |member: u32| left.iter().all(|peer| peer.member != member);
    let list = |members: &[u32]| {
        Vec::from_iter(members.iter().filter(|it| stays(**it)).map(|it| MemberId(*it).to_string())).join(";")
    };
    let mut learners = Vec::from_iter(configured.learners.iter().copied().filter(|member| !is_voter(member)));
    learners.extend(missing.iter().map(|peer| peer.member).filter(|member| !is_voter(member)));
    let peers = Vec::from_iter(configured.peers.iter().chain(missing).filter(|peer| stays(peer.member)).cloned());
    let mut text = format!("dLegerPeers={}\nraft.learners={}\n", format_peers(&peers), list(&learners));
    if !configured.preferred.iter().copied().all(stays) {
        text += &format!("preferredLeaderId={}\n", list(&configured.preferred));
    }
    Some(text)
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
    text += " If the file is right, reload all members with it. Otherwise, correct dLegerPeers.";
    if 2 * only_in_group.len() >= group.voters.len() {
        text += &format!(" Note that {LOST_MAJORITY_REMEDY}.");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use mqcontainer_config::Config;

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
        let advice = "reload all members";
        check(&[0, 1, 2, 3, 4], &[], &[0, 1, 2], &["the group has n0;n1;n2,", "n3;n4 only in the file", advice]);
        check(&[0, 1, 2], &[], &[0, 1, 2, 3, 4], &["n3;n4 only in the group", advice]);
    }

    #[test]
    fn a_start_drops_only_the_members_that_an_earlier_file_has_listed() {
        let text = "[[broker]]\nbrokerName = 'g'\nbrokerIP1 = '127.0.0.1'\nenableDLegerCommitLog = true\n\
                    dLegerSelfId = 'n0'\ndLegerPeers = 'n0-h0:1;n1-h1:1'\nraft.learners = 'n1'";
        let loaded = Config::load(Path::new("container.toml"), text.as_bytes(), &crate::container::host_env());
        let file = loaded.unwrap().0.brokers.remove(0);
        let group = membership(&[0, 1, 2, 3, 9], &[4]);
        let mut saved = format_peers(&Vec::from_iter((0..6).map(peer))) + ";file=2;file=5";
        for _start in 0..2 {
            let effective = with_saved_peers(&file, file.dledger.as_ref().unwrap(), &group, &saved);
            assert_eq!(effective.dledger, Some(dledger_config(&[0, 1, 3, 4], &[4])));
            assert_eq!(effective.peer_history.dropped, [peer(2)]);
            saved = file_content(&effective);
            let reloaded = effective.with_live_values_of(&file).unwrap();
            assert_eq!(reloaded.peer_history.dropped, [3, 4, 2].map(peer));
        }

        let mut alone = membership(&[0], &[]);
        alone.id.term = Term(1);
        alone.id.version = 2;
        let start = |saved: &str| with_saved_peers(&file, file.dledger.as_ref().unwrap(), &alone, saved);
        assert_eq!(start("file=0").dledger, file.dledger, "n1 is new in the file");
        assert_eq!(start("file=0;file=1;listedAt=2").dledger, file.dledger, "n1 has yet to join");
        let restarted = start(&file_content(&start("file=0;file=1")));
        assert_eq!(restarted.dledger, Some(dledger_config(&[0], &[])), "n1 has left the group");
        for older_release in ["", "n0-h0:1", "n0-h0:1;n1-h1:1"] {
            let upgraded = start(older_release);
            assert_eq!(upgraded.dledger, restarted.dledger, "{older_release}");
            assert!(!adds_peer(&file_content(&upgraded), older_release), "n1 must stay out at the next start too");
        }
    }
}
