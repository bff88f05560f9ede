//! What pages speak of exists: files, headings behind links, keys, metrics, commands with their flags, tests and variables.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests stand outside of the program"
)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use mqcontainer::config;
use mqcontainer::observe::catalogue;

struct Page {
    path: PathBuf,
    text: String,
}

fn pages() -> Vec<Page> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = files().into_iter().filter(|file| file.starts_with("docs/")).map(|file| root.join(file));
    let paths = docs.filter(|path| path.extension().is_some_and(|end| end == "md"));
    let all = paths.chain(["README.md", "ARCHITECTURE.md"].map(|name| root.join(name)));
    all.map(|path| Page { text: fs::read_to_string(&path).unwrap(), path }).collect()
}

/// All files of the package that pages speak of, with their paths from its root.
fn files() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut waiting: Vec<PathBuf> = ["src", "tests", "benches", "examples", "docs"].map(|name| root.join(name)).into();
    let mut files = Vec::new();
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            waiting.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            files.push(path.strip_prefix(root).unwrap().to_str().unwrap().to_owned());
        }
    }
    files
}

/// What is set as code within sentences and tables.
fn spans(text: &str) -> Vec<&str> {
    let outside_of_blocks = text.split("```").step_by(2);
    outside_of_blocks.flat_map(|prose| prose.lines().flat_map(|line| line.split('`').skip(1).step_by(2))).collect()
}

/// The blocks of one language.
fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    let mut found = Vec::new();
    for (start, _) in text.match_indices(&begin) {
        let rest = &text[start + begin.len()..];
        found.push(&rest[..rest.find("```").expect("a block ends")]);
    }
    found
}

/// As pages are shown: `## When a slave's gone` is `#when-a-slaves-gone`.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars().filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn links_lead_somewhere() {
    let mut dead = Vec::new();
    for page in pages() {
        for (start, _) in page.text.match_indices("](") {
            let target = page.text[start + 2..].split(')').next().unwrap_or_default();
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            if target.contains("://") || target.contains(char::is_whitespace) {
                continue;
            }
            let path = if file.is_empty() { page.path.clone() } else { page.path.parent().unwrap().join(file) };
            let is_there = match anchor {
                "" => path.exists(),
                anchor => fs::read_to_string(&path).is_ok_and(|text| anchors(&text).contains(anchor)),
            };
            if !is_there {
                dead.push(format!("{}: {target}", page.path.display()));
            }
        }
    }
    assert_eq!(dead, [""; 0]);
}

/// All keys of a table and of those in it.
fn keys(table: &toml::Table, found: &mut BTreeSet<String>) {
    for (key, value) in table {
        match value {
            toml::Value::Table(inner) => keys(inner, found),
            toml::Value::Array(list) if list.iter().any(toml::Value::is_table) => {
                list.iter().filter_map(toml::Value::as_table).for_each(|inner| keys(inner, found));
            }
            _ => drop(found.insert(key.clone())),
        }
    }
}

#[test]
fn keys_and_metrics_exist() {
    let (known, series) = (config::document(), catalogue::document());
    let mut unknown = Vec::new();
    for page in pages() {
        let mut used = BTreeSet::new();
        for block in blocks(&page.text, "toml") {
            keys(&block.parse().unwrap_or_else(|error| panic!("{}: {error}", page.path.display())), &mut used);
        }
        // Keys of tables within tables are listed with the name of theirs: `log.file`.
        let is_listed = |key: &str| ["`", "."].iter().any(|before| known.contains(&format!("{before}{key}` |")));
        unknown.extend(used.into_iter().filter(|key| !is_listed(key)));
        let words = page.text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let metrics = words.filter(|word| word.starts_with("mqcontainer_") || word.starts_with("rocketmq_"));
        let of_histogram = |word: &str| {
            let name = ["_bucket", "_count", "_sum"].iter().find_map(|end| word.strip_suffix(end));
            name.is_some_and(|name| series.contains(name))
        };
        // One that ends so stands for all that begin so.
        let is_unknown = |word: &&str| !series.contains(*word) && !of_histogram(word) && !word.ends_with('_');
        unknown.extend(metrics.filter(is_unknown).map(str::to_owned));
    }
    assert_eq!(unknown, [""; 0]);
}

