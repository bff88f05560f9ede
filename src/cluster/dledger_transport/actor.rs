//! The actor of the transport between members of DLedger groups. All Raft messages, member lists and notifications of
//! stopped members pass through this one task, which keeps them in order.
//!
//! A member is one broker of a DLedger group. A parcel is a Raft message with its group, sender and recipient. A
//! stream is the connection between two containers (processes that host brokers). It begins with a greeting, which
//! identifies the sending container. After that, a roster lists the members that the container hosts, and batches of
//! parcels follow. `TransportPlan` makes the routing and dialing decisions, and
//! the actor carries them out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_config::Peer;
use mqcontainer_env::mailbox::{self, Receiver, Sender};
use mqcontainer_env::sleep_or_pending;
use mqcontainer_env::{Env, Stream, TaskKind};
use mqcontainer_protocol::raft::{Content, Greeting, MemberId, Message, Parcel, Roster};
use mqcontainer_quorum::DUPLICATE_REMEDY;
use mqcontainer_replication::link::security::LinkSecurity;
use tokio::sync::{Notify, watch};

use super::plan::{Action, ContainerId, DialError, NextHop, StreamId, TransportPlan};
use super::stream::{self, StreamTask};
use super::{Counters, GroupMemberKey, MemberSink, PARCELS_WAITING_MAX};

/// Maximum number of parcels queued for one stream; further ones are dropped.
const QUEUED_PARCELS_MAX: usize = 1_024;

/// Maximum number of parcels from local brokers that the actor takes in one batch.
pub(super) const BATCH_MAX: usize = 256;

/// How long a heartbeat or its response waits for those of other groups, which are sent on the same tick.
pub(super) const HEARTBEAT_LINGER: Duration = Duration::from_millis(2);

/// An input of the transport actor.
pub(super) enum Event {
    MemberStarted { group_member: GroupMemberKey, peers: Vec<Peer>, sink: Arc<dyn MemberSink> },
    PeersChanged { group_member: GroupMemberKey, peers: Vec<Peer> },
    MemberStopped { group_member: GroupMemberKey },
    // In `Accepted` the other container opened the stream, and in `Dialed` this container did.
    Accepted { remote: ContainerId, stream: Stream },
    Dialed { address: String, remote: ContainerId, stream: Stream },
    DialFailed { address: String, failure: DialError },
    Roster { stream: StreamId, roster: Roster },
    Parcels { stream: StreamId, parcels: Vec<Parcel> },
    Closed { stream: StreamId },
}

/// The outgoing parcels of one stream.
struct Outbox {
    queue: Sender<Parcel>,
    /// The stream's share of the batch that is being routed. If it were queued between the other streams' parcels,
    /// another thread would take over the stream's task and write them one by one.
    routed: Vec<Parcel>,
}

pub(super) struct TransportActor {
    container_id: ContainerId,
    task_name: Arc<str>,
    plan: TransportPlan,
    /// The members in this process, each with the sink that receives its messages.
    members: BTreeMap<GroupMemberKey, Arc<dyn MemberSink>>,
    /// The outgoing parcels of each open stream.
    streams: BTreeMap<StreamId, Outbox>,
    /// Publishes the list of this container's members to the tasks of the streams.
    roster: watch::Sender<Arc<Roster>>,
    /// The parcels that the members in this process send.
    parcels: Receiver<Parcel>,
    /// Parcels that wait to be routed together. Between two inputs, there are fewer than `BATCH_MAX`. While any wait,
    /// later ones stay in `parcels`, so that the heartbeat of each group does not wake this task.
    batch: Vec<Parcel>,
    /// Ends that wait.
    flush: Arc<Notify>,
    event_receiver: Receiver<Event>,
    events: Sender<Event>,
    counters: Arc<Counters>,
    env: Env,
    security: LinkSecurity,
}

impl TransportActor {
    pub(super) fn start(
        env: &Env,
        security: &LinkSecurity,
        (parcels, event_receiver): (Receiver<Parcel>, Receiver<Event>),
        events: Sender<Event>,
        flush: Arc<Notify>,
        counters: Arc<Counters>,
    ) {
        let container_id = ContainerId(u128::from(env.entropy.next_u64()) << 64 | u128::from(env.entropy.next_u64()));
        let actor = TransportActor {
            container_id,
            task_name: "members".into(),
            plan: TransportPlan::new(container_id),
            members: BTreeMap::new(),
            streams: BTreeMap::new(),
            roster: watch::Sender::new(Arc::default()),
            parcels,
            batch: Vec::new(),
            flush,
            event_receiver,
            events,
            counters,
            env: env.clone(),
            security: security.clone(),
        };
        let name = Arc::clone(&actor.task_name);
        drop(env.tasks.spawn(TaskKind::RaftPeers, &name, actor.run()));
    }

