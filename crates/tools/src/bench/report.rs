//! The result of a benchmark run, rendered as a text table or as JSON. The names of serialized fields are the JSON
//! keys.
//!
//! Requests that are still in flight at the end of a run are shown in the table only if one of them has waited longer
//! than any completed request (`InFlightAtEnd::suggests_stall`), which suggests a stalled server.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use mqcontainer_env::ProcessUsage;
use serde::{Deserialize, Serialize};

use super::interval::{InFlightAtEnd, IntervalStats, Percentiles};
use super::machine::Machine;
use super::progress::Measurement;
use super::servers::ResourceUsage;

/// The result of one run. Times are in microseconds and sizes in bytes, unless a field's name gives another unit.
#[derive(Clone, Debug, Serialize)]
pub(super) struct RunReport {
    /// The kind of load: "send" or "consume".
    pub(super) load: &'static str,
    /// End time of the run, in RFC 3339 format.
    pub(super) date: String,
    /// The git commit of the load generator.
    pub(super) revision: String,
    pub(super) machine: Machine,
    pub(super) settings: Settings,
    pub(super) result: Totals,
    /// Totals for each broker.
    pub(super) brokers: Vec<BrokerTotals>,
    /// Total resource usage of the `--server-pid` processes.
    pub(super) server: Option<ServerUsage>,
    /// CPU usage of the load generator, which shows whether the generator rather than the server limited the result.
    pub(super) generator: Option<GeneratorUsage>,
    /// One sample for each second of the measurement.
    pub(super) seconds: Vec<IntervalSample>,
}

/// The settings of the run.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Settings {
    pub(super) namesrv: String,
    /// Empty if the load went directly to the brokers.
    pub(super) proxies: Vec<String>,
    pub(super) topic: String,
    /// Descriptions of the queues under load.
    pub(super) targets: Vec<String>,
    pub(super) connections: u32,
    pub(super) requests_in_flight: u32,
    pub(super) mode: &'static str,
    pub(super) messages_per_request: u32,
    pub(super) size_min: Option<usize>,
    pub(super) size_max: Option<usize>,
    /// The requested messages per second; `None` if the load runs as fast as the responses arrive.
    pub(super) rate: Option<f64>,
    pub(super) group: Option<String>,
    pub(super) warmup_s: f64,
    pub(super) duration_s: f64,
}

/// Totals over the measurement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) elapsed_s: f64,
    pub(super) messages: u64,
    pub(super) requests: u64,
    pub(super) bytes: u64,
    pub(super) errors: BTreeMap<String, u64>,
    /// Requests that the load generator sent more than 5 ms after they were due, because the generator itself was short
    /// of CPU.
    pub(super) sent_late: u64,
    pub(super) messages_per_s: f64,
    pub(super) mib_per_s: f64,
    /// For sends, the time until the response. It is measured from the time of sending, or from the scheduled time if a
    /// late response to an earlier request held the send up. A request that is still in flight at the end contributes
    /// the time that it has waited so far.
    ///
    /// For consumed messages, the time until their arrival. It is measured from the send time that the load generator
    /// put in the `BENCH_SENT` property, or else from the born timestamp, which has millisecond resolution.
    pub(super) latency: Option<Percentiles>,
    /// The sends that were still in flight (had no response) when the measurement ended.
    #[serde(rename = "open_at_end")]
    pub(super) in_flight_at_end: InFlightAtEnd,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct BrokerTotals {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) result: Totals,
}

/// Resource usage of the server processes during the measurement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServerUsage {
    pub(super) cpu_s: f64,
    pub(super) cpu_us_per_message: Option<f64>,
    /// Sum of the processes' resident memory at the end.
    pub(super) rss_bytes: u64,
    /// Total memory at the end, with shared pages counted once (PSS).
    pub(super) pss_bytes: Option<u64>,
    /// Total memory at the end, with the program counted once, regardless of other processes that run it.
    pub(super) combined_bytes: Option<u64>,
    /// Thread count at the end.
    pub(super) threads: u64,
    /// IDs of the processes that exited during the run.
    #[serde(rename = "ended")]
    pub(super) exited_pids: Vec<u32>,
}

