//! Bodies of READ_LOG, with which a replica fetches a part of another replica's commit log to repair its own.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::protocol::ids::PhysicalOffset;

/// The request, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReadLogRequest {
    pub(crate) cluster_name: String,
    pub(crate) broker_name: String,
    /// The records that start in this range are wanted. It ends within the epoch below.
    pub(crate) range: Range<PhysicalOffset>,
    /// An epoch of the caller's log. Logs that both have it are equal up to its end.
    pub(crate) epoch_number: i32,
    pub(crate) epoch_start: PhysicalOffset,
    /// The caller's own bytes at the start of the range. Equal bytes are not sent.
    pub(crate) digest: Option<Digest>,
}

/// Identifies a sequence of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) len: usize,
    crc: u32,
}

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Digest {
        Digest { len: bytes.len(), crc: crc32fast::hash(bytes) }
    }
}

/// A part of a replica's log. A response holds it as one line of JSON followed by the bytes. The response is empty if
/// the replica does not have the range, or if the digest matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogCopy {
    pub(crate) start: PhysicalOffset,
    /// The position of the next record. `bytes` ends before it if padding or damage comes last.
    pub(crate) end: PhysicalOffset,
    /// The replica has compared the records below this position with its queues.
    pub(crate) dispatched: PhysicalOffset,
    /// Whether the replica assigns the group's queue offsets.
    pub is_master: bool,
    /// Ordered by position.
    pub(crate) doubts: Vec<Doubt>,
    #[serde(skip)]
    pub(crate) bytes: Bytes,
}

/// Records that the replica does not know to be right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Doubt {
    pub(crate) range: Range<PhysicalOffset>,
    pub(crate) level: DoubtLevel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum DoubtLevel {
    /// They have no queue entry, perhaps because Java has deleted their topic.
    NotInQueue,
    Suspect,
    Damaged,
}

impl LogCopy {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&serde_json::to_vec(self).unwrap_or_default()[..], b"\n", &self.bytes].concat()
    }

    pub(crate) fn decode(body: &Bytes) -> Option<LogCopy> {
        let line_len = memchr::memchr(b'\n', body)?;
        Some(LogCopy { bytes: body.slice(line_len + 1..), ..serde_json::from_slice(&body[..line_len]).ok()? })
    }

    pub(crate) fn bytes_from(&self, position: PhysicalOffset) -> &[u8] {
        usize::try_from(position - self.start).ok().and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }

    pub(crate) fn doubt_at(&self, position: PhysicalOffset) -> Option<DoubtLevel> {
        let doubt = self.doubts.get(self.doubts.partition_point(|doubt| doubt.range.end <= position))?;
        doubt.range.contains(&position).then_some(doubt.level)
    }

    /// Returns whether the record at `position` has passed all of the replica's checks.
    pub(crate) fn vouches_for(&self, position: PhysicalOffset) -> bool {
        position < self.dispatched && self.doubt_at(position).is_none()
    }
}
