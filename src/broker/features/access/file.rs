//! The file `config/users.json`, which holds a checksum and the user set: the broker's users and policies, in a form
//! that replicas can merge.
//!
//! `users.json.bak` is a second copy of the same content, not the previous version: falling back to an older file could
//! restore a revoked right.

use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::java_master::JavaUserDigests;
use super::user_set::{UserSet, to_json};
use crate::auth::AccessTable;
use crate::env::Disk;
use crate::protocol::ids::Millis;

const FILE_NAMES: [&str; 2] = ["users.json", "users.json.bak"];
const FORMAT_VERSION: u32 = 1;

/// Why a broker's users and policies could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Neither copy of the file is valid.
    #[error(
        "{path} cannot be read ({reason}), and there is no valid second copy; restore it, or remove users.json and \
         users.json.bak to start with the users of the configuration and of the other replicas"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The error.
        reason: String,
    },
    /// The ACL 1.0 files cannot be read.
    #[error("migrateAuthFromV1Enabled is set, but the ACL 1.0 files cannot be read: {0}")]
    Migration(String),
    /// A user from the configuration is invalid.
    #[error("the user {name:?} of the configuration cannot be created: {reason}")]
    InvalidConfiguredUser {
        /// The user's name.
        name: String,
        /// The error.
        reason: String,
    },
}

/// The data that the file holds, without its format version and checksum.
#[derive(Clone, Default, PartialEq, Deserialize)]
pub(crate) struct Content {
    #[serde(rename = "users")]
    pub(crate) user_set: UserSet,
    /// The users as a Java master last listed them, so that a slave can detect what has changed there.
    #[serde(rename = "javaMaster")]
    pub(crate) java_master_users: JavaUserDigests,
}

impl Content {
    /// Passes the content as compact JSON to `write`, piece by piece.
    fn write_json(&self, write: &mut dyn FnMut(&[u8])) {
        write(br#"{"users":"#);
        self.user_set.write_json(write);
        write(br#","javaMaster":"#);
        write(&to_json(&self.java_master_users));
        write(b"}");
    }

    /// Returns the CRC-32 of the content as compact JSON.
    fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        self.write_json(&mut |piece| hasher.update(piece));
        hasher.finalize()
    }
}

/// The top-level JSON object of the file, without its `version`.
#[derive(Deserialize)]
struct Envelope {
    checksum: u32,
    content: Content,
}

fn encode(content: &Content) -> Vec<u8> {
    let mut bytes =
        format!(r#"{{"version":{FORMAT_VERSION},"checksum":{},"content":"#, content.checksum()).into_bytes();
    // Allocate once, because the file can have megabytes.
    let mut content_bytes = 0;
    content.write_json(&mut |piece| content_bytes += piece.len());
    bytes.reserve_exact(content_bytes + 1);
    content.write_json(&mut |piece| bytes.extend_from_slice(piece));
    bytes.push(b'}');
    bytes
}

/// Returns the file of a broker on which an administrator created these users at `now`.
pub(crate) fn encode_users_file(table: &AccessTable, now: Millis) -> Vec<u8> {
    let mut content = Content::default();
    let stamp = content.user_set.next_stamp(now);
    table.users().for_each(|user| content.user_set.put(stamp, user));
    encode(&content)
}

/// Parses the file. The parser's message is left out of the error because it may quote a password.
fn decode(bytes: &[u8]) -> Result<Content, String> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    let describe_error =
        |error: serde_json::Error| format!("malformed at line {}, column {}", error.line(), error.column());
    let Versioned { version } = serde_json::from_slice(bytes).map_err(describe_error)?;
    if version != FORMAT_VERSION {
        return Err(format!("it has format version {version}, and this release reads version {FORMAT_VERSION}"));
    }
    let Envelope { checksum, content } = serde_json::from_slice(bytes).map_err(describe_error)?;
    match content.checksum() == checksum {
        true => Ok(content),
        false => Err("its checksum is wrong".to_owned()),
    }
}

/// Writes both copies, with mode 0600.
pub(super) fn save(disk: &dyn Disk, dir: &Path, content: &Content) -> io::Result<()> {
    let bytes = encode(content);
    FILE_NAMES.iter().try_for_each(|name| disk.replace_private(&dir.join(name), &bytes))
}

/// Reads the first valid copy, and returns its content and whether both copies are valid and equal. Returns `None` if
/// neither exists.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<(Content, bool)>, LoadError> {
    let [first, second] = FILE_NAMES.map(|name| {
        let path = dir.join(name);
        match disk.read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => Some(Err((path, error.to_string()))),
            Ok(bytes) => Some(decode(&bytes).map_err(|reason| (path, reason))),
        }
    });
    match (first, second) {
        (None, None) => Ok(None),
        (Some(Ok(first)), second) => {
            let copies_match = matches!(&second, Some(Ok(second)) if *second == first);
            Ok(Some((first, copies_match)))
        }
        (_, Some(Ok(second))) => {
            tracing::warn!(dir = %dir.display(), "users.json is missing or corrupt; restoring it from users.json.bak");
            Ok(Some((second, false)))
        }
        (Some(Err((path, reason))), _) | (None, Some(Err((path, reason)))) => Err(LoadError::Corrupt { path, reason }),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::user;
    use super::*;

    /// Replicas compare the hashes of their user sets, and the checksum covers the encoded content, so the bytes
    /// matter.
    #[test]
    fn the_encoding_is_that_of_format_version_1() {
        let mut content = Content::default();
        content.user_set.put(content.user_set.next_stamp(Millis(1)), &user("u", "p", &["a"]));
        content.user_set.delete(content.user_set.next_stamp(Millis(2)), "x\"y");
        let json = concat!(
            r#"{"users":{"u":{"since":1,"user":{"password":{"at":1,"value":"p"},"userType":{"at":1,"value":"Normal"},"#,
            r#""userStatus":{"at":1,"value":"enable"},"entries":{"Custom Topic:a":{"at":1,"value":{"entries":["#,
            r#"{"actions":["Pub"],"decision":"Allow","resource":"Topic:a"}],"policyType":"Custom"}}}}},"#,
            r#""x\"y":{"since":2}},"javaMaster":{}}"#
        );
        let expected = format!(r#"{{"version":1,"checksum":{},"content":{json}}}"#, crc32fast::hash(json.as_bytes()));
        assert_eq!(String::from_utf8(encode(&content)).unwrap(), expected);
    }

    #[test]
    fn every_truncation_and_flipped_bit_is_detected_without_quoting_the_password() {
        let mut content = Content::default();
        content.user_set.put(content.user_set.next_stamp(Millis(1)), &user("u", "hunter2", &["a"]));
        let bytes = encode(&content);
        assert!(decode(&bytes).unwrap() == content);
        for index in 0..bytes.len() {
            assert!(decode(&bytes[..index]).is_err());
            for bit in 0..8 {
                let mut corrupt = bytes.clone();
                corrupt[index] ^= 1 << bit;
                assert!(decode(&corrupt).is_err_and(|reason| !reason.contains("hunter")), "byte {index}, bit {bit}");
            }
        }
    }
}
