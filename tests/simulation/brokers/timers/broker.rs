//! A single master on a simulated disk, with a clock that the test advances.
//!
//! In a turn, the broker's state machine (`Machine`) handles all queued inputs and returns effects, such as responses
//! and disk jobs.

use std::net::Ipv4Addr;
use std::sync::Arc;

use mqcontainer_broker::engine::core::Client;
use mqcontainer_broker::engine::machine::{Input, Inputs, Machine};
use mqcontainer_broker::messages::action::RequestId;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_config as config;
use mqcontainer_env::Disk;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, Moment, Now, QueueId, QueueOffset};
use mqcontainer_protocol::properties;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::{Progress, ReadMode, ScanLimit, View};

use crate::brokers::turn_effects::TurnEffects;
use crate::configuration::parse_config;
use crate::disk::{Crash, SimDisk};

/// The wall clock time at which every test starts. It falls on a whole second.
pub const START_MILLIS: i64 = 1_700_000_000_000;
pub const TOPIC: &str = "T";
/// Lets a nearly full disk delete the messages of `Broker::fill_commit_log_file`, which nobody consumes.
pub const DELETES_UNREAD: &str = "cleanFileForciblyEnable = true";
/// Number of turns after which `advance` assumes that the broker is in an endless loop.
const TURNS_MAX: usize = 10_000;

pub struct Broker {
    pub disk: SimDisk,
    pub now: Now,
    pub machine: Machine,
    /// The messages that have arrived in `TOPIC`: each body with its store time in milliseconds since [`START_MILLIS`].
    pub delivered: Vec<(String, i64)>,
    config: Arc<config::Broker>,
    inputs: Inputs,
    /// Responses that the test has not collected yet.
    pub replies: Vec<(RequestId, Command)>,
    /// Requests from the broker to clients that the test has not collected yet.
    pub pushes: Vec<Command>,
    /// Number of requests so far, which is also the id of the last one.
    requests: u64,
}

pub fn config(config_lines: &str) -> Arc<config::Broker> {
    let index = if config_lines.contains("messageIndexEnable") { "" } else { "messageIndexEnable = false" };
    let text = format!(
        "[[broker]]\nbrokerName = \"b\"\nstorePathRootDir = \"/b\"\nmaxMessageSize = 4096\n{index}\n{config_lines}\n"
    );
    let mut broker = parse_config(&text).brokers.remove(0);
    (broker.store.commit_log_file_bytes, broker.store.consume_queue_file_bytes) = (32 << 10, 20 << 10);
    broker.timers.log_file_bytes = 64 << 10;
    Arc::new(broker)
}

fn open(config: &Arc<config::Broker>, disk: &SimDisk, now: Now) -> Machine {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    // The argument 1 is the broker's random seed.
    let (store, core) = mqcontainer_broker::open(config, &disk, now, 1, &Progress::default()).unwrap();
    Machine::new(store, core)
}

impl Broker {
    pub fn new(seed: u64, config_lines: &str) -> Broker {
        let (config, disk, now) =
            (config(config_lines), SimDisk::new(seed), Now { wall: Millis(START_MILLIS), steady: Moment(0) });
        let machine = open(&config, &disk, now);
        Broker {
            disk,
            now,
            machine,
            delivered: Vec::new(),
            config,
            inputs: Inputs::default(),
            replies: Vec::new(),
            pushes: Vec::new(),
            requests: 0,
        }
    }

    pub fn view(&self) -> View {
        self.machine.store.view()
    }

    /// Crashes the broker and restarts it `millis` later.
    pub fn crash(&mut self, crash: Crash, millis: i64) {
        self.disk.crash(crash);
        self.now = self.now.plus(millis);
        (self.machine, self.inputs) = (open(&self.config, &self.disk, self.now), Inputs::default());
        self.delivered.truncate(usize::try_from(self.view().queue_range(TOPIC, QueueId(0)).max.0).unwrap());
    }

    /// Crashes the broker and restarts it at once with other settings.
    pub fn restart_with(&mut self, config_lines: &str) {
        self.config = config(config_lines);
        self.crash(Crash::Process, 0);
    }

    /// Queues an event for the next turn.
    pub fn push_event(&mut self, event: Event) {
        self.inputs.push(Input::Event(event));
    }

    /// Runs one turn and returns its effects without executing them.
    pub fn turn_without_effects(&mut self) -> TurnEffects {
        let mut effects = TurnEffects::new(&self.config, self.view());
        self.disk.set_now(self.now.wall.0);
        // The argument 1 is the local calendar day, which never changes.
        self.machine.turn(self.now, 1, &mut self.inputs, &mut effects);
        assert_eq!(self.machine.take_failure(), None);
        self.collect_delivered();
        effects
    }

