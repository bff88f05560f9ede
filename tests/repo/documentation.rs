//! Checks that everything the documentation mentions exists: files, link targets, configuration keys, metrics, commands
//! and their flags, tests, environment variables and log lines. Also checks that the configuration examples are valid.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests use real files and processes"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mqcontainer_config as config;
use mqcontainer_observe::catalogue;

use super::source_rules::product_sources;

struct Document {
    path: PathBuf,
    text: String,
}

fn documents() -> Vec<Document> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = source_files().into_iter().filter(|file| file.starts_with("docs/")).map(|file| root.join(file));
    let paths = docs.filter(|path| path.extension().is_some_and(|end| end == "md"));
    let outside_manual =
        ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md", "examples/README.md"];
    let all = paths.chain(outside_manual.map(|name| root.join(name)));
    all.map(|path| Document { text: fs::read_to_string(&path).unwrap(), path }).collect()
}

/// Returns the files that the documentation may refer to, as paths relative to the package root.
pub(super) fn source_files() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pending: Vec<PathBuf> =
        ["src", "crates", "tests", "benches", "examples", "docs"].map(|name| root.join(name)).into();
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            files.push(path.strip_prefix(root).unwrap().to_str().unwrap().to_owned());
        }
    }
    files
}

/// Returns the inline code spans of a Markdown text, excluding fenced blocks.
pub(super) fn code_spans(text: &str) -> Vec<&str> {
    let outside_of_blocks = text.split("```").step_by(2);
    outside_of_blocks.flat_map(|prose| prose.lines().flat_map(|line| line.split('`').skip(1).step_by(2))).collect()
}

/// Returns the contents of the fenced code blocks in `language`.
pub(super) fn code_blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("```{language}\n");
    let mut found = Vec::new();
    for (start, _) in text.match_indices(&fence) {
        let rest = &text[start + fence.len()..];
        found.push(&rest[..rest.find("```").expect("unterminated code block")]);
    }
    found
}

