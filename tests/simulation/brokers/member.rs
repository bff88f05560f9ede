//! One simulated broker. It owns its `Machine` (the production state machine and store) and holds the state of its
//! replication tasks. In a turn, the `Machine` handles all inputs that have arrived since the previous turn. An
//! incarnation is one run of the broker, and a link is a replication connection.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer::broker::engine::core::Client;
use mqcontainer::broker::engine::machine::{Input, Inputs, Machine};
use mqcontainer::broker::messages::action::RequestId;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::broker::{CatchUpStatus, MasterAddresses, Members};
use mqcontainer::config::{Broker, Config, HostEnv};
use mqcontainer::env::Disk;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{BrokerId, Now, PhysicalOffset};
use mqcontainer::remoting::ConnectionId;
use mqcontainer::replication::LinkEvent;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::Follower;
use mqcontainer::replication::leader_task::Traffic;
use mqcontainer::replication::progress::{FollowerIdentity, Session, SessionId};
use mqcontainer::replication::sender::{LogState, Sender};
use mqcontainer::store::Progress;

use crate::brokers::bugs::Bug;
use crate::brokers::network::LinkId;
use crate::brokers::turn_effects::TurnEffects;
use crate::disk::SimDisk;

/// Commit log file size. It is small so that a run spans several files.
const SEGMENT_BYTES: u64 = 16 * 1024;

/// The delay of each delay level, starting with level 1.
pub const DELAY_LEVEL_MILLIS: [i64; 3] = [1_000, 3_000, 8_000];

/// The local calendar day passed to every turn. It never changes.
const DAY: i64 = 1;

/// A broker of the group, running or not.
pub struct Member {
    pub config: Arc<Broker>,
    /// The host that the broker runs on. Members with the same host are brokers of one container.
    pub node: usize,
    pub running: Option<RunningBroker>,
    /// Number of times that the broker has been started.
    pub incarnations: u64,
    /// The time of the next scheduled turn. Wake-up events for any other time are stale.
    pub next_turn_at: Option<i64>,
}

/// The state of one incarnation of a broker.
pub struct RunningBroker {
    pub incarnation: u64,
    pub machine: Machine,
    /// Inputs received since the last turn.
    inputs: Inputs,
    /// The state of the commit log as seen by the replication tasks.
    pub log: LogState,
    /// Number of frames and truncations that were rejected on the code path of an injected bug, bypassing the
    /// `Machine`.
    refused_frames: u64,
    pub next_request_id: u64,
    pub follower: Follower,
    /// The open link to the broker that this one replicates from.
    pub link: Option<LinkId>,
    /// The member whose log this broker replicates.
    pub upstream: Option<usize>,
    /// Whether `upstream` has changed and the replication task has not noticed yet.
    pub leader_changed: bool,
    /// Whether the `Machine` was last notified that the broker is following a leader.
    pub reported_following: bool,
    /// The group members that the NameServers listed most recently. `members_at_promotion` is that list as of the
    /// broker's decision to lead.
    pub listed_members: Option<Members>,
    pub members_at_promotion: Option<Members>,
    /// Whether the broker has started to lead and the simulator has run its checks for a new leader.
    pub has_led: bool,
    /// The call ids of requests from other members that await this broker's response.
    pub pending_calls: BTreeMap<RequestId, u64>,
    /// The leader's side of each replication link, with a flag for whether the follower has reported its start offset.
    pub senders: Vec<(LinkId, Sender, bool)>,
    /// The handshake step that must complete before the follower requests log data.
    pub handshake: Option<Handshake>,
    /// Log ranges received by replication that have yet to be compared with the leader's log.
    pub unverified_ranges: Vec<ReplicatedRange>,
    /// How far this broker has caught up with its leader.
    pub replication_status: Option<CatchUpStatus>,
    bug: Option<Bug>,
}

/// A range of a leader's log, with the incarnation of the leader that sent it.
pub struct ReplicatedRange {
    pub leader: usize,
    pub incarnation: u64,
    pub at: PhysicalOffset,
    pub end: PhysicalOffset,
}

/// A step of the replication handshake that a follower must complete before it receives log data.
pub enum Handshake {
    /// The log is being truncated to `to`. `refused` is `LogState::rejected_writes` from before the truncation; an
    /// increase means that the truncation was refused. `epochs` are the leader's, to be adopted afterwards.
    Truncate { to: PhysicalOffset, refused: u64, epochs: Epochs },
    /// The leader's epochs are being persisted.
    AdoptEpochs(Epochs),
}

/// The next action of a follower's replication task.
pub enum HandshakeStep {
    /// Request log data from the leader.
    Replicate,
    Wait,
    /// Pass the leader's epochs to the `Machine`.
    AdoptEpochs(Epochs),
    /// Close the link, because the log was not truncated.
    Close,
}

