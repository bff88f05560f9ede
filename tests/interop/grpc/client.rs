//! Drives a language's program by lines of words with tabs between them. It carries out each line by itself, beside the others.
//!
//! ```text
//! to it     NUMBER VERB key=value ...
//! from it   NUMBER message key=value ...    any number of them
//!           NUMBER ok key=value ...         or: NUMBER error text=...
//!
//! producer | simple | push | lite-push | lite-simple    endpoint topic [group] [tags | sql]     starts a client, named by NUMBER
//! send      client topic body [tag key color order lite at transaction=commit|rollback|open]    -> id handle
//! recall    client topic handle -> id        receive    client topic invisible -> messages
//! ack       client id                        change     client id invisible
//! subscribe client lite                      close      client
//! ```
//!
//! `color` is a user property, `order` the message group; times are seconds. What a push consumer gets and what a producer is asked about come as
//! messages with the client's number. A push consumer fails at a body that begins with `fail`; a producer commits one that begins with `commit`.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::ops::Index;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::deployment::Deployment;
use super::language::Language;
use crate::run::Killed;

/// Longest wait for what must happen; never a measure of speed.
pub const DEADLINE: Duration = Duration::from_secs(240);

/// Seconds of invisibility that no test waits for.
pub const FOR_LONG: &str = "900";

pub type Words<'a> = [(&'a str, &'a str)];

/// The words of a line; one that is not there is empty.
#[derive(Clone, Debug)]
pub struct Fields(HashMap<String, String>);

impl Index<&str> for Fields {
    type Output = str;

    fn index(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }
}

/// Who waits for the lines of one number.
struct Waiting {
    messages: Sender<Fields>,
    outcome: Sender<Result<Fields, String>>,
}

/// A running program.
pub struct Program {
    pub language: Language,
    endpoint: String,
    input: Mutex<ChildStdin>,
    numbers: AtomicU32,
    waiting: Arc<Mutex<HashMap<String, Waiting>>>,
    _process: Killed,
}

/// What a line brought.
pub struct Done {
    number: String,
    pub fields: Fields,
    pub messages: Receiver<Fields>,
}

impl Program {
    pub fn start(language: Language, mut command: Command, deployment: &Deployment) -> Program {
        let home = deployment.directory();
        command.current_dir(home).env("HOME", home).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(File::create(home.join(format!("{language:?}.log"))).unwrap());
        let mut process = Killed(command.spawn().unwrap());
        let (input, output) = (process.0.stdin.take().unwrap(), process.0.stdout.take().unwrap());
        let waiting = Arc::<Mutex<HashMap<String, Waiting>>>::default();
        let readers = Arc::clone(&waiting);
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                deliver(&line, &readers.lock().unwrap());
            }
            readers.lock().unwrap().clear();
        });
        let endpoint = deployment.endpoint();
        Program { language, endpoint, input: Mutex::new(input), numbers: AtomicU32::new(0), waiting, _process: process }
    }

    fn ask(&self, verb: &str, words: &Words) -> Result<Done, String> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed).to_string();
        let (messages, outcome) = (mpsc::channel(), mpsc::channel());
        self.waiting.lock().unwrap().insert(number.clone(), Waiting { messages: messages.0, outcome: outcome.0 });
        let words: Vec<String> = words.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let line = format!("{number}\t{verb}\t{}\n", words.join("\t"));
        self.input.lock().unwrap().write_all(line.as_bytes()).expect("the program runs");
        let outcome = outcome.1.recv_timeout(DEADLINE).unwrap_or_else(|error| panic!("{line:.200}: {error}"));
        Ok(Done { number, fields: outcome?, messages: messages.1 })
    }

    /// Starts a client of this kind; `words` may name another endpoint.
    pub fn client(&self, kind: &str, topic: &str, words: &Words) -> Client<'_> {
        let all = [("endpoint", &*self.endpoint), ("topic", topic)].into_iter().chain(words.iter().copied());
        let words = Vec::from_iter(all.collect::<HashMap<_, _>>());
        let start = || self.ask(kind, &words);
        let again = |error| {
            println!("start of {kind} of {topic}: {error}");
            start()
        };
        // Libraries give a start a few seconds, which a loaded machine may not keep.
        let started = start().or_else(again).or_else(again);
        let Done { number, messages, .. } = started.unwrap_or_else(|error| panic!("start of {kind}: {error}"));
        Client { program: self, number, topic: topic.to_owned(), messages }
    }
}

/// Libraries print too; such lines have no number that anybody waits for.
fn deliver(line: &str, waiting: &HashMap<String, Waiting>) {
    let mut words = line.split('\t');
    let (Some(waiting), Some(kind)) = (words.next().and_then(|number| waiting.get(number)), words.next()) else {
        return;
    };
    let pairs = words.filter_map(|word| word.split_once('='));
    let fields = Fields(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
    match kind {
        "message" => drop(waiting.messages.send(fields)),
        "ok" => drop(waiting.outcome.send(Ok(fields))),
        _ => drop(waiting.outcome.send(Err(fields["text"].to_owned()))),
    }
}

/// A producer or consumer of one topic.
pub struct Client<'p> {
    program: &'p Program,
    number: String,
    topic: String,
    messages: Receiver<Fields>,
}

impl Client<'_> {
    pub fn attempt(&self, verb: &str, words: &Words) -> Result<Done, String> {
        self.program.ask(verb, &[&[("client", &*self.number), ("topic", &*self.topic)], words].concat())
    }

    #[track_caller]
    pub fn must(&self, verb: &str, words: &Words) -> Done {
        self.attempt(verb, words).expect(verb)
    }

    #[track_caller]
    pub fn send(&self, body: &str, words: &Words) -> Fields {
        self.must("send", &[&[("body", body)], words].concat()).fields
    }

    #[track_caller]
    pub fn ack(&self, message: &Fields) {
        self.must("ack", &[("id", &message["id"])]);
    }

    /// At least so many messages of a simple consumer, not acknowledged.
    #[track_caller]
    pub fn receive(&self, count: usize, invisible: &str) -> Vec<Fields> {
        let (mut got, began) = (Vec::new(), Instant::now());
        while got.len() < count {
            assert!(began.elapsed() < DEADLINE, "{} of {count} messages: {:.2000}", got.len(), format!("{got:?}"));
            got.extend(self.must("receive", &[("invisible", invisible)]).messages.try_iter());
        }
        got
    }

    /// At least so many messages of a simple consumer, each acknowledged before it asks for more.
    #[track_caller]
    pub fn consume(&self, count: usize) -> Vec<Fields> {
        let mut got = Vec::new();
        while got.len() < count {
            got.extend(self.receive(1, FOR_LONG).into_iter().inspect(|message| self.ack(message)));
        }
        got
    }

    /// The next messages of a listener or a checker.
    #[track_caller]
    pub fn heard(&self, count: usize) -> Vec<Fields> {
        let got: Vec<Fields> = (0..count).map_while(|_| self.messages.recv_timeout(DEADLINE).ok()).collect();
        assert_eq!(got.len(), count, "{got:?}");
        got
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.must("close", &[]);
        }
    }
}
