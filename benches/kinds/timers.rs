//! Benchmark of pending timer messages. It compares a broker that holds millions of them, due over three days, with one
//! that holds as many ordinary messages. It then measures how late additional timers are delivered, both alone and
//! during a burst.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use mqcontainer::protocol::body::route::ClusterInfo;
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer::protocol::topic_name::WHEEL_TIMER;
use mqcontainer::protocol::{frame, json};

use crate::harness::deployment::Deployment;
use crate::harness::output::format_number;

/// Delays of the pending timer messages. Every second in this range is used.
const DELAY_SECONDS: std::ops::Range<u32> = 3_600..259_200;
/// The step in seconds between the delays of consecutive messages. It is large, so that messages that are adjacent in
/// the commit log are due far apart, and prime, so that every delay in `DELAY_SECONDS` occurs.
const STRIDE: u32 = 7_919;
/// Number of one-way sends between two synchronous sends, which provide backpressure.
const WINDOW: usize = 500;
const IDLE_TIME: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs the benchmark with `count` messages. `deploy` starts a new broker.
pub fn measure(count: u32, deploy: impl Fn() -> Deployment) {
    // A property that the broker does not know makes these ordinary messages, of about the size of the timer messages.
    store_and_restart(&mut deploy(), "ordinary messages", count, ("waiting", "SOME_OTHER_NAME"));
    let mut deployment = deploy();
    store_and_restart(&mut deployment, "timers", count, (WHEEL_TIMER, "TIMER_DELAY_SEC"));
    let mut broker = Connection::to_broker(&deployment);
    // The probes have different delays, from 20 to 723 ms.
    let late_millis = (0..20).map(|number| broker.probe_lateness(37 * number + 20).0).max().unwrap();
    println!("20 timers among those came at most {late_millis} ms late");
    burst(&deployment, &mut broker, count / 10);
}

/// Sends `count` messages that carry a delay in `property`, and checks that they arrive in `stored_in_topic`. Prints
/// the CPU time and memory used, then restarts the broker and prints the cost of the restart.
fn store_and_restart(deployment: &mut Deployment, name: &str, count: u32, (stored_in_topic, property): (&str, &str)) {
    let delay = |number: u32| DELAY_SECONDS.start + number * STRIDE % (DELAY_SECONDS.end - DELAY_SECONDS.start);
    let frames: Vec<Bytes> =
        DELAY_SECONDS.map(|number| oneway(send_request("waiting", property, delay(number).into()))).collect();
    let mut broker = Connection::to_broker(deployment);
    broker.send_all(frames.iter().cycle().take(count as usize));
    assert_eq!(broker.max_offset(stored_in_topic), count);
    // The probe is delivered only after all earlier timer messages are in the timer wheel.
    broker.probe_lateness(100);
    let (micros, loaded_mib) = (deployment.usage().cpu.as_secs_f64() * 1e6 / f64::from(count), deployment.memory_mib());
    println!("{count} {name}: {} us of server CPU each, then {} MiB", format_number(micros), format_number(loaded_mib));
    deployment.stop_brokers();
    deployment.start_brokers();
    let (late_millis, _) = Connection::to_broker(deployment).probe_lateness(100);
    let (cpu, idle) = (deployment.usage().cpu, deployment.idle(IDLE_TIME));
    println!(
        "  started again: serves after {:.2?}, first timer {late_millis} ms late, {cpu:.2?} of CPU until then; idle {} \
         MiB, {} % of a core",
        deployment.ready,
        format_number(idle.memory_mib),
        format_number(idle.cpu_percent)
    );
}

/// Sends `count` timer messages that are all due at the same time, and measures their delivery.
fn burst(deployment: &Deployment, broker: &mut Connection, count: u32) {
    // The due time is a whole second, late enough to send all messages at 25 per millisecond with time to spare.
    let due = (now_millis() + 3_000 + i64::from(count) / 25) / 1_000 * 1_000;
    broker.send_all(std::iter::repeat_n(&oneway(send_request("burst", "TIMER_DELIVER_MS", due)), count as usize));
    std::thread::sleep(Duration::from_millis(
        u64::try_from(due - now_millis()).expect("sending the burst did not finish before it was due"),
    ));
    let (cpu, mut late_millis, mut slowest, mut memory) = (deployment.usage().cpu, 0, Duration::ZERO, 0_f64);
    while broker.max_offset("burst") < count {
        let probed = broker.probe_lateness(100);
        (late_millis, slowest, memory) =
            (late_millis.max(probed.0), slowest.max(probed.1), memory.max(deployment.memory_mib()));
    }
    let micros = (deployment.usage().cpu - cpu).as_secs_f64() * 1e6 / f64::from(count);
    println!(
        "{count} due at once came within {} ms, {} us each, {} MiB; meanwhile timers were at most {late_millis} ms late, \
         requests took at most {slowest:.0?}",
        now_millis() - due,
        format_number(micros),
        format_number(memory)
    );
}

