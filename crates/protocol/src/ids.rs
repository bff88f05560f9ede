//! Newtypes for times, offsets and ids, so that they cannot be mixed up.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::raft::MemberId;

/// A point in wall-clock time (not a duration), in milliseconds since the Unix epoch, like Java's
/// `System.currentTimeMillis()`. It is used for times that are stored or displayed, and can jump forward or backward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Millis(pub i64);

/// A point in monotonic time, in milliseconds since an arbitrary origin before the process started. It is used to
/// measure intervals and to set deadlines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub i64);

macro_rules! time_arithmetic {
    ($($name:ident),*) => {$(
        impl $name {
            /// The time `millis` later.
            #[must_use]
            pub fn plus(self, millis: i64) -> $name {
                $name(self.0.saturating_add(millis))
            }

            /// Milliseconds from `earlier` to `self`.
            #[must_use]
            pub fn since(self, earlier: $name) -> i64 {
                self.0.saturating_sub(earlier.0)
            }
        }
    )*};
}
time_arithmetic!(Millis, Moment);

impl Moment {
    /// Returns the first multiple of `period_millis` after this moment, which is at most one period away.
    ///
    /// The brokers of a process share the monotonic clock. If they schedule periodic work this way, one wake-up serves
    /// all of them, and all periods that divide each other.
    #[must_use]
    pub fn next_tick(self, period_millis: i64) -> Moment {
        let period_millis = period_millis.max(1);
        self.plus(period_millis - self.0.rem_euclid(period_millis))
    }
}

impl From<Duration> for Moment {
    /// Converts a reading of the monotonic clock, given as the time since its origin.
    fn from(monotonic: Duration) -> Moment {
        Moment(millis(monotonic))
    }
}

/// Converts a duration to milliseconds, saturating at `i64::MAX`.
pub fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// One instant, read from both the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Wall-clock time, for timestamps that are stored or displayed.
    pub wall: Millis,
    /// Monotonic time, for measuring intervals. It is called steady as in the `steady_clock` of C++.
    pub steady: Moment,
}

impl Now {
    /// Creates the instant from readings of the wall clock and the monotonic clock.
    #[must_use]
    pub fn new(wall_millis: i64, monotonic: Duration) -> Now {
        Now { wall: Millis(wall_millis), steady: monotonic.into() }
    }

    /// Returns the instant `millis` later, assuming that the wall clock is not adjusted.
    #[must_use]
    pub fn plus(self, millis: i64) -> Now {
        Now { wall: self.wall.plus(millis), steady: self.steady.plus(millis) }
    }
}

/// A byte position in a broker's commit log, counted from the first byte ever written (Java: `phyOffset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PhysicalOffset(pub i64);

/// The index of a message in its queue, without gaps (Java: `queueOffset`, the consume queue index).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueOffset(pub i64);

/// Offsets can come from requests, so their arithmetic saturates instead of overflowing.
macro_rules! offset_arithmetic {
    ($($name:ident),*) => {$(
        impl Add<i64> for $name {
            type Output = $name;
            fn add(self, distance: i64) -> $name {
                $name(self.0.saturating_add(distance))
            }
        }

        impl Sub for $name {
            type Output = i64;
            fn sub(self, other: $name) -> i64 {
                self.0.saturating_sub(other.0)
            }
        }
    )*};
}
offset_arithmetic!(PhysicalOffset, QueueOffset);

/// The number of a queue within a topic on one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(pub i32);

/// The id of a broker among those with the same broker name: 0 is the master, others are slaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerId(pub i64);

impl BrokerId {
    /// The id of every master (Java: `MixAll.MASTER_ID`).
    pub const MASTER: BrokerId = BrokerId(0);
}

/// The cluster, name and id that identify a broker in its container (Java: `BrokerIdentity`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerIdentity {
    /// `brokerClusterName`.
    pub cluster: String,
    /// `brokerName`, shared by a master and its slaves.
    pub name: String,
    /// `brokerId`.
    pub id: BrokerId,
}

impl BrokerIdentity {
    /// Returns the name shown to operators: the identity, followed by the member name in a DLedger group.
    #[doc(hidden)]
    pub fn label(&self, member: Option<MemberId>) -> String {
        member.map_or_else(|| self.to_string(), |member| format!("{self} ({member})"))
    }
}

impl fmt::Display for BrokerIdentity {
    /// Java's canonical name: `cluster_name_id`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}", self.cluster, self.name, self.id.0)
    }
}

macro_rules! display_as_number {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}
display_as_number!(Millis, Moment, PhysicalOffset, QueueOffset, QueueId, BrokerId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_moments_of_a_period_share_the_next_tick() {
        assert_eq!([500, 501, 999].map(|at| Moment(at).next_tick(500)), [Moment(1_000); 3]);
        assert_eq!(Moment(-1).next_tick(500), Moment(0));
        assert_eq!(Moment(7).next_tick(0), Moment(8));
        assert_eq!(Moment(i64::MAX).next_tick(500), Moment(i64::MAX));
    }
}
