//! The names of an archive's objects.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub(crate) const MANIFESTS_DIR: &str = "manifests";
pub(crate) const DATA_DIR: &str = "data";
pub(crate) const STATE_DIR: &str = "state";
pub(crate) const SIGNS_DIR: &str = "alive";

/// The random identity of an *installation*: the replicas of one commit log. A broker that starts again with an empty
/// store gets another id, and so does a copy that does not rejoin its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ArchiveId(pub(crate) u64);

impl fmt::Display for ArchiveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ArchiveId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ArchiveId, &'static str> {
        parse_hex(text).map(ArchiveId).ok_or("an archive id has 16 hexadecimal digits")
    }
}

impl From<ArchiveId> for String {
    fn from(id: ArchiveId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for ArchiveId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<ArchiveId, &'static str> {
        text.parse()
    }
}

fn parse_hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|number| format!("{number:016x}") == text)
}

/// Identifies an upload. No name is used twice, so neither a retry nor a second master can overwrite an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct UploadName {
    /// The offset at which the commit log file starts.
    pub(crate) base: i64,
    pub(crate) archive: ArchiveId,
    /// The copy id of the replica that wrote the upload (`files/owner.rs`).
    pub(crate) writer: u64,
    pub(crate) random: u64,
}

/// An object of an upload, other than its manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Part {
    Data(u32),
    Locator,
}

impl UploadName {
    /// Returns the name that sorts before all uploads of the file at `base`.
    pub(crate) fn first_of(base: i64) -> UploadName {
        UploadName { base, archive: ArchiveId(0), writer: 0, random: 0 }
    }

    pub(crate) fn manifest_path(self) -> String {
        format!("{MANIFESTS_DIR}/{self}")
    }

    pub(crate) fn path_of(self, part: Part) -> String {
        let prefix = format!("{}/{}-{:016x}-{:016x}", data_dir(self.base), self.archive, self.writer, self.random);
        match part {
            Part::Data(number) => format!("{prefix}-{number}"),
            Part::Locator => format!("{prefix}-locator"),
        }
    }

    pub(crate) fn from_manifest_path(path: &str) -> Option<UploadName> {
        UploadName::parse(path.strip_prefix(MANIFESTS_DIR)?.strip_prefix('/')?)
    }

    /// Returns the upload of a manifest, a data object or a locator.
    pub(crate) fn from_path(path: &str) -> Option<UploadName> {
        UploadName::from_manifest_path(path).or_else(|| UploadName::from_data_path(path))
    }

    /// Returns the upload of a data object or a locator, or of the temporary file from which one is renamed.
    pub(crate) fn from_data_path(path: &str) -> Option<UploadName> {
        let (base, rest) = path.strip_prefix(DATA_DIR)?.strip_prefix('/')?.split_once('/')?;
        let (upload, part) = rest.strip_suffix(".new").unwrap_or(rest).rsplit_once('-')?;
        let is_part = part == "locator" || part.parse::<u32>().is_ok_and(|number| number.to_string() == part);
        UploadName::parse(&format!("{base}-{upload}")).filter(|_| is_part)
    }

    fn parse(text: &str) -> Option<UploadName> {
        let mut fields = text.split('-');
        let name = UploadName {
            base: fields.next()?.parse().ok()?,
            archive: fields.next()?.parse().ok()?,
            writer: parse_hex(fields.next()?)?,
            random: parse_hex(fields.next()?)?,
        };
        // No log reaches such an offset, and the name of a foreign object must not overflow a sum of offsets.
        (name.to_string() == text && name.base <= i64::MAX / 2).then_some(name)
    }
}

impl fmt::Display for UploadName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}-{:016x}-{:016x}", self.base, self.archive, self.writer, self.random)
    }
}

impl From<UploadName> for String {
    fn from(name: UploadName) -> String {
        name.to_string()
    }
}

impl TryFrom<String> for UploadName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<UploadName, &'static str> {
        UploadName::parse(&text).ok_or("not the name of an upload")
    }
}

/// Returns the directory with the data of the commit log file that starts at `base`.
pub(crate) fn data_dir(base: i64) -> String {
    format!("{DATA_DIR}/{base:020}")
}

/// Names a published state. Each new master takes the next generation, so a late write of its predecessor has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateName {
    pub(crate) generation: u64,
    pub(crate) archive: ArchiveId,
}

impl StateName {
    pub(crate) fn path(self) -> String {
        format!("{STATE_DIR}/{}-{:016x}", self.archive, self.generation)
    }

    pub(crate) fn from_path(path: &str) -> Option<StateName> {
        let (archive, generation) = path.strip_prefix(STATE_DIR)?.strip_prefix('/')?.split_once('-')?;
        Some(StateName { generation: parse_hex(generation)?, archive: archive.parse().ok()? })
    }
}

/// Names a sign of life. Each replica has its own, so that two masters of one installation notice each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SignName {
    pub(crate) archive: ArchiveId,
    /// See [`UploadName::writer`].
    pub(crate) writer: u64,
}

impl SignName {
    pub(crate) fn path(self) -> String {
        format!("{SIGNS_DIR}/{}-{:016x}", self.archive, self.writer)
    }

    pub(crate) fn from_path(path: &str) -> Option<SignName> {
        let (archive, writer) = path.strip_prefix(SIGNS_DIR)?.strip_prefix('/')?.split_once('-')?;
        Some(SignName { archive: archive.parse().ok()?, writer: parse_hex(writer)? })
    }
}
