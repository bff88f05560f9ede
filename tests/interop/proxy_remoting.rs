//! Java's client of the remoting protocol that knows only the Proxy's address. Its administrator goes to the NameServer.

use crate::grpc::deployment::{Deployment, Layout};
use crate::{run, toolchain};

#[test]
fn beside_brokers() {
    let Some(java) = toolchain::java() else { return };
    let deployment = Deployment::start(Layout::Beside).unwrap();
    let names = "transaction.checked send.batch send.auto_topic send.max_size fields.all pull.held lite.commit \
                 offsets.range offsets.by_time orderly.give_up retry.dead_letter reply.answered sql92.wrong \
                 rebalance.notified admin.reset_offset admin.connections admin.running_info";
    run::scenarios_through(java, &deployment.proxy(), &deployment.remoting, false, names);
}

#[test]
fn alone_before_a_java_broker_with_tls() {
    let (Some(java), Some(deployment)) = (toolchain::java(), Deployment::start(Layout::BeforeJava)) else { return };
    let names = "send.batch send.oneway consume.tags orderly.give_up retry.once admin.running_info";
    run::scenarios_through(java, &deployment.proxy(), &deployment.remoting, true, names);
}
