//! Round-trip test of arbitrary message contents. A master, its slave and a DLedger group must return bodies and
//! properties unchanged, before and after kill -9.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};

use crate::load::create_topic;
use crate::support::cluster::Cluster;
use crate::support::rng::SeededRng;
use crate::support::{
    DEADLINE, TestClient, TestResult, broker_table, free_port, member_tables, pull_command, send_command, until,
};

/// Number of messages sent to the master/slave pair, and again to the DLedger group.
const MESSAGES: usize = 60;
/// Property names, most of which have a special meaning in RocketMQ. `PROPERTY_VALUES` imitates values that a broker
/// would set.
const PROPERTY_NAMES: [&str; 8] = ["__CRC32#", "KEYS", "TAGS", "UNIQ_KEY", "WAIT", "INNER_NUM", "MULTI_DISPATCH", "a"];
const PROPERTY_VALUES: [&str; 6] = ["", "1", "0000000000", "4294967295", "-1", "%LMQ%x,%LMQ%y"];

/// The properties and body of a message as the producer sends it.
#[derive(Clone)]
struct TestMessage {
    properties: String,
    body: Bytes,
}

impl TestMessage {
    fn random(rng: &mut SeededRng) -> TestMessage {
        let mut properties = String::new();
        for _ in 0..rng.within(0..=5) {
            let name = if rng.within(0..=1) == 0 {
                PROPERTY_NAMES[rng.within(0..=7)].to_owned()
            } else {
                random_text(rng, 1, 20)
            };
            let value = match rng.within(0..=3) {
                0 => PROPERTY_VALUES[rng.within(0..=5)].to_owned(),
                1 => "\0".repeat(rng.within(1..=3000)),
                _ => random_text(rng, 0, 600),
            };
            properties.push_str(&format!("{name}\u{1}{value}\u{2}"));
        }
        let len = [rng.within(1..=50), rng.within(1..=9000)][rng.within(0..=1)];
        let body = match rng.within(0..=3) {
            0 => vec![0; len],
            _ => (0..len).map(|_| rng.next() as u8).collect(),
        };
        TestMessage { properties, body: body.into() }
    }

    fn matches(&self, record: &RecordView<'_>) -> bool {
        // The broker replaces a client's checksum with its own.
        fn without_checksums(properties: &[u8]) -> Vec<&[u8]> {
            properties.split_inclusive(|byte| *byte == 2).filter(|pair| !pair.starts_with(b"__CRC32#\x01")).collect()
        }
        let sent = without_checksums(self.properties.as_bytes());
        record.body == self.body && without_checksums(record.properties).starts_with(&sent)
    }
}

/// Returns random text that may contain any character except the two property separators.
fn random_text(rng: &mut SeededRng, min_len: usize, max_len: usize) -> String {
    let character = |rng: &mut SeededRng| match rng.within(0..=3) {
        0 => char::from_u32(rng.next() as u32 % 0x11_0000).unwrap_or('\u{FFFD}'),
        1 => char::from(rng.within(0..=31) as u8),
        _ => char::from(rng.within(32..=126) as u8),
    };
    let characters = (0..rng.within(min_len..=max_len)).map(|_| character(rng));
    characters.filter(|character| !matches!(character, '\u{1}' | '\u{2}')).collect()
}

/// Returns a random valid topic name, which the store also uses as a directory name.
fn random_topic_name(rng: &mut SeededRng) -> String {
    const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-%|";
    (0..rng.within(1..=127)).map(|_| char::from(LETTERS[rng.index(LETTERS.len())])).collect()
}

