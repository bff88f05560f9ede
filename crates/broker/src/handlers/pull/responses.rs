//! Builds the response to a pull: its code, its next offset, and the broker that the consumer should pull from next.

use bytes::Bytes;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::{Command, ExtFields};
use mqcontainer_protocol::headers::pull::PullResponse;
use mqcontainer_protocol::ids::{BrokerId, QueueOffset};
use mqcontainer_store::{GetStatus, ReadResult};

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::pull::long_poll::{Pull, PullResponsePolicy, SlavePullPolicy};

/// Capacity preallocated for a response header: the number of fields, and the bytes for their names and typical values.
const HEADER_FIELDS: usize = 6;
const HEADER_BYTES: usize = 160;

/// The `suggestWhichBrokerId` value that directs a consumer to the master.
const MASTER_ID: i64 = BrokerId::MASTER.0;

impl HaState {
    /// Returns whether this broker's queues may still lack messages that another broker of the group has already
    /// delivered to consumers. If so, a consumer that is ahead of this broker must not be rewound.
    ///
    /// In Controller mode, this is the case while the broker may not act as master (is fenced), or has not yet
    /// dispatched the records of earlier masters to its consume queues.
    ///
    /// In a DLedger group, only the leader's queues count as complete. The leader must hold its lease, must have
    /// committed an entry of its own term, and must have dispatched everything that is committed.
    pub(crate) fn may_have_incomplete_queues(&self, context: &BrokerContext) -> bool {
        if let Some(replica) = self.controller_replica() {
            return self.is_fenced(context) || !replica.has_dispatched_earlier_epochs(context.view.dispatched());
        }
        let Some(member) = &self.log.raft_member else { return false };
        let committed = member.raft().committed();
        let has_committed_in_epoch = self.log.epoch_log.epochs().newest().is_some_and(|epoch| committed > epoch.start);
        !(member.has_leader_lease() && has_committed_in_epoch && context.view.dispatched() >= committed)
    }
}

/// Decides which broker the consumer should pull from next, and whether its offset may be corrected. Java's
/// BrokerContainer never directs a consumer to a slave; mqcontainer does, like a standalone Java broker.
pub(super) fn response_policy_for(
    ha: &HaState,
    context: &BrokerContext,
    settings: &SubscriptionGroupConfig,
) -> PullResponsePolicy {
    let (hot_read_broker, cold_read_broker) = match context.config.requests.slave_read {
        true => (settings.broker_id, settings.which_broker_when_consume_slowly),
        false => (MASTER_ID, MASTER_ID),
    };
    let slave = context.is_slave().then(|| SlavePullPolicy {
        master_online: ha.is_master_available(context),
        corrects_offsets: context.config.requests.slave_corrects_offsets,
    });
    PullResponsePolicy {
        hot_read_broker,
        cold_read_broker,
        slave,
        may_have_incomplete_queues: ha.may_have_incomplete_queues(context),
    }
}

/// Builds the response for a held pull that is ended without another read.
pub(crate) fn not_found_response(context: &BrokerContext, pull: &Pull) -> Command {
    empty_response(context, pull, response::PULL_NOT_FOUND, "OFFSET_OVERFLOW_ONE", pull.from)
}

/// Builds the response that directs the client to continue at `next` after an offset reset.
pub(crate) fn offset_reset_response(context: &BrokerContext, pull: &Pull, next: QueueOffset) -> Command {
    empty_response(context, pull, response::PULL_OFFSET_MOVED, "OFFSET_RESET", next)
}

/// Builds the response that makes the client pull again at once, from `next`. Unlike after a reset, it keeps the queue.
pub(crate) fn retry_response(context: &BrokerContext, pull: &Pull, next: QueueOffset) -> Command {
    empty_response(context, pull, response::PULL_RETRY_IMMEDIATELY, status_name(GetStatus::NoMatchedMessage), next)
}