    /// Runs one turn and executes its effects.
    pub fn turn(&mut self) {
        let mut effects = self.turn_without_effects();
        self.replies.append(&mut effects.replies);
        self.pushes.append(&mut effects.pushes);
        for job in effects.jobs {
            self.inputs.push(Input::Job(job.run(&self.disk)));
        }
        for scan in effects.scans {
            self.inputs.push(Input::Event(scan.run(&self.view())));
        }
        for write in effects.files {
            self.inputs.push(Input::Event(write.run(&self.disk)));
        }
    }

    fn collect_delivered(&mut self) {
        let (from, all) =
            (QueueOffset(self.delivered.len() as i64), ScanLimit { messages: usize::MAX, bytes: usize::MAX });
        for entry in self.view().scan_queue(TOPIC, QueueId(0), from, all, ReadMode::Blocking).unwrap().entries {
            let record = RecordView::parse(entry.record.as_ref().unwrap(), BodyCrc::Check).unwrap();
            self.delivered
                .push((String::from_utf8_lossy(record.body).into_owned(), record.store_timestamp.0 - START_MILLIS));
        }
    }

    /// Advances time by `millis`. After an initial turn, the broker only runs when it has inputs or reaches one of its
    /// deadlines.
    pub fn advance(&mut self, millis: i64) {
        let end = self.now.steady.plus(millis);
        for _ in 0..TURNS_MAX {
            self.turn();
            if self.inputs.is_empty() {
                let next = self.machine.next_deadline();
                self.now = self.now.plus(next.min(end).since(self.now.steady).max(0));
                if next > end {
                    return;
                }
            }
        }
        panic!("the broker never becomes idle");
    }

    /// Builds a request and queues it for the next turn.
    fn push_request(&mut self, code: i32, fields: &[(&str, &str)], body: &str) {
        let mut command = Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        self.push_command(command);
    }

    /// Queues a request for the next turn and returns its id.
    pub fn push_command(&mut self, command: Command) -> RequestId {
        self.requests += 1;
        let client = Client { connection: ConnectionId(1), remote: (Ipv4Addr::LOCALHOST, 1).into() };
        self.push_event(Event::Request { id: RequestId(self.requests), client, command });
        RequestId(self.requests)
    }

    /// Runs the broker until it is idle and returns the response to the last request.
    pub fn last_response(&mut self) -> Command {
        self.replies.clear();
        self.advance(0);
        self.replies.pop().expect("the broker should have responded").1
    }

    /// Sends a request with these header fields, runs the broker until it is idle and returns the response.
    pub fn call(&mut self, code: i32, fields: &[(&str, &str)]) -> Command {
        self.push_request(code, fields, "");
        self.last_response()
    }

    /// Queues a send for the next turn. The body also serves as the message's unique key.
    pub fn push_message(&mut self, topic: &str, body: &str, extra_properties: &[(&str, &str)]) {
        let properties = properties::from_pairs(extra_properties.iter().copied().chain([("UNIQ_KEY", body)]));
        // A V2 send has one-letter field names: `a` producer group, `b` topic, `c` default topic, `d` default queue
        // count, `e` queue ID, `f` system flags, `g` born time, `h` flag, `i` properties.
        let numeric_fields = [("d", "1"), ("e", "0"), ("f", "0"), ("g", "1"), ("h", "0")];
        let fields = [&[("a", "p"), ("b", topic), ("c", "TBW102"), ("i", &properties)], &numeric_fields[..]].concat();
        self.push_request(request::SEND_MESSAGE_V2, &fields, body);
    }

    /// Sends a message to `TOPIC`, runs the broker until it is idle and returns the response.
    pub fn send(&mut self, body: &str, extra_properties: &[(&str, &str)]) -> Command {
        self.push_message(TOPIC, body, extra_properties);
        self.last_response()
    }

    /// Sends a timer message that is due `at` ms after [`START_MILLIS`], and returns its recall handle.
    pub fn send_timer(&mut self, body: &str, at: i64) -> String {
        let response = self.send(body, &[("TIMER_DELIVER_MS", &(START_MILLIS + at).to_string())]);
        response.ext.get("recallHandle").unwrap_or_else(|| panic!("{response:?}")).to_owned()
    }

    pub fn recall(&mut self, handle: &str) -> Command {
        self.call(request::RECALL_MESSAGE, &[("topic", TOPIC), ("recallHandle", handle)])
    }

    /// Sends about 18 KB of messages to another topic, which fills more than half of a commit log file (32 KiB).
    pub fn fill_commit_log_file(&mut self) {
        (0..6).for_each(|_| self.push_message("other", &"x".repeat(3_000), &[]));
        self.advance(0);
    }

    /// Returns the delivered messages as a space-separated list of `body@time`.
    pub fn delivery_history(&self) -> String {
        self.delivered.iter().map(|(body, at)| format!("{body}@{at}")).collect::<Vec<_>>().join(" ")
    }
}
