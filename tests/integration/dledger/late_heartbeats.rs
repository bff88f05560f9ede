//! Sends to a leader whose lease has expired, but which has not stepped down yet.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use tokio::task::coop::unconstrained;

use super::group::Group;
use super::{TOPIC, response_code, send_to_new_leader};
use crate::support::clock::SkippingClock;
use crate::support::{TestClient, TestResult};

/// The timeouts are so long that only skipping the clock ends them.
const SETTINGS: &str = "raft.election_timeout_millis = [120000, 130000]\nhaHousekeepingInterval = 3600000";
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);
const LEASE: Duration = Duration::from_secs(108);
/// More than one turn handles.
const HELD_SENDS: i64 = 200;

#[apply(simulated_test!)]
async fn sends_wait_until_the_lease_is_renewed_or_the_leader_steps_down() -> TestResult<()> {
    let (client, clock) = (TestClient::new(), Arc::new(SkippingClock::default()));
    let mut group = Group::new(2, SETTINGS)?.with_clock(Arc::<SkippingClock>::clone(&clock));
    group.start_all().await?;
    let leader = group.leader(&[0, 1]).await;
    let address = group.address(leader);
    send_to_new_leader(&client, &address, TOPIC, "first").await?;
    let send = || client.send(&address, TOPIC, "late");
    // The response shows that the broker has seen the earlier requests of the connection.
    let query = || client.call(&address, Command { code: request::GET_BROKER_CONFIG, ..Command::default() });

    group.set_isolated(leader, true);
    clock.advance(LEASE);
    let sends = unconstrained(try_join_all((0..HELD_SENDS).map(|_| send())));
    let (offsets, _) =
        tokio::try_join!(biased; sends, async { query().await.inspect(|_| group.set_isolated(leader, false)) })?;
    assert_eq!(offsets, Vec::from_iter((1..=HELD_SENDS).map(QueueOffset)));

    group.set_isolated(leader, true);
    clock.advance(LEASE);
    let (refused, queried) = tokio::join!(biased; send(), async {
        query().await.inspect(|_| clock.advance(ELECTION_TIMEOUT.saturating_sub(LEASE)))
    });
    queried?;
    assert_eq!(response_code(&*refused.unwrap_err()), Some(response::SERVICE_NOT_AVAILABLE));
    group.stop_all().await;
    Ok(())
}
