//! Tests of reads from busy brokers, with scripted servers in this process and in simulated time.

use mqcontainer_env::{Clock, Tasks};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::OffsetResponse;
use mqcontainer_protocol::headers::pull::PullResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::{BACKLOG, Client, Connection, Request, Service, Transport, bind};
use serde_json::json;
use tokio::time::Instant;

use super::*;
use crate::client::command;

/// It allows more retries than a quota gets.
const TIMEOUT: Duration = Duration::from_secs(200);
const QUEUE_END: QueueOffset = QueueOffset(3);

struct SimulatedClock(Instant);

impl Clock for SimulatedClock {
    fn now_millis(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Responds according to the request code and the seconds since the start of the test.
struct Script<F>(Arc<SimulatedClock>, F);

impl<F: Fn(i32, u64) -> Command + Send + Sync + 'static> Service for Script<F> {
    fn request(&self, request: Request) {
        request.reply.respond(self.1(request.command.code, self.0.monotonic().as_secs()));
    }

    fn closed(&self, _connection: &Connection) {}
}

struct Servers {
    clock: Arc<SimulatedClock>,
    transport: Arc<Transport>,
    tasks: Tasks,
}

impl Servers {
    #[expect(clippy::disallowed_methods, reason = "tokio's clock is the simulated one")]
    fn new() -> Servers {
        let clock = Arc::new(SimulatedClock(Instant::now()));
        Servers { clock, transport: Transport::new(AdminClient::limits()), tasks: Tasks::new() }
    }

    /// Starts a server, and returns its address.
    fn start(&self, respond: impl Fn(i32, u64) -> Command + Send + Sync + 'static) -> String {
        let listener = bind(([127, 0, 0, 1], 0).into(), BACKLOG).unwrap();
        let address = listener.local_addr().to_string();
        let script = Arc::new(Script(Arc::clone(&self.clock), respond));
        listener.serve(&"server".into(), script, &self.transport, &self.tasks);
        address
    }

    /// Returns a client whose NameServer lists the topic `t` at `master`, and from second 10 on at `next_master`.
    fn admin(&self, master: String, next_master: String) -> AdminClient {
        let namesrv = self.start(move |code, second| {
            let address = if second < 10 { &master } else { &next_master };
            let broker = json!({ "cluster": "c", "brokerName": "a", "brokerAddrs": { "0": address } });
            let body = match code {
                request::GET_BROKER_CLUSTER_INFO => json!({ "brokerAddrTable": { "a": broker } }),
                _ => json!({ "brokerDatas": [broker], "queueDatas": [{ "brokerName": "a", "readQueueNums": 1 }] }),
            };
            Command { body: bytes::Bytes::from(body.to_string()).into(), ..Command::default() }
        });
        let clock = Arc::clone(&self.clock) as Arc<dyn Clock>;
        let client = Client::new(&"admin".into(), &self.transport, Arc::clone(&clock), &self.tasks, None);
        AdminClient::over(client, vec![namesrv], clock).with_timeout(TIMEOUT)
    }

    /// Returns a client of one broker, which rejects the requests with `busy_code` for the first `seconds`.
    fn admin_of_busy_broker(&self, busy_code: i32, seconds: u64) -> AdminClient {
        let broker =
            self.start(move |code, second| if code == busy_code && second < seconds { busy() } else { serve(code) });
        self.admin(broker.clone(), broker)
    }
}

fn busy() -> Command {
    command(response::SYSTEM_BUSY, |_| ())
}

/// Responds for a queue in which no message matches.
fn serve(code: i32) -> Command {
    let offset = |offset| command(response::SUCCESS, |ext| OffsetResponse { offset }.encode(ext));
    match code {
        request::PULL_MESSAGE => command(response::PULL_RETRY_IMMEDIATELY, |ext| {
            PullResponse { next_begin_offset: QUEUE_END, max_offset: QUEUE_END, ..Default::default() }.encode(ext);
        }),
        request::QUERY_MESSAGE => command(response::QUERY_NOT_FOUND, |_| ()),
        request::GET_MAX_OFFSET => offset(QUEUE_END),
        _ => offset(QueueOffset(0)),
    }
}

/// Reads the topic `t` to its end, and returns the response code of each gap and the number of messages scanned.
async fn read(admin: &AdminClient, options: ReadOptions) -> (Vec<Option<i32>>, u64) {
    let mut reader = admin.read("t", options).await.unwrap();
    let mut codes = Vec::new();
    while let Some(event) = reader.next().await {
        let ReadEvent::Gap(error) = event else { panic!("{event:?}") };
        codes.push(error.response_code());
    }
    (codes, reader.progress().scanned())
}

/// Returns each request of a read, options that cause it, and the number of messages that such a read scans.
fn requests_of_reads() -> [(i32, ReadOptions, u64); 5] {
    let by_time = ReadOptions { from: Position::Time(Millis(1)), ..Default::default() };
    let filter = MessageFilter::default().with_key("k");
    [
        (request::GET_MAX_OFFSET, ReadOptions::default(), 3),
        (request::GET_MIN_OFFSET, ReadOptions::default(), 3),
        (request::PULL_MESSAGE, ReadOptions::default(), 3),
        (request::SEARCH_OFFSET_BY_TIMESTAMP, by_time, 3),
        (request::QUERY_MESSAGE, ReadOptions { filter, ..Default::default() }, 0),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_a_busy_broker() {
    for (code, options, scanned) in requests_of_reads() {
        let admin = Servers::new().admin_of_busy_broker(code, TIMEOUT.as_secs() - 1);
        assert_eq!(read(&admin, options).await, (vec![], scanned), "request {code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_reports_a_broker_that_is_still_busy_at_the_time_limit() {
    for (code, options, _) in requests_of_reads() {
        let servers = Servers::new();
        let admin = servers.admin_of_busy_broker(code, u64::MAX);
        assert_eq!(read(&admin, options).await, (vec![Some(response::SYSTEM_BUSY)], 0), "request {code}");
        assert_eq!(servers.clock.monotonic().as_secs(), TIMEOUT.as_secs(), "request {code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_continues_at_a_new_master_once_that_has_filled_its_queues() {
    let servers = Servers::new();
    let deposed = servers.start(|code, _| if code == request::PULL_MESSAGE { busy() } else { serve(code) });
    let elected = servers.start(|code, second| match code {
        _ if second >= 20 => serve(code),
        request::PULL_MESSAGE => command(response::PULL_NOT_FOUND, |ext| PullResponse::default().encode(ext)),
        _ => busy(),
    });
    assert_eq!(read(&servers.admin(deposed, elected), ReadOptions::default()).await, (vec![], 3));
}
