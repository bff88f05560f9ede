//! Secrets that are kept outside the configuration file. The file then holds a *reference* in place of the secret:
//! `file:PATH` or `env:NAME`.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_auth::Secret;
use mqcontainer_env::decode_exact_text;

use super::error::{Error, SourceLocation};
use super::host_env::HostEnv;
use super::resolve::Diagnostics;
use super::security_directory;
use super::values::{Value, Values};

/// The text that error messages and other output show instead of a secret.
pub(super) const HIDDEN: &str = "<hidden>";

const FILE_PREFIX: &str = "file:";
pub(super) const ENV_PREFIX: &str = "env:";

const MISTYPED_REFERENCE_WARNING: &str =
    "looks like a reference, but this text itself is used as the secret; write file:PATH or env:NAME";

/// A value that every secret key accepts, including the two that hold JSON.
const STAND_IN: &str = r#"{"username":"unknown","password":"unknown","accessKey":"unknown","secretKey":"unknown"}"#;

/// Returns an environment with a stand-in for each secret that the configuration `text` names and this machine cannot
/// read. It serves only to validate the rest of a file that is meant for other machines.
#[must_use]
pub fn with_stand_in_secrets(host_env: HostEnv, text: &str) -> HostEnv {
    let HostEnv { read, var, .. } = host_env;
    let text: Arc<str> = text.into();
    let is_quoted =
        move |value: String| ['"', '\''].iter().any(|quote| text.contains(&format!("{quote}{value}{quote}")));
    let is_quoted_too = is_quoted.clone();
    let read = move |path: &Path| {
        let is_secret =
            || security_directory::is_required_secret(path) || is_quoted(format!("{FILE_PREFIX}{}", path.display()));
        read(path).or_else(|error| if is_secret() { Ok(STAND_IN.into()) } else { Err(error) })
    };
    let var =
        move |name: &str| var(name).or_else(|| is_quoted_too(format!("{ENV_PREFIX}{name}")).then(|| STAND_IN.into()));
    HostEnv { read: Box::new(read), var: Box::new(var), ..host_env }
}

/// Returns whether `text` names the source of a secret instead of being one.
pub fn is_reference(text: &str) -> bool {
    text.starts_with(FILE_PREFIX) || text.starts_with(ENV_PREFIX)
}

/// Replaces each reference in `values` with the secret that it names. If a secret cannot be read, adds an
/// error to `diagnostics` and returns `None`.
pub(super) fn load(mut values: Values, host_env: &HostEnv, diagnostics: &mut Diagnostics) -> Option<Values> {
    let Diagnostics { errors, warnings } = diagnostics;
    let errors_before = errors.0.len();
    for (key, entry) in &mut values.entries {
        if let (Value::Secret(secret), Some(location)) = (&mut entry.value, &entry.location) {
            match resolve_reference(key, secret.expose(), location, host_env) {
                Ok(Some(loaded)) => *secret = loaded,
                Ok(None) if resembles_reference(secret.expose(), host_env) => {
                    warnings.push(location, key, MISTYPED_REFERENCE_WARNING)
                }
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
    }
    (errors.0.len() == errors_before).then_some(values)
}

/// Returns whether a literal secret is probably a mistyped `file:` or `env:` reference: its prefix has the
/// wrong case or leading whitespace, or it is the path of a readable file. Such a text is used as the secret itself,
/// and is easy to guess.
fn resembles_reference(text: &str, host_env: &HostEnv) -> bool {
    is_reference(&text.trim().to_ascii_lowercase()) || (text.contains('/') && (host_env.read)(Path::new(text)).is_ok())
}

/// Reads the secret that `text` names, or returns `None` if `text` is the secret itself. Surrounding whitespace is
/// removed, because editors and `echo` end a file with a newline.
fn resolve_reference(
    key: &str,
    text: &str,
    location: &SourceLocation,
    host_env: &HostEnv,
) -> Result<Option<Secret>, Error> {
    let invalid = |problem: &str| Error::Contradiction { place: location.clone(), what: format!("{key}: {problem}") };
    let content = if let Some(path) = text.strip_prefix(FILE_PREFIX) {
        let content = (host_env.read)(Path::new(path)).map_err(|error| Error::Unreadable {
            place: Some(location.clone()),
            path: path.into(),
            reason: error.to_string(),
        })?;
        decode_exact_text(&content).map_err(|error| invalid(&format!("{path}: {error}")))?
    } else if let Some(name) = text.strip_prefix(ENV_PREFIX) {
        (host_env.var)(name).ok_or_else(|| invalid(&format!("the environment variable {name} is not set")))?
    } else {
        return Ok(None);
    };
    match content.trim() {
        "" => Err(invalid(&format!("{text} is empty"))),
        secret => Ok(Some(Secret::new(secret))),
    }
}