fn now_millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn command(code: i32, fields: &[(&str, &str)]) -> Command {
    let mut command = Command { code, ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set_text(name, value));
    command
}

/// Builds a request that sends a 16-byte message with one property to queue 0. The header fields "a" to "i" are the
/// producer group, topic, default topic, default queue count, queue ID, system flag, born timestamp, flag and
/// properties.
fn send_request(topic: &str, property: &str, value: i64) -> Command {
    let properties = format!("{property}\u{1}{value}");
    let fields = [
        ("a", "bench"),
        ("b", topic),
        ("c", "TBW102"),
        ("d", "1"),
        ("e", "0"),
        ("f", "0"),
        ("g", "1"),
        ("h", "0"),
        ("i", &properties),
    ];
    Command { body: Bytes::from_static(&[b'x'; 16]).into(), ..command(request::SEND_MESSAGE_V2, &fields) }
}

fn oneway(command: Command) -> Bytes {
    frame::encode_to_bytes(&Command { flag: FLAG_ONEWAY, ..command })
}

/// A blocking connection that writes pre-encoded frames: the socket and its read buffer.
struct Connection(TcpStream, BytesMut);

impl Connection {
    fn connect(address: &str) -> Connection {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        Connection(stream, BytesMut::new())
    }

    fn to_broker(deployment: &Deployment) -> Connection {
        let response = Connection::connect(&deployment.namesrv).call(&command(request::GET_BROKER_CLUSTER_INFO, &[]));
        let info: ClusterInfo = json::from_java(&response.body.to_bytes()).unwrap();
        Connection::connect(&info.broker_addr_table.values().next().unwrap().broker_addrs[&0])
    }

    fn call(&mut self, command: &Command) -> Command {
        self.0.write_all(&frame::encode_to_bytes(command)).unwrap();
        let mut buffer = [0; 4096];
        loop {
            if let Some(response) = frame::decode(&mut self.1).unwrap() {
                assert_eq!(response.code, response::SUCCESS, "{:?}", response.remark);
                return response;
            }
            let read = self.0.read(&mut buffer).unwrap();
            assert!(read > 0, "the server has closed the connection");
            self.1.extend_from_slice(&buffer[..read]);
        }
    }

    fn send_all<'f>(&mut self, frames: impl Iterator<Item = &'f Bytes>) {
        let mut frames = frames.map(|frame| &frame[..]).peekable();
        while frames.peek().is_some() {
            self.0.write_all(&frames.by_ref().take(WINDOW).collect::<Vec<_>>().concat()).unwrap();
            self.call(&send_request("pace", "TAGS", 0));
        }
    }

    fn max_offset(&mut self, topic: &str) -> u32 {
        let response = self.call(&command(request::GET_MAX_OFFSET, &[("topic", topic), ("queueId", "0")]));
        response.ext.get("offset").unwrap().parse().unwrap()
    }

    /// Sends a timer message and waits for its delivery. Returns how many milliseconds late it was, and the duration of
    /// the slowest request meanwhile.
    fn probe_lateness(&mut self, delay_millis: i64) -> (i64, Duration) {
        let (before, due, mut slowest) = (self.max_offset("probe"), now_millis() + delay_millis, Duration::ZERO);
        self.call(&send_request("probe", "TIMER_DELAY_MS", delay_millis));
        loop {
            let requested_at = Instant::now();
            let is_delivered = self.max_offset("probe") > before;
            slowest = slowest.max(requested_at.elapsed());
            if is_delivered {
                assert!(now_millis() >= due, "a timer message was delivered early");
                return (now_millis() - due, slowest);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
