//! Lite topics with the requests of Java's Proxy and of mqadmin, in a store that changes hands.

use crate::server::{Broker, Peer};
use crate::store_swap::start;
use crate::{run, toolchain};

#[test]
fn lite_topics_go_to_java_and_back() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::replica("broker-a", 0, "enableLmq=true\nenableMultiDispatch=true", directory.path());
    for (life, peer) in [Peer::Ours, Peer::Java, Peer::Ours, Peer::Ours].into_iter().enumerate() {
        if life == 3 {
            // The last one makes the queues of what both have written into the log.
            std::fs::remove_dir_all(broker.store.join("consumequeue")).unwrap();
        }
        let server = start(java, peer, directory.path(), &broker);
        run::java(java, &server, "LiteTopics", &[&life.to_string()]);
        server.stop();
    }
}
