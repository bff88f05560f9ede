//! The reference documentation of the paths below `/api/v1/cluster`.

use crate::container::http::api::reference::Endpoint;

const OVERVIEW: &[(&str, &str)] = &[
    ("age_ms", "The time since the health was checked."),
    ("health", "The health of the most severe problem, or `ok`."),
    ("problem_count", "The number of problems."),
    ("problems", "The 20 most severe [problems](../operations/status-page.md#problems)."),
    ("problems[].health", "`warning` or `error`."),
    (
        "problems[].kind",
        "`cluster`, `machine`, `broker_name` or `group`, or for this container's own, `broker` or `controller`.",
    ),
    ("problems[].subject", "The name of what has the problem."),
    ("problems[].description", "A description for people. Its wording may change."),
    ("not_checked", "Up to 20 sentences about checks that could not be made."),
    ("brokers", "The number of masters and slaves that are registered or should be."),
    ("brokers_serving", "The number of those that have reported their statistics."),
    ("remote_brokers", "The number of registered and missing brokers in other processes."),
    ("in_per_second", "Messages stored per second, including those of system topics."),
    ("out_per_second", "Messages delivered per second."),
    ("rates_complete", "Whether brokers are registered, and all of them have reported their rates."),
    ("lag_messages", "The lag of all consumer groups, without system groups."),
    ("lag_complete", "Whether a replica of every broker name has reported its lag."),
    ("disk_used_ratio", "The used share of the fullest commit log disk, from 0 to 1."),
    ("fullest_broker", "The name of the broker with that disk."),
    ("name_servers", "The NameServers of this container."),
    ("name_servers[].address", "The address."),
    ("name_servers[].reachable", "Whether it responded."),
];

const BROKERS: &[(&str, &str)] = &[
    ("cluster", "The cluster name."),
    ("name", "The broker name."),
    ("id", "The registered id, which is 0 for a master in every mode."),
    ("address", "The registered address."),
    ("role", "`master` or `slave`."),
    (
        "state",
        "`serving`, `drained`, `unreachable`, `denied` if the broker refuses this container, or `missing` if it is no longer registered. A missing broker has its last id, address and role.",
    ),
    ("health", "The health of the most severe problem of the broker name, or `ok`."),
    ("display_name", "The name in `/api/v1/brokers`, if the broker runs in this container."),
    ("in_per_second", "Messages stored per second."),
    ("out_per_second", "Messages delivered per second."),
    ("replication_lag_bytes", "For a slave, how far it is behind."),
    ("disk_used_ratio", "The used share of the commit log's disk, from 0 to 1."),
    ("store_used_bytes", "The size of the broker's files on that disk."),
    ("store_share_bytes", "The broker's share of that disk."),
    ("cpu_cores", "The estimated number of CPU cores that the broker has used, averaged over five seconds."),
    ("request_bytes", "The bytes of the broker's requests in flight."),
    ("pending", "The pending work of a master."),
];

const TOPICS: &[(&str, &str)] = &[
    ("name", "The topic name."),
    ("system", "Whether it is a system, retry or dead letter topic."),
    ("message_type", "The attribute `message.type`."),
    ("brokers", "The number of broker names that have the topic."),
    ("queues", "The number of write queues."),
    ("messages", "The number of retained messages, without those of lite topics."),
    ("in_per_second", "Messages stored per second in the last minute."),
    ("pending", "The pending work."),
];

const TOPIC: &[(&str, &str)] = &[
    ("summary", "The topic's item of `/api/v1/cluster/topics`."),
    ("brokers", "Up to 500 of the broker names that have the topic."),
    ("brokers[].name", "The broker name."),
    ("brokers[].readable", "Whether the topic has the read permission there."),
    (
        "brokers[].writable",
        "Whether it has the write permission there, and the broker name has a master with write permission.",
    ),
    (
        "brokers[].retention_ms",
        "The age at which its messages expire there. Java and 0.1.0 brokers report neither this nor the next four fields.",
    ),
    (
        "brokers[].retention_source",
        "The setting behind that age: `topic` (`retention.ms`), `reserve_time`, `archive_default` or `broker` (`fileReservedTime`).",
    ),
    ("brokers[].max_bytes", "The size above which its oldest messages expire, if it has such a limit."),
    ("brokers[].archived_bytes", "The size of its records that are in the archive and have not expired."),
    ("brokers[].oldest_stored_at", "The store time of its oldest message."),
    ("brokers[].queues", "The number of write queues."),
    ("brokers[].messages", "The number of retained messages, without those of lite topics."),
    ("brokers[].in_per_second", "Messages stored per second in the last minute."),
    ("brokers[].pending", "The pending work."),
    ("group_count", "The number of groups that subscribe to the topic or have offsets in it."),
    ("groups", "The 500 of them with the highest lag."),
    ("groups[].name", "The group name."),
    ("groups[].consumers", "The number of connected consumers."),
    ("groups[].broadcasting", "Whether they broadcast, so that the brokers do not know their lag."),
    ("groups[].behind", "Whether the lag counts as a [problem](../operations/status-page.md#problems)."),
    ("groups[].paused", "Whether the group is [paused](../operations/group-limits.md) on any broker."),
    ("groups[].max_rate", "The messages per second that each broker delivers at most, if the group has such a limit."),
    ("groups[].dead_letters", "The group's stored dead letters that have not been resent."),
    ("groups[].lag_messages", "Messages stored but not consumed in this topic."),
    ("groups[].lag_ms", "The age of the oldest of them."),
    ("groups[].inflight_messages", "Those of them that have been delivered."),
    ("queues", "The list of queues. Sort key: `messages`."),
    ("queues.items[].broker", "The broker name."),
    ("queues.items[].queue", "The queue id."),
    ("queues.items[].messages", "The number of retained messages."),
    ("queues.items[].min_offset", "The offset of the oldest message."),
    ("queues.items[].max_offset", "The offset that the next message will get."),
    ("queues.items[].last_stored_at", "The store time of the newest message."),
];

