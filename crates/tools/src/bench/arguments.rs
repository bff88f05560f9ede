//! Command-line options of `mqcontainer bench` and their validation.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use mqcontainer_config::units::{self};
use mqcontainer_config::{Config, HostEnv};

use super::message::RequestShape;
use super::{Error, colocated};
use crate::connection::{AccessOptions, ConnectionSettings, LocalCluster, env_var};
use crate::durations::parse_duration_or_seconds;

/// Maximum size of a message. Java clients do not send larger ones, and brokers reject them.
const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of requests in flight over all connections.
const IN_FLIGHT_MAX: usize = 65_536;
/// The NameServer address of `mqcontainer` when it runs without a configuration.
const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";

/// Put load on any RocketMQ cluster and measure it
///
/// Works with mqcontainer and with Java brokers: give the address of a NameServer. Progress is printed to stderr once a
/// second and the result table to stdout. With --json the result is also written to a file, with the machine, revision
/// and settings.
///
/// Without --rate the load is a closed loop: the next request is sent as soon as a response has arrived,
/// which finds the maximum throughput. With --rate it is an open loop: requests are due at fixed times and latency is
/// measured from the due time, so a stall shows in the latency of every request that it delayed.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(subcommand)]
    pub(super) command: Command,
}

/// The subcommands: a load on running brokers, or a comparison that starts its own brokers.
#[derive(Subcommand, Clone, Debug)]
pub(super) enum Command {
    #[command(flatten)]
    Load(Box<Workload>),
    Colocated(colocated::Arguments),
}

const EXAMPLES: &str = "\
Examples:
  Measure the latency and server cost of synchronous 1 KiB sends at 2000 messages per second:
    mqcontainer bench send --size 1KiB --connections 16 --rate 2000 --server-pid $(pgrep -x mqcontainer)

  Measure the throughput of two brokers with 64 sends in flight on each of 8 connections, and consume meanwhile:
    mqcontainer bench send --namesrv 127.0.0.1:9876 --mode async --connections 8 --inflight 64 --duration 30s --json send.json
    mqcontainer bench consume --namesrv 127.0.0.1:9876 --group bench-readers --duration 30s

  Find out whether the brokers of a file should share a process on this machine:
    mqcontainer bench colocated -c container.toml";

impl Arguments {
    /// Returns whether the arguments identify a cluster: `--namesrv` or `--connection` is given, or the command starts
    /// its own brokers.
    #[must_use]
    pub fn names_cluster(&self) -> bool {
        match &self.command {
            Command::Load(load) => load.common().namesrv.is_some() || load.common().access.has_connection_file(),
            Command::Colocated(_) => true,
        }
    }

    /// Returns whether the command is `bench colocated`, which starts its own brokers.
    #[must_use]
    pub fn starts_brokers(&self) -> bool {
        matches!(self.command, Command::Colocated(_))
    }

    /// Makes `bench colocated` measure the brokers of the file at `path`, given the configuration of each of its hosts.
    pub fn set_measured_file(&mut self, path: &Path, hosts: Vec<Config>) {
        if let Command::Colocated(arguments) = &mut self.command {
            arguments.file = Some(colocated::ConfigFile { path: path.to_owned(), hosts });
        }
    }

    /// Sets the NameServer to use if `--namesrv` was not given.
    pub fn set_default_namesrv(&mut self, namesrv: Option<String>) {
        if let Command::Load(load) = &mut self.command {
            let common = load.common_mut();
            common.namesrv = common.namesrv.take().or(namesrv);
        }
    }

    /// Sets the cluster of the container's configuration, whose settings apply where the user has given none.
    pub fn set_local_cluster(&mut self, local: LocalCluster) {
        self.set_default_namesrv(local.namesrv.clone());
        if let Command::Load(load) = &mut self.command {
            load.common_mut().local_cluster = local;
        }
    }

