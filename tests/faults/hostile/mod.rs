//! Everything a network can do to the program, while a healthy client works beside it and notices nothing.
//!
//! ```text
//! healthy client  ── send, pull, send, pull ... only success ──────────────────────────────>
//! hostile peers   ── wrong requests │ nonsense │ dripping │ half frames │ unread │ idle ───>
//! the program     ── right code and remark, or closed and logged; memory under its limits; /readyz 200
//! ```

mod connections;
mod descriptors;
mod full_disk;
mod healthy;
mod log_output;
mod memory;
mod program;
mod requests;
mod setup;
mod shutdown;
mod unsupported_data;

use healthy::HealthyClient;
use memory::{CONNECTION_BYTES, MemoryBudget, READ_BYTES};
use mqcontainer::remoting::Limits;
use program::{CONNECTIONS, INBOUND_BYTES, Program};

use crate::support::{Outcome, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_peers_do_not_affect_healthy_clients() -> Outcome<()> {
    let program = Program::start()?;
    let limits = Limits::default();
    let mut memory = MemoryBudget::at_start(&program)?;
    let healthy = HealthyClient::start(&program.default_broker);
    healthy.wait_for_progress().await;

    let request_count = requests::check(&program).await?;
    memory.assert_within("wrong requests", INBOUND_BYTES)?;

    let closed = connections::check_malformed_input_closes(&program).await?;
    wait_for_log_line(&program, "the bytes are not RocketMQ remoting").await;
    wait_for_log_line(&program, "a client with TLS switched on").await;
    healthy.wait_for_progress().await;
    memory.assert_within("nonsense", 0)?;

    connections::drip_frame(&program).await?;
    wait_for_log_line(&program, "reason=\"slow_frame\"").await;

    if let Some(idle) = connections::idle_connections(&program).await? {
        healthy.wait_for_progress().await;
        memory.assert_within("idle connections", CONNECTIONS * CONNECTION_BYTES)?;
        connections::wait_until_all_closed("idle connections", idle).await;
    }
    wait_for_log_line(&program, "reason=\"idle\"").await;

    let partial = connections::partial_frames(&program).await?;
    healthy.wait_for_progress().await;
    memory.assert_within("half frames", limits.partial_bytes + partial.len() * READ_BYTES)?;
    connections::wait_until_all_closed("half frames", partial).await;

    connections::send_large_messages(&program).await?;
    let unread = connections::non_reading_connections(&program).await?;
    healthy.wait_for_progress().await;
    memory.assert_within("answers that nobody reads", limits.outbound_bytes)?;
    wait_for_log_line(&program, "reason=\"slow_peer\"").await;
    drop(unread);

    let rounds = healthy.stop().await?;
    let (status, ready) = program.http_get("/readyz").await?;
    assert_eq!(status, 200, "{ready}");
    let log = program.log()?;
    assert!(!log.contains("panicked"), "{log}");
    assert!(log.lines().count() < 2_000, "a peer can fill the log: {} lines", log.lines().count());
    eprintln!(
        "{request_count} requests answered, {closed} connections of nonsense closed, {rounds} rounds of the healthy client"
    );
    program.stop()
}

/// Waits for a line of the program's log.
async fn wait_for_log_line(program: &Program, text: &str) {
    until(&format!("{text:?} in the log"), || async { program.log().is_ok_and(|log| log.contains(text)) }).await;
}
