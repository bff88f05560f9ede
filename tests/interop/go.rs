//! Tests with the stock Go client.

use std::process::Command;

use crate::server::{self, Broker, implementation_under_test};
use crate::store_swap::start;
use crate::{run, toolchain};

#[test]
fn go_client_sends_and_consumes() {
    let (Some(java), Some(go)) = (toolchain::java(), toolchain::go()) else { return };
    let server = server::shared(java);
    let mut command = Command::new(go);
    // The arguments are the NameServer, the topic and the number of messages for each way of sending.
    command.args([&server.namesrv, "GoTopic", "50"]).env("HOME", server.directory());
    run::assert_passes(command, &server);
}

#[test]
fn slow_go_client_supports_filters_request_reply_and_traces() {
    let (Some(java), Some(go)) = (toolchain::java(), toolchain::go()) else { return };
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::replica("broker-a", 0, "traceTopicEnable=true", directory.path());
    let server = start(java, implementation_under_test(), directory.path(), &broker);
    let mut command = Command::new(go);
    // `kinds` selects the program's checks of filters, request-reply messages and traces.
    command.args([&server.namesrv, "Go", "10", "kinds"]).env("HOME", server.directory());
    run::assert_passes(command, &server);
}
