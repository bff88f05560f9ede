//! What the user asks for: options of the command line, and the same checked.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::message::RequestShape;
use super::{Error, colocated};
use crate::config::units::{self, TimeUnit};

/// Java's clients allow no more than this in one message, and brokers refuse it.
const SIZE_MAX: usize = 4 * 1024 * 1024;
/// Lanes of all connections together; each is a task.
const WORKERS_MAX: usize = 65_536;
/// Where `mqcontainer` without a configuration has its NameServer.
const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";

/// Put load on any RocketMQ cluster and measure it
///
/// Works against ours and Java's: give the address of a NameServer. Progress goes to stderr, one line a second, the
/// result as a table to stdout and, with --json, as JSON with machine, revision and settings to a file.
///
/// Without --rate the loop is closed: every lane sends its next request when the last one was answered, which finds the
/// greatest throughput. With --rate it is open: requests are due at fixed times and a latency counts from the time its request was due,
/// so that a stall shows in the percentiles of all that had to wait for it.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(subcommand)]
    pub(super) command: Command,
}

/// A load on brokers that run, or a comparison that starts its own.
#[derive(Subcommand, Clone, Debug)]
pub(super) enum Command {
    #[command(flatten)]
    Load(Workload),
    Colocated(colocated::Arguments),
}

const EXAMPLES: &str = "\
Examples:
  How fast is a synchronous 1 KiB send at a load of 2000 messages a second, and what does it cost the server?
    mqcontainer bench send --size 1KiB --connections 16 --rate 2000 --server-pid $(pgrep -x mqcontainer)

  How much do two brokers take, 64 sends in flight on each of 8 connections, and how fast is it read meanwhile?
    mqcontainer bench send --namesrv 127.0.0.1:9876 --mode async --connections 8 --inflight 64 --duration 30s --json send.json
    mqcontainer bench consume --namesrv 127.0.0.1:9876 --group bench-readers --duration 30s

  Should brokers share a process on this machine?
    mqcontainer bench colocated";

impl Arguments {
    /// Whether it is said which cluster is meant: by `--namesrv`, or because the command starts brokers of its own.
    #[must_use]
    pub fn names_cluster(&self) -> bool {
        match &self.command {
            Command::Load(load) => load.shared().namesrv.is_some(),
            Command::Colocated(_) => true,
        }
    }

    /// The NameServer that is asked when `--namesrv` was not given.
    pub fn set_default_namesrv(&mut self, namesrv: Option<String>) {
        if let Command::Load(
            Workload::Send(SendArguments { shared, .. }) | Workload::Consume(ConsumeArguments { shared, .. }),
        ) = &mut self.command
        {
            shared.namesrv = shared.namesrv.take().or(namesrv);
        }
    }
}

/// The two kinds of load.
#[derive(Subcommand, Clone, Debug)]
pub(super) enum Workload {
    /// Send messages; latency is from request to answer
    #[command(after_help = EXAMPLES)]
    Send(SendArguments),
    /// Read messages with long polls; latency is from a message's birth or --send-time to its arrival here
    #[command(after_help = EXAMPLES)]
    Consume(ConsumeArguments),
}

/// Options of both.
#[derive(Args, Clone, Debug)]
pub(super) struct CommonArguments {
    /// The NameServer; several with ";", the first that answers is used. Default: the one of `mqcontainer` in this folder
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) namesrv: Option<String>,
    /// Created with --queues queues on every master when there is no such topic
    #[arg(long, default_value = "bench")]
    pub(super) topic: String,
    /// Queues per broker of a topic that is created
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(i32).range(1..=1024))]
    pub(super) queues: i32,
    /// Connections to each broker, each with requests of its own in flight
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(super) connections: u32,
    /// Measured time ("30s", "2m")
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub(super) duration: Duration,
    /// Load before that, not counted. "steady": until the CPU that a message costs the servers of --server-pid stands still, after a million
    /// messages at least; Java compiles its code that long
    #[arg(long, default_value = "3s", value_parser = parse_warmup)]
    pub(super) warmup: Warmup,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Only queues of this broker; all masters of the topic without it
    #[arg(long, value_name = "NAME")]
    pub(super) broker: Option<String>,
    /// Server processes on this machine as `pgrep` prints them, whose CPU per message, memory and threads are reported too, added up
    #[arg(long, value_name = "PID", num_args = 1.., value_parser = parse_pids)]
    pub(super) server_pid: Vec<Pids>,
}

/// Numbers of processes, with commas, spaces or lines between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pids(Vec<u32>);