/// `fileReservedTime`, and neither `/metrics` nor `SYNC_MASTER` nor the flags `-aS`.
fn is_in_camel_case(word: &str) -> bool {
    let is_small = |letter: char| letter.is_ascii_lowercase();
    word.chars().take(2).all(is_small) && word.contains(|letter: char| letter.is_ascii_uppercase())
}

/// Of Kubernetes.
const OF_OTHERS: [&str; 1] = ["terminationGracePeriodSeconds"];

/// A key is one of the configuration's. Other names that are written alike (files, requests, commands of `mqadmin`) stand in the code, or in what
/// the tests ask Java's tools.
#[test]
fn names_in_sentences_exist() {
    let is_known_by = |file: &String| file.starts_with("src/") || file.ends_with(".script");
    let code: String =
        files().iter().filter(|file| is_known_by(file)).map(|file| fs::read_to_string(file).unwrap()).collect();
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let mut known: BTreeSet<&str> = code.split(|letter| !is_letter(letter)).collect();
    let keys = config::document() + &config::ignored_keys();
    known.extend(keys.split(|letter| !is_letter(letter)));
    known.extend(OF_OTHERS);
    let unknown_in = |text: &str| -> Vec<String> {
        let words = spans(text).into_iter().flat_map(|span| span.split(|letter| !is_letter(letter)));
        words.filter(|word| is_in_camel_case(word) && !known.contains(word)).map(str::to_owned).collect()
    };
    let unknown: Vec<String> = pages().iter().flat_map(|page| unknown_in(&page.text)).collect();
    assert_eq!(unknown, [""; 0]);
    assert_eq!(unknown_in("`fileReservedTime` and `fileReservdTime = 72`"), ["fileReservdTime"]);
}

/// `store/commit_log/flush.rs`, `tests/simulation/brokers/bugs.rs`, `broker/engine`: the end of a path, or a folder.
#[test]
fn files_of_the_code_exist() {
    let files = files();
    let folders: BTreeSet<&str> = files.iter().flat_map(|file| file.split('/').take(2)).collect();
    let is_path = |span: &str| {
        let is_below = span.split_once('/').is_some_and(|(first, _)| folders.contains(first));
        !span.contains([' ', ':', '*']) && (is_below || span.ends_with(".rs"))
    };
    let is_there = |span: &str| {
        let (path, source) = (format!("/{}", span.trim_end_matches('/')), format!("/{span}.rs"));
        files
            .iter()
            .map(|file| format!("/{file}"))
            .any(|file| file.ends_with(&path) || file.ends_with(&source) || file.contains(&format!("{path}/")))
    };
    let missing_in = |text: &str| -> Vec<String> {
        spans(text).into_iter().filter(|span| is_path(span) && !is_there(span)).map(str::to_owned).collect()
    };
    let missing: Vec<String> = pages().iter().flat_map(|page| missing_in(&page.text)).collect();
    assert_eq!(missing, [""; 0]);
    assert_eq!(
        missing_in("`store/commit_log/flush.rs`, `broker/engine`, `tests/nothing`, `nobody.rs`"),
        ["tests/nothing", "nobody.rs"]
    );
}

