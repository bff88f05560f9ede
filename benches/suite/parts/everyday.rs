//! What does a message cost far below saturation, with stock clients and a live consumer?

use crate::Result;
use crate::harness::application::{Application, Protocol, Traffic, ensure_kept_up};
use crate::harness::cluster::{Cluster, Plan};
use crate::harness::{Contender, Server};
use crate::options::OtherServer;
use crate::results::{CPU, P50, P99};
use crate::suite::{MQCONTAINER, Suite, WARM_UP_MESSAGES};

pub struct Workload {
    pub name: &'static str,
    pub protocol: Protocol,
    pub traffic: Traffic,
    /// The messages that warm up a Java server's code for sending and consuming.
    java_warm_up_messages: u32,
}

pub const REMOTING: Workload = Workload {
    name: "5,000 messages/s, remoting",
    protocol: Protocol::Remoting,
    traffic: Traffic::Paced(5_000),
    java_warm_up_messages: WARM_UP_MESSAGES,
};

pub const GRPC: Workload = Workload {
    name: "1,000 messages/s, gRPC",
    protocol: Protocol::Grpc,
    traffic: Traffic::Paced(1_000),
    java_warm_up_messages: 200_000,
};

/// The messages to each mqcontainer, which warm up the client.
const CLIENT_WARM_UP_MESSAGES: u32 = 50_000;
/// The time for which new clients run before they are measured.
const LEAD_IN_SECONDS: f64 = 1.0;

pub fn run(suite: &Suite) -> Result {
    if suite.options.without.contains(&OtherServer::Java) {
        eprintln!("Skipped, because the clients need Java.");
        return Ok(());
    }
    for workload in [REMOTING, GRPC] {
        suite.ok_or_report(workload.name, compare(suite, &workload));
    }
    Ok(())
}

fn compare(suite: &Suite, workload: &Workload) -> Result {
    let start = |plan: Plan| {
        let name = plan.name.clone();
        let started = workload.protocol.complete(plan).and_then(|plan| plan.start());
        suite.ok_or_report(&name, started).inspect(Cluster::suspend)
    };
    let mut plans = vec![suite.plan(MQCONTAINER)];
    plans.extend(suite.previous_plan());
    let mut shared_java = None;
    match workload.protocol {
        Protocol::Remoting => shared_java = suite.java(),
        Protocol::Grpc => plans.extend(suite.java_proxy_plan()),
    }
    let clusters: Vec<Cluster> = plans.into_iter().filter_map(start).collect();
    let application = Application::start(workload.protocol)?;
    let is_warm = |cluster: &&Cluster| {
        let warmed = cluster.while_running(&mut || warm_up(suite, workload, &application, cluster));
        suite.ok_or_report(cluster.name(), warmed).is_some()
    };
    suite.measure_in_rounds(clusters.iter().chain(shared_java).filter(is_warm), |cluster, column| {
        let seconds = suite.options.seconds;
        application.measure(cluster, workload.traffic, LEAD_IN_SECONDS)?;
        let measured = application.measure(cluster, workload.traffic, seconds)?;
        application.disconnect()?;
        // A smoke test has no time to warm up.
        if !suite.options.smoke {
            ensure_kept_up(&measured, seconds)?;
        }
        column.record_load(workload.name, &[CPU, P50, P99], &measured);
        Ok(())
    });
    Ok(())
}

fn warm_up(suite: &Suite, workload: &Workload, application: &Application, cluster: &Cluster) -> Result {
    let unpaced = |seconds| application.measure(cluster, Traffic::Unpaced, seconds);
    if cluster.plan.is_java() {
        suite.warm_up(cluster.name(), workload.java_warm_up_messages, unpaced)?;
        // Only at a low rate do most requests of the consumer wait for a message, which takes other code.
        suite.warm_up(cluster.name(), 0, |seconds| application.measure(cluster, workload.traffic, seconds))?;
    } else {
        suite.warm_up(cluster.name(), CLIENT_WARM_UP_MESSAGES, unpaced)?;
    }
    application.disconnect()?;
    cluster.discard_messages()
}