    /// Loads the credentials and TLS settings from the options, the environment, the connection file and the container's
    /// configuration. Returns a warning for each conflict between them.
    pub(super) fn resolve_connection(&mut self, host: &HostEnv) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        if let Command::Load(load) = &mut self.command {
            let common = load.common_mut();
            let connection = common.access.resolve(host).and_then(|given| given.or_local(&common.local_cluster));
            let mut connection = connection.map_err(|error| Error::Arguments(error.to_string()))?;
            common.namesrv = common.namesrv.take().or_else(|| connection.namesrv.clone());
            connection.conflicts.add_cluster("NAMESRV_ADDR; bench needs --namesrv", env_var(host, "NAMESRV_ADDR"));
            warnings = connection.conflicts.warnings(common.namesrv.as_deref().unwrap_or(DEFAULT_NAMESRV));
            common.resolved_access = Some(connection);
        }
        Ok(warnings)
    }
}

/// The two kinds of load.
#[derive(Subcommand, Clone, Debug)]
pub(super) enum Workload {
    /// Send messages; latency is measured from request to response
    #[command(after_help = EXAMPLES)]
    Send(SendArguments),
    /// Consume messages with long polls; latency is measured from a message's born timestamp (or --send-time) to its
    /// arrival
    #[command(after_help = EXAMPLES)]
    Consume(ConsumeArguments),
}

/// Options shared by `send` and `consume`.
#[derive(Args, Clone, Debug)]
pub(super) struct CommonArguments {
    /// NameServer addresses, separated by ";"; the first that responds is used. Default: those of the --connection file
    /// if given, otherwise those of the container configuration (./container.toml or the built-in one)
    #[arg(short, long, value_name = "HOST:PORT")]
    pub(super) namesrv: Option<String>,
    /// Send and pull through these remoting ports of Proxies, over which each broker's --connections are spread. The
    /// NameServers and brokers must still be reachable, to prepare the load
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub(super) proxy: Vec<String>,
    /// Topic to use; if it does not exist, it is created on every master with --queues queues
    #[arg(long, default_value = "bench")]
    pub(super) topic: String,
    /// Queues per broker for a newly created topic
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(i32).range(1..=1024))]
    pub(super) queues: i32,
    /// Connections to each broker; each has its own requests in flight
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(super) connections: u32,
    /// Duration of the measurement ("30s", "2m")
    #[arg(long, default_value = "10s", value_parser = parse_duration_or_seconds)]
    pub(super) duration: Duration,
    /// Duration of the unmeasured load before the measurement. "steady" waits for at least a million messages and until
    /// the CPU per message of the --server-pid processes is stable, which is how long Java's JIT compiler needs
    #[arg(long, default_value = "3s", value_parser = parse_warmup)]
    pub(super) warmup: Warmup,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Use only the brokers of this cluster; needed if the topic could be in several
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: Option<String>,
    /// Use only the queues of this broker. Default: all masters of the topic
    #[arg(long, value_name = "NAME")]
    pub(super) broker: Option<String>,
    /// IDs of local server processes, as `pgrep` prints them; their total CPU per message, memory and threads are
    /// reported too
    #[arg(long, value_name = "PID", num_args = 1.., value_parser = parse_pids)]
    pub(super) server_pid: Vec<Pids>,
    #[command(flatten)]
    pub(super) access: AccessOptions,
    #[arg(skip)]
    pub(super) local_cluster: LocalCluster,
    /// The result of resolving `access`. Without it, the clients use neither credentials nor TLS.
    #[arg(skip)]
    pub(super) resolved_access: Option<ConnectionSettings>,
}

/// Process IDs, parsed from a list separated by commas, spaces or newlines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pids(Vec<u32>);

impl Pids {
    pub(super) fn new(pids: Vec<u32>) -> Pids {
        Pids(pids)
    }
}

/// Length of the warm-up, the load that runs before the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Warmup {
    Time(Duration),
    /// Lasts until the servers' CPU time per message is stable.
    Steady,
}

impl CommonArguments {
    /// Returns the process IDs of `--server-pid` without duplicates.
    pub(super) fn server_pids(&self) -> Vec<u32> {
        let mut pids: Vec<u32> = self.server_pid.iter().flat_map(|pids| pids.0.iter().copied()).collect();
        pids.sort();
        pids.dedup();
        pids
    }

