//! Requests with the smallest and the largest value of each numeric field. A debug build panics on an arithmetic
//! overflow, so the test finds calculations that trust a number from a client.

use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::command::Command;

use crate::hostile::program::Program;
use crate::support::{TestClient, TestResult};

/// The requests that take offsets, times or counts. Those that store a number come before those that read it.
const CODES: &[i32] = &[
    request::SEND_MESSAGE,
    request::UPDATE_CONSUMER_OFFSET,
    request::PULL_MESSAGE,
    request::LITE_PULL_MESSAGE,
    request::QUERY_CONSUMER_OFFSET,
    request::GET_CONSUME_STATS,
    request::GET_BROKER_CONSUME_STATS,
    own::GET_GROUP_PROGRESS,
    request::QUERY_CONSUME_TIME_SPAN,
    request::QUERY_CORRECTION_OFFSET,
    request::NOTIFICATION,
    request::PEEK_MESSAGE,
    request::POP_MESSAGE,
    request::CHANGE_MESSAGE_INVISIBLETIME,
    request::ACK_MESSAGE,
    request::POLLING_INFO,
    request::CONSUMER_SEND_MSG_BACK,
    request::END_TRANSACTION,
    request::VIEW_MESSAGE_BY_ID,
    request::QUERY_MESSAGE,
    request::QUERY_CONSUME_QUEUE,
    request::SEARCH_OFFSET_BY_TIMESTAMP,
    request::GET_MAX_OFFSET,
    request::GET_MIN_OFFSET,
    request::GET_EARLIEST_MSG_STORETIME,
    own::TRACE_MESSAGE,
    own::PREVIEW_PURGE,
    request::INVOKE_BROKER_TO_RESET_OFFSET,
    request::POP_MESSAGE,
    request::PULL_MESSAGE,
];

/// The text fields of all these requests. A broker ignores the fields that a request does not have.
const TEXTS: &[(&str, &str)] = &[
    ("topic", "T"),
    ("defaultTopic", "TBW102"),
    ("producerGroup", "p"),
    ("consumerGroup", "g"),
    ("compareGroup", "g"),
    ("group", "g"),
    ("subscription", "*"),
    ("key", "k"),
    ("msgId", "m"),
    ("properties", "KEYS\u{1}k\u{2}"),
    ("isForce", "true"),
    ("isOrder", "false"),
];

/// The numeric fields of all these requests, with ordinary values.
const NUMBERS: &[(&str, i64)] = &[
    ("beginTimestamp", 0),
    ("bornTime", 1 << 50),
    ("bornTimestamp", 0),
    ("commitLogOffset", 0),
    ("commitOffset", 0),
    ("commitOrRollback", 8),
    ("count", 1),
    ("defaultTopicQueueNums", 1),
    ("delayLevel", 1),
    ("endTimestamp", 1 << 50),
    ("flag", 0),
    ("index", 0),
    ("initMode", 0),
    ("invisibleTime", 60_000),
    ("maxMsgBytes", 1 << 20),
    ("maxMsgNums", 1),
    ("maxNum", 1),
    ("maxReconsumeTimes", 16),
    ("offset", 0),
    ("popTime", 0),
    ("pollTime", 0),
    ("queueId", 0),
    ("queueOffset", 0),
    ("reconsumeTimes", 0),
    ("storedBefore", 0),
    ("subVersion", 0),
    ("suspendTimeoutMillis", 0),
    ("timestamp", 0),
    ("tranStateTableOffset", 0),
];

/// Builds a request in which `field` has the value `extreme`.
fn command(code: i32, field: &str, extreme: i64) -> Command {
    let value = |name: &str| match name == field {
        true => extreme,
        false => NUMBERS.iter().find(|number| number.0 == name).map_or(0, |number| number.1),
    };
    let mut command = Command { code, ..Command::default() };
    for (name, text) in TEXTS {
        command.ext.set(name, text);
    }
    for (name, _) in NUMBERS {
        command.ext.set(name, value(name));
    }
    let [start, pop_time, invisible_time, queue] = ["queueOffset", "popTime", "invisibleTime", "queueId"].map(value);
    command.ext.set("extraInfo", format!("{start} {pop_time} {invisible_time} 0 0 open {queue} {}", value("offset")));
    if code == request::SEND_MESSAGE {
        command.ext.set("sysFlag", 0);
        command.body = b"body".to_vec().into();
    } else {
        // The pull commits its offset and carries its subscription.
        command.ext.set("sysFlag", 0b101);
    }
    command
}

#[tokio::test]
async fn no_extreme_number_makes_a_broker_panic() -> TestResult<()> {
    let program = Program::start();
    let client = TestClient::new();
    for (field, _) in NUMBERS {
        for extreme in [i64::MIN, i32::MIN.into(), i32::MAX.into(), i64::MAX] {
            for &code in CODES {
                let response = client.call_any_code(&program.default_broker, command(code, field, extreme)).await;
                let log = program.log()?;
                let case = format!("request {code} with {field} = {extreme}");
                assert!(!log.contains("panicked"), "{case}\n{log}");
                response.map_err(|error| format!("{case}: {error}"))?;
            }
        }
    }
    program.stop();
    Ok(())
}
