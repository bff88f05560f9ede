//! Invalid requests. Each must get a remark that names the problem, and the same response code as from Java. The
//! exceptions are requests that Java does not reject, such as an update of an unknown configuration key.
//!
//! Each case ends with the expected response code and a part of the expected remark. The codes are 0 SUCCESS, 1
//! SYSTEM_ERROR, 3 REQUEST_CODE_NOT_SUPPORTED, 13 MESSAGE_ILLEGAL, 16 NO_PERMISSION, 17 TOPIC_NOT_EXIST, 21
//! PULL_OFFSET_MOVED, 24 SUBSCRIPTION_NOT_EXIST, 26 SUBSCRIPTION_GROUP_NOT_EXIST, 29 INVALID_PARAMETER and 211
//! BROKER_NOT_EXIST. The cases run in order, and some that succeed prepare the next ones.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use crate::hostile::program::{MESSAGE_MAX, Program};
use crate::support::{TestClient, TestResult};

/// A request and its expected response.
#[derive(Clone)]
struct Case {
    name: &'static str,
    command: Command,
    /// Expected response code.
    code: i32,
    /// Expected substring of the remark.
    remark: &'static str,
}

type Fields<'a> = &'a [(&'a str, &'a str)];

/// A valid SEND_MESSAGE_V2 header. The fields "a" to "h" are the producer group, topic, default topic, default queue
/// count, queue ID, system flag, born timestamp and flag. Some cases add "i" (properties) or "m" (batch).
const SEND_HEADER: Fields =
    &[("a", "g"), ("b", "T"), ("c", "TBW102"), ("d", "4"), ("e", "0"), ("f", "0"), ("g", "0"), ("h", "0")];

const PULL_HEADER: Fields = &[
    ("consumerGroup", "g"),
    ("topic", "T"),
    ("queueId", "0"),
    ("queueOffset", "0"),
    ("maxMsgNums", "32"),
    ("sysFlag", "4"),
    ("commitOffset", "0"),
    ("suspendTimeoutMillis", "0"),
    ("subscription", "*"),
    ("subVersion", "0"),
    ("expressionType", "TAG"),
];

const CREATE_TOPIC_HEADER: Fields = &[
    ("topic", "T"),
    ("readQueueNums", "4"),
    ("writeQueueNums", "4"),
    ("perm", "6"),
    ("topicFilterType", "SINGLE_TAG"),
];

/// Sends all cases to their ports and checks the responses. Returns the number of cases.
pub async fn check(program: &Program) -> TestResult<usize> {
    let peer = TestClient::new();
    let fast_addresses = [Program::fast_address(&program.default_broker)?, Program::fast_address(&program.admin)?];
    let missing_path = program.file("missing.conf").display().to_string();
    let tables = [
        (
            "a broker",
            &program.default_broker,
            [sends(), unsupported_messages(), batches(), pulls(), bodies(), topics(), settings()].concat(),
        ),
        ("a read-only broker", &program.read_only_broker, read_only_broker()),
        (
            "a write-only broker",
            &program.write_only_broker,
            vec![pull("pull without read permission", &[], 16, "brokerPermission")],
        ),
        (
            "the broker's fast port",
            &fast_addresses[0],
            vec![case("unknown code", 9999, &[], b"", 3, " request type 9999 not supported")],
        ),
        ("the container", &program.admin, container(&missing_path)),
        (
            "the container's fast port",
            &fast_addresses[1],
            vec![case("unknown code", -1, &[], b"", 3, " request type -1 not")],
        ),
        ("the NameServer", &program.namesrv, name_server()),
    ];
    let (mut count, mut mismatches) = (0, String::new());
    for (server_name, address, cases) in tables {
        for Case { name, command, code, remark } in cases {
            let response = peer
                .call_any_code(address, command)
                .await
                .map_err(|error| format!("{server_name}: {name}: {error}"))?;
            let actual_remark = response.remark.unwrap_or_default();
            if response.code != code || !actual_remark.contains(remark) {
                mismatches += &format!(
                    "\n{server_name}: {name}: {} {actual_remark:?} instead of {code} {remark:?}",
                    response.code
                );
            }
            count += 1;
        }
    }
    assert!(mismatches.is_empty(), "{mismatches}");
    Ok(count)
}

fn case(name: &'static str, code: i32, fields: Fields, body: &[u8], response_code: i32, remark: &'static str) -> Case {
    let mut command = Command { code, body: body.to_vec().into(), ..Command::default() };
    for (field, value) in fields {
        command.ext.set(field, value);
    }
    Case { name, command, code: response_code, remark }
}

