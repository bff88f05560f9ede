//! The warning about a group whose messages keep becoming dead letters. The alert `DeadLettersGrowing` in
//! examples/prometheus/alerts.yml has the same thresholds.

use mqcontainer_protocol::ids::Millis;

use super::{AdminClient, Broker, DeadLetterQueue, Error, Finding, QueueRange, Subject};

/// The period in which dead letters are counted.
const RECENT_MILLIS: i64 = 3_600_000;
/// The number of recent dead letters from which a group is reported. A few poison messages are normal.
const RECENT_MIN: i64 = 10;
/// The warning ends after this time without a new dead letter.
const QUIET_MILLIS: i64 = 15 * 60_000;

impl AdminClient {
    /// Returns the offset at which the recent messages of a dead letter queue begin. A slave is not asked, because it may
    /// refuse the search. The callers already report that its master is missing.
    pub(super) async fn first_recent_offset(
        &self,
        broker: &Broker,
        topic: &str,
        range: &QueueRange,
    ) -> Result<i64, Error> {
        let since = self.now().0 - RECENT_MILLIS;
        if !broker.is_master() || range.last_stored_at < Some(since) {
            return Ok(range.max_offset);
        }
        let offset = self.offset_at(broker, topic, range.queue, Millis(since)).await?;
        Ok(offset.max(range.min_offset).min(range.max_offset))
    }
}

impl DeadLetterQueue {
    /// Returns a warning if the group's messages keep becoming dead letters.
    #[doc(hidden)]
    pub fn growth_warning(&self, now: Millis) -> Option<Finding> {
        let DeadLetterQueue { group, recent, last_stored_at, .. } = self;
        (*recent >= RECENT_MIN && *last_stored_at >= Some(now.0 - QUIET_MILLIS)).then(|| {
            let description =
                format!("messages of the group {group} keep becoming dead letters: {recent} in the last hour");
            Finding::warning(Subject::Group(group.clone()), description)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_dead_letters_that_still_arrive_cause_a_warning() {
        let warns = |recent, now| {
            let queue = DeadLetterQueue { recent, pending: 1_000, last_stored_at: Some(0), ..Default::default() };
            queue.growth_warning(Millis(now)).is_some()
        };
        assert!(warns(RECENT_MIN, QUIET_MILLIS));
        assert!(!warns(RECENT_MIN - 1, 0));
        assert!(!warns(RECENT_MIN, QUIET_MILLIS + 1));
    }
}
