//! Environment variables in values, and warnings about other shell syntax, which is taken literally.
//!
//! `${env:NAME}` is expanded before any value is used, so it works in the keys that name further files too.
//! Requests do not pass through here: their senders could otherwise read the environment.

use mqcontainer_env::decode_text;

use super::error::SourceLocation;
use super::host_env::HostEnv;
use super::keys::{Kind, Section};
use super::main_file::MainFile;
use super::raw::{RawTable, RawValue};
use super::secrets;
use super::values::Value;

const PLACEHOLDER_START: &str = "${env:";

/// The keys to which `Values::expand_home` is applied. In others, data may already be in a directory named `~`.
const KEYS_WITH_HOME: [&str; 4] = ["log.file", "audit.file", "ca_file", "credentials_file"];

const SECRET_WARNING: &str = "contains shell syntax that is not expanded, so this text itself is used as the secret; \
                              write env:NAME or file:PATH";
const SUBSTITUTION_WARNING: &str =
    "contains shell syntax that is used as it is written; for an environment variable, write ${env:NAME}";
const HOME_WARNING: &str =
    "~ is not expanded here; for the home directory, write ${env:HOME}, and first move any data that is below ./~";
const PATTERN_WARNING: &str = "wildcards and braces are not expanded, so they are part of the path";
const REFERENCE_WARNING: &str = "is used as it is written, because only secrets take env:NAME and file:PATH; for an \
                                 environment variable, write ${env:NAME}";

/// Expands `${env:NAME}` in a table that was read from a file. A placeholder stays if its variable is unset or empty,
/// because that is an error only if the entry is used.
pub(super) fn expand(mut table: RawTable, host_env: &HostEnv) -> RawTable {
    expand_in_place(&mut table, host_env);
    table
}

pub(super) fn expand_in_place(table: &mut RawTable, host_env: &HostEnv) {
    for entry in &mut table.entries {
        let texts = match &mut entry.value {
            RawValue::Text(text) => std::slice::from_mut(text),
            RawValue::List(texts) => texts.as_mut_slice(),
            _ => continue,
        };
        for text in texts.iter_mut().filter(|text| text.contains(PLACEHOLDER_START)) {
            if secrets::is_reference(text) || !is_secret_key(&entry.key) {
                *text = expand_text(text, host_env);
            }
        }
    }
}

/// The key may still have the prefix of its table, as `security.secret_key` has in a Java file.
pub(super) fn is_secret_key(name: &str) -> bool {
    Section::ALL.into_iter().flat_map(Section::keys).any(|key| key.kind == Kind::Secret && name.ends_with(key.name))
}

fn expand_text(text: &str, host_env: &HostEnv) -> String {
    let mut parts = text.split(PLACEHOLDER_START);
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some((name, rest)) = part.split_once('}')
            && let Some(value) = (host_env.var)(name).filter(|value| !value.is_empty())
        {
            expanded.extend([value.as_str(), rest]);
        } else {
            expanded.extend([PLACEHOLDER_START, part]);
        }
    }
    expanded
}

/// Returns the name of the first variable that has not been expanded in `value`.
pub(super) fn first_unexpanded(value: &RawValue) -> Option<&str> {
    value.texts().iter().find_map(|text| Some(text.split_once(PLACEHOLDER_START)?.1.split_once('}')?.0))
}

/// Returns whether the line at `location` has `${env:NAME}` or `env:NAME`, so that its value depends on the machine.
pub(super) fn is_used_at(location: &SourceLocation, main_file: &MainFile, host_env: &HostEnv) -> bool {
    let has_variable = |text: &str| {
        text.lines().nth(location.line.saturating_sub(1)).is_some_and(|line| line.contains(secrets::ENV_PREFIX))
    };
    if *location.file == *main_file.path() {
        return has_variable(main_file.text());
    }
    (host_env.read)(&location.file).is_ok_and(|included| has_variable(&decode_text(&included)))
}

/// Returns whether a shell would replace a part of `text` with a variable or with the output of a command.
pub fn has_shell_substitution(text: &str) -> bool {
    let starts_substitution = |c: char| c.is_ascii_alphanumeric() || "_{(".contains(c);
    text.split('$').skip(1).any(|rest| rest.starts_with(starts_substitution))
        || text.contains("$$")
        || text.matches('`').count() >= 2
}

/// Returns a warning if the author of `value` probably expects it to be expanded.
pub(super) fn literal_warning(key: &str, value: &Value) -> Option<&'static str> {
    match value {
        Value::Secret(secret) => {
            let text = secret.expose();
            let has_shell_syntax = has_shell_substitution(text) || text.starts_with("~/");
            (has_shell_syntax && !secrets::is_reference(text)).then_some(SECRET_WARNING)
        }
        Value::Path(path) => {
            let below_home = path.strip_prefix("~").ok().filter(|_| KEYS_WITH_HOME.contains(&key));
            let text = below_home.unwrap_or(path.as_path()).to_str()?;
            text_warning(text).or_else(|| text.contains(['*', '?', '[', '{']).then_some(PATTERN_WARNING))
        }
        Value::Text(text) => text_warning(text),
        Value::List(texts, _) => texts.iter().map(String::as_str).find_map(text_warning),
        _ => None,
    }
}

fn text_warning(text: &str) -> Option<&'static str> {
    if has_shell_substitution(text) {
        Some(SUBSTITUTION_WARNING)
    } else if text.starts_with('~') {
        Some(HOME_WARNING)
    } else {
        secrets::is_reference(text).then_some(REFERENCE_WARNING)
    }
}