/// Builds a case from a valid header, with the fields in `overrides` replaced.
fn case_with_overrides(
    name: &'static str,
    code: i32,
    header: Fields,
    overrides: Fields,
    body: &[u8],
    expected: (i32, &'static str),
) -> Case {
    case(name, code, &[header, overrides].concat(), body, expected.0, expected.1)
}

fn send(name: &'static str, overrides: Fields, code: i32, remark: &'static str) -> Case {
    case_with_overrides(name, request::SEND_MESSAGE_V2, SEND_HEADER, overrides, b"body", (code, remark))
}

fn pull(name: &'static str, overrides: Fields, code: i32, remark: &'static str) -> Case {
    case_with_overrides(name, request::PULL_MESSAGE, PULL_HEADER, overrides, b"", (code, remark))
}

fn topic(name: &'static str, overrides: Fields, code: i32, remark: &'static str) -> Case {
    case_with_overrides(name, request::UPDATE_AND_CREATE_TOPIC, CREATE_TOPIC_HEADER, overrides, b"", (code, remark))
}

fn sends() -> Vec<Case> {
    let long = "x".repeat(128);
    let illegal_characters = "contains illegal characters";
    vec![
        case("no field", request::SEND_MESSAGE_V2, &[], b"x", 1, "the required field topic is missing"),
        case("V1 header without fields", request::SEND_MESSAGE, &[], b"x", 1, "the required field topic is missing"),
        case("no queue", request::SEND_MESSAGE_V2, &SEND_HEADER[..4], b"x", 1, "the required field queueId is missing"),
        send("a non-numeric queue id", &[("e", "seven")], 1, "queueId is \"seven\", expected a 32-bit queue id"),
        send("a queue of 64 bits", &[("e", "4294967296")], 1, "the field queueId"),
        send("a non-numeric timestamp", &[("g", "1e3")], 1, "the field bornTimestamp"),
        send("a path", &[("b", "../..")], 29, illegal_characters),
        send("an absolute path", &[("b", "/etc/passwd")], 29, illegal_characters),
        send("a path with NUL", &[("b", "a\0b")], 29, illegal_characters),
        send("a blank topic", &[("b", "  ")], 29, "The specified topic is blank"),
        send("an empty topic", &[("b", "")], 29, "The specified topic is blank"),
        send("a long topic", &[("b", &long)], 29, "longer than topic max length: 127"),
        send("a non-ASCII topic", &[("b", "тема")], 29, illegal_characters),
        send("the schedule topic", &[("b", "SCHEDULE_TOPIC_XXXX")], 16, "is forbidden"),
        send("the half topic", &[("b", "RMQ_SYS_TRANS_HALF_TOPIC")], 16, "is forbidden"),
        send("an unknown default topic", &[("b", "New"), ("c", "None")], 17, "topic[New] not exist"),
        send("a topic to write to", &[], 0, ""),
        send("a queue out of range", &[("e", "4")], 29, "queueId[4] is illegal, topic[T] has 4 queues"),
        send("the largest queue id", &[("e", "2147483647")], 29, "queueId[2147483647] is illegal"),
        topic("create a read-only topic", &[("topic", "ReadOnly"), ("perm", "4")], 0, ""),
        send("send to a read-only topic", &[("b", "ReadOnly")], 16, "its perm lacks the write bit"),
    ]
}

/// Returns cases with unsupported or oversized messages.
fn unsupported_messages() -> Vec<Case> {
    let properties = format!("KEY\u{1}{}\u{2}", "v".repeat(40_000));
    let big = vec![b'x'; MESSAGE_MAX + 1];
    let too_big = (13, "at most");
    vec![
        send("a delayed transaction", &[("i", "TRAN_MSG\u{1}true\u{2}DELAY\u{1}1\u{2}")], 13, "cannot be delayed"),
        send("a non-numeric delivery time", &[("i", "TIMER_DELIVER_MS\u{1}soon\u{2}")], 13, "expected a whole number"),
        send("long properties", &[("i", &properties)], 13, "at most 32767"),
        case_with_overrides("a big body", request::SEND_MESSAGE_V2, SEND_HEADER, &[], &big, too_big),
    ]
}

fn batches() -> Vec<Case> {
    // A message in a batch starts with its total size, magic code, body CRC, flag and body length.
    let message = |total_size: i32, body: i32, rest: &[u8]| {
        let mut bytes = Vec::new();
        for number in [total_size, 0, 0, 0, body] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        [&bytes, rest].concat()
    };
    let batch = |name, body: &[u8], expected| {
        let overrides: Fields = &[("m", "true")];
        case_with_overrides(name, request::SEND_BATCH_MESSAGE, SEND_HEADER, overrides, body, expected)
    };
    vec![
        batch("a batch of one", &message(26, 4, b"body\0\0"), (0, "")),
        batch("an empty batch", b"", (13, "the batch is empty")),
        batch("three bytes", b"abc", (13, "message 0 of the batch")),
        batch("a truncated batch", &message(26, 4, b"bo"), (13, "total size 26 with 22 bytes left")),
        batch("a negative length", &message(-1, 4, b"body\0\0"), (13, "total size -1")),
        batch("a length of 2 GiB", &message(i32::MAX, 4, b"body\0\0"), (13, "total size 2147483647")),
        batch("a body of 2 GiB", &message(26, i32::MAX, b"body\0\0"), (13, "body length 2147483647")),
        batch("a negative body", &message(26, -4, b"body\0\0"), (13, "body length -4")),
        batch("long properties", &message(26, 4, b"body\x7f\xff"), (13, "properties length 32767")),
    ]
}

fn pulls() -> Vec<Case> {
    let group_unknown = "the consumer's group info not exist, group: silent";
    vec![
        case("no field", request::PULL_MESSAGE, &[], b"", 1, "the required field consumerGroup is missing"),
        pull("a non-numeric offset", &[("queueOffset", "0x10")], 1, "queueOffset is \"0x10\""),
        pull("an unknown topic", &[("topic", "Nowhere")], 17, "topic[Nowhere] not exist"),
        pull("a path", &[("topic", "../../..")], 17, "not exist"),
        pull("a queue out of range", &[("queueId", "4")], 29, "queueId[4] is illegal, topic[T] has 4 queues"),
        pull("a negative queue", &[("queueId", "-1")], 29, "queueId[-1] is illegal"),
        topic("create a write-only topic", &[("topic", "WriteOnly"), ("perm", "2")], 0, ""),
        pull("pull from a write-only topic", &[("topic", "WriteOnly")], 16, "its perm lacks the read bit"),
        pull("no subscription", &[("consumerGroup", "silent"), ("sysFlag", "0")], 24, group_unknown),
        pull("SQL92", &[("expressionType", "SQL92")], 1, "does not support consumer to filter message by SQL92"),
        pull("a huge maxMsgNums", &[("maxMsgNums", "2147483647")], 0, ""),
        pull("a negative maxMsgNums", &[("maxMsgNums", "-2147483648")], 0, ""),
        pull("below the min offset", &[("queueOffset", "-9223372036854775808")], 21, "OFFSET_TOO_SMALL"),
        pull("above the max offset", &[("queueOffset", "9223372036854775807")], 21, "OFFSET_OVERFLOW_BADLY"),
    ]
}

/// Returns cases whose body is invalid for the request code.
fn bodies() -> Vec<Case> {
    let mut cases = Vec::new();
    for code in [request::HEART_BEAT, request::LOCK_BATCH_MQ, request::UNLOCK_BATCH_MQ, request::CHECK_CLIENT_CONFIG] {
        cases.push(case("no body", code, &[], b"", 1, "cannot be read"));
        cases.push(case("invalid JSON", code, &[], b"{\"clientID\":", 1, "cannot be read"));
        cases.push(case("invalid UTF-8", code, &[], b"{\"a\":\xff\xfe}", 1, "cannot be read"));
        cases.push(case("deep JSON", code, &[], &[b'['; 200_000], 1, "cannot be read"));
    }
    let deep = "{\"x\":".repeat(100_000);
    cases.push(case("deep JSON", request::UPDATE_AND_CREATE_TOPIC_LIST, &[], deep.as_bytes(), 1, "cannot be read"));
    cases.push(case("a number", request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], b"7", 1, "cannot be read"));
    cases
}

