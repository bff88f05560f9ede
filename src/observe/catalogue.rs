//! Every series this program exports, once. docs/reference/metrics.md is made of it, and a sample of another series cannot be written.
//!
//! Names, kinds, units and labels of the first part are those a Java 5.5.0 broker really exports, after its
//! Prometheus exporter has put units and `_total` behind them; rocketmq.apache.org lists them without. The second part,
//! `mqcontainer_...`, is our own.

use std::fmt::Write;

/// What a series measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Grows until its broker starts again.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts by upper bound, with sum and count.
    Histogram,
}

impl Kind {
    /// The word of the Prometheus text format.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        }
    }
}

/// Whose series it is, which decides its base labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// One for each broker: [`BASE_LABELS`].
    Broker,
    /// One for each owner of a port, brokers and others: [`BASE_LABELS`], empty where they have no meaning.
    Port,
    /// One for the process: no base labels.
    Process,
}

/// Java's base labels and our two, so that master and slave of one name do not collide.
pub const BASE_LABELS: [&str; 5] = ["cluster", "node_type", "node_id", "broker_id", "broker_role"];

/// One family of series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Family {
    /// The name a scrape shows; histograms add `_bucket`, `_sum` and `_count`.
    pub name: &'static str,
    /// Kind.
    pub kind: Kind,
    /// Whose it is.
    pub scope: Scope,
    /// Labels besides those of the scope.
    pub labels: &'static [&'static str],
    /// What it means, with its unit.
    pub help: &'static str,
}

macro_rules! families {
    ($($constant:ident = $name:literal $kind:ident $scope:ident [$($label:literal),*] $help:literal;)*) => {
        $(
            #[doc = concat!("`", $name, "`")]
            pub static $constant: Family = Family {
                name: $name,
                kind: Kind::$kind,
                scope: Scope::$scope,
                labels: &[$($label),*],
                help: $help,
            };
        )*
        /// The whole catalogue, in the order of pages.
        pub static ALL: &[&Family] = &[$(&$constant),*];
    };
}

