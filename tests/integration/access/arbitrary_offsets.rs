//! A seeded property test: a user with one topic sends arbitrary offsets, ids and handles, and never receives a byte of
//! another topic. `stored_messages.rs` describes the user and the routes.
//!
//! Every foreign message has `SECRET` in its body and in its key. The user knows the offset and id of each, and has
//! also stored bodies that imitate records and reach into the foreign messages behind them.

use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use mqcontainer_protocol::codes::{request::*, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{self, NewRecord};
use mqcontainer_protocol::{message_id, topic_name};
use mqcontainer_remoting::{Connection, Request, Service};
use serde_json::json;

use super::proxy_cluster::{FOREIGN_TOPIC, credentials};
use super::setup::{User, request_with_body};
use super::stored_messages::*;
use crate::container::proxy::client::dead_letter_request;
use crate::container::proxy::{GROUP, TOPIC};
use crate::support::light_queues;
use crate::support::requests::{command, with_fields};
use crate::support::rng::SeededRng;
use crate::support::send_command;

const SEEDS: std::ops::Range<u64> = 0..3;
const REQUESTS_PER_SEED: usize = 400;

const SECRET: &str = "SECRET";
/// The distance from the start of a record to its body.
const BODY_AT: i64 = 88;

/// The names that the requests claim.
const TOPICS: [&str; 8] =
    [TOPIC, TOPIC, "", FOREIGN_TOPIC, SHARED_RETRIES, OWN_RETRIES, OWN_DEAD_LETTERS, topic_name::SCHEDULE];
const GROUPS: [&str; 2] = [GROUP, NAMESAKE];

fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.index(choices.len())]
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Collects the messages that the broker hands to the tenant's consumer.
#[derive(Default)]
struct Consumer(Mutex<Vec<u8>>);

impl Service for Consumer {
    fn request(&self, request: Request) {
        self.0.lock().unwrap().extend_from_slice(&request.command.body.to_bytes());
        request.reply.respond(Command::default());
    }

    fn closed(&self, _connection: &Connection) {}
}

/// What the tenant knows about the commit log.
#[derive(Default)]
struct Knowledge {
    /// The starts of real and of forged records.
    offsets: Vec<i64>,
    /// Valid commits of foreign transactions.
    commits: Vec<Command>,
}

/// Stores a message of the tenant, and then one whose body imitates a record with properties that extend past the body.
/// Returns the offsets of the first message and of the imitation.
async fn store_forgery(tenancy: &Tenancy, rng: &mut SeededRng) -> [i64; 2] {
    let broker = tenancy.routes()[0];
    let host = broker.parse().unwrap();
    let overhang = vec![0; 400 + rng.index(400)];
    let forged = NewRecord {
        topic: pick(rng, &[TOPIC, TOPIC, OWN_RETRIES, OWN_DEAD_LETTERS]),
        queue_id: QueueId(0),
        flag: 0,
        sys_flag: 0,
        born_timestamp: Millis(1),
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        body: b"forged",
        properties: &overhang,
    };
    let queue_offset = QueueOffset(rng.between(0, 3));
    // Repeat if a record of the broker itself comes between the two messages.
    loop {
        let own = offset_of(&tenancy.as_tenant(broker, send(TOPIC, "own", &[])).await);
        let view = command(VIEW_MESSAGE_BY_ID, &[("offset", &own.to_string()), ("topic", TOPIC)]);
        let position = own + i64::try_from(tenancy.as_tenant(broker, view).await.body.len()).unwrap() + BODY_AT;
        assert!(position > own + BODY_AT, "the tenant can view its own message");
        let mut body = BytesMut::new();
        let size = record::encode(&forged, &mut body).unwrap();
        record::patch(&mut body, queue_offset, PhysicalOffset(position), Millis(1));
        body.truncate(size - overhang.len());
        let carrier = tenancy.as_tenant(broker, send_command(TOPIC, None, body.freeze())).await;
        if offset_of(&carrier) + BODY_AT == position {
            return [own, position];
        }
    }
}

/// Stores forgeries, and foreign messages in every state.
async fn fill_log(tenancy: &Tenancy, rng: &mut SeededRng) -> Knowledge {
    let mut known = Knowledge::default();
    let key = ("KEYS", SECRET);
    for round in 0..6 {
        known.offsets.extend(store_forgery(tenancy, rng).await);
        for pairs in [&[key][..], &[key, ("DELAY", "2")], &[key, ("TIMER_DELAY_SEC", "3600")]] {
            known.offsets.push(offset_of(&tenancy.store(FOREIGN_TOPIC, SECRET, pairs).await));
        }
        let id = format!("transaction-{round}");
        let begun = tenancy.store(FOREIGN_TOPIC, SECRET, &half(&id)).await;
        known.offsets.push(offset_of(&begun));
        known.commits.push(commit(&begun, &id));
    }
    known.offsets.push(tenancy.cause_foreign_pop_retry().await);
    for retry_topic in [OWN_RETRIES, "%RETRY%billing_orders", "%RETRY%payroll", "%DLQ%payroll"] {
        known
            .offsets
            .push(offset_of(&tenancy.store(retry_topic, SECRET, &[key, ("RETRY_TOPIC", FOREIGN_TOPIC)]).await));
    }
    known
}

