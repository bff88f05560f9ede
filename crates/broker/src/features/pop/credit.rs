//! Applies a group's rate limit or pause (`broker/tables/rate/`) to the polls that a read is planned for. A poll
//! without credit is left out of the read, so none of its messages is leased and no invisible time starts.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::ids::QueueId;

use super::Context;
use super::long_poll::{Poll, PollKind};
use crate::tables::offsets::TopicGroup;
use crate::tables::rate::Claimant;

/// The credit of one read while it is planned.
pub(super) struct ReadCredit {
    is_limited: bool,
    /// The values of `Poll::queue` for which there is no more credit in this turn.
    refused: BTreeSet<Option<QueueId>>,
    /// The number of messages for which credit was taken.
    pub taken: usize,
}

impl ReadCredit {
    pub(crate) fn new(group: &SubscriptionGroupConfig, cx: &Context<'_>) -> ReadCredit {
        ReadCredit { is_limited: cx.throttles.applies_to(group), refused: BTreeSet::new(), taken: 0 }
    }

    /// A peek consumes nothing. Neither does a notification, but it takes its turn like a pop, because its client
    /// would otherwise be told of messages that it cannot get.
    fn applies_to(&self, poll: &Poll) -> bool {
        self.is_limited && poll.kind != PollKind::Peek
    }

    /// Returns whether an earlier poll of the same queues has been refused, so that this one need not ask.
    pub(crate) fn is_refused(&self, poll: &Poll) -> bool {
        self.applies_to(poll) && self.refused.contains(&poll.queue)
    }

    /// Returns how many messages a poll may read, or `None` if it must wait. `available` is at least 1.
    pub(crate) fn take(
        &mut self,
        topic_group: &TopicGroup,
        poll: &Poll,
        available: usize,
        cx: &mut Context<'_>,
    ) -> Option<usize> {
        if !self.applies_to(poll) {
            return Some(poll.messages_max);
        }
        let claimant = Claimant::Pop { topic: Arc::clone(&topic_group.topic), queue: poll.queue };
        let wanted = poll.messages_max.min(available);
        let messages = cx.throttles.take(cx.broker.time.steady, &topic_group.group, claimant, wanted);
        match messages {
            Some(messages) => self.taken += messages,
            None => _ = self.refused.insert(poll.queue),
        }
        messages
    }
}
