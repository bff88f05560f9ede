//! What clients did and what was done to the group, as OpenChaos writes it down (openmessaging/openchaos, package `recorder`): its
//! checkers can read the file too.
//!
//! ```text
//! client  enqueue          REQUEST    value      shardingKey  time         extra
//! client  enqueue|dequeue  RESPONSE   result     value        shardingKey  time  latency  extra  endToEndLatency
//! fault   name             start|end  time
//! ```
//!
//! Tabs between the fields, times in milliseconds. A try is an operation: a message that is sent again has the same value again. `SUCCESS` is SEND_OK
//! and nothing less, `FAILURE` means that nothing left the client, `UNKNOWN` all the rest.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::watch;

use crate::support::{DEADLINE, Outcome};

/// What became of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Success,
    Failure,
    Unknown,
}

/// A line as its readers need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line<'a> {
    /// A message is to be sent.
    Asked { value: &'a str },
    /// What became of it.
    Sent { value: &'a str, key: &'a str, answer: Answer, at: i64 },
    /// A consumer has it.
    Received { value: &'a str, key: &'a str },
    /// Something is done to the group, or undone.
    Fault { name: &'a str, begins: bool, at: i64 },
}

impl<'a> Line<'a> {
    /// `None` for a line that is not of this format.
    pub fn parse(line: &'a str) -> Option<Line<'a>> {
        let fields: Vec<&str> = line.split('\t').collect();
        match fields[..] {
            ["fault", name, phase @ ("start" | "end"), at] => {
                Some(Line::Fault { name, begins: phase == "start", at: at.parse().ok()? })
            }
            [_, "enqueue", "REQUEST", value, _, _, _] => Some(Line::Asked { value }),
            [_, "enqueue", "RESPONSE", answer, value, key, at, _, _, _] => {
                let answer = match answer {
                    "SUCCESS" => Answer::Success,
                    "FAILURE" => Answer::Failure,
                    "UNKNOWN" => Answer::Unknown,
                    _ => return None,
                };
                Some(Line::Sent { value, key, answer, at: at.parse().ok()? })
            }
            [_, "dequeue", "RESPONSE", "SUCCESS", value, key, _, _, _, _] => Some(Line::Received { value, key }),
            _ => None,
        }
    }
}

/// Sends that were accepted so far.
#[derive(Clone, Copy, Debug, Default)]
struct Accepted {
    count: usize,
    /// When the youngest of them began.
    begun: i64,
}

/// A history that is being written.
pub struct History {
    file: Mutex<BufWriter<File>>,
    path: PathBuf,
    accepted: watch::Sender<Accepted>,
}

impl History {
    /// A new file in `folder`, named as OpenChaos names its own.
    pub fn create(folder: &Path, name: &str) -> Outcome<History> {
        let date = chrono::Local::now().format("%Y-%m-%d-%H-%M-%S");
        let path = folder.join(format!("{date}-{name}-chaos-history-file"));
        let file = Mutex::new(BufWriter::new(File::create_new(&path)?));
        Ok(History { file, path, accepted: watch::Sender::new(Accepted::default()) })
    }

    /// A message is about to be sent; returns when.
    pub fn asked(&self, client: usize, value: usize, key: &str) -> i64 {
        self.write(|at| format!("{client}\tenqueue\tREQUEST\t{value}\t{key}\t{at}\tnull"))
    }

    /// What became of it.
    pub fn sent(&self, client: usize, value: usize, key: &str, begun: i64, (answer, reason): (Answer, &str)) {
        let result = match answer {
            Answer::Success => "SUCCESS",
            Answer::Failure => "FAILURE",
            Answer::Unknown => "UNKNOWN",
        };
        let reason = reason.replace(['\t', '\n'], " ");
        self.write(|at| {
            format!("{client}\tenqueue\tRESPONSE\t{result}\t{value}\t{key}\t{at}\t{}\t{reason}\t0", at - begun)
        });
        if answer == Answer::Success {
            self.accepted.send_modify(|accepted| {
                *accepted = Accepted { count: accepted.count + 1, begun: accepted.begun.max(begun) }
            });
        }
    }

    /// A consumer has a message that was sent at that time.
    pub fn received(&self, client: usize, value: &str, key: &str, sent: i64) {
        self.write(|at| format!("{client}\tdequeue\tRESPONSE\tSUCCESS\t{value}\t{key}\t{at}\t0\tnull\t{}", at - sent));
    }

    /// Something is done to the group, or undone; returns when.
    pub fn fault(&self, name: &str, phase: &str) -> i64 {
        self.write(|at| format!("fault\t{name}\t{phase}\t{at}"))
    }

    /// Waits until so many more sends were accepted. Each has its own deadline: lost packets and slow syncs leave few a second.
    pub async fn accepts(&self, more: usize) {
        let before = self.accepted.borrow().count;
        for wanted in before + 1..=before + more {
            self.reaches(&format!("{wanted} accepted sends"), |accepted| accepted.count >= wanted).await;
        }
    }

    /// Waits until a send was accepted that began later than that.
    pub async fn accepts_after(&self, time: i64) {
        self.reaches("a send is accepted again", |accepted| accepted.begun > time).await;
    }

    async fn reaches(&self, what: &str, enough: impl Fn(&Accepted) -> bool) {
        let mut accepted = self.accepted.subscribe();
        let reached = tokio::time::timeout(DEADLINE, accepted.wait_for(enough)).await;
        assert!(reached.is_ok(), "still not: {what}");
    }

    /// Everything is in the file, which is there.
    pub fn finish(&self) -> Outcome<&Path> {
        self.file.lock().unwrap().flush()?;
        Ok(&self.path)
    }

    /// Lines are in the order of their times.
    fn write(&self, line: impl FnOnce(i64) -> String) -> i64 {
        let mut file = self.file.lock().unwrap();
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        writeln!(file, "{}", line(at)).unwrap();
        at
    }
}

#[test]
fn lines_are_read_as_they_were_written() -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let history = History::create(folder.path(), "test")?;
    let begun = history.asked(3, 17, "shardingKey3");
    history.sent(3, 17, "shardingKey3", begun, (Answer::Unknown, "no\tanswer"));
    history.received(9, "17", "shardingKey3", begun);
    let at = history.fault("leader-kill", "start");
    let text = std::fs::read_to_string(history.finish()?)?;
    let lines: Vec<Option<Line>> = text.lines().map(Line::parse).collect();
    let (value, key) = ("17", "shardingKey3");
    assert_eq!(lines[0], Some(Line::Asked { value }));
    let is_sent =
        |line| matches!(line, Some(Line::Sent { value: "17", answer: Answer::Unknown, at, .. }) if at >= begun);
    assert!(is_sent(lines[1]), "{text}");
    assert_eq!(
        lines[2..],
        [Some(Line::Received { value, key }), Some(Line::Fault { name: "leader-kill", begins: true, at })]
    );
    assert_eq!(Line::parse("3\tenqueue\tRESPONSE\tMAYBE\t17\tshardingKey3\t1\t1\tnull\t0"), None);
    Ok(())
}
