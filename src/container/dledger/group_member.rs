//! A broker's part in its DLedger group, as the container keeps it: from its start to its end others find it, and it finds them.
//!
//! Java registers a DLedger broker first when it knows its role, and again with each role (`DLedgerRoleChangeHandler`); so do we.

use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::broker::{Handle, LocalLinks, RaftStatus, Started};
use crate::config::{self, Peer};
use crate::env::Env;
use crate::protocol::raft::{MemberId, Message};
use crate::replication::link::tcp::Listener;

use super::peers;
use crate::cluster::members::{GroupMember, Hand, Member, Members, hand};

/// What the life of a member of a DLedger group holds besides that of any broker.
pub(crate) struct MemberLife {
    members: Members,
    who: GroupMember,
    /// Its port and where connections for the log go, until it has come.
    port: Option<(TcpListener, Hand)>,
    /// Where the broker learns who else is in this process.
    local_links: watch::Sender<LocalLinks>,
    peers: Vec<Peer>,
}

impl MemberLife {
    /// What a member needs before it starts; says where its connections for the log come from.
    pub(crate) fn take(
        members: &Members,
        config: &config::Broker,
        port: TcpListener,
    ) -> (Listener, watch::Receiver<LocalLinks>, Option<MemberLife>) {
        let Some(dledger) = &config.dledger else {
            return (Listener::Port(port), watch::channel(LocalLinks::default()).1, None);
        };
        let who = GroupMember { group: dledger.group.as_str().into(), member: MemberId(dledger.me) };
        let (hand, handed) = hand();
        let (local_links, known_links) = watch::channel(members.others(&who));
        let members = members.clone();
        let member_life =
            MemberLife { members, who, port: Some((port, hand)), local_links, peers: dledger.peers.clone() };
        (Listener::Handed(handed), known_links, Some(member_life))
    }

    /// The broker has started: others find it from now on.
    pub(crate) async fn came(&mut self, owner: &Arc<str>, started: &Started) {
        let member = Arc::new(started.handle.clone());
        self.members.came(&self.who, self.peers.clone(), member, &started.local_link).await;
        if let Some((port, hand)) = self.port.take() {
            self.members.listen(owner, port, &started.links, hand);
        }
    }

    /// Somebody has come to this process or left it.
    pub(crate) fn find_others(&self) {
        let others = self.members.others(&self.who);
        self.local_links.send_if_modified(|local_links| {
            let changed = *local_links != others;
            *local_links = others;
            changed
        });
    }

    /// Its configuration has changed, and perhaps its peers.
    pub(crate) async fn meet(&mut self, env: &Env, config: &config::Broker) {
        let peers = config.dledger.as_ref().map_or(&[][..], |dledger| &dledger.peers);
        if self.peers != peers {
            self.peers = peers.to_vec();
            self.members.changed(&self.who, self.peers.clone()).await;
            peers::remember(env, &config.store.root, peers).await;
        }
    }

    /// The broker has ended; nothing of it runs any more.
    pub(crate) async fn ended(&self) {
        self.members.ended(&self.who).await;
    }
}

impl Member for Handle {
    fn deliver(&self, from: MemberId, message: Message) {
        Handle::deliver(self, from, message);
    }

    fn gone(&self, member: MemberId) {
        Handle::gone(self, member);
    }
}

/// What a member waits for before it is registered, and whenever its group has no leader.
pub(crate) fn waits_for(raft_status: Option<&RaftStatus>) -> Option<Arc<str>> {
    let raft_status = raft_status.filter(|raft_status| raft_status.leader.is_none())?;
    let (role, term) = (crate::container::supervisor::status::role_word(raft_status.role), raft_status.term);
    let others = if raft_status.needs_everybody {
        ": members that are here may lack messages, start the others too"
    } else {
        ""
    };
    Some(format!("its DLedger group has no leader, {role} in term {term}{others}").into())
}