    /// Returns the value of `--namesrv`, or the default address.
    pub(super) fn namesrv(&self) -> &str {
        self.namesrv.as_deref().unwrap_or(DEFAULT_NAMESRV)
    }
}

/// Options of `send`.
#[derive(Args, Clone, Debug)]
pub(super) struct SendArguments {
    #[command(flatten)]
    pub(super) common: CommonArguments,
    /// Body size in bytes, or a range of sizes ("1KiB", "100-4000")
    #[arg(long, default_value = "1KiB", value_parser = parse_sizes)]
    pub(super) size: SizeRange,
    /// Requests in flight on each connection, for --mode async
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) inflight: Option<u32>,
    /// Use the topics NAME-0 .. NAME-(N-1) instead of NAME; requests go to all their queues round-robin
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) topics: u32,
    /// Total messages per second over all connections (open loop)
    #[arg(long, value_name = "MESSAGES")]
    pub(super) rate: Option<f64>,
    /// sync: one request in flight per connection; async: --inflight requests per connection; oneway: no response
    #[arg(long, value_enum, default_value_t = Mode::Sync)]
    pub(super) mode: Mode,
    /// Messages per request; more than one sends batches (request code 320)
    #[arg(long, default_value_t = 1, value_name = "MESSAGES", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) batch: u32,
    /// Stop after this many messages, rounded up to a multiple of --batch; use with --warmup 0s
    #[arg(long, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) messages: Option<u64>,
    /// Add the property BENCH_SENT, the time when the message was due or sent; `consume` then measures latency from it,
    /// in microseconds
    #[arg(long)]
    pub(super) send_time: bool,
}

/// Options of `consume`.
#[derive(Args, Clone, Debug)]
pub(super) struct ConsumeArguments {
    #[command(flatten)]
    pub(super) common: CommonArguments,
    /// Consumer group; the benchmark reads all queues itself and does not share them with other members
    #[arg(long, default_value = "bench-consumer")]
    pub(super) group: String,
    /// Maximum messages per pull
    #[arg(long, default_value_t = 32, value_name = "MESSAGES", value_parser = clap::value_parser!(i32).range(1..=1024))]
    pub(super) batch: i32,
    /// Where to start if the group has no consumer offset
    #[arg(long, value_enum, default_value_t = StartPosition::First)]
    pub(super) from: StartPosition,
    /// Stop when all messages that existed at the start have been read; use with --warmup 0s
    #[arg(long)]
    pub(super) drain: bool,
}

/// How a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Mode {
    /// One request in flight per connection.
    Sync,
    /// Several requests in flight per connection.
    Async,
    /// The broker sends no response.
    Oneway,
}

/// Where a group without a consumer offset starts to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum StartPosition {
    /// The oldest stored message.
    First,
    /// Only messages that arrive from now on.
    Last,
}

/// An inclusive range of body sizes in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SizeRange {
    pub(super) min: usize,
    pub(super) max: usize,
}

impl SendArguments {
    /// Returns the number of requests in flight per connection.
    pub(super) fn in_flight_per_connection(&self) -> Result<u32, Error> {
        match (self.mode, self.inflight) {
            (Mode::Sync | Mode::Oneway, None | Some(1)) => Ok(1),
            (Mode::Sync | Mode::Oneway, Some(_)) => Err(Error::Arguments(
                "--inflight is for --mode async: the other modes have one request in flight per connection".into(),
            )),
            (Mode::Async, inflight) => Ok(inflight.unwrap_or(64)),
        }
    }

    /// Checks that the total number of requests in flight to `brokers` brokers does not exceed `IN_FLIGHT_MAX`.
    pub(super) fn check_total_in_flight(&self, brokers: usize) -> Result<(), Error> {
        let in_flight = self.in_flight_per_connection()? as usize * self.common.connections as usize * brokers;
        if in_flight > IN_FLIGHT_MAX {
            let formula = "--connections times --inflight times the brokers";
            return Err(Error::Arguments(format!("{formula} is {in_flight}, more than {IN_FLIGHT_MAX}")));
        }
        Ok(())
    }

