//! The light load, which measures the latency of a quiet broker.
//!
//! Its generator is `mqcontainer bench send` in a process of its own, with real-time priority where the system allows
//! it. Otherwise the generator's own wait for a core, behind the load that saturates the other broker, would count as
//! the quiet broker's latency.

use std::io;
use std::path::Path;
use std::time::Duration;

use mqcontainer_env::{ChildPriority, ChildProcess, Env, TemporaryDir};
use serde::Deserialize;

use super::brokers::Brokers;
use crate::bench::Error;
use crate::bench::report::{ServerUsage, Totals};

const MESSAGES_PER_SECOND: u32 = 500;
const CONNECTIONS: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct LightLoad<'a> {
    /// Path of the mqcontainer executable.
    pub(super) program: &'a Path,
    pub(super) priority: ChildPriority,
    pub(super) topic: &'a str,
    pub(super) broker: &'a str,
    pub(super) body_bytes: usize,
    pub(super) warmup: Duration,
    pub(super) duration: Duration,
}

/// The part of a load's report that the comparison uses.
#[derive(Deserialize)]
pub(super) struct LoadResult {
    pub(super) result: Totals,
    pub(super) server: Option<ServerUsage>,
}

impl LightLoad<'_> {
    pub(super) async fn run(&self, env: &Env, brokers: &Brokers) -> Result<LoadResult, Error> {
        let dir = TemporaryDir::new("mqcontainer-bench").map_err(Error::Start)?;
        let report_path = dir.path().join("report.json");
        let options = format!(
            "bench send --namesrv {} --topic {} --broker {} --rate {MESSAGES_PER_SECOND} --connections {CONNECTIONS} \
             --size {} --warmup {}ms --duration {}ms",
            brokers.namesrv,
            self.topic,
            self.broker,
            self.body_bytes,
            self.warmup.as_millis(),
            self.duration.as_millis()
        );
        let mut command = self.priority.command(self.program);
        command.args(options.split(' ')).arg("--json").arg(&report_path);
        command.arg("--server-pid").args(brokers.pids().iter().map(u32::to_string));
        // The user's credentials and TLS settings belong to another cluster.
        let variables = std::env::vars_os().map(|(name, _)| name);
        for name in variables.filter(|name| name.as_encoded_bytes().starts_with(b"MQCONTAINER_")) {
            command.env_remove(name);
        }
        let mut generator = ChildProcess::start(&mut command, &dir.path().join("log")).map_err(Error::Start)?;
        while !generator.has_exited() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let report = env.disk.read(&report_path).ok().and_then(|json| serde_json::from_slice(&json).ok());
        report.ok_or_else(|| {
            let output = generator.output();
            let reason = output.lines().last().unwrap_or_default();
            Error::Start(io::Error::other(format!("the light load ended without a result: {reason}")))
        })
    }
}
