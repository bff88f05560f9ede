//! Tests of `mqcontainer bench send`: every failure during a run must show in its results.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child as Process, ChildStderr, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::child::Child;
use crate::support::{TestResult, broker_table, free_port};

/// Builds an `mqcontainer bench` command that runs in a container's directory, so that it uses the NameServer
/// configured there.
fn bench(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.arg("bench").args(arguments).current_dir(dir).stdin(Stdio::null());
    command
}

/// Returns stdout and stderr as text.
fn output_text(output: &Output) -> (String, String) {
    let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (to_text(&output.stdout), to_text(&output.stderr))
}

/// A load generator that runs until it is interrupted. A test disturbs the server meanwhile, then ends the run with
/// SIGINT.
struct BackgroundLoad {
    process: Process,
    /// The generator's stderr, on which it reports the message rate once a second.
    progress: BufReader<ChildStderr>,
}

impl BackgroundLoad {
    fn start(server: &Child, warmup: &str, extra_args: &[&str]) -> TestResult<BackgroundLoad> {
        // `--server-pid` accepts one process id per line, as pgrep prints them. The test adds its own id to exercise a
        // list with two lines.
        let pids = format!("{}\n{}\n", server.id(), std::process::id());
        let base_args =
            ["send", "--warmup", warmup, "--duration", "1h", "--json", "result.json", "--server-pid", &pids];
        let mut command = bench(server.dir(), &[&base_args, extra_args].concat());
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let progress = BufReader::new(process.stderr.take().ok_or("no stderr")?);
        let mut load = BackgroundLoad { process, progress };
        load.wait_for(1, |rate| rate > 0.0)?;
        Ok(load)
    }

    /// Waits until the reported message rate satisfies `is_wanted` for `seconds` consecutive seconds.
    fn wait_for(&mut self, seconds: usize, is_wanted: impl Fn(f64) -> bool) -> TestResult<()> {
        let mut matching_seconds = 0;
        while matching_seconds < seconds {
            let mut line = String::new();
            if self.progress.read_line(&mut line)? == 0 {
                return Err("the load generator exited early".into());
            }
            let rate = line.split(" messages/s").next().and_then(|before| before.rsplit(' ').next());
            matching_seconds =
                if rate.and_then(|rate| rate.parse().ok()).is_some_and(&is_wanted) { matching_seconds + 1 } else { 0 };
        }
        Ok(())
    }

    /// Sends SIGINT and returns the exit code, the printed table and the JSON result.
    fn interrupt(mut self, dir: &Path) -> TestResult<(Option<i32>, String, Value)> {
        kill_process(Pid::from_child(&self.process), Signal::INT)?;
        let mut rest = String::new();
        self.progress.read_to_string(&mut rest)?;
        let output = self.process.wait_with_output()?;
        let json = serde_json::from_slice(&std::fs::read(dir.join("result.json"))?)?;
        Ok((output.status.code(), output_text(&output).0, json))
    }
}

fn u64_at(json: &Value, pointer: &str) -> u64 {
    json.pointer(pointer).and_then(Value::as_u64).unwrap_or_else(|| panic!("no number at {pointer} in {json:#}"))
}

#[test]
fn a_stalled_server_is_reported_with_open_requests_on_every_connection() -> TestResult<()> {
    let mut server = Child::start(2)?;
    server.wait_until_ready()?;
    let load = BackgroundLoad::start(&server, "0s", &["--connections", "3"]);
    let server_pid = Pid::from_raw(server.id().cast_signed()).ok_or("no such process")?;
    let (exit_code, table, json) = load.and_then(|mut load| {
        kill_process(server_pid, Signal::STOP)?;
        load.wait_for(2, |rate| rate == 0.0)?;
        load.interrupt(server.dir())
    })?;
    kill_process(server_pid, Signal::CONT)?;
    assert_eq!(exit_code, Some(0), "{table}");
    // One request is open on each of the three connections to each of the two brokers.
    assert_eq!(u64_at(&json, "/result/open_at_end/requests"), 6, "{table}");
    assert!(u64_at(&json, "/result/latency/max_us") > 500_000, "{table}");
    let names = json["brokers"].as_array().unwrap().iter().map(|broker| broker["name"].as_str().unwrap());
    assert_eq!(names.collect::<Vec<_>>(), ["b0", "b1"]);
    // Accept a reported timeout too, because on a busy machine the first requests time out before the run ends.
    let is_reported = ["\nin flight at the end ", "no answer in time"].iter().any(|phrase| table.contains(phrase));
    assert!(is_reported && table.contains("\nb1  "), "{table}");
    Ok(())
}

