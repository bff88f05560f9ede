//! Tests of the index that spares a load the comparison of unrelated brokers.

use super::{fake_host, load};
use crate::conflict_index::ConflictIndex;

#[test]
fn the_index_returns_exactly_the_brokers_that_conflict() {
    let config_of = |name: &str, port: u16, root: &str, keys: &str| {
        let text = format!(
            "[[broker]]\nbrokerName = \"{name}\"\nlistenPort = {port}\nstorePathRootDir = \"{root}\"\n{keys}\n"
        );
        load(&text, &fake_host(&[], &[])).unwrap().0
    };
    let member = |port: u16| {
        format!(
            "enableDLegerCommitLog = true\ndLegerGroup = \"g\"\ndLegerSelfId = \"n0\"\n\
             dLegerPeers = \"n0-10.0.0.7:{port}\""
        )
    };
    let configs = [
        config_of("a", 7000, "/data/a", ""),
        config_of("a", 7010, "/data/same-name", ""),
        config_of("fast-port", 7002, "/data/a-b", ""),
        config_of("ha-port", 7020, "/data/a0", "haListenPort = 7001"),
        config_of("inside", 7030, "/data/x/../a/b", ""),
        config_of("around", 7040, "/data", ""),
        config_of("log", 7050, "/other", "storePathCommitLog = \"/work/relative/log\""),
        config_of("relative", 7060, "relative", ""),
        config_of("g", 7070, "/g", &member(7075)),
        config_of("same-group", 7080, "/h", &member(7085)),
    ];
    let brokers = Vec::from_iter(configs.iter().map(|config| &config.brokers[0]));
    for order in [brokers.clone(), brokers.into_iter().rev().collect()] {
        let mut index = ConflictIndex::default();
        let mut conflict_count = 0;
        for (position, new) in order.iter().enumerate() {
            let mut expected = order[..position].to_vec();
            expected.retain(|other| configs[0].check_neighbours([*other], new).is_err());
            conflict_count += expected.len();
            assert!(index.add(&configs[0].current_dir, new) == expected, "{}", new.identity);
        }
        assert_eq!(conflict_count, 11);
    }
}
