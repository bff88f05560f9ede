//! Loading of the metadata files in the `config` directory at startup, and recovery of lost ones (Java:
//! `ConfigManager.load`).
//!
//! A file is valid if it contains the expected table, even one without entries. An *empty* file has no table at all: it
//! is blank or holds only `{}`.
//!
//! - A valid file is used as it is.
//! - Otherwise a valid `.bak` file is used. It may be outdated, so the topics or groups that it lacks are rebuilt as in
//!   the next case.
//! - If both are missing or empty, topics are rebuilt from the consume queues, and groups from the consumer offsets and
//!   retry topics. Lost offsets cannot be rebuilt. A DLedger member rebuilds nothing here, because its topic and group
//!   changes are in the commit log.
//! - If a file is corrupt and has no valid `.bak` file, the broker refuses to start, so that an operator can repair it.
//!   An empty consumer offsets file counts as corrupt.
//! - The name of the consumer offsets file depends on `enableLmq`. If files of both names exist, the newer one is used.
//!
//! A warning names each file that is not valid, unless the store has never been used.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::config::StoreOptions;
use crate::env::Disk;
use crate::protocol::body::topic::TopicConfig;
use crate::protocol::ids::Millis;
use crate::protocol::json::JsonError;
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name;

use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::LoadedMetadata;
use crate::broker::metadata::Catalogue;
use crate::broker::metadata::groups::Groups;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::metadata::topics::Topics;
use crate::broker::offsets::{ConsumerOffsets, TopicGroup};
use crate::broker::pop::request_modes::RequestModes;
use crate::broker::retry::handler::admin::possible_owners;
use crate::broker::runtime::startup::StartError;
use crate::broker::scheduled::delay::levels::Delays;

/// The byte order mark that some editors put at the start of a UTF-8 file. Java skips it too.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A metadata file that was missing, empty, corrupt or outdated at startup.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LostFile {
    file: ConfigFile,
    /// What was wrong with the file.
    problem: String,
    /// The name of the file that was loaded instead, if any.
    fallback: Option<String>,
}