families! {
    PROCESSOR_WATERMARK = "rocketmq_processor_watermark" Gauge Broker ["processor"]
        "Requests read and not answered; processor is send, pull (without held long polls) or admin (everything else).";
    BROKER_PERMISSION = "rocketmq_broker_permission" Gauge Broker []
        "brokerPermission: 2 write, 4 read, 6 both.";
    TOPIC_NUMBER = "rocketmq_topic_number" Gauge Broker []
        "Topics, those of the system included.";
    CONSUMER_GROUP_NUMBER = "rocketmq_consumer_group_number" Gauge Broker []
        "Consumer groups with settings.";
    MESSAGES_IN = "rocketmq_messages_in_total" Counter Broker ["topic", "message_type", "is_system"]
        "Messages stored. As in Java a delayed message counts for the schedule topic and, when it is delivered, for its own; what is sent to retry and dead letter topics is left out.";
    THROUGHPUT_IN = "rocketmq_throughput_in_total" Counter Broker ["topic", "message_type", "is_system"]
        "Bytes of the messages stored.";
    MESSAGES_OUT = "rocketmq_messages_out_total" Counter Broker ["topic", "consumer_group", "is_retry", "is_system"]
        "Messages handed out.";
    THROUGHPUT_OUT = "rocketmq_throughput_out_total" Counter Broker ["topic", "consumer_group", "is_retry", "is_system"]
        "Bytes of the messages handed out.";
    MESSAGE_SIZE = "rocketmq_message_size" Histogram Broker ["topic", "message_type", "is_system"]
        "Mean size in bytes of the messages of one put.";
    TOPIC_CREATE_TIME = "rocketmq_topic_create_execution_time_milliseconds" Histogram Broker ["invocation_status", "is_system"]
        "How long administrators waited for a topic or a list of them to be made or changed and saved.";
    CONSUMER_GROUP_CREATE_TIME = "rocketmq_consumer_group_create_execution_time_milliseconds" Histogram Broker ["invocation_status"]
        "How long administrators waited for a consumer group or a list of them to be made or changed and saved.";
    PRODUCER_CONNECTIONS = "rocketmq_producer_connections" Gauge Broker ["language", "version", "protocol_type"]
        "Connections of producers.";
    CONSUMER_CONNECTIONS = "rocketmq_consumer_connections" Gauge Broker ["consumer_group", "language", "version", "consume_mode", "is_system", "protocol_type"]
        "Connections of consumers.";
    POP_REVIVE_IN = "rocketmq_pop_revive_in_message_total" Counter Broker ["consumer_group", "topic", "revive_message_type", "put_status"]
        "Checkpoints of pops (CK) and acknowledged messages (ACK); a change of the invisible time is one of each.";
    POP_REVIVE_OUT = "rocketmq_pop_revive_out_message_total" Counter Broker ["consumer_group", "topic", "queue_id", "revive_message_type"]
        "Those of them that revival knows of: all, since it learns of each as it is written.";
    POP_REVIVE_RETRY = "rocketmq_pop_revive_retry_messages_total" Counter Broker ["consumer_group", "topic", "put_status"]
        "Popped messages that were not acknowledged in time and went to their retry topic.";
    POP_OFFSETS = "rocketmq_pop_offset_buffer_size" Gauge Broker []
        "Offsets of popping groups that are committed when their checkpoints are safe in the log.";
    POP_CHECKPOINTS = "rocketmq_pop_checkpoint_buffer_size" Gauge Broker []
        "Checkpoints with messages that are not acknowledged.";
    POP_REVIVE_LAG = "rocketmq_pop_revive_lag_milliseconds" Gauge Broker ["queue_id"]
        "Checkpoints whose invisible time is over and whose messages have not come again yet; a count, in Java too.";
    POP_REVIVE_LATENCY = "rocketmq_pop_revive_latency_milliseconds" Gauge Broker ["queue_id"]
        "For how long the oldest of them has been overdue.";
    CONSUMER_LAG_MESSAGES = "rocketmq_consumer_lag_messages" Gauge Broker ["consumer_group", "topic", "is_retry", "is_system"]
        "Messages stored and not consumed by the group.";
    CONSUMER_INFLIGHT_MESSAGES = "rocketmq_consumer_inflight_messages" Gauge Broker ["consumer_group", "topic", "is_retry", "is_system"]
        "Messages handed out and not consumed.";
    CONSUMER_READY_MESSAGES = "rocketmq_consumer_ready_messages" Gauge Broker ["consumer_group", "topic", "is_retry", "is_system"]
        "Messages stored and not handed out.";
    CONSUMER_LAG_LATENCY = "rocketmq_consumer_lag_latency_milliseconds" Gauge Broker ["consumer_group", "topic", "is_retry", "is_system"]
        "Age of the oldest message not consumed.";
    CONSUMER_QUEUEING_LATENCY = "rocketmq_consumer_queueing_latency_milliseconds" Gauge Broker ["consumer_group", "topic", "is_retry", "is_system"]
        "Age of the oldest message not handed out.";
    SEND_TO_DLQ_MESSAGES = "rocketmq_send_to_dlq_messages_total" Counter Broker ["consumer_group", "topic", "is_system"]
        "Messages that went to the dead letter queue.";
    HALF_MESSAGES = "rocketmq_half_messages" Gauge Broker ["topic"]
        "Open transactions, at the broker that checks them.";
    COMMIT_MESSAGES = "rocketmq_commit_messages_total" Counter Broker ["topic"]
        "Transactions committed.";
    ROLLBACK_MESSAGES = "rocketmq_rollback_messages_total" Counter Broker ["topic"]
        "Transactions rolled back.";
    FINISH_MESSAGE_LATENCY = "rocketmq_finish_message_latency_milliseconds" Histogram Broker ["topic"]
        "From the birth of a message to its commit, in milliseconds (Java puts seconds under this name).";
    RPC_LATENCY = "rocketmq_rpc_latency_milliseconds" Histogram Broker ["protocol_type", "request_code", "response_code", "is_long_polling", "result"]
        "From the arrival of a request to its answer, in milliseconds.";
    PROXY_UP = "rocketmq_proxy_up" Gauge Process ["cluster", "node_type", "node_id", "proxy_mode"]
        "1 in a process with a Proxy; node_id is the address of its gRPC port, proxy_mode is local beside brokers, else cluster.";
    STORAGE_SIZE = "rocketmq_storage_size_bytes" Gauge Broker ["storage_type", "storage_medium"]
        "Bytes of this broker's commit log (Java: used bytes of the whole partition).";
    STORAGE_FLUSH_BEHIND = "rocketmq_storage_flush_behind_bytes" Gauge Broker ["storage_type", "storage_medium"]
        "Bytes written and not synced yet.";
    STORAGE_DISPATCH_BEHIND = "rocketmq_storage_dispatch_behind_bytes" Gauge Broker ["storage_type", "storage_medium"]
        "Bytes written and not in the consume queues yet.";
    STORAGE_MESSAGE_RESERVE_TIME = "rocketmq_storage_message_reserve_time_milliseconds" Gauge Broker ["storage_type", "storage_medium"]
        "Age of the oldest message.";
    TIMER_ENQUEUE_LAG = "rocketmq_timer_enqueue_lag" Gauge Broker ["storage_type", "storage_medium"]
        "Timers stored and not in the wheel yet. A broker has the series of timers from its first timer on.";
    TIMER_ENQUEUE_LATENCY = "rocketmq_timer_enqueue_latency_milliseconds" Gauge Broker ["storage_type", "storage_medium"]
        "How far the wheel is behind the timers that are stored.";
    TIMER_DEQUEUE_LAG = "rocketmq_timer_dequeue_lag" Gauge Broker ["storage_type", "storage_medium"]
        "Timers in the wheel, due or not, as in Java.";
    TIMER_DEQUEUE_LATENCY = "rocketmq_timer_dequeue_latency_milliseconds" Gauge Broker ["storage_type", "storage_medium"]
        "For how long the oldest timer has been due.";
    TIMING_MESSAGES = "rocketmq_timing_messages" Gauge Broker ["storage_type", "storage_medium", "topic"]
        "Timers that wait, less the recalls that do.";
    TIMER_ENQUEUED = "rocketmq_timer_enqueue_total" Counter Broker ["storage_type", "storage_medium", "topic"]
        "Timers and recalls that have entered the wheel.";
    TIMER_DEQUEUED = "rocketmq_timer_dequeue_total" Counter Broker ["storage_type", "storage_medium", "topic"]
        "Timers and recalls that have left it: delivered, recalled or copied forward.";
    DELAY_MESSAGE_LATENCY = "rocketmq_delay_message_latency_seconds" Histogram Broker ["storage_type", "storage_medium", "topic"]
        "For how long timers were to wait when they entered the wheel.";
    TIMER_MESSAGE_SNAPSHOT = "rocketmq_timer_message_snapshot" Gauge Broker ["storage_type", "storage_medium", "timer_bound_s"]
        "Timers and recalls that are due within so many seconds, and not within the bound before.";

    BROKER_UP = "mqcontainer_broker_up" Gauge Broker []
        "1 while the broker does what it is there for, else 0: a master takes messages, a member of a DLedger group takes them or knows the leader that does, a slave serves.";
    BROKER_WRITABLE = "mqcontainer_broker_writable" Gauge Broker []
        "1 while messages are stored here: at a master or leader whose disk has room and that has the copies it must have. The maximum by node_id says whether a broker name takes messages.";
    BROKER_STATE = "mqcontainer_broker_state" Gauge Broker ["state"]
        "1 for the state the broker is in: starting, joining, serving, failed, stopping, stopped.";
    BROKER_RESTARTS = "mqcontainer_broker_restarts_total" Counter Broker []
        "How often the broker was started again after a failure.";
    BROKER_START_SECONDS = "mqcontainer_broker_start_seconds" Gauge Broker []
        "How long its last start took, recovery of the store included.";
    TRANSACTIONS_GIVEN_UP = "mqcontainer_transactions_given_up_total" Counter Broker ["topic"]
        "Transactions that no producer has decided in transactionCheckMax checks.";
    MAILBOX_DEPTH = "mqcontainer_mailbox_depth" Gauge Broker []
        "Requests that wait for the broker's owner task.";
    MAILBOX_REFUSED = "mqcontainer_mailbox_refused_total" Counter Broker []
        "Requests answered with SYSTEM_BUSY because the mailbox was full.";
    LANE_REQUESTS = "mqcontainer_lane_requests" Gauge Broker ["lane"]
        "Requests of a lane (send, fetch, control) read and not answered, held long polls included.";
    LANE_BYTES = "mqcontainer_lane_bytes" Gauge Broker ["lane"]
        "Bytes of those requests.";
    LANE_REFUSED = "mqcontainer_lane_refused_total" Counter Broker ["lane"]
        "Requests answered with SYSTEM_BUSY because the lane was full.";
    STAGE_SECONDS = "mqcontainer_stage_seconds" Histogram Broker ["stage"]
        "Seconds by stage: queue (a request until the owner task takes it), append (one write), flush (one sync), turn (one batch as a whole, answers included).";
    BATCH_REQUESTS = "mqcontainer_batch_requests" Histogram Broker []
        "Requests the owner task takes at a time.";
    BATCH_APPENDS = "mqcontainer_batch_appends" Histogram Broker []
        "Appends written with one write.";
    HELD_PULLS = "mqcontainer_held_pulls" Gauge Broker []
        "Long polls that wait for a message.";
    FLUSH_WAITERS = "mqcontainer_flush_waiters" Gauge Broker []
        "Answers that wait for a sync or for followers.";
    REPLICAS_IN_SYNC = "mqcontainer_replicas_in_sync" Gauge Broker []
        "Followers of a master that are less than haMaxGapNotInSync behind.";
    REPLICAS_EXPECTED = "mqcontainer_replicas_expected" Gauge Broker []
        "Followers that a master or leader should have: totalReplicas without itself, or those that have followed when they are more, until its next start; of a DLedger group its other members.";
    REPLICA_LAG_BYTES = "mqcontainer_replica_lag_bytes" Gauge Broker ["replica"]
        "Bytes of the log that a follower has not acknowledged, also of one that is away. replica is the broker_id that the follower's own series have, or the host of a Java slave.";
    FOLLOWING = "mqcontainer_following" Gauge Broker []
        "1 while a slave's link to its master stands.";
    ACTING = "mqcontainer_acting" Gauge Broker []
        "1 while a slave acts for its master (enableSlaveActingMaster).";
    RAFT_TERM = "mqcontainer_raft_term" Gauge Broker ["member"]
        "Term of a member of a DLedger group, which has its own name (n1) as a label.";
    RAFT_ROLE = "mqcontainer_raft_role" Gauge Broker ["role", "member"]
        "1 for what a member of a DLedger group is in its term: follower, pre-candidate, candidate or leader.";
    RAFT_LEADER_KNOWN = "mqcontainer_raft_leader_known" Gauge Broker ["member"]
        "1 while a member of a DLedger group knows who leads.";
    RAFT_COMMIT_OFFSET = "mqcontainer_raft_commit_offset" Gauge Broker ["member"]
        "Bytes of the log that a majority of a DLedger group holds, as this member knows it.";
    RAFT_ELECTIONS_WON = "mqcontainer_raft_elections_won_total" Counter Broker ["member"]
        "Elections this member of a DLedger group has won.";
    REPLICA_ROLE = "mqcontainer_replica_role" Gauge Broker ["role", "replica"]
        "1 for what a broker under a Controller is: waiting, slave, learner, master or fenced. replica is the id that the Controller has given it.";
    MASTER_EPOCH = "mqcontainer_master_epoch" Gauge Broker ["replica"]
        "The master epoch that a broker under a Controller obeys; it rises with every election.";
    SYNC_STATE_SET_SIZE = "mqcontainer_sync_state_set_size" Gauge Broker ["replica"]
        "Replicas in the SyncStateSet, the master counted. With 1 nobody can take over.";
    IN_SYNC_STATE_SET = "mqcontainer_in_sync_state_set" Gauge Broker ["replica"]
        "1 while a broker under a Controller could be elected.";
    CONTROLLER_REACHABLE = "mqcontainer_controller_reachable" Gauge Broker ["replica"]
        "1 while the leader of a broker's Controllers answers it.";
    SENDS_REFUSED = "mqcontainer_sends_refused_total" Counter Broker ["reason"]
        "Sends that stored nothing, by reason: busy, not_available (no master, no leader, disk full), not_permitted, illegal (the message), no_topic or failed.";
    PUTS_FAILED = "mqcontainer_puts_failed_total" Counter Broker []
        "Messages the store refused.";
    PULLS_MISSED = "mqcontainer_pulls_missed_total" Counter Broker []
        "Pulls that found nothing.";
    SENT_BACK_MESSAGES = "mqcontainer_sent_back_messages_total" Counter Broker ["topic", "consumer_group", "is_system"]
        "Messages consumers gave back to be tried again.";
    DISK_USED = "mqcontainer_disk_used_ratio" Gauge Broker []
        "Used share of the file system that holds the commit log, 0 to 1.";
    QUEUES_DISK_USED = "mqcontainer_queues_disk_used_ratio" Gauge Broker []
        "Used share of the file system that holds the consume queues and the index, 0 to 1.";

    PORT_CONNECTIONS = "mqcontainer_connections" Gauge Port ["port"]
        "Connections open on a port: main (listenPort) or fast (listenPort - 2).";
    PORT_ACCEPTED = "mqcontainer_connections_accepted_total" Counter Port ["port"]
        "Connections accepted.";
    PORT_REFUSED = "mqcontainer_connections_refused_total" Counter Port ["port"]
        "Connections closed at once because the process had enough.";
    PORT_CLOSED = "mqcontainer_connections_closed_total" Counter Port ["port", "reason"]
        "Connections that ended, by reason.";
    PORT_BYTES_IN = "mqcontainer_received_bytes_total" Counter Port ["port"]
        "Bytes read.";
    PORT_BYTES_OUT = "mqcontainer_sent_bytes_total" Counter Port ["port"]
        "Bytes written.";
    PORT_FRAMES_IN = "mqcontainer_received_frames_total" Counter Port ["port"]
        "Frames read; divided by reads it is how many come with one system call.";
    PORT_FRAMES_OUT = "mqcontainer_sent_frames_total" Counter Port ["port"]
        "Frames written; divided by writes it is how many go with one system call.";
    PORT_READS = "mqcontainer_reads_total" Counter Port ["port"]
        "Calls of read that brought bytes.";
    PORT_WRITES = "mqcontainer_writes_total" Counter Port ["port"]
        "Calls of write that took bytes.";

    OPEN_CONNECTIONS = "mqcontainer_open_connections" Gauge Process []
        "Connections of the process, both directions, HTTP not counted.";
    REQUEST_BYTES = "mqcontainer_request_bytes" Gauge Process []
        "Bytes of requests read and not answered, all ports together.";
    PARTIAL_BYTES = "mqcontainer_partial_frame_bytes" Gauge Process []
        "Bytes of frames that have not arrived completely.";
    OUTBOUND_BYTES = "mqcontainer_outbound_bytes" Gauge Process []
        "Bytes that wait for slow readers.";
    POOL_THREADS = "mqcontainer_io_pool_threads" Gauge Process []
        "Threads of the shared pool for disk work that may block.";
    POOL_RUNNING = "mqcontainer_io_pool_running" Gauge Process []
        "Threads of the pool that run a job now.";
    POOL_WAITING = "mqcontainer_io_pool_waiting" Gauge Process []
        "Jobs that wait for a thread of the pool.";
    POOL_SYNCS = "mqcontainer_log_syncs_total" Counter Process []
        "Syncs made for commit logs. One may serve several brokers of a device.";
    MEMBERS_STREAMS = "mqcontainer_members_streams" Gauge Process []
        "Streams to other containers, each for all DLedger groups with members in both.";
    MEMBERS_LETTERS = "mqcontainer_members_letters_total" Counter Process ["outcome"]
        "What members of DLedger groups say to each other: delivered in this process, sent to another one, or dropped.";
    NAMESERVER_REACHABLE = "mqcontainer_nameserver_reachable" Gauge Process ["nameserver"]
        "1 when the NameServer answered the last request.";
    NAMESERVER_REGISTERED = "mqcontainer_nameserver_registered_brokers" Gauge Process ["nameserver"]
        "Brokers of this container registered there.";
    PROXY_CALL_SECONDS = "mqcontainer_proxy_call_seconds" Histogram Process ["method", "code"]
        "From the arrival of a gRPC call to its end, by the code that it was answered with; long polls and streams with all their time.";
    PROXY_CONNECTIONS = "mqcontainer_proxy_connections" Gauge Process []
        "Open gRPC connections.";
    PROXY_SESSIONS = "mqcontainer_proxy_sessions" Gauge Process []
        "gRPC clients that the Proxy knows.";
    PROXY_LONG_POLLS = "mqcontainer_proxy_long_polls" Gauge Process []
        "Calls that wait for messages.";
    PROXY_LEASES = "mqcontainer_proxy_leases" Gauge Process []
        "Messages that push consumers have and have not acknowledged.";
    PROXY_BYTES = "mqcontainer_proxy_held_bytes" Gauge Process ["kind"]
        "Bytes of gRPC requests that are not answered (request) and of responses that are not read (response).";
    CONTROLLER_ROLE = "role" Gauge Process ["address", "group", "peer_id"]
        "Of a Controller, named as in Java like the next seven: 1 candidate, 2 follower, 3 leader.";
    CONTROLLER_DISK_USAGE = "dledger_disk_usage_bytes" Gauge Process ["address", "group", "peer_id"]
        "Length of the Controller's file.";
    CONTROLLER_ACTIVE_BROKERS = "active_broker_num" Gauge Process ["address", "group", "peer_id", "cluster", "broker_set"]
        "Replicas whose heartbeats reach the Controller.";
    CONTROLLER_ELECTIONS = "election_total" Counter Process ["address", "group", "peer_id", "cluster", "broker_set", "election_result"]
        "Elections that the Controller has held: new_master_elected, keep_current_master, no_master_elected.";
    CONTROLLER_REQUESTS = "request_total" Counter Process ["address", "group", "peer_id", "request_type", "request_handle_status"]
        "Requests to the Controller; failed are those that it could not read or had no room for.";
    CONTROLLER_REQUEST_LATENCY = "request_latency_microseconds" Histogram Process ["address", "group", "peer_id", "request_type"]
        "From the arrival of a request at the Controller to its answer.";
    CONTROLLER_APPENDS = "dledger_op_total" Counter Process ["address", "group", "peer_id", "dledger_operation", "dLedger_operation_status"]
        "Entries that the Controller has made as leader; failed when it stepped down before their commit.";
    CONTROLLER_APPEND_LATENCY = "dledger_op_latency_microseconds" Histogram Process ["address", "group", "peer_id", "dledger_operation", "dLedger_operation_status"]
        "From an entry of the Controller to its commit, measured in whole milliseconds.";
    CONTROLLER_GROUP_MASTER = "mqcontainer_controller_elected_id" Gauge Process ["address", "group", "peer_id", "cluster", "broker_set"]
        "Id of the replica that the Controller has as master; 0 while there is none.";
    PROCESS_CPU = "process_cpu_seconds_total" Counter Process []
        "CPU time of the process, user and system, in seconds.";
    PROCESS_MEMORY = "process_resident_memory_bytes" Gauge Process []
        "Resident memory in bytes.";
    PROCESS_VIRTUAL_MEMORY = "process_virtual_memory_bytes" Gauge Process []
        "Address space in bytes.";
    PROCESS_START = "process_start_time_seconds" Gauge Process []
        "When the process started, in seconds since 1970.";
    PROCESS_FILES = "process_open_fds" Gauge Process []
        "File descriptors in use.";
    PROCESS_FILES_MAX = "process_max_fds" Gauge Process []
        "File descriptors allowed.";
    PROCESS_THREADS = "process_threads" Gauge Process []
        "Threads; their number does not depend on the number of brokers.";
    BUILD_INFO = "mqcontainer_build_info" Gauge Process ["version"]
        "1, with the version of the program.";
    SERIES_LEFT_OUT = "mqcontainer_series_left_out" Gauge Process []
        "Topics, and pairs of topic and group, without series of their own: what they have is in the sums under (others).";
}

