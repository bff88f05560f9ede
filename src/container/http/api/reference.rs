//! The text from which the section "JSON API" of docs/reference/http.md is generated. An integration test compares the
//! documented fields with real responses.

pub(super) struct Endpoint {
    pub(super) name: &'static str,
    pub(super) purpose: &'static str,
    /// The name and meaning of each field of the response or, for a list, of each item.
    pub(super) fields: &'static [(&'static str, &'static str)],
}

/// Stands for the meaning of a field that the introduction explains, because several paths have it.
pub(super) const COMMON: &str = "Common fields.";

const INTRODUCTION: &str = "
## JSON API

The paths below `/api/v1/cluster` describe the whole cluster, and the others describe this container. Later versions may
add fields. A value that is not known is `null`. Rates cover the last 10 to 20 seconds unless stated otherwise. A
history has one rate for each 10 seconds, oldest first. A health is `ok`, `warning` or `error`. A time is in
milliseconds since the Unix epoch.

Data is collected on request and shared between requests. It is reused for 100 ms per broker plus 2 ms per topic, lag
or client that was read, but for at least 1.5 seconds and at most 5 minutes. The state of a local broker is always
current.

The cluster's data is renewed in the background, so a response has the result of the previous collection. If there is
none, and none arrives within 2 seconds, the status is 503; repeat the request.

A field `pending` describes pending work:

| Field | Meaning |
|---|---|
| `timers` | Timer messages that have not been delivered. |
| `delayed` | Messages in delay levels, including retries. For a topic, those of all topics on its brokers. |
| `transactions` | Transactions that are neither committed nor rolled back. |
| `in_flight` | Popped messages that have not been acknowledged. |

A list takes these parameters:

| Parameter | Meaning |
|---|---|
| `q` | Selects the items whose name contains this text, ignoring case. Some lists also search other fields. |
| `sort` | `name`, or one of the path's sort keys, which sort in descending order. The default is its first sort key. |
| `system` | `true` includes system topics, retry topics and system groups. |
| `offset` | The number of items to skip. |
| `limit` | The maximum number of items, from 0 to 500. The default is 50. |

Its response has these fields:

| Field | Meaning |
|---|---|
| `total` | The number of items that match. |
| `offset` | The number of items skipped. |
| `complete` | False if a broker did not respond in time or a [limit](limits.md#status-page) was reached. |
| `age_ms` | The time since the data was collected. |
| `items` | The items, with the fields that are listed for each path below. |

Several paths have these *common fields*, at any depth:

| Field | Meaning |
|---|---|
| `cluster` | The cluster name. |
| `member` | The member name in a DLedger group. |
| `message_type` | The attribute `message.type`. |
| `queues` | The number of write queues. |
| `messages` | The number of retained messages, without those of lite topics. |
| `in_per_second` | Messages stored per second. |
| `out_per_second` | Messages delivered per second. |
| `consumers` | The number of connected consumers. |
| `broadcasting` | Whether they broadcast, so that the brokers do not know their lag. |
| `lag_messages` | Messages stored but not consumed. |
| `lag_ms` | The age of the oldest of them. |
| `inflight_messages` | Those of them that have been delivered. |
| `behind` | Whether the lag counts as a [problem](../operations/status-page.md#problems). |
| `paused` | Whether the group is [paused](../operations/group-limits.md) on any broker. |
| `max_rate` | The messages per second that each broker delivers at most, if the group has such a limit. |
| `dead_letters` | The group's stored dead letters that have not been resent. |
| `topic_count` | The number of topics that the group consumes. |
| `max_offset` | The offset that the next message will get. |
| `cpu_cores` | The number of CPU cores that the broker has used, averaged over five seconds. |
| `request_bytes` | The bytes of the broker's requests in flight. |
| `store_used_bytes` | The size of the broker's files on the commit log's disk. |
| `store_share_bytes` | The broker's share of that disk. |
| `health` | The health of the most severe problem, or `ok`. |
| `problem_count` | The number of problems. |
| `problems` | The 20 most severe [problems](../operations/status-page.md#problems). |
| `subject` | The name of what has the problem. |
| `description` | A description for people. Its wording may change. |
| `pending` | The pending work of a master or topic. |
| `name` | The name of the broker, topic or group. |
| `address` | The host and port that are advertised to clients. |
| `id` | The client id, truncated to 255 bytes. |
| `host` | The IP address from which the client connects. |
| `language` | The language that it reports. |
| `version` | The RocketMQ version that it reports. |
| `producer_groups` | Up to 16 of its producer groups. |
| `consumer_groups` | Up to 16 of its consumer groups. |
";

const OVERVIEW: &[(&str, &str)] = &[
    ("version", "The version of mqcontainer."),
    ("host", "The container's name in its cluster file."),
    ("uptime_ms", "The time since the container started."),
    ("age_ms", "The time since the metrics were collected."),
    ("health", COMMON),
    ("problem_count", COMMON),
    ("problems", COMMON),
    ("problems[].health", "`warning` or `error`."),
    (
        "problems[].kind",
        "`broker`, `controller`, `nameserver` or `group`, or for an exhausted resource, `broker_name` or `cluster`.",
    ),
    ("problems[].subject", COMMON),
    ("problems[].description", COMMON),
    ("brokers", "The number of brokers."),
    ("brokers_serving", "The number of brokers that serve clients."),
    ("groups", "The number of consumer groups, without system groups."),
    ("in_per_second", "Messages stored per second, including those of system topics."),
    ("out_per_second", COMMON),
    ("lag_messages", "The lag of all consumer groups, without system groups."),
    ("log_bytes", "The size of all commit logs."),
    ("disk_used_ratio", "The used share of the fullest disk, from 0 to 1."),
    ("disk_health", "The worst `disk_health` of any broker."),
    ("in_history", "Messages stored per second in the last ten minutes."),
    ("out_history", "Messages delivered per second in the last ten minutes."),
    ("name_servers", "The NameServers with which the brokers register."),
    ("name_servers[].address", "The configured address."),
    ("name_servers[].reachable", "Whether it responded to the last request."),
    ("controller", "The Controller's line of `/readyz`, if the process runs one."),
];

const BROKERS: &[(&str, &str)] = &[
    ("display_name", "The name in the banner and in log lines."),
    ("cluster", COMMON),
    ("name", COMMON),
    ("id", "The broker id in the configuration."),
    ("member", COMMON),
    ("address", COMMON),
    ("role", "The elected role as in `/brokers`, `acting` for an acting master, or else the configured `brokerRole`."),
    ("state", "The state, as in `/brokers`."),
    ("health", COMMON),
    ("problem", "The description of that problem."),
    ("cpu_cores", COMMON),
    ("request_bytes", COMMON),
    ("restarts", "The number of restarts after a failure."),
    ("replication_lag_bytes", "For a replica, how far it is behind. For a master, how far its slowest replica is."),
    ("pending", COMMON),
    ("metrics", "`null` unless the broker is running and responds."),
    ("metrics.writable", "Whether the broker accepts messages and has write permission."),
    ("metrics.in_per_second", "Messages stored per second. Replicated messages do not count."),
    ("metrics.out_per_second", COMMON),
    ("metrics.in_history", "Messages stored per second in the last five minutes."),
    ("metrics.topics", "The number of topics, including system topics."),
    ("metrics.log_bytes", "The size of the commit log."),
    ("metrics.disk_used_ratio", "The used share of the fuller one of the broker's disks, from 0 to 1."),
    ("metrics.disk_available_bytes", "The free space on the commit log's disk."),
    (
        "metrics.disk_health",
        "`warning` above `diskSpaceCleanForciblyRatio`, `error` above `diskSpaceWarningLevelRatio`.",
    ),
    ("metrics.store_used_bytes", COMMON),
    ("metrics.store_share_bytes", COMMON),
];

const REPLICATION: &[(&str, &str)] = &[
    ("cluster", COMMON),
    ("name", COMMON),
    ("mode", "`master-slave`, `controller` or `dledger`."),
    ("leader", "The broker id, replica id or member name of the master or leader, if one is known."),
    ("leader_host", "The name of its host in a cluster file."),
    ("leader_address", "Its address. It is not known for a DLedger leader in another container."),
    ("leader_is_local", "Whether it runs in this container."),
    ("term", "The Raft term or master epoch."),
    ("replicas_in_sync", "The number of slaves or followers that are in sync, if the leader is local."),
    ("replicas_expected", "The number of slaves or followers that the group should have, if the leader is local."),
    ("replicas", "Up to 16 replicas of a local leader, or else one local replica."),
    ("replicas[].id", "The replica's id, or the host of a Java slave."),
    ("replicas[].host", "For a DLedger member, the name of its host in a cluster file."),
    ("replicas[].lag_bytes", "How far the replica is behind."),
];

const TOPICS: &[(&str, &str)] = &[
    ("name", COMMON),
    ("system", "Whether it is a system topic or a retry topic."),
    ("message_type", COMMON),
    ("brokers", "The number of broker names that have the topic."),
    ("queues", COMMON),
    ("messages", COMMON),
    ("in_per_second", COMMON),
    ("in_bytes_per_second", "Bytes stored per second."),
    ("pending", COMMON),
];

const GROUPS: &[(&str, &str)] = &[
    ("name", COMMON),
    ("system", "Whether it is a system group or consumes only system topics."),
    ("consumers", "The highest number of its consumers that are connected to one broker."),
    ("mode", "`push`, `pull` or `pop`, while consumers are connected."),
    ("lag_messages", COMMON),
    ("lag_ms", COMMON),
    ("inflight_messages", COMMON),
    ("behind", COMMON),
    ("paused", COMMON),
    ("max_rate", COMMON),
    ("out_per_second", COMMON),
    ("dead_letters", "Messages moved to the dead letter queue since the brokers started."),
    ("topic_count", COMMON),
    ("topics", "The five of them with the highest lag."),
    ("topics[].name", "The topic name, or `(others)` for the sum of topics without their own metrics."),
    ("topics[].lag_messages", "The group's lag in the topic."),
];

const CLIENTS: &[(&str, &str)] = &[
    ("id", COMMON),
    ("host", COMMON),
    ("language", COMMON),
    ("version", COMMON),
    ("brokers", "The number of brokers to which it is connected."),
    ("producer_groups", COMMON),
    ("consumer_groups", COMMON),
];

const CONFIG: &[(&str, &str)] = &[
    (
        "components",
        "`container`; `namesrv`, `controller` and `proxy` if they run here; and each broker's `display_name`.",
    ),
    ("component", "The selected component."),
    ("keys", "Its keys and their values as strings. For a broker that is not running, those with which it was added."),
];

const ENDPOINTS: [Endpoint; 7] = [
    Endpoint { name: "overview", purpose: "The container's totals and problems.", fields: OVERVIEW },
    Endpoint {
        name: "brokers",
        purpose: "The list of brokers. Sort keys: `health`, \
                  `rate`, `lag`, `cpu`, `memory`, `size`. Ties are ordered by load.",
        fields: BROKERS,
    },
    Endpoint {
        name: "replication",
        purpose: "The list of broker groups that have a member in this container or are managed by its Controller. \
                  Sort key: `health`.",
        fields: REPLICATION,
    },
    Endpoint {
        name: "topics",
        purpose: "The list of topics, summed over one broker of each name. Sort keys: `rate`, `messages`.",
        fields: TOPICS,
    },
    Endpoint {
        name: "groups",
        purpose: "The list of consumer groups that have consumers or offsets. Sort keys: `lag`, `age`, `rate`.",
        fields: GROUPS,
    },
    Endpoint { name: "clients", purpose: "The list of clients that send heartbeats to a broker.", fields: CLIENTS },
    Endpoint {
        name: "config",
        purpose: "The configuration in force, without secrets, of the component that the parameter `component` names. \
                  The default is `container`.",
        fields: CONFIG,
    },
];

/// Returns the section as Markdown.
pub(in crate::container::http) fn document() -> String {
    let mut section = INTRODUCTION.to_owned();
    for Endpoint { name, purpose, fields } in ENDPOINTS.into_iter().chain(super::cluster::reference::ENDPOINTS) {
        section.push_str(&format!("\n### `/api/v1/{name}`\n\n{purpose}\n\n| Field | Meaning |\n|---|---|\n"));
        let common: Vec<&str> = fields.iter().filter(|row| row.1 == COMMON).map(|row| row.0).collect();
        if !common.is_empty() {
            section.push_str(&format!("| `{}` | {COMMON} |\n", common.join("`, `")));
        }
        let others = fields.iter().filter(|row| row.1 != COMMON);
        section.extend(others.map(|(field, meaning)| format!("| `{field}` | {meaning} |\n")));
    }
    section
}
