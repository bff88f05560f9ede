//! Source rules that the compiler and clippy cannot check, such as the size limit of files.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, clippy::expect_used, reason = "tests read real files")]

use std::fs;
use std::path::{Path, PathBuf};

/// Maximum number of lines in a file, not counting comments and its test module.
const FILE_LINES_MAX: usize = 600;

/// Packages that the product's design requires. They must not be replaced by custom implementations.
const REQUIRED_PACKAGES: [&str; 7] =
    ["tokio", "tokio-util", "toml", "serde", "crossbeam-channel", "metrics", "metrics-exporter-prometheus"];

pub(crate) struct Source {
    /// The path relative to the repository.
    pub(crate) path: PathBuf,
    /// The contents up to the file's test module.
    pub(crate) code: String,
}

impl Source {
    /// Returns whether the whole file is test code, which is the case within a module named `tests` or `testing`.
    pub(crate) fn is_test(&self) -> bool {
        self.path.components().any(|part| {
            part.as_os_str()
                .to_str()
                .is_some_and(|name| matches!(name, "tests" | "tests.rs" | "testing" | "testing.rs"))
        })
    }
}

/// Returns all Rust files under `dir`, which is relative to the repository, sorted by path.
pub(crate) fn sources(dir: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pending = vec![root.join(dir)];
    let mut sources = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("\nmod tests {").next().unwrap_or_default().to_owned();
            sources.push(Source { path: path.strip_prefix(root).unwrap().to_owned(), code });
        }
    }
    assert!(!sources.is_empty(), "no source files in {dir}");
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    sources
}

/// Returns the source directories of the root package and of all crates.
pub(crate) fn source_dirs() -> Vec<String> {
    let crates = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("crates")).unwrap();
    let dirs = crates.map(|entry| format!("crates/{}/src", entry.unwrap().file_name().display()));
    dirs.chain(["src".to_owned()]).collect()
}

/// Returns the Rust files of the root package and of all crates.
pub(crate) fn product_sources() -> Vec<Source> {
    source_dirs().iter().flat_map(|dir| sources(dir)).collect()
}

#[test]
fn files_stay_within_the_size_limit() {
    let mut violations = Vec::new();
    for source in product_sources() {
        let lines = source.code.lines().filter(|line| !line.trim_start().starts_with("//")).count();
        if lines > FILE_LINES_MAX {
            violations.push(format!("{} has {lines} lines", source.path.display()));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

/// Returns whether `code` has a path that starts at the crate `name`. Comments and local modules of that name do not
/// count.
fn uses_crate(code: &str, name: &str) -> bool {
    let continues_path = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | ':');
    let mut lines = code.lines().map(|line| line.split("//").next().unwrap_or_default());
    let prefix = format!("{name}::");
    !code.contains(&format!("mod {name};"))
        && lines.any(|line| line.match_indices(&prefix).any(|(at, _)| !line[..at].ends_with(continues_path)))
}

#[test]
fn required_packages_are_dependencies_and_used() {
    let manifest: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
    let sources = product_sources();
    for package in REQUIRED_PACKAGES {
        let dependency = manifest["workspace"]["dependencies"].get(package);
        let is_unconditional = dependency.is_some_and(|entry| entry.get("optional").or(entry.get("package")).is_none());
        assert!(is_unconditional, "{package} is missing from [workspace.dependencies], or is optional or an alias");
        let name = package.replace('-', "_");
        let is_used = sources.iter().any(|source| !source.is_test() && uses_crate(&source.code, &name));
        assert!(is_used, "{package} is not used by any crate");
    }
    assert!(uses_crate("use metrics::Key;", "metrics"));
    for code in ["// metrics::Key", "use super::metrics::Key;", "mod metrics;\nuse metrics::Key;", "my_metrics::Key"] {
        assert!(!uses_crate(code, "metrics"), "{code}");
    }
}

/// Plain `cargo test` would silently leave out the tests of any other crate.
#[test]
fn every_crate_is_a_default_member() {
    let manifest: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
    let members = manifest["workspace"]["default-members"].as_array().unwrap();
    let dirs = source_dirs();
    let crates = dirs.iter().map(|dir| dir.strip_suffix("/src").unwrap_or(".")).chain(["tests/simulation"]);
    let missing: Vec<&str> = crates.filter(|dir| !members.contains(&(*dir).into())).collect();
    assert_eq!(missing, ["crates/workspace-hack"]);
}

/// The first words of the program's commands, and the option with which it runs a file.
const COMMAND_WORDS: [&str; 25] = [
    "-c",
    "acl",
    "archive",
    "backup",
    "bench",
    "broker",
    "check",
    "definitions",
    "dev",
    "dlq",
    "doctor",
    "group",
    "import",
    "maintenance",
    "read",
    "reload",
    "restore",
    "secure",
    "send",
    "standby",
    "status",
    "top",
    "topic",
    "trace",
    "user",
];

/// Returns whether the file holds help texts, the reference of the keys and routes, or a report's title.
fn only_describes_commands(path: &Path) -> bool {
    let parts = ["advice.rs", "config/src/keys/", "reference_docs.rs", "http/reference.rs", "tools/src/bench/"];
    parts.iter().any(|part| path.to_string_lossy().contains(part))
}

/// Only what `config/advice.rs` builds is parsed by a test, and names its cluster and host.
#[test]
fn no_message_spells_a_command_itself() {
    let mut violations = Vec::new();
    for source in product_sources().iter().filter(|it| !it.is_test() && !only_describes_commands(&it.path)) {
        let is_message = |statement: &&str| !statement.contains("Examples:") && !statement.contains("override_usage");
        let lines = source.code.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        let code = Vec::from_iter(lines).join("\n").replace("\\\n", "");
        for statement in code.split(";\n").filter(is_message) {
            let next_words = statement.split("mqcontainer ").skip(1);
            let next_words = next_words.filter_map(|rest| rest.split(|c: char| c != '-' && !c.is_alphabetic()).next());
            let commands = next_words.filter(|word| COMMAND_WORDS.contains(word));
            violations.extend(commands.map(|word| format!("{}: mqcontainer {word}", source.path.display())));
        }
    }
    assert!(violations.is_empty(), "use an Advice for these: {violations:#?}");
}
