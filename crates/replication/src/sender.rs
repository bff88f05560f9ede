//! State machine of the leader's end of a replication link: decides what to send next and validates reports. This
//! module does no I/O.
//!
//! Leader and follower mean master and slave in any HA mode. A report is the message in which a follower states up to
//! which offset it has the log. An epoch is the range of the log that one leader wrote. `Dialect` is the wire protocol:
//! Java's, or mqcontainer's (`Ours`). A term is a Raft term or, in Controller mode, a master epoch. A static master,
//! whose role comes from the configuration, has no term.
//!
//! ```text
//!       welcome            first report               further reports
//! hello -------> waiting ----------------> streaming -----------------> acknowledged offset
//!                  | request: send a sample    | step: read and send | heartbeat | wait
//!                  | idle timeout: close
//! ```
//!
//! Follows Java's `DefaultHAConnection`, but validates reports. A report closes the link if it exceeds what was sent,
//! is lower than an earlier one, or lies beyond the end of the log.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ha::{
    Dialect, FrameError, Hello, LeaderInfo, Report, SAMPLE_MARKER, TransferHeader, Welcome,
};
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::Term;

use super::LinkEvent;
use super::epochs::Epochs;
use super::rate::Rate;

/// Timeouts and limits of a link (`haSendHeartbeatInterval`, `haHousekeepingInterval`, `haTransferBatchSize`,
/// `maxHaTransferByteInSecond`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkOptions {
    /// Milliseconds without sending after which a heartbeat is sent.
    pub heartbeat_millis: i64,
    /// Milliseconds without receiving after which the link is closed.
    pub idle_timeout_millis: i64,
    /// Maximum bytes per frame.
    pub batch_bytes: usize,
    /// Maximum bytes per second, if limited.
    pub bytes_per_second_max: Option<u64>,
    /// The port on which the broker serves requests.
    pub request_port: u16,
}

/// A heartbeat goes out on the last of these ticks within its interval, so that many links share a wake-up.
const TICKS_PER_HEARTBEAT: i64 = 5;

impl LinkOptions {
    /// Returns when a link that sends nothing after `last_sent` must send a heartbeat.
    pub(super) fn heartbeat_after(&self, last_sent: Moment) -> Moment {
        let tick_millis = (self.heartbeat_millis / TICKS_PER_HEARTBEAT).max(1);
        last_sent.plus(self.heartbeat_millis - tick_millis).next_tick(tick_millis)
    }
}

/// The state of a log that the broker publishes to its links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogState {
    /// Offset of the oldest retained byte.
    pub min_offset: PhysicalOffset,
    /// End offset of the written bytes.
    pub end: PhysicalOffset,
    /// Offset up to which this broker may acknowledge data when it is a follower: the written end or, with SYNC_FLUSH,
    /// the flushed end.
    pub acknowledgeable_end: PhysicalOffset,
    /// Size of one commit log file in bytes.
    pub segment_bytes: i64,
    /// The log's leader epochs.
    pub epochs: Arc<Epochs>,
    /// Whether the epochs are on disk.
    pub epochs_saved: bool,
    /// For a static master that was restored from a copy, where its log ended when it began to lead.
    pub restored_end: Option<PhysicalOffset>,
    /// Total number of appends and truncations that this broker's store has rejected while it followed a leader.
    pub rejected_writes: u64,
    /// A counter that increases with each contact with the leader, or `None` if the broker follows no leader or does
    /// not know yet whether its log matches the leader's.
    pub leader_contact_count: Option<u64>,
    /// Whether followers are accepted. It is false while a static master is still checking whether its slaves have data
    /// that it lacks, and in DLedger or Controller mode whenever the broker does not lead.
    pub accepts_followers: bool,
    /// The current term in a DLedger group, or the master epoch in Controller mode.
    pub term: Option<Term>,
    /// The generation of the log.
    pub generation: Generation,
    /// Additional state in Controller mode.
    pub controller_mode: Option<ControllerModeState>,
}

