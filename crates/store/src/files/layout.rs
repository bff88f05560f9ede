//! Names of the store's files and directories (Java: `UtilAll.offset2FileName`, `StorePathConfigHelper`).

use std::path::{Path, PathBuf};

use crate::error::TopicError;

/// Maximum length of a topic name. It is Java's limit for retry and dead letter topics (other topics are limited to 127
/// bytes), and also the longest directory name that common file systems support.
pub(crate) const TOPIC_BYTES_MAX: usize = 255;

/// Returns the 20-digit name of the file that starts at byte `offset`.
pub fn file_name_for_offset(offset: i64) -> String {
    format!("{offset:020}")
}

/// Parses a 20-digit file name into its offset.
pub fn parse_offset_name(name: &str) -> Option<i64> {
    if name.len() != 20 || !name.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    name.parse().ok()
}

/// Returns the directory of one queue under `consumequeue`.
pub(crate) fn queue_dir(consume_queue: &Path, topic: &str, queue: i32) -> PathBuf {
    consume_queue.join(topic).join(queue.to_string())
}

/// Checks that a topic is safe as a directory name. This is looser than the rule for topic names in client requests,
/// because every store written by Java must open.
pub(crate) fn check_topic(topic: &str) -> Result<(), TopicError> {
    if topic.is_empty() {
        return Err(TopicError::Empty);
    }
    if topic.len() > TOPIC_BYTES_MAX {
        return Err(TopicError::TooLong { size: topic.len(), max: TOPIC_BYTES_MAX });
    }
    // Fast path for nearly all names: they consist only of characters that are certainly safe. `fold` with `&` avoids a
    // branch per byte.
    if topic.bytes().fold(true, |all_safe, byte| all_safe & matches!(byte, b'%' | b'-' | b'0'..=b'Z' | b'_'..=b'|')) {
        return Ok(());
    }
    let is_forbidden = |c: char| c == '/' || c == '\\' || c.is_control();
    if topic == "." || topic == ".." || topic.contains(is_forbidden) {
        return Err(TopicError::Character(topic.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_names_are_exactly_twenty_digits() {
        assert_eq!(file_name_for_offset(1_073_741_824), "00000000001073741824");
        assert_eq!(parse_offset_name("00000000001073741824"), Some(1_073_741_824));
        for invalid in ["", "1073741824", "0000000000107374182x", "00000000001073741824.tmp", "-0000000001073741824"] {
            assert_eq!(parse_offset_name(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn topics_that_would_escape_their_directory_are_rejected() {
        for valid in ["TopicTest", "%RETRY%group", "a.b", "..."] {
            assert_eq!(check_topic(valid), Ok(()), "{valid}");
        }
        assert_eq!(check_topic(""), Err(TopicError::Empty));
        assert_eq!(check_topic(&"x".repeat(256)), Err(TopicError::TooLong { size: 256, max: 255 }));
        for invalid in ["..", ".", "a/b", "../etc", "a\\b", "a\0b", "a\nb"] {
            assert_eq!(check_topic(invalid), Err(TopicError::Character(invalid.to_owned())), "{invalid}");
        }
    }
}
