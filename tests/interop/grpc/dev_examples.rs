//! Runs the examples of docs/getting-started/dev.md with the stock clients.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::language::{Language, java_class_path, source};
use crate::run::jvm;
use crate::support::child::Child;
use crate::support::shell::Exited;
use crate::support::{broker_table, free_port, paths};
use crate::toolchain::is_installed;

/// Runs the example, and keeps the library from finding its own address by connecting a socket to a public one.
const PYTHON_LAUNCHER: &str =
    "from rocketmq.v5.util import Misc; Misc._Misc__LOCAL_IP = '127.0.0.1'; exec(open('example.py').read())";

fn page() -> String {
    fs::read_to_string(paths::repository().join("docs/getting-started/dev.md")).unwrap()
}

/// Returns the text between the first `start` and the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

fn save_example(language: &str, file: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(file), between(&page(), &format!("```{language}\n"), "```")).unwrap();
    dir
}

/// Asserts that the page installs the version of a library, which follows `prefix`, that the tests' `manifest` has.
fn assert_tested_version(prefix: &str, manifest: &str) {
    assert!(fs::read_to_string(source(manifest)).unwrap().contains(between(&page(), prefix, "\n")), "{manifest}");
}

/// Returns the variables that `command` sets.
fn variables(command: &Command) -> impl Iterator<Item = (&std::ffi::OsStr, &std::ffi::OsStr)> {
    command.get_envs().filter_map(|(name, value)| Some((name, value?)))
}

/// The example's FIFO message must arrive under `dev`. An ordinary Proxy must refuse it with a remedy.
fn assert_works(example: &mut Command, dir: &Path) {
    example.current_dir(dir).env("HOME", dir);
    let mut dev = Command::new(paths::program());
    dev.args(["dev", "--"]).arg(example.get_program()).args(example.get_args());
    let output = Exited::run(dev.envs(variables(example)).current_dir(dir), b"").ok();
    assert!(output.contains("received hello"), "{output}");

    let port = free_port();
    let proxy = format!("[proxy]\ngrpcServerPort = {port}\nremotingListenPort = 0\ntopics.auto_create = true\n");
    let mut ordinary = Child::start_with(&(broker_table("a", free_port()) + &proxy)).unwrap();
    ordinary.wait_until_ready().unwrap();
    let refused = Exited::run(example.env("ROCKETMQ_ENDPOINTS", format!("127.0.0.1:{port}")), b"");
    assert!(refused.stderr.contains("mqcontainer topic update orders --type fifo"), "{refused:#?}");
}

#[test]
fn java() {
    let Some(class_path) = java_class_path(between(&page(), "rocketmq-client-java:", " ")) else { return };
    // The page downloads only this jar.
    let jar = class_path.split(':').find(|path| path.contains("/rocketmq-client-java/")).unwrap();
    let dir = save_example("java", "Example.java");
    assert_works(jvm(jar).args(["-Duser.home=.", "Example.java"]), dir.path());
}

#[test]
fn go() {
    if !is_installed("go", "version") {
        return;
    }
    assert_tested_version("golang/v5@", "go/go.mod");
    let dir = save_example("go", "example.go");
    for file in ["go.mod", "go.sum"] {
        fs::copy(source("go").join(file), dir.path().join(file)).unwrap();
    }
    Exited::run(Command::new("go").args(["build", "example.go"]).current_dir(&dir), b"").ok();
    assert_works(&mut Command::new(dir.path().join("example")), dir.path());
}

#[test]
fn python() {
    let Some(client) = Language::Python.command() else { return };
    assert_tested_version("pip install ", "python/requirements.txt");
    let dir = save_example("python", "example.py");
    assert_works(Command::new("python3").args(["-c", PYTHON_LAUNCHER]).envs(variables(&client)), dir.path());
}

#[test]
fn node() {
    let Some(client) = Language::Node.command() else { return };
    assert_tested_version("rocketmq-client-nodejs@", "node/package.json");
    let dir = save_example("js", "example.js");
    assert_works(Command::new("node").arg("example.js").envs(variables(&client)), dir.path());
}
