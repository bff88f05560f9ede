//! Installation and build of each language's gRPC client. Libraries are cached separately from the test programs, so a
//! changed program rebuilds quickly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use crate::run::jvm;
use crate::toolchain::{build_cached, build_cached_by_file, build_cached_variant, is_installed, lock_maven};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Java,
    Go,
    Python,
    Node,
    Rust,
}

impl Language {
    pub const ALL: [Language; 5] = [Language::Java, Language::Go, Language::Python, Language::Node, Language::Rust];

    /// Builds the language's client program and returns the command that starts it, or `None` if the toolchain is
    /// missing.
    pub fn command(self) -> Option<Command> {
        static BUILDING: Mutex<()> = Mutex::new(());
        let _build_guard = BUILDING.lock().unwrap_or_else(PoisonError::into_inner);
        match self {
            Language::Java => java("5.2.0"),
            Language::Go => is_installed("go", "version").then(go),
            Language::Python => is_installed("python3", "-mpip").then(python),
            Language::Node => is_installed("npm", "-v").then(node),
            Language::Rust => Some(rust()),
        }
    }
}

pub(super) fn source(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop/grpc").join(file)
}

/// Builds a command from the words of `line` followed by `last_arg`, to run in `dir`.
fn command(line: &str, dir: &Path, last_arg: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.args(words).arg(last_arg).current_dir(dir);
    command
}

/// Like `Language::Java.command()`, with this version of the library.
pub fn java(version: &str) -> Option<Command> {
    let mut java = jvm(&java_class_path(version)?);
    java.args(["-Duser.home=.", "Client"]);
    Some(java)
}

/// Returns the class path of the client program and this version of the library.
pub(super) fn java_class_path(version: &str) -> Option<String> {
    if !is_installed("java", "-version") || !is_installed("mvn", "-v") {
        return None;
    }
    let _maven_guard = lock_maven();
    let build_dir = build_cached_variant("grpc/java", version, |source, build_dir| {
        let line = format!("mvn -B -q process-classes -Dclient.version={version}");
        command(&line, source, format!("-Dinterop.build={}", build_dir.display()))
    });
    let jars = fs::read_to_string(build_dir.join("grpc/classpath")).unwrap();
    Some(format!("{}:{}", build_dir.join("grpc/classes").display(), jars.trim()))
}

fn go() -> Command {
    let build_dir = build_cached("grpc/go", |source, build_dir| {
        command("go build -buildvcs=false -o", source, build_dir.join("client"))
    });
    Command::new(build_dir.join("client"))
}

fn python() -> Command {
    let libraries = build_cached_by_file("grpc/python", "requirements.txt", |source, build_dir| {
        command("python3 -m pip install -q --no-compile -r requirements.txt --target", source, build_dir)
    });
    let mut python = Command::new("python3");
    python.arg(source("python/client.py")).env("PYTHONPATH", libraries).env("PYTHONUTF8", "1");
    python
}

fn node() -> Command {
    let libraries = build_cached_by_file("grpc/node", "package-lock.json", |source, build_dir| {
        for file in ["package.json", "package-lock.json"] {
            fs::copy(source.join(file), build_dir.join(file)).unwrap();
        }
        command("npm ci --no-audit --no-fund", build_dir, "--ignore-scripts")
    });
    let mut node = Command::new("node");
    node.arg(source("node/client.js")).env("NODE_PATH", libraries.join("node_modules"));
    node
}

/// Builds the Rust client. It needs no `build_cached`, because Cargo tracks changes itself.
fn rust() -> Command {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("interop-grpc-rust");
    let output = command("cargo build -q --locked --target-dir", &source(".rust"), &target).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Command::new(target.join("debug/interop-grpc"))
}