/// Returns the anchors that a Markdown renderer generates for the headings. For example, `## When a slave's gone`
/// becomes `#when-a-slaves-gone`.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let slug = heading.to_lowercase().replace(' ', "-");
        slug.chars().filter(|ch| ch.is_alphanumeric() || matches!(ch, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn links_resolve() {
    let mut broken_links = Vec::new();
    for document in documents() {
        for (start, _) in document.text.match_indices("](") {
            let target = document.text[start + 2..].split(')').next().unwrap_or_default();
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            if target.contains("://") || target.contains(char::is_whitespace) {
                continue;
            }
            let path = if file.is_empty() { document.path.clone() } else { document.path.parent().unwrap().join(file) };
            let exists = match anchor {
                "" => path.exists(),
                anchor => fs::read_to_string(&path).is_ok_and(|text| anchors(&text).contains(anchor)),
            };
            if !exists {
                broken_links.push(format!("{}: {target}", document.path.display()));
            }
        }
    }
    assert_eq!(broken_links, [""; 0]);
}

/// Adds the keys of `table` and of all its nested tables to `found`.
fn collect_keys(table: &toml::Table, found: &mut BTreeSet<String>) {
    for (key, value) in table {
        match value {
            toml::Value::Table(inner) => collect_keys(inner, found),
            toml::Value::Array(list) if list.iter().any(toml::Value::is_table) => {
                list.iter().filter_map(toml::Value::as_table).for_each(|inner| collect_keys(inner, found));
            }
            _ => drop(found.insert(key.clone())),
        }
    }
}

#[test]
fn keys_and_metrics_exist() {
    let (key_reference, metric_reference) = (config::document(), catalogue::metrics_reference());
    let mut unknown = Vec::new();
    for document in documents() {
        let mut used = BTreeSet::new();
        for block in code_blocks(&document.text, "toml") {
            collect_keys(
                &block.parse().unwrap_or_else(|error| panic!("{}: {error}", document.path.display())),
                &mut used,
            );
        }
        // The configuration reference lists a key of a nested table with the table's name as a prefix, such as
        // `log.file`.
        let is_listed =
            |key: &str| ["`", "."].iter().any(|before| key_reference.contains(&format!("{before}{key}` |")));
        let is_placement_key =
            |key: &str| include_str!("../../docs/reference/cluster-file.md").contains(&format!("\n| `{key}` |"));
        unknown.extend(used.into_iter().filter(|key| !is_listed(key) && !is_placement_key(key)));
        let words = document.text.split(|ch: char| !ch.is_ascii_alphanumeric() && ch != '_');
        let metrics = words.filter(|word| word.starts_with("mqcontainer_") || word.starts_with("rocketmq_"));
        let is_histogram_series = |word: &str| {
            let name = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| word.strip_suffix(suffix));
            name.is_some_and(|name| metric_reference.contains(name))
        };
        // A word that ends in `_` is a prefix that stands for a family of metrics.
        let is_crate = |word: &str| Path::new(&word.replacen("mqcontainer_", "crates/", 1)).exists();
        let is_unknown = |word: &&str| {
            !is_crate(word) && !metric_reference.contains(*word) && !is_histogram_series(word) && !word.ends_with('_')
        };
        unknown.extend(metrics.filter(is_unknown).map(str::to_owned));
    }
    assert_eq!(unknown, [""; 0]);
}

/// Returns true for a word like `fileReservedTime`, but not for `/metrics`, `SYNC_MASTER` or the flags `-aS`.
fn is_in_camel_case(word: &str) -> bool {
    let is_lowercase = |ch: char| ch.is_ascii_lowercase();
    word.chars().take(2).all(is_lowercase) && word.contains(|ch: char| ch.is_ascii_uppercase())
}

/// Camel-case names that belong to other products: Kubernetes, Traefik and the Java client.
const THIRD_PARTY_NAMES: &[&str] = &[
    "autoBatch",
    "consumeMessageBatchMaxSize",
    "pollNameServerInterval",
    "publishNotReadyAddresses",
    "pullBatchSize",
    "pullBatchSizeInBytes",
    "readTimeout",
    "respondingTimeouts",
    "sendDefaultImpl",
    "setConsumeFromWhere",
    "terminationGracePeriodSeconds",
    "useHeartbeatV2",
];

/// Each camel-case name must be a configuration key or a value of the Helm chart, or occur in the source code or in the
/// scripts that drive Java's tools in tests. The source code and the scripts cover the names of files, requests and
/// `mqadmin` commands.
#[test]
fn camel_case_names_in_prose_exist() {
    let defines_names = |file: &String| {
        file.starts_with("src/") || file.starts_with("crates/") && file.contains("/src/") || file.ends_with(".script")
    };
    let code: String = source_files()
        .iter()
        .filter(|file| defines_names(file))
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    let is_word_char = |ch: char| ch.is_ascii_alphanumeric() || ch == '_';
    let mut known: BTreeSet<&str> =
        code.split(|ch| !is_word_char(ch)).filter(|word| !word.is_empty() && is_in_camel_case(word)).collect();
    let config_keys = config::document() + &config::ignored_keys();
    known.extend(config_keys.split(|ch| !is_word_char(ch)));
    known.extend(THIRD_PARTY_NAMES);
    known.extend(include_str!("../../deploy/helm/mqcontainer/values.yaml").split(|ch| !is_word_char(ch)));
    let unknown_in = |text: &str| -> Vec<String> {
        let words = code_spans(text).into_iter().flat_map(|span| span.split(|ch| !is_word_char(ch)));
        words.filter(|word| is_in_camel_case(word) && !known.contains(word)).map(str::to_owned).collect()
    };
    let unknown: Vec<String> = documents().iter().flat_map(|document| unknown_in(&document.text)).collect();
    assert_eq!(unknown, [""; 0]);
    assert_eq!(unknown_in("`fileReservedTime` and `fileReservdTime = 72`"), ["fileReservdTime"]);
}

/// A path in the documentation may be any suffix of the path of a file or directory, such as
/// `store/commit_log/flush.rs`, `tests/simulation/brokers/bugs.rs` or `broker/engine`. It may omit a crate's `src`.
#[test]
fn referenced_source_paths_exist() {
    let mut files = source_files();
    let in_crates = files.iter().filter(|file| file.starts_with("crates/"));
    files.extend(in_crates.map(|file| file.replacen("/src/", "/", 1)).collect::<Vec<_>>());
    let dirs: BTreeSet<&str> = files.iter().flat_map(|file| file.split('/').take(2)).collect();
    let is_path = |span: &str| {
        let is_under_known_dir = span.split_once('/').is_some_and(|(first, _)| dirs.contains(first));
        !span.contains([' ', ':', '*']) && (is_under_known_dir || span.ends_with(".rs"))
    };
    let exists = |span: &str| {
        let (path, source) = (format!("/{}", span.trim_end_matches('/')), format!("/{span}.rs"));
        files
            .iter()
            .map(|file| format!("/{file}"))
            .any(|file| file.ends_with(&path) || file.ends_with(&source) || file.contains(&format!("{path}/")))
    };
    let missing_in = |text: &str| -> Vec<String> {
        code_spans(text).into_iter().filter(|span| is_path(span) && !exists(span)).map(str::to_owned).collect()
    };
    let missing: Vec<String> = documents().iter().flat_map(|document| missing_in(&document.text)).collect();
    assert_eq!(missing, [""; 0]);
    assert_eq!(
        missing_in("`store/commit_log/flush.rs`, `broker/engine`, `tests/nothing`, `nobody.rs`"),
        ["tests/nothing", "nobody.rs"]
    );
}

/// Returns the output of `mqcontainer COMMAND --help`, or `None` if there is no such subcommand. An empty `command`
/// gives the top-level help. The environment is cleared, because variables can turn on colours.
pub(crate) fn help(command: &[&str]) -> Option<String> {
    // The manual repeats the same commands hundreds of times.
    static CACHE: Mutex<BTreeMap<String, Option<String>>> = Mutex::new(BTreeMap::new());
    let run = || {
        let mut program = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        let output = program.args(command).arg("--help").env_clear().output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };
    CACHE.lock().unwrap().entry(command.join(" ")).or_insert_with(run).clone()
}

/// Checks documented commands against the manifests and the sources.
struct CommandChecker {
    manifests: String,
    /// The path and contents of each file of the tests, benches and examples.
    sources: Vec<(String, String)>,
}

impl CommandChecker {
    fn load() -> CommandChecker {
        let is_test_code =
            |file: &String| !["src/", "crates/", "docs/", "tests/fixtures/"].iter().any(|dir| file.starts_with(dir));
        let read = |file: String| (file.clone(), fs::read(&file).unwrap());
        let sources = source_files().into_iter().filter(is_test_code).map(read);
        let sources = sources.map(|(file, text)| (file, String::from_utf8_lossy(&text).into_owned())).collect();
        let manifests = ["Cargo.toml", "tests/simulation/Cargo.toml"].map(|file| fs::read_to_string(file).unwrap());
        CommandChecker { manifests: manifests.concat(), sources }
    }

    /// Returns whether each segment of `filter` matches a function or module of the test target `target`.
    fn has_test(&self, target: &str, filter: &str) -> bool {
        let (dir, file) = (format!("tests/{target}/"), format!("tests/{target}.rs"));
        let sources = self.sources.iter().filter(|(path, _)| path.starts_with(&dir) || *path == file);
        let names: Vec<&str> = sources
            .flat_map(|(_, text)| text.lines())
            .filter_map(|line| {
                line.trim_start().trim_start_matches("pub ").trim_start_matches("async ").split_once(' ')
            })
            .filter_map(|(word, name)| matches!(word, "fn" | "mod").then_some(name))
            .collect();
        filter.split("::").all(|part| names.iter().any(|name| name.contains(part)))
    }

    /// Returns the reason why a documented command would not run. Returns `None` if it is valid, or if it is not a
    /// `cargo`, `mqcontainer` or `mqadmin` command.
    fn command_error(&self, command: &str) -> Option<String> {
        let command = command.split(" #").next().unwrap_or_default();
        let is_variable = |word: &&str| word.split_once('=').is_some_and(|(name, _)| !name.starts_with('-'));
        let (variables, words): (Vec<&str>, Vec<&str>) = command.split_whitespace().partition(is_variable);
        let reason = match *words.first()? {
            "cargo" => self.cargo_error(&words, &variables),
            "mqcontainer" => mqcontainer_error(&words[1..]),
            "mqadmin" => {
                let is_tested = |tool: &&str| {
                    let mut scripts = self.sources.iter().filter(|(path, _)| path.ends_with(".script"));
                    scripts.any(|(_, text)| text.lines().any(|line| line.split(' ').next() == Some(tool)))
                };
                words.get(1).filter(|tool| !is_tested(tool)).map(|tool| format!("no test script runs {tool}"))
            }
            _ => None,
        };
        reason.map(|reason| format!("{command}: {reason}"))
    }

    /// Returns the reason why a `cargo` command would not run, if any. `variables` are its `NAME=value` assignments.
    fn cargo_error(&self, words: &[&str], variables: &[&str]) -> Option<String> {
        let word_after =
            |name: &str| words.iter().position(|word| *word == name).and_then(|at| words.get(at + 1)).copied();
        let has_target = |name: &str| {
            self.manifests.contains(&format!("name = \"{name}\"")) || Path::new(&format!("examples/{name}.rs")).exists()
        };
        let mut targets = ["--test", "--bench", "--example"].into_iter().filter_map(word_after);
        let filter = word_after("--test").and_then(word_after).filter(|word| !word.starts_with('-'));
        let is_read_by_tests = |variable: &&str| {
            let name = variable.split('=').next().unwrap_or_default();
            ["CARGO_", "LLVM_"].iter().any(|prefix| name.starts_with(prefix))
                || self.sources.iter().any(|(_, text)| text.contains(&format!("\"{name}\"")))
        };
        let runs_mqcontainer = || words.get(1) == Some(&"run") && word_after("--").is_some();
        targets
            .find(|name| !has_target(name))
            .or_else(|| filter.filter(|filter| !self.has_test(word_after("--test").unwrap_or_default(), filter)))
            .or_else(|| variables.iter().find(|variable| !is_read_by_tests(variable)).copied())
            .map(|name| format!("unknown target, test or variable {name}"))
            .or_else(|| {
                runs_mqcontainer().then(|| mqcontainer_error(words.split(|word| *word == "--").next_back()?)).flatten()
            })
    }
}

/// Returns the reason why `mqcontainer` would reject the subcommand or the long flags in `arguments`, if any.
fn mqcontainer_error(arguments: &[&str]) -> Option<String> {
    // The subcommands end at the first flag, quoted value, redirection or pipe.
    let is_plain = |word: &&str| !word.starts_with(['-', '\'', '>', '|']);
    let subcommands: Vec<&str> = arguments.iter().copied().take_while(is_plain).collect();
    let Some(help) = help(&subcommands) else { return Some("no such command".to_owned()) };
    let mut flags = arguments.iter().take_while(|word| **word != "|").filter(|word| word.starts_with("--"));
    flags.find(|flag| !help.contains(**flag)).map(|flag| format!("unknown flag {flag}"))
}

/// Returns the `mqadmin` commands in `text` that are not built in, unless their paragraph, or the one that introduces
/// their code block, says "Java's".
fn unmarked_java_commands(text: &str) -> Vec<&str> {
    let built_in = help(&["mqadmin"]).unwrap();
    let is_built_in = |name: &str| built_in.lines().any(|line| line.split_whitespace().next() == Some(name));
    let mut unmarked = Vec::new();
    let mut is_marked = false;
    for paragraph in text.split("\n\n") {
        is_marked = paragraph.contains("Java's") || is_marked && paragraph.trim_start().starts_with("```");
        let commands = ["`mqadmin ", "$ mqadmin "].into_iter().flat_map(|start| paragraph.split(start).skip(1));
        let names = commands.filter_map(|command| command.split(|c: char| !c.is_alphabetic()).next());
        unmarked.extend(names.filter(|name| !is_marked && !is_built_in(name)));
    }
    unmarked
}

#[test]
fn mqadmin_commands_are_built_in_or_marked_as_needing_java() {
    for document in
        documents().iter().filter(|document| document.path.starts_with(concat!(env!("CARGO_MANIFEST_DIR"), "/docs")))
    {
        assert_eq!(unmarked_java_commands(&document.text), [""; 0], "{}", document.path.display());
    }
    let text = "`mqadmin topicList`\n\nUse Java's tool:\n\n```console\n$ mqadmin queryCq\n```\n\n`mqadmin statsAll`";
    assert_eq!(unmarked_java_commands(text), ["statsAll"]);
}

#[test]
fn commands_exist() {
    let checker = CommandChecker::load();
    let mut errors = Vec::new();
    for document in documents() {
        let console_lines = code_blocks(&document.text, "console").into_iter().flat_map(str::lines);
        let commands =
            console_lines.filter_map(|line| line.trim_start().strip_prefix("$ ")).chain(code_spans(&document.text));
        let reasons = commands.filter_map(|command| checker.command_error(command));
        errors.extend(reasons.map(|reason| format!("{}: {reason}", document.path.display())));
    }
    assert_eq!(errors, [""; 0]);
    for invalid_command in [
        "cargo test --test nothing",
        "cargo test --test simulation no_such_test::seeds",
        "NOTHING=1 cargo test --test simulation brokers::",
        "cargo run --release -- check --nothing",
        "mqcontainer check --nothing",
        "mqadmin nothing -n 127.0.0.1:9876",
    ] {
        assert!(checker.command_error(invalid_command).is_some(), "{invalid_command}");
    }
}

/// Creates the files that the examples expect the reader to have, at their documented paths below `root`.
fn create_example_files(root: &Path) {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let pem =
        |label: &str, der: &[u8]| format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der));
    for (name, contents) in [
        ("etc/mq/fullchain.pem", pem("CERTIFICATE", generated.cert.der())),
        ("etc/mq/ca.pem", pem("CERTIFICATE", generated.cert.der())),
        ("etc/mq/key.pem", pem("PRIVATE KEY", &generated.signing_key.serialize_der())),
        ("etc/mqcontainer/archive.credentials", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n".to_owned()),
        ("opt/rocketmq/conf/broker.conf", "brokerName=broker-a\nlistenPort=10911\n".to_owned()),
    ] {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }
    // `mqcontainer secure` generates the keys and certificates in `secrets/`.
    let output = Command::new(env!("CARGO_BIN_EXE_mqcontainer")).arg("secure").current_dir(root).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    fs::create_dir_all(root.join("etc/mqcontainer")).unwrap();
    std::os::unix::fs::symlink(root.join("secrets"), root.join("etc/mqcontainer/secrets")).unwrap();
}