fn empty_response(context: &BrokerContext, pull: &Pull, code: i32, status: &str, next: QueueOffset) -> Command {
    let range = context.view.queue_range(&pull.topic, pull.queue);
    let mut response = Command { code, remark: Some(status.to_owned()), ..Command::default() };
    let outcome = PullOutcome { code, suggested_broker: pull.response_policy.hot_read_broker, next };
    outcome.header(pull, range.min, range.max).encode(&mut response.ext);
    response
}

/// Builds the response to a pull from the read result and the records found.
#[must_use]
pub fn pull_response(pull: &Pull, read: &ReadResult, records: Bytes) -> Command {
    let outcome = PullOutcome::from_read(pull, read);
    let remark = Some(status_name(read.status).to_owned());
    let ext = ExtFields::with_capacity(HEADER_FIELDS, HEADER_BYTES);
    let mut response = Command { code: outcome.code, remark, body: records.into(), ext, ..Command::default() };
    outcome.header(pull, read.min, read.max).encode(&mut response.ext);
    response
}

/// The response code, suggested broker and next offset of a pull response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PullOutcome {
    pub(super) code: i32,
    suggested_broker: i64,
    next: QueueOffset,
}

impl PullOutcome {
    /// Derives the outcome from a read (Java: `PullMessageProcessor.composeResponseHeader`,
    /// `DefaultPullMessageResultHandler`, `nextOffsetCorrection`). While its master is online, a slave redirects the
    /// consumer to it unless the read is cold. A slave does not correct an out-of-range consumer offset unless
    /// `offsetCheckInSlave` is set.
    pub(super) fn from_read(pull: &Pull, read: &ReadResult) -> PullOutcome {
        let PullResponsePolicy { hot_read_broker, cold_read_broker, slave, may_have_incomplete_queues } =
            pull.response_policy;
        let code = response_code(read.status, pull.from);
        let mut outcome = PullOutcome {
            code,
            suggested_broker: if read.is_cold { cold_read_broker } else { hot_read_broker },
            next: read.next,
        };
        if may_have_incomplete_queues && code == response::PULL_OFFSET_MOVED && pull.from > read.max {
            (outcome.code, outcome.next) = (response::PULL_NOT_FOUND, pull.from);
        }
        let Some(slave) = slave else { return outcome };
        let found = read.status == GetStatus::Found;
        let has_skipped = matches!(read.status, GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving);
        if !slave.corrects_offsets && !found && !has_skipped {
            outcome.next = pull.from;
        }
        if slave.master_online && !read.is_cold {
            outcome.suggested_broker = MASTER_ID;
            outcome.code = if found { code } else { response::PULL_RETRY_IMMEDIATELY };
        }
        if outcome.code == response::PULL_OFFSET_MOVED && !slave.corrects_offsets {
            // Java always responds with PULL_RETRY_IMMEDIATELY here, which causes a busy loop while the master is
            // offline. In that case this broker uses PULL_NOT_FOUND, so that the pull can be held as a long poll.
            outcome.suggested_broker = hot_read_broker;
            outcome.code =
                if slave.master_online { response::PULL_RETRY_IMMEDIATELY } else { response::PULL_NOT_FOUND };
        }
        outcome
    }

    fn header(self, pull: &Pull, min: QueueOffset, max: QueueOffset) -> PullResponse {
        PullResponse {
            suggest_which_broker_id: self.suggested_broker,
            next_begin_offset: self.next,
            min_offset: min,
            max_offset: max,
            topic_sys_flag: Some(pull.topic_sys_flag),
            group_sys_flag: Some(pull.group_sys_flag),
            ..PullResponse::default()
        }
    }
}

/// Returns the name of Java's `GetMessageStatus`, which is used as the response remark.
fn status_name(status: GetStatus) -> &'static str {
    match status {
        GetStatus::Found => "FOUND",
        GetStatus::NoMatchedMessage => "NO_MATCHED_MESSAGE",
        GetStatus::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
        GetStatus::OffsetFoundNull => "OFFSET_FOUND_NULL",
        GetStatus::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
        GetStatus::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
        GetStatus::OffsetTooSmall => "OFFSET_TOO_SMALL",
        GetStatus::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
    }
}