    /// Returns the rate in requests per second, or `None` if no `--rate` is given, in which case each request follows
    /// the previous response.
    pub(super) fn request_rate(&self) -> Result<Option<f64>, Error> {
        match self.rate {
            Some(rate) if !(0.1..=1e8).contains(&rate) => {
                Err(Error::Arguments(format!("--rate {rate}: expected 0.1 to 100000000 messages per second")))
            }
            rate => Ok(rate.map(|rate| rate / f64::from(self.batch))),
        }
    }

    /// Returns the parameters that all send requests of the run share.
    pub(super) fn request_shape(&self) -> RequestShape {
        RequestShape {
            queue_count: self.common.queues,
            messages_per_request: self.batch,
            sizes: self.size,
            has_send_time_property: self.send_time,
        }
    }

    /// Returns the names of the topics to send to.
    pub(super) fn topics(&self) -> Vec<Arc<str>> {
        let name = self.common.topic.as_str();
        match self.topics {
            1 => vec![name.into()],
            topics => (0..topics).map(|number| format!("{name}-{number}").into()).collect(),
        }
    }

    /// Returns the number of requests to send if `--messages` is given.
    pub(super) fn requests_max(&self) -> Option<u64> {
        self.messages.map(|messages| messages.div_ceil(u64::from(self.batch)))
    }

    /// Checks that the largest request does not exceed the brokers' size limit.
    pub(super) fn check_size(&self) -> Result<(), Error> {
        let request_bytes = self.size.max * self.batch as usize;
        if request_bytes > MESSAGE_BYTES_MAX {
            return Err(Error::Arguments(format!(
                "a request of {request_bytes} bytes is too large: brokers accept at most {MESSAGE_BYTES_MAX}"
            )));
        }
        Ok(())
    }
}

fn parse_pids(text: &str) -> Result<Pids, String> {
    let words = text.split(|character: char| character == ',' || character.is_whitespace());
    let pids: Result<Vec<u32>, _> = words.filter(|word| !word.is_empty()).map(str::parse).collect();
    match pids {
        Ok(pids) if !pids.is_empty() => Ok(Pids(pids)),
        Ok(_) => Err("no process ID given: is the server running on this machine?".into()),
        Err(_) => Err("expected process IDs, as `pgrep -x mqcontainer` prints them".into()),
    }
}

fn parse_warmup(text: &str) -> Result<Warmup, String> {
    if text == "steady" { Ok(Warmup::Steady) } else { parse_duration_or_seconds(text).map(Warmup::Time) }
}

pub(super) fn parse_size(text: &str) -> Result<usize, String> {
    let sizes = parse_sizes(text).ok().filter(|sizes| sizes.min == sizes.max);
    sizes.map(|sizes| sizes.min).ok_or_else(|| format!("expected bytes such as 1KiB, from 1 to {MESSAGE_BYTES_MAX}"))
}

fn parse_sizes(text: &str) -> Result<SizeRange, String> {
    let size = |text: &str| units::parse_bytes(text).and_then(|bytes| usize::try_from(bytes).ok());
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    match (size(min.trim()), size(max.trim())) {
        (Some(min), Some(max)) if 1 <= min && min <= max && max <= MESSAGE_BYTES_MAX => Ok(SizeRange { min, max }),
        _ => Err(format!("expected bytes such as 1KiB, or a range such as 100-4000, from 1 to {MESSAGE_BYTES_MAX}")),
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
        check("4MiB", Some((MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX)));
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
            assert_eq!(parse_duration_or_seconds(text).ok(), millis.map(Duration::from_millis), "{text}");
        };
        check("30", Some(30_000));
        check("30s", Some(30_000));
        check("500ms", Some(500));
        check("2m", Some(120_000));
        check("-1s", None);
        check("soon", None);
    }
}
