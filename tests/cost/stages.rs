//! Allocation costs of the individual stages of a message: codec, append, reput (dispatch to the consume queues) and
//! pull. They run on a single thread with no background work, so the counts are exact and the same on every machine.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::command::{Command, ExtFields};
use mqcontainer_protocol::frame;
use mqcontainer_protocol::ids::{Millis, Now, QueueId, QueueOffset};
use mqcontainer_store::{Append, NewMessage, Progress, ReadMode, ReadRequest, Store};

use crate::HeapStats;
use crate::support;
use crate::{BODY_BYTES, PROPERTIES, ROUNDS, TOPIC, WARM_UP_ROUNDS};

const QUEUES: usize = 8;
const PULL_BATCH: usize = 32;

/// The measured cost and the budget of one stage, each as (allocations, allocated bytes) per message.
pub struct StageCost {
    pub name: &'static str,
    pub measured: (f64, f64),
    pub budget: (f64, f64),
}

/// Measures the allocations of `work` per message, after warm-up rounds that let tables reach their final size.
/// `messages` is the number of messages that one call of `work` handles.
pub fn measure_stage(
    name: &'static str,
    budget: (f64, f64),
    messages: usize,
    mut work: impl FnMut() -> Allocations,
) -> StageCost {
    for _ in 0..WARM_UP_ROUNDS {
        work();
    }
    let sum = (0..ROUNDS).map(|_| work()).fold((0, 0), |sum, allocated| (sum.0 + allocated.0, sum.1 + allocated.1));
    let per_message = |sum: u64| sum as f64 / (ROUNDS * messages) as f64;
    StageCost { name, measured: (per_message(sum.0), per_message(sum.1)), budget }
}

/// Number of allocations and total bytes allocated.
type Allocations = (u64, u64);

/// Runs `work` and returns what it allocated, together with its result.
pub fn allocated<T>(work: impl FnOnce() -> T) -> (Allocations, T) {
    let before = HeapStats::get();
    let result = work();
    let after = HeapStats::get();
    ((after.total_blocks - before.total_blocks, after.total_bytes - before.total_bytes), result)
}

pub fn measure() -> Vec<StageCost> {
    let dir = tempfile::tempdir().unwrap();
    let mut stages = vec![decode_send()];
    stages.extend(store_stages(&dir.path().join("one"), 1));
    stages.extend(store_stages(&dir.path().join("many"), PULL_BATCH));
    stages.extend(super::turn::measure(dir.path()));
    // This stage has a budget of zero, so it runs last, when the thread that started this test has become idle.
    stages.push(encode_response());
    stages
}

fn decode_send() -> StageCost {
    let request =
        frame::encode_to_bytes(&support::send_command(TOPIC, Some(PROPERTIES), vec![b'x'; BODY_BYTES].into()));
    measure_stage("codec: decode a send", (3.3, 1_100.0), 1, || {
        let mut input = BytesMut::from(&request[..]);
        allocated(|| frame::decode(&mut input).unwrap().unwrap()).0
    })
}

fn encode_response() -> StageCost {
    let mut ext = ExtFields::default();
    for (name, value) in [("msgId", "7F00000100002A9F0000000000000102"), ("queueId", "3"), ("queueOffset", "12345678")]
    {
        ext.set(name, value);
    }
    let response = Command { ext, ..Command::default() };
    let mut out = BytesMut::with_capacity(4096);
    measure_stage("codec: encode a response", (0.0, 0.0), 1, || {
        out.clear();
        allocated(|| frame::encode_head(&response, &mut out)).0
    })
}

/// Measures appending and reput (dispatch) of `batch` messages at a time. If `batch` exceeds 1, also measures pulls.
fn store_stages(root: &Path, batch: usize) -> Vec<StageCost> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let mut store = Store::open(
        support::store::options(root, crate::ASYNC_FLUSH).unwrap(),
        disk,
        Now::default(),
        &Progress::default(),
    )
    .unwrap();
    let names = if batch == 1 {
        ["append: one message", "reput: one message"]
    } else {
        ["append: 32 together", "reput: 32 together"]
    };
    let budget = if batch == 1 { [(3.3, 160.0), (0.1, 195.0)] } else { [(0.11, 160.0), (0.1, 195.0)] };
    let (mut arrivals, mut index) = (Vec::new(), 0);
    let append = measure_stage(names[0], budget[0], batch, || {
        let messages: Vec<Append> =
            (index..index + batch).map(|index| Append { messages: [message(index)].into() }).collect();
        index += batch;
        let (allocated, results) = allocated(|| store.append(&messages, Millis(1_700_000_000_000)));
        assert!(results.iter().all(Result::is_ok));
        store.reput(&mut arrivals);
        arrivals.clear();
        allocated
    });
    let reput = measure_stage(names[1], budget[1], batch, || {
        let messages: Vec<Append> =
            (index..index + batch).map(|index| Append { messages: [message(index)].into() }).collect();
        index += batch;
        store.append(&messages, Millis(1_700_000_000_000));
        let allocated = allocated(|| store.reput(&mut arrivals)).0;
        arrivals.clear();
        allocated
    });
    let mut stages = vec![append, reput];
    if batch > 1 {
        stages.push(pull_stage(&store));
    }
    stages
}

/// Measures pulls from one queue of a topic whose eight queues are interleaved in the commit log.
fn pull_stage(store: &Store) -> StageCost {
    let view = store.view();
    let request = |offset| ReadRequest {
        topic: TOPIC,
        queue: QueueId(0),
        from: QueueOffset(offset),
        max_messages: PULL_BATCH,
        max_bytes: 1 << 20,
        filter: None,
    };
    let mut offset = 0;
    measure_stage("pull: 32 messages of one of 8 queues", (0.25, 1_450.0), PULL_BATCH, || {
        offset = (offset + 1) % 64;
        let (allocated, read) = allocated(|| view.read(&request(offset), ReadMode::Blocking).unwrap());
        assert_eq!(read.messages.len(), PULL_BATCH);
        allocated
    })
}

fn message(index: usize) -> NewMessage {
    support::store::message(TOPIC, (index % QUEUES) as i32, Bytes::from_static(PROPERTIES.as_bytes()))
}
