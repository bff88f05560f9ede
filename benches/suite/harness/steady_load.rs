//! A fixed rate of sends that is spread evenly over many brokers.

use std::time::Duration;

use mqcontainer_env::ChildPriority;

use super::cluster::Cluster;
use super::generator::UNTIL_DONE;
use super::{LEAD_IN_SECONDS, Measurement, wait_for};
use crate::Result;

pub const TOPIC: &str = "steady";
/// Longer than the lead-in of other loads, because the first message of each queue creates its files.
const WARM_UP: &str = "2s";

/// Each master gets one connection and four queues, as in `mqcontainer bench colocated`.
#[derive(Clone, Copy)]
pub struct SteadyLoad {
    /// The total for all brokers.
    pub messages_per_second: u32,
}

impl SteadyLoad {
    /// Creates the topic, warms the brokers up and measures them.
    pub fn measure(self, cluster: &Cluster, seconds: f64) -> Result<Measurement> {
        cluster.run_generator(&self.arguments(&format!("--warmup {WARM_UP} --duration {:.0}ms", seconds * 1e3)))
    }

    /// Calls `work` while the load runs. The topic must exist, and the first broker must be a master.
    pub fn during<T>(self, cluster: &Cluster, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let mut broker = cluster.connect(0)?;
        let stored_before = broker.max_offset(TOPIC)?;
        let generator = cluster.start_generator(&self.arguments(UNTIL_DONE), ChildPriority::Inherited)?;
        let has_started = wait_for("the start of the load", || Ok(broker.max_offset(TOPIC)? > stored_before));
        let result = has_started.and_then(|()| {
            std::thread::sleep(Duration::from_secs_f64(LEAD_IN_SECONDS));
            work()
        });
        generator.abort()?;
        result
    }

    fn arguments(self, timing: &str) -> String {
        let rate = self.messages_per_second;
        format!("send --topic {TOPIC} --queues 4 --connections 1 --mode async --inflight 16 --rate {rate} {timing}")
    }
}
