//! What does a gRPC call cost? A Proxy and a broker share a process, and the stock Java client calls them.

use crate::Result;
use crate::harness::driver::Driver;
use crate::harness::toolchain;
use crate::results::{CPU, MEMORY, P50, P99, THROUGHPUT};
use crate::suite::{MQCONTAINER, Suite};

/// The name of the topic and of the consumer group.
const NAME: &str = "grpc";

pub fn run(suite: &Suite) -> Result {
    let plan = suite.plan(MQCONTAINER).with_proxy()?;
    let cluster = plan.start()?;
    let mut broker = cluster.connect(0)?;
    broker.create_topic_and_group(NAME, 8)?;
    cluster.await_route(NAME)?;

    let class_path = toolchain::class_path("grpc")?;
    let driver = Driver::java(cluster.dir.path(), &class_path, "GrpcDriver", &[&cluster.client_address(), NAME])?;
    let measure = |load, seconds, rate| driver.measure(&cluster.brokers, load, seconds, rate);
    suite.warm_up("the client", 150_000, |seconds| measure("synchronous", seconds, 0))?;
    // A smoke test has no time to warm up, and its cold client may send too few messages for a receive.
    while suite.options.smoke && broker.max_offset(NAME)? < 1_000 {
        measure("synchronous", 1.0, 0)?;
    }
    let seconds = suite.options.seconds;
    suite.measure_in_rounds([&plan], |_, column| {
        column.record_load("Synchronous sends", &[CPU, THROUGHPUT], &measure("synchronous", seconds, 0)?);
        column.record_load("1,000 sends/s", &[P50, P99], &measure("synchronous", seconds, 1_000)?);
        column.record_load("Receive and acknowledge", &[CPU, THROUGHPUT], &measure("receive", seconds, 0)?);
        column.record("After these loads", MEMORY, cluster.brokers.memory_mib()?);
        Ok(())
    });
    Ok(())
}
