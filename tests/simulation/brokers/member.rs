//! One broker of the world: its machine, owned here as the actor owns it, and what the task of its link knows.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer::broker::engine::action::RequestId;
use mqcontainer::broker::engine::core::Client;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::{Input, Inputs, Machine};
use mqcontainer::broker::{Copying, Members, Upstream};
use mqcontainer::config::{Broker, Config, Outside};
use mqcontainer::env::Disk;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{BrokerId, Now, PhysicalOffset};
use mqcontainer::remoting::ConnectionId;
use mqcontainer::replication::Incoming;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::Follower;
use mqcontainer::replication::leading::Traffic;
use mqcontainer::replication::progress::{Replica, Session, SessionId};
use mqcontainer::replication::sender::{LogState, Sender};
use mqcontainer::store::Progress;

use crate::brokers::bugs::Bug;
use crate::brokers::network::LinkId;
use crate::brokers::surroundings::Wishes;
use crate::disk::SimDisk;

/// Small files, so that a run crosses several.
const SEGMENT: u64 = 16 * 1024;

/// How long messages wait, by their level.
pub const DELAYS: [i64; 3] = [1_000, 3_000, 8_000];

/// The local day of all runs.
const DAY: i64 = 1;

/// A broker, whether it lives or not.
pub struct Member {
    pub config: Arc<Broker>,
    /// The machine it runs on; several members of one machine are brokers of one container.
    pub node: usize,
    pub life: Option<Life>,
    pub lives: u64,
    /// When it will be asked again; other wake-ups are out of date.
    pub wakes: Option<i64>,
}

/// A broker that lives.
pub struct Life {
    pub number: u64,
    pub machine: Machine,
    /// What has come since its last turn.
    inputs: Inputs,
    /// What links know of its log.
    pub log: LogState,
    /// Frames that a planted mistake has refused.
    refused: u64,
    pub requests: u64,
    pub follower: Follower,
    pub link: Option<LinkId>,
    /// Whose log it copies.
    pub follows: Option<usize>,
    /// That has changed, and the task of its link has not seen it.
    pub goes_elsewhere: bool,
    /// Whether its machine knows that it follows somebody.
    pub told_following: bool,
    /// Whom the NameServers have named last, and when it decided to lead.
    pub named: Option<Members>,
    pub named_to_leader: Option<Members>,
    /// Whether it has begun to lead, and the world has looked at it.
    pub has_led: bool,
    /// Requests of other members that wait for its answer.
    pub asked: BTreeMap<RequestId, u64>,
    /// The leader's ends of its links; whether the follower has said where it begins.
    pub senders: Vec<(LinkId, Sender, bool)>,
    /// What its link waits for before it asks for bytes.
    pub agreeing: Option<Agreeing>,
    /// What has come over its links and is to be compared.
    pub copied: Vec<Copied>,
    /// How far it is as a copy.
    pub copying: Option<Copying>,
    bug: Option<Bug>,
}

/// A part of a leader's log, and the life of that leader that has sent it.
pub struct Copied {
    pub leader: usize,
    pub life: u64,
    pub at: PhysicalOffset,
    pub end: PhysicalOffset,
}

/// What a follower and its leader do before bytes come.
pub enum Agreeing {
    /// The log is cut back to there; it had refused so much before.
    Cut { to: PhysicalOffset, refused: u64, epochs: Epochs },
    /// The leader's epochs go to disk.
    Adopt(Epochs),
}

/// What the task of a link does next.
pub enum Next {
    /// It asks for bytes.
    Follows,
    Waits,
    /// It gives the machine the leader's epochs.
    Adopts(Epochs),
    /// The log was not cut: the link ends.
    Ends,
}

/// Which member has this address: `127.0.0.1:port` for requests, one more for the log.
pub fn member_at(address: &str) -> Option<usize> {
    let port: usize = address.rsplit_once(':')?.1.parse().ok()?;
    Some((port - 10_911) / 10)
}

/// A broker of group `a` with these lines of configuration.
pub fn config(id: u64, lines: &str) -> Arc<Broker> {
    config_of("a", id, lines)
}

/// The same of another group, with a wrong folder.
pub fn config_of(name: &str, id: u64, lines: &str) -> Arc<Broker> {
    let port = 10_911 + 10 * id;
    let delays = DELAYS.map(|millis| format!("{}s", millis / 1_000)).join(" ");
    let text = format!(
        "[[broker]]\nbrokerName = \"{name}\"\nbrokerId = {id}\nlistenPort = {port}\nbrokerIP1 = \"127.0.0.1\"\n\
         storePathRootDir = \"/a-{id}\"\nmaxMessageSize = 4096\nmessageDelayLevel = \"{delays}\"\n{lines}\n"
    );
    let outside = Outside {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    let (config, _warnings) = Config::load(Path::new("container.toml"), text.as_bytes(), &outside).unwrap();
    let mut broker = config.brokers[0].clone();
    broker.store.commit_log_file_bytes = SEGMENT;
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
        self.lives += 1;
        let options = mqcontainer::broker::link_options(&self.config);
        self.life = Some(Life {
            number: self.lives,
            log: machine.log_state(),
            machine,
            inputs: Inputs::default(),
            refused: 0,
            requests: 0,
            follower: Follower::new(options, self.config.identity.id, now.steady),
            link: None,
            follows: None,
            goes_elsewhere: false,
            told_following: false,
            named: None,
            named_to_leader: None,
            has_led: false,
            asked: BTreeMap::new(),
            senders: Vec::new(),
            agreeing: None,
            copied: Vec::new(),
            copying: None,
            bug,
        });
        Ok(())
    }
}

