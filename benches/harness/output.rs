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
