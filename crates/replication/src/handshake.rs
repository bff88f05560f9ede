//! What a follower does between the leader's first response and its own first report. This module does no I/O.
//!
//! ```text
//! find the consistent point -> compare the records before it -> truncate the log to it -> save the leader's epochs
//! ```
//!
//! The consistent point is the offset up to which both logs are identical according to their epochs. The follower
//! requests no data before the last step has completed, so its log never has bytes of an epoch that is not on disk.

use std::collections::VecDeque;

use mqcontainer_protocol::ha::{Dialect, FrameError, LeaderInfo, Report, SAMPLE_MARKER, Welcome};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::LinkEvent;
use super::epochs::Epochs;
use super::follower::Step;
use super::history::{Comparison, LogAnswer, LogQuery};
use super::link::Frame;
use super::sender::{LinkCloseReason, LogState};

#[derive(Debug)]
enum Stage {
    Comparing(Comparison),
    Truncating { to: PhysicalOffset },
    SavingEpochs,
}

/// The follower's part of a handshake that the leader has responded to.
#[derive(Debug)]
pub(crate) struct Handshake {
    stage: Stage,
    pub(crate) dialect: Dialect,
    pub(crate) leader_info: Option<LeaderInfo>,
    leader_end: PhysicalOffset,
    leader_epochs: Epochs,
    /// `None` if the whole local log is kept.
    pub(crate) truncate_to: Option<PhysicalOffset>,
    /// `LogState::rejected_writes` before the truncation.
    rejected_writes: u64,
}

impl Handshake {
    /// Begins the handshake with a leader that sends its epochs. Fails if they show that this log cannot follow it.
    pub(crate) fn new(welcome: &Welcome, log: &LogState) -> Result<Handshake, LinkCloseReason> {
        let leader_epochs = Epochs::new(welcome.epochs.iter().copied());
        let point = consistent_point(welcome, &leader_epochs, log)?;
        Ok(Handshake {
            stage: Stage::Comparing(if welcome.offers_samples() {
                Comparison::new(point, log)
            } else {
                Comparison::Passed
            }),
            dialect: Dialect::Ours,
            leader_info: welcome.reign,
            leader_end: welcome.end,
            leader_epochs,
            truncate_to: (point < log.end).then_some(point),
            rejected_writes: log.rejected_writes,
        })
    }

    /// Begins the handshake with a static Java master, which sends no epochs.
    pub(crate) fn with_java_master(log: &LogState) -> Handshake {
        Handshake {
            stage: Stage::Comparing(Comparison::Passed),
            dialect: Dialect::Java,
            leader_info: None,
            // A Java master announces no end, but it sends a new slave none of its finished files either.
            leader_end: log.end,
            leader_epochs: Epochs::default(),
            truncate_to: None,
            rejected_writes: log.rejected_writes,
        }
    }

    /// Returns the next step, or `None` once the handshake is complete. `idle_deadline` ends a wait for the leader.
    pub(crate) fn step(
        &mut self,
        log: &LogState,
        idle_deadline: Moment,
        events: &mut VecDeque<LinkEvent>,
    ) -> Result<Option<Step>, LinkCloseReason> {
        let term = self.leader_info.map(|info| info.term);
        let step = match &mut self.stage {
            Stage::Comparing(Comparison::ReadingWholeLog) => Step::Read(LogQuery::HasOnlyTermMarkers),
            Stage::Comparing(
                Comparison::ReadingOwnSample { common_end: end } | Comparison::ReadingEarlierSample { end, .. },
            ) => Step::Read(LogQuery::SampleBefore(*end)),
            Stage::Comparing(Comparison::AskingLeader { is_sent: true, .. }) => Step::Wait { until: idle_deadline },
            Stage::Comparing(Comparison::AskingLeader { end, is_sent, .. }) => {
                *is_sent = true;
                Step::Report(Report { epoch: SAMPLE_MARKER, end: *end })
            }
            Stage::Comparing(Comparison::Passed) if let Some(to) = self.truncate_to => {
                events.push_back(LinkEvent::Truncate { to, term });
                self.stage = Stage::Truncating { to };
                Step::AwaitBroker
            }
            Stage::Truncating { to } if log.end > *to && log.rejected_writes == self.rejected_writes => {
                Step::AwaitBroker
            }
            Stage::Truncating { to } if log.end != *to => return Err(LinkCloseReason::WriteRejected),
            Stage::Comparing(Comparison::Passed) | Stage::Truncating { .. } => {
                events.push_back(LinkEvent::AdoptEpochs { epochs: self.leader_epochs.clone(), term });
                self.stage = Stage::SavingEpochs;
                // If the log has these epochs already, its state does not change.
                return self.step(log, idle_deadline, events);
            }
            Stage::SavingEpochs if !log.epochs_saved || *log.epochs != self.leader_epochs => Step::AwaitBroker,
            Stage::SavingEpochs => {
                events.push_back(LinkEvent::Backlog { end: self.leader_end });
                events.extend(term.map(|term| LinkEvent::LogsCompared { term, leader_end: self.leader_end }));
                return Ok(None);
            }
        };
        Ok(Some(step))
    }

    pub(crate) fn on_read(&mut self, answer: LogAnswer) -> Result<(), LinkCloseReason> {
        match &mut self.stage {
            Stage::Comparing(comparison) => comparison.on_read(answer),
            stage => unreachable!("{stage:?} reads nothing"),
        }
    }

    pub(crate) fn on_frame(&mut self, frame: &Frame) -> Result<(), LinkCloseReason> {
        match &mut self.stage {
            Stage::Comparing(comparison) => comparison.on_frame(frame),
            _ => Err(FrameError::Greeting.into()),
        }
    }
}

fn consistent_point(
    welcome: &Welcome,
    leader_epochs: &Epochs,
    log: &LogState,
) -> Result<PhysicalOffset, LinkCloseReason> {
    if log.end.0 == 0 {
        return Ok(log.end);
    }
    let point = match welcome.reign {
        Some(_) => log.epochs.consistent_point_with_elected(log.end, leader_epochs, welcome.end),
        None => log.epochs.consistent_point(log.end, leader_epochs, welcome.end),
    };
    let point = match point {
        Some(point) => point,
        // A log replicated from a Java master has no epochs. As in Java, its bytes are trusted.
        None if log.epochs.list().is_empty() && log.end <= welcome.end => log.end,
        None if welcome.reign.is_some() => return Err(close_reason_without_common_epoch(log, leader_epochs)),
        // The logs have nothing in common. The broker decides whether the local log is discarded.
        None => log.min_offset,
    };
    // Logs that differ only after the end of the restored log have matched since the restore, so the restore is not the
    // cause.
    if point < log.end && welcome.restored_end().is_some_and(|end| point <= end) {
        return Err(LinkCloseReason::LeaderRestored { from: point });
    }
    Ok(point)
}

/// Returns the close reason for logs without a common epoch. If the elected leader's epochs start later than the local
/// ones, the leader has deleted the common part, so the follower must resync.
fn close_reason_without_common_epoch(log: &LogState, leader_epochs: &Epochs) -> LinkCloseReason {
    match (log.epochs.list().first(), leader_epochs.list().first()) {
        (Some(own_oldest), Some(leader_oldest)) if own_oldest.start < leader_oldest.start => {
            LinkCloseReason::FollowerMustResync { end: log.end, first: leader_oldest.start }
        }
        _ => LinkCloseReason::UnrelatedLog,
    }
}