/// Sends the message to the first broker that accepts it, and adds it to `sent` once per stored copy. There may be
/// several copies: if the test machine stalls, a DLedger group briefly has no leader, and the old leader may store a
/// message but return an error, so that the message is sent again.
async fn send(
    peer: &TestClient,
    brokers: &[String],
    topic: &str,
    message: TestMessage,
    sent: &mut Vec<TestMessage>,
) -> TestResult<()> {
    let (started, mut failed_attempts) = (Instant::now(), 0);
    loop {
        let mut errors = Vec::new();
        for broker in brokers {
            match peer.call(broker, send_command(topic, Some(&message.properties), message.body.clone())).await {
                Ok(response) => {
                    let offset = usize::try_from(SendResponse::decode(&response.ext)?.queue_offset.0)?;
                    let expected = sent.len()..=sent.len() + failed_attempts;
                    assert!(expected.contains(&offset), "{:?} is at {offset}, not in {expected:?}", message.properties);
                    sent.resize(offset + 1, message);
                    return Ok(());
                }
                Err(error) => errors.push(error.to_string()),
            }
            failed_attempts += 1;
        }
        let may_be_electing = brokers.len() > 1 && started.elapsed() < DEADLINE;
        assert!(may_be_electing, "{:?} is refused: {errors:?}", message.properties);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Pulls all records of queue 0, in their commit log encoding.
async fn pull_records(peer: &TestClient, broker: &str, topic: &str) -> TestResult<Vec<Bytes>> {
    let mut all = Vec::new();
    loop {
        let response = peer.call_any_code(broker, pull_command(topic, QueueOffset(all.len() as i64))).await?;
        let body = response.body.to_bytes();
        let before = all.len();
        for record in records(&body, BodyCrc::Check) {
            all.push(body.slice_ref(record?.bytes));
        }
        if all.len() == before {
            return Ok(all);
        }
    }
}

/// Waits until one of the brokers has all messages, asserts that they match `sent`, and returns the records.
async fn wait_for_messages(peer: &TestClient, brokers: &[String], topic: &str, sent: &[TestMessage]) -> Vec<Bytes> {
    let found = std::cell::RefCell::new(Vec::new());
    until("all messages are there", || async {
        for broker in brokers {
            let pulled = pull_records(peer, broker, topic).await.unwrap_or_default();
            if pulled.len() == sent.len() {
                found.replace(pulled);
                return true;
            }
        }
        false
    })
    .await;
    let found = found.into_inner();
    for (index, (record, sent)) in found.iter().zip(sent).enumerate() {
        let record = RecordView::parse(record, BodyCrc::Check).unwrap();
        assert!(sent.matches(&record), "message {index} of {topic}: {:?} became {record:?}", sent.properties);
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_contents_survive_replication_and_kill() -> TestResult<()> {
    let mut rng = SeededRng::from_environment();
    let mut cluster = Cluster::empty();
    let host = cluster.add_container("a", "127.0.0.1");
    let ports: Vec<u16> = (0..5).map(|_| free_port()).collect();
    let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let store = |name: &str| format!("storePathRootDir = \"{}\"\n", host.data_dir.join(name).display());
    let pair = broker_table("pair", ports[0])
        + &store("master")
        + &broker_table("pair", ports[1])
        + "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n"
        + &store("slave");
    let tables = pair + &member_tables("group", &ports[2..], &host.data_dir).concat();
    host.file.edit(&tables);
    host.start();
    // The server waits only a few seconds for an election before it prints its banner.
    host.await_ready();

    let peer = TestClient::new();
    // For the pair and then for the group: the brokers, the topic, the sent messages and the stored records.
    let mut written = Vec::new();
    for brokers in [&addresses[..1], &addresses[2..]] {
        let topic = random_topic_name(&mut rng);
        until("a broker creates the topic", || async {
            for broker in brokers {
                if create_topic(&peer, broker, &topic, 1).await.is_ok() {
                    return true;
                }
            }
            false
        })
        .await;
        let mut sent = Vec::new();
        for _ in 0..MESSAGES {
            send(&peer, brokers, &topic, TestMessage::random(&mut rng), &mut sent).await?;
        }
        let records = wait_for_messages(&peer, brokers, &topic, &sent).await;
        written.push((brokers, topic, sent, records));
    }
    let (_, topic, sent, records) = &written[0];
    assert_eq!(&wait_for_messages(&peer, &addresses[1..2], topic, sent).await, records, "the slave has the same bytes");
    let log_path = |port: &u16| -> PathBuf {
        let member = ports[2..].iter().position(|other| other == port).unwrap_or(0);
        host.data_dir.join(format!("group-{member}/commitlog/{:020}", 0))
    };
    until("each member of the group has the same bytes", || async {
        ports[2..].iter().all(|port| {
            let log = std::fs::read(log_path(port)).unwrap_or_default();
            // These are the stored records of the DLedger group.
            written[1].3.iter().all(|record| {
                let position =
                    RecordView::parse(record, BodyCrc::Trust).map_or(0, |view| view.physical_offset.0 as usize);
                log.get(position..position + record.len()) == Some(&record[..])
            })
        })
    })
    .await;

    host.kill_and_restart();
    host.await_ready();
    let peer = TestClient::new();
    for (brokers, topic, sent, records) in &written {
        assert_eq!(&wait_for_messages(&peer, brokers, topic, sent).await, records, "after a kill");
    }
    assert_eq!(&wait_for_messages(&peer, &addresses[1..2], topic, sent).await, records, "the slave after a kill");
    host.stop();
    Ok(())
}
