//! Message transport between members (brokers) of DLedger groups. Delivery is direct within a container. Between two
//! containers, one connection, called a stream, carries all groups. A parcel is a Raft message with its group,
//! sender, recipient and gossip.
//! The actor is the transport's own task, and `plan.rs` holds its decision logic.
//!
//! ```text
//!  broker --Parcel----\                                     /--> broker of this process (deliver, on_peer_stopped)
//!  broker --Parcel-----+--> actor: plan (pure) routes it --+
//!                                                           \--> stream (writer) --> other container
//!  a member's port --connection--> greeting --\
//!  dial -------------------------> greeting ---+--> stream (reader): roster, parcels, closed --> actor
//! ```
//!
//! - A stream begins with a greeting that identifies the container's process, followed by a roster (the list of its
//!   members), which is sent again whenever it changes. Dialing the address of one member therefore reveals all members
//!   of that member's container, and the same stream serves them all.
//! - A container dials every peer (another member of a local member's group) that it has no route to, immediately and
//!   then with a backoff of up to one second. If two containers have dialed each other, they keep the stream dialed by
//!   the container whose greeting has the lower id. Of two streams dialed by the same side, they keep the newer. Both
//!   sides reach the same decision.
//! - A member has certainly stopped when its container's roster no longer lists it, when it appears in another process,
//!   or when its stream was closed and its port refuses connections. Only then are its peers notified
//!   ([`MemberSink::on_peer_stopped`]), after all its messages have been delivered.
//! - If two connected containers list the same member, the one that listed it first keeps it for as long as it is
//!   connected. The other's parcels are dropped, and it is told why once the first has proved to be alive.
//! - Heartbeats and their responses linger briefly, so that one write carries those of many groups. They do not wake the
//!   actor meanwhile. Any other parcel ends the wait.
//! - Parcels are dropped when a queue is full or no route is known. This is safe because Raft retransmits.
//!
//! Invariants: one task makes all decisions, which preserves order. A parcel is accepted only from a container whose
//! roster lists the sender, and only for a local member that has the sender as a peer. All network input is bounded
//! (frames, rosters, streams), and a protocol violation closes only that connection. A stream that is silent for two
//! seconds is closed. This module is independent of Raft's terms, votes and logs.

mod actor;
mod listener;
mod plan;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mqcontainer_broker::RaftSender;
use mqcontainer_config::Peer;
use mqcontainer_env::mailbox::{self, Receiver, Sender};
use mqcontainer_env::{Env, ListeningSocket, Stream, TaskKind, Tasks};
use mqcontainer_protocol::raft::{Content, MemberId, Parcel};
use mqcontainer_replication::link::local::LocalLink;
use mqcontainer_replication::link::security::LinkSecurity;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::subscribers::{Subscribers, Subscription};
use actor::{BATCH_MAX, Event, TransportActor, is_periodic};
use listener::MemberListener;

/// Maximum number of parcels queued for the actor; a broker drops its parcel when the queue is full.
const PARCELS_WAITING_MAX: usize = 4_096;

/// Maximum number of stream and member events queued for the actor; senders wait when the queue is full.
const EVENTS_WAITING_MAX: usize = 256;

/// Maximum number of replication connections queued for a member's broker.
const HANDOFF_QUEUE_MAX: usize = 16;

/// Passes replication connections to a member's broker. Replication shares the member's port with this transport, so
/// every connection that does not belong to the transport is passed on. The type `Stream` is any network connection,
/// not a stream between containers.
pub(crate) type HandoffSender = Sender<Stream>;

/// Creates the channel that passes replication connections to a broker.
pub(crate) fn handoff_channel() -> (HandoffSender, Receiver<Stream>) {
    mailbox::bounded(HANDOFF_QUEUE_MAX)
}

/// The receiving side of a member in this process. Neither method blocks; input is dropped if the member's queue is
/// full.
pub(crate) trait MemberSink: Send + Sync {
    /// Delivers what another member has sent.
    fn deliver(&self, from: MemberId, content: Content);

    /// Reports that another member has certainly stopped. All its messages were delivered before this call.
    fn on_peer_stopped(&self, member: MemberId);
}

/// Identifies one member of one group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupMemberKey {
    /// `dLegerGroup`.
    pub(crate) group: Arc<str>,
    /// The member's id within the group.
    pub(crate) member: MemberId,
}

/// Transport counters for metrics.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Streams currently open to other containers.
    pub(crate) streams: AtomicU64,
    /// Parcels delivered to members of this process, whether the sender is local or in another container.
    pub(crate) delivered: AtomicU64,
    /// Parcels queued for sending to other containers.
    pub(crate) sent: AtomicU64,
    /// Parcels dropped because of a missing route, a full queue or an invalid sender.
    pub(crate) dropped: AtomicU64,
}

/// The local links (in-process replacements for replication connections) of the members in this process, by group.
type LocalLinks = BTreeMap<Arc<str>, BTreeMap<MemberId, LocalLink>>;

