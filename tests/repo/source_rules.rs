//! Source rules that the compiler and clippy cannot check, such as the dependencies between layers and the size limits
//! of files.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, clippy::expect_used, reason = "tests read real files")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Maximum number of lines in a file, not counting comments and its test module.
const FILE_LINES_MAX: usize = 600;

/// Packages that the product's design requires. They must not be replaced by custom implementations.
const REQUIRED_PACKAGES: [&str; 7] =
    ["tokio", "tokio-util", "toml", "serde", "crossbeam-channel", "metrics", "metrics-exporter-prometheus"];

pub(crate) struct Source {
    /// The path relative to the package root.
    pub(crate) path: PathBuf,
    /// The contents up to the file's test module.
    pub(crate) code: String,
}

impl Source {
    /// Returns the top-level module that the file belongs to: its directory in `src`, or its own name if it is directly
    /// in `src`.
    fn top_module(&self) -> &str {
        let relative = self.path.strip_prefix("src").unwrap_or(&self.path);
        let first = relative.components().next().and_then(|part| part.as_os_str().to_str()).unwrap_or_default();
        first.trim_end_matches(".rs")
    }

    /// Returns whether the whole file is test code, which is the case within a module named `tests` or `testing`.
    pub(crate) fn is_test(&self) -> bool {
        self.path.components().any(|part| {
            part.as_os_str()
                .to_str()
                .is_some_and(|name| matches!(name, "tests" | "tests.rs" | "testing" | "testing.rs"))
        })
    }
}

/// Returns all Rust files under `dir`, which is relative to the package root, sorted by path.
pub(crate) fn sources(dir: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pending = vec![root.join(dir)];
    let mut sources = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned();
            sources.push(Source { path: path.strip_prefix(root).unwrap().to_owned(), code });
        }
    }
    assert!(!sources.is_empty(), "no source files in {dir}");
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    sources
}

/// Returns the modules in a layer table of ARCHITECTURE.md, from the lowest to the highest. Each may depend only on those
/// before it. `marker` is the name in the comments that enclose the table.
pub(crate) fn modules_in_layer_order(marker: &str) -> Vec<String> {
    let document = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("ARCHITECTURE.md")).unwrap();
    let (_, table) = document.split_once(&format!("<!-- {marker}:")).expect("the layer table has no start marker");
    let (table, _) = table.split_once(&format!("<!-- /{marker} -->")).expect("the layer table has no end marker");
    let rows = table.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    let mut layers: Vec<&str> = rows.map(|row| row.split('|').nth(2).expect("a row lists no modules").trim()).collect();
    layers.reverse();
    layers.iter().flat_map(|row| row.split(", ").map(str::to_owned)).collect()
}

/// Returns the top-level modules that `code` refers to through `crate::`, including those in brace lists.
fn referenced_modules(code: &str) -> BTreeSet<&str> {
    let is_name_char = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let mut modules = BTreeSet::new();
    for after in code.split("crate::").skip(1) {
        let Some(list) = after.strip_prefix('{') else {
            modules.extend(after.split(|character| !is_name_char(character)).next());
            continue;
        };
        // Split the list at its top-level commas and at its closing brace. The tuples update `depth` and yield whether
        // to split.
        let mut depth = 0;
        let list = list.split(|character| match character {
            '{' => (depth += 1, false).1,
            '}' => (depth -= 1, depth < 0).1,
            ',' => depth == 0,
            _ => false,
        });
        for item in list.take_while(|item| !item.contains(';')) {
            modules.extend(
                item.trim_start().split(|character| !is_name_char(character)).next().filter(|name| !name.is_empty()),
            );
        }
    }
    modules
}

#[test]
fn no_module_depends_on_a_higher_layer() {
    let order = modules_in_layer_order("layers");
    let rank = |module: &str| order.iter().position(|listed| listed == module);
    let sources = sources("src");
    let modules: BTreeSet<&str> = sources.iter().map(Source::top_module).filter(|module| *module != "lib").collect();
    assert_eq!(
        modules,
        order.iter().map(String::as_str).collect(),
        "the modules of src differ from the layer table in ARCHITECTURE.md"
    );
    let mut violations = Vec::new();
    for source in sources.iter().filter(|source| source.top_module() != "lib" && !source.is_test()) {
        let own_rank = rank(source.top_module());
        for other in referenced_modules(&source.code) {
            if other != source.top_module() && (rank(other).is_none() || rank(other) > own_rank) {
                violations.push(format!("{} must not depend on {other}", source.path.display()));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn module_references_are_found_in_brace_lists() {
    let check = |code: &str, expected: &[&str]| {
        assert_eq!(referenced_modules(code), expected.iter().copied().collect(), "{code}")
    };
    check("use crate::store::Read;", &["store"]);
    check("let x = crate::env::now(crate::config::X);", &["config", "env"]);
    check("use crate::{config, store::{Read, View}, env as e};\nuse other::x;", &["config", "env", "store"]);
    check("use super::crater;", &[]);
}

#[test]
fn files_stay_within_the_size_limit() {
    let mut violations = Vec::new();
    for source in sources("src") {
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
    let sources = sources("src");
    for package in REQUIRED_PACKAGES {
        let dependency = manifest["dependencies"].get(package);
        let is_unconditional = dependency.is_some_and(|entry| entry.get("optional").or(entry.get("package")).is_none());
        assert!(is_unconditional, "{package} is missing from [dependencies], or is optional or an alias");
        let name = package.replace('-', "_");
        let is_used = sources.iter().any(|source| !source.is_test() && uses_crate(&source.code, &name));
        assert!(is_used, "{package} is not used in src/");
    }
    assert!(uses_crate("use metrics::Key;", "metrics"));
    for code in ["// metrics::Key", "use super::metrics::Key;", "mod metrics;\nuse metrics::Key;", "my_metrics::Key"] {
        assert!(!uses_crate(code, "metrics"), "{code}");
    }
}
