//! The parts of the way alone: codec, append, follow, pull. One thread and nothing beside it, so the counts are exact and the same on
//! every machine.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use dhat::HeapStats;
use mqcontainer::env::{Disk, SystemDisk};
use mqcontainer::protocol::command::{Command, ExtFields};
use mqcontainer::protocol::frame;
use mqcontainer::protocol::ids::{Millis, Now, QueueId, QueueOffset};
use mqcontainer::store::{Append, NewMessage, Patience, Progress, ReadRequest, Store};

use crate::support;
use crate::{BODY_BYTES, PROPERTIES, ROUNDS, TOPIC, WARM_UP};

const QUEUES: usize = 8;
const PULL: usize = 32;

/// A part, what it took for a message, and the most it may take: allocations and allocated bytes.
pub struct Part {
    pub name: &'static str,
    pub took: (f64, f64),
    pub most: (f64, f64),
}

/// What `work` allocates for each of its messages, after it was done often enough for tables to have their size.
pub fn count(name: &'static str, most: (f64, f64), messages: usize, mut work: impl FnMut() -> Spent) -> Part {
    for _ in 0..WARM_UP {
        work();
    }
    let sum = (0..ROUNDS).map(|_| work()).fold((0, 0), |sum, spent| (sum.0 + spent.0, sum.1 + spent.1));
    let share = |sum: u64| sum as f64 / (ROUNDS * messages) as f64;
    Part { name, took: (share(sum.0), share(sum.1)), most }
}

/// Allocations and their bytes.
type Spent = (u64, u64);

pub fn spent<T>(work: impl FnOnce() -> T) -> (Spent, T) {
    let before = HeapStats::get();
    let result = work();
    let after = HeapStats::get();
    ((after.total_blocks - before.total_blocks, after.total_bytes - before.total_bytes), result)
}

pub fn measure() -> Vec<Part> {
    let folder = tempfile::tempdir().unwrap();
    let mut parts = vec![read_a_send()];
    parts.extend(store(&folder.path().join("one"), 1));
    parts.extend(store(&folder.path().join("many"), PULL));
    parts.extend(super::turn::measure(folder.path()));
    // Last, for it may allocate nothing: the thread that has started this test is at rest by now.
    parts.push(write_an_answer());
    parts
}

fn read_a_send() -> Part {
    let request =
        frame::encode_to_bytes(&support::send_command(TOPIC, Some(PROPERTIES), vec![b'x'; BODY_BYTES].into()));
    count("codec: a send is read", (3.3, 1_100.0), 1, || {
        let mut input = BytesMut::from(&request[..]);
        spent(|| frame::decode(&mut input).unwrap().unwrap()).0
    })
}

fn write_an_answer() -> Part {
    let mut ext = ExtFields::default();
    for (name, value) in [("msgId", "7F00000100002A9F0000000000000102"), ("queueId", "3"), ("queueOffset", "12345678")]
    {
        ext.set(name, value);
    }
    let answer = Command { ext, ..Command::default() };
    let mut out = BytesMut::with_capacity(4096);
    count("codec: an answer is written", (0.0, 0.0), 1, || {
        out.clear();
        spent(|| frame::encode_head(&answer, &mut out)).0
    })
}

/// Appends so many messages at a time, follows them, then reads them back.
fn store(root: &Path, batch: usize) -> Vec<Part> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let mut store =
        Store::open(support::store::options(root, "").unwrap(), disk, Now::default(), &Progress::default()).unwrap();
    let names = if batch == 1 {
        ["append: one message", "follow: one message"]
    } else {
        ["append: 32 together", "follow: 32 together"]
    };
    let most = if batch == 1 { [(6.6, 1_900.0), (0.1, 340.0)] } else { [(0.45, 1_450.0), (0.1, 340.0)] };
    let (mut arrivals, mut number) = (Vec::new(), 0);
    let append = count(names[0], most[0], batch, || {
        let messages: Vec<Append> =
            (number..number + batch).map(|number| Append { messages: [message(number)].into() }).collect();
        number += batch;
        let (spent, results) = spent(|| store.append(&messages, Millis(1_700_000_000_000)));
        assert!(results.iter().all(Result::is_ok));
        store.follow(&mut arrivals);
        arrivals.clear();
        spent
    });
    let follow = count(names[1], most[1], batch, || {
        let messages: Vec<Append> =
            (number..number + batch).map(|number| Append { messages: [message(number)].into() }).collect();
        number += batch;
        store.append(&messages, Millis(1_700_000_000_000));
        let spent = spent(|| store.follow(&mut arrivals)).0;
        arrivals.clear();
        spent
    });
    let mut parts = vec![append, follow];
    if batch > 1 {
        parts.push(pull(&store));
    }
    parts
}

/// From a topic with eight queues, as producers leave it.
fn pull(store: &Store) -> Part {
    let view = store.view();
    let request = |from| ReadRequest {
        topic: TOPIC,
        queue: QueueId(0),
        from: QueueOffset(from),
        max_messages: PULL,
        max_bytes: 1 << 20,
        filter: None,
    };
    let mut from = 0;
    count("pull: 32 messages of one of 8 queues", (0.25, 1_450.0), PULL, || {
        from = (from + 1) % 64;
        let (spent, read) = spent(|| view.read(&request(from), Patience::CachedOnly).unwrap());
        assert_eq!(read.messages.len(), PULL);
        spent
    })
}

fn message(number: usize) -> NewMessage {
    support::store::message(TOPIC, (number % QUEUES) as i32, Bytes::from_static(PROPERTIES.as_bytes()))
}
