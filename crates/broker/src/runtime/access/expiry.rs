//! Ends the old passwords of users when their time is over. Every replica does so by its own clock.

use std::time::Duration;

use super::UserService;

/// The longest wait before the wall clock is read again, because it may jump.
const CLOCK_CHECK_MILLIS: i64 = 1_000;

impl UserService {
    /// Runs until the future is dropped.
    pub(super) async fn expire_old_passwords(&self) {
        let mut snapshots = self.storage.subscribe();
        loop {
            let Some(expiry) = self.storage.snapshot().user_set.next_password_expiry() else {
                match snapshots.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            };
            let mut wait_millis = expiry.0.saturating_sub(self.env.clock.now_millis()).min(CLOCK_CHECK_MILLIS);
            if wait_millis <= 0 {
                // Every update removes the expired passwords. If this one fails, the next iteration repeats it.
                let _update_result = self.storage.update(|_, _| ()).await;
                wait_millis = CLOCK_CHECK_MILLIS;
            }
            let wait = Duration::from_millis(wait_millis.unsigned_abs());
            let _wait_result = tokio::time::timeout(wait, snapshots.changed()).await;
        }
    }
}
