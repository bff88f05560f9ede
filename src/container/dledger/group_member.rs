//! A broker's part in its DLedger group, as the container keeps it: from its start to its end others find it, and it finds them.
//!
//! Java registers a DLedger broker first when it knows its role, and again with each role (`DLedgerRoleChangeHandler`); so do we.

use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::broker::{Handle, LocalLinks, RaftStatus, StartedBroker};
use crate::config::{self, Peer};
use crate::env::Env;
use crate::protocol::raft::{MemberId, Message};
use crate::replication::link::tcp::Listener;

use super::peers;
use crate::cluster::dledger_transport::{DledgerTransport, GroupMember, HandoffSender, MemberSink, handoff};

/// What the life of a member of a DLedger group holds besides that of any broker.
pub(crate) struct DledgerMember {
    transport: DledgerTransport,
    group_member: GroupMember,
    /// Its port and where connections for the log go, until it has come.
    port: Option<(TcpListener, HandoffSender)>,
    /// Where the broker learns who else is in this process.
    local_links: watch::Sender<LocalLinks>,
    peers: Vec<Peer>,
}

impl DledgerMember {
    /// What a member needs before it starts; says where its connections for the log come from.
    pub(crate) fn prepare(
        transport: &DledgerTransport,
        config: &config::Broker,
        port: TcpListener,
    ) -> (Listener, watch::Receiver<LocalLinks>, Option<DledgerMember>) {
        let Some(dledger) = &config.dledger else {
            return (Listener::Port(port), watch::channel(LocalLinks::default()).1, None);
        };
        let group_member = GroupMember { group: dledger.group.as_str().into(), member: MemberId(dledger.me) };
        let (handoff_sender, handoff_receiver) = handoff();
        let (local_links, known_links) = watch::channel(transport.local_peers(&group_member));
        let transport = transport.clone();
        let dledger_member = DledgerMember {
            transport,
            group_member,
            port: Some((port, handoff_sender)),
            local_links,
            peers: dledger.peers.clone(),
        };
        (Listener::Forwarded(handoff_receiver), known_links, Some(dledger_member))
    }

    /// The broker has started: others find it from now on.
    pub(crate) async fn register(&mut self, owner: &Arc<str>, started: &StartedBroker) {
        let member = Arc::new(started.handle.clone());
        self.transport.register(&self.group_member, self.peers.clone(), member, &started.local_link).await;
        if let Some((port, handoff_sender)) = self.port.take() {
            self.transport.listen(owner, port, &started.replication_tasks, handoff_sender);
        }
    }

    /// Somebody has come to this process or left it.
    pub(crate) fn refresh_local_links(&self) {
        let others = self.transport.local_peers(&self.group_member);
        self.local_links.send_if_modified(|local_links| {
            let changed = *local_links != others;
            *local_links = others;
            changed
        });
    }

    /// Its configuration has changed, and perhaps its peers.
    pub(crate) async fn update_peers(&mut self, env: &Env, config: &config::Broker) {
        let peers = config.dledger.as_ref().map_or(&[][..], |dledger| &dledger.peers);
        if self.peers != peers {
            self.peers = peers.to_vec();
            self.transport.update_peers(&self.group_member, self.peers.clone()).await;
            peers::save(env, &config.store.root, peers).await;
        }
    }

    /// The broker has ended; nothing of it runs any more.
    pub(crate) async fn unregister(&self) {
        self.transport.unregister(&self.group_member).await;
    }
}

impl MemberSink for Handle {
    fn deliver(&self, from: MemberId, message: Message) {
        Handle::deliver_raft_message(self, from, message);
    }

    fn on_peer_stopped(&self, member: MemberId) {
        Handle::report_member_exit(self, member);
    }
}

/// What a member waits for before it is registered, and whenever its group has no leader.
pub(crate) fn pre_online_reason(raft_status: Option<&RaftStatus>) -> Option<Arc<str>> {
    let raft_status = raft_status.filter(|raft_status| raft_status.leader.is_none())?;
    let (role, term) = (crate::container::supervisor::status::raft_role_name(raft_status.role), raft_status.term);
    let others = if raft_status.needs_all_voters {
        ": members that are here may lack messages, start the others too"
    } else {
        ""
    };
    Some(format!("its DLedger group has no leader, {role} in term {term}{others}").into())
}
