//! Checks the modules of `src/store/` against their layer table in ARCHITECTURE.md.
//!
//! The table is a total order, so a store that obeys it has no cycles. `Store`, `View`, `Shared` and `Work` are defined
//! in the top layer, so no other layer can name them.
#![allow(clippy::unwrap_used, reason = "a failed assumption should fail the test")]

use std::collections::BTreeSet;

use super::imports::Modules;
use super::source_rules::{modules_in_layer_order, sources};

/// Returns the position in `order` of the innermost module that contains `path`, which is relative to `store`.
fn rank(order: &[String], path: &[String]) -> Option<usize> {
    let path = path.join("/") + "/";
    let enclosing = order.iter().enumerate().filter(|(_, module)| path.starts_with(&format!("{module}/")));
    enclosing.max_by_key(|(_, module)| module.len()).map(|(rank, _)| rank)
}

/// Returns every difference between the code and `order`, which lists the modules from the lowest to the highest.
fn violations(modules: &Modules, order: &[String]) -> BTreeSet<String> {
    let exists = |listed: &String| modules.0.keys().any(|module| module[1..].join("/") == *listed);
    let mut violations: BTreeSet<_> =
        order.iter().filter(|listed| !exists(listed)).map(|listed| format!("{listed} does not exist")).collect();
    // A file of mere re-exports depends on nothing. The files that use them are checked against the definitions.
    for (path, module) in modules.0.iter().filter(|(_, module)| module.has_definitions) {
        let name = path[1..].join("::");
        let Some(own_rank) = rank(order, &path[1..]) else {
            violations.insert(format!("{name} is not in the table"));
            continue;
        };
        for target in module.paths.iter().filter_map(|written| modules.resolve(path, written)) {
            let Some((_, item)) = target.split_first().filter(|(root, _)| *root == "store") else { continue };
            // Glob imports are forbidden, because the check could not tell which items they import.
            let is_glob = item.last().is_some_and(|last| last == "*");
            if is_glob || rank(order, item).is_none_or(|rank| rank > own_rank) {
                violations.insert(format!("{name} names {}", item.join("::")));
            }
        }
    }
    violations
}

#[test]
fn no_module_of_the_store_depends_on_a_higher_one() {
    let sources = sources("src/store");
    let files = sources
        .iter()
        .filter(|source| !source.is_test())
        .map(|source| (source.path.strip_prefix("src/store").unwrap().to_str().unwrap(), source.code.as_str()));
    let violations = violations(&Modules::parse("store", files), &modules_in_layer_order("store layers"));
    assert!(violations.is_empty(), "pass the data as an argument, or move the code to its layer: {violations:#?}");
}

#[test]
fn the_check_detects_upward_imports_and_an_outdated_table() {
    let order = ["log", "archive", "read", "archive/work", "shared"].map(str::to_owned);
    let check = |file: &str, code: &str, expected: &[&str]| {
        let code = format!("{code} fn f() {{}}");
        let files = [
            ("mod.rs", "pub use {log::Log, shared::Shared as Everything};"),
            ("log/mod.rs", ""),
            ("archive/mod.rs", ""),
            ("archive/work/mod.rs", ""),
            ("read.rs", ""),
            ("shared.rs", ""),
            (file, &code),
        ];
        assert_eq!(Vec::from_iter(violations(&Modules::parse("store", files), &order)), expected, "{file}: {code}");
    };
    check("read.rs", "use super::{Log, archive::Archive}; use crate::env::Disk;", &[]);
    check("archive/work/step.rs", "use crate::store::read::Reader; use super::super::Archive;", &[]);
    check("read.rs", "use super::shared::Shared;", &["read names shared::Shared"]);
    check("log/iter.rs", "use crate::store::{Everything, Log};", &["log::iter names shared::Shared"]);
    check("log/iter.rs", "type R = super::super::read::Reader;", &["log::iter names read::Reader"]);
    check("archive/mod.rs", "struct Archive(work::Worker);", &["archive names archive::work::Worker"]);
    check("read.rs", "use super::log::*;", &["read names log::*"]);
    check("index.rs", "", &["index is not in the table"]);

    let only_log = Modules::parse("store", [("log.rs", "")]);
    assert_eq!(Vec::from_iter(violations(&only_log, &order[..2])), ["archive does not exist"]);
}
