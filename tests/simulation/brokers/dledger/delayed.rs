//! Messages that are to wait: each comes at least once, not before its time, and not much later once everything is whole, whoever leads and whatever
//! the wall clocks say.

use std::collections::BTreeMap;

use mqcontainer::broker::delayed_units;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::codes::response;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::record::{BodyCrc, RecordHead, RecordView};
use mqcontainer::store::Patience;

use super::clients::Asked;
use super::member::SEGMENT;
use super::turn::Delayed;
use super::{FAULTS_MILLIS, Happening, World};
use crate::brokers::invariants::due;

/// Where they go.
pub const TOPIC: &str = "D";
/// `messageDelayLevel`, in milliseconds.
const LEVELS: [i64; 2] = [1_000, 2_000];
/// How late one may be when everything is whole: a store looks every 10 s whether a full disk has room again, a level that has failed rests for a second,
/// and a group elects its leader.
const LATE_MILLIS: i64 = 15_000;
/// What is not acknowledged after so long never will be.
const ANSWERED_MILLIS: i64 = 3_000;

/// A message in the log of whoever led when it came.
struct Waiting {
    at: PhysicalOffset,
    /// When it came.
    since: i64,
    delay: i64,
    /// How far the wall clock was ahead by which its time was written down.
    ahead: i64,
    is_acknowledged: bool,
}

#[derive(Default)]
pub struct Delays {
    sent: u64,
    waiting: BTreeMap<u64, Waiting>,
    /// How far the agreed log was looked through.
    looked: usize,
}

impl Delays {
    /// Whether none waits any more of which somebody was told that it is safe.
    pub fn is_empty(&self) -> bool {
        !self.waiting.values().any(|message| message.is_acknowledged)
    }

    /// Nobody can tell any more where the message at this place was to go, or when: no checksum covers that.
    pub fn give_up(&mut self, at: PhysicalOffset) {
        self.waiting.retain(|_, message| message.at != at);
    }

    /// Where the oldest lies that waits: retention is longer than any delay.
    pub fn oldest(&self, now: i64) -> Option<PhysicalOffset> {
        let waits = |message: &&Waiting| message.is_acknowledged || now - message.since < ANSWERED_MILLIS;
        self.waiting.values().filter(waits).map(|message| message.at).min()
    }

    /// Takes out what has come to its real topic, for good.
    pub fn committed(&mut self, log: &[u8]) {
        let segment = usize::try_from(SEGMENT).unwrap();
        while let Ok(head) = RecordHead::parse(log.get(self.looked..).unwrap_or_default()) {
            let Some(record) = log.get(self.looked..self.looked + head.total_size) else { return };
            if let Ok(record) = RecordView::parse(record, BodyCrc::Trust)
                && record.topic == TOPIC
            {
                number(record.body).and_then(|number| self.waiting.remove(&number));
            }
            self.looked += head.total_size;
        }
        // The rest of a file has no record.
        let next = (self.looked / segment + 1) * segment;
        if log.len() > next {
            self.looked = next;
            self.committed(log);
        }
    }
}

fn number(body: &[u8]) -> Option<u64> {
    std::str::from_utf8(body).ok()?.strip_prefix("delayed:")?.parse().ok()
}

impl World {
    pub(super) fn send_delayed(&mut self) {
        if self.is_quiet() {
            return;
        }
        let pause = 50 + self.below(200);
        self.happens(pause, Happening::SendDelayed);
        let Some(leader) = self.leader() else { return };
        self.delays.sent += 1;
        let number = self.delays.sent;
        let level = 1 + number % 2;
        let properties = format!("DELAY\u{1}{level}\u{2}");
        let body = format!("delayed:{number}").into_bytes();
        let command = self.message((TOPIC, QueueId(0), 1), body, Some(&properties));
        self.ask(leader, command, Asked::Delayed { number });
    }

    pub(super) fn delayed_answered(&mut self, number: u64, answer: &Command) {
        if answer.code == response::SUCCESS {
            self.coverage.met("delayed messages acknowledged");
            // Unless it has come already.
            if let Some(message) = self.delays.waiting.get_mut(&number) {
                message.is_acknowledged = true;
            }
        }
    }

    /// A reader looks at the queue of a level.
    pub(super) fn read_delayed(&mut self, member: usize, level: usize, from: QueueOffset) {
        let Some(living) = &self.nodes[member].life else { return };
        let units = delayed_units(&living.machine.store.view(), level, from, Patience::MayBlock);
        let units = units.map_err(|error| error.to_string());
        let found = units.as_ref().map_or(0, Vec::len);
        self.tell(|| format!("n{member} reads {found} of level {level} from {from}"));
        self.hand(member, Input::Event(Event::DelayedRead { level, from, units }));
    }

    /// What has come into the log of a member that leads.
    pub(super) fn note_delayed(&mut self, member: usize, delayed: Vec<Delayed>) -> Result<(), String> {
        for message in delayed {
            match message {
                Delayed::Stored(body, at) => {
                    let Some(number) = number(&body) else { continue };
                    let (since, ahead) = (self.now, self.nodes[member].clock());
                    let delay = LEVELS[usize::try_from(number % 2).unwrap()];
                    self.tell(|| format!("n{member} keeps {number} for {delay} ms, at {at}"));
                    self.delays.waiting.insert(number, Waiting { at, since, delay, ahead, is_acknowledged: false });
                }
                Delayed::Delivered(body) => self.delivered(member, &body)?,
            }
        }
        Ok(())
    }

    fn delivered(&mut self, member: usize, body: &[u8]) -> Result<(), String> {
        let Some(number) = number(body) else { return Err("a message came that nobody has delayed".to_owned()) };
        self.coverage.met("delayed messages delivered");
        let Some(message) = self.delays.waiting.get(&number) else {
            self.coverage.met("delayed messages delivered again");
            self.tell(|| format!("n{member} delivers {number} again"));
            return Ok(());
        };
        let waited = self.now - message.since;
        let ahead = self.nodes[member].clocks_since(message.since).map(|ahead| ahead - message.ahead);
        let ahead: Vec<i64> = ahead.collect();
        self.tell(|| format!("n{member} delivers {number}, which has waited {waited} of {} ms", message.delay));
        due::check(message.delay, waited, &ahead).map_err(|error| format!("n{member}, message {number}: {error}"))
    }

    /// Once everything is whole none is late.
    pub(super) fn check_overdue(&self) -> Result<(), String> {
        if self.now < FAULTS_MILLIS + LATE_MILLIS {
            return Ok(());
        }
        let acknowledged = self.delays.waiting.iter().filter(|(_, message)| message.is_acknowledged);
        for (number, message) in acknowledged {
            let due = (message.since + message.delay).max(FAULTS_MILLIS);
            due::check_late(self.now - due, LATE_MILLIS)
                .map_err(|error| format!("delayed message {number}: {error}"))?;
        }
        Ok(())
    }
}