impl Life {
    /// Something has come; it waits for the next turn.
    pub fn hear(&mut self, input: Input) {
        self.inputs.push(input);
    }

    /// A request has come; the number under which it will be answered.
    pub fn request(&mut self, command: Command) -> RequestId {
        let id = RequestId(self.requests);
        self.requests += 1;
        let client = Client { connection: ConnectionId(1), remote: SocketAddr::from(([127, 0, 0, 1], 40_001)) };
        self.hear(Input::Event(Event::Request { id, client, command }));
        id
    }

    /// A turn with all that has come since the last one.
    pub fn turn(&mut self, now: Now) -> Wishes {
        let mut wishes = Wishes::new(self.machine.store.view());
        self.machine.turn(now, DAY, &mut self.inputs, &mut wishes);
        if self.bug == Some(Bug::AnswerBeforeFlush) {
            let written = self.machine.store.written();
            self.hear(Input::Event(Event::Flushed(written)));
            self.machine.turn(now, DAY, &mut self.inputs, &mut wishes);
        }
        self.copying = self.machine.core.leadership.copying(&self.machine.core.turn);
        self.log = self.machine.log_state();
        self.log.refused += self.refused;
        match self.bug {
            Some(Bug::ReportBeforeFlush) => self.log.durable = self.log.end,
            Some(Bug::LetInEarly) => self.log.leads = true,
            Some(Bug::SendNothingNew) => self.log.end = self.log.end.min(PhysicalOffset(40_000)),
            _ => {}
        }
        wishes
    }

    /// The NameServers have said who is in the group.
    pub fn members_named(&mut self, members: Members, config: &Broker) {
        // A slave learns from them where its master is, too.
        if config.identity.id != BrokerId::MASTER && members.0.contains_key(&BrokerId::MASTER) {
            self.follow(Some(0));
        }
        self.named = Some(members.clone());
        self.hear(Input::Event(Event::Members(members)));
    }

    /// Another log to copy; the link's task sees it when it looks.
    fn follow(&mut self, leader: Option<usize>) {
        self.goes_elsewhere |= self.follows != leader;
        self.follows = leader;
    }

    /// Its machine wants it to follow that one, or nobody.
    pub fn told_to_follow(&mut self, upstream: &Upstream, config: &Broker) {
        if config.identity.id == BrokerId::MASTER && *upstream == Upstream::default() {
            self.named_to_leader = self.named.clone();
        }
        self.follow(upstream.ha_address.as_deref().and_then(member_at));
    }

    /// What the task of its link does next, by what it knows of the log.
    pub fn agree(&mut self) -> Next {
        match self.agreeing.take() {
            None => Next::Follows,
            Some(Agreeing::Cut { to, refused, epochs }) if self.log.end > to && self.log.refused == refused => {
                self.agreeing = Some(Agreeing::Cut { to, refused, epochs });
                Next::Waits
            }
            Some(Agreeing::Cut { to, .. }) if self.log.end != to => Next::Ends,
            Some(Agreeing::Cut { epochs, .. }) => {
                self.agreeing = Some(Agreeing::Adopt(epochs.clone()));
                Next::Adopts(epochs)
            }
            Some(Agreeing::Adopt(epochs)) if self.log.epochs_saved && *self.log.epochs == epochs => Next::Follows,
            waits => {
                self.agreeing = waits;
                Next::Waits
            }
        }
    }

    /// Whether its log is being cut back.
    pub fn is_cutting(&self) -> bool {
        let is_over = |to: PhysicalOffset, refused: u64| self.log.end <= to || self.log.refused != refused;
        matches!(&self.agreeing, Some(Agreeing::Cut { to, refused, .. }) if !is_over(*to, *refused))
    }

    /// The leader has sent bytes.
    pub fn received(&mut self, now: Now, (epoch, at): (i32, PhysicalOffset), bytes: bytes::Bytes) {
        let begins_late = at.0 > 0 && self.machine.store.written().0 == 0;
        let received = Incoming::Received { epoch, at, bytes: bytes.clone(), term: None };
        match self.bug {
            Some(Bug::RefuseOddProperties) if bytes.windows(8).any(|window| window == b"__CRC32#") => self.refused += 1,
            // Past the function that decides what a link may do to the log.
            Some(Bug::SkipLateCheck) if begins_late => {
                if self.machine.store.append_raw(at, bytes, now.wall).is_ok() {
                    self.hear(Input::Event(Event::Replication(received)));
                }
            }
            _ => self.hear(Input::Link(received)),
        }
    }

    /// The leader's log parts from this one, which is to give up its end.
    pub fn cut(&mut self, to: PhysicalOffset) {
        match self.bug {
            Some(Bug::ThrowAway) => self.refused += u64::from(self.machine.store.cut_back(to).is_err()),
            _ => self.hear(Input::Link(Incoming::Cut { to, term: None })),
        }
    }

    /// A follower has said where it begins, or how far it is.
    pub fn reported(&mut self, now: Now, (link, broker): (LinkId, BrokerId), (first, end): (bool, PhysicalOffset)) {
        // Counting links instead of replicas: each link looks like a replica of its own.
        let counted_as =
            if self.bug == Some(Bug::CountLinks) { BrokerId(1_000 + link.0.cast_signed()) } else { broker };
        let session = SessionId(link.0);
        let incoming = if first {
            let replica = Replica::Broker(counted_as);
            let about = Session { replica, remote: None, since: now.steady, began: end, acknowledged: end, term: None };
            Incoming::Opened { session, about, traffic: Arc::new(Traffic::default()) }
        } else {
            Incoming::Reported { session, end }
        };
        self.hear(Input::Link(incoming));
    }
}
