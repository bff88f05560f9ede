//! The Java client of RocketMQ 5.5.1.

use crate::server::{self, Broker, Implementation, MESSAGE_DELAY_LEVEL};
use crate::{run, store_swap, toolchain};

#[test]
fn batch_deletions_and_lite_notifications_work() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::replica("broker-a", 0, "", directory.path());
    let server = store_swap::start(java, Implementation::Native, directory.path(), &broker);
    run::java_5_5_1(java, &server, "NewRequests", &[]);
}

#[test]
fn slow_the_client_sends_consumes_and_queries() {
    let Some(java) = toolchain::java() else { return };
    let arguments = [MESSAGE_DELAY_LEVEL, "threads=6", "send", "consume", "pull", "query"];
    run::java_5_5_1(java, &server::shared(java), "Scenarios", &arguments);
}