impl LogState {
    /// Checks that a peer of the generation `theirs` may have a link to this log.
    ///
    /// # Errors
    /// Returns the reason why it may not.
    pub fn check_generation(&self, theirs: Generation) -> Result<(), LinkCloseReason> {
        let own = self.generation;
        if theirs == own { Ok(()) } else { Err(LinkCloseReason::OtherGeneration { theirs, own }) }
    }
}

/// Additional state that the links of a broker in Controller mode need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerModeState {
    /// The broker id assigned by the Controller.
    pub id: BrokerId,
    /// The confirm offset that a master announces to its slaves, up to which their consumers may see the log.
    pub confirmed: PhysicalOffset,
    /// `asyncLearner`: the broker only replicates, and is never elected.
    pub is_learner: bool,
    /// Whether the broker has a master and knows that master's HA address.
    pub knows_master: bool,
    /// Whether the master is a Java broker.
    pub master_is_java: bool,
}

/// Why a link is closed. Both ends of a link use this type, so "this log" is the log of the broker closing it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkCloseReason {
    /// Nothing was received within the idle timeout.
    #[error("nothing received for {millis} ms")]
    IdleTimeout {
        /// Time since anything was received.
        millis: i64,
    },
    /// The follower reported bytes that were never sent, or a lower offset than before.
    #[error("the follower reported offset {reported}, expected between {acknowledged} and {sent}")]
    InvalidReport {
        /// The reported offset.
        reported: PhysicalOffset,
        /// The previously acknowledged offset.
        acknowledged: PhysicalOffset,
        /// End offset of the bytes sent.
        sent: PhysicalOffset,
    },
    /// The follower has bytes that this log does not have.
    #[error(
        "the follower's log ends at {follower}, beyond the end of this log at {leader}: one of them lost data; \
         empty the store of the one that is wrong"
    )]
    FollowerAhead {
        /// The follower's end.
        follower: PhysicalOffset,
        /// This log's end.
        leader: PhysicalOffset,
    },
    /// Retention deleted what the follower needs next.
    #[error(
        "the follower's log ends at {follower}, but this log begins at {first}: to resync, touch give-way in the \
         follower's storePathRootDir and restart it"
    )]
    FollowerTooFarBehind {
        /// The follower's end.
        follower: PhysicalOffset,
        /// This log's start offset.
        first: PhysicalOffset,
    },
    /// An elected leader (DLedger or Controller mode) has deleted what the follower needs next.
    #[error("the member's log ends at {end}, but the leader's begins at {first}: the member resyncs from there")]
    FollowerMustResync {
        /// The end of the follower's log.
        end: PhysicalOffset,
        /// Start offset of the leader's log.
        first: PhysicalOffset,
    },
    /// The leader sent a frame that does not continue this log.
    #[error("the leader sent bytes from offset {at}, expected {expected}")]
    UnexpectedOffset {
        /// Where the frame begins.
        at: PhysicalOffset,
        /// The end of this log.
        expected: PhysicalOffset,
    },
    /// A static master was restored from a copy that lacks a part of this follower's log.
    #[error("the master was restored from a copy that lacks this log from offset {from} on")]
    LeaderRestored {
        /// The offset up to which both logs are identical.
        from: PhysicalOffset,
    },
    /// A Java leader has no data at an offset that this follower's log contains.
    #[error("the leader has no data at offset {at}, where this log has data")]
    LeaderLogShorter {
        /// The requested offset.
        at: PhysicalOffset,
    },
    /// Another running slave has the follower's id.
    #[error("the slave at {first} already has brokerId {id}: give each slave its own brokerId, and restart this one")]
    DuplicateId {
        /// The id that both slaves have.
        id: BrokerId,
        /// The address of the slave that connected first.
        first: SocketAddr,
    },
    /// The peer belongs to another group with the same name.
    #[error("the peer has generation {theirs} of this broker, and this replica has generation {own}")]
    OtherGeneration {
        /// The peer's generation.
        theirs: Generation,
        /// This replica's generation.
        own: Generation,
    },
    /// The two logs have different records where they should be equal, or nothing in common.
    #[error("the commit logs have different histories")]
    UnrelatedLog,
    /// The follower's store rejected an append of the received bytes, or a truncation.
    #[error("the received data could not be appended; see the broker's log output")]
    WriteRejected,
    /// The peer has sent something that the handshake does not allow at this point.
    #[error(transparent)]
    InvalidHandshake(#[from] FrameError),
    /// The follower must replicate from another leader now.
    #[error("the leader has changed")]
    LeaderChanged,
    /// The link's term differs from that of this member or its peer, or the leader has stepped down.
    #[error("{}", describe_term_mismatch(*.link_term, *.current_term))]
    TermMismatch {
        /// The term of the link.
        link_term: Option<Term>,
        /// This member's current term, or the term that the peer sent.
        current_term: Option<Term>,
    },
}

