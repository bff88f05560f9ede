//! Configuration errors and warnings. All problems are collected, so that one run of `mqcontainer check` shows them
//! all. In this file, `place` is a location in a configuration file.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file and line of a key or table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceLocation {
    /// The path as the user wrote it.
    pub file: Arc<Path>,
    /// The line number, starting at 1.
    pub line: usize,
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file.display(), self.line)
    }
}

/// One configuration error, displayed as `file:line: description` if it has a location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("{}{}: {reason}", location_prefix(.place), .path.display())]
    Unreadable {
        /// Location of the key that refers to the file, or `None` for the main file.
        place: Option<SourceLocation>,
        /// The file.
        path: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// The file has a syntax error.
    #[error("{place}: {message}")]
    Syntax {
        /// Location of the error.
        place: SourceLocation,
        /// The parser's error message.
        message: String,
    },
    /// The TOML file has an unknown table.
    #[error("{place}: unknown table or key {name}{}", spelling_hint(.nearest))]
    UnknownTable {
        /// Location of the table.
        place: SourceLocation,
        /// The table's name.
        name: String,
        /// The most similar known table name, offered as a suggestion.
        nearest: Option<&'static str>,
    },
    /// A table or key written in the wrong form, such as an `include` outside a `[[broker]]` table.
    #[error("{place}: {name} must be written as {expected}")]
    WrongForm {
        /// Location of the table or key.
        place: SourceLocation,
        /// Name of the table or key.
        name: String,
        /// The correct form.
        expected: &'static str,
    },
    /// A key that neither mqcontainer nor Java defines for this table.
    #[error("{place}: unknown key {key} in {section}{}", section_or_spelling_hint(.nearest, .elsewhere))]
    UnknownKey {
        /// Location of the key.
        place: SourceLocation,
        /// The key.
        key: String,
        /// The table that contains the key.
        section: &'static str,
        /// The most similar known key, offered as a suggestion.
        nearest: Option<&'static str>,
        /// Another table in which the key is valid, if there is one.
        elsewhere: Option<&'static str>,
    },
    /// A value of the wrong type or out of range.
    #[error("{}{key} = {value}: expected {expected}", location_prefix(.place))]
    BadValue {
        /// Location of the key, or `None` for a value from the environment or a request.
        place: Option<SourceLocation>,
        /// The key.
        key: String,
        /// The value as written.
        value: String,
        /// Description of the accepted values.
        expected: String,
    },
    /// A `${...}` placeholder that is not supported.
    #[error(
        "{place}: {key} = {value}: only ${{env:NAME}}, ${{brokerName}}, ${{brokerId}} and ${{brokerClusterName}} are filled in, and ${{host}} in a cluster file"
    )]
    BadSubstitution {
        /// Location of the key.
        place: SourceLocation,
        /// The key.
        key: String,
        /// The value as written.
        value: String,
    },
    /// A required key is missing.
    #[error("{place}: {key} is missing in {section}")]
    Missing {
        /// Location of the table that lacks the key.
        place: SourceLocation,
        /// The key.
        key: &'static str,
        /// The table's name.
        section: &'static str,
    },
    /// A value that Java accepts but that mqcontainer neither supports nor can safely ignore.
    #[error("{place}: {key} = {value}: {why}")]
    Unsupported {
        /// Location of the key.
        place: SourceLocation,
        /// The key.
        key: &'static str,
        /// The value as written.
        value: String,
        /// The reason that the value is not supported.
        why: &'static str,
    },
    /// A setting conflicts with another one or breaks another rule, for example by naming a secret that is empty.
    #[error("{place}: {what}")]
    Contradiction {
        /// Location of the offending setting.
        place: SourceLocation,
        /// Description of the settings involved and the rule that they break.
        what: String,
    },
    /// Two brokers with one identity.
    #[error("{place}: broker {identity} is already defined at {first}")]
    DuplicateIdentity {
        /// Location of the second broker.
        place: SourceLocation,
        /// The identity of both brokers, in Java's format `cluster_name_id`.
        identity: String,
        /// Location of the first broker.
        first: SourceLocation,
    },
    /// Two components are configured with the same port.
    #[error("{place}: port {port} is {owner} and already {other} at {first}")]
    PortCollision {
        /// Location of the port setting of `owner`.
        place: SourceLocation,
        /// The port.
        port: u16,
        /// Description of the setting that claims the port a second time, such as `listenPort of broker-a-0`.
        owner: String,
        /// Description of the setting that claimed the port first.
        other: String,
        /// Location of the port setting of `other`.
        first: SourceLocation,
    },
    /// Two store directories that are equal or one inside the other.
    #[error("{0}")]
    PathCollision(Box<PathCollision>),
    /// A properties file whose keys do not show which component it configures.
    #[error("{file}: its keys do not say what it configures; it could be the file {kinds}")]
    Ambiguous {
        /// The file.
        file: String,
        /// The components that it could configure, each with the key that would identify it.
        kinds: String,
    },
    /// The file configures no broker, NameServer, Controller or Proxy.
    #[error("{file}: nothing to run: {missing}")]
    NothingToRun {
        /// The main file.
        file: String,
        /// Advice on what to add to the file.
        missing: &'static str,
    },
    /// UPDATE_BROKER_CONFIG names a key that may not be changed remotely. The text and response code (16) are Java's.
    #[error("Can not update config in black list.")]
    BlackListed {
        /// The key.
        key: String,
    },
    /// UPDATE_BROKER_CONFIG names a key that takes effect only at start.
    #[error("{key} cannot be changed while the broker runs: change it in {file} and restart the broker")]
    NotReloadable {
        /// The key.
        key: String,
        /// The file in which to change the key.
        file: String,
    },
    /// UPDATE_BROKER_CONFIG names a key that has no effect in mqcontainer.
    #[error("{key} has no effect in mqcontainer: {why}")]
    NoEffect {
        /// The key.
        key: &'static str,
        /// The reason that the key has no effect.
        why: &'static str,
    },
    /// UPDATE_BROKER_CONFIG names a Java key that mqcontainer does not implement.
    #[error("{key} is known to Java but not implemented by mqcontainer")]
    NotImplemented {
        /// The key.
        key: String,
    },
}

