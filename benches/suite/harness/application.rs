//! An ordinary application with RocketMQ's stock Java clients: an asynchronous producer and a push consumer. One JVM
//! serves all the clusters that are compared, so that they meet the same, warm client.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::TcpStream;

use tempfile::TempDir;

use super::cluster::{Cluster, Plan};
use super::driver::Driver;
use super::{Contender, Measurement, files, toolchain, wait_for};
use crate::Result;

const QUEUES: u32 = 16;
/// A consumer has kept up if it gets the last message at most this long after the end of the load. One that falls
/// behind gets many messages per request, which would make the server look cheap.
const LAG_SECONDS_MAX: f64 = 0.25;

#[derive(Clone, Copy)]
pub enum Protocol {
    /// The consumer pulls.
    Remoting,
    /// The clients call a Proxy in the broker's process, and the consumer pops.
    Grpc,
}

impl Protocol {
    /// Adds what the protocol needs to a plan.
    pub fn complete(self, plan: Plan) -> Result<Plan> {
        match self {
            Protocol::Remoting => Ok(plan),
            Protocol::Grpc => plan.with_proxy(),
        }
    }
}

#[derive(Clone, Copy)]
pub enum Traffic {
    /// 1,024 sends in flight, and no consumer.
    SendsOnly,
    /// As many messages as the consumer takes.
    Unpaced,
    /// This many messages per second to the consumer.
    Paced(u32),
}

pub struct Application {
    driver: Driver,
    /// The topic of the clients of each cluster, by the cluster's name.
    topics: RefCell<HashMap<String, String>>,
    /// Holds the driver's logs.
    _dir: TempDir,
}

impl Application {
    pub fn start(protocol: Protocol) -> Result<Application> {
        let dir = files::temporary_dir()?;
        let (profile, class) = match protocol {
            Protocol::Remoting => ("rocketmq", "RocketMqApplicationDriver"),
            Protocol::Grpc => ("grpc", "GrpcApplicationDriver"),
        };
        let driver = Driver::java(dir.path(), &toolchain::class_path(profile)?, class, &[])?;
        Ok(Application { driver, topics: RefCell::default(), _dir: dir })
    }

    /// Measures a load. Latency lasts from the send to the consumer's listener. The first load on a cluster creates a
    /// topic and starts the clients, so its result should not be recorded.
    pub fn measure(&self, cluster: &Cluster, traffic: Traffic, seconds: f64) -> Result<Measurement> {
        let address = cluster.client_address();
        let mut topics = self.topics.borrow_mut();
        if !topics.contains_key(cluster.name()) {
            topics.insert(cluster.name().to_owned(), create_topic(cluster, &address)?);
        }
        self.driver.use_topic(&address, &topics[cluster.name()])?;
        cluster.brokers.measure(|| match traffic {
            Traffic::SendsOnly => self.driver.request("asynchronous", seconds, 0),
            Traffic::Unpaced => self.driver.request("live", seconds, 0),
            Traffic::Paced(rate) => self.driver.request("live", seconds, rate),
        })
    }

    /// Closes all clients. They must not outlast a restart or a long suspension of their cluster, after which they would
    /// pause for seconds.
    pub fn disconnect(&self) -> Result {
        self.topics.borrow_mut().clear();
        self.driver.request("disconnect", 0.0, 0).map(drop)
    }
}

fn create_topic(cluster: &Cluster, address: &str) -> Result<String> {
    // Java's Proxy opens its port after its broker has registered.
    wait_for("the server's port", || cluster.brokers.ensure_running().map(|()| TcpStream::connect(address).is_ok()))?;
    let topic = cluster.unused_name("application");
    cluster.connect(0)?.create_topic_and_group(&topic, QUEUES)?;
    cluster.await_route(&topic).map(|()| topic)
}

/// Fails unless a load of `seconds` has delivered all its messages in time. A consumer that falls behind gets many
/// messages per request, which would make the server look cheap.
pub fn ensure_kept_up(measured: &Measurement, seconds: f64) -> Result {
    let lag = measured.seconds - seconds;
    if measured.failed > 0.0 {
        Err(format!("{} sends failed", measured.failed).into())
    } else if lag > LAG_SECONDS_MAX {
        Err(format!("the consumer did not keep up: it got the last message {lag:.2} s after the load's end").into())
    } else {
        Ok(())
    }
}