fn describe_term_mismatch(link: Option<Term>, current: Option<Term>) -> String {
    let describe = |term: Option<Term>| term.map_or_else(|| "no term".to_owned(), |term| format!("term {term}"));
    match link == current {
        true => "the contacted broker is not the leader".to_owned(),
        false => format!("the link has {}, but the broker now has {}", describe(link), describe(current)),
    }
}

/// The sender's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read up to `max` bytes from the log and send them.
    Send {
        /// The epoch of the bytes.
        epoch: i32,
        /// The offset of the first byte.
        at: PhysicalOffset,
        /// Maximum number of bytes to send.
        max: usize,
    },
    /// Send a heartbeat.
    Heartbeat {
        /// The epoch of the next byte.
        epoch: i32,
        /// Where the next frame will begin.
        at: PhysicalOffset,
    },
    /// Wait until the given time or until the next event.
    Wait {
        /// When to call `step` again.
        until: Moment,
    },
}

/// The meaning of a valid report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reported {
    /// The follower asks for the records before this offset (`history::sample_frame`).
    SampleRequest(PhysicalOffset),
    /// The follower's log ends here. This is its first offset, which opens its session.
    Start(PhysicalOffset),
    /// The follower holds the log up to here.
    Acknowledged(PhysicalOffset),
}

/// The leader's end of one link.
#[derive(Clone, Debug)]
pub struct Sender {
    options: LinkOptions,
    dialect: Dialect,
    term: Option<Term>,
    /// Offset at which the next frame starts; `None` before the follower's first report.
    next_frame_offset: Option<PhysicalOffset>,
    /// The offset in the follower's latest report.
    acknowledged: PhysicalOffset,
    last_sent: Moment,
    last_received: Moment,
    /// Counts the bytes sent in the current second, for `bytes_per_second_max`.
    rate: Rate,
    /// The confirm offset that was last sent to the follower.
    sent_confirm_offset: PhysicalOffset,
}

impl Sender {
    /// Returns the event that passes the hello of a slave on `host` to a static master, even if the hello is then
    /// refused. A starting master may be waiting to hear from its slaves before it goes online.
    #[must_use]
    pub fn announce(hello: Hello, host: IpAddr) -> Option<LinkEvent> {
        let address = (hello.port > 0).then(|| SocketAddr::new(host, hello.port).to_string());
        hello.term.is_none().then_some(LinkEvent::SlaveHandshake { slave: hello.broker, address, end: hello.end })
    }

    /// Returns the response to a follower's hello. `requests` is the address on which the leader serves clients.
    ///
    /// # Errors
    /// Fails unless the broker leads in the follower's term, because the response is valid only for that term.
    pub fn welcome(hello: Hello, requests: SocketAddr, log: &LogState) -> Result<Welcome, LinkCloseReason> {
        if hello.term != log.term || !log.accepts_followers {
            return Err(LinkCloseReason::TermMismatch { link_term: hello.term, current_term: log.term });
        }
        let reign = hello.term.map(|term| LeaderInfo { term, requests });
        let mut welcome = Welcome { end: log.end, epochs: log.epochs.list().to_vec(), reign };
        welcome.offer_samples();
        if let Some(end) = log.restored_end.filter(|_| log.term.is_none()) {
            welcome.announce_restored_end(end);
        }
        Ok(welcome)
    }