#[test]
fn results_are_printed_when_the_server_dies_during_a_run() -> TestResult<()> {
    let mut server = Child::start(1)?;
    server.wait_until_ready()?;
    let mut load = BackgroundLoad::start(&server, "0s", &[])?;
    kill_process(Pid::from_raw(server.id().cast_signed()).ok_or("no such process")?, Signal::KILL)?;
    load.wait_for(1, |rate| rate == 0.0)?;
    let (exit_code, table, json) = load.interrupt(server.dir())?;
    assert_eq!(exit_code, Some(2));
    assert!(table.contains(&format!("process {}", server.id())) && table.contains("ended during the run"), "{table}");
    assert!(table.contains("\nfailed: "), "{table}");
    assert!(u64_at(&json, "/result/messages") > 0);
    assert_eq!(u64_at(&json, "/server/ended/0"), u64::from(server.id()));
    Ok(())
}

#[test]
fn rejected_oneway_messages_are_not_counted_as_sent() -> TestResult<()> {
    let tables = broker_table("b", free_port()) + "maxMessageSize = 2048\n";
    let mut server = Child::start_with(&tables)?;
    server.wait_until_ready()?;
    let send = |size: &str| {
        let options = ["send", "--mode", "oneway", "--size", size, "--warmup", "100ms", "--messages", "1000"];
        bench(server.dir(), &options).output()
    };
    let (table, stderr) = output_text(&send("1KiB")?);
    assert!(table.contains("1000 in ") && !table.contains("failed"), "{table}{stderr}");
    let refused = send("4KiB")?;
    let (table, stderr) = output_text(&refused);
    let sent = table.lines().find_map(|line| line.strip_prefix("messages ")?.trim().split(' ').next());
    assert_eq!(sent, Some("0"), "{table}{stderr}");
    assert!(stderr.contains("1000 x not stored by the broker"), "{table}{stderr}");
    assert_eq!(refused.status.code(), Some(2));
    Ok(())
}

#[test]
fn an_interrupt_during_a_oneway_warmup_ends_the_run_and_the_warmup_is_reported() -> TestResult<()> {
    let mut server = Child::start(1)?;
    server.wait_until_ready()?;
    let load = BackgroundLoad::start(&server, "1h", &["--mode", "oneway", "--rate", "100"])?;
    let (_, table, json) = load.interrupt(server.dir())?;
    assert_eq!(json["seconds"].as_array().map(Vec::len), Some(0), "{table}");
    // The interrupt follows the first progress line, which is printed after a second.
    assert!(json["settings"]["warmup_s"].as_f64().is_some_and(|seconds| seconds >= 1.0), "{json:#}");
    Ok(())
}

#[test]
fn a_drain_reads_every_sent_message_once_and_commits_its_offsets() -> TestResult<()> {
    let mut server = Child::start_with(&broker_table("b", free_port()))?;
    server.wait_until_ready()?;
    let message_count = |arguments: &str| -> TestResult<u64> {
        let arguments = format!("{arguments} --connections 3 --warmup 0s --duration 1h --json result.json");
        let output = bench(server.dir(), &arguments.split(' ').collect::<Vec<_>>()).output()?;
        assert!(output.status.success(), "{arguments}: {:?}", output_text(&output));
        let json = serde_json::from_slice(&std::fs::read(server.dir().join("result.json"))?)?;
        Ok(u64_at(&json, "/result/messages"))
    };
    // The requests in flight on a connection exceed its write buffer.
    assert_eq!(message_count("send --mode async --size 8KiB --messages 500")?, 500);
    assert_eq!(message_count("send --batch 10 --size 10-100 --rate 5000 --messages 200")?, 200);
    // A broker acknowledges messages just before it adds them to their queues, so a drain may miss the last ones.
    let mut drained = 0;
    for _ in 0..100 {
        drained += message_count("consume --drain")?;
        if drained >= 700 {
            break;
        }
    }
    assert_eq!((drained, message_count("consume --drain")?), (700, 0));
    Ok(())
}

