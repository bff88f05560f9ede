//! Line protocol that controls the gRPC client program of each language. Words are separated by tabs, and the program
//! executes commands concurrently.
//!
//! ```text
//! to the program     NUMBER VERB key=value ...
//! from the program   NUMBER message key=value ...    zero or more
//!                    NUMBER ok key=value ...         or: NUMBER error text=...
//!
//! producer | simple | push | lite-push | lite-simple    endpoint topic [group] [tags | sql] [user secret] [tls]
//!                                                       starts a client, identified by NUMBER
//! send      client topic body [tag key color order lite at transaction=commit|rollback|open]    -> id handle
//! recall    client topic handle -> id        receive    client topic invisible -> messages
//! ack       client id                        change     client id invisible
//! subscribe client lite                      close      client
//! ```
//!
//! `color` is a user property, `order` is the message group, `lite` is the lite topic, `at` is the delivery time,
//! `invisible` is the invisible time, and `change` changes it. Times are in seconds. Deliveries to a push consumer and
//! transaction check-backs to a producer are reported as `message` lines with the client's number. A push consumer
//! fails messages whose body starts with `fail`. On a check-back, a producer commits if the body starts with `commit`.
//! A Java client that starts with `timeout=default` keeps the library's short request timeout.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::ops::Index;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::deployment::Deployment;
use super::language::Language;
use crate::run::KillOnDrop;

/// A generous limit that only detects a hang. It does not test speed.
pub const DEADLINE: Duration = Duration::from_secs(240);

/// An invisible time, in seconds, that does not expire during a test.
pub const LONG_INVISIBLE_SECS: &str = "900";

pub type Arguments<'a> = [(&'a str, &'a str)];

/// The `key=value` pairs of a line. Indexing with a missing key returns an empty string.
#[derive(Clone, Debug)]
pub struct Fields(HashMap<String, String>);

impl Index<&str> for Fields {
    type Output = str;

    fn index(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }
}

/// The channels that receive the output lines for one request number.
struct PendingRequest {
    messages: Sender<Fields>,
    outcome: Sender<Result<Fields, String>>,
}

/// The running client program of one language.
pub struct ClientProcess {
    pub language: Language,
    /// The arguments with which every client starts, unless it overrides them.
    defaults: Vec<(&'static str, String)>,
    input: Mutex<ChildStdin>,
    next_request_id: AtomicU32,
    pending: Arc<Mutex<HashMap<String, PendingRequest>>>,
    process: KillOnDrop,
}

/// The fields of a command's `ok` line, and the messages reported under its number.
pub struct CommandResult {
    request_id: String,
    pub fields: Fields,
    pub messages: Receiver<Fields>,
}

impl ClientProcess {
    pub fn start(language: Language, command: Command, deployment: &Deployment) -> ClientProcess {
        ClientProcess::start_in(deployment.directory(), language, command, deployment.endpoint())
    }

    /// Starts the program with its files and logs in `home`. Its clients connect to `endpoint` by default.
    pub fn start_in(home: &Path, language: Language, mut command: Command, endpoint: String) -> ClientProcess {
        command.current_dir(home).env("HOME", home).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(File::create(home.join(format!("{language:?}.log"))).unwrap());
        let mut process = KillOnDrop(command.spawn().unwrap());
        let (input, output) = (process.0.stdin.take().unwrap(), process.0.stdout.take().unwrap());
        let pending = Arc::<Mutex<HashMap<String, PendingRequest>>>::default();
        let reader_pending = Arc::clone(&pending);
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                deliver(&line, &reader_pending.lock().unwrap());
            }
            reader_pending.lock().unwrap().clear();
        });
        ClientProcess {
            language,
            defaults: vec![("endpoint", endpoint)],
            input: Mutex::new(input),
            next_request_id: AtomicU32::new(0),
            pending,
            process,
        }
    }

    /// Adds arguments with which every client starts.
    pub fn with_defaults(mut self, args: &[(&'static str, &str)]) -> ClientProcess {
        self.defaults.extend(args.iter().map(|(key, value)| (*key, (*value).to_owned())));
        self
    }

    /// Sends a signal to the program, such as one that freezes it.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).unwrap();
    }

    fn execute(&self, verb: &str, args: &Arguments) -> Result<CommandResult, String> {
        let request_id = self.next_request_id.fetch_add(1, Ordering::Relaxed).to_string();
        let (messages, outcome) = (mpsc::channel(), mpsc::channel());
        self.pending
            .lock()
            .unwrap()
            .insert(request_id.clone(), PendingRequest { messages: messages.0, outcome: outcome.0 });
        let args: Vec<String> = args.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let line = format!("{request_id}\t{verb}\t{}\n", args.join("\t"));
        self.input.lock().unwrap().write_all(line.as_bytes()).expect("write to the client program");
        let outcome = outcome.1.recv_timeout(DEADLINE).unwrap_or_else(|error| panic!("{line:.200}: {error}"));
        Ok(CommandResult { request_id, fields: outcome?, messages: messages.1 })
    }

    /// Makes one attempt to start a client of the given kind. `args` may override the defaults.
    pub fn try_client(&self, kind: &str, topic: &str, args: &Arguments) -> Result<Client<'_>, String> {
        let defaults = self.defaults.iter().map(|(key, value)| (*key, value.as_str()));
        let all: HashMap<_, _> = defaults.chain([("topic", topic)]).chain(args.iter().copied()).collect();
        let CommandResult { request_id, messages, .. } = self.execute(kind, &Vec::from_iter(all))?;
        Ok(Client { program: self, request_id, topic: topic.to_owned(), messages })
    }

    /// Starts a client of the given kind. `args` may override the defaults.
    pub fn client(&self, kind: &str, topic: &str, args: &Arguments) -> Client<'_> {
        let start = || self.try_client(kind, topic, args);
        let retry = |error| {
            println!("start of {kind} of {topic}: {error}");
            start()
        };
        // Retry twice, because the libraries allow only a few seconds for startup, which a loaded machine may exceed.
        start().or_else(retry).or_else(retry).unwrap_or_else(|error| panic!("start of {kind}: {error}"))
    }
}