    /// Creates the sender for a new link. `term` is the link's term; `None` with a static master and slave.
    #[must_use]
    pub fn new(options: LinkOptions, dialect: Dialect, term: Option<Term>, now: Moment) -> Sender {
        Sender {
            options,
            dialect,
            term,
            next_frame_offset: None,
            acknowledged: PhysicalOffset(0),
            last_sent: now,
            last_received: now,
            rate: Rate::default(),
            sent_confirm_offset: PhysicalOffset(0),
        }
    }

    /// Returns the offset at which the next frame starts.
    #[must_use]
    pub(crate) fn next_frame_offset(&self) -> Option<PhysicalOffset> {
        self.next_frame_offset
    }

    /// Returns the time at which the link is closed if the follower sends nothing.
    #[must_use]
    pub(crate) fn idle_deadline(&self) -> Moment {
        self.last_received.plus(self.options.idle_timeout_millis)
    }

    /// Validates a report.
    ///
    /// # Errors
    /// Returns the reason why the link must be closed.
    pub fn on_report(&mut self, now: Moment, report: Report, log: &LogState) -> Result<Reported, LinkCloseReason> {
        self.check_term(log)?;
        let end = report.end;
        // A request for a sample belongs to the handshake, whose time it does not extend.
        if report.epoch == SAMPLE_MARKER {
            let is_in_handshake = self.next_frame_offset.is_none();
            return if is_in_handshake { Ok(Reported::SampleRequest(end)) } else { Err(FrameError::Greeting.into()) };
        }
        self.last_received = now;
        if let Some(sent) = self.next_frame_offset {
            if end < self.acknowledged || end > sent {
                return Err(LinkCloseReason::InvalidReport { reported: end, acknowledged: self.acknowledged, sent });
            }
            self.acknowledged = end;
            return Ok(Reported::Acknowledged(end));
        }
        self.next_frame_offset = Some(self.start_offset(end, log)?);
        self.acknowledged = end;
        Ok(Reported::Start(end))
    }

    /// Fails if the link's term is over. A deposed leader drops its followers, and needs a new handshake with them if
    /// it is re-elected.
    fn check_term(&self, log: &LogState) -> Result<(), LinkCloseReason> {
        let is_deposed = self.term.is_some() && !log.accepts_followers;
        match is_deposed || log.term != self.term {
            true => Err(LinkCloseReason::TermMismatch { link_term: self.term, current_term: log.term }),
            false => Ok(()),
        }
    }

    /// Returns the offset of the first frame for a follower whose log ends at `follower_end`.
    fn start_offset(&self, follower_end: PhysicalOffset, log: &LogState) -> Result<PhysicalOffset, LinkCloseReason> {
        if follower_end.0 == 0 {
            // As in Java, an empty Java slave gets only the newest file. An empty mqcontainer slave gets the whole log.
            return Ok(match self.dialect {
                Dialect::Java => PhysicalOffset(log.end.0 - log.end.0 % log.segment_bytes).max(log.min_offset),
                Dialect::Ours => log.min_offset,
            });
        }
        if follower_end > log.end || follower_end.0 < 0 {
            return Err(LinkCloseReason::FollowerAhead { follower: follower_end, leader: log.end });
        }
        // Retention may have deleted the bytes that the follower needs next. A static master then closes the link. In
        // DLedger and Controller mode, where links have a term, the leader sends from the start of its log, and the
        // follower resyncs from that offset.
        if follower_end < log.min_offset && self.term.is_some() {
            return Ok(log.min_offset);
        }
        if follower_end < log.min_offset {
            return Err(LinkCloseReason::FollowerTooFarBehind { follower: follower_end, first: log.min_offset });
        }
        Ok(follower_end)
    }

