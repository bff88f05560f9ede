//! A broker's membership in its DLedger group. It connects the broker to the other members for as long as the broker
//! runs, through the transport that all members in this process share.
//!
//! As in Java (`DLedgerRoleChangeHandler`), a DLedger broker does not register with the NameServers until it knows its
//! role. It registers again after each role change.

use std::sync::Arc;

use mqcontainer_broker::{Handle, LocalLinks, RaftStatus, StartedBroker};
use mqcontainer_config::Peer;
use mqcontainer_env::{Env, ListeningSocket};
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::raft::{Content, MemberId};
use mqcontainer_quorum::{ALL_VOTERS_REMEDY, DUPLICATE_REMEDY};
use mqcontainer_replication::link::tcp::Listener;
use tokio::sync::watch;

use super::peers;
use crate::cluster::dledger_transport::{DledgerTransport, GroupMemberKey, HandoffSender, MemberSink, handoff_channel};
use crate::cluster::subscribers::Subscription;

/// A broker's DLedger membership. It is owned by the broker's lifecycle task, which starts and stops the broker.
pub(crate) struct DledgerMember {
    transport: DledgerTransport,
    /// The group's name and this member's id, which identify the member in the transport.
    group_member: GroupMemberKey,
    /// The listener of the member's DLedger port, and a channel to the broker. The transport accepts the port's
    /// connections and hands the replication connections to the broker through the channel. `None` once `register` has
    /// passed the listener and the channel to the transport.
    listener_and_handoff: Option<(ListeningSocket, HandoffSender)>,
    /// Sends the broker its in-process replication links to the other members that run in this container.
    local_links: watch::Sender<LocalLinks>,
    local_link_changes: Subscription<Arc<str>>,
    peers: Vec<Peer>,
    /// What this member has last written to `raftPeers`.
    saved_peers: String,
}

impl DledgerMember {
    /// Prepares a broker's membership before the broker starts. Returns the source of its incoming replication
    /// connections, its replication links to members in this process, and the membership. The membership is `None`
    /// without DLedger, in which case the broker accepts replication connections on `port` itself.
    pub(crate) fn prepare(
        transport: &DledgerTransport,
        (config, generation): (&mqcontainer_config::Broker, Generation),
        port: ListeningSocket,
    ) -> (Listener, watch::Receiver<LocalLinks>, Option<DledgerMember>) {
        let Some(dledger) = &config.dledger else {
            return (Listener::Port(port), watch::channel(LocalLinks::default()).1, None);
        };
        let own_id = MemberId(dledger.me);
        let group_member = GroupMemberKey { group: generation.raft_group(&dledger.group).into(), member: own_id };
        let (handoff_sender, handoff_receiver) = handoff_channel();
        let (local_links, local_links_receiver) = watch::channel(transport.links_to_local_members(&group_member));
        let local_link_changes = transport.subscribe_to_local_links(&group_member.group);
        let transport = transport.clone();
        let dledger_member = DledgerMember {
            transport,
            group_member,
            listener_and_handoff: Some((port, handoff_sender)),
            local_links,
            local_link_changes,
            peers: transport_peers(config),
            saved_peers: String::new(),
        };
        (Listener::Forwarded(handoff_receiver), local_links_receiver, Some(dledger_member))
    }

    /// Makes the started broker reachable for its peers, and saves them. `broker_label` is its name in logs.
    pub(crate) async fn register(
        &mut self,
        env: &Env,
        config: &mqcontainer_config::Broker,
        broker_label: &Arc<str>,
        started: &StartedBroker,
    ) {
        let sink = Arc::new(started.handle.clone());
        self.transport.register(&self.group_member, self.peers.clone(), sink, &started.local_link).await;
        if let Some((port, handoff_sender)) = self.listener_and_handoff.take() {
            self.transport.listen(broker_label, port, &started.replication_tasks, handoff_sender);
        }
        self.update_peers(env, config).await;
    }

    /// Waits until a member of the group has started or stopped in this process, and updates the links to the local
    /// members. It is cancel safe.
    pub(crate) async fn refresh_local_links(&self) {
        self.local_link_changes.changed().await;
        let current_links = self.transport.links_to_local_members(&self.group_member);
        self.local_links.send_if_modified(|local_links| {
            let changed = *local_links != current_links;
            *local_links = current_links;
            changed
        });
    }

    /// Applies and persists the peer list of an updated configuration, if the list has changed.
    pub(crate) async fn update_peers(&mut self, env: &Env, config: &mqcontainer_config::Broker) {
        let peers = transport_peers(config);
        if self.peers != peers {
            self.peers = peers;
            self.transport.update_peers(&self.group_member, self.peers.clone()).await;
        }
        let content = peers::file_content(config);
        if self.saved_peers != content {
            self.saved_peers.clone_from(&content);
            peers::save(env, &config.store.root, content).await;
        }
    }

    /// Removes the member from the transport after the broker has stopped completely.
    pub(crate) async fn unregister(&self) {
        self.transport.unregister(&self.group_member).await;
    }
}

/// Returns the peers, with no address for those that were dropped. A dropped peer that still runs connects to this
/// member itself, and one that has stopped must not be contacted.
fn transport_peers(config: &mqcontainer_config::Broker) -> Vec<Peer> {
    let dropped = config.peer_history.dropped.iter().map(|peer| Peer { member: peer.member, address: String::new() });
    config.dledger.iter().flat_map(|group| &group.peers).cloned().chain(dropped).collect()
}

impl MemberSink for Handle {
    fn deliver(&self, from: MemberId, content: Content) {
        Handle::deliver_raft_content(self, from, content);
    }

    fn on_peer_stopped(&self, member: MemberId) {
        Handle::report_member_exit(self, member);
    }
}

/// Returns the reason why a member is not ready while its group has no leader, at startup or later. Returns `None` if
/// there is a leader, or if `raft_status` is `None`.
pub(crate) fn no_leader_reason(raft_status: Option<&RaftStatus>) -> Option<Arc<str>> {
    let raft_status = raft_status.filter(|raft_status| raft_status.leader.is_none())?;
    if raft_status.is_duplicate {
        return Some(format!("another running process has its dLegerSelfId: {DUPLICATE_REMEDY}").into());
    }
    let (role, term) = (crate::container::supervisor::status::raft_role_name(raft_status.role), raft_status.term);
    let advice = if raft_status.needs_all_voters {
        format!(": the running members may lack messages, so {ALL_VOTERS_REMEDY}")
    } else {
        String::new()
    };
    Some(format!("its DLedger group has no leader, {role} in term {term}{advice}").into())
}
