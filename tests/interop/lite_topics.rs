//! Lite topics with the requests of Java's Proxy and of mqadmin, in a store that changes hands.

use crate::server::{Broker, Implementation};
use crate::store_swap::start;
use crate::{run, toolchain};

#[test]
fn lite_topics_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::replica("broker-a", 0, "enableLmq=true\nenableMultiDispatch=true", directory.path());
    for (incarnation, peer) in
        [Implementation::Native, Implementation::Java, Implementation::Native, Implementation::Native]
            .into_iter()
            .enumerate()
    {
        if incarnation == 3 {
            // The last one makes the queues of what both have written into the log.
            std::fs::remove_dir_all(broker.store.join("consumequeue")).unwrap();
        }
        let server = start(java, peer, directory.path(), &broker);
        run::java(java, &server, "LiteTopics", &[&incarnation.to_string()]);
        server.stop();
    }
}
