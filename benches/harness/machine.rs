//! Where and when something was measured.

use std::fs;
use std::process::Command;

use serde::{Deserialize, Serialize};

/// The machine, the source and the time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// Of the measurement's end, UTC.
    pub date: String,
    /// Commit, with "-dirty" when files were changed.
    pub revision: String,
    pub cpu: String,
    pub cores: usize,
    pub kernel: String,
}

impl Machine {
    pub fn now() -> Machine {
        let model = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model =
            model.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map(|(_, model)| model);
        let root = env!("CARGO_MANIFEST_DIR");
        Machine {
            date: output("date", &["-u", "+%Y-%m-%dT%H:%M:%SZ"]),
            revision: output("git", &["-C", root, "describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"]),
            cpu: model.unwrap_or("unknown").to_owned(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: output("uname", &["-r"]),
        }
    }

    /// One line under tables and pictures.
    pub fn line(&self) -> String {
        let Machine { date, revision, cpu, cores, kernel } = self;
        format!("{cpu}, {cores} cores, Linux {kernel}, revision {revision}, {date}")
    }
}

/// How this bench was called, without folders: they are somebody's own.
pub fn command(bench: &str) -> String {
    let arguments = std::env::args().skip(1).filter(|argument| argument != "--bench").map(|argument| {
        let file = argument.rsplit('/').next().unwrap_or_default();
        file.to_owned()
    });
    let arguments: Vec<String> = arguments.collect();
    let separator = if arguments.is_empty() { "" } else { " -- " };
    format!("cargo bench --bench {bench}{separator}{}", arguments.join(" "))
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output.map_or_else(|_| "unknown".into(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Of the last minute, to judge how much else was going on.
pub fn load_average() -> f64 {
    let text = fs::read_to_string("/proc/loadavg").unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}

/// Runs `work`, and says how many percent of the processors' time the host of a virtual machine has kept from it meanwhile.
pub fn with_steal<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let ticks = || {
        let text = fs::read_to_string("/proc/stat").unwrap();
        let fields: Vec<f64> = text.split_whitespace().skip(1).take(8).map(|field| field.parse().unwrap()).collect();
        (fields[7], fields.iter().sum::<f64>())
    };
    let (before, result, after) = (ticks(), work(), ticks());
    (result, 100.0 * (after.0 - before.0) / (after.1 - before.1).max(1.0))
}
