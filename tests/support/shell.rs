//! Runs the admin subcommands of the `mqcontainer` binary, such as `topic show`, as a user would.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::process::isolated;
use super::simulation::{blocking, require_real_time};
use super::watchdog::Watchdog;
use super::{DEADLINE, paths};

/// Runs commands against one cluster, whose NameServer address it passes in `NAMESRV_ADDR`. Command lines are split at
/// spaces.
#[derive(Clone)]
pub struct Shell {
    pub namesrv: String,
    /// A configuration file to pass instead, which also has the credentials.
    pub(crate) config: Option<PathBuf>,
}

/// The result of a command that has exited.
#[derive(Debug)]
pub struct Exited {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Exited {
    /// Runs `command` with `input` as its stdin.
    pub fn run(command: &mut Command, input: &[u8]) -> Exited {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let _watchdog = Watchdog::start(&child);
        let mut stdin = child.stdin.take().unwrap();
        let output = std::thread::scope(|scope| {
            // A command that fails early does not read its input.
            scope.spawn(move || drop(stdin.write_all(input)));
            blocking(|| child.wait_with_output().unwrap())
        });
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Exited { code: output.status.code().expect("the command was killed"), stdout, stderr }
    }

    /// Asserts that the command succeeded, and returns its stdout.
    #[track_caller]
    pub fn ok(self) -> String {
        self.expect(0, "")
    }

    /// Returns the advised command that starts with `words`, as a shell would run it, but without any variable that names
    /// a cluster or a host. `edit` fills in the operator's choices.
    #[track_caller]
    pub fn advice(&self, words: &str, edit: impl FnOnce(&str) -> String) -> Command {
        let text = format!("{}{}", self.stdout, self.stderr);
        let start = text.find(&format!("\"mqcontainer {words}")).unwrap_or_else(|| panic!("no advice {words}: {text}"));
        let arguments = text[start..].split('"').nth(1).unwrap().strip_prefix("mqcontainer ").unwrap();
        let mut command = isolated("sh");
        command.arg("-c").arg(format!("exec \"$0\" {}", edit(arguments))).arg(paths::program());
        command
    }

    /// Asserts the exit code and that stderr contains `text`, and returns stdout.
    #[track_caller]
    pub fn expect(self, code: i32, text: &str) -> String {
        assert!(self.code == code && self.stderr.contains(text), "expected code {code} and {text:?}: {self:#?}");
        self.stdout
    }
}

/// Runs a command that works on the stores of a configuration file, such as `backup`, in the directory of that file.
pub fn run_with_config(config: &Path, line: &str) -> Exited {
    let mut command = isolated(paths::program());
    command.args(line.split(' ')).arg("-c").arg(config).current_dir(config.parent().unwrap());
    Exited::run(&mut command, b"")
}

/// Writes a configuration to `file` and runs `mqcontainer check` on it, so that no warning depends on the machine. The
/// connections fit into 1,024 open files, the time zone needs no tzdata, and `NAMESRV_ADDR` is not set.
pub fn check_config(file: &Path, text: &str) -> Exited {
    let (before, after) = text.split_once("[container]\n").expect("the configuration has no [container] table");
    std::fs::write(file, format!("{before}[container]\nlimits.connections = 100\n{after}")).unwrap();
    let mut command = isolated(paths::program());
    command.args(["check", "-c"]).arg(file).current_dir(file.parent().unwrap()).env("TZ", "UTC");
    Exited::run(&mut command, b"")
}

impl Shell {
    pub fn new(namesrv: &str) -> Shell {
        Shell { namesrv: namesrv.to_owned(), config: None }
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = isolated(paths::program());
        match &self.config {
            Some(file) => command.arg("-c").arg(file).env("HOSTNAME", "operator"),
            None => command.env("NAMESRV_ADDR", &self.namesrv),
        };
        command.args(line.split(' '));
        // The default timeout is too short for a machine that runs many tests at once.
        if !line.contains("--timeout") {
            command.arg(format!("--timeout={}s", DEADLINE.as_secs()));
        }
        command
    }

    pub fn run(&self, line: &str) -> Exited {
        self.run_with_input(line, b"")
    }

    pub fn run_with_input(&self, line: &str, input: &[u8]) -> Exited {
        Exited::run(&mut self.command(line), input)
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    /// Runs a command with `--json` and returns the value on each line.
    #[track_caller]
    pub fn json_lines(&self, line: &str) -> Vec<Value> {
        self.ok(&format!("{line} --json")).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Runs a command with `--json` that prints exactly one value.
    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        let [value] = self.json_lines(line).try_into().unwrap();
        value
    }

    /// Repeats a command with `--json` until it succeeds with a value that satisfies `is_ready`, and returns that.
    #[track_caller]
    pub fn json_when(&self, line: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
        let started = Instant::now();
        loop {
            let exited = self.run(&format!("{line} --json"));
            match serde_json::from_str(&exited.stdout) {
                Ok(value) if exited.code == 0 && is_ready(&value) => return value,
                _ => assert!(started.elapsed() < DEADLINE, "timed out waiting for {line}: {exited:#?}"),
            }
            blocking(|| std::thread::sleep(Duration::from_millis(50)));
        }
    }

    /// Waits until a topic holds `count` messages. A message becomes readable shortly after its send has returned.
    #[track_caller]
    pub fn await_messages(&self, topic: &str, count: usize) {
        self.json_when(&format!("topic show {topic}"), |topic| topic["messages"] == count);
    }

    /// Starts a command that keeps running.
    pub fn start(&self, line: &str) -> Background {
        Background::start(&mut self.command(line))
    }
}

fn lines_of(pipe: impl std::io::Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = sync_channel(1024);
    std::thread::spawn(move || {
        BufReader::new(pipe).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    receiver
}

/// A running command, which is killed when this value is dropped.
pub struct Background {
    child: Child,
    stdout: Receiver<String>,
    stderr: Receiver<String>,
}

impl Background {
    pub fn start(command: &mut Command) -> Background {
        require_real_time("a command in the background");
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (stdout, stderr) = (lines_of(child.stdout.take().unwrap()), lines_of(child.stderr.take().unwrap()));
        Background { child, stdout, stderr }
    }

    /// Waits for the next line on stdout.
    #[track_caller]
    pub fn next_line(&self) -> String {
        self.stdout.recv_timeout(DEADLINE).expect("no further line on stdout")
    }

    /// Waits for the next line on stderr.
    #[track_caller]
    pub fn next_stderr_line(&self) -> String {
        self.stderr.recv_timeout(DEADLINE).expect("no further line on stderr")
    }

    /// Waits for the command to exit. Returns `None` if a signal ended it.
    pub fn exit_code(mut self) -> Option<i32> {
        let _watchdog = Watchdog::start(&self.child);
        self.child.wait().unwrap().code()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _has_exited = self.child.kill();
        let _status = self.child.wait();
    }
}
