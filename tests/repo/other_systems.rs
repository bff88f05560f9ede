//! Checks that a build on an operating system other than Linux fails with a single, clear error message.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests use real files and processes")]

use std::fs;
use std::path::Path;
use std::process::Command;

use super::source_rules::source_dirs;

/// The crates that need nothing from the operating system, and so compile everywhere.
const PORTABLE: [&str; 2] = ["crates/protocol/src", "crates/raft/src"];

/// The test cannot rely on a Rust target for another operating system being installed. It therefore compiles copies of
/// the crate roots that require FreeBSD instead of Linux, which makes Linux the unsupported system.
#[test]
fn build_fails_with_one_message() {
    let dir = tempfile::tempdir().unwrap();
    let compile = |root: &str, crate_type: &str| {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let source = fs::read_to_string(package.join(root)).unwrap();
        let copy = dir.path().join(root);
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::write(&copy, source.replace("target_os = \"linux\"", "target_os = \"freebsd\"")).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(["--edition=2024", "--emit=metadata", "--error-format=short", "--crate-type", crate_type]);
        let output = rustc.arg("--out-dir").arg(dir.path()).arg(copy).current_dir(package).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    // The library's documentation includes this file.
    fs::create_dir(dir.path().join("examples")).unwrap();
    fs::write(dir.path().join("examples/embed.rs"), "").unwrap();
    for dir in source_dirs().iter().filter(|dir| !PORTABLE.contains(&dir.as_str())) {
        assert_eq!(compile(&format!("{dir}/lib.rs"), "lib"), "");
    }
    let errors = compile("src/main.rs", "bin");
    assert!(
        errors.contains("mqcontainer runs only on Linux") && errors.contains("due to 1 previous error"),
        "{errors}"
    );
}