/// CPU usage of the load generator during the measurement.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct GeneratorUsage {
    pub(super) cpu_s: f64,
    /// Average number of busy cores: CPU time divided by elapsed time.
    pub(super) cores: f64,
}

/// The statistics of one sampling interval, normally a second.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct IntervalSample {
    /// End of the interval, in seconds since the start of the warm-up or measurement.
    pub(super) at_s: f64,
    pub(super) messages_per_s: f64,
    pub(super) failed: u64,
    pub(super) latency: Option<Percentiles>,
}

impl Totals {
    pub(super) fn new(total: &IntervalStats, in_flight_at_end: InFlightAtEnd, elapsed: Duration) -> Totals {
        Totals {
            elapsed_s: elapsed.as_secs_f64(),
            messages: total.messages,
            requests: total.requests,
            bytes: total.bytes,
            errors: total.errors.clone(),
            sent_late: total.sent_late,
            messages_per_s: per_second(total.messages, elapsed),
            mib_per_s: per_second(total.bytes, elapsed) / (1024.0 * 1024.0),
            latency: total.percentiles(),
            in_flight_at_end,
        }
    }
}

impl InFlightAtEnd {
    /// Combines the in-flight requests of two brokers.
    pub(super) fn plus(self, other: InFlightAtEnd) -> InFlightAtEnd {
        InFlightAtEnd {
            requests: self.requests + other.requests,
            oldest_us: self.oldest_us.max(other.oldest_us),
            suggests_stall: self.suggests_stall || other.suggests_stall,
        }
    }
}

impl ServerUsage {
    pub(super) fn new(before: &ProcessUsage, after: &ResourceUsage, messages: u64) -> ServerUsage {
        let cpu = after.usage.cpu.saturating_sub(before.cpu).as_secs_f64();
        ServerUsage {
            cpu_s: cpu,
            cpu_us_per_message: (messages > 0).then(|| cpu * 1e6 / messages as f64),
            rss_bytes: after.usage.resident_bytes,
            pss_bytes: after.pss_bytes,
            combined_bytes: after.combined_bytes,
            threads: after.usage.threads,
            exited_pids: after.exited_pids.clone(),
        }
    }
}

impl GeneratorUsage {
    pub(super) fn new(before: &ProcessUsage, after: &ProcessUsage, measured: &Measurement) -> GeneratorUsage {
        let cpu_s = after.cpu.saturating_sub(before.cpu).as_secs_f64();
        let elapsed = measured.elapsed.as_secs_f64();
        GeneratorUsage { cpu_s, cores: if elapsed > 0.0 { cpu_s / elapsed } else { 0.0 } }
    }
}

impl IntervalSample {
    pub(super) fn new(at: Duration, elapsed: Duration, interval: &IntervalStats) -> IntervalSample {
        IntervalSample {
            at_s: at.as_secs_f64(),
            messages_per_s: per_second(interval.messages, elapsed),
            failed: interval.failed_requests(),
            latency: interval.percentiles(),
        }
    }
}

fn per_second(count: u64, elapsed: Duration) -> f64 {
    if elapsed.is_zero() { 0.0 } else { count as f64 / elapsed.as_secs_f64() }
}

/// Formats one line of live progress.
pub(super) fn progress_line(sample: &IntervalSample) -> String {
    let mut text = format!("{:>5.0} s  {:>9.0} messages/s", sample.at_s, sample.messages_per_s);
    if let Some(latency) = &sample.latency {
        let _ = write!(
            text,
            "  p50 {:>9}  p99 {:>9}  max {:>9}",
            format_micros(latency.p50_us),
            format_micros(latency.p99_us),
            format_micros(latency.max_us)
        );
    }
    if sample.failed > 0 {
        let _ = write!(text, "  {} failed", sample.failed);
    }
    text
}