#[test]
fn sends_and_pulls_go_through_the_given_proxies() -> TestResult<()> {
    let port = free_port();
    let proxy_table = format!("\n[proxy]\nremotingListenPort = {port}\ngrpcServerPort = {}\n", free_port());
    // With two brokers, the Proxy rejects a request that names neither.
    let mut server =
        Child::start_with(&[broker_table("b0", free_port()), broker_table("b1", free_port()), proxy_table].concat())?;
    server.wait_until_ready()?;
    let proxy = format!("127.0.0.1:{port}");
    let run = |load: &str, proxies: &str| {
        let arguments =
            format!("{load} --proxy {proxies} --connections 2 --warmup 0s --duration 1m --json result.json");
        bench(server.dir(), &Vec::from_iter(arguments.split(' '))).output()
    };
    let message_count = |load: &str| -> TestResult<u64> {
        let output = run(load, &proxy)?;
        assert!(output.status.success(), "{load}: {:?}", output_text(&output));
        let json: Value = serde_json::from_slice(&std::fs::read(server.dir().join("result.json"))?)?;
        assert_eq!(json["settings"]["proxies"][0], proxy);
        Ok(u64_at(&json, "/result/messages"))
    };
    assert_eq!(message_count("send --messages 40")?, 40);
    // The last messages may not be in their queues yet.
    let mut drained = 0;
    for attempt in 0..100 {
        drained = message_count(&format!("consume --drain --group group-{attempt}"))?;
        if drained >= 40 {
            break;
        }
    }
    assert_eq!(drained, 40);

    let closed = format!("127.0.0.1:{}", free_port());
    for load in ["send --messages 40", "consume --drain"] {
        let output = run(load, &format!("{proxy},{closed}"))?;
        let (_, stderr) = output_text(&output);
        assert!(!output.status.success() && stderr.contains(&closed), "{load}: {stderr}");
    }
    Ok(())
}

#[test]
fn invalid_arguments_produce_helpful_errors() -> TestResult<()> {
    let mut server = Child::start(2)?;
    server.wait_until_ready()?;
    let check = |arguments: &[&str], expected: &str| {
        let output = bench(server.dir(), arguments).output().unwrap();
        let (table, stderr) = output_text(&output);
        assert!(!output.status.success() && stderr.contains(expected), "{arguments:?}: {table}{stderr}");
    };
    check(&["send", "--broker", "nope"], "knows b0, b1");
    let send = ["send", "--warmup", "0s", "--messages", "10", "--topic", "only-there", "--broker", "b1"];
    assert!(bench(server.dir(), &send).output()?.status.success());
    check(&["send", "--topic", "only-there", "--broker", "b0"], "brokers that have one: b1");
    check(&["send", "--topic", "only-there", "--broker", "nope"], "knows b0, b1");
    check(&["send", "--server-pid", ""], "is the server running");
    check(&["send", "--server-pid", "4294967295"], "--server-pid 4294967295");
    check(&["send", "--warmup", "steady"], "--server-pid");
    for command in [&["--help"][..], &["send", "--help"]] {
        let help = output_text(&bench(server.dir(), command).output()?).0;
        assert!(help.contains("--help") && help.contains("--config"), "{help}");
    }
    Ok(())
}

#[test]
fn bench_takes_a_config_option_on_either_side() -> TestResult<()> {
    let mut server = Child::start_with(&broker_table("b0", free_port()))?;
    server.wait_until_ready()?;
    let run = |dir: &Path, arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        let output = command.args(arguments.split(' ')).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{arguments}: {:?}", output_text(&output));
    };

    // `-c` selects the file from which the NameServer address is read.
    let (other_dir, file) = (tempfile::tempdir()?, server.dir().join("container.toml"));
    run(other_dir.path(), &format!("-c {} bench send --warmup 0s --messages 10", file.display()));
    run(other_dir.path(), &format!("bench send --warmup 0s --messages 10 -c {}", file.display()));
    for arguments in
        ["-c missing.toml check", "check -c missing.toml", "run -c missing.toml", "bench send -c missing.toml"]
    {
        let output = Command::new(env!("CARGO_BIN_EXE_mqcontainer"))
            .args(arguments.split(' '))
            .current_dir(server.dir())
            .output()?;
        assert!(!output.status.success() && output_text(&output).1.contains("missing.toml"), "{arguments}");
    }
    Ok(())
}
