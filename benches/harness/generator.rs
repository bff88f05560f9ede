//! Runner for `mqcontainer bench` as a child process, and parser of its results.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde::Serialize;
use serde_json::Value;

use super::deployment::Deployment;

/// Results of one load generator run.
#[derive(Clone, Debug, Serialize)]
pub struct Load {
    pub messages: f64,
    /// The number of failed requests.
    pub failed: f64,
    pub messages_per_s: f64,
    /// The CPU time of the servers, not of the generator.
    pub cpu_us_per_message: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p99_9_us: f64,
    pub max_us: f64,
    /// The number of cores that the load generator kept busy, or NaN (null in JSON) if its report lacks that value.
    pub generator_cores: f64,
}

/// Warms up the JIT compiler of Java brokers: sends at least a million messages, and continues until the CPU time per
/// message is stable. The load is saturating because that triggers compilation fastest.
pub fn warm_up_until_steady(program: &Path, deployment: &Deployment, topic: &str) {
    let (namesrv, pids) = (&deployment.namesrv, deployment.pids());
    let options = ["send", "--mode", "async", "--warmup", "steady", "--duration", "100ms", "--size", "1KiB"];
    let target_options = ["--topic", topic, "--namesrv", namesrv, "--server-pid", &pids, "--connections", "16"];
    Generator::start(program, deployment.directory(), "steady", &[&options[..], &target_options].concat()).load();
    deployment.discard_full_files();
}

/// A running `mqcontainer bench` process.
pub struct Generator {
    child: Child,
    results_file: PathBuf,
}

impl Generator {
    /// Starts `mqcontainer bench` with `arguments`. It writes its results to `<name>.json` in `directory`.
    pub fn start<S: AsRef<OsStr>>(program: &Path, directory: &Path, name: &str, arguments: &[S]) -> Generator {
        let results_file = directory.join(format!("{name}.json"));
        let mut command = Command::new(program);
        command.arg("bench").args(arguments).arg("--json").arg(&results_file);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Generator { child, results_file }
    }

    /// Waits for the process and returns its results. If it failed, prints its error output and returns `None`.
    pub fn load(self) -> Option<Load> {
        let output = self.child.wait_with_output().unwrap();
        if !output.status.success() {
            eprintln!("{}: {}", self.results_file.display(), String::from_utf8_lossy(&output.stderr));
            return None;
        }
        let report: Value = serde_json::from_slice(&fs::read(&self.results_file).unwrap()).unwrap();
        let number = |pointer: &str| report.pointer(pointer).and_then(Value::as_f64).unwrap_or(f64::NAN);
        let errors = report.pointer("/result/errors").and_then(Value::as_object);
        Some(Load {
            messages: number("/result/messages"),
            failed: errors
                .map_or(0.0, |errors| errors.values().filter_map(Value::as_f64).fold(0.0, |sum, count| sum + count)),
            messages_per_s: number("/result/messages_per_s"),
            cpu_us_per_message: number("/server/cpu_us_per_message"),
            p50_us: number("/result/latency/p50_us"),
            p99_us: number("/result/latency/p99_us"),
            p99_9_us: number("/result/latency/p99_9_us"),
            max_us: number("/result/latency/max_us"),
            generator_cores: number("/generator/cores"),
        })
    }
}

/// Formats `seconds` as a duration argument of `mqcontainer bench`.
pub fn millis(seconds: f64) -> String {
    format!("{:.0}ms", seconds * 1000.0)
}