/// What `mqcontainer COMMAND --help` says; the whole program's without a command.
fn help(command: &[&str]) -> Option<String> {
    let mut program = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let output = program.args(command).arg("--help").output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// What commands are looked up in.
struct Known {
    manifest: String,
    /// Of tests and benches, with their paths.
    sources: Vec<(String, String)>,
}

impl Known {
    fn load() -> Known {
        let outside = |file: &String| !file.starts_with("src/") && !file.starts_with("docs/");
        let read = |file: String| (file.clone(), fs::read(&file).unwrap());
        let sources = files().into_iter().filter(outside).map(read);
        let sources = sources.map(|(file, text)| (file, String::from_utf8_lossy(&text).into_owned())).collect();
        Known { manifest: fs::read_to_string("Cargo.toml").unwrap(), sources }
    }

    /// Whether a program of tests has a test or a module that is called like this.
    fn has_test(&self, program: &str, filter: &str) -> bool {
        let (folder, file) = (format!("tests/{program}/"), format!("tests/{program}.rs"));
        let sources = self.sources.iter().filter(|(path, _)| path.starts_with(&folder) || *path == file);
        let names: Vec<&str> = sources
            .flat_map(|(_, text)| text.lines())
            .filter_map(|line| {
                line.trim_start().trim_start_matches("pub ").trim_start_matches("async ").split_once(' ')
            })
            .filter_map(|(word, name)| matches!(word, "fn" | "mod").then_some(name))
            .collect();
        filter.split("::").all(|part| names.iter().any(|name| name.contains(part)))
    }

    /// Why a command cannot be run; none where it can, or is not one of ours.
    fn wrong_in(&self, command: &str) -> Option<String> {
        let command = command.split(" #").next().unwrap_or_default();
        let is_variable = |word: &&str| word.split_once('=').is_some_and(|(name, _)| !name.starts_with('-'));
        let (variables, words): (Vec<&str>, Vec<&str>) = command.split_whitespace().partition(is_variable);
        let reason = match *words.first()? {
            "cargo" => self.wrong_in_cargo(&words, &variables),
            "mqcontainer" => wrong_in_ours(&words[1..]),
            "mqadmin" => {
                let is_asked = |tool: &&str| {
                    let mut scripts = self.sources.iter().filter(|(path, _)| path.ends_with(".script"));
                    scripts.any(|(_, text)| text.lines().any(|line| line.split(' ').next() == Some(tool)))
                };
                words.get(1).filter(|tool| !is_asked(tool)).map(|tool| format!("no test asks for {tool}"))
            }
            _ => None,
        };
        reason.map(|reason| format!("{command}: {reason}"))
    }

    fn wrong_in_cargo(&self, words: &[&str], variables: &[&str]) -> Option<String> {
        let after = |name: &str| words.iter().position(|word| *word == name).and_then(|at| words.get(at + 1)).copied();
        let has = |name: &str| {
            self.manifest.contains(&format!("name = \"{name}\"")) || Path::new(&format!("examples/{name}.rs")).exists()
        };
        let mut named = ["--test", "--bench", "--example"].into_iter().filter_map(after);
        let filter = after("--test").and_then(after).filter(|word| !word.starts_with('-'));
        let is_read = |variable: &&str| {
            let name = variable.split('=').next().unwrap_or_default();
            name.starts_with("CARGO_") || self.sources.iter().any(|(_, text)| text.contains(&format!("\"{name}\"")))
        };
        let of_ours = || words.get(1) == Some(&"run") && after("--").is_some();
        named
            .find(|name| !has(name))
            .or_else(|| filter.filter(|filter| !self.has_test(after("--test").unwrap_or_default(), filter)))
            .or_else(|| variables.iter().find(|variable| !is_read(variable)).copied())
            .map(|name| format!("no {name}"))
            .or_else(|| of_ours().then(|| wrong_in_ours(words.split(|word| *word == "--").next_back()?)).flatten())
    }
}

/// The same of what follows `mqcontainer`.
fn wrong_in_ours(arguments: &[&str]) -> Option<String> {
    let named: Vec<&str> = arguments.iter().copied().take_while(|word| !word.starts_with('-')).collect();
    let Some(help) = help(&named) else { return Some("no such command".to_owned()) };
    let mut flags = arguments.iter().filter(|word| word.starts_with("--"));
    flags.find(|flag| !help.contains(**flag)).map(|flag| format!("no {flag}"))
}

#[test]
fn commands_exist() {
    let known = Known::load();
    let mut wrong = Vec::new();
    for page in pages() {
        let blocks = blocks(&page.text, "console").into_iter().flat_map(str::lines);
        let commands = blocks.filter_map(|line| line.trim_start().strip_prefix("$ ")).chain(spans(&page.text));
        let reasons = commands.filter_map(|command| known.wrong_in(command));
        wrong.extend(reasons.map(|reason| format!("{}: {reason}", page.path.display())));
    }
    assert_eq!(wrong, [""; 0]);
    for lie in [
        "cargo test --test nothing",
        "cargo test --test simulation no_such_test::seeds",
        "NOTHING=1 cargo test --test simulation brokers::",
        "cargo run --release -- check --nothing",
        "mqcontainer check --nothing",
        "mqadmin nothing -n 127.0.0.1:9876",
    ] {
        assert!(known.wrong_in(lie).is_some(), "{lie}");
    }
}