/// Returns the index of the member with this address. It accepts both the request port and the replication port, which
/// is one higher.
pub fn member_at(address: &str) -> Option<usize> {
    let port: usize = address.rsplit_once(':')?.1.parse().ok()?;
    Some((port - 10_911) / 10)
}

/// Builds the configuration of a broker in group `a`, with additional configuration lines.
pub fn config(id: u64, config_lines: &str) -> Arc<Broker> {
    config_for_group("a", id, config_lines)
}

/// Builds the configuration of a broker in the group `name`. The store path does not depend on the group.
pub fn config_for_group(name: &str, id: u64, config_lines: &str) -> Arc<Broker> {
    let port = 10_911 + 10 * id;
    let delays = DELAY_LEVEL_MILLIS.map(|millis| format!("{}s", millis / 1_000)).join(" ");
    let text = format!(
        "[[broker]]\nbrokerName = \"{name}\"\nbrokerId = {id}\nlistenPort = {port}\nbrokerIP1 = \"127.0.0.1\"\n\
         storePathRootDir = \"/a-{id}\"\nmaxMessageSize = 4096\nmessageDelayLevel = \"{delays}\"\n{config_lines}\n{}\n",
        crate::light_queues::CONFIG_LINES
    );
    let host_env = HostEnv {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    let (config, _warnings) = Config::load(Path::new("container.toml"), text.as_bytes(), &host_env).unwrap();
    let mut broker = config.brokers[0].clone();
    broker.store.commit_log_file_bytes = SEGMENT_BYTES;
    broker.store.consume_queue_file_bytes = 20 * 64;
    broker.store.index.hash_slots = 100;
    broker.store.index.entries = 400;
    Arc::new(broker)
}

impl Member {
    /// Starts a new incarnation by opening the store and metadata tables. Fails if they cannot be opened.
    pub fn start(&mut self, disk: &SimDisk, now: Now, seed: u64, bug: Option<Bug>) -> Result<(), String> {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let opened = mqcontainer::broker::open(&self.config, &shared, now, seed, &Progress::default());
        let (store, core) = opened.map_err(|error| error.to_string())?;
        let machine = Machine::new(store, core);
        self.incarnations += 1;
        let options = mqcontainer::broker::link_options(&self.config);
        self.running = Some(RunningBroker {
            incarnation: self.incarnations,
            log: machine.log_state(),
            machine,
            inputs: Inputs::default(),
            refused_frames: 0,
            next_request_id: 0,
            follower: Follower::new(options, self.config.identity.id, now.steady),
            link: None,
            upstream: None,
            leader_changed: false,
            reported_following: false,
            listed_members: None,
            members_at_promotion: None,
            has_led: false,
            pending_calls: BTreeMap::new(),
            senders: Vec::new(),
            handshake: None,
            unverified_ranges: Vec::new(),
            replication_status: None,
            bug,
        });
        Ok(())
    }
}

impl RunningBroker {
    /// Queues an input for the next turn.
    pub fn push_input(&mut self, input: Input) {
        self.inputs.push(input);
    }

    /// Queues a client request and returns the id that its response will carry.
    pub fn request(&mut self, command: Command) -> RequestId {
        let id = RequestId(self.next_request_id);
        self.next_request_id += 1;
        let client = Client { connection: ConnectionId(1), remote: SocketAddr::from(([127, 0, 0, 1], 40_001)) };
        self.push_input(Input::Event(Event::Request { id, client, command }));
        id
    }

    /// Runs one turn with all inputs received since the last one.
    pub fn turn(&mut self, now: Now) -> TurnEffects {
        let mut effects = TurnEffects::new(self.machine.store.view());
        self.machine.turn(now, DAY, &mut self.inputs, &mut effects);
        if self.bug == Some(Bug::RespondBeforeFlush) {
            let written = self.machine.store.written();
            self.push_input(Input::Event(Event::Flushed(written)));
            self.machine.turn(now, DAY, &mut self.inputs, &mut effects);
        }
        self.replication_status = self.machine.core.ha.catch_up_status(&self.machine.core.context);
        self.log = self.machine.log_state();
        self.log.rejected_writes += self.refused_frames;
        match self.bug {
            Some(Bug::ReportBeforeFlush) => self.log.acknowledgeable_end = self.log.end,
            Some(Bug::AcceptFollowersEarly) => self.log.accepts_followers = true,
            Some(Bug::SendNothingNew) => self.log.end = self.log.end.min(PhysicalOffset(40_000)),
            _ => {}
        }
        effects
    }

    /// Handles a list of the group's members from the NameServers.
    pub fn on_members_listed(&mut self, members: Members, config: &Broker) {
        // A slave also learns its master's address from this list.
        if config.identity.id != BrokerId::MASTER && members.0.contains_key(&BrokerId::MASTER) {
            self.follow(Some(0));
        }
        self.listed_members = Some(members.clone());
        self.push_input(Input::Event(Event::MembersUpdated(members)));
    }

    /// Sets the member to replicate from. The replication task notices the change at its next step.
    fn follow(&mut self, leader: Option<usize>) {
        self.leader_changed |= self.upstream != leader;
        self.upstream = leader;
    }

    /// Handles the `Machine`'s request to follow `upstream`. A default `upstream` means to follow no broker.
    pub fn on_set_upstream(&mut self, upstream: &MasterAddresses, config: &Broker) {
        if config.identity.id == BrokerId::MASTER && *upstream == MasterAddresses::default() {
            self.members_at_promotion = self.listed_members.clone();
        }
        self.follow(upstream.ha_address.as_deref().and_then(member_at));
    }

    /// Advances the handshake according to the state of the log, and returns the replication task's next action.
    pub fn advance_handshake(&mut self) -> HandshakeStep {
        match self.handshake.take() {
            None => HandshakeStep::Replicate,
            Some(Handshake::Truncate { to, refused, epochs })
                if self.log.end > to && self.log.rejected_writes == refused =>
            {
                self.handshake = Some(Handshake::Truncate { to, refused, epochs });
                HandshakeStep::Wait
            }
            Some(Handshake::Truncate { to, .. }) if self.log.end != to => HandshakeStep::Close,
            Some(Handshake::Truncate { epochs, .. }) => {
                self.handshake = Some(Handshake::AdoptEpochs(epochs.clone()));
                HandshakeStep::AdoptEpochs(epochs)
            }
            Some(Handshake::AdoptEpochs(epochs)) if self.log.epochs_saved && *self.log.epochs == epochs => {
                HandshakeStep::Replicate
            }
            pending => {
                self.handshake = pending;
                HandshakeStep::Wait
            }
        }
    }

    /// Returns whether a truncation of the log is in progress.
    pub fn is_truncating(&self) -> bool {
        let is_finished = |to: PhysicalOffset, refused: u64| self.log.end <= to || self.log.rejected_writes != refused;
        matches!(&self.handshake, Some(Handshake::Truncate { to, refused, .. }) if !is_finished(*to, *refused))
    }

    /// Handles log data received from the leader.
    pub fn on_bytes_received(
        &mut self,
        now: Now,
        (epoch, at): (i32, PhysicalOffset),
        bytes: bytes::Bytes,
        starts_log: bool,
    ) {
        let starts_log_above_zero = at.0 > 0 && self.machine.store.written().0 == 0;
        let received = LinkEvent::Received { epoch, at, bytes: bytes.clone(), starts_log, term: None };
        match self.bug {
            Some(Bug::RejectUnusualProperties) if bytes.windows(8).any(|window| window == b"__CRC32#") => {
                self.refused_frames += 1
            }
            // Write to the store directly, bypassing the function that validates replicated data.
            Some(Bug::SkipQueueEndsQuery) if starts_log_above_zero => {
                if self.machine.store.append_replicated(at, bytes, now.wall).is_ok() {
                    self.push_input(Input::Event(Event::Replication(received)));
                }
            }
            _ => self.push_input(Input::Replication(received)),
        }
    }

    /// Truncates the log to `to`, where it diverges from the leader's log.
    pub fn truncate(&mut self, to: PhysicalOffset) {
        match self.bug {
            Some(Bug::SkipQuarantine) => self.refused_frames += u64::from(self.machine.store.truncate(to).is_err()),
            _ => self.push_input(Input::Replication(LinkEvent::Truncate { to, term: None })),
        }
    }

    /// Handles a follower's report that its log reaches `end`. The first report on a link (`is_first`) gives the
    /// follower's start offset.
    pub fn on_report(&mut self, now: Now, (link, broker): (LinkId, BrokerId), (is_first, end): (bool, PhysicalOffset)) {
        // With `Bug::CountLinksAsReplicas`, each link gets its own broker id and so counts as a separate replica.
        let counted_as =
            if self.bug == Some(Bug::CountLinksAsReplicas) { BrokerId(1_000 + link.0.cast_signed()) } else { broker };
        let session = SessionId(link.0);
        let link_event = if is_first {
            let replica = FollowerIdentity::Broker(counted_as);
            let session_info = Session {
                replica,
                remote: None,
                opened_at: now.steady,
                start_offset: end,
                acknowledged: end,
                term: None,
            };
            LinkEvent::FollowerSessionOpened { session, info: session_info, traffic: Arc::new(Traffic::default()) }
        } else {
            LinkEvent::FollowerAcked { session, end }
        };
        self.push_input(Input::Replication(link_event));
    }
}
