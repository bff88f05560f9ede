//! Bodies of READ_LOG, with which a replica fetches a part of another replica's commit log to repair its own.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::PhysicalOffset;

/// The request, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadLogRequest {
    /// The cluster of the caller's replica group.
    pub cluster_name: String,
    /// The broker name that both replicas share.
    pub broker_name: String,
    /// The records that start in this range are wanted. It ends within the epoch below.
    pub range: Range<PhysicalOffset>,
    /// An epoch of the caller's log. Logs that both have it are equal up to its end.
    pub epoch_number: i32,
    /// The commit log offset at which that epoch starts.
    pub epoch_start: PhysicalOffset,
    /// The caller's own bytes at the start of the range. Equal bytes are not sent.
    pub digest: Option<Digest>,
}

/// Identifies a sequence of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The number of bytes that the checksum covers.
    pub len: usize,
    crc: u32,
}

impl Digest {
    /// Computes the length and the CRC-32 of `bytes`.
    pub fn of(bytes: &[u8]) -> Digest {
        Digest { len: bytes.len(), crc: crc32fast::hash(bytes) }
    }
}

/// A part of a replica's log. A response holds it as one line of JSON followed by the bytes. The response is empty if
/// the replica does not have the range, or if the digest matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogCopy {
    /// The commit log offset at which `bytes` starts.
    pub start: PhysicalOffset,
    /// The position of the next record. `bytes` ends before it if padding or damage comes last.
    pub end: PhysicalOffset,
    /// The replica has compared the records below this position with its queues.
    pub dispatched: PhysicalOffset,
    /// Whether the replica assigns the group's queue offsets.
    pub is_master: bool,
    /// Ordered by position.
    pub doubts: Vec<Doubt>,
    /// The raw contents of the log from `start` on.
    #[serde(skip)]
    pub bytes: Bytes,
}

/// Records that the replica does not know to be right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    /// The part of the commit log that the records occupy.
    pub range: Range<PhysicalOffset>,
    /// What the replica's checks have found.
    pub level: DoubtLevel,
}

/// How strongly a replica doubts records, ordered from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DoubtLevel {
    /// They have no queue entry, perhaps because Java has deleted their topic.
    NotInQueue,
    /// They are readable, but a check suggests that they are wrong.
    Suspect,
    /// They cannot be read.
    Damaged,
}

impl LogCopy {
    /// Builds the response body: one line of JSON followed by the bytes.
    pub fn encode(&self) -> Vec<u8> {
        [&serde_json::to_vec(self).unwrap_or_default()[..], b"\n", &self.bytes].concat()
    }

    /// Parses a response body. Returns `None` if it is empty or malformed.
    pub fn decode(body: &Bytes) -> Option<LogCopy> {
        let line_len = memchr::memchr(b'\n', body)?;
        Some(LogCopy { bytes: body.slice(line_len + 1..), ..serde_json::from_slice(&body[..line_len]).ok()? })
    }

    /// Returns the bytes from `position` on, or an empty slice if it is outside the copy.
    pub fn bytes_from(&self, position: PhysicalOffset) -> &[u8] {
        usize::try_from(position - self.start).ok().and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }

    /// Returns the level of the doubt whose range contains `position`, if there is one.
    pub fn doubt_at(&self, position: PhysicalOffset) -> Option<DoubtLevel> {
        let doubt = self.doubts.get(self.doubts.partition_point(|doubt| doubt.range.end <= position))?;
        doubt.range.contains(&position).then_some(doubt.level)
    }

    /// Returns whether the record at `position` has passed all of the replica's checks.
    pub fn vouches_for(&self, position: PhysicalOffset) -> bool {
        position < self.dispatched && self.doubt_at(position).is_none()
    }
}
