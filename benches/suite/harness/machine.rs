//! The conditions of a measurement: the machine, the revision and the steal time.
//!
//! A virtual machine may also return free memory to its host. Writing to a fresh page then costs about 2 µs more per
//! KiB, which affects appends to a log. To test for this, run `dd if=/dev/zero of=/dev/shm/x bs=1M count=1500` twice,
//! delete the file after each run, and compare the times.

use std::fs;
use std::process::Command;

use super::process::output;
use crate::Result;

/// The files that make up the program.
const SOURCES: [&str; 4] = ["src", "crates", "Cargo.toml", "Cargo.lock"];

pub fn description() -> Result<String> {
    let cpus = fs::read_to_string("/proc/cpuinfo")?;
    let model = cpus.lines().find_map(|line| Some(line.strip_prefix("model name")?.split_once(": ")?.1));
    let (cores, kernel) = (std::thread::available_parallelism()?, fs::read_to_string("/proc/sys/kernel/osrelease")?);
    Ok(format!("{cores} cores of {}, Linux {}", model.unwrap_or("an unknown CPU"), kernel.trim()))
}

/// Returns the last commit that changed the program, with "-dirty" if it has uncommitted changes. Publishing results
/// therefore does not change the revision.
pub fn revision() -> Result<String> {
    let git = |arguments: &[&str]| {
        output(
            Command::new("git")
                .arg("--no-optional-locks")
                .current_dir(env!("CARGO_MANIFEST_DIR"))
                .args(arguments)
                .arg("--")
                .args(SOURCES),
        )
    };
    let suffix = if git(&["status", "--porcelain"])?.is_empty() { "" } else { "-dirty" };
    Ok(git(&["log", "-1", "--format=%h"])?.trim().to_owned() + suffix)
}

/// The CPU time of the whole machine since it booted.
pub struct CpuTicks {
    stolen: f64,
    total: f64,
}

impl CpuTicks {
    pub fn now() -> Result<CpuTicks> {
        // The first line has eight kinds of time, of which steal is the last.
        let text = fs::read_to_string("/proc/stat")?;
        let ticks: Vec<f64> = text.split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
        Ok(CpuTicks { stolen: *ticks.get(7).ok_or("/proc/stat has no steal time")?, total: ticks.iter().sum() })
    }

    /// Returns the share of the CPU time since this sample that the hypervisor withheld from the machine.
    pub fn steal_percent_since(&self) -> Result<f64> {
        let now = CpuTicks::now()?;
        Ok(100.0 * (now.stolen - self.stolen) / (now.total - self.total).max(1.0))
    }
}
