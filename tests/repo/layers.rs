//! Checks the modules of the root package, the store and the broker against their layer tables in ARCHITECTURE.md.
//! Cargo enforces the order of the crates.
//!
//! A table ranks its modules, and a module may name only those of a lower rank. Code that obeys it has no cycles.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed assumption should fail the test")]

use std::collections::BTreeSet;

use super::imports::{Modules, Path};
use super::source_rules::sources;

/// A module's place in a table. Modules of the same rank may not name each other.
struct Entry {
    module: Path,
    rank: usize,
}

struct LayerTable {
    entries: Vec<Entry>,
}

fn module_path(text: &str) -> Path {
    text.split('/').map(str::trim).filter(|segment| !segment.is_empty()).map(str::to_owned).collect()
}

impl LayerTable {
    /// Reads the table between the comments `<name> layers` of `document`. Its highest layer comes first.
    fn parse(document: &str, name: &str) -> LayerTable {
        let marker = format!("{name} layers");
        let (_, table) = document.split_once(&format!("<!-- {marker}:")).expect("the table has no start marker");
        let (table, _) = table.split_once(&format!("<!-- /{marker} -->")).expect("the table has no end marker");
        let lines = table.lines().filter(|line| line.starts_with("| "));
        let mut rows = lines.map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
        let headings = rows.next().expect("the table is empty");
        let column = |name: &str| headings.iter().position(|heading| *heading == name);
        let mut entries = Vec::new();
        for row in rows.rev() {
            let directory = column("Directory").map_or("", |index| row[index]);
            for peers in row[column("Modules").expect("the table lists no modules")].split(',') {
                let rank = entries.len();
                let modules = peers.split(';').map(|name| module_path(&format!("{directory}/{name}")));
                entries.extend(modules.map(|module| Entry { module, rank }));
            }
        }
        LayerTable { entries }
    }

    /// Returns the entry of the innermost module that contains `path`.
    fn entry_of(&self, path: &[String]) -> Option<&Entry> {
        self.entries.iter().filter(|entry| path.starts_with(&entry.module)).max_by_key(|entry| entry.module.len())
    }

    fn allows(&self, own: &Entry, target: &[String]) -> bool {
        // A glob import hides which items are used, and they may be re-exports of any layer.
        let hides_items = target.last().is_some_and(|last| last == "*");
        let is_usable = |entry: &Entry| entry.rank < own.rank || entry.module == own.module;
        // An unlisted directory may be imported to shorten paths, which are then checked themselves.
        let is_directory = || self.entries.iter().any(|entry| entry.module.starts_with(target));
        !hides_items && self.entry_of(target).map_or_else(is_directory, is_usable)
    }

    /// Returns every difference between the code and the table.
    fn violations(&self, modules: &Modules) -> BTreeSet<String> {
        let missing = self.entries.iter().filter(|entry| !modules.0.contains_key(&entry.module));
        let mut found: BTreeSet<_> = missing.map(|entry| entry.module.join("::") + " does not exist").collect();
        for (path, module) in &modules.0 {
            let name = path.join("::");
            let Some(own) = self.entry_of(path) else {
                // A file of mere re-exports needs no place. Its users are checked against the definitions.
                found.extend(module.has_definitions.then(|| format!("{name} is not in the table")));
                continue;
            };
            for target in module.paths.iter().filter_map(|written| modules.resolve(path, written)) {
                let is_own_reexport = !module.has_definitions && target.starts_with(path);
                if !is_own_reexport && !self.allows(own, &target) {
                    found.insert(format!("{name} names {}", target.join("::")));
                }
            }
        }
        found
    }
}

#[test]
fn every_module_depends_only_on_lower_layers() {
    let architecture = include_str!("../../ARCHITECTURE.md");
    for (name, dir) in [("root", "src"), ("store", "crates/store/src"), ("broker", "crates/broker/src")] {
        let sources = sources(dir);
        let files = sources
            .iter()
            .filter(|source| !source.is_test())
            .map(|source| (source.path.strip_prefix(dir).unwrap().to_str().unwrap(), source.code.as_str()));
        let violations = LayerTable::parse(architecture, name).violations(&Modules::parse(files));
        assert!(violations.is_empty(), "{dir}: pass the data as an argument, or move the code: {violations:#?}");
    }
}

const EXAMPLE_TABLE: &str = "<!-- app layers: an example -->
| Layer | Modules | Directory |
|---|---|---|
| Wiring | state/pop/work, engine | |
| Features | pop; lite | state |
| Basics | error | |
<!-- /app layers -->";

/// Checks the violations of a small program that obeys `EXAMPLE_TABLE`, after `code` was written to `file`.
fn check(file: &str, code: &str, expected: &[&str]) {
    let modules = Modules::parse([
        ("lib.rs", "pub use self::{engine::Core as Broker, error::Error};"),
        ("engine.rs", ""),
        ("state/pop/mod.rs", ""),
        ("state/pop/work.rs", ""),
        ("state/lite.rs", ""),
        ("error.rs", ""),
        (file, code),
    ]);
    let violations = LayerTable::parse(EXAMPLE_TABLE, "app").violations(&modules);
    assert_eq!(Vec::from_iter(violations), expected, "{file}: {code}");
}

#[test]
fn the_check_detects_every_way_to_name_an_item() {
    for code in [
        "use crate::engine::Core;",
        "pub use super::{engine::{Core as C}};",
        "fn f(_: &super::engine::Core) {}",
        "use crate::{{Broker}};",
        "use crate as a; fn f(_: a::Broker) {}",
        r#"const A: (char, &str) = ('"', "\\"); type B = crate::Broker;"#,
    ] {
        check("error.rs", code, &["error names engine::Core"]);
    }
    check("engine.rs", "use super::error::*;", &["engine names error::*"]);
    check("error.rs", "// super::Broker\npub(in crate::engine) const A: &str = \"super::Broker\";", &[]);
}

#[test]
fn the_check_follows_the_ranks_of_the_table() {
    check("engine.rs", "use super::{Error, state::pop::work::Step}; use bytes::Bytes;", &[]);
    check("state/pop/ack.rs", "use super::Pop;", &[]);
    check("state/pop/work.rs", "use crate::state::lite::Lite;", &[]);
    check("state/pop/work.rs", "use crate::Broker;", &["state::pop::work names engine::Core"]);
    check("state/pop/mod.rs", "struct Pop(work::Step);", &["state::pop names state::pop::work::Step"]);
    check("state/pop/mod.rs", "use super::lite::Lite;", &["state::pop names state::lite::Lite"]);
    check("state/lite.rs", "use super::pop::Pop;", &["state::lite names state::pop::Pop"]);
}

#[test]
fn the_check_detects_an_outdated_table() {
    check("index.rs", "fn f() {}", &["index is not in the table"]);
    let violations = LayerTable::parse(EXAMPLE_TABLE, "app").violations(&Modules::parse([]));
    assert!(violations.contains("engine does not exist"), "{violations:?}");
}