impl Error {
    /// Returns the location of the error, if it has one.
    #[must_use]
    pub fn place(&self) -> Option<&SourceLocation> {
        match self {
            Error::Unreadable { place, .. } | Error::BadValue { place, .. } => place.as_ref(),
            Error::Syntax { place, .. }
            | Error::UnknownTable { place, .. }
            | Error::WrongForm { place, .. }
            | Error::UnknownKey { place, .. }
            | Error::BadSubstitution { place, .. }
            | Error::Missing { place, .. }
            | Error::Unsupported { place, .. }
            | Error::Contradiction { place, .. }
            | Error::DuplicateIdentity { place, .. }
            | Error::PortCollision { place, .. } => Some(place),
            Error::PathCollision(collision) => Some(&collision.place),
            Error::Ambiguous { .. }
            | Error::NothingToRun { .. }
            | Error::BlackListed { .. }
            | Error::NotReloadable { .. }
            | Error::NoEffect { .. }
            | Error::NotImplemented { .. } => None,
        }
    }
}

/// Two store directories that are equal or one inside the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathCollision {
    /// Location of the second path's setting.
    pub place: SourceLocation,
    /// The second path, absolute.
    pub path: PathBuf,
    /// The key and broker that use the second path.
    pub owner: String,
    /// How `path` relates to `other_path`: "the same as", "inside", or "around" if `path` contains `other_path`.
    pub relation: &'static str,
    /// The first path, absolute.
    pub other_path: PathBuf,
    /// The key and broker that use the first path.
    pub other: String,
    /// Location of the first path's setting.
    pub first: SourceLocation,
}

