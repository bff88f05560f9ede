//! Lite topic tests that use the requests of the Java Proxy and mqadmin, on a store that mqcontainer and Java open in
//! turn.

use crate::server::{Broker, Implementation};
use crate::store_swap::start;
use crate::{run, toolchain};

#[test]
fn slow_lite_topics_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::replica("broker-a", 0, "enableLmq=true\nenableMultiDispatch=true", directory.path());
    for (round, implementation) in
        [Implementation::Native, Implementation::Java, Implementation::Native, Implementation::Native]
            .into_iter()
            .enumerate()
    {
        if round == 3 {
            // The last broker must rebuild the consume queues from a commit log that both implementations have written.
            std::fs::remove_dir_all(broker.store.join("consumequeue")).unwrap();
        }
        let server = start(java, implementation, directory.path(), &broker);
        // In each round, this Java program sends to two lite topics, pops from one, and leaves a message for the next
        // round.
        run::java(java, &server, "LiteTopics", &[&round.to_string()]);
        server.stop();
    }
}
