//! The timeout of a send. A broker may hold a send for `slaveTimeout` or `syncFlushTimeout`, and giving up first would
//! repeat a message that it has stored.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

/// How long a broker may hold a send by default.
const DURABILITY_WAIT: Duration = Duration::from_secs(5);
/// The most that a broker's settings add to the timeout.
pub(super) const DURABILITY_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// Waits for `timeout` plus the time for which the broker may hold a send, and returns that sum. Only a send that
/// outlasts the default queries the broker's `config`. That query must end within `timeout`, and is empty if it fails.
pub(super) async fn elapse(timeout: Duration, config: impl Future<Output = BTreeMap<String, String>>) -> Duration {
    sleep(DURABILITY_WAIT).await;
    let (config, ()) = tokio::join!(config, sleep(timeout));
    let millis = |key: &str| config.get(key).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    let wait = Duration::from_millis(millis("slaveTimeout").max(millis("syncFlushTimeout")));
    let wait = wait.clamp(DURABILITY_WAIT, DURABILITY_WAIT_MAX);
    sleep(wait.saturating_sub(DURABILITY_WAIT)).await;
    timeout.saturating_add(wait)
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::pin::pin;

    use super::*;

    async fn assert_elapses_after(seconds: u64, config: impl Future<Output = BTreeMap<String, String>>) {
        let mut elapsed = pin!(elapse(Duration::from_secs(3), config));
        assert!(tokio::time::timeout(Duration::from_secs(seconds - 1), &mut elapsed).await.is_err());
        assert_eq!(tokio::time::timeout(Duration::from_secs(2), elapsed).await.unwrap().as_secs(), seconds);
    }

    #[tokio::test(start_paused = true)]
    async fn a_send_outwaits_the_settings_of_a_broker_that_responds() {
        let config = |key: &str, millis: &str| ready(BTreeMap::from([(key.to_owned(), millis.to_owned())]));
        assert_elapses_after(23, config("slaveTimeout", "20000")).await;
        assert_elapses_after(63, config("syncFlushTimeout", "60000")).await;
        assert_elapses_after(8, config("slaveTimeout", "10")).await;
        let hung = async {
            sleep(Duration::from_secs(3)).await;
            BTreeMap::new()
        };
        assert_elapses_after(8, hung).await;
    }
}
