//! A well-behaved client that uses its own connections and must not be affected by the misbehaving ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use mqcontainer_protocol::ids::QueueOffset;
use tokio::task::JoinHandle;

use crate::support::{TestClient, TestResult, until};

/// A client that alternates between sending and pulling until it is stopped.
pub struct HealthyClient {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicUsize>,
    task: JoinHandle<Result<(), String>>,
}

impl HealthyClient {
    pub fn start(broker: &str) -> HealthyClient {
        let (stop, rounds) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (stopped, round_counter, broker) = (Arc::clone(&stop), Arc::clone(&rounds), broker.to_owned());
        let task = tokio::spawn(async move {
            let peer = TestClient::new();
            while !stopped.load(Ordering::SeqCst) {
                let round = round_counter.load(Ordering::SeqCst);
                let result = one_round(&peer, &broker, round).await.map_err(|error| format!("round {round}: {error}"));
                result.inspect_err(|error| eprintln!("the healthy client failed in {error}"))?;
                round_counter.store(round + 1, Ordering::SeqCst);
            }
            Ok(())
        });
        HealthyClient { stop, rounds, task }
    }

    /// Waits until the client completes a round that started after this call.
    pub async fn wait_for_progress(&self) {
        let wanted = self.rounds.load(Ordering::SeqCst) + 2;
        let has_progressed = || async { self.rounds.load(Ordering::SeqCst) >= wanted || self.task.is_finished() };
        until("the healthy client makes progress", has_progressed).await;
        assert!(!self.task.is_finished(), "the healthy client failed; see its error above");
    }

    /// Stops the client and returns the number of completed rounds, or the error if a round failed.
    pub async fn stop(self) -> TestResult<usize> {
        self.stop.store(true, Ordering::SeqCst);
        self.task.await??;
        Ok(self.rounds.load(Ordering::SeqCst))
    }
}

/// Sends one message and pulls it back. No other client writes to this queue.
async fn one_round(peer: &TestClient, broker: &str, round: usize) -> Result<(), String> {
    let body = format!("round {round}");
    let to_text = |error: Box<dyn std::error::Error>| error.to_string();
    let offset = peer.send(broker, "Healthy", &body).await.map_err(to_text)?;
    let expected = i64::try_from(round).map_err(|error| error.to_string())?;
    if offset != QueueOffset(expected) {
        return Err(format!("the message was stored at the unexpected offset {offset:?}"));
    }
    loop {
        let pulled = peer.pull(broker, "Healthy", offset).await.map_err(to_text)?;
        match pulled.as_slice() {
            // A message becomes readable shortly after the send returns.
            [] => tokio::task::yield_now().await,
            [only] if *only == body => return Ok(()),
            other => return Err(format!("pulled {other:?} instead of {body:?}")),
        }
    }
}
