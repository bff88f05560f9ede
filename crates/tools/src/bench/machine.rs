//! The machine and source revision that a result was measured with.

use std::path::Path;
use std::process::Command;

use mqcontainer_env::Disk;
use mqcontainer_observe::build_info;
use serde::Serialize;

/// The machine that runs the load generator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Machine {
    pub(super) cpu: String,
    pub(super) cores: usize,
    pub(super) kernel: String,
}

impl Machine {
    /// Reads the description from `/proc`. A missing CPU model or kernel version is reported as "unknown".
    pub(super) fn read(disk: &dyn Disk) -> Machine {
        let text = |path: &str| {
            let content = disk.read(Path::new(path)).unwrap_or_default();
            String::from_utf8_lossy(&content).into_owned()
        };
        let kernel = text("/proc/sys/kernel/osrelease");
        Machine {
            cpu: parse_cpu_model(&text("/proc/cpuinfo")).unwrap_or_else(|| "unknown".into()),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: if kernel.is_empty() { "unknown".into() } else { kernel.trim().into() },
        }
    }
}

fn parse_cpu_model(cpuinfo: &str) -> Option<String> {
    let line = cpuinfo.lines().find(|line| line.starts_with("model name"))?;
    line.split_once(':').map(|(_, model)| model.trim().to_owned())
}

/// Returns the revision that was compiled in. Without one, a program that still lies in its source tree reports the
/// commit that is checked out there, with "-dirty" if the tree has changes. Any other program reports "unknown".
pub(super) fn revision() -> String {
    let workspace = env!("CARGO_MANIFEST_DIR").trim_end_matches("crates/tools");
    let is_in_source_tree = std::env::current_exe().is_ok_and(|path| path.starts_with(workspace));
    if build_info::revision() != "unknown" || !is_in_source_tree {
        return build_info::revision().to_owned();
    }
    let git = Command::new("git")
        .args(["-C", workspace, "describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"])
        .output();
    match git {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_model_is_parsed_from_cpuinfo() {
        let check = |text: &str, expected: Option<&str>| assert_eq!(parse_cpu_model(text).as_deref(), expected);
        check("processor\t: 0\nmodel name\t: Fast CPU @ 2 GHz\nmodel name\t: other\n", Some("Fast CPU @ 2 GHz"));
        check("processor\t: 0\n", None);
    }
}
