//! Tests of the Java remoting client when it knows only the Proxy's address. The admin client still uses the
//! NameServer.
//!
//! Each scenario name selects a check in the Java test program `Scenarios`.

use crate::grpc::deployment::{Deployment, Layout};
use crate::{run, toolchain};

#[test]
fn with_a_proxy_colocated_with_brokers() {
    let Some(java) = toolchain::java() else { return };
    let deployment = Deployment::start(Layout::Colocated).unwrap();
    let scenario_names = "transaction.checked send.batch send.auto_topic send.max_size fields.all pull.held lite.commit \
         offsets.range offsets.by_time orderly.give_up retry.dead_letter reply.answered sql92.wrong \
         rebalance.notified admin.reset_offset admin.connections admin.running_info";
    let uses_tls = false;
    run::scenarios_through_proxy(java, &deployment.proxy(), &deployment.remoting, uses_tls, scenario_names);
}

#[test]
fn slow_with_a_standalone_tls_proxy_and_a_java_broker() {
    let (Some(java), Some(deployment)) = (toolchain::java(), Deployment::start(Layout::StandaloneWithJava)) else {
        return;
    };
    let scenario_names = "send.batch send.oneway consume.tags orderly.give_up retry.once admin.running_info";
    let uses_tls = true;
    run::scenarios_through_proxy(java, &deployment.proxy(), &deployment.remoting, uses_tls, scenario_names);
}
