//! Watches users and policies for changes, so that a long poll or stream ends when its user loses a right.
//!
//! Local users belong to brokers in this process, and remote users to brokers in other processes.

use std::future::pending;

use futures_util::future::{BoxFuture, select_all};

use super::decision::Denial;
use super::remote_users::REFRESH_INTERVAL;
use super::requester::ClientRequester;
use super::{Access, Requester};
use crate::Error;
use crate::routes::Master;

impl Access {
    /// Waits until the users and policies of the broker `master` no longer allow the request, and returns the error for
    /// the client. If `master` is `None`, waits until no broker allows it. This method is cancel safe.
    pub(crate) async fn wait_until_revoked(&self, requester: &Requester, master: Option<&Master>) -> Error {
        match requester {
            // The future is boxed, so that its size does not add to every long poll while access control is off.
            Requester::Client(client) => Box::pin(self.wait_for_denial(client, master)).await,
            _ => pending().await,
        }
    }

    async fn wait_for_denial(&self, client: &ClientRequester, master: Option<&Master>) -> Error {
        let mut changes = self.changes.subscribe();
        loop {
            match master.map_or_else(
                || self.decide_by_any_broker(client),
                |master| self.decide_with_broker_users(client, master),
            ) {
                // Keep waiting if the broker's user table is unavailable, as during its restart. This is safe, because
                // the request is checked again before any message is delivered.
                Ok(()) | Err(Denial::UsersUnavailable) => {}
                Err(denial) => return self.refuse(client, denial),
            }
            // This cannot fail, because `self` holds the sender.
            let _wait_result = changes.changed().await;
        }
    }

    /// Keeps the cached users current and notifies the subscribers of `self.changes` of every change. The future
    /// never completes.
    pub(crate) async fn watch_user_changes(&self) {
        tokio::join!(self.watch_local_users(), self.refresh_remote_users());
    }

    async fn watch_local_users(&self) {
        loop {
            // Subscribe to the sources of changes before notifying the subscribers of `self.changes`, so that no change
            // is missed.
            let mut changes: Vec<BoxFuture<'_, ()>> = vec![Box::pin(self.local_brokers.next_change())];
            if let Some(mut files) = self.acl_files.as_ref().map(|files| files.subscribe()) {
                changes.push(Box::pin(async move { _ = files.changed().await }));
            }
            // The brokers' users matter only if the Proxy or a broker in this process requires credentials.
            if self.any_requires_credentials() {
                for broker in self.local_brokers.all().iter() {
                    changes.push(Box::pin(broker.next_change()));
                }
            }
            self.changes.send_replace(());
            select_all(changes).await;
        }
    }

    /// Periodically fetches the remote users that are still in use, and notifies the subscribers of `self.changes` if
    /// an account has changed.
    async fn refresh_remote_users(&self) {
        if !self.settings.authenticates {
            return;
        }
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            let users = self.remote_users.retain_used();
            if !users.is_empty()
                && let Some(masters) = self.remote_masters().await
                && self.remote_users.refresh(&users, &masters).await
            {
                self.changes.send_replace(());
            }
        }
    }
}