/// Routes an output line to its pending request. Lines without a known request number, such as library output, are
/// ignored.
fn deliver(line: &str, pending: &HashMap<String, PendingRequest>) {
    let mut parts = line.split('\t');
    let (Some(pending), Some(kind)) = (parts.next().and_then(|request_id| pending.get(request_id)), parts.next())
    else {
        return;
    };
    let pairs = parts.filter_map(|word| word.split_once('='));
    let fields = Fields(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
    match kind {
        "message" => drop(pending.messages.send(fields)),
        "ok" => drop(pending.outcome.send(Ok(fields))),
        _ => drop(pending.outcome.send(Err(fields["text"].to_owned()))),
    }
}

/// A producer or consumer of one topic.
pub struct Client<'p> {
    program: &'p ClientProcess,
    /// The number of the command that started this client, which identifies it in later commands.
    request_id: String,
    topic: String,
    messages: Receiver<Fields>,
}

impl Client<'_> {
    pub fn try_run(&self, verb: &str, args: &Arguments) -> Result<CommandResult, String> {
        self.program.execute(verb, &[&[("client", &*self.request_id), ("topic", &*self.topic)], args].concat())
    }

    #[track_caller]
    pub fn run(&self, verb: &str, args: &Arguments) -> CommandResult {
        self.try_run(verb, args).expect(verb)
    }

    #[track_caller]
    pub fn send(&self, body: &str, args: &Arguments) -> Fields {
        self.run("send", &[&[("body", body)], args].concat()).fields
    }

    #[track_caller]
    pub fn ack(&self, message: &Fields) {
        self.run("ack", &[("id", &message["id"])]);
    }

    /// Receives at least `count` messages with a simple consumer, without acknowledging them.
    #[track_caller]
    pub fn receive(&self, count: usize, invisible_secs: &str) -> Vec<Fields> {
        let (mut received, started_at) = (Vec::new(), Instant::now());
        while received.len() < count {
            assert!(
                started_at.elapsed() < DEADLINE,
                "{} of {count} messages: {:.2000}",
                received.len(),
                format!("{received:?}")
            );
            received.extend(self.run("receive", &[("invisible", invisible_secs)]).messages.try_iter());
        }
        received
    }

    /// Receives at least `count` messages with a simple consumer, and acknowledges each batch before receiving the
    /// next.
    #[track_caller]
    pub fn consume(&self, count: usize) -> Vec<Fields> {
        let mut received = Vec::new();
        while received.len() < count {
            received.extend(self.receive(1, LONG_INVISIBLE_SECS).into_iter().inspect(|message| self.ack(message)));
        }
        received
    }

    /// Waits for the next `count` messages from a push consumer's listener or a producer's transaction checker.
    #[track_caller]
    pub fn await_callbacks(&self, count: usize) -> Vec<Fields> {
        let received: Vec<Fields> = (0..count).map_while(|_| self.messages.recv_timeout(DEADLINE).ok()).collect();
        assert_eq!(received.len(), count, "{received:?}");
        received
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.run("close", &[]);
        }
    }
}
