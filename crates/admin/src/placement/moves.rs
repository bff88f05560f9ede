//! Carries out the moves of masters. Each is a handover, in which the master lets its successor catch up first.

use std::time::Duration;

use mqcontainer_protocol::body::maintenance::MasterMove;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::headers::placement::TransferLeadershipRequest;

use super::Mode;
use super::spread::Move;
use crate::client::{command, concurrently};
use crate::{AdminClient, Error, ReplicaGroup};

/// How long a successor may take to register as the master.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a command waits for the registration of a master that is already elected.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often the wait for a successor looks for a failed link, which the hosts report only after some seconds.
const LINK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How often a rebalance requests a move. A refusal may be outdated by the next heartbeat, as after a maintenance.
const ATTEMPTS_MAX: u32 = 3;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl AdminClient {
    /// Carries out `moves` concurrently, and returns the result of each.
    #[doc(hidden)]
    pub async fn move_masters(&self, moves: &[Move<'_>]) -> Vec<MasterMove> {
        let attempts = Vec::from_iter(moves.iter().map(|planned| self.move_with_retries(*planned)));
        concurrently(attempts).await
    }

    async fn move_with_retries(&self, planned: Move<'_>) -> MasterMove {
        let mut result = self.request_move(planned, planned.to.failed_link.clone()).await;
        for _ in 1..ATTEMPTS_MAX {
            if result.as_ref().err().is_none_or(Error::is_denial) {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            // A configured preference may have caused the same move.
            result = match self.has_moved(planned).await {
                true => Ok(()),
                false => self.request_move(planned, self.fetch_failed_link(planned).await).await,
            };
        }
        if result.is_ok() {
            result = self.await_move(planned).await;
        }
        MasterMove { error: result.err().map(|error| error.to_string()), ..planned.describe() }
    }

    /// Requests a handover, and waits until the successor is registered as the master.
    #[doc(hidden)]
    pub async fn move_master(&self, planned: Move<'_>) -> Result<(), Error> {
        self.request_move(planned, planned.to.failed_link.clone()).await?;
        self.await_move(planned).await
    }

    /// A leader accepts the request in spite of a failed link, and then waits for that link.
    async fn request_move(&self, planned: Move<'_>, failed_link: Option<String>) -> Result<(), Error> {
        if let Some(link) = failed_link {
            return Err(Error::Unavailable(link));
        }
        let Move { group, from, to } = planned;
        let id = to.id.ok_or_else(|| Error::Invalid(format!("{} cannot be elected", to.broker)))?;
        if group.mode == Mode::Dledger {
            let header = TransferLeadershipRequest { member: id };
            self.call(&from.broker, command(own::TRANSFER_LEADERSHIP, |ext| header.encode(ext))).await?;
        } else {
            let replicas = ReplicaGroup { primary: from.broker.clone(), others: Vec::new() };
            self.controller_of(&replicas).await?.elect(&from.broker.cluster, &group.name, id).await?;
        }
        Ok(())
    }

    async fn await_move(&self, planned: Move<'_>) -> Result<(), Error> {
        let started_at = self.clock.monotonic();
        let mut checked_at = started_at;
        while !self.has_moved(planned).await {
            let now = self.clock.monotonic();
            if now >= started_at + MOVE_TIMEOUT {
                return Err(Error::Unavailable(format!(
                    "{} has not become the master; check that all other replicas can connect to it",
                    planned.to.broker
                )));
            }
            if now >= checked_at + LINK_CHECK_INTERVAL {
                if let Some(link) = self.fetch_failed_link(planned).await {
                    return Err(Error::Unavailable(link));
                }
                checked_at = self.clock.monotonic();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the failed link that stands in the way of a move now, if the replicas report one.
    async fn fetch_failed_link(&self, planned: Move<'_>) -> Option<String> {
        let group = self.survey_group(&planned.group.name).await.ok()??;
        group.replicas.into_iter().find(|replica| replica.broker.address == planned.to.broker.address)?.failed_link
    }

    /// Waits until the NameServers list the master that was elected at `address`, and its predecessor as a slave. The
    /// election is over by then, so this gives up without an error.
    #[doc(hidden)]
    pub async fn await_registrations(&self, name: &str, address: &str) {
        let deadline = self.clock.monotonic() + REGISTRATION_TIMEOUT;
        while let Ok(group) = self.replica_group(name).await
            && self.clock.monotonic() < deadline
        {
            if group.master().is_ok_and(|master| master.address == address) {
                // A survey waits for the former master.
                let _survey = self.survey_group(name).await;
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn has_moved(&self, planned: Move<'_>) -> bool {
        let group = self.replica_group(&planned.group.name).await;
        group.is_ok_and(|group| group.master().is_ok_and(|master| master.address == planned.to.broker.address))
    }
}
