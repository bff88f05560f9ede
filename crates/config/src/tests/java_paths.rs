//! Tests of paths with non-ASCII letters in `.conf` files. Java reads these files as ISO-8859-1 and mqcontainer as
//! UTF-8, so the same path names a different directory for each.

use super::{fake_host, load};

/// A file of an existing store under the path as mqcontainer reads it.
const UTF_8_STORE: &str = "/caf\u{e9}/checkpoint";
/// The same file under the path as Java reads it.
const JAVA_STORE: &str = "/caf\u{c3}\u{a9}/checkpoint";

/// Returns the commit log directory of a broker whose `.conf` file sets `storePathRootDir` to `root`, on a host that
/// has the `existing` files.
fn commit_log_dir(root: &str, existing: &[&str]) -> Result<String, String> {
    let conf = format!("brokerName=b\nstorePathRootDir={root}\n");
    let files: Vec<_> = existing.iter().map(|path| (*path, "")).chain([("b.conf", conf.as_str())]).collect();
    let (config, _) = load("[[broker]]\ninclude = \"b.conf\"", &fake_host(&files, &[])).map_err(|e| e.to_string())?;
    Ok(config.brokers[0].effective()["storePathCommitLog"].clone())
}

#[test]
fn path_is_decoded_as_in_java_only_if_a_store_exists_at_that_path() {
    assert_eq!(commit_log_dir("/caf\u{e9}", &[]).unwrap(), "/caf\u{e9}/commitlog");
    assert_eq!(commit_log_dir("/caf\u{e9}", &[UTF_8_STORE]).unwrap(), "/caf\u{e9}/commitlog");
    assert_eq!(commit_log_dir("/caf\u{e9}", &[JAVA_STORE]).unwrap(), "/caf\u{c3}\u{a9}/commitlog");
}

#[test]
fn stores_at_both_paths_are_an_error_unless_the_path_uses_unicode_escapes() {
    let both = [UTF_8_STORE, JAVA_STORE];
    assert!(commit_log_dir("/caf\u{e9}", &both).unwrap_err().contains("both hold data"));
    assert_eq!(commit_log_dir(r"/caf\u00e9", &both).unwrap(), "/caf\u{e9}/commitlog");
}
