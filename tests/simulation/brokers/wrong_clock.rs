//! One master that restarts with a wrong clock, while one topic expires in the archive and another with its commit log
//! files. The oracle knows the true time, which is the monotonic clock of the simulation.

use std::path::Path;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ids::{Moment, QueueId};

use super::timers::broker::{Broker, START_MILLIS};
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;

const SEEDS: u64 = 40;
const EPISODES: usize = 5;
const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const CONFIG_LINES: &str = "flushDiskType = \"SYNC_FLUSH\"\ntimerWheelEnable = false\nfileReservedTime = 30";
const TOPIC: &str = "archived";
/// The topic that `Broker::fill_commit_log_file` writes, and which is not archived.
const UNARCHIVED_TOPIC: &str = "other";
const RETENTIONS: [(&str, i64); 2] = [(TOPIC, 100 * HOUR), (UNARCHIVED_TOPIC, 30 * HOUR)];
/// Long enough for a sweep, a checkpoint, an upload and a deletion.
const SETTLING_MILLIS: i64 = 25_000;
/// How late a message may expire once the clock has been right for a day.
const LATENESS_MILLIS_MAX: i64 = DAY;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The broker takes a gap at startup for running time.
    BelieveGap,
    /// A restart loses the file `trustedTime`.
    ForgetTrustedTime,
}

struct Sent {
    at: Moment,
    is_dated_correctly: bool,
}

struct World {
    broker: Broker,
    rng: SeededRng,
    bug: Option<Bug>,
    /// How far `Bug::BelieveGap` has moved the broker's monotonic clock.
    steady_error: i64,
    /// The messages of each topic in `RETENTIONS`, by queue offset.
    sent: [Vec<Sent>; 2],
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> World {
        let mut broker = Broker::new(seed, CONFIG_LINES);
        let attributes = format!("+retention.ms={}", RETENTIONS[0].1);
        let queues =
            [("readQueueNums", "1"), ("writeQueueNums", "1"), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
        let fields = [&[("topic", TOPIC), ("attributes", &attributes)], &queues[..]].concat();
        assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &fields).code, 0);
        World { broker, rng: SeededRng::new(seed), bug, steady_error: 0, sent: Default::default() }
    }

    fn true_time(&self) -> Moment {
        self.broker.now.steady.plus(-self.steady_error)
    }

    fn clock_error(&self) -> i64 {
        self.broker.now.wall.0 - START_MILLIS - self.true_time().0
    }

    fn send(&mut self) {
        (0..self.rng.between(1, 3)).for_each(|_| self.broker.push_message(TOPIC, "x", &[]));
        self.broker.fill_commit_log_file();
        let at = self.true_time();
        let is_dated_correctly = self.clock_error() == 0;
        for (sent, (topic, _)) in self.sent.iter_mut().zip(RETENTIONS) {
            let count = self.broker.view().queue_range(topic, QueueId(0)).max.0 as usize;
            sent.resize_with(count, || Sent { at, is_dated_correctly });
        }
    }

    /// Lets the broker do all that is due, and checks that no message has expired early.
    fn settle(&mut self) -> Result<(), String> {
        self.broker.machine.store.request_expired_deletion();
        self.broker.advance(SETTLING_MILLIS);
        for (sent, (topic, retention)) in self.sent.iter().zip(RETENTIONS) {
            let min = self.broker.view().queue_range(topic, QueueId(0)).min.0 as usize;
            let age = sent[..min].last().map(|newest_gone| self.true_time().since(newest_gone.at));
            if let Some(age) = age.filter(|age| *age < retention) {
                return Err(format!("message {} of {topic} has expired early, after {} hours", min - 1, age / HOUR));
            }
        }
        Ok(())
    }

    /// Runs for `hours` in several stages, with sends and quick restarts in between.
    fn run(&mut self, mut hours: i64) -> Result<(), String> {
        while hours > 0 {
            if self.rng.percent(70) {
                self.send();
            }
            let stage = self.rng.between(1, 15).min(hours);
            hours -= stage;
            self.broker.now = self.broker.now.plus(stage * HOUR);
            self.settle()?;
            if self.rng.percent(25) {
                self.restart(1_000, self.clock_error())?;
            }
        }
        Ok(())
    }

    fn restart(&mut self, downtime: i64, clock_error: i64) -> Result<(), String> {
        let step = clock_error - self.clock_error();
        if self.bug == Some(Bug::ForgetTrustedTime) {
            self.broker.disk.delete_durably(Path::new("/b/trustedTime"));
        }
        if self.bug == Some(Bug::BelieveGap) && step > 0 {
            self.steady_error += step;
            self.broker.now = self.broker.now.plus(step);
            return self.settle();
        }
        self.broker.now.wall = self.broker.now.wall.plus(step);
        let crash = if self.rng.percent(50) { Crash::Process } else { Crash::Power };
        self.broker.crash(crash, downtime);
        self.settle()
    }

    fn set_clock(&mut self, clock_error: i64) -> Result<(), String> {
        if self.rng.percent(60) {
            let downtime = self.rng.between(1_000, HOUR);
            return self.restart(downtime, clock_error);
        }
        self.broker.now.wall = self.broker.now.wall.plus(clock_error - self.clock_error());
        self.settle()
    }

    /// Runs for less than a day with a wrong clock, or stops the broker for some days. Then runs with the right clock.
    fn episode(&mut self) -> Result<(), String> {
        let days = [2, 3, 10, 366, 10_000][self.rng.index(5)];
        match self.rng.below(5) {
            0 => self.restart(days.min(10) * DAY, 0)?,
            kind => {
                self.set_clock(if kind == 1 { -days * DAY } else { days * DAY })?;
                let hours = self.rng.between(1, 22);
                self.run(hours)?;
                self.set_clock(0)?;
            }
        }
        let hours = self.rng.between(26, 130);
        self.run(hours)?;
        self.check_nothing_is_overdue()
    }

    fn check_nothing_is_overdue(&self) -> Result<(), String> {
        let (topic, retention) = RETENTIONS[0];
        let is_overdue = |sent: &Sent| self.true_time().since(sent.at) > retention + LATENESS_MILLIS_MAX;
        let newest_overdue = self.sent[0].iter().rposition(|sent| sent.is_dated_correctly && is_overdue(sent));
        match newest_overdue.filter(|offset| *offset as i64 >= self.broker.view().queue_range(topic, QueueId(0)).min.0)
        {
            Some(offset) => Err(format!("message {offset} of {topic} has not expired")),
            None => Ok(()),
        }
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut world = World::new(seed, bug);
    world.run(60)?;
    (0..EPISODES).try_for_each(|_| world.episode())?;
    world.send();
    world.run(200)?;
    world.check_nothing_is_overdue()?;
    let view = world.broker.view();
    let oldest = &world.sent[1][view.queue_range(UNARCHIVED_TOPIC, QueueId(0)).min.0 as usize];
    assert!(world.true_time().since(oldest.at) < 200 * HOUR, "the commit log files must expire");
    assert!(view.archive_status().unwrap().objects > 0, "the topic must have been archived");
    Ok(())
}

#[test]
fn archive_seeds_with_a_wrong_clock() {
    runner::run_seeds(SEEDS, |seed| run(seed, None));
}

#[test]
fn injected_clock_bugs_are_caught() {
    for bug in [Bug::BelieveGap, Bug::ForgetTrustedTime] {
        let is_caught = |seed| run(seed, Some(bug)).is_err_and(|violation| violation.contains("expired early"));
        assert!((0..SEEDS).any(is_caught), "{bug:?} is not caught");
    }
}