const GROUPS: &[(&str, &str)] = &[
    ("name", "The group name."),
    ("consumers", "The number of connected consumers."),
    ("broadcasting", "Whether they broadcast, so that the brokers do not know their lag."),
    ("behind", "Whether the lag counts as a [problem](../operations/status-page.md#problems)."),
    ("paused", "Whether the group is [paused](../operations/group-limits.md) on any broker."),
    ("max_rate", "The messages per second that each broker delivers at most, if the group has such a limit."),
    ("dead_letters", "The group's stored dead letters that have not been resent."),
    ("lag_messages", "Messages stored but not consumed."),
    ("lag_ms", "The age of the oldest of them."),
    ("inflight_messages", "Those of them that have been delivered."),
    ("out_per_second", "Messages delivered per second in the last minute."),
    ("topic_count", "The number of topics that the group consumes."),
    ("topics", "The five of them with the highest lag."),
    ("topics[].name", "The topic name."),
    ("topics[].lag_messages", "The group's lag in the topic."),
];

const GROUP: &[(&str, &str)] = &[
    ("summary", "The group's item of `/api/v1/cluster/groups`."),
    ("limit_exceptions", "The names of the brokers that do not enforce `paused` and `max_rate` as given."),
    ("max_retries", "The number of retries before a message becomes a dead letter."),
    ("retry_messages", "The part of the lag that is in retry topics."),
    ("last_dead_letter_at", "The store time of the newest dead letter."),
    ("topics", "The 500 of the group's topics with the highest lag."),
    ("topics[].name", "The topic name."),
    ("topics[].exists", "Whether a broker has reported the topic."),
    ("topics[].filter", "The filter of the connected consumers, truncated to 255 bytes."),
    ("topics[].pending", "The topic's pending work, for all groups."),
    ("topics[].lag_messages", "Messages stored but not consumed."),
    ("topics[].lag_ms", "The age of the oldest of them."),
    ("topics[].inflight_messages", "Those of them that have been delivered."),
    ("clients", "Up to 500 of the connected consumers."),
    ("clients[].id", "The client id, truncated to 255 bytes."),
    ("clients[].host", "The IP address from which it connects."),
    ("clients[].language", "The language that it reports."),
    ("clients[].version", "The RocketMQ version that it reports."),
    ("queues", "The list of queues. Sort keys: `lag`, `age`."),
    ("queues.items[].topic", "The topic name."),
    ("queues.items[].broker", "The broker name."),
    ("queues.items[].queue", "The queue id."),
    ("queues.items[].consumer_offset", "The offset of the next message to consume."),
    ("queues.items[].max_offset", "The offset that the next message will get."),
    ("queues.items[].expired_messages", "Messages that retention deleted before the group consumed them."),
    ("queues.items[].lag_messages", "Messages stored but not consumed."),
    ("queues.items[].lag_ms", "The age of the oldest of them."),
    ("queues.items[].inflight_messages", "Those of them that have been delivered."),
];

const CLIENTS: &[(&str, &str)] = &[
    ("id", "The client id, truncated to 255 bytes."),
    ("host", "The IP address from which it connects."),
    ("language", "The language that it reports."),
    ("version", "The RocketMQ version that it reports."),
    ("producer_groups", "Up to 16 of its producer groups."),
    ("consumer_groups", "Up to 16 of its consumer groups."),
];

pub(in crate::container::http::api) const ENDPOINTS: [Endpoint; 7] = [
    Endpoint { name: "cluster/overview", purpose: "The cluster's totals and problems.", fields: OVERVIEW },
    Endpoint {
        name: "cluster/brokers",
        purpose: "The list of brokers, or of those whose name is the parameter `broker`. Sort keys: `health`, \
                  `rate`, `lag`, `cpu`, `memory`, `size`. Ties are ordered by load.",
        fields: BROKERS,
    },
    Endpoint {
        name: "cluster/topics",
        purpose: "The list of topics, or of their parts on the broker name in the parameter `broker`. Sort keys: \
                  `rate`, `messages`.",
        fields: TOPICS,
    },
    Endpoint {
        name: "cluster/topic",
        purpose: "The topic that the parameter `name` names. The parameters of a list apply to its queues.",
        fields: TOPIC,
    },
    Endpoint {
        name: "cluster/groups",
        purpose: "The list of consumer groups, without system groups. Sort keys: `lag`, `age`, `rate`.",
        fields: GROUPS,
    },
    Endpoint {
        name: "cluster/group",
        purpose: "The group that the parameter `name` names. The parameters of a list apply to its queues.",
        fields: GROUP,
    },
    Endpoint {
        name: "cluster/clients",
        purpose: "The list of clients that send heartbeats to a master.",
        fields: CLIENTS,
    },
];