/// The result of reading and validating a file.
enum FileContent {
    Valid(Vec<u8>),
    /// The file has no content that an operator could repair.
    MissingOrEmpty(&'static str),
    Corrupt(String),
}

/// The result of looking for a table in its file and then in the `.bak` file.
#[derive(Default)]
struct FileSearch {
    /// The name and content of the first valid file.
    valid: Option<(String, Vec<u8>)>,
    /// What was wrong with the file itself, as opposed to its `.bak` file.
    problem: Option<String>,
    /// The first corruption found, with its file. It prevents startup unless a valid file exists.
    corruption: Option<(ConfigFile, String)>,
}

/// Reads all metadata files of a store. Also returns the list of those that were not valid.
///
/// # Errors
/// A file is unreadable, or it is corrupt and has no valid backup.
pub(crate) fn load(disk: &dyn Disk, store: &StoreOptions) -> Result<(LoadedMetadata, Vec<LostFile>), StartError> {
    let mut lost = Vec::new();
    let mut load_table = |file| load_file(disk, &store.config_dir(), file, &mut lost);
    let loaded = LoadedMetadata {
        topics: load_table(ConfigFile::Topics)?,
        groups: load_table(ConfigFile::Groups)?,
        consumer_offsets: load_table(ConfigFile::offsets(store))?,
        delay_offsets: load_table(ConfigFile::DelayOffsets)?,
        request_modes: load_table(ConfigFile::RequestModes)?,
        order_info: load_table(ConfigFile::OrderInfo)?,
        ..LoadedMetadata::default()
    };
    Ok((loaded, lost))
}

fn load_file(
    disk: &dyn Disk,
    dir: &Path,
    file: ConfigFile,
    lost: &mut Vec<LostFile>,
) -> Result<Option<Vec<u8>>, StartError> {
    let configured_file = find_valid_file(disk, dir, file)?;
    // Changing `enableLmq` changes the name of the consumer offsets file, and a stale file from before the change may
    // remain. Read the files of both names and use the newer one.
    let other = match file {
        ConfigFile::ConsumerOffsets => find_valid_file(disk, dir, ConfigFile::LmqConsumerOffsets)?,
        ConfigFile::LmqConsumerOffsets => find_valid_file(disk, dir, ConfigFile::ConsumerOffsets)?,
        _ => FileSearch::default(),
    };
    let (problem, valid) = match (configured_file.valid, other.valid) {
        (Some((_, configured_content)), Some((name, content))) if is_newer(&content, &configured_content) => {
            (Some(format!("it is older than {name}")), Some((name, content)))
        }
        (valid, other) => (configured_file.problem, valid.or(other)),
    };
    if valid.is_none()
        && let Some((file, corruption)) = configured_file.corruption.or(other.corruption)
    {
        return Err(unreadable_error(dir, file, &corruption));
    }
    let (fallback, content) = valid.unzip();
    lost.extend(problem.map(|reason| LostFile { file, problem: reason, fallback }));
    Ok(content)
}

/// Returns whether the consumer offsets file with content `one` is newer than the one with content `other`.
fn is_newer(one: &[u8], other: &[u8]) -> bool {
    let tables = (ConsumerOffsets::from_json(one), ConsumerOffsets::from_json(other));
    matches!(tables, (Ok(one), Ok(other)) if one.is_newer_than(&other))
}

fn find_valid_file(disk: &dyn Disk, dir: &Path, file: ConfigFile) -> Result<FileSearch, StartError> {
    let mut search = FileSearch::default();
    for name in [file.file_name().to_owned(), format!("{}.bak", file.file_name())] {
        let problem = match read_and_validate(disk, &dir.join(&name), file)
            .map_err(|error| unreadable_error(dir, file, &error))?
        {
            FileContent::Valid(content) => {
                search.valid = Some((name, content));
                break;
            }
            // Consumer offsets cannot be rebuilt from anything else, so an empty offsets file counts as corrupt.
            FileContent::MissingOrEmpty(problem) if problem == MISSING || !file.holds_offsets() => problem.to_owned(),
            FileContent::MissingOrEmpty(problem) => {
                search.corruption.get_or_insert((file, problem.to_owned()));
                problem.to_owned()
            }
            FileContent::Corrupt(problem) => {
                search.corruption.get_or_insert((file, problem.clone()));
                problem
            }
        };
        search.problem.get_or_insert(problem);
    }
    Ok(search)
}

const MISSING: &str = "it is missing";
const EMPTY: &str = "it is empty";

fn read_and_validate(disk: &dyn Disk, path: &Path, file: ConfigFile) -> std::io::Result<FileContent> {
    if !disk.exists(path) {
        return Ok(FileContent::MissingOrEmpty(MISSING));
    }
    let mut content = disk.read(path)?;
    if content.starts_with(BYTE_ORDER_MARK) {
        content.drain(..BYTE_ORDER_MARK.len());
    }
    let text = content.iter().filter(|byte| !byte.is_ascii_whitespace() && **byte != 0);
    if matches!(text.take(3).collect::<Vec<_>>()[..], [] | [b'{', b'}']) {
        return Ok(FileContent::MissingOrEmpty(EMPTY));
    }
    let validation = match file {
        ConfigFile::Topics => Topics::validate_json(&content),
        ConfigFile::Groups => Groups::validate_json(&content),
        ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets => ConsumerOffsets::from_json(&content).map(drop),
        ConfigFile::DelayOffsets => Delays::validate_file(&content),
        ConfigFile::RequestModes => RequestModes::load(Some(&content)).map(drop),
        // No message is lost without this file, so it never prevents startup.
        ConfigFile::OrderInfo => Ok(()),
    };
    Ok(match validation {
        Ok(()) => FileContent::Valid(content),
        Err(JsonError::Data(error)) if error.is_data() => {
            FileContent::Corrupt(format!("it holds something else: {error}"))
        }
        Err(error) => FileContent::Corrupt(format!("it is not valid JSON: {error}")),
    })
}

pub(crate) fn unreadable_error(dir: &Path, file: ConfigFile, error: &dyn std::fmt::Display) -> StartError {
    StartError::MetadataFile { dir: dir.display().to_string(), file: file.file_name(), reason: error.to_string() }
}

/// Rebuilds lost tables from the store as far as possible, and logs a warning for each lost file. `catalogue` holds the
/// topic and group tables, and `turn` provides the configuration and a read-only view of the store.
pub(crate) fn restore_lost_tables(
    catalogue: &mut Catalogue,
    consumption: &mut Consumption,
    turn: &Turn,
    now: Millis,
    lost: &[LostFile],
) {
    for LostFile { file, problem, fallback } in lost {
        if fallback.is_none() && problem == MISSING && !should_exist(catalogue, turn, *file) {
            continue;
        }
        let is_from_other_offsets_file =
            fallback.as_ref().is_some_and(|fallback| !fallback.starts_with(file.file_name()));
        if is_from_other_offsets_file {
            consumption.offsets.mark_migrated(now);
        }
        let consequence = match file {
            ConfigFile::RequestModes => {
                "check the request modes of the groups and set them again with mqadmin setConsumeMode".to_owned()
            }
            ConfigFile::OrderInfo => "ordered messages that were popped may be redelivered early".to_owned(),
            file if *file != ConfigFile::DelayOffsets && turn.config.dledger.is_some() => {
                "its changes are in the commit log of the DLedger group".to_owned()
            }
            ConfigFile::Topics => {
                format!("restored {} topics from their consume queues", restore_topics(catalogue, turn, now))
            }
            ConfigFile::Groups => {
                format!("recreated {} groups with default settings", restore_groups(catalogue, consumption, turn, now))
            }
            ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets => {
                "groups without a consumer offset start where their clients are configured to start".to_owned()
            }
            ConfigFile::DelayOffsets => "delayed messages may be delivered again".to_owned(),
        };
        let path = turn.config.store.config_dir().join(file.file_name());
        match fallback {
            Some(fallback) if is_from_other_offsets_file => {
                tracing::warn!("{}: {problem}; using {fallback}, because enableLmq was changed", path.display());
            }
            Some(fallback) => {
                tracing::warn!("{}: {problem}; using {fallback}, which may be older; {consequence}", path.display());
            }
            None => tracing::warn!("{}: {problem}; {consequence}", path.display()),
        }
    }
}

/// Returns whether the store's content implies that the file was written before. An offsets file is only created once
/// there is an offset to save.
fn should_exist(catalogue: &Catalogue, turn: &Turn, file: ConfigFile) -> bool {
    let stored_topics = turn.view.topics_with_queues();
    match file {
        ConfigFile::Topics | ConfigFile::Groups => !stored_topics.is_empty(),
        ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets => catalogue.groups.has_user_groups(),
        ConfigFile::DelayOffsets => stored_topics.iter().any(|(topic, _)| **topic == *topic_name::SCHEDULE),
        ConfigFile::RequestModes | ConfigFile::OrderInfo => false,
    }
}

/// Creates or extends topics so that each has at least the queues found in the store. Returns how many it changed.
fn restore_topics(catalogue: &mut Catalogue, turn: &Turn, now: Millis) -> usize {
    let mut restored = 0;
    for (name, queues) in turn.view.topics_with_queues() {
        let count = queues.iter().map(|queue| queue.0 + 1).max().unwrap_or(0);
        let existing = catalogue.topics.get(&name).map(|(_, topic)| Arc::clone(topic));
        let has_all_queues = existing.as_ref().is_some_and(|topic| topic.read_queue_nums >= count);
        if has_all_queues || topic_name::is_system(&name) || topic_name::is_lmq(&name) {
            continue;
        }
        let topic = match existing {
            Some(topic) => TopicConfig { read_queue_nums: count, ..(*topic).clone() },
            None => TopicConfig {
                topic_name: name.to_string(),
                read_queue_nums: count,
                write_queue_nums: count,
                perm: perm::READ | perm::WRITE,
                ..TopicConfig::default()
            },
        };
        catalogue.topics.put(now, topic);
        restored += 1;
    }
    restored
}

/// Recreates the missing groups that have a retry topic, a dead letter topic or consumer offsets. Returns their number.
fn restore_groups(catalogue: &mut Catalogue, consumption: &Consumption, turn: &Turn, now: Millis) -> usize {
    let groups_with_retry_topics = catalogue.topics.iter().filter_map(|(topic, _)| {
        let group = topic.strip_prefix(topic_name::RETRY_PREFIX).or_else(|| topic.strip_prefix(topic_name::DLQ_PREFIX));
        // Skip POP retry topics (`%RETRY%<group>_<topic>`), whose suffix is not a group name. If a group really has
        // that name, it is still found through its offsets or dead letter topic.
        group.filter(|_| !is_pop_retry_topic(&consumption.offsets, topic)).map(Arc::from)
    });
    let with_offsets = consumption.offsets.iter().map(|(key, _)| Arc::clone(&key.group));
    let names: BTreeSet<Arc<str>> = groups_with_retry_topics.chain(with_offsets).collect();
    let missing =
        names.iter().filter(|name| catalogue.group_or_lmq_group(turn, name).is_err()).cloned().collect::<Vec<_>>();
    let may_create = true;
    missing.iter().filter(|name| catalogue.groups.find_or_create(now, name, may_create).is_some()).count()
}

/// Returns whether `name` is the POP retry topic of a group that has offsets in it or in its original topic. The name
/// alone is ambiguous: `%RETRY%a_b` is also the retry topic of a group named `a_b`.
fn is_pop_retry_topic(offsets: &ConsumerOffsets, name: &str) -> bool {
    let has_offsets =
        |group: &str, topic: &str| offsets.contains(&TopicGroup { topic: topic.into(), group: group.into() });
    possible_owners(name).any(|(group, topic)| has_offsets(group, topic) || has_offsets(group, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::testing::TestBroker;
    use crate::env::SystemDisk;

    /// Loads `file` from a directory that holds `files`, given as (name, content). `expected` is
    /// `Ok((loaded content, substring of "<problem>: <fallback file>"))` or `Err(substring of the startup error)`.
    fn check(file: ConfigFile, files: &[(&str, &str)], expected: Result<(&str, &str), &str>) {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in files {
            SystemDisk.replace(&dir.path().join(name), content.as_bytes(), None).unwrap();
        }
        let mut lost = Vec::new();
        match load_file(&SystemDisk, dir.path(), file, &mut lost) {
            Ok(content) => {
                let content = String::from_utf8(content.unwrap_or_default()).unwrap();
                let message = lost.pop().map(|LostFile { problem, fallback, .. }| format!("{problem}: {fallback:?}"));
                let message = message.unwrap_or_default();
                assert!(
                    expected.is_ok_and(|(expected_content, expected_problem)| content == expected_content
                        && message.contains(expected_problem)),
                    "{content} {message}"
                );
            }
            Err(error) => {
                let message = error.to_string();
                assert!(expected.is_err_and(|expected| message.contains(expected)), "{message}");
            }
        }
    }

    const TOPICS: &str = r#"{"dataVersion":{"counter":1},"topicConfigTable":{"t":{"perm":6}}}"#;
    const GROUPS: &str = r#"{"dataVersion":{"counter":1},"subscriptionGroupTable":{"g":{}}}"#;
    const OFFSETS: &str = r#"{"offsetTable":{"t@g":{0:5}}}"#;
    const DELAYS: &str = r#"{"offsetTable":{1:5}}"#;

    #[test]
    fn file_without_the_expected_table_is_invalid() {
        let tables = [
            (ConfigFile::Topics, TOPICS, GROUPS),
            (ConfigFile::Groups, GROUPS, TOPICS),
            (ConfigFile::ConsumerOffsets, OFFSETS, DELAYS),
            (ConfigFile::DelayOffsets, DELAYS, OFFSETS),
        ];
        for (file, own, other_table) in tables {
            let (name, backup) = (file.file_name(), &*format!("{}.bak", file.file_name()));
            check(file, &[(name, own), (backup, other_table)], Ok((own, "")));
            check(file, &[(name, " { }\n"), (backup, own)], Ok((own, "it is empty: Some")));
            check(file, &[(name, other_table), (backup, own)], Ok((own, "it holds something else")));
            check(file, &[(name, other_table)], Err("it holds something else"));
            check(file, &[(name, "[1]"), (backup, "{\"x\":")], Err("it holds something else"));
        }
        check(ConfigFile::Topics, &[("topics.json", "{}")], Ok(("", "it is empty: None")));
        check(
            ConfigFile::ConsumerOffsets,
            &[("consumerOffset.json", "{}")],
            Err("consumerOffset.json cannot be read (it is empty)"),
        );
    }

    #[test]
    fn pop_retry_topics_are_not_restored_as_groups() {
        let mut broker = TestBroker::new();
        let (now, core) = (broker.now.wall, &mut broker.machine.core);
        let offsets = br#"{"offsetTable":{"a@g":{0:1},"%RETRY%g_b@g":{0:1},"c@g":{0:1},"d@g":{0:1},"a@g_c":{0:1}}}"#;
        core.consumption.offsets = ConsumerOffsets::from_json(offsets).unwrap();
        let names = ["g_a", "g+a", "g_b", "g_c", "g_d", "g_e"];
        for name in names.into_iter().map(topic_name::retry_topic).chain([topic_name::dlq_topic("g_d")]) {
            core.metadata.topics.put(now, TopicConfig { topic_name: name, ..TopicConfig::default() });
        }
        restore_groups(&mut core.metadata, &core.consumption, &core.turn, now);
        assert!(core.metadata.groups.get("g").is_some());
        // Only three of the names are groups: `g_c` has its own offsets, `g_d` has a dead letter topic, and `g_e` is
        // not a POP retry topic of `g`, which does not consume a topic `e`.
        let restored: Vec<_> = names.into_iter().filter(|name| core.metadata.groups.get(name).is_some()).collect();
        assert_eq!(restored, ["g_c", "g_d", "g_e"]);
    }

    #[test]
    fn empty_table_of_a_new_broker_is_valid() {
        // The files as Java 4.9 and 5.5 write them.
        let tables = [
            (ConfigFile::Topics, r#"{"dataVersion":{"counter":0,"timestamp":1},"topicConfigTable":{}}"#),
            (
                ConfigFile::Groups,
                r#"{"dataVersion":{"counter":0,"timestamp":1},"forbiddenTable":{},"subscriptionGroupTable":{}}"#,
            ),
            (ConfigFile::ConsumerOffsets, r#"{"offsetTable":{}}"#),
            (ConfigFile::LmqConsumerOffsets, r#"{"lmqOffsetTable":{},"offsetTable":{}}"#),
            (
                ConfigFile::DelayOffsets,
                r#"{"dataVersion":{"counter":0,"stateVersion":0,"timestamp":1},"offsetTable":{}}"#,
            ),
        ];
        for (file, table) in tables {
            check(file, &[(file.file_name(), table)], Ok((table, "")));
        }
    }

    #[test]
    fn newer_of_two_consumer_offset_files_wins() {
        let table = |timestamp: i64, counter: i64, offset: i64| {
            format!(
                r#"{{"dataVersion":{{"counter":{counter},"timestamp":{timestamp}}},"offsetTable":{{"t@g":{{0:{offset}}}}}}}"#
            )
        };
        let (plain, lmq) = (ConfigFile::ConsumerOffsets, ConfigFile::LmqConsumerOffsets);
        let check_both = |older: &str, newer: &str| {
            for (own, other) in [(plain, lmq), (lmq, plain)] {
                let (own_name, other_name) = (own.file_name(), other.file_name());
                check(own, &[(own_name, newer), (other_name, older)], Ok((newer, "")));
                let expected_message = format!("it is older than {other_name}: Some(\"{other_name}\")");
                check(own, &[(own_name, older), (other_name, newer)], Ok((newer, &expected_message)));
                check(own, &[(own_name, "{"), (other_name, newer)], Ok((newer, "it is not valid JSON")));
            }
        };
        // The newer file wins even with a lower offset (the group was reset) or a lower counter (Java starts a new file
        // at 0).
        check_both(&table(5, 9, 500), &table(6, 10, 100));
        check_both(&table(5, 9, 500), &table(6, 0, 600));
        // Not every offset commit changes the data version, so the two files can have equal versions. The file with the
        // higher offsets then wins.
        check_both(&table(5, 9, 500), &table(5, 9, 510));
        check(lmq, &[("consumerOffset.json", "{")], Err("consumerOffset.json cannot be read"));
    }
}
