//! Catch-up status of a replica. An operator can safely stop the master, or replace its disk, only after the replica
//! has caught up.
//!
//! The upstream broker is the master or DLedger leader that the replica replicates from. A slave polls its master's max
//! offset regularly (`runtime/master_offset_poller.rs`), and a DLedger follower receives the commit offset from its
//! leader. `CatchUp` compares that offset with the local log, and `/readyz` and `/brokers` show the resulting
//! `CatchUpStatus`.
//!
//! A replica has caught up once it has the log up to the offset that its upstream broker last reported. With
//! SYNC_FLUSH, that data must be on disk. The replica stops being caught up when it falls too far behind
//! (`haMaxGapNotInSync`), or when the upstream broker is alive but the replication link is closed. After a restart, the
//! replica must catch up again.

use mqcontainer_protocol::ids::PhysicalOffset;

/// The last known state of the upstream broker, from which this one replicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpstreamStatus {
    /// The upstream broker has not been queried yet, or has not reported its end offset yet.
    #[default]
    Unknown,
    /// The upstream broker does not respond.
    Unreachable,
    /// The upstream broker is alive, and the log to replicate ends at this offset.
    EndsAt(PhysicalOffset),
}

/// The replication progress of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUpStatus {
    /// The offset up to which the replica has the log. For a slave, this is the written offset, or the flushed offset
    /// with SYNC_FLUSH. For a DLedger follower, it is its own commit offset.
    pub end: PhysicalOffset,
    /// The last known state of the upstream broker.
    pub upstream: UpstreamStatus,
    /// Whether the replication link is open.
    pub is_linked: bool,
    /// Whether the replica has caught up.
    pub has_caught_up: bool,
    /// Whether it has the log, and has not caught up only because it lacks its archive.
    pub awaits_archive: bool,
}

impl CatchUpStatus {
    /// Returns how many bytes the replica is behind, if known.
    #[must_use]
    pub fn lag_bytes(&self) -> Option<i64> {
        match self.upstream {
            UpstreamStatus::EndsAt(end) => Some((end - self.end).max(0)),
            UpstreamStatus::Unknown | UpstreamStatus::Unreachable => None,
        }
    }

    /// Returns whether the replica has yet to catch up. It is `false` while the upstream broker is unreachable.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.upstream != UpstreamStatus::Unreachable && !self.has_caught_up
    }
}

/// Tracks whether a replica has caught up with its upstream broker.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    upstream: UpstreamStatus,
    has_caught_up: bool,
    /// The end of the backlog when the replication link was last opened.
    backlog_end: Option<PhysicalOffset>,
}

impl CatchUp {
    pub(crate) fn upstream(&self) -> UpstreamStatus {
        self.upstream
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    pub(crate) fn on_backlog(&mut self, end: PhysicalOffset) {
        self.backlog_end = Some(end);
    }

    /// Returns the offset that a first copy must reach. A slave that cannot poll its master learns it from the link.
    pub(crate) fn copy_target(&self) -> Option<PhysicalOffset> {
        let backlog_end = self.backlog_end?;
        Some(match self.upstream {
            UpstreamStatus::EndsAt(end) => end.max(backlog_end),
            UpstreamStatus::Unknown | UpstreamStatus::Unreachable => backlog_end,
        })
    }

    /// Records the state of the upstream broker. If that broker is alive but there is no link, it may have data that
    /// never arrives, so the replica no longer counts as caught up.
    pub(crate) fn on_upstream_status(&mut self, upstream: UpstreamStatus, is_linked: bool) {
        self.upstream = upstream;
        if matches!(upstream, UpstreamStatus::EndsAt(_)) && !is_linked {
            self.has_caught_up = false;
        }
    }

    /// Updates and returns the status. `end` is the offset up to which this replica has the log. `max_gap` is how many
    /// bytes a replica that has caught up may fall behind and still count as caught up.
    pub(crate) fn update(&mut self, end: PhysicalOffset, is_linked: bool, max_gap: i64) -> CatchUpStatus {
        if let UpstreamStatus::EndsAt(upstream_end) = self.upstream
            && is_linked
        {
            let lag = upstream_end - end;
            self.has_caught_up = lag <= 0 || self.has_caught_up && lag <= max_gap;
        }
        CatchUpStatus {
            end,
            upstream: self.upstream,
            is_linked,
            has_caught_up: self.has_caught_up,
            awaits_archive: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks `is_catching_up` after each step. A step consists of the reported upstream status (if any), the local end
    /// offset, whether the link is open, and the expected result. The maximum gap is 100 bytes.
    fn assert_catching_up(steps: &[(Option<UpstreamStatus>, i64, bool, bool)]) {
        let mut catch_up = CatchUp::default();
        for (number, &(reported, end, is_linked, is_catching_up)) in steps.iter().enumerate() {
            if let Some(upstream) = reported {
                catch_up.on_upstream_status(upstream, is_linked);
            }
            let status = catch_up.update(PhysicalOffset(end), is_linked, 100);
            assert_eq!(status.is_catching_up(), is_catching_up, "step {number}: {status:?}");
        }
    }

    fn ends_at(end: i64) -> Option<UpstreamStatus> {
        Some(UpstreamStatus::EndsAt(PhysicalOffset(end)))
    }

    #[test]
    fn a_first_copy_has_a_target_without_polls_and_keeps_it_if_they_fail() {
        let mut catch_up = CatchUp::default();
        assert_eq!(catch_up.copy_target(), None);
        catch_up.on_backlog(PhysicalOffset(500));
        let ends_at = |end| UpstreamStatus::EndsAt(PhysicalOffset(end));
        for (status, target) in [
            (UpstreamStatus::Unknown, 500),
            (UpstreamStatus::Unreachable, 500),
            (ends_at(100), 500),
            (ends_at(900), 900),
        ] {
            catch_up.on_upstream_status(status, true);
            assert_eq!(catch_up.copy_target(), Some(PhysicalOffset(target)));
        }
    }

    #[test]
    fn a_replica_is_catching_up_until_it_has_everything_and_again_when_it_falls_behind() {
        assert_catching_up(&[
            (None, 0, false, true),
            (ends_at(50), 0, true, true),
            (None, 49, true, true),
            (None, 50, true, false),
            (ends_at(150), 50, true, false),
            (ends_at(151), 50, true, true),
            (None, 150, true, true),
            (None, 151, true, false),
        ]);
    }

    #[test]
    fn a_replica_of_an_unreachable_master_is_not_catching_up() {
        assert_catching_up(&[
            (Some(UpstreamStatus::Unreachable), 0, false, false),
            (ends_at(50), 0, false, true),
            (ends_at(50), 50, true, false),
        ]);
        // Nothing changes when the master goes down. Once the master is back, a replica without a replication link no
        // longer counts as caught up, even if the master is empty: the replica may hold the only copy of the data.
        assert_catching_up(&[
            (ends_at(50), 50, true, false),
            (None, 50, false, false),
            (Some(UpstreamStatus::Unreachable), 50, false, false),
            (ends_at(0), 50, false, true),
        ]);
    }
}