/// Formats the final result table.
pub(super) fn table(report: &RunReport) -> String {
    let result = &report.result;
    let mut rows: Vec<(String, String)> = vec![
        ("messages".into(), format!("{} in {:.1} s", result.messages, result.elapsed_s)),
        ("throughput".into(), format!("{:.0} messages/s, {:.1} MiB/s", result.messages_per_s, result.mib_per_s)),
    ];
    if let Some(rate) = report.settings.rate {
        rows.push(("requested rate".into(), format!("{rate:.0} messages/s")));
    }
    if let Some(latency) = &result.latency {
        let percentiles = [
            ("p50", latency.p50_us),
            ("p90", latency.p90_us),
            ("p99", latency.p99_us),
            ("p99.9", latency.p99_9_us),
            ("max", latency.max_us),
        ];
        rows.extend(percentiles.map(|(name, micros)| (format!("latency {name}"), format_micros(micros))));
    }
    if result.sent_late > 0 {
        rows.push(("sent late".into(), format!("{}, because the load generator was starved of CPU", result.sent_late)));
    }
    let in_flight = &result.in_flight_at_end;
    if in_flight.suggests_stall {
        let text = format!(
            "{} sends, for up to {}: their age counts as latency",
            in_flight.requests,
            format_micros(in_flight.oldest_us)
        );
        rows.push(("in flight at the end".into(), text));
    }
    rows.extend(result.errors.iter().map(|(reason, count)| (format!("failed: {reason}"), count.to_string())));
    if let Some(server) = &report.server {
        let per_message =
            server.cpu_us_per_message.map_or_else(String::new, |cpu| format!("{cpu:.1} us per message, "));
        rows.push(("server CPU".into(), format!("{per_message}{:.2} cores", server.cpu_s / result.elapsed_s)));
        let memory = server.pss_bytes.unwrap_or(server.rss_bytes);
        rows.push(("server memory".into(), format!("{:.1} MiB", mebibytes(memory))));
        rows.push(("server threads".into(), server.threads.to_string()));
        rows.extend(server.exited_pids.iter().map(|pid| (format!("process {pid}"), "ended during the run".to_owned())));
    }
    if let Some(generator) = &report.generator {
        rows.push(("generator CPU".into(), format!("{:.2} cores", generator.cores)));
    }
    if report.brokers.len() > 1 {
        rows.extend(report.brokers.iter().map(|broker| (broker.name.clone(), broker_row(&broker.result))));
    }
    let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    rows.iter().map(|(name, value)| format!("{name:<width$}  {value}\n")).collect()
}

/// Formats the table row of one broker, for runs with several brokers.
fn broker_row(result: &Totals) -> String {
    let mut text = format!("{:.0} messages/s", result.messages_per_s);
    if let Some(latency) = &result.latency {
        let _ = write!(text, ", p50 {}, p99 {}", format_micros(latency.p50_us), format_micros(latency.p99_us));
    }
    let failed: u64 = result.errors.values().sum();
    if failed > 0 {
        let _ = write!(text, ", {failed} failed");
    }
    if result.in_flight_at_end.suggests_stall {
        let _ = write!(
            text,
            ", {} in flight for up to {}",
            result.in_flight_at_end.requests,
            format_micros(result.in_flight_at_end.oldest_us)
        );
    }
    text
}

/// Formats all error reasons and their counts on one line.
pub(super) fn error_summary(errors: &BTreeMap<String, u64>) -> String {
    if errors.is_empty() {
        return "no response was received".to_owned();
    }
    let reasons: Vec<String> = errors.iter().map(|(reason, count)| format!("{count} x {reason}")).collect();
    reasons.join(", ")
}

