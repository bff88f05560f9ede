//! Positions and names as types, so that no two of them can be mixed up.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// Milliseconds of wall-clock time since the Unix epoch, as Java's `System.currentTimeMillis()`: what is stored and shown. The clock may
/// be set, either way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub i64);

/// Milliseconds by a clock that never goes back, since some moment before the process began: what is measured and waited for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub i64);

macro_rules! time {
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
time!(Millis, Moment);

impl From<Duration> for Moment {
    /// What the monotonic clock of `env` says.
    fn from(monotonic: Duration) -> Moment {
        Moment(millis(monotonic))
    }
}

/// A length of time as both clocks count it.
pub(crate) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// One time by both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For what is stored or shown.
    pub wall: Millis,
    /// For whatever is an interval.
    pub steady: Moment,
}

impl Now {
    /// What the two clocks of `env` say.
    #[must_use]
    pub fn new(wall_millis: i64, monotonic: Duration) -> Now {
        Now { wall: Millis(wall_millis), steady: monotonic.into() }
    }

    /// The time `millis` later, if nobody sets the wall clock.
    #[must_use]
    pub fn plus(self, millis: i64) -> Now {
        Now { wall: self.wall.plus(millis), steady: self.steady.plus(millis) }
    }
}

/// A byte position in a broker's commit log, counted from the first byte ever written (Java: `phyOffset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PhysicalOffset(pub i64);

impl Add<i64> for PhysicalOffset {
    type Output = PhysicalOffset;
    fn add(self, bytes: i64) -> PhysicalOffset {
        PhysicalOffset(self.0 + bytes)
    }
}

impl Sub for PhysicalOffset {
    type Output = i64;
    fn sub(self, other: PhysicalOffset) -> i64 {
        self.0 - other.0
    }
}

/// The number of a message within its queue, gapless from the first message on (Java: `queueOffset`, cq index).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueOffset(pub i64);

impl Add<i64> for QueueOffset {
    type Output = QueueOffset;
    fn add(self, messages: i64) -> QueueOffset {
        QueueOffset(self.0 + messages)
    }
}

impl Sub for QueueOffset {
    type Output = i64;
    fn sub(self, other: QueueOffset) -> i64 {
        self.0 - other.0
    }
}

/// The number of a queue within a topic on one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(pub i32);

/// The id of a broker within its name: 0 is the master, others are slaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerId(pub i64);

impl BrokerId {
    /// The id of every master (Java: `MixAll.MASTER_ID`).
    pub const MASTER: BrokerId = BrokerId(0);
}

/// Who a broker is in its container: Java's `BrokerIdentity` (cluster, name, id).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerIdentity {
    /// `brokerClusterName`.
    pub cluster: String,
    /// `brokerName`, shared by a master and its slaves.
    pub name: String,
    /// `brokerId`.
    pub id: BrokerId,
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
