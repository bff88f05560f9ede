//! How the members of DLedger groups speak to each other: within the container directly, between two containers over one stream for all groups.
//!
//! ```text
//!  broker --Envelope--\                                                          /--> broker of this process (deliver, gone)
//!  broker --Envelope---+--> owner task: plan (pure) -- who is where -------------+
//!  a member's port --connection--> greeting --\                               \--> stream (writer) --> other container
//!  dial -------------------------> greeting ---+--> stream (reader): roster, envelopes, lost --> owner task
//! ```
//!
//! - A stream begins with a greeting that names the container's process, then a roster of the members in it, and the roster again whenever
//!   it changes. So a container that knows the address of one member learns of all of them, and one stream carries all groups.
//! - Who dials: whoever misses a member, at once and then with pauses of up to a second. Of two streams between two containers the one dialed by
//!   that with the lower number stays; of two dialed by the same side the newer. Both sides decide alike.
//! - A member has ended for certain when its container says so, when another process has its place, or when its stream was closed and its port
//!   refuses: only then the others are told ([`MemberSink::on_peer_stopped`]), after everything it has said.
//! - Envelopes are dropped where a queue is full or nobody knows the way: Raft says everything again.
//!
//! Invariants: one task decides, so that nothing overtakes; envelopes are taken only from a container that has said its sender is in it, for a member
//! that is here and has the sender among its peers; everything from the network is bounded (frames, rosters, streams), and what is not the
//! protocol ends that connection and nothing else; a stream that is silent for two seconds is closed.
//! Must not know: terms, votes, logs.

mod actor;
mod listener;
mod plan;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::config::Peer;
use crate::env::mailbox::{self, Receiver, Sender};
use crate::env::{Env, Stream, TaskKind, Tasks};
use crate::protocol::raft::{Envelope, MemberId, Message};
use crate::replication::link::local::LocalLink;

use actor::{Event, TransportActor};
use listener::MemberListener;

/// Envelopes of brokers that may wait for the owner task; a broker that finds no place drops its envelope.
const ENVELOPES_WAITING_MAX: usize = 4_096;

/// News of streams and members that may wait for the owner task; whoever brings them waits.
const EVENTS_WAITING_MAX: usize = 256;

/// Connections for the log that may wait for a member's broker.
const HANDOFF_QUEUE_MAX: usize = 16;

/// Where connections go that are no streams of containers.
pub(crate) type HandoffSender = Sender<Stream>;

/// Such a place, and where its connections come out.
pub(crate) fn handoff() -> (HandoffSender, Receiver<Stream>) {
    mailbox::bounded(HANDOFF_QUEUE_MAX)
}

/// A member in this process, as those who bring it envelopes see it. Neither call waits; what has no place is dropped.
pub(crate) trait MemberSink: Send + Sync {
    /// Another member says something.
    fn deliver(&self, from: MemberId, message: Message);

    /// Another member has ended for certain; everything it has said was delivered before.
    fn on_peer_stopped(&self, member: MemberId);
}

/// Which member of which group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupMember {
    /// `dLegerGroup`.
    pub(crate) group: Arc<str>,
    /// Its number.
    pub(crate) member: MemberId,
}

/// What the transport has done, for metrics.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Streams to other containers now.
    pub(crate) streams: AtomicU64,
    /// Envelopes given to members of this process, whether they came from one or over a stream.
    pub(crate) delivered: AtomicU64,
    /// Envelopes given to streams.
    pub(crate) sent: AtomicU64,
    /// Envelopes without a way, or beyond a limit, or from where they cannot come from.
    pub(crate) dropped: AtomicU64,
}

/// The local links of the members in this process, by group.
type LocalLinks = BTreeMap<Arc<str>, BTreeMap<MemberId, LocalLink>>;

/// The transport of one container; clones are the same.
#[derive(Clone)]
pub(crate) struct DledgerTransport {
    envelopes: Sender<Envelope>,
    events: Sender<Event>,
    local_links: Arc<watch::Sender<LocalLinks>>,
    counters: Arc<Counters>,
    tasks: Tasks,
}

impl DledgerTransport {
    /// A transport without members; it does nothing until the first one comes.
    pub(crate) fn start(env: &Env) -> DledgerTransport {
        let (envelopes, envelope_receiver) = mailbox::bounded(ENVELOPES_WAITING_MAX);
        let (events, event_receiver) = mailbox::bounded(EVENTS_WAITING_MAX);
        let env = Env { tasks: env.tasks.child(), ..env.clone() };
        let counters = Arc::new(Counters::default());
        TransportActor::start(&env, (envelope_receiver, event_receiver), events.clone(), Arc::clone(&counters));
        DledgerTransport { envelopes, events, local_links: Arc::default(), counters, tasks: env.tasks }
    }

    /// Where brokers put their envelopes.
    pub(crate) fn envelopes(&self) -> Sender<Envelope> {
        self.envelopes.clone()
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Accepts on the port of a member until `tasks` end: streams of containers are kept, all other connections go to `hand`.
    ///
    /// A member accepts when it has come: whoever dials one that is still opening its store waits for a greeting.
    pub(crate) fn listen(&self, owner: &Arc<str>, listener: TcpListener, tasks: &Tasks, handoff: HandoffSender) {
        let port =
            MemberListener { owner: Arc::clone(owner), tasks: tasks.clone(), events: self.events.clone(), handoff };
        drop(tasks.spawn(TaskKind::Listener, owner, port.run(listener)));
    }

    /// A member has started.
    pub(crate) async fn register(
        &self,
        group_member: &GroupMember,
        peers: Vec<Peer>,
        member: Arc<dyn MemberSink>,
        local_link: &LocalLink,
    ) {
        self.local_links.send_modify(|local_links| {
            local_links
                .entry(Arc::clone(&group_member.group))
                .or_default()
                .insert(group_member.member, local_link.clone());
        });
        self.send_event(Event::MemberStarted { group_member: group_member.clone(), peers, member }).await;
    }

    /// The peers of a member have changed.
    pub(crate) async fn update_peers(&self, group_member: &GroupMember, peers: Vec<Peer>) {
        self.send_event(Event::PeersChanged { group_member: group_member.clone(), peers }).await;
    }

    /// A member has ended: nothing of it runs any more.
    pub(crate) async fn unregister(&self, group_member: &GroupMember) {
        self.local_links.send_modify(|local_links| {
            if let Some(group) = local_links.get_mut(&group_member.group) {
                group.remove(&group_member.member);
            }
            local_links.retain(|_, members| !members.is_empty());
        });
        self.send_event(Event::MemberStopped { group_member: group_member.clone() }).await;
    }

    /// Signals whenever a member comes to this process or leaves it.
    pub(crate) fn local_links(&self) -> watch::Receiver<LocalLinks> {
        self.local_links.subscribe()
    }

    /// The local links of the other members of a group in this process.
    pub(crate) fn local_peers(&self, group_member: &GroupMember) -> BTreeMap<MemberId, LocalLink> {
        let mut others = self.local_links.borrow().get(&group_member.group).cloned().unwrap_or_default();
        others.remove(&group_member.member);
        others
    }

    /// Closes all streams; envelopes go nowhere from now on.
    pub(crate) async fn stop(&self) {
        self.tasks.cancel();
        self.tasks.ended().await;
    }

    async fn send_event(&self, event: Event) {
        if self.events.send(event).await.is_err() {
            tracing::debug!("the members' transport has stopped");
        }
    }
}

impl Counters {
    fn add(counter: &AtomicU64, count: u64) {
        counter.fetch_add(count, Ordering::Relaxed);
    }
}