impl Pids {
    pub(super) fn new(pids: Vec<u32>) -> Pids {
        Pids(pids)
    }
}

/// How long load goes before it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Warmup {
    Time(Duration),
    /// Until the servers' CPU a message stands still.
    Steady,
}

impl CommonArguments {
    /// All processes of `--server-pid`, each once.
    pub(super) fn server_pids(&self) -> Vec<u32> {
        let mut pids: Vec<u32> = self.server_pid.iter().flat_map(|pids| pids.0.iter().copied()).collect();
        pids.sort();
        pids.dedup();
        pids
    }

    /// Whom to ask.
    pub(super) fn namesrv(&self) -> &str {
        self.namesrv.as_deref().unwrap_or(DEFAULT_NAMESRV)
    }
}

/// Options of `send`.
#[derive(Args, Clone, Debug)]
pub(super) struct SendArguments {
    #[command(flatten)]
    pub(super) shared: CommonArguments,
    /// Bytes of a body, or a range ("1KiB", "100-4000")
    #[arg(long, default_value = "1KiB", value_parser = parse_sizes)]
    pub(super) size: SizeRange,
    /// Requests in flight on each connection, in mode async
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) inflight: Option<u32>,
    /// Topics NAME-0 .. NAME-(N-1) instead of NAME alone; requests go to all their queues in turn
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) topics: u32,
    /// Messages a second of all connections together, open loop
    #[arg(long, value_name = "MESSAGES")]
    pub(super) rate: Option<f64>,
    /// sync: one request in flight on each connection; async: --inflight of them; oneway: no answer
    #[arg(long, value_enum, default_value_t = Mode::Sync)]
    pub(super) mode: Mode,
    /// Messages of each request; more than one sends batches (code 320)
    #[arg(long, default_value_t = 1, value_name = "MESSAGES", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) batch: u32,
    /// Stop after so many messages at the latest, rounded up to whole requests; give --warmup 0s with it
    #[arg(long, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) messages: Option<u64>,
    /// Give each message the property BENCH_SENT, the time it was due or sent; `consume` then measures from it, in microseconds
    #[arg(long)]
    pub(super) send_time: bool,
}

/// Options of `consume`.
#[derive(Args, Clone, Debug)]
pub(super) struct ConsumeArguments {
    #[command(flatten)]
    pub(super) shared: CommonArguments,
    /// Reads all queues itself, without sharing them with other members
    #[arg(long, default_value = "bench-consumer")]
    pub(super) group: String,
    /// Most messages of one pull
    #[arg(long, default_value_t = 32, value_name = "MESSAGES", value_parser = clap::value_parser!(i32).range(1..=1024))]
    pub(super) batch: i32,
    /// Where a group without progress begins
    #[arg(long, value_enum, default_value_t = StartPosition::First)]
    pub(super) from: StartPosition,
    /// Stop when all that was there at the start is read; give --warmup 0s with it
    #[arg(long)]
    pub(super) drain: bool,
}

/// How a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Mode {
    /// One in flight per connection.
    Sync,
    /// Several in flight per connection.
    Async,
    /// Nobody waits for an answer, and the broker gives none.
    Oneway,
}

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum StartPosition {
    /// The oldest message kept.
    First,
    /// What comes from now on.
    Last,
}

/// Bytes of a body, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SizeRange {
    pub(super) min: usize,
    pub(super) max: usize,
}

impl SendArguments {
    /// Requests in flight per connection.
    pub(super) fn workers_per_connection(&self) -> Result<u32, Error> {
        let workers = match (self.mode, self.inflight) {
            (Mode::Sync | Mode::Oneway, None | Some(1)) => 1,
            (Mode::Sync | Mode::Oneway, Some(_)) => {
                return Err(Error::Arguments(
                    "--inflight is for --mode async: the others have one request a connection".into(),
                ));
            }
            (Mode::Async, inflight) => inflight.unwrap_or(64),
        };
        Ok(workers)
    }

    /// Requests in flight to all brokers.
    pub(super) fn workers(&self, brokers: usize) -> Result<usize, Error> {
        let workers = self.workers_per_connection()? as usize * self.shared.connections as usize * brokers;
        if workers > WORKERS_MAX {
            let formula = "--connections times --inflight times the brokers";
            return Err(Error::Arguments(format!("{formula} is {workers}, more than {WORKERS_MAX}")));
        }
        Ok(workers)
    }

