//! Runner for client programs. It enforces a deadline and checks their `PASS` and `FAIL` lines.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::server::{MESSAGE_DELAY_LEVEL, Server};
use crate::toolchain::Java;

/// A generous limit that a program exceeds only if it hangs.
const DEADLINE: Duration = Duration::from_secs(900);

/// Makes consumers rebalance every 2 s instead of 20 s, so that they start reading a new `%RETRY%` topic promptly.
pub const FAST_REBALANCE: &str = "-Drocketmq.client.rebalance.waitInterval=2000";

/// Returns a `java` command tuned for fast startup and low resource use. Server-side TLS is disabled: it is unused
/// here, and generating the certificate takes two thirds of a server's startup CPU time.
pub fn jvm(class_path: &str) -> Command {
    let mut java = Command::new("java");
    java.args([
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-Xmx1g",
        // Otherwise the JVM adds warnings about Netty to output that the tests compare.
        "--sun-misc-unsafe-memory-access=allow",
        "-Dtls.server.mode=disabled",
        "-cp",
        class_path,
    ]);
    java
}

/// Runs scenarios, which are the test cases of `Scenarios.java`, against the server with both client versions. A name
/// selects one scenario, such as `send.batch`, or a whole family, such as `send`.
pub fn scenarios(java: &Java, server: &Server, names: &[&str]) {
    for class_path in [&java.client_5_5_0, &java.client_4_9_8] {
        run_program(
            class_path,
            server,
            "Scenarios",
            &[&[MESSAGE_DELAY_LEVEL, "threads=6"], names].concat(),
            &[FAST_REBALANCE],
        );
    }
}

/// Like `scenarios`, but with the client's default rebalance interval.
pub fn scenarios_with_default_rebalance(java: &Java, server: &Server, names: &[&str]) {
    for class_path in [&java.client_5_5_0, &java.client_4_9_8] {
        run_program(class_path, server, "Scenarios", &[&[MESSAGE_DELAY_LEVEL, "threads=6"], names].concat(), &[]);
    }
}

/// Runs scenarios with the 5.5.0 client, whose producers and consumers use `proxy` as their NameServer address. `names`
/// lists the scenarios, separated by spaces.
pub fn scenarios_through_proxy(java: &Java, server: &Server, proxy: &str, tls: bool, names: &str) {
    let arguments: Vec<&str> = [MESSAGE_DELAY_LEVEL, "threads=3"].into_iter().chain(names.split(' ')).collect();
    let jvm_flags = [FAST_REBALANCE, &format!("-Dinterop.proxy={proxy}"), &format!("-Dtls.enable={tls}")];
    run_program(&java.client_5_5_0, server, "Scenarios", &arguments, &jvm_flags);
}

/// Runs a Java test program as `program namesrvAddr arguments` and asserts that it passes.
pub fn java(java: &Java, server: &Server, program: &str, arguments: &[&str]) {
    run_program(&java.client_5_5_0, server, program, arguments, &[FAST_REBALANCE]);
}

/// Like `java`, with the 5.5.1 client.
pub fn java_5_5_1(java: &Java, server: &Server, program: &str, arguments: &[&str]) {
    run_program(&java.client_5_5_1, server, program, arguments, &[FAST_REBALANCE]);
}

fn run_program(class_path: &str, server: &Server, program: &str, arguments: &[&str], jvm_flags: &[&str]) {
    assert_passes(command(class_path, server, program, arguments, jvm_flags), server);
}

/// Returns the command that runs a Java test program as `program namesrvAddr arguments`.
pub fn command(class_path: &str, server: &Server, program: &str, arguments: &[&str], jvm_flags: &[&str]) -> Command {
    let home = server.directory().join("client-home");
    fs::create_dir_all(&home).unwrap();
    let mut command = jvm(class_path);
    // Set the working directory, because `mqadmin consumerStatus` creates a directory in it.
    command
        .current_dir(server.directory())
        .arg(format!("-Duser.home={}", home.display()))
        .arg(format!("-Dinterop.brokers={}", server.brokers.len()))
        .args(jvm_flags)
        .arg(program)
        .arg(&server.namesrv)
        .args(arguments);
    command
}

/// Runs a program to completion. It must exit with 0 and print at least one PASS and no FAIL.
pub fn assert_passes(command: Command, server: &Server) {
    ClientProgram::start(command, server).expect_pass(&[server]);
}

