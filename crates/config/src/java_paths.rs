//! Paths with non-ASCII letters in `.conf` files.
//!
//! Java reads these files as ISO-8859-1, so a path that was written in UTF-8 names a different directory for Java: `é`
//! becomes `Ã©`. mqcontainer reads UTF-8, but must find the data that a Java process left under the other name.

use std::io;
use std::path::{Path, PathBuf};

use super::error::{Error, SourceLocation};
use super::host_env::HostEnv;
use super::keys::{Default, Kind};
use super::raw::RawEntry;
use super::resolve::Diagnostics;
use super::values::{Entry, Value, Values};

/// A directory holds a store if it contains at least one of these files. The lock file is not listed, because
/// `holds_data` opens each file, and closing the lock file would release this process's lock on it.
const STORE_FILES: [&str; 3] = ["checkpoint", "abort", "config/topics.json"];

/// Decodes each path in `values` both as UTF-8 and as ISO-8859-1 (Java's encoding), and looks for data under both
/// names. Switches to Java's path if the data is only there, and reports an error if both paths hold data.
///
/// `entries` are the lines from which the values came. `computed_default` recomputes the default of a key, because a
/// default may depend on a path that was switched.
pub(super) fn use_java_paths_that_hold_data<'a>(
    values: &mut Values,
    entries: impl IntoIterator<Item = &'a RawEntry>,
    computed_default: impl Fn(&str, &Values) -> Option<Value>,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) {
    let mut is_any_replaced = false;
    for line in entries.into_iter().filter(|line| line.properties_info.is_some_and(|info| info.has_unescaped_non_ascii))
    {
        let Some(Entry { value: Value::Path(path), location: Some(location) }) = values.entries.get_mut(&*line.key)
        else {
            continue;
        };
        let java_path = decode_as_iso_8859_1(path);
        // If the locations differ, another line has overridden this one.
        if *location != line.location || !holds_data(&line.key, &java_path, host_env) {
            continue;
        }
        if holds_data(&line.key, path, host_env) {
            diagnostics.errors.push(both_hold_data_error(&line.key, location, path, &java_path));
        } else {
            const WARNING: &str = "the path is read as ISO-8859-1, as in Java, because the data is under that name";
            diagnostics.warnings.push(location, &line.key, WARNING);
            (*path, is_any_replaced) = (java_path, true);
        }
    }
    let derived_path_keys =
        values.section.keys().filter(|key| key.kind == Kind::Path && matches!(key.default, Default::Computed(_)));
    for key in derived_path_keys.filter(|_| is_any_replaced) {
        if let Some(value) = computed_default(key.name, values).filter(|_| !values.is_set(key.name)) {
            values.entries.insert(key.name, Entry { value, location: None });
        }
    }
}

fn decode_as_iso_8859_1(path: &Path) -> PathBuf {
    path.to_string_lossy().bytes().map(char::from).collect::<String>().into()
}

/// Returns whether `path`, the value of `key`, holds data. The store's root directory must contain one of
/// `STORE_FILES`. Any other path only has to exist.
fn holds_data(key: &str, path: &Path, host_env: &HostEnv) -> bool {
    // `HostEnv` has no existence check, so try to read the path. The two accepted errors also prove that it exists.
    let exists = |path: &Path| match (host_env.read)(path) {
        Ok(_) => true,
        Err(error) => matches!(error.kind(), io::ErrorKind::IsADirectory | io::ErrorKind::FileTooLarge),
    };
    match key {
        "storePathRootDir" => STORE_FILES.iter().any(|name| exists(&path.join(name))),
        _ => exists(path),
    }
}

fn both_hold_data_error(key: &str, location: &SourceLocation, path: &Path, java_path: &Path) -> Error {
    let what = format!(
        "{key} is {} in UTF-8 and {} as Java reads it, and both hold data: move one away, or write the intended \
         path with \\uXXXX escapes",
        path.display(),
        java_path.display()
    );
    Error::Contradiction { place: location.clone(), what }
}