    async fn run(mut self) {
        let tasks = self.env.tasks.clone();
        let mut cancelled = std::pin::pin!(tasks.cancelled());
        let mut linger = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let waiting_count = self.batch.len();
            let until_next_dial = self.plan.next_dial_due().map(|due| due.saturating_sub(self.now()));
            tokio::select! {
                () = &mut cancelled => return,
                event = self.event_receiver.recv() => match event {
                    Some(event) => self.handle(event),
                    None => return,
                },
                parcel_count = self.parcels.recv_many(&mut self.batch, BATCH_MAX), if waiting_count == 0 => {
                    if parcel_count == 0 {
                        return;
                    }
                    let may_grow = self.members.len() > 1 && self.batch.len() < BATCH_MAX;
                    if may_grow && self.batch.iter().all(is_periodic) {
                        linger.set(tokio::time::sleep(HEARTBEAT_LINGER));
                    } else {
                        self.route_batch();
                    }
                }
                () = self.flush.notified() => self.route_with_queued(BATCH_MAX - waiting_count),
                () = &mut linger, if waiting_count > 0 => self.route_with_queued(BATCH_MAX - waiting_count),
                () = sleep_or_pending(until_next_dial) => {}
            }
            let dials = self.plan.take_due_dials(self.now());
            self.execute(dials);
            self.counters.streams.store(self.plan.stream_count() as u64, Ordering::Relaxed);
        }
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        let mut actions = Vec::new();
        match event {
            Event::MemberStarted { group_member, peers, sink } => {
                self.members.insert(group_member.clone(), sink);
                self.plan.add_member(group_member, peers, now);
                self.publish_roster();
            }
            Event::PeersChanged { group_member, peers } => self.plan.update_peers(&group_member, peers, now),
            Event::MemberStopped { group_member } => {
                // Route the member's last parcels before its peers learn that it has stopped.
                self.route_with_queued(PARCELS_WAITING_MAX);
                self.members.remove(&group_member);
                self.plan.remove_member(&group_member, now, &mut actions);
                self.publish_roster();
            }
            Event::Accepted { remote, stream } => {
                let stream_id = self.plan.on_stream_opened(remote, None, now, &mut actions);
                self.start_stream_task(stream_id, stream, Some(Greeting { container: self.container_id.0 }));
            }
            Event::Dialed { address, remote, stream } => {
                let stream_id = self.plan.on_stream_opened(remote, Some(&address), now, &mut actions);
                self.start_stream_task(stream_id, stream, None);
            }
            Event::DialFailed { address, failure } => self.plan.on_dial_failed(&address, failure, now, &mut actions),
            Event::Roster { stream, roster } => self.plan.apply_roster(stream, roster, now, &mut actions),
            Event::Parcels { stream, parcels } => {
                for parcel in parcels {
                    self.deliver_incoming(stream, parcel, now);
                }
            }
            Event::Closed { stream } => {
                self.streams.remove(&stream);
                self.plan.on_stream_closed(stream, now);
            }
        }
        self.execute(actions);
    }

    /// Routes the batch, and up to `limit` parcels that are queued behind it.
    fn route_with_queued(&mut self, limit: usize) {
        let queued = std::iter::from_fn(|| self.parcels.try_recv().ok());
        self.batch.extend(queued.take(limit));
        self.route_batch();
    }

    fn route_batch(&mut self) {
        let mut batch = std::mem::take(&mut self.batch);
        batch.drain(..).for_each(|parcel| self.route_outgoing(parcel));
        self.batch = batch;
        for Outbox { queue, routed } in self.streams.values_mut() {
            for parcel in routed.drain(..) {
                let is_queued = queue.try_send(parcel).is_ok();
                Counters::add(if is_queued { &self.counters.sent } else { &self.counters.dropped }, 1);
            }
        }
    }

    /// Delivers a parcel sent by a member of this process, or adds it to the outbox of its stream.
    fn route_outgoing(&mut self, parcel: Parcel) {
        let Parcel { group, from, to, content } = &parcel;
        let member_of_group = |member| GroupMemberKey { group: Arc::clone(group), member };
        let (sender, recipient) = (member_of_group(*from), member_of_group(*to));
        let next_hop = if self.members.contains_key(&sender) { self.plan.next_hop(&recipient) } else { NextHop::None };
        let counter = match next_hop {
            NextHop::Local if self.plan.has_peer(&recipient, *from) => {
                if let Some(member) = self.members.get(&recipient) {
                    member.deliver(*from, content.clone());
                }
                &self.counters.delivered
            }
            NextHop::Stream(stream) => match self.streams.get_mut(&stream) {
                Some(outbox) => return outbox.routed.push(parcel),
                None => &self.counters.dropped,
            },
            NextHop::Local | NextHop::None => &self.counters.dropped,
        };
        Counters::add(counter, 1);
    }

    /// Delivers a parcel received from another container.
    fn deliver_incoming(&mut self, stream: StreamId, Parcel { group, from, to, content }: Parcel, now: Duration) {
        let (sender, recipient) =
            (GroupMemberKey { group: Arc::clone(&group), member: from }, GroupMemberKey { group, member: to });
        let is_from_known_peer = self.plan.is_stream_of(stream, &sender) && self.plan.has_peer(&recipient, from);
        match self.members.get(&recipient).filter(|_| is_from_known_peer) {
            Some(member) => {
                member.deliver(from, content);
                Counters::add(&self.counters.delivered, 1);
            }
            None => {
                Counters::add(&self.counters.dropped, 1);
                if content != Content::Refusal {
                    self.refuse_if_duplicate(stream, sender, to, now);
                }
            }
        }
    }

    /// Tells `sender`, whose parcel for `recipient` was dropped, if the reason is that another process has its id.
    fn refuse_if_duplicate(&mut self, stream: StreamId, sender: GroupMemberKey, recipient: MemberId, now: Duration) {
        let Some(refusal_count) = self.plan.refuse_duplicate(stream, &sender, now) else { return };
        if refusal_count == 1 {
            tracing::error!(group = %sender.group, member = %sender.member, "two running processes have the id of this member, and the later one is refused; {DUPLICATE_REMEDY}");
        }
        if let Some(Outbox { queue, .. }) = self.streams.get(&stream) {
            let refusal = Parcel { group: sender.group, from: recipient, to: sender.member, content: Content::Refusal };
            // The sender's next parcel is refused again.
            let _send_result = queue.try_send(refusal);
        }
    }

    fn execute(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Dial { address } => self.dial(address),
                // Dropping the parcel sender ends the stream's task.
                Action::Close { stream } => drop(self.streams.remove(&stream)),
                Action::NotifyStopped { to, member } => {
                    if let Some(recipient) = self.members.get(&to) {
                        tracing::debug!(group = %to.group, member = %to.member, gone = %member, "a group member has stopped");
                        recipient.on_peer_stopped(member);
                    }
                }
            }
        }
    }

    fn dial(&self, address: String) {
        let (events, tasks, container_id) = (self.events.clone(), self.env.tasks.clone(), self.container_id);
        let security = self.security.clone();
        let task = async move {
            let dialed = tokio::select! {
                () = tasks.cancelled() => return,
                dialed = stream::dial(&address, container_id, &security) => dialed,
            };
            let event = match dialed {
                Ok((remote, stream)) => Event::Dialed { address, remote, stream },
                Err(failure) => Event::DialFailed { address, failure },
            };
            // An error means that the process is ending.
            let _send_result = events.send(event).await;
        };
        drop(self.env.tasks.spawn(TaskKind::RaftPeers, &self.task_name, task));
    }

    /// Starts the task of a connection that `TransportPlan` accepted. If `id` is `None`, `TransportPlan` refused the
    /// connection, and it is closed. `greeting` is sent first on a connection that the other side dialed.
    fn start_stream_task(&mut self, id: Option<StreamId>, stream: Stream, greeting: Option<Greeting>) {
        let Some(id) = id else { return };
        let (queue, parcels) = mailbox::bounded(QUEUED_PARCELS_MAX);
        self.streams.insert(id, Outbox { queue, routed: Vec::new() });
        let roster = self.roster.subscribe();
        let stream_task =
            StreamTask { id, greeting, parcels, roster, events: self.events.clone(), security: self.security.clone() };
        let tasks = self.env.tasks.clone();
        let task = async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = stream_task.run(stream) => {}
            }
        };
        drop(self.env.tasks.spawn(TaskKind::RaftPeers, &self.task_name, task));
    }

    fn publish_roster(&self) {
        self.roster.send_replace(Arc::new(self.plan.roster()));
    }

    fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }
}

pub(super) fn is_periodic(parcel: &Parcel) -> bool {
    matches!(
        parcel.content,
        Content::Message { message: Message::Heartbeat { .. } | Message::HeartbeatAnswer { .. }, .. }
    )
}