    /// The rate in requests a second; `None` for the closed loop.
    pub(super) fn request_rate(&self) -> Result<Option<f64>, Error> {
        match self.rate {
            Some(rate) if !(0.1..=1e8).contains(&rate) => {
                Err(Error::Arguments(format!("--rate {rate}: expected 0.1 to 100000000 messages a second")))
            }
            rate => Ok(rate.map(|rate| rate / f64::from(self.batch))),
        }
    }

    /// What requests look like.
    pub(super) fn shape(&self) -> RequestShape {
        RequestShape { queues: self.shared.queues, batch: self.batch, sizes: self.size, send_time: self.send_time }
    }

    /// Names of the topics.
    pub(super) fn topics(&self) -> Vec<Arc<str>> {
        let name = self.shared.topic.as_str();
        match self.topics {
            1 => vec![name.into()],
            topics => (0..topics).map(|number| format!("{name}-{number}").into()).collect(),
        }
    }

    /// Requests to make, if they are counted.
    pub(super) fn requests_max(&self) -> Option<u64> {
        self.messages.map(|messages| messages.div_ceil(u64::from(self.batch)))
    }

    /// Checks that a request fits into what brokers take.
    pub(super) fn check_size(&self) -> Result<(), Error> {
        let request = self.size.max * self.batch as usize;
        if request > SIZE_MAX {
            return Err(Error::Arguments(format!("a request of {request} bytes: brokers take {SIZE_MAX} at most")));
        }
        Ok(())
    }
}

fn parse_pids(text: &str) -> Result<Pids, String> {
    let words = text.split(|character: char| character == ',' || character.is_whitespace());
    let pids: Result<Vec<u32>, _> = words.filter(|word| !word.is_empty()).map(str::parse).collect();
    match pids {
        Ok(pids) if !pids.is_empty() => Ok(Pids(pids)),
        Ok(_) => Err("no process: is the server running on this machine?".into()),
        Err(_) => Err("expected numbers of processes, as `pgrep -x mqcontainer` prints them".into()),
    }
}

fn parse_warmup(text: &str) -> Result<Warmup, String> {
    if text == "steady" { Ok(Warmup::Steady) } else { parse_duration(text).map(Warmup::Time) }
}

pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    let millis = units::parse_time(text, TimeUnit::Millis).filter(|_| text.ends_with(char::is_alphabetic));
    let millis = millis.or_else(|| units::parse_time(text, TimeUnit::Seconds)?.checked_mul(1_000));
    millis
        .and_then(|millis| u64::try_from(millis).ok())
        .map(Duration::from_millis)
        .ok_or_else(|| "expected a time such as 30s, 2m or 500ms".into())
}

fn parse_sizes(text: &str) -> Result<SizeRange, String> {
    let size = |text: &str| units::parse_bytes(text).and_then(|bytes| usize::try_from(bytes).ok());
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    match (size(min.trim()), size(max.trim())) {
        (Some(min), Some(max)) if 1 <= min && min <= max && max <= SIZE_MAX => Ok(SizeRange { min, max }),
        _ => Err(format!("expected bytes such as 1KiB, or a range such as 100-4000, from 1 to {SIZE_MAX}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_one_number_or_a_range() {
        let check = |text: &str, expected: Option<(usize, usize)>| {
            assert_eq!(parse_sizes(text).ok().map(|sizes| (sizes.min, sizes.max)), expected, "{text}");
        };
        check("1024", Some((1024, 1024)));
        check("1KiB", Some((1024, 1024)));
        check("100 - 4KiB", Some((100, 4096)));
        check("4MiB", Some((SIZE_MAX, SIZE_MAX)));
        check("5MiB", None);
        check("0", None);
        check("9-8", None);
        check("much", None);
    }

    #[test]
    fn pids_are_parsed_from_pgrep_output() {
        let check = |text: &str, expected: Option<&[u32]>| {
            assert_eq!(parse_pids(text).ok().map(|pids| pids.0), expected.map(<[u32]>::to_vec), "{text:?}");
        };
        check("12", Some(&[12]));
        check("12\n345\n", Some(&[12, 345]));
        check("12,345", Some(&[12, 345]));
        check("12, 345 6", Some(&[12, 345, 6]));
        check("", None);
        check("12 mqcontainer", None);
    }

    #[test]
    fn durations_default_to_seconds() {
        let check = |text: &str, millis: Option<u64>| {
            assert_eq!(parse_duration(text).ok(), millis.map(Duration::from_millis), "{text}");
        };
        check("30", Some(30_000));
        check("30s", Some(30_000));
        check("500ms", Some(500));
        check("2m", Some(120_000));
        check("-1s", None);
        check("soon", None);
    }
}