/// Handle to the transport of one container; clones share the same transport.
#[derive(Clone)]
pub(crate) struct DledgerTransport {
    parcel_sender: Sender<Parcel>,
    /// Makes the actor route the queued parcels at once.
    flush: Arc<Notify>,
    events: Sender<Event>,
    local_links: Arc<Mutex<LocalLinks>>,
    link_subscribers: Subscribers<Arc<str>>,
    counters: Arc<Counters>,
    tasks: Tasks,
    security: LinkSecurity,
}

impl DledgerTransport {
    /// Starts a transport without members; it is idle until the first member registers.
    pub(crate) fn start(env: &Env, security: &LinkSecurity) -> DledgerTransport {
        let (parcels, parcel_receiver) = mailbox::bounded(PARCELS_WAITING_MAX);
        let (events, event_receiver) = mailbox::bounded(EVENTS_WAITING_MAX);
        let env = Env { tasks: env.tasks.child().urgent(), ..env.clone() };
        let counters = Arc::new(Counters::default());
        let flush = Arc::new(Notify::new());
        TransportActor::start(
            &env,
            security,
            (parcel_receiver, event_receiver),
            events.clone(),
            Arc::clone(&flush),
            Arc::clone(&counters),
        );
        DledgerTransport {
            parcel_sender: parcels,
            flush,
            events,
            local_links: Arc::default(),
            link_subscribers: Subscribers::new(),
            counters,
            tasks: env.tasks,
            security: security.clone(),
        }
    }

    /// Returns the sender for brokers' outgoing parcels.
    pub(crate) fn parcel_sender(&self) -> RaftSender {
        let (queue, flush) = (self.parcel_sender.clone(), Arc::clone(&self.flush));
        Arc::new(move |parcel: Parcel| {
            let may_linger = is_periodic(&parcel) && queue.max_capacity() - queue.capacity() < BATCH_MAX;
            let is_queued = queue.try_send(parcel).is_ok();
            if !may_linger {
                flush.notify_one();
            }
            is_queued
        })
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Accepts connections on a member's port until `tasks` are cancelled. The transport serves the streams from other
    /// containers itself, and passes all other connections to `handoff`. `owner` is the name of the member's broker,
    /// for log lines and tasks.
    ///
    /// This is called only after the member has started, but the port is bound earlier. A container that dials the
    /// member while it is still opening its store therefore waits in the listen backlog instead of being refused.
    pub(crate) fn listen(&self, owner: &Arc<str>, listener: ListeningSocket, tasks: &Tasks, handoff: HandoffSender) {
        let member_listener = MemberListener {
            owner: Arc::clone(owner),
            tasks: tasks.clone(),
            events: self.events.clone(),
            handoff,
            security: self.security.clone(),
        };
        drop(tasks.spawn(TaskKind::Listener, owner, member_listener.run(listener)));
    }

    /// Registers a member that has started. `sink` receives its Raft messages, and `local_link` lets other members in
    /// this process replicate from it without a connection.
    pub(crate) async fn register(
        &self,
        group_member: &GroupMemberKey,
        peers: Vec<Peer>,
        sink: Arc<dyn MemberSink>,
        local_link: &LocalLink,
    ) {
        let GroupMemberKey { group, member } = group_member;
        self.local_links.lock().entry(Arc::clone(group)).or_default().insert(*member, local_link.clone());
        self.link_subscribers.notify(group);
        self.send_event(Event::MemberStarted { group_member: group_member.clone(), peers, sink }).await;
    }

    /// Replaces the peers of a member.
    pub(crate) async fn update_peers(&self, group_member: &GroupMemberKey, peers: Vec<Peer>) {
        self.send_event(Event::PeersChanged { group_member: group_member.clone(), peers }).await;
    }

    /// Unregisters a member whose tasks have all ended.
    pub(crate) async fn unregister(&self, group_member: &GroupMemberKey) {
        self.remove_local_link(group_member);
        self.link_subscribers.notify(&group_member.group);
        self.send_event(Event::MemberStopped { group_member: group_member.clone() }).await;
    }

    fn remove_local_link(&self, GroupMemberKey { group, member }: &GroupMemberKey) {
        let mut local_links = self.local_links.lock();
        let Some(links) = local_links.get_mut(group) else { return };
        links.remove(member);
        if links.is_empty() {
            local_links.remove(group);
        }
    }

    /// Subscribes to the starts and stops of a group's members in this process.
    pub(crate) fn subscribe_to_local_links(&self, group: &Arc<str>) -> Subscription<Arc<str>> {
        self.link_subscribers.subscribe(Arc::clone(group))
    }

    /// Returns the local links of the other members of a group in this process.
    pub(crate) fn links_to_local_members(&self, group_member: &GroupMemberKey) -> BTreeMap<MemberId, LocalLink> {
        let mut others = self.local_links.lock().get(&group_member.group).cloned().unwrap_or_default();
        others.remove(&group_member.member);
        others
    }

    /// Closes all streams; later parcels are dropped.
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