#[test]
fn toml_examples_pass_check() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    create_example_files(root);
    let check = |example: &str| {
        // Move absolute paths into the temporary directory, so that the result does not depend on the machine's files.
        fs::write(root.join("container.toml"), example.replace("\"/", &format!("\"{}/", root.display()))).unwrap();
        let mut program = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        // The examples name buckets that are not ours.
        program
            .args(["check", "--skip-bucket", "-c", "container.toml"])
            .current_dir(root)
            .env_clear()
            .env("HOME", root);
        program.output().unwrap()
    };
    let mut errors = Vec::new();
    for document in documents() {
        for example in code_blocks(&document.text, "toml") {
            let output = check(example);
            if !output.status.success() {
                errors.push(format!("{}: {}", document.path.display(), String::from_utf8_lossy(&output.stderr)));
            }
        }
    }
    assert_eq!(errors, [""; 0]);
    assert!(!check("[[broker]]\nlistenPort = \"none\"\n").status.success());
}

/// The page "Log lines" has a table whose first column quotes log lines. Each quoted
/// fragment must occur in the product's code, so that an operator who searches the log for it can find it.
#[test]
fn troubleshooting_log_lines_exist() {
    let mut code = String::new();
    for source in product_sources().iter().filter(|source| !source.is_test()) {
        // A backslash at the end of a line continues a string literal after the next line's indentation.
        code.extend(source.code.split("\\\n").map(str::trim_start));
    }
    let code = code.replace("\\\"", "\"");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/log-lines.md");
    let page = fs::read_to_string(path).unwrap();
    let first_cells = page.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
    let fragments: Vec<&str> = first_cells.flat_map(code_spans).collect();
    assert!(!fragments.is_empty(), "the table lists no log lines");
    let missing: Vec<&str> = fragments.into_iter().filter(|fragment| !code.contains(*fragment)).collect();
    assert_eq!(missing, [""; 0]);
}

/// Helm 4 refuses to change a field that kubectl has set. The API server's defaults within a patched field count too.
#[test]
fn the_steps_for_a_stuck_pod_leave_the_partition_to_helm() {
    let page = include_str!("../../docs/deployment/kubernetes-upgrades.md");
    let patches = Vec::from_iter(page.lines().filter(|line| line.contains("\"updateStrategy\"")));
    assert!(!patches.is_empty());
    for patch in patches {
        assert!(patch.contains(r#""type":"#) && patch.contains(r#""rollingUpdate":null"#), "{patch}");
    }
}
