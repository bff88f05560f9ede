//! POP groups whose archived messages cannot be read. The topic has two queues, and only queue 0 has archived messages.

use std::time::{Duration, Instant};

use bytes::Bytes;
use mqcontainer_protocol::codes::response;
use mqcontainer_proxy::api::{self, Code, ReceiveMessageRequest};

use super::*;
use crate::support::clock::SkippingClock;
use crate::support::consumer::Consumer;
use crate::support::grpc::{Client, GROUP, HOUR, TOPIC, push_poll, simple_poll};
use crate::support::proxy_cluster::NO_MINIMUM_TIMEOUTS;

const INVISIBLE: Duration = Duration::from_secs(600);
const LONG_POLL: (&str, &str) = ("pollTime", "50000");
const ORDERED: (&str, &str) = ("order", "true");

/// Starts a broker whose archive has the messages 0 to 9 of queue 0.
async fn start(archive: &str) -> TestResult<Broker> {
    let broker = Broker::start(archive).await?;
    broker.shell.ok(&format!("topic create {TOPIC} --queues 2 --retention 30d"));
    broker.send(TOPIC, 0..10).await;
    broker.expire_log().await;
    Ok(broker)
}

/// Returns the `[archive]` table for a bucket whose requests never time out during a test.
fn patient_table(minio: &Minio) -> String {
    minio.toml() + "read_timeout = \"10m\"\n"
}

impl Broker {
    /// Sends a message and waits until it is readable.
    async fn send_to(&self, queue: i32, number: i64) {
        let mut command = send_command(TOPIC, None, number.to_string().into());
        command.ext.set("e", queue);
        let sent = self.client.call(&self.address, command).await.unwrap();
        let offset = sent.ext.get("queueOffset").unwrap().parse().unwrap();
        let queue = queue.to_string();
        until("it is readable", || async { self.pull(TOPIC, offset, &[("queueId", &queue)]).await.code == 0 }).await;
    }

    /// Sends a pop, peek or notification for all queues, with these changes to the request.
    async fn poll(&self, code: i32, fields: &[(&str, &str)]) -> Command {
        let invisible = INVISIBLE.as_millis().to_string();
        let target = [("consumerGroup", GROUP), ("topic", TOPIC), ("queueId", "-1"), ("initMode", "0")];
        let limits = [("maxMsgNums", "32"), ("invisibleTime", &invisible), ("pollTime", "0"), ("bornTime", "0")];
        self.call(code, &[&target, &limits, fields].concat()).await
    }

    async fn pop(&self, fields: &[(&str, &str)]) -> Vec<i64> {
        let response = self.poll(request::POP_MESSAGE, fields).await;
        assert_eq!(response.code, response::SUCCESS, "{response:?}");
        numbers(&messages(&response))
    }

    /// Pops until it has `count` messages, and returns them sorted.
    async fn pop_all(&self, count: usize, fields: &[(&str, &str)]) -> Vec<i64> {
        let mut popped = Vec::new();
        while popped.len() < count {
            popped.extend(self.pop(&[&[LONG_POLL], fields].concat()).await);
        }
        popped.sort_unstable();
        popped
    }

    async fn assert_poll_fails(&self, code: i32, fields: &[(&str, &str)]) {
        let response = self.poll(code, fields).await;
        let names_cause = response.remark.as_ref().is_some_and(|remark| remark.contains("the archive cannot be read"));
        assert!(response.code == response::SYSTEM_ERROR && names_cause, "{response:?}");
    }

    async fn until_a_pop_waits(&self) {
        until("a pop waits", || async {
            self.poll(request::POLLING_INFO, &[]).await.ext.get("pollingNum").is_some_and(|count| count != "0")
        })
        .await;
    }

    /// Deletes the objects with messages from the archive directory, and returns them.
    fn lose_objects(&self) -> TestResult<Vec<(String, Bytes)>> {
        let objects = self.objects(None);
        let mut lost = Vec::new();
        for (name, len) in data(&*objects).into_iter().filter(|(name, _)| !name.ends_with("-locator")) {
            let content = objects.get(&name, 0..len)?;
            objects.delete(&name)?;
            lost.push((name, content));
        }
        Ok(lost)
    }

