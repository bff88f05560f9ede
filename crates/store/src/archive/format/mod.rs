//! The objects of an archive, which are the same in a directory and in a bucket. This module does no I/O.
//!
//! ```text
//! manifests/BASE-ARCHIVE-WRITER-RANDOM        lists the runs of one upload, and is written last
//! data/BASE/ARCHIVE-WRITER-RANDOM-0           runs: [entries][records] [entries][records] ...
//! data/BASE/ARCHIVE-WRITER-RANDOM-1           ...
//! data/BASE/ARCHIVE-WRITER-RANDOM-locator     finds the upload's messages by commit log offset or key
//! state/ARCHIVE-GENERATION                    floors, deletions and the settings of the topics
//! alive/ARCHIVE-WRITER                        in a bucket: a master's sign of life
//! ```
//!
//! Numbers are big-endian, and checksums are CRC-32. Only states and signs of life are ever replaced.
//!
//! Objects are small, which bounds the memory and needs no multipart upload, whose parts a crash would leave behind.
//! Each entry and record has its own checksum, so a read can fetch any range.

pub(super) mod entry;
pub(super) mod locator;
pub(super) mod manifest;
pub(super) mod names;
pub(super) mod state;
#[cfg(test)]
mod tests;
pub(super) mod waits;

use std::io;

/// Returns the error for bytes that are not what was written.
pub(super) fn corrupt(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is corrupt"))
}

/// Returns whether an error shows that an object is missing or corrupt, so that a retry will not help.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}

/// Appends the checksum of `bytes[start..]`.
fn seal(bytes: &mut Vec<u8>, start: usize) {
    bytes.extend(crc32fast::hash(&bytes[start..]).to_be_bytes());
}

/// Returns the bytes before a final checksum, if that is right.
fn unseal(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk()?;
    (crc32fast::hash(content).to_be_bytes() == *checksum).then_some(content)
}

/// Passes bytes to every decoder, and checks that what decodes also encodes to the same value. For the fuzz target.
pub fn exercise_archive_decoders(bytes: &[u8]) {
    // A fuzzer rarely guesses a checksum.
    let mut sealed = bytes.to_vec();
    seal(&mut sealed, 0);
    if let Some(manifest) = manifest::Manifest::decode(&sealed) {
        assert_eq!(manifest::Manifest::decode(&manifest.encode()).as_ref(), Some(&manifest));
        for run in &manifest.runs {
            assert!(run.records().end <= u64::from(manifest.objects[run.object as usize].len));
            if let Some(entry) = bytes.first_chunk().and_then(|bytes| entry::Entry::decode_unchecked(bytes, run)) {
                assert!(entry.bytes_in_run().end <= u64::from(run.bytes));
            }
        }
    }
    drop(locator::matches_in_page(&sealed, 0));
    let json = state::with_checksum_line(bytes);
    drop(state::decode::<state::PublishedState>(&json));
    drop(state::decode::<state::ReplicaState>(&json));
    let _sign = state::decode::<state::SignOfLife>(&json);
    if let Some(name) = str::from_utf8(bytes).ok().and_then(names::UploadName::from_manifest_path) {
        assert_eq!(name.manifest_path().as_bytes(), bytes);
    }
}
