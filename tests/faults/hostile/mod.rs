//! Tests with misbehaving peers and a failing environment. The main test runs a healthy client alongside the
//! misbehaving peers, and that client must not be affected.
//!
//! ```text
//! healthy client  ── send, pull, send, pull ... every request succeeds ────────────────────────────────────>
//! hostile peers   ── invalid requests │ malformed input │ slow frame │ idle │ partial frames │ not reading ─>
//! the server      ── correct code and remark, or closes and logs; memory within its limits; /readyz 200
//! ```

mod connections;
mod descriptors;
mod extreme_numbers;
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
use mqcontainer_remoting::Limits;
use program::{CONNECTIONS, INBOUND_BYTES, Program};

use crate::support::{TestResult, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_peers_do_not_affect_healthy_clients() -> TestResult<()> {
    let program = Program::start();
    let limits = Limits::default();
    let mut memory = MemoryBudget::at_start(&program)?;
    let healthy = HealthyClient::start(&program.default_broker);
    healthy.wait_for_progress().await;

    let request_count = requests::check(&program).await?;
    memory.raise_and_check("invalid requests", INBOUND_BYTES)?;

    let closed = connections::check_malformed_input_closes(&program).await?;
    wait_for_log_line(&program, "the bytes are not RocketMQ remoting").await;
    healthy.wait_for_progress().await;
    memory.raise_and_check("malformed input", 0)?;

    connections::drip_frame(&program).await?;
    wait_for_log_line(&program, "reason=\"slow_frame\"").await;

    if let Some(idle) = connections::idle_connections(&program).await? {
        healthy.wait_for_progress().await;
        memory.raise_and_check("idle connections", CONNECTIONS * CONNECTION_BYTES)?;
        connections::wait_until_all_closed("idle connections", idle).await;
    }
    wait_for_log_line(&program, "reason=\"idle\"").await;

    let partial = connections::partial_frames(&program).await?;
    healthy.wait_for_progress().await;
    memory.raise_and_check("partial frames", limits.partial_bytes + partial.len() * READ_BYTES)?;
    connections::wait_until_all_closed("partial frames", partial).await;

    connections::send_large_messages(&program).await?;
    let non_reading = connections::non_reading_connections(&program).await?;
    healthy.wait_for_progress().await;
    memory.raise_and_check("unread responses", limits.outbound_bytes)?;
    wait_for_log_line(&program, "reason=\"slow_peer\"").await;
    drop(non_reading);

    let rounds = healthy.stop().await?;
    let (status, readiness_report) = program.http_get("/readyz").await?;
    assert_eq!(status, 200, "{readiness_report}");
    let log = program.log()?;
    assert!(!log.contains("panicked"), "{log}");
    assert!(log.lines().count() < 2_000, "peers were able to flood the log: {} lines", log.lines().count());
    eprintln!(
        "{request_count} requests checked, {closed} connections closed for malformed input, {rounds} rounds of the \
         healthy client"
    );
    program.stop();
    Ok(())
}

/// Waits until the server's log contains `text`.
async fn wait_for_log_line(program: &Program, text: &str) {
    until(&format!("{text:?} in the log"), || async { program.log().is_ok_and(|log| log.contains(text)) }).await;
}