/// Maps a read status to the response code (Java: `PullMessageProcessor.composeResponseHeader`).
fn response_code(status: GetStatus, requested: QueueOffset) -> i32 {
    match status {
        GetStatus::Found => response::SUCCESS,
        GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving => response::PULL_RETRY_IMMEDIATELY,
        GetStatus::NoMessageInQueue if requested.0 == 0 => response::PULL_NOT_FOUND,
        GetStatus::OffsetFoundNull | GetStatus::OffsetOverflowOne => response::PULL_NOT_FOUND,
        GetStatus::NoMessageInQueue | GetStatus::OffsetOverflowBadly | GetStatus::OffsetTooSmall => {
            response::PULL_OFFSET_MOVED
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::request::RequestId;
    use crate::features::pull::long_poll::{PullCredit, Sharing};
    use crate::handlers::pull::on_empty_pull;
    use crate::messages::action::Action;
    use crate::testing::TestBroker;
    use mqcontainer_auth::RecordScope;
    use mqcontainer_protocol::filter::TagFilter;
    use mqcontainer_protocol::ids::QueueId;

    const MASTER_ONLINE: Option<SlavePullPolicy> =
        Some(SlavePullPolicy { master_online: true, corrects_offsets: false });
    const MASTER_OFFLINE: Option<SlavePullPolicy> =
        Some(SlavePullPolicy { master_online: false, corrects_offsets: false });
    const CORRECTS_OFFSETS: Option<SlavePullPolicy> =
        Some(SlavePullPolicy { master_online: false, corrects_offsets: true });

    /// Builds a pull from offset 5 that suggests broker 0 for hot reads (recent messages) and broker 2 for cold reads
    /// (old messages), as with `slaveReadEnable`.
    fn pull(slave: Option<SlavePullPolicy>, may_have_incomplete_queues: bool) -> Pull {
        Pull {
            request_id: RequestId(1),
            connection: mqcontainer_remoting::ConnectionId(1),
            group: "g".into(),
            topic: "t".into(),
            queue: QueueId(0),
            from: QueueOffset(5),
            messages_max: 1,
            tags: TagFilter::All,
            sql_search: None,
            retry_filter: None,
            scope: RecordScope::default(),
            hold_until: None,
            topic_sys_flag: 0,
            group_sys_flag: 0,
            response_policy: PullResponsePolicy {
                hot_read_broker: 0,
                cold_read_broker: 2,
                slave,
                may_have_incomplete_queues,
            },
            credit: PullCredit::None,
            sharing: Sharing::None,
        }
    }

    /// Returns (response code, suggested broker id, next offset) for a read whose next offset is `max`. `is_cold` is
    /// true for a read of old messages. The codes are 0 SUCCESS, 19 PULL_NOT_FOUND, 20 PULL_RETRY_IMMEDIATELY and 21
    /// PULL_OFFSET_MOVED.
    fn outcome_fields(pull: &Pull, status: GetStatus, is_cold: bool, max: i64) -> (i32, i64, i64) {
        let (min, max) = (QueueOffset(0), QueueOffset(max));
        let read = ReadResult { status, next: max, min, max, messages: Vec::new(), bytes: 0, is_cold };
        let outcome = PullOutcome::from_read(pull, &read);
        (outcome.code, outcome.suggested_broker, outcome.next.0)
    }

    /// Asserts the (response code, suggested broker id, next offset) of a pull from offset 5 in a queue that ends at 9.
    fn check(slave: Option<SlavePullPolicy>, status: GetStatus, cold: bool, expected: (i32, i64, i64)) {
        assert_eq!(outcome_fields(&pull(slave, false), status, cold, 9), expected, "{slave:?} {status:?} {cold}");
    }

    #[test]
    fn a_lagging_member_does_not_rewind_consumers() {
        let check = |may_have_incomplete_queues: bool, status: GetStatus, max: i64, expected: (i32, i64, i64)| {
            assert_eq!(
                outcome_fields(&pull(None, may_have_incomplete_queues), status, false, max),
                expected,
                "{may_have_incomplete_queues} {status:?} {max}"
            );
        };
        check(false, GetStatus::OffsetOverflowBadly, 3, (21, 0, 3));
        check(true, GetStatus::OffsetOverflowBadly, 3, (19, 0, 5));
        check(false, GetStatus::NoMessageInQueue, 0, (21, 0, 0));
        check(true, GetStatus::NoMessageInQueue, 0, (19, 0, 5));
        // Messages below the min offset were deleted on all members, so even a lagging one moves the consumer forward.
        check(true, GetStatus::OffsetTooSmall, 9, (21, 0, 9));
    }

    #[test]
    fn a_leader_deposed_during_a_pull_does_not_rewind_the_consumer() {
        let (mut broker, mut actions) = (TestBroker::new(), Vec::new());
        let (core, zero) = (&mut broker.machine.core, QueueOffset(0));
        (core.ha.log, _) = mqcontainer_quorum::testing::single_voter_leader(broker.now.steady);
        core.handle_raft_event(
            broker.now.wall,
            mqcontainer_raft::Event::DiskFailed { reason: String::new() },
            &mut Vec::new(),
        );
        let status = GetStatus::NoMessageInQueue;
        let read =
            ReadResult { status, next: zero, min: zero, max: zero, messages: Vec::new(), bytes: 0, is_cold: false };
        on_empty_pull(
            &mut core.consumer_state,
            &core.ha,
            &mut core.stats,
            &core.context,
            Box::new(pull(None, false)),
            &read,
            &mut actions,
        );
        let [Action::Reply { response, .. }] = &actions[..] else { panic!("{actions:?}") };
        assert_eq!((response.code, response.ext.get("nextBeginOffset")), (response::PULL_NOT_FOUND, Some("5")));
    }

    #[test]
    fn a_master_redirects_cold_reads_to_a_slave() {
        check(None, GetStatus::Found, false, (0, 0, 9));
        check(None, GetStatus::Found, true, (0, 2, 9));
        check(None, GetStatus::OffsetOverflowOne, false, (19, 0, 9));
    }

    #[test]
    fn a_slave_redirects_empty_pulls_to_an_online_master() {
        check(MASTER_ONLINE, GetStatus::Found, false, (0, 0, 9));
        check(MASTER_ONLINE, GetStatus::Found, true, (0, 2, 9));
        check(MASTER_ONLINE, GetStatus::OffsetOverflowOne, false, (20, 0, 5));
        check(MASTER_ONLINE, GetStatus::OffsetOverflowBadly, false, (20, 0, 5));
        check(MASTER_ONLINE, GetStatus::NoMatchedMessage, false, (20, 0, 9));
        check(MASTER_OFFLINE, GetStatus::Found, false, (0, 0, 9));
        check(MASTER_OFFLINE, GetStatus::OffsetOverflowOne, false, (19, 0, 5));
        check(MASTER_OFFLINE, GetStatus::OffsetTooSmall, false, (19, 0, 5));
        check(MASTER_OFFLINE, GetStatus::NoMatchedMessage, false, (20, 0, 9));
        check(CORRECTS_OFFSETS, GetStatus::OffsetTooSmall, false, (21, 0, 9));
    }

    #[test]
    fn the_suggested_broker_follows_the_configuration() {
        // `expected` is (broker for hot reads, broker for cold reads, whether this broker is a slave).
        let check = |lines: &str, expected: (i64, i64, bool)| {
            let core = TestBroker::with_config(lines).machine.core;
            let response_policy = response_policy_for(&core.ha, &core.context, &SubscriptionGroupConfig::default());
            assert_eq!(
                (response_policy.hot_read_broker, response_policy.cold_read_broker, response_policy.slave.is_some()),
                expected
            );
        };
        check("", (0, 0, false));
        check("slaveReadEnable = true", (0, 1, false));
        check("slaveReadEnable = true\nbrokerRole = \"SLAVE\"\nbrokerId = 1", (0, 1, true));
    }
}