/// A running client program. It can print `WANT <step>` to request an action on the servers, such as a kill, and then
/// waits for `confirm_step`.
pub struct ClientProgram {
    command: Command,
    child: KillOnDrop,
    log: PathBuf,
    deadline: Instant,
}

impl ClientProgram {
    /// Starts a Java test program as `program namesrvAddr arguments`.
    pub fn java(java: &Java, server: &Server, program: &str, arguments: &[&str]) -> ClientProgram {
        ClientProgram::start(command(&java.client_5_5_0, server, program, arguments, &[FAST_REBALANCE]), server)
    }

    /// Starts `command` with its output redirected to a log file in the server's directory.
    pub fn start(mut command: Command, server: &Server) -> ClientProgram {
        let log = server.log_file("client");
        let file = File::create(&log).unwrap();
        command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file);
        let child = KillOnDrop(command.spawn().expect("start the client"));
        ClientProgram { command, child, log, deadline: Instant::now() + DEADLINE }
    }

    /// Waits until the program prints `WANT <step> <index>` with an index below `count`, and returns the index.
    pub fn await_indexed_step(&mut self, step: &str, count: usize, servers: &[&Server]) -> usize {
        let requested_index = |output: &str| {
            let line = |number: &usize| format!("WANT {step} {number}");
            (0..count).find(|number| output.lines().any(|printed| printed == line(number)))
        };
        let text = self.await_output(&format!("WANT {step}"), servers, |text| requested_index(text).is_some());
        requested_index(&text).unwrap()
    }

    /// Waits until the program prints `WANT <step>`.
    pub fn await_step(&mut self, step: &str, servers: &[&Server]) {
        let line = format!("WANT {step}");
        self.await_output(&line, servers, |output| output.lines().any(|printed| printed == line));
    }

    /// Waits until the program's output satisfies `is_complete`, and returns the output.
    pub fn await_output(
        &mut self,
        description: &str,
        servers: &[&Server],
        is_complete: impl Fn(&str) -> bool,
    ) -> String {
        loop {
            let output = self.output();
            if is_complete(&output) {
                return output;
            }
            let exit_status = self.child.0.try_wait().unwrap();
            if exit_status.is_some() || Instant::now() > self.deadline {
                self.fail(&format!("the program did not reach: {description}"), exit_status, servers);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Notifies the program that the requested step is done.
    pub fn confirm_step(&mut self) {
        self.child.0.stdin.as_mut().unwrap().write_all(b"\n").expect("write to the client program");
    }

    /// Waits for the program to exit successfully and returns its output.
    pub fn expect_success(mut self, servers: &[&Server]) -> String {
        let status = self.wait_for_exit();
        if !status.is_some_and(|status| status.success()) {
            self.fail("the program did not exit with code 0", status, servers);
        }
        self.output()
    }

    /// Waits for the program to exit, and requires exit code 0, at least one PASS and no FAIL.
    pub fn expect_pass(mut self, servers: &[&Server]) {
        let status = self.wait_for_exit();
        let output = self.output();
        println!("{}", lines_starting_with(&output, "PASS"));
        let passed =
            !lines_starting_with(&output, "PASS").is_empty() && lines_starting_with(&output, "FAIL").is_empty();
        if !(passed && status.is_some_and(|status| status.success())) {
            self.fail(&lines_starting_with(&output, "FAIL"), status, servers);
        }
    }

    /// Returns the exit status, or `None` if the deadline passes first.
    fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        loop {
            let exit_status = self.child.0.try_wait().unwrap();
            if exit_status.is_some() || Instant::now() > self.deadline {
                return exit_status;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns what the program has printed so far.
    pub fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn fail(&self, reason: &str, status: Option<ExitStatus>, servers: &[&Server]) -> ! {
        panic!(
            "failed:\n{reason}\n{:?}\nended with {status:?} (None: not within {DEADLINE:?})\n{}\n\nservers:\n{}",
            self.command,
            tail(&self.output()),
            servers.iter().map(|server| server.logs()).collect::<String>()
        );
    }
}

fn lines_starting_with(output: &str, prefix: &str) -> String {
    output.lines().filter(|line| line.starts_with(prefix)).collect::<Vec<_>>().join("\n")
}

/// Returns the last 120 lines of a log, to keep failure messages readable.
pub fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(120)..].join("\n")
}

/// A child process that does not outlive its owner.
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
