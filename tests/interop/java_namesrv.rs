//! Tests of mqcontainer brokers that register with a Java NameServer, through which the clients find them.

use crate::server::{Broker, Server, skip_with_java_peer};
use crate::{run, toolchain};

#[test]
fn brokers_are_used_through_a_java_namesrv() {
    let Some(java) = toolchain::java() else { return };
    if skip_with_java_peer() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let namesrv = Server::java_namesrv(java, directory.path());
    // broker-b also has an unreachable address for clients in the network `outside`. The Java NameServer ignores such
    // per-network addresses, so the clients get the broker's normal address.
    let with_network = Broker::replica("broker-b", 0, "networks.addresses=outside=127.0.0.1:1", directory.path());
    let brokers = vec![Broker::new("broker-a", directory.path()), with_network];
    let server = Server::native(directory.path(), brokers, Some(&namesrv.namesrv));
    // These are names of checks in the Java test program `Scenarios`.
    run::scenarios(java, &server, &["send", "consume.tags", "consume.goes_on", "admin.delete_topic"]);
}
