//! Runs `mqcontainer bench` and reads its results.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::process::last_lines;
use super::{LEAD_IN_SECONDS, Load, Measurement};
use crate::Result;

/// The options of a load that ends by itself rather than after some time.
pub const UNTIL_DONE: &str = "--warmup 0s --duration 240s";

/// Returns the arguments of `mqcontainer bench` for a load.
pub fn send_arguments(load: Load, seconds: f64) -> String {
    format!("send --connections 16 {} {}", mode(load), timing(seconds))
}

/// Like [`send_arguments`], but the report counts every message that the load has sent.
pub fn send_arguments_without_lead_in(load: Load, seconds: f64) -> String {
    format!("send --connections 16 {} --warmup 0s --duration {:.0}ms", mode(load), seconds * 1e3)
}

/// Returns the options that select the send mode or the rate of `load`.
pub fn mode(load: Load) -> String {
    match load {
        Load::Synchronous => "--mode sync".to_owned(),
        Load::Saturated => "--mode async --inflight 64".to_owned(),
        Load::Batches => "--mode async --inflight 4 --batch 16".to_owned(),
        Load::BatchingProducer => unreachable!("the Java client applies this load"),
        Load::FixedRate(rate) => format!("--rate {rate}"),
    }
}

/// Returns the options for a short warm-up followed by a measurement of `seconds`.
pub fn timing(seconds: f64) -> String {
    format!("--warmup {:.0}ms --duration {:.0}ms", LEAD_IN_SECONDS * 1e3, seconds * 1e3)
}

/// A running `mqcontainer bench`.
pub struct Generator {
    child: Child,
    report: NamedTempFile,
}

impl Generator {
    /// Starts `command`, which is `mqcontainer bench` with its arguments, and lets it write its report into `dir`.
    pub(super) fn start(mut command: Command, dir: &Path) -> Result<Generator> {
        let report = NamedTempFile::new_in(dir)?;
        command.arg("--json").arg(report.path());
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        Ok(Generator { child, report })
    }

    /// Ends the load without a result.
    pub fn abort(mut self) -> Result {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Ends the load, and returns its result so far.
    pub fn interrupt(self) -> Result<Measurement> {
        kill_process(Pid::from_child(&self.child), Signal::INT)?;
        self.finish()
    }

    /// Waits for the end of the load, and returns its report.
    pub fn wait(self) -> Result<Value> {
        let output = self.child.wait_with_output()?;
        if !output.status.success() {
            let reason = last_lines(&String::from_utf8_lossy(&output.stderr));
            return Err(format!("the load generator failed:\n{reason}").into());
        }
        Ok(serde_json::from_slice(&fs::read(self.report.path())?)?)
    }

    /// Waits for the end of the load, which must have handled a message.
    pub fn finish(self) -> Result<Measurement> {
        let report = self.wait()?;
        let number = |pointer: &str| {
            report.pointer(pointer).and_then(Value::as_f64).ok_or_else(|| format!("the load has no result {pointer}"))
        };
        let mut failed = 0.0;
        for (reason, count) in report["result"]["errors"].as_object().into_iter().flatten() {
            eprintln!("warning: {count} requests failed: {reason}");
            failed += count.as_f64().unwrap_or_default();
        }
        Ok(Measurement {
            messages: number("/result/messages")?,
            requests: number("/result/requests")?,
            failed,
            seconds: number("/result/elapsed_s")?,
            cpu_seconds: number("/server/cpu_s")?,
            // A load that handled no message reports no latency, so it fails here.
            p50_millis: number("/result/latency/p50_us")? / 1e3,
            p99_millis: number("/result/latency/p99_us")? / 1e3,
        })
    }
}
