//! Numbers, and where they go.

use std::fs;
use std::path::Path;

pub use mqcontainer::bench::stats::{format_number, median};

/// Writes a file of results and says so.
pub fn publish(dir: &Path, name: &str, content: &str) {
    let path = dir.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    eprintln!("wrote {}", path.display());
}

/// docs/benchmarks/performance.md ends with this section, which `--bench proxy` writes.
pub const PROXY_SECTION: &str = "\n## Through the Proxy\n";

/// That page before the section, and from it on.
pub fn split_performance_doc(docs: &Path) -> (String, String) {
    let mut document = fs::read_to_string(docs.join("performance.md")).unwrap_or_default();
    let section = document.split_off(document.find(PROXY_SECTION).unwrap_or(document.len()));
    (document, section)
}