    /// Returns the sender's next action.
    ///
    /// # Errors
    /// Returns the reason why the link must be closed.
    pub fn step(&mut self, now: Moment, log: &LogState) -> Result<Step, LinkCloseReason> {
        self.check_term(log)?;
        let idle_millis = now.since(self.last_received);
        if idle_millis >= self.options.idle_timeout_millis {
            return Err(LinkCloseReason::IdleTimeout { millis: idle_millis });
        }
        let deadline = self.idle_deadline();
        let Some(next) = self.next_frame_offset else { return Ok(Step::Wait { until: deadline }) };
        if next < log.min_offset {
            return Err(match self.term {
                Some(_) => LinkCloseReason::FollowerMustResync { end: next, first: log.min_offset },
                None => LinkCloseReason::FollowerTooFarBehind { follower: next, first: log.min_offset },
            });
        }
        if next > log.end {
            return Err(LinkCloseReason::FollowerAhead { follower: next, leader: log.end });
        }
        let epoch = log.epochs.number_at(next).unwrap_or(0);
        let allowed_bytes = self.remaining_rate_budget(now);
        if next < log.end && allowed_bytes > 0 {
            let epoch_end = log.epochs.epoch_end_at(next).unwrap_or(log.end).min(log.end);
            let file_end = next.0 - next.0 % log.segment_bytes + log.segment_bytes;
            let available_bytes = usize::try_from(epoch_end.0.min(file_end) - next.0).unwrap_or(0);
            return Ok(Step::Send {
                epoch,
                at: next,
                max: available_bytes.min(allowed_bytes).min(self.options.batch_bytes),
            });
        }
        let heartbeat_at = self.options.heartbeat_after(self.last_sent);
        if now >= heartbeat_at || now < self.last_sent {
            return Ok(Step::Heartbeat { epoch, at: next });
        }
        let mut until = heartbeat_at.min(deadline);
        if next < log.end {
            until = until.min(self.rate.window_end());
        }
        Ok(Step::Wait { until })
    }

    /// Returns the header of a frame with the confirm offset, limited to the bytes sent, if that has advanced. Records
    /// the frame as sent.
    pub fn take_confirm_offset_update(&mut self, log: &LogState) -> Option<TransferHeader> {
        let end = log.controller_mode?.confirmed.min(self.next_frame_offset?);
        if log.term != self.term || end <= self.sent_confirm_offset {
            return None;
        }
        self.sent_confirm_offset = end;
        Some(TransferHeader::for_confirm_offset(end))
    }

    /// Returns the number of bytes that may still be sent in the current second.
    fn remaining_rate_budget(&mut self, now: Moment) -> usize {
        let Some(limit) = self.options.bytes_per_second_max else { return usize::MAX };
        usize::try_from(limit.saturating_sub(self.rate.current_second_bytes(now))).unwrap_or(usize::MAX)
    }

