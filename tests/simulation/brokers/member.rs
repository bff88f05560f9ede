//! One broker of the world: its machine, owned here as the actor owns it, and what the task of its link knows.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer::broker::engine::action::RequestId;
use mqcontainer::broker::engine::core::Client;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::{Input, Inputs, Machine};
use mqcontainer::broker::{CatchUpStatus, Members, Upstream};
use mqcontainer::config::{Broker, Config, HostEnv};
use mqcontainer::env::Disk;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{BrokerId, Now, PhysicalOffset};
use mqcontainer::remoting::ConnectionId;
use mqcontainer::replication::LinkEvent;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::Follower;
use mqcontainer::replication::leader_task::Traffic;
use mqcontainer::replication::progress::{Replica, Session, SessionId};
use mqcontainer::replication::sender::{LogState, Sender};
use mqcontainer::store::Progress;

use crate::brokers::bugs::Bug;
use crate::brokers::network::LinkId;
use crate::brokers::turn_effects::TurnEffects;
use crate::disk::SimDisk;

/// Small files, so that a run crosses several.
const SEGMENT_BYTES: u64 = 16 * 1024;

/// How long messages wait, by their level.
pub const DELAY_LEVEL_MILLIS: [i64; 3] = [1_000, 3_000, 8_000];

/// The local day of all runs.
const DAY: i64 = 1;

/// A broker, whether it lives or not.
pub struct Member {
    pub config: Arc<Broker>,
    /// The machine it runs on; several members of one machine are brokers of one container.
    pub node: usize,
    pub running: Option<RunningBroker>,
    pub incarnations: u64,
    /// When it will be asked again; other wake-ups are out of date.
    pub next_turn_at: Option<i64>,
}

/// A broker that lives.
pub struct RunningBroker {
    pub incarnation: u64,
    pub machine: Machine,
    /// What has come since its last turn.
    inputs: Inputs,
    /// What links know of its log.
    pub log: LogState,
    /// Frames that a planted mistake has refused.
    refused_frames: u64,
    pub next_request_id: u64,
    pub follower: Follower,
    pub link: Option<LinkId>,
    /// Whose log it copies.
    pub upstream: Option<usize>,
    /// That has changed, and the task of its link has not seen it.
    pub leader_changed: bool,
    /// Whether its machine knows that it follows somebody.
    pub reported_following: bool,
    /// Whom the NameServers have named last, and when it decided to lead.
    pub listed_members: Option<Members>,
    pub members_at_promotion: Option<Members>,
    /// Whether it has begun to lead, and the world has looked at it.
    pub has_led: bool,
    /// Requests of other members that wait for its answer.
    pub pending_calls: BTreeMap<RequestId, u64>,
    /// The leader's ends of its links; whether the follower has said where it begins.
    pub senders: Vec<(LinkId, Sender, bool)>,
    /// What its link waits for before it asks for bytes.
    pub handshake: Option<Handshake>,
    /// What has come over its links and is to be compared.
    pub unverified_ranges: Vec<ReplicatedRange>,
    /// How far it is as a copy.
    pub replication_status: Option<CatchUpStatus>,
    bug: Option<Bug>,
}

/// A part of a leader's log, and the life of that leader that has sent it.
pub struct ReplicatedRange {
    pub leader: usize,
    pub incarnation: u64,
    pub at: PhysicalOffset,
    pub end: PhysicalOffset,
}

/// What a follower and its leader do before bytes come.
pub enum Handshake {
    /// The log is cut back to there; it had refused so much before.
    Truncate { to: PhysicalOffset, refused: u64, epochs: Epochs },
    /// The leader's epochs go to disk.
    AdoptEpochs(Epochs),
}

/// What the task of a link does next.
pub enum HandshakeStep {
    /// It asks for bytes.
    Replicate,
    Wait,
    /// It gives the machine the leader's epochs.
    AdoptEpochs(Epochs),
    /// The log was not cut: the link ends.
    Close,
}

/// Which member has this address: `127.0.0.1:port` for requests, one more for the log.
pub fn member_at(address: &str) -> Option<usize> {
    let port: usize = address.rsplit_once(':')?.1.parse().ok()?;
    Some((port - 10_911) / 10)
}

/// A broker of group `a` with these lines of configuration.
pub fn config(id: u64, config_lines: &str) -> Arc<Broker> {
    config_for_group("a", id, config_lines)
}

