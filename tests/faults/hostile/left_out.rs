//! A store with data of what this program leaves out.

use crate::hostile::small::Small;
use crate::support::process::Process;
use crate::support::{Outcome, Peer};

#[tokio::test]
async fn the_start_names_what_it_does_not_read_and_serves_the_rest() -> Outcome<()> {
    let small = Small::new("", "")?;
    let databases = ["kvStore", "consumequeue_rocksdb", "config/subscriptionGroups"];
    for database in databases {
        std::fs::create_dir_all(small.file("first").join(database))?;
        std::fs::write(small.file("first").join(database).join("IDENTITY"), "")?;
    }
    let process = Process::start(small.command("", "warn").stderr(std::fs::File::create(small.file("log"))?))?;
    Peer::new().send(&small.brokers[0], "T", "served").await?;
    process.stop()?;
    let log = small.read("log")?;
    for database in databases {
        let is_it = |line: &&str| line.contains("in RocksDB") && line.contains(&format!("({database}/)"));
        assert_eq!(log.lines().filter(is_it).count(), 1, "{database}: {log}");
    }
    Ok(())
}
