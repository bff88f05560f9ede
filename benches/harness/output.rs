//! Number formatting and writing of result files.

use std::fs;
use std::path::Path;

pub use mqcontainer::bench::stats::{format_number, median};

/// Writes a result file and prints its path.
pub fn publish(dir: &Path, name: &str, content: &str) {
    let path = dir.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    eprintln!("wrote {}", path.display());
}

/// Heading of the last section of docs/benchmarks/performance.md, which `--bench proxy` writes.
pub const PROXY_SECTION: &str = "\n## Through the Proxy\n";

/// Reads performance.md and returns the text before the Proxy section and the section itself.
pub fn split_performance_doc(docs: &Path) -> (String, String) {
    let mut document = fs::read_to_string(docs.join("performance.md")).unwrap_or_default();
    let section = document.split_off(document.find(PROXY_SECTION).unwrap_or(document.len()));
    (document, section)
}