    fn put_back(&self, lost: Vec<(String, Bytes)>) {
        lost.into_iter().for_each(|(name, content)| self.objects(None).put(&name, content).unwrap());
    }

    /// Restarts the broker, which empties its cache, at a time when all messages in flight are due again.
    async fn restart_after_invisible_time(self, archive: &str) -> TestResult<Broker> {
        let clock = Arc::new(SkippingClock::default());
        clock.advance(INVISIBLE * 2);
        let tables = format!("{}{EXPIRING_LOG}{archive}", broker_table("a", self.port));
        let running = TestContainer::start_in(self.running.stop().await, &tables, |env| Env { clock, ..env }).await?;
        let broker = Broker { running, client: TestClient::new(), ..self };
        until("POP is served", || async { broker.poll(request::POLLING_INFO, &[]).await.code == 0 }).await;
        Ok(broker)
    }

    async fn turns(&self) -> f64 {
        let scrape = self.running.http_get("/metrics").await.unwrap().1;
        let line = scrape.lines().find(|line| line.contains("_count{") && line.contains("stage=\"turn\"")).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }
}

async fn check_lost_object_stops_only_its_queue(mode: &[(&str, &str)]) -> TestResult<()> {
    let broker = start("").await?;
    let lost = broker.lose_objects()?;
    broker.send_to(0, 10).await;
    broker.send_to(1, 100).await;
    assert_eq!(numbers(&messages(&broker.poll(request::PEEK_MESSAGE, mode).await)), [100]);
    assert_eq!(broker.poll(request::NOTIFICATION, mode).await.ext.get("hasMsg"), Some("true"));
    assert_eq!(broker.pop(mode).await, [100]);
    for code in [request::POP_MESSAGE, request::PEEK_MESSAGE, request::NOTIFICATION] {
        broker.assert_poll_fails(code, mode).await;
    }
    let intact_queue = broker.poll(request::POP_MESSAGE, &[&[("queueId", "1")], mode].concat()).await;
    assert_eq!(intact_queue.code, response::POLLING_TIMEOUT);
    let offset = broker.poll(request::QUERY_CONSUMER_OFFSET, &[("queueId", "0")]).await;
    assert!(offset.code != response::SUCCESS || offset.ext.get("offset") == Some("0"), "{offset:?}");

    // No new message wakes this poll.
    let repair = async {
        broker.until_a_pop_waits().await;
        broker.put_back(lost);
    };
    assert_eq!(tokio::join!(broker.pop_all(11, mode), repair).0, range(0..11));
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_object_stops_only_its_queue() -> TestResult<()> {
    check_lost_object_stops_only_its_queue(&[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_object_stops_only_its_queue_for_ordered_pops() -> TestResult<()> {
    check_lost_object_stops_only_its_queue(&[ORDERED]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_poll_waits_idly_at_a_lost_object_and_a_reset_moves_the_group_past_it() -> TestResult<()> {
    let broker = start("").await?;
    broker.lose_objects()?;
    let started = Instant::now();
    let turns_before = broker.turns().await;
    broker.assert_poll_fails(request::POP_MESSAGE, &[("pollTime", "3000")]).await;
    let turns = broker.turns().await - turns_before;
    let seconds = started.elapsed().as_secs_f64();
    assert!(seconds > 2.9, "the poll was not held");
    // An idle broker takes a few dozen turns per second for its timers, and a loop of reads takes thousands.
    assert!(turns / seconds < 200.0, "{turns} turns in {seconds} s");

    broker.send_to(0, 10).await;
    let reset = [("group", GROUP), ("timestamp", "0"), ("isForce", "true"), ("queueId", "0"), ("offset", "10")];
    assert_eq!(broker.poll(request::INVOKE_BROKER_TO_RESET_OFFSET, &reset).await.code, response::SUCCESS);
    assert_eq!(broker.pop(&[]).await, [10]);
    assert_eq!(broker.poll(request::POP_MESSAGE, &[]).await.code, response::POLLING_TIMEOUT);
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_hangs_delays_neither_other_queues_nor_retries() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let broker = start(&patient_table(&minio)).await?;
    minio.pause()?;
    let send = async {
        broker.until_a_pop_waits().await;
        broker.send_to(1, 100).await;
    };
    assert_eq!(tokio::join!(broker.pop(&[LONG_POLL, ("invisibleTime", "100")]), send).0, [100]);
    assert_eq!(broker.pop(&[LONG_POLL]).await, [100]);
    minio.resume()?;
    assert_eq!(broker.pop_all(10, &[]).await, range(0..10));
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_in_flight_in_a_bucket_that_hangs_delay_no_other_redelivery() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let broker = start(&patient_table(&minio)).await?;
    // More messages are unreadable than one pop can take.
    broker.send(TOPIC, 10..40).await;
    broker.expire_log().await;
    broker.send_to(0, 40).await;
    assert_eq!(broker.pop_all(41, &[]).await, range(0..41));
    broker.send_to(1, 100).await;
    assert_eq!(broker.pop(&[]).await, [100]);
    minio.pause()?;
    let broker = broker.restart_after_invisible_time(&patient_table(&minio)).await?;
    assert_eq!(broker.pop_all(2, &[]).await, [40, 100]);
    broker.send_to(0, 41).await;
    assert_eq!(broker.pop(&[]).await, [41]);
    minio.resume()?;
    assert_eq!(broker.pop_all(40, &[]).await, range(0..40));
    broker.running.stop().await;
    Ok(())
}

/// Returns a broker on which one pop has taken the archived messages of queue 0 and message 10, which is in the log.
async fn with_messages_in_flight(mode: &[(&str, &str)]) -> TestResult<Broker> {
    let broker = start("").await?;
    broker.send_to(0, 10).await;
    assert_eq!(broker.pop(mode).await, range(0..11));
    Ok(broker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordered_pop_does_not_overtake_a_message_in_flight_that_cannot_be_read() -> TestResult<()> {
    let broker = with_messages_in_flight(&[ORDERED]).await?;
    let lost = broker.lose_objects()?;
    let broker = broker.restart_after_invisible_time("").await?;
    broker.send_to(0, 11).await;
    until("the redelivery fails", || async {
        let response = broker.poll(request::POP_MESSAGE, &[ORDERED]).await;
        assert_eq!(messages(&response), []);
        response.code == response::SYSTEM_ERROR
    })
    .await;
    broker.send_to(1, 100).await;
    assert_eq!(broker.pop(&[ORDERED]).await, [100]);
    broker.put_back(lost);
    assert_eq!(broker.pop(&[ORDERED, LONG_POLL]).await, range(0..12));
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_in_flight_that_cannot_be_read_do_not_hold_back_retention() -> TestResult<()> {
    let broker = with_messages_in_flight(&[]).await?;
    let lost = broker.lose_objects()?;
    let broker = broker.restart("").await?;
    broker.expire_log().await;
    broker.put_back(lost);
    let broker = broker.restart_after_invisible_time("").await?;
    assert_eq!(broker.pop_all(11, &[]).await, range(0..11));
    broker.running.stop().await;
    Ok(())
}

/// The second broker makes a simple consumer's poll look for messages everywhere before it waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_consumers_wait_for_the_other_queues() -> TestResult<()> {
    let proxy =
        format!("[proxy]\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {}\nremotingListenPort = 0\n", free_port());
    let broker = start(&format!("{}{proxy}{NO_MINIMUM_TIMEOUTS}", broker_table("b", free_port()))).await?;
    broker.lose_objects()?;
    broker.shell.ok(&format!("group create {GROUP}"));
    Consumer::new(&broker.address, GROUP).commit(TOPIC, 0).await;
    let client = Client::connect(&broker.running.container, "c").await;
    for (number, mut poll) in (100..).zip([push_poll(), simple_poll(HOUR)]) {
        poll.message_queue.as_mut().unwrap().broker = Some(api::Broker { name: "a".into(), ..Default::default() });
        let with_timeout = |millis| ReceiveMessageRequest {
            long_polling_timeout: Some(api::Duration::from_millis(millis)),
            ..poll.clone()
        };
        assert_eq!(client.receive(&with_timeout(100)).await.0, Code::InternalServerError);
        let send = async {
            broker.until_a_pop_waits().await;
            broker.send_to(1, number).await;
        };
        let long_poll = with_timeout(HOUR);
        assert_eq!(tokio::join!(client.next_message(&long_poll), send).0.body, number.to_string());
    }
    broker.running.stop().await;
    Ok(())
}
