//! Control of a driver, which is a program in drivers/ that applies loads with a product's own client. A driver runs as
//! long as its server does, so that the driver's JVM stays warm.
//!
//! The driver's first argument is a port of the suite, to which it connects. Each request is a line
//! `LOAD SECONDS AMOUNT`, where the amount is a rate or a count, and 0 means no limit. The response is a
//! line `MESSAGES FAILED ELAPSED P50 P99`, with times in nanoseconds. A driver that can change servers also accepts
//! `use ADDRESS TOPIC`, and responds in the same way.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use super::process::Processes;
use super::{LEAD_IN_SECONDS, Measurement, TIMEOUT, wait_for};
use crate::Result;

pub struct Driver {
    pub process: Processes,
    socket: TcpStream,
}

impl Driver {
    /// Starts `command` with the suite's port and `arguments`, and waits until it has connected.
    pub fn start(dir: &Path, mut command: Command, arguments: &[&str]) -> Result<Driver> {
        let (listener, process) = (TcpListener::bind("127.0.0.1:0")?, Processes::default());
        listener.set_nonblocking(true)?;
        process.start("driver", dir, command.arg(listener.local_addr()?.port().to_string()).args(arguments))?;
        let mut accepted = None;
        wait_for("the driver to connect", || {
            accepted = listener.accept().ok();
            process.ensure_running().map(|()| accepted.is_some())
        })?;
        let (socket, _) = accepted.ok_or("the driver has not connected")?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(Driver { process, socket })
    }

    /// Starts the Java class `class`.
    pub fn java(dir: &Path, class_path: &str, class: &str, arguments: &[&str]) -> Result<Driver> {
        let mut java = Command::new("java");
        // A large young generation keeps garbage collections rare, since their pauses would count as latency.
        java.args(["-XX:+UseSerialGC", "-Xms1g", "-Xmn512m", "-Duser.home=.", "-cp", class_path, class]);
        Driver::start(dir, java, arguments)
    }

    /// Makes the driver run `load`, and returns its result. `cpu_seconds` is 0, because the driver does not measure it.
    pub fn request(&self, load: &str, seconds: f64, amount: u32) -> Result<Measurement> {
        self.exchange(&format!("{load} {seconds} {amount}\n"))
    }

    /// Directs the following loads to a topic of the server at `address`.
    pub fn use_topic(&self, address: &str, topic: &str) -> Result {
        self.exchange(&format!("use {address} {topic}\n")).map(drop)
    }

    fn exchange(&self, request: &str) -> Result<Measurement> {
        (&self.socket).write_all(request.as_bytes())?;
        let mut line = String::new();
        BufReader::new(&self.socket).read_line(&mut line)?;
        let numbers: Vec<f64> = line.split_whitespace().flat_map(str::parse).collect();
        let [messages, failed, nanos, p50, p99] = numbers[..] else {
            // The driver is about to exit, and its output explains why.
            wait_for("the driver to exit", || self.process.ensure_running().map(|()| false))?;
            return Err(format!("the driver responded {line:?}").into());
        };
        let (seconds, p50_millis, p99_millis) = (nanos / 1e9, p50 / 1e6, p99 / 1e6);
        Ok(Measurement { messages, failed, seconds, p50_millis, p99_millis, ..Measurement::default() })
    }

    /// Runs a load and measures the CPU time of `server`. If `seconds` is positive, the same load first runs briefly
    /// without being measured.
    pub fn measure(&self, server: &Processes, load: &str, seconds: f64, amount: u32) -> Result<Measurement> {
        if seconds > 0.0 {
            self.request(load, LEAD_IN_SECONDS.min(seconds / 4.0), amount)?;
        }
        server.measure(|| self.request(load, seconds, amount))
    }
}
