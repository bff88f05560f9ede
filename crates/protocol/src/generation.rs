//! Generations, which tell apart the groups that have had one broker name. `restore --new-group` begins a new one.
//!
//! Messages never name the first generation. A later one is in:
//!
//! ```text
//! Raft messages            the name of the group, so that no transport delivers them to another generation
//! replication handshakes   a preamble:  GREETING i32 | 3 u16 | 0 i32 | 0 u16 | counter u32 | id u64
//! requests and responses   the header field `generation`
//! ```

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::command::ExtFields;
use super::ha::{GREETING, HELLO_BYTES};
use super::headers::HeaderError;
use super::raft::GROUP_BYTES_MAX;

/// The header field that holds the sender's generation.
pub const GENERATION_FIELD: &str = "generation";

/// The header field of GET_BROKER_EPOCH_CACHE with the address of a replica that may have another generation.
pub const CALLER_FIELD: &str = "replicaAddress";

/// The header field in which a replica whose store is not open responds to that request, with a [`ReplicaReport`].
pub const REPORT_FIELD: &str = "generationReport";

/// The header field that marks a Controller's refusal of a replica's generation. The remark says what to do.
pub const REFUSED_FIELD: &str = "generationRefused";

/// The version that marks the preamble of a handshake.
const PREAMBLE_VERSION: u16 = 3;

/// How much of a malformed field an error repeats.
const TEXT_CHARS_MAX: usize = 64;

/// The identity of a group among those with the same broker name. A later generation is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Generation {
    counter: u32,
    /// Distinguishes the groups that were made from the same generation.
    id: u64,
}

/// A text that is no generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a generation such as 2-00000000000000ff")]
pub struct InvalidGeneration;

impl Generation {
    /// The generation of every group that was never restored as a new one, and of Java.
    pub const FIRST: Generation = Generation { counter: 1, id: 0 };

    /// Returns the generation of a new group that is made from this one.
    #[must_use]
    pub fn next(self, id: u64) -> Generation {
        Generation { counter: self.counter.saturating_add(1), id }
    }

    /// Returns another generation with the counter of this later one.
    #[must_use]
    pub fn with_id(self, id: u64) -> Generation {
        Generation { counter: self.counter.max(2), id }
    }

    /// Returns whether this is [`Generation::FIRST`].
    #[must_use]
    pub fn is_first(&self) -> bool {
        *self == Generation::FIRST
    }

    /// Returns whether more restores have led to this generation than to `other`.
    #[must_use]
    pub fn has_higher_counter(self, other: Generation) -> bool {
        self.counter > other.counter
    }

    /// Adds the header field, unless this is the first generation.
    pub fn encode(self, ext: &mut ExtFields) {
        if !self.is_first() {
            ext.set(GENERATION_FIELD, self);
        }
    }

    /// Reads the header field.
    ///
    /// # Errors
    /// The field is malformed.
    pub fn decode(ext: &ExtFields) -> Result<Generation, HeaderError> {
        let Some(text) = ext.get(GENERATION_FIELD) else { return Ok(Generation::FIRST) };
        text.parse().map_err(|_| HeaderError::Malformed {
            header: "Generation",
            field: GENERATION_FIELD,
            value: text.chars().take(TEXT_CHARS_MAX).collect(),
            expected: "a generation",
        })
    }

    /// Returns the name under which this generation of the DLedger group `group` exchanges Raft messages.
    #[must_use]
    pub fn raft_group(self, group: &str) -> String {
        if self.is_first() {
            return group.to_owned();
        }
        let suffix = format!("#{self}");
        let ends = group.char_indices().map(|(start, character)| start + character.len_utf8());
        let end = ends.take_while(|end| end + suffix.len() <= GROUP_BYTES_MAX).last().unwrap_or(0);
        format!("{}{suffix}", &group[..end])
    }

    /// Returns the bytes that precede a follower's handshake.
    #[must_use]
    pub fn preamble(self) -> Vec<u8> {
        if self.is_first() {
            return Vec::new();
        }
        let (greeting, version) = (GREETING.to_be_bytes(), PREAMBLE_VERSION.to_be_bytes());
        [&greeting[..], &version, &[0; 6], &self.counter.to_be_bytes(), &self.id.to_be_bytes()].concat()
    }

