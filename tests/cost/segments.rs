//! Counts the TCP segments with data that this process sends. A small write is one segment, whatever its protocol.
//! Bare acknowledgements and retransmissions depend on the kernel's timers, so they are left out.

use std::collections::BTreeMap;
use std::process::Command;

use crate::support::TestResult;

/// The segments that each open socket has sent, by its local and remote address.
pub struct SentSegments(BTreeMap<String, u64>);

impl SentSegments {
    pub fn are_available() -> bool {
        Command::new("ss").arg("--version").output().is_ok()
    }

    pub fn read() -> TestResult<SentSegments> {
        let options = ["--tcp", "--info", "--numeric", "--processes", "--oneline"];
        let output = Command::new("ss").args(options).output()?;
        assert!(output.status.success(), "ss: {}", String::from_utf8_lossy(&output.stderr));
        let owner = format!("pid={},", std::process::id());
        let mut sockets = BTreeMap::new();
        for line in String::from_utf8_lossy(&output.stdout).lines().filter(|line| line.contains(&owner)) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            sockets.insert(fields[3..5].join(" "), counter(&fields, "data_segs_out:") - counter(&fields, "retrans:"));
        }
        Ok(SentSegments(sockets))
    }

    pub fn since(&self, earlier: &SentSegments) -> u64 {
        self.0.iter().map(|(socket, sent)| sent - earlier.0.get(socket).unwrap_or(&0)).sum()
    }
}

/// Returns the total in a field of the form `name:total` or `name:current/total`. `ss` omits a field that is zero.
fn counter(fields: &[&str], name: &str) -> u64 {
    let total = fields.iter().find_map(|field| field.strip_prefix(name)?.rsplit('/').next());
    total.map_or(0, |total| total.parse().unwrap())
}
