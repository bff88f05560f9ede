//! An entry of the Controllers' log, and the file that holds the newest one.
//!
//! ```text
//! term=7 ... crc=...          what Raft must not forget (raft::HardState)
//!                             an empty line
//! 1234567890                  CRC-32 of the next line
//! [7,42,[{"name":...},...]]   term and index of the entry, then every group
//! ```

use bytes::Bytes;

use super::groups::{Group, Groups};
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::json::{from_java, to_java};
use crate::protocol::raft::{LogEnd, Term};
use crate::raft::HardState;

/// All groups as of one entry, encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    /// An entry counts as one byte of the log, so its index is where the log ends.
    pub(super) at: LogEnd,
    pub(super) bytes: Bytes,
}

impl Snapshot {
    pub(super) fn new(at: LogEnd, groups: &Groups) -> Snapshot {
        let groups: Vec<&Group> = groups.values().collect();
        Snapshot { at, bytes: to_java(&(at.epoch.0, at.end.0, groups)).into() }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Snapshot, Groups), String> {
        let (term, index, groups): (i32, i64, Vec<Group>) = from_java(bytes).map_err(|error| error.to_string())?;
        if term < 0 || !(0..i64::MAX / 2).contains(&index) {
            return Err(format!("no log has an entry {index} of term {term}"));
        }
        let at = LogEnd { epoch: Term(term), end: PhysicalOffset(index) };
        let groups = groups.into_iter().map(|group| (group.name.clone(), group)).collect();
        Ok((Snapshot { at, bytes: Bytes::copy_from_slice(bytes) }, groups))
    }

    pub(super) fn to_file(&self, hard: &HardState) -> Vec<u8> {
        let head = format!("{}\n{}\n", hard.to_file(), crc32fast::hash(&self.bytes));
        [head.as_bytes(), &self.bytes].concat()
    }

    pub(super) fn from_file(content: &[u8]) -> Result<(HardState, Snapshot, Groups), String> {
        let text = std::str::from_utf8(content).map_err(|_| "not a text")?;
        let (hard, rest) = text.split_once("\n\n").ok_or("cut short")?;
        let (crc, entry) = rest.split_once('\n').ok_or("cut short")?;
        if crc.parse() != Ok(crc32fast::hash(entry.as_bytes())) {
            return Err("the CRC does not match".to_owned());
        }
        let hard = HardState::from_file(hard).map_err(|error| error.to_string())?;
        let (snapshot, groups) = Snapshot::decode(entry.as_bytes())?;
        Ok((hard, snapshot, groups))
    }
}
