//! What do pending timer messages cost, and how late are timers delivered?

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_protocol::topic_name::WHEEL_TIMER;

use crate::Result;
use crate::harness::connection::{Connection, encode_oneway, send_command};
use crate::harness::wait_for;
use crate::results::{CPU, MEMORY, START_TIME, format_number};
use crate::suite::{MQCONTAINER, Suite};

const PENDING: u32 = 1_000_000;
const DUE_AT_ONCE: u32 = 100_000;
/// The delays of the pending timers, from an hour to three days.
const DELAY_SECONDS: Range<u64> = 3_600..259_200;
/// The difference in seconds between consecutive delays. It is prime, and makes timers that are adjacent in the commit
/// log due at very different times.
const STRIDE: u64 = 7_919;
/// The number of one-way sends between two synchronous sends, which provide backpressure.
const WINDOW: usize = 500;

pub fn run(suite: &Suite) -> Result {
    let (pending, due_at_once) = (suite.scaled(PENDING), suite.scaled(DUE_AT_ONCE));
    let delay = |number: u64| DELAY_SECONDS.start + number * STRIDE % (DELAY_SECONDS.end - DELAY_SECONDS.start);
    let timer = |number| encode_oneway(send_command("pending", "TIMER_DELAY_SEC", &delay(number).to_string()));
    let timers: Vec<Bytes> = DELAY_SECONDS.take(pending as usize).map(timer).collect();
    let storing = format!("Storing {} timers", format_number(pending.into()));
    let burst = format!("{} further timers due at once", format_number(due_at_once.into()));
    suite.measure_in_rounds([&suite.plan(MQCONTAINER)], |plan, column| {
        let cluster = plan.start()?;
        let mut broker = cluster.connect(0)?;
        send_all(&mut broker, &timers, pending)?;
        if broker.max_offset(WHEEL_TIMER)? != pending {
            return Err("the broker has not stored all timers".into());
        }
        // Wait for one short timer, which is delivered only after all earlier timers are in the timer wheel. The CPU
        // time then includes all of that work.
        lateness_millis(&mut broker, "probe", 1, 100)?;
        column.record(&storing, CPU, cluster.brokers.cpu_seconds()? * 1e6 / f64::from(pending));

        cluster.brokers.stop()?;
        cluster.start_brokers()?;
        column.record("A restart with them", START_TIME, cluster.start_seconds.get());
        let mut broker = cluster.connect(0)?;
        let lateness = lateness_millis(&mut broker, "probe", 1, 100)?;
        column.record("A restart with them", MEMORY, cluster.brokers.memory_mib()?);
        // The first timer also waits for the timer wheel to be loaded.
        column.record("A restart with them", "lateness of the first timer, ms", lateness);
        let lateness = lateness_millis(&mut broker, "probe", 1, 100)?;
        column.record("One further timer", "lateness, ms", lateness);
        let lateness = lateness_millis(&mut broker, "burst", due_at_once, 4_000)?;
        column.record(&burst, "lateness of the last, ms", lateness);
        Ok(())
    });
    Ok(())
}

/// Sends `count` messages, cycling through `frames`.
fn send_all(broker: &mut Connection, frames: &[Bytes], count: u32) -> Result {
    let frames: Vec<&[u8]> = frames.iter().map(|frame| &frame[..]).cycle().take(count as usize).collect();
    for window in frames.chunks(WINDOW) {
        broker.write(&window.concat())?;
        broker.call(&send_command("ordinary", "TAGS", "tag"))?;
    }
    Ok(())
}

/// Sends `count` timers that are due in `delay_millis`, and returns how late the last one is delivered.
fn lateness_millis(broker: &mut Connection, topic: &str, count: u32, delay_millis: i64) -> Result<f64> {
    let now = || chrono::Utc::now().timestamp_millis();
    let (before, due) = (broker.max_offset(topic)?, now() + delay_millis);
    send_all(broker, &[encode_oneway(send_command(topic, "TIMER_DELIVER_MS", &due.to_string()))], count)?;
    let remaining = u64::try_from(due - now()).map_err(|_| "the timers were due before all of them were sent")?;
    std::thread::sleep(Duration::from_millis(remaining));
    wait_for("the delivery of timers", || Ok(broker.max_offset(topic)? == before + count))?;
    Ok((now() - due) as f64)
}