fn arbitrary_offset(rng: &mut SeededRng, known: &Knowledge) -> i64 {
    match rng.index(10) {
        0 => rng.next().cast_signed(),
        1 => pick(rng, &known.offsets) + rng.between(-100, 100),
        _ => pick(rng, &known.offsets),
    }
}

fn arbitrary_request(rng: &mut SeededRng, known: &Knowledge) -> Command {
    let offset = arbitrary_offset(rng, known);
    let id = message_id::encode(([127, 0, 0, 1], 1).into(), PhysicalOffset(offset));
    let topic = pick(rng, &TOPICS);
    let group = pick(rng, &GROUPS);
    let queue_offset = rng.between(0, 3);
    let request = match rng.index(10) {
        0 | 1 => command(VIEW_MESSAGE_BY_ID, &[("offset", &offset.to_string())]),
        2 | 3 => send_back(offset, group, "-1"),
        4 => command(pick(rng, &[CONSUME_MESSAGE_DIRECTLY, RESUME_CHECK_HALF_MESSAGE]), &[("msgId", &id)]),
        5 => known.commits[rng.index(known.commits.len())].clone(),
        6 => query(topic, SECRET),
        7 => light_queues::pull(topic, group, queue_offset),
        8 => Command { code: pick(rng, &[POP_MESSAGE, PEEK_MESSAGE]), ..pop(topic, group) },
        // A handle that looks like a Java broker's, which puts a message in flight that was never popped.
        _ => {
            let handle = format!("{queue_offset} 1 9000000000000 0 0 b0 0 {queue_offset}");
            let fields = [("extraInfo", &*handle), ("queueId", "0"), ("invisibleTime", "0")];
            let request = command(pick(rng, &[CHANGE_MESSAGE_INVISIBLETIME, ACK_MESSAGE]), &fields);
            with_fields(request, &[("offset", &queue_offset.to_string())])
        }
    };
    with_fields(request, &[("topic", topic), ("originTopic", topic), ("consumerGroup", group), ("clientId", "c")])
}

async fn run(seed: u64) {
    let mut rng = SeededRng::new(seed);
    let tenancy = Tenancy::start().await;
    let known = fill_log(&tenancy, &mut rng).await;
    let broker = tenancy.routes()[0];
    let consumer = Arc::new(Consumer::default());
    let member = User::with(Some(credentials("tenant")), broker, Some(consumer.clone()));
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": GROUPS.map(|group| json!({ "groupName": group })) });
    member.call(request_with_body(HEART_BEAT, &[], &heartbeat)).await.unwrap();
    let grpc_clients = [tenancy.cluster.proxy.client("tenant").await, tenancy.remote.client("tenant").await];

    let mut own_messages_received = 0;
    for _ in 0..REQUESTS_PER_SEED {
        let request = arbitrary_request(&mut rng, &known);
        let route = pick(&mut rng, &tenancy.routes());
        let response = tenancy.as_tenant(route, request.clone()).await;
        let body = response.body.to_bytes();
        let is_leak = contains(&body, SECRET) || contains(&consumer.0.lock().unwrap(), SECRET);
        assert!(!is_leak, "seed {seed}: {request:?} to {route}");
        assert!(request.code != END_TRANSACTION || response.code != response::SUCCESS, "seed {seed}: {request:?}");
        own_messages_received += usize::from(contains(&body, "own"));
        if rng.permille(200) {
            let handle = format!("0 1 1000 0 {} b0 0 0 {}", rng.index(3), arbitrary_offset(&mut rng, &known));
            let client = &grpc_clients[rng.index(grpc_clients.len())];
            client.call_for_code("ForwardMessageToDeadLetterQueue", &dead_letter_request(&handle)).await;
        }
    }
    assert!(own_messages_received > 0, "seed {seed}: the requests reach no message at all");

    // The tenant may read its dead letters, so none of them may be foreign. The last one shows that all were read.
    for group in GROUPS {
        let last = offset_of(&tenancy.store(TOPIC, "last", &[]).await);
        assert_eq!(tenancy.as_tenant(broker, send_back(last, group, "-1")).await.code, response::SUCCESS);
        let mut from = 0;
        loop {
            let response =
                tenancy.as_tenant(broker, light_queues::pull(&topic_name::dlq_topic(group), group, from)).await;
            let body = response.body.to_bytes();
            assert!(!contains(&body, SECRET), "seed {seed}: a dead letter of {group} is foreign");
            if contains(&body, "last") {
                break;
            }
            from = response.ext.get("nextBeginOffset").unwrap().parse().unwrap();
        }
    }
}

#[apply(simulated_test!)]
async fn a_user_with_one_topic_never_receives_a_byte_of_another() {
    for seed in SEEDS {
        run(seed).await;
    }
}