fn format_micros(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} us"),
        1_000..1_000_000 => format!("{:.2} ms", micros as f64 / 1e3),
        _ => format!("{:.2} s", micros as f64 / 1e6),
    }
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / (1024.0 * 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> RunReport {
        let mut total = IntervalStats::new();
        for micros in 1..=1000 {
            total.record_success(1, 1024);
            total.record_latency(Duration::from_micros(micros * 10));
        }
        total.record_error("code 2 SYSTEM_BUSY");
        total.sent_late += 1;
        let usage =
            |millis, resident_bytes| ProcessUsage { cpu: Duration::from_millis(millis), resident_bytes, threads: 9 };
        let resources = ResourceUsage {
            usage: usage(110, 3 << 20),
            pss_bytes: Some(2 << 20),
            combined_bytes: None,
            exited_pids: vec![77],
        };
        let in_flight = InFlightAtEnd { requests: 8, oldest_us: 2_700_000, suggests_stall: true };
        let result = Totals::new(&total, in_flight, Duration::from_secs(2));
        let idle_result = Totals::new(&IntervalStats::new(), InFlightAtEnd::default(), Duration::from_secs(2));
        let brokers = vec![
            BrokerTotals { name: "a".into(), result: result.clone() },
            BrokerTotals { name: "b".into(), result: idle_result },
        ];
        RunReport {
            load: "send",
            date: "2026-01-01T00:00:00+00:00".into(),
            revision: "abc".into(),
            machine: Machine { cpu: "c".into(), cores: 2, kernel: "k".into() },
            settings: Settings { rate: Some(500.0), ..Settings::default() },
            result,
            brokers,
            server: Some(ServerUsage::new(&usage(100, 0), &resources, total.messages)),
            generator: Some(GeneratorUsage { cpu_s: 1.0, cores: 0.5 }),
            seconds: vec![IntervalSample::new(Duration::from_secs(2), Duration::from_secs(2), &total)],
        }
    }

    #[test]
    fn the_table_lists_every_result() {
        let expected = "\
messages                    1000 in 2.0 s
throughput                  500 messages/s, 0.5 MiB/s
requested rate              500 messages/s
latency p50                 5.00 ms
latency p90                 9.01 ms
latency p99                 9.90 ms
latency p99.9               9.99 ms
latency max                 10.01 ms
sent late                   1, because the load generator was starved of CPU
in flight at the end        8 sends, for up to 2.70 s: their age counts as latency
failed: code 2 SYSTEM_BUSY  1
server CPU                  10.0 us per message, 0.01 cores
server memory               2.0 MiB
server threads              9
process 77                  ended during the run
generator CPU               0.50 cores
a                           500 messages/s, p50 5.00 ms, p99 9.90 ms, 1 failed, 8 in flight for up to 2.70 s
b                           0 messages/s
";
        assert_eq!(table(&report()), expected);
    }

    #[test]
    fn progress_line_shows_rate_latency_and_failures() {
        let mut sample = report().seconds.remove(0);
        assert_eq!(
            progress_line(&sample),
            "    2 s        500 messages/s  p50   5.00 ms  p99   9.90 ms  max  10.01 ms  1 failed"
        );
        sample.latency = None;
        sample.failed = 0;
        assert_eq!(progress_line(&sample), "    2 s        500 messages/s");
    }

    #[test]
    fn json_report_has_the_expected_fields() {
        let json = serde_json::to_value(report()).unwrap();
        let check = |pointer: &str, expected: serde_json::Value| assert_eq!(json.pointer(pointer), Some(&expected));
        check("/result/messages_per_s", 500.0.into());
        check("/result/errors/code 2 SYSTEM_BUSY", 1.into());
        check("/result/latency/p99_us", 9903.into());
        check("/server/cpu_us_per_message", 10.0.into());
        check("/server/rss_bytes", (3 << 20).into());
        check("/server/pss_bytes", (2 << 20).into());
        check("/brokers/0/name", "a".into());
        check("/brokers/1/messages", 0.into());
        check("/result/open_at_end/requests", 8.into());
        check("/machine/cores", 2.into());
        check("/seconds/0/failed", 1.into());
    }
}