/// Returns cases with unknown request codes and with invalid topic changes.
fn topics() -> Vec<Case> {
    vec![
        case("unknown code", 9999, &[], b"", 3, " request type 9999 not supported"),
        case("negative code", i32::MIN, &[], b"", 3, "not supported"),
        topic("a path", &[("topic", "../../T")], 29, "contains illegal characters"),
        topic("a system topic", &[("topic", "TBW102")], 29, "conflict with system topic"),
        topic("negative queues", &[("readQueueNums", "-1")], 29, "readQueueNums of topic T is -1"),
        topic("2 billion queues", &[("writeQueueNums", "2147483647")], 29, "expected 0 to 65536"),
        topic("an invalid permission", &[("perm", "-5")], 29, "perm of topic T is -5"),
        topic("an invalid filter type", &[("topicFilterType", "ALL")], 29, "topicFilterType is \"ALL\""),
        case("delete a system topic", request::DELETE_TOPIC_IN_BROKER, &[("topic", "TBW102")], b"", 29, "conflict"),
        case("delete a blank topic", request::DELETE_TOPIC_IN_BROKER, &[("topic", " ")], b"", 29, "is blank"),
    ]
}

/// Returns cases with invalid updates of a broker's configuration.
fn settings() -> Vec<Case> {
    let set = |name, body: &[u8], code, remark| case(name, request::UPDATE_BROKER_CONFIG, &[], body, code, remark);
    vec![
        set("invalid UTF-8", b"\xff\xfe=1", 1, "cannot be read"),
        set("an unknown key", b"maxMesageSize=1", 29, "maxMessageSize"),
        set("an invalid value", b"brokerPermission=many", 29, "brokerPermission"),
        set("a blacklisted key", b"brokerConfigPath=/etc/passwd", 16, "Can not update config in black list."),
        set("a key that requires a restart", b"brokerName=other", 29, "restart the broker"),
    ]
}

