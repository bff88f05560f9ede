//! Tests of the keys that select Java's RocksDB layouts.

use super::{diagnostic_lines, fake_host, load};

#[test]
fn a_layout_key_is_refused_only_if_java_may_have_written_the_store() {
    let stores: [(&[&str], bool); 6] = [
        (&[], false),
        (&["/s/checkpoint", "/s/owner"], false),
        (&["/s/checkpoint"], true),
        (&["/s/config"], true),
        (&["/s/checkpoint", "/s/owner", "/s/consumequeue/IDENTITY"], true),
        (&["/s/checkpoint", "/s/owner", "/s/config/rdb/IDENTITY"], true),
    ];
    for setting in ["storeType = 'defaultRocksDB'", "configManagerVersion = 'v2'"] {
        for (paths, is_refused) in stores {
            let files: Vec<_> = paths.iter().map(|path| (*path, "")).collect();
            let text = format!("[[broker]]\nbrokerName = 'a'\nstorePathRootDir = '/s'\n{setting}");
            let [line] = diagnostic_lines(load(&text, &fake_host(&files, &[]))).try_into().unwrap();
            assert_eq!(line.starts_with("warning: "), !is_refused, "{paths:?}: {line}");
            assert!(line.contains("container.toml:4: ") && line.contains("remove the key"), "{line}");
        }
    }
}

#[test]
fn a_later_default_overrides_a_layout_key() {
    let text = "[defaults]\nstoreType = 'defaultRocksDB'\n\
                [[broker]]\nbrokerName = 'a'\nstorePathRootDir = '/s'\nstoreType = 'default'";
    assert_eq!(diagnostic_lines(load(text, &fake_host(&[("/s/checkpoint", "")], &[]))), [""; 0]);
}
