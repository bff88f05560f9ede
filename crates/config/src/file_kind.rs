//! Detection of a configuration file's format and of the component that it configures. A `Section` stands for a
//! component and its set of keys. A section *knows* a key if the key is in that set.

use std::path::Path;

use super::error::Error;
use super::keys::Section;
use super::load::STANDALONE_BROKER_CONTAINER_KEYS;
use super::raw::RawTable;

/// Returns whether a file is TOML, judging by its extension or a table header. A table header is a reliable sign,
/// because mqcontainer's TOML format has no keys outside tables, and properties files have no tables.
pub(crate) fn is_toml(file: &Path, text: &str) -> bool {
    let is_table_header = |line: &str| line.starts_with('[') && line.contains(']') && !line.contains("]=");
    file.extension().is_some_and(|extension| extension == "toml")
        || text.lines().any(|line| is_table_header(line.trim()))
}

/// Detects which component a properties file configures, from the keys that only one component has.
///
/// # Errors
/// Fails if the keys match no component or several. The message names the key that identifies each candidate.
pub(crate) fn detect_section(table: &RawTable) -> Result<Section, Error> {
    const CANDIDATE_SECTIONS: [Section; 3] = [Section::Container, Section::Broker, Section::Namesrv];
    let is_exclusive_to = |section: Section, name: &str| {
        section.knows(name) && CANDIDATE_SECTIONS.into_iter().all(|other| other == section || !other.knows(name))
    };
    let has_exclusive_key = |section: &Section| table.entries.iter().any(|entry| is_exclusive_to(*section, &entry.key));
    // The Controller needs separate handling, because its keys overlap with the others. A NameServer's file may contain
    // Controller keys, and some Controller keys are also NameServer or broker keys. A file is therefore a Controller's
    // only if it has a key that only the Controller knows, and no other key identifies another component.
    let is_controller_key = |name: &str| Section::Controller.knows(name);
    let key_names = || table.entries.iter().map(|entry| entry.key.as_str());
    if key_names().any(|name| is_controller_key(name) && !CANDIDATE_SECTIONS.iter().any(|section| section.knows(name)))
    {
        let has_non_controller_key =
            |section: &Section| key_names().any(|name| is_exclusive_to(*section, name) && !is_controller_key(name));
        match CANDIDATE_SECTIONS.into_iter().filter(has_non_controller_key).collect::<Vec<_>>().as_slice() {
            [] => return Ok(Section::Controller),
            [section] => return Ok(*section),
            _ => {}
        }
    }
    let has_key = |key: &str| key_names().any(|name| name == key);
    // `STANDALONE_BROKER_CONTAINER_KEYS` are the container keys that a standalone broker's file may also have.
    let has_container_only_key = key_names()
        .any(|name| is_exclusive_to(Section::Container, name) && !STANDALONE_BROKER_CONTAINER_KEYS.contains(&name));
    match CANDIDATE_SECTIONS.into_iter().filter(has_exclusive_key).collect::<Vec<_>>().as_slice() {
        [section] => Ok(*section),
        // A container's file into which a broker's setting was put by mistake.
        [Section::Container, Section::Broker] if has_key("brokerConfigPaths") && !has_key("brokerName") => {
            Ok(Section::Container)
        }
        // A standalone broker's file that also has settings of the whole process.
        [Section::Container, Section::Broker] if !has_container_only_key => Ok(Section::Broker),
        matching => {
            let candidates = if matching.is_empty() { CANDIDATE_SECTIONS.as_slice() } else { matching };
            let mut kinds =
                candidates.iter().map(|section| describe_file_kind(*section)).collect::<Vec<_>>().join(", or ");
            if matching.is_empty() {
                kinds = format!("{kinds}, or {}", describe_file_kind(Section::Controller));
            }
            Err(Error::Ambiguous { file: table.location.file.display().to_string(), kinds })
        }
    }
}

/// Describes a kind of file and its identifying key, for the error message.
fn describe_file_kind(section: Section) -> &'static str {
    match section {
        Section::Container => "of a container, which names its brokers in brokerConfigPaths",
        Section::Namesrv => "of a NameServer, which has kvConfigPath",
        Section::Proxy => "of a Proxy, which is JSON",
        Section::Controller => "of a Controller, which has controllerDLegerPeers",
        _ => "of a broker, which has brokerName",
    }
}