fn read_only_broker() -> Vec<Case> {
    vec![
        topic("create an ordered topic for the next case", &[("topic", "Ordered"), ("order", "true")], 0, ""),
        send("send to the ordered topic", &[("b", "Ordered")], 16, "its brokerPermission lacks the write bit"),
        pull("an unknown group", &[("consumerGroup", "fresh")], 26, "subscription group [fresh] does not exist"),
        case(
            "an offset of an unknown group",
            request::UPDATE_CONSUMER_OFFSET,
            &[("consumerGroup", "fresh"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")],
            b"",
            26,
            "autoCreateSubscriptionGroup=true",
        ),
    ]
}

/// Returns the cases for the container's admin port. `missing_path` names a file that does not exist.
fn container(missing_path: &str) -> Vec<Case> {
    let add = |name, path: &str, remark| case(name, request::ADD_BROKER, &[("configPath", path)], b"", 1, remark);
    let set = |name, body: &[u8], code, remark| case(name, request::UPDATE_BROKER_CONFIG, &[], body, code, remark);
    let unknown_broker: Fields = &[("brokerName", "gone"), ("brokerClusterName", "DefaultCluster"), ("brokerId", "0")];
    vec![
        case("a message", request::SEND_MESSAGE_V2, SEND_HEADER, b"body", 3, " request type 310 not supported"),
        case("add without a path", request::ADD_BROKER, &[], b"", 1, "addBroker config path is empty"),
        add("add a file that is not there", missing_path, "addBroker properties empty"),
        add("add a directory", "/", "addBroker properties empty"),
        case("remove an unknown broker", request::REMOVE_BROKER, unknown_broker, b"", 211, "Broker not exist"),
        case("remove without a name", request::REMOVE_BROKER, &unknown_broker[1..], b"", 1, "brokerName is missing"),
        set("invalid UTF-8", b"\xff\xfe=1", 1, "the body is not UTF-8"),
        set("an unknown key", b"listenPrt=1", 1, "listenPort"),
        set("a blacklisted key", b"brokerConfigPaths=x", 16, "Can not update config in black list."),
        set("its own port", b"listenPort=11111", 1, "cannot be changed"),
    ]
}

fn name_server() -> Vec<Case> {
    let broker: Fields = &[
        ("brokerName", "x"),
        ("brokerAddr", "127.0.0.1:1"),
        ("clusterName", "DefaultCluster"),
        ("haServerAddr", "127.0.0.1:2"),
        ("brokerId", "0"),
    ];
    let register = |name, overrides: Fields, body: &[u8], remark| {
        case_with_overrides(name, request::REGISTER_BROKER, broker, overrides, body, (1, remark))
    };
    vec![
        case("a message", request::SEND_MESSAGE_V2, SEND_HEADER, b"body", 3, " request type 310 not supported"),
        case("no topic", request::GET_ROUTEINFO_BY_TOPIC, &[], b"", 1, "the required field topic is missing"),
        case(
            "an unknown topic",
            request::GET_ROUTEINFO_BY_TOPIC,
            &[("topic", "../..")],
            b"",
            17,
            "No topic route info",
        ),
        register("invalid JSON", &[], b"{\"topicConfigSerializeWrapper\":", "cannot be read"),
        register("deep JSON", &[], &[b'['; 200_000], "cannot be read"),
        register("a wrong checksum", &[("bodyCrc32", "1")], b"{}", "crc32 not match"),
        register("invalid zlib data", &[("compressed", "true")], b"\xff\xff\xff\xff", "cannot be read"),
        case("no namespace", request::PUT_KV_CONFIG, &[], b"", 1, "the required field namespace is missing"),
        case("a blacklisted key", request::UPDATE_NAMESRV_CONFIG, &[], b"kvConfigPath=/x", 16, "black list"),
    ]
}