/// The same of another group, with a wrong folder.
pub fn config_for_group(name: &str, id: u64, config_lines: &str) -> Arc<Broker> {
    let port = 10_911 + 10 * id;
    let delays = DELAY_LEVEL_MILLIS.map(|millis| format!("{}s", millis / 1_000)).join(" ");
    let text = format!(
        "[[broker]]\nbrokerName = \"{name}\"\nbrokerId = {id}\nlistenPort = {port}\nbrokerIP1 = \"127.0.0.1\"\n\
         storePathRootDir = \"/a-{id}\"\nmaxMessageSize = 4096\nmessageDelayLevel = \"{delays}\"\n{config_lines}\n"
    );
    let outside = HostEnv {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    let (config, _warnings) = Config::load(Path::new("container.toml"), text.as_bytes(), &outside).unwrap();
    let mut broker = config.brokers[0].clone();
    broker.store.commit_log_file_bytes = SEGMENT_BYTES;
    broker.store.consume_queue_file_bytes = 20 * 64;
    broker.store.index.hash_slots = 100;
    broker.store.index.entries = 400;
    Arc::new(broker)
}

impl Member {
    /// Opens store and tables, unless the disk does not let it.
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
    /// Something has come; it waits for the next turn.
    pub fn push_input(&mut self, input: Input) {
        self.inputs.push(input);
    }

    /// A request has come; the number under which it will be answered.
    pub fn request(&mut self, command: Command) -> RequestId {
        let id = RequestId(self.next_request_id);
        self.next_request_id += 1;
        let client = Client { connection: ConnectionId(1), remote: SocketAddr::from(([127, 0, 0, 1], 40_001)) };
        self.push_input(Input::Event(Event::Request { id, client, command }));
        id
    }

    /// A turn with all that has come since the last one.
    pub fn turn(&mut self, now: Now) -> TurnEffects {
        let mut effects = TurnEffects::new(self.machine.store.view());
        self.machine.turn(now, DAY, &mut self.inputs, &mut effects);
        if self.bug == Some(Bug::RespondBeforeFlush) {
            let written = self.machine.store.written();
            self.push_input(Input::Event(Event::Flushed(written)));
            self.machine.turn(now, DAY, &mut self.inputs, &mut effects);
        }
        self.replication_status = self.machine.core.ha.catch_up_status(&self.machine.core.turn);
        self.log = self.machine.log_state();
        self.log.rejected_frames += self.refused_frames;
        match self.bug {
            Some(Bug::ReportBeforeFlush) => self.log.durable = self.log.end,
            Some(Bug::AcceptFollowersEarly) => self.log.accepts_followers = true,
            Some(Bug::SendNothingNew) => self.log.end = self.log.end.min(PhysicalOffset(40_000)),
            _ => {}
        }
        effects
    }

    /// The NameServers have said who is in the group.
    pub fn on_members_listed(&mut self, members: Members, config: &Broker) {
        // A slave learns from them where its master is, too.
        if config.identity.id != BrokerId::MASTER && members.0.contains_key(&BrokerId::MASTER) {
            self.follow(Some(0));
        }
        self.listed_members = Some(members.clone());
        self.push_input(Input::Event(Event::MembersUpdated(members)));
    }

    /// Another log to copy; the link's task sees it when it looks.
    fn follow(&mut self, leader: Option<usize>) {
        self.leader_changed |= self.upstream != leader;
        self.upstream = leader;
    }

    /// Its machine wants it to follow that one, or nobody.
    pub fn on_follow_action(&mut self, upstream: &Upstream, config: &Broker) {
        if config.identity.id == BrokerId::MASTER && *upstream == Upstream::default() {
            self.members_at_promotion = self.listed_members.clone();
        }
        self.follow(upstream.ha_address.as_deref().and_then(member_at));
    }

    /// What the task of its link does next, by what it knows of the log.
    pub fn advance_handshake(&mut self) -> HandshakeStep {
        match self.handshake.take() {
            None => HandshakeStep::Replicate,
            Some(Handshake::Truncate { to, refused, epochs })
                if self.log.end > to && self.log.rejected_frames == refused =>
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

    /// Whether its log is being cut back.
    pub fn is_truncating(&self) -> bool {
        let is_finished = |to: PhysicalOffset, refused: u64| self.log.end <= to || self.log.rejected_frames != refused;
        matches!(&self.handshake, Some(Handshake::Truncate { to, refused, .. }) if !is_finished(*to, *refused))
    }

    /// The leader has sent bytes.
    pub fn on_bytes_received(&mut self, now: Now, (epoch, at): (i32, PhysicalOffset), bytes: bytes::Bytes) {
        let begins_late = at.0 > 0 && self.machine.store.written().0 == 0;
        let received = LinkEvent::Received { epoch, at, bytes: bytes.clone(), term: None };
        match self.bug {
            Some(Bug::RejectUnusualProperties) if bytes.windows(8).any(|window| window == b"__CRC32#") => {
                self.refused_frames += 1
            }
            // Past the function that decides what a link may do to the log.
            Some(Bug::SkipQueueEndsQuery) if begins_late => {
                if self.machine.store.append_raw(at, bytes, now.wall).is_ok() {
                    self.push_input(Input::Event(Event::Replication(received)));
                }
            }
            _ => self.push_input(Input::Replication(received)),
        }
    }

    /// The leader's log parts from this one, which is to give up its end.
    pub fn truncate(&mut self, to: PhysicalOffset) {
        match self.bug {
            Some(Bug::SkipQuarantine) => self.refused_frames += u64::from(self.machine.store.truncate(to).is_err()),
            _ => self.push_input(Input::Replication(LinkEvent::Truncate { to, term: None })),
        }
    }

    /// A follower has said where it begins, or how far it is.
    pub fn on_report(&mut self, now: Now, (link, broker): (LinkId, BrokerId), (is_first, end): (bool, PhysicalOffset)) {
        // Counting links instead of replicas: each link looks like a replica of its own.
        let counted_as =
            if self.bug == Some(Bug::CountLinks) { BrokerId(1_000 + link.0.cast_signed()) } else { broker };
        let session = SessionId(link.0);
        let incoming = if is_first {
            let replica = Replica::Broker(counted_as);
            let session_info =
                Session { replica, remote: None, since: now.steady, start_offset: end, acknowledged: end, term: None };
            LinkEvent::Opened { session, info: session_info, traffic: Arc::new(Traffic::default()) }
        } else {
            LinkEvent::Reported { session, end }
        };
        self.push_input(Input::Replication(incoming));
    }
}
