//! Keeps the README, the guide and the manual short, the site complete, and the translations in step.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests use real files")]

use std::collections::BTreeSet;
use std::fs;

use super::documentation::{code_blocks, code_spans, source_files};

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap()
}

fn word_count(path: &str) -> usize {
    read(path).split_whitespace().count()
}

#[test]
fn the_readme_and_the_guide_are_short() {
    assert!(word_count("README.md") < 1_000);
    let index = read("docs/README.md");
    let guide = index.split("\n## ").nth(1).unwrap();
    let entries = guide.lines().filter(|line| line.starts_with(|ch: char| ch.is_ascii_digit()));
    let pages: Vec<&str> = entries.map(|line| line.split(['(', ')']).nth(1).unwrap()).collect();
    assert!((1..=12).contains(&pages.len()), "{pages:?}");
    let words: usize = pages.iter().map(|page| word_count(&format!("docs/{page}"))).sum();
    assert!(words <= 12_000, "the guide has {words} words");
}

#[test]
fn the_manual_is_short() {
    let generated = ["command-line", "configuration", "ignored-keys", "metrics"];
    let generated = generated.map(|name| format!("docs/reference/{name}.md"));
    let files = source_files();
    assert!(generated.iter().all(|page| files.contains(page)), "a generated page has moved");
    let pages = files.iter().filter(|file| file.starts_with("docs/") && file.ends_with(".md"));
    let words: usize = pages.filter(|page| !generated.contains(page)).map(|page| word_count(page)).sum();
    assert!(words <= 110_000, "the manual has {words} words; cut it, or move mechanisms to module comments");
}

#[test]
fn the_guide_recommends_the_example_file() {
    let page = read("docs/deployment/cluster-file.md");
    let recommended: toml::Table = code_blocks(&page, "toml")[0].parse().unwrap();
    assert_eq!(recommended, read("examples/dledger.toml").parse().unwrap());
}

#[test]
fn the_index_and_the_site_list_every_page() {
    let index = read("docs/README.md");
    let site = read(".book/src/SUMMARY.md");
    let files = source_files();
    // The files at the top are the index itself and the notices of moved pages.
    let pages = files.iter().filter_map(|file| file.strip_prefix("docs/")).filter(|page| page.contains('/'));
    let is_listed = |page: &str| index.contains(&format!("({page})")) && site.contains(&format!("(docs/{page})"));
    let missing: Vec<&str> = pages.filter(|page| page.ends_with(".md") && !is_listed(page)).collect();
    assert_eq!(missing, [""; 0]);
}

fn assert_same_commands(original: &str, translation: &str) {
    let [original, translation] = [original, translation].map(read);
    assert!(translation.contains("machine translation"));
    for language in ["console", "toml", "text"] {
        assert_eq!(code_blocks(&translation, language), code_blocks(&original, language));
    }
    let inline_commands = |text| -> BTreeSet<&str> {
        code_spans(text).into_iter().filter(|span| span.starts_with("mq") || span.starts_with("--")).collect()
    };
    assert_eq!(inline_commands(&translation), inline_commands(&original));
}

#[test]
fn translations_have_the_commands_of_their_originals() {
    assert_same_commands("README.md", "docs/zh/README.md");
    assert_same_commands("docs/getting-started/quick-start.md", "docs/zh/quick-start.md");
    assert_same_commands("docs/migration/from-java.md", "docs/zh/from-java.md");
}