    /// Records that a frame with `bytes` bytes is being sent. A heartbeat has 0 bytes.
    pub fn on_sent(&mut self, now: Moment, bytes: usize) {
        self.last_sent = now;
        self.rate.add(now, bytes);
        if let Some(next) = &mut self.next_frame_offset {
            *next = *next + i64::try_from(bytes).unwrap_or(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::ha::Epoch;

    const OPTIONS: LinkOptions = LinkOptions {
        heartbeat_millis: 5_000,
        idle_timeout_millis: 20_000,
        batch_bytes: 100,
        bytes_per_second_max: None,
        request_port: 10_921,
    };

    /// Returns a static master's log with files of 1,000 bytes. Epoch 1 starts at offset 0, and epoch 3 at 2,150.
    fn log(min_offset: i64, end: i64) -> LogState {
        let epoch = |number, start| Epoch { number, start: PhysicalOffset(start) };
        LogState {
            generation: Default::default(),
            min_offset: PhysicalOffset(min_offset),
            end: PhysicalOffset(end),
            acknowledgeable_end: PhysicalOffset(end),
            segment_bytes: 1_000,
            epochs: Arc::new(Epochs::new([epoch(1, 0), epoch(3, 2_150)])),
            epochs_saved: true,
            restored_end: None,
            rejected_writes: 0,
            leader_contact_count: None,
            accepts_followers: true,
            term: None,
            controller_mode: None,
        }
    }

    fn report(end: i64) -> Report {
        Report { epoch: 0, end: PhysicalOffset(end) }
    }

    fn send_step(epoch: i32, at: i64, max: usize) -> Step {
        Step::Send { epoch, at: PhysicalOffset(at), max }
    }

    fn check_start_offset(dialect: Dialect, end: i64, expected: Result<i64, LinkCloseReason>) {
        let mut sender = Sender::new(OPTIONS, dialect, None, Moment(0));
        let result = sender.on_report(Moment(0), report(end), &log(1_000, 2_300));
        let actual = result.map(|_| sender.next_frame_offset().map_or(-1, |next| next.0));
        assert_eq!(actual, expected, "{dialect:?} {end}");
    }

    #[test]
    fn replication_starts_at_the_followers_end_offset() {
        let (first, leader) = (PhysicalOffset(1_000), PhysicalOffset(2_300));
        check_start_offset(Dialect::Java, 1_500, Ok(1_500));
        check_start_offset(Dialect::Java, 0, Ok(2_000));
        check_start_offset(Dialect::Ours, 0, Ok(1_000));
        check_start_offset(Dialect::Ours, 2_300, Ok(2_300));
        check_start_offset(
            Dialect::Java,
            999,
            Err(LinkCloseReason::FollowerTooFarBehind { follower: PhysicalOffset(999), first }),
        );
        // The last value is an HTTP request that was sent to the HA port and is read as an offset.
        for end in [2_301, i64::MAX, i64::from_be_bytes(*b"GET / HT")] {
            check_start_offset(
                Dialect::Java,
                end,
                Err(LinkCloseReason::FollowerAhead { follower: PhysicalOffset(end), leader }),
            );
        }
    }

    #[test]
    fn frames_stop_at_batch_epoch_and_file_boundaries() {
        let mut sender = Sender::new(OPTIONS, Dialect::Ours, None, Moment(0));
        let log = log(1_000, 2_300);
        assert_eq!(sender.step(Moment(0), &log), Ok(Step::Wait { until: Moment(20_000) }));
        assert_eq!(sender.on_report(Moment(0), report(1_880), &log), Ok(Reported::Start(PhysicalOffset(1_880))));
        // Each pair is the expected step, as `send_step(epoch, offset, maximum bytes)`, and the bytes then sent.
        for (step, bytes) in [
            (send_step(1, 1_880, 100), 100),
            (send_step(1, 1_980, 20), 20),
            (send_step(1, 2_000, 100), 90),
            (send_step(1, 2_090, 60), 60),
            (send_step(3, 2_150, 100), 100),
            (send_step(3, 2_250, 50), 50),
        ] {
            assert_eq!(sender.step(Moment(1), &log), Ok(step));
            sender.on_sent(Moment(1), bytes);
        }
        assert_eq!(sender.step(Moment(1), &log), Ok(Step::Wait { until: Moment(5_000) }));
        assert_eq!(sender.step(Moment(5_001), &log), Ok(Step::Heartbeat { epoch: 3, at: PhysicalOffset(2_300) }));
        sender.on_sent(Moment(5_001), 0);
        assert_eq!(sender.step(Moment(5_001), &log), Ok(Step::Wait { until: Moment(10_000) }));
        assert_eq!(sender.step(Moment(20_000), &log), Err(LinkCloseReason::IdleTimeout { millis: 20_000 }));
    }

    #[test]
    fn a_sample_is_offered_and_sent_only_in_the_handshake() {
        let log = LogState { restored_end: Some(PhysicalOffset(2_150)), ..log(1_000, 2_300) };
        let hello = Hello { broker: BrokerId(1), end: PhysicalOffset(1_880), port: 0, term: None };
        let address = ([127, 0, 0, 1], 10_911).into();
        let welcome = Sender::welcome(hello, address, &log).unwrap();
        assert_eq!((welcome.offers_samples(), welcome.restored_end()), (true, log.restored_end));
        assert!(Sender::welcome(Hello { term: Some(Term(1)), ..hello }, address, &log).is_err());
        assert!(Sender::welcome(hello, address, &LogState { accepts_followers: false, ..log.clone() }).is_err());

        let mut sender = Sender::new(OPTIONS, Dialect::Ours, None, Moment(0));
        let request = Report { epoch: SAMPLE_MARKER, end: hello.end };
        assert_eq!(sender.on_report(Moment(0), request, &log), Ok(Reported::SampleRequest(hello.end)));
        assert_eq!(sender.on_report(Moment(0), report(1_880), &log), Ok(Reported::Start(hello.end)));
        assert_eq!(sender.on_report(Moment(0), request, &log), Err(FrameError::Greeting.into()));
    }

    #[test]
    fn an_invalid_report_closes_the_link() {
        let log = log(1_000, 2_300);
        for invalid in [1_899, 1_951, 2_300, -1, i64::MIN] {
            let mut sender = Sender::new(OPTIONS, Dialect::Java, None, Moment(0));
            sender.on_report(Moment(0), report(1_880), &log).unwrap();
            sender.on_sent(Moment(0), 70);
            assert_eq!(
                sender.on_report(Moment(1), report(1_900), &log),
                Ok(Reported::Acknowledged(PhysicalOffset(1_900)))
            );
            let expected = LinkCloseReason::InvalidReport {
                reported: PhysicalOffset(invalid),
                acknowledged: PhysicalOffset(1_900),
                sent: PhysicalOffset(1_950),
            };
            assert_eq!(sender.on_report(Moment(1), report(invalid), &log), Err(expected));
        }
    }

    #[test]
    fn a_dledger_link_closes_when_the_term_changes() {
        let check = |accepts_followers: bool, current_term: i32, expected: Result<(), LinkCloseReason>| {
            let mut sender = Sender::new(OPTIONS, Dialect::Ours, Some(Term(3)), Moment(0));
            let log = LogState { accepts_followers, term: Some(Term(current_term)), ..log(1_000, 2_300) };
            assert_eq!(sender.step(Moment(0), &log).map(drop), expected);
            assert_eq!(sender.on_report(Moment(0), report(1_880), &log).map(drop), expected);
        };
        let term_mismatch =
            |term| Err(LinkCloseReason::TermMismatch { link_term: Some(Term(3)), current_term: Some(Term(term)) });
        check(true, 3, Ok(()));
        check(false, 3, term_mismatch(3));
        check(true, 4, term_mismatch(4));
    }

    #[test]
    fn a_rate_limited_link_waits_for_the_next_second() {
        let options = LinkOptions { bytes_per_second_max: Some(150), ..OPTIONS };
        let mut sender = Sender::new(options, Dialect::Ours, None, Moment(0));
        let log = log(0, 900);
        sender.on_report(Moment(0), report(100), &log).unwrap();
        assert_eq!(sender.step(Moment(10), &log), Ok(send_step(1, 100, 100)));
        sender.on_sent(Moment(10), 100);
        assert_eq!(sender.step(Moment(10), &log), Ok(send_step(1, 200, 50)));
        sender.on_sent(Moment(10), 50);
        assert_eq!(sender.step(Moment(20), &log), Ok(Step::Wait { until: Moment(1_000) }));
        assert_eq!(sender.step(Moment(1_000), &log), Ok(send_step(1, 250, 100)));
    }
}