/// What stands before the table.
const INTRODUCTION: &str = "# Metrics

[Monitoring](../operations/monitoring.md) explains how to query and interpret these series.

This page is made from `src/observe/catalogue.rs` by `cargo run -- check --metrics > docs/reference/metrics.md`; a test keeps them equal.
`rocketmq_...` are the names a Java 5.5.0 broker exports; `mqcontainer_...` are our own.

| Name | Kind | Of | Labels | Meaning |
|---|---|---|---|---|
";

/// docs/reference/metrics.md.
#[must_use]
pub fn document() -> String {
    let mut markdown = INTRODUCTION.to_owned();
    for family in ALL {
        let scope = match family.scope {
            Scope::Broker => "broker",
            Scope::Port => "port",
            Scope::Process => "process",
        };
        let (name, kind, labels) = (family.name, family.kind.as_str(), family.labels.join(", "));
        let wrote = writeln!(markdown, "| {name} | {kind} | {scope} | {labels} | {} |", family.help);
        debug_assert!(wrote.is_ok(), "writing into a String does not fail");
    }
    markdown
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn documentation_matches_the_catalogue() {
        let markdown = include_str!("../../docs/reference/metrics.md");
        assert!(markdown == document(), "run: cargo run -- check --metrics > docs/reference/metrics.md");
    }

    #[test]
    fn names_are_unique_and_have_the_suffix_of_their_kind() {
        let names: BTreeSet<&str> = ALL.iter().map(|family| family.name).collect();
        assert_eq!(names.len(), ALL.len());
        for family in ALL {
            let has_total_suffix = family.name.ends_with("_total");
            assert_eq!(has_total_suffix, family.kind == Kind::Counter, "{}", family.name);
            // The exporter does not append a suffix to a name that already ends with it.
            let has_suffix = ["bucket", "sum", "count"].iter().any(|suffix| family.name.ends_with(suffix));
            assert!(family.kind != Kind::Histogram || !has_suffix, "{}", family.name);
            let colliding =
                family.labels.iter().filter(|label| family.scope != Scope::Process && BASE_LABELS.contains(label));
            assert_eq!(colliding.count(), 0, "{}", family.name);
        }
    }
}