impl fmt::Display for PathCollision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, other_path) = (self.path.display(), self.other_path.display());
        write!(f, "{}: {path} is {} and {} {other_path}", self.place, self.owner, self.relation)?;
        write!(f, ", which is {} at {}", self.other, self.first)
    }
}

fn location_prefix(place: &Option<SourceLocation>) -> String {
    place.as_ref().map_or_else(String::new, |place| format!("{place}: "))
}

fn spelling_hint(nearest: &Option<&'static str>) -> String {
    nearest.map_or_else(String::new, |name| format!(", did you mean {name}?"))
}

fn section_or_spelling_hint(nearest: &Option<&'static str>, elsewhere: &Option<&'static str>) -> String {
    elsewhere.map_or_else(|| spelling_hint(nearest), |section| format!(", it belongs in {section}"))
}

impl Error {
    /// Creates the error for a line of `file` that could not be decoded.
    pub(crate) fn not_text(file: &Arc<Path>, error: mqcontainer_env::TextError) -> Error {
        let place = SourceLocation { file: Arc::clone(file), line: error.line };
        Error::Syntax { place, message: error.reason.to_owned() }
    }
}

/// All errors from loading a configuration, sorted by file and line. Never empty when returned as an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
pub struct Errors(pub Vec<Error>);

impl Errors {
    /// Creates the error for an unreadable main file.
    #[must_use]
    pub fn unreadable(path: &Path, error: &std::io::Error) -> Errors {
        let reason = format!("{error}; --help says which files -c takes");
        Errors(vec![Error::Unreadable { place: None, path: path.to_owned(), reason }])
    }

    /// Returns whether the response to UPDATE_BROKER_CONFIG must be NO_PERMISSION (16) instead of an ordinary error.
    #[must_use]
    pub fn is_black_listed(&self) -> bool {
        matches!(self.0.as_slice(), [Error::BlackListed { .. }])
    }

    pub(crate) fn push(&mut self, error: Error) {
        self.0.push(error);
    }

    fn sort_and_dedup(&mut self) {
        self.0.sort_by(|a, b| a.place().cmp(&b.place()));
        // A mistake in [defaults] is found once for each broker.
        self.0.dedup();
    }

    /// Returns `value` if there are no errors, otherwise the sorted errors.
    pub(crate) fn into_result<T>(mut self, value: Option<T>) -> Result<T, Errors> {
        self.sort_and_dedup();
        match value {
            Some(value) if self.0.is_empty() => Ok(value),
            _ => {
                assert!(!self.0.is_empty(), "a missing value must come with an error");
                Err(self)
            }
        }
    }
}

impl fmt::Display for Errors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

/// A configuration problem that does not prevent startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// Location of the key's first occurrence.
    pub place: SourceLocation,
    /// The key.
    pub key: String,
    /// Description of the problem.
    pub message: &'static str,
    /// The most similar known key, offered as a suggestion.
    pub nearest: Option<&'static str>,
    /// Number of further occurrences of the key.
    pub more: usize,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}{}", self.place, self.key, self.message, spelling_hint(&self.nearest))?;
        if self.more > 0 {
            write!(f, " (and {} more)", self.more)?;
        }
        Ok(())
    }
}

/// Warnings, at most one for each combination of key and message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(pub Vec<Warning>);

impl Warnings {
    pub(crate) fn push(&mut self, place: &SourceLocation, key: &str, message: &'static str) {
        self.push_with_suggestion(place, key, message, None);
    }

    pub(crate) fn push_with_suggestion(
        &mut self,
        place: &SourceLocation,
        key: &str,
        message: &'static str,
        nearest: Option<&'static str>,
    ) {
        match self.0.iter_mut().find(|warning| warning.key == key && warning.message == message) {
            Some(existing) if existing.place == *place => {}
            Some(existing) => existing.more += 1,
            None => self.0.push(Warning { place: place.clone(), key: key.to_owned(), message, nearest, more: 0 }),
        }
    }
}
