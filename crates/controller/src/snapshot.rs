//! Format of an entry in the Controllers' log, and of the state file that holds the newest entry. Each entry is a
//! snapshot of all broker groups, so older entries are not needed. The state file has these parts, the last of which is
//! the entry:
//!
//! ```text
//! term=7 ... crc=...          Raft's persistent state (raft::HardState)
//!                             an empty line
//! 1234567890                  CRC-32 of the next line
//! [7,42,[{"name":...},...]]   term and index of the entry, then every group
//! ```

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::json::{from_java, to_java};
use mqcontainer_protocol::raft::{LogEnd, Term};
use mqcontainer_raft::HardState;

use super::groups::{Group, Groups};

/// The encoded state of all broker groups as of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    /// Term (`epoch`) and index (`end`) of the entry. The Raft module measures a log in bytes, and the Controller
    /// counts each entry as one byte, so an entry's index serves as the log's end offset.
    pub(super) position: LogEnd,
    /// The entry as JSON, which is the last line of the state file.
    pub(super) bytes: Bytes,
}

impl Snapshot {
    pub(super) fn new(position: LogEnd, groups: &Groups) -> Snapshot {
        let groups: Vec<&Group> = groups.values().collect();
        Snapshot { position, bytes: to_java(&(position.epoch.0, position.end.0, groups)).into() }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Snapshot, Groups), String> {
        let (term, index, groups): (i32, i64, Vec<Group>) = from_java(bytes).map_err(|error| error.to_string())?;
        if term < 0 || !(0..i64::MAX / 2).contains(&index) {
            return Err(format!("entry {index} of term {term} is out of range"));
        }
        let position = LogEnd { epoch: Term(term), end: PhysicalOffset(index) };
        let groups = groups.into_iter().map(|group| (group.name.clone(), group)).collect();
        Ok((Snapshot { position, bytes: Bytes::copy_from_slice(bytes) }, groups))
    }

    pub(super) fn to_file(&self, hard_state: &HardState) -> Vec<u8> {
        let header = format!("{}\n{}\n", hard_state.to_file(), crc32fast::hash(&self.bytes));
        [header.as_bytes(), &self.bytes].concat()
    }

    pub(super) fn from_file(content: &[u8]) -> Result<(HardState, Snapshot, Groups), String> {
        let text = std::str::from_utf8(content).map_err(|_| "not UTF-8 text")?;
        let (hard_state, rest) = text.split_once("\n\n").ok_or("truncated")?;
        let (crc, entry) = rest.split_once('\n').ok_or("truncated")?;
        if crc.parse() != Ok(crc32fast::hash(entry.as_bytes())) {
            return Err("the CRC does not match".to_owned());
        }
        let hard_state = HardState::from_file(hard_state).map_err(|error| error.to_string())?;
        let (snapshot, groups) = Snapshot::decode(entry.as_bytes())?;
        Ok((hard_state, snapshot, groups))
    }
}