    /// Returns the generation if the first bytes of a link are a preamble rather than the handshake itself.
    #[must_use]
    pub fn from_preamble(bytes: &[u8; HELLO_BYTES]) -> Option<Generation> {
        let counter = u32::from_be_bytes(*bytes[12..].first_chunk()?);
        let generation = Generation { counter, id: u64::from_be_bytes(*bytes.last_chunk()?) };
        (counter > 1 && generation.preamble() == bytes).then_some(generation)
    }
}

impl Default for Generation {
    fn default() -> Generation {
        Generation::FIRST
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_first() { f.write_str("1") } else { write!(f, "{}-{:016x}", self.counter, self.id) }
    }
}

impl FromStr for Generation {
    type Err = InvalidGeneration;

    fn from_str(text: &str) -> Result<Generation, InvalidGeneration> {
        if text == "1" {
            return Ok(Generation::FIRST);
        }
        let (counter, id) = text.split_once('-').ok_or(InvalidGeneration)?;
        match (counter.parse(), u64::from_str_radix(id, 16)) {
            (Ok(counter @ 2..), Ok(id)) => Ok(Generation { counter, id }),
            _ => Err(InvalidGeneration),
        }
    }
}

impl From<Generation> for String {
    fn from(generation: Generation) -> String {
        generation.to_string()
    }
}

impl TryFrom<String> for Generation {
    type Error = InvalidGeneration;

    fn try_from(text: String) -> Result<Generation, InvalidGeneration> {
        text.parse()
    }
}

/// How far a replica has come toward serving its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// It is asking the other replicas whether it may open its store.
    Asking,
    /// It stays out for as long as the answers are the same.
    Excluded,
    /// It stays out, and has saved that a newer generation has replaced its own.
    Superseded,
    /// It is opening its store, or runs without being the master.
    Joined,
    /// It is a master.
    Master,
}

impl Stage {
    /// Returns whether the replica keeps its store closed until something changes.
    #[must_use]
    pub fn is_out(self) -> bool {
        matches!(self, Stage::Excluded | Stage::Superseded)
    }
}

/// What a replica says about its generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaReport {
    /// Its broker name.
    pub name: String,
    /// The address of its request port.
    pub address: String,
    /// The generation of its store.
    pub generation: Generation,
    /// Whether it serves that generation.
    pub stage: Stage,
    /// Whether it has held data. Otherwise it takes the generation of the group that it finds.
    pub has_data: bool,
}

/// The running replicas that have a broker's name and data, but another generation. It is the value of the runtime
/// statistic `generationConflict`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The generation of the broker that reports them.
    pub generation: Generation,
    /// Those replicas.
    pub rivals: Vec<ReplicaReport>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ha::{FrameError, Hello};

    #[test]
    fn the_first_generation_changes_no_message() {
        let mut ext = ExtFields::default();
        Generation::FIRST.encode(&mut ext);
        assert!(ext.is_empty() && Generation::FIRST.preamble().is_empty());
        assert_eq!(Generation::decode(&ext), Ok(Generation::FIRST));
        assert_eq!(Generation::FIRST.raft_group("g"), "g");
    }

    #[test]
    fn a_later_generation_survives_every_encoding() {
        for generation in [0, 255, u64::MAX].map(|id| Generation::FIRST.next(id)) {
            let mut ext = ExtFields::default();
            generation.encode(&mut ext);
            assert_eq!(Generation::decode(&ext), Ok(generation));
            let preamble = generation.preamble().try_into().unwrap();
            assert_eq!(Generation::from_preamble(&preamble), Some(generation));
            assert_eq!(Hello::has_term(&preamble), Err(FrameError::Version(3)), "an earlier release refuses it");
        }
        for text in ["", "0", "2", "1-00", "2-", "2-x", "-2-1", "4294967296-1", "2-10000000000000000"] {
            assert_eq!(text.parse::<Generation>(), Err(InvalidGeneration), "{text}");
        }
    }

    #[test]
    fn the_name_of_a_raft_group_stays_within_its_limit() {
        let generation = Generation::FIRST.next(255);
        assert_eq!(generation.raft_group("g"), "g#2-00000000000000ff");
        let long = generation.raft_group(&"€".repeat(85));
        assert!(long.len() <= GROUP_BYTES_MAX && long.ends_with("€#2-00000000000000ff"));
    }
}
