//! However the program is asked to end, it saves all that can be saved, and says what could not be.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use rustix::process::Signal;

use crate::hostile::small::Small;
use crate::support::process::Process;
use crate::support::{Outcome, Peer};

/// Saved by nothing but an ordered stop.
const SELDOM: &str = "flushConsumerOffsetInterval = \"1h\"\n";

/// A message, and a consumer that has read it.
async fn consume(peer: &Peer, broker: &str) -> Outcome<()> {
    peer.send(broker, "T", "x").await?;
    let mut commit = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    for (field, value) in [("consumerGroup", "readers"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")] {
        commit.ext.set(field, value);
    }
    peer.call(broker, commit).await?;
    Ok(())
}

fn start(small: &Small, before: &str) -> Outcome<Process> {
    let log = std::fs::File::create(small.file("log"))?;
    Process::start(small.command(before, "info").stderr(log))
}

#[tokio::test]
async fn a_terminal_that_goes_away_is_an_ordered_stop() -> Outcome<()> {
    let small = Small::new("", SELDOM)?;
    let process = start(&small, "")?;
    consume(&Peer::new(), &small.brokers[0]).await?;
    process.signal(Signal::HUP)?;
    assert!(process.ended()?.success());
    assert!(small.read("first/config/consumerOffset.json")?.contains("T@readers"));
    assert!(!small.file("first/abort").exists());
    Ok(())
}

/// `nohup` ignores SIGHUP for the program; and who is used to a JVM asks with SIGQUIT for its threads.
#[tokio::test]
async fn signals_that_are_not_to_end_it_do_not() -> Outcome<()> {
    let small = Small::new("", "")?;
    let process = start(&small, "trap '' HUP; ")?;
    for signal in [Signal::HUP, Signal::QUIT] {
        process.signal(signal)?;
        Peer::new().send(&small.brokers[0], "T", "x").await?;
    }
    process.stop()
}

#[tokio::test]
async fn a_file_that_cannot_be_saved_keeps_nothing_else_from_it() -> Outcome<()> {
    let small = Small::new("", SELDOM)?;
    let process = start(&small, "")?;
    consume(&Peer::new(), &small.brokers[0]).await?;
    // New content is written beside the file first.
    std::fs::create_dir(small.file("first/config/topics.json.new"))?;
    process.signal(Signal::TERM)?;
    assert_eq!(process.ended()?.code(), Some(3));
    let log = small.read("log")?;
    assert!(log.contains("not saved: DefaultCluster_first_0: topics.json: "), "{log}");
    assert!(small.read("first/config/consumerOffset.json")?.contains("T@readers"));
    assert!(!small.file("first/abort").exists(), "the log was not closed");
    Ok(())
}
