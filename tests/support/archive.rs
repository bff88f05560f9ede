//! Makes commit log files expire, so that their messages can come only from the archive.

use std::path::{Path, PathBuf};

use super::load::writable_master;
use super::{TestClient, until};

/// Broker settings with which a commit log file has 1 MiB and is deleted as soon as it is full.
pub const EXPIRING_LOG: &str = "mappedFileSizeCommitLog = \"1MiB\"\nmaxMessageSize = \"512KiB\"\n\
    fileReservedTime = \"0h\"\ncleanResourceInterval = 100\nflushIntervalCommitLog = 50\n\
    deleteWhen = \"00;01;02;03;04;05;06;07;08;09;10;11;12;13;14;15;16;17;18;19;20;21;22;23\"\n";

/// Sends more than a commit log file holds to the topic `filler`.
pub async fn fill_file(client: &TestClient, broker: &str) {
    for _ in 0..3 {
        client.send(broker, "filler", &"x".repeat(400_000)).await.unwrap();
    }
}

/// Makes everything that was sent to the broker name `name` so far leave the commit logs in `stores`.
pub async fn expire_replicated_log(client: &TestClient, namesrv: &str, name: &str, stores: &[PathBuf]) {
    let newest = || stores.iter().filter_map(|store| log_files(store).pop()).max().unwrap();
    let current = newest();
    until(&format!("{name} has started another file"), || async {
        if let Some(master) = writable_master(client, namesrv, name).await {
            let _may_be_refused = client.send(&master, "filler", &"x".repeat(400_000)).await;
        }
        newest() > current
    })
    .await;
    for store in stores {
        until_log_starts_at(store, current + 1).await;
    }
}

/// Returns the offsets at which the commit log files with messages start.
pub fn log_files(store: &Path) -> Vec<i64> {
    let has_message = |path: &Path| {
        let mut size = [0; 4];
        let read = std::fs::File::open(path).and_then(|mut file| std::io::Read::read_exact(&mut file, &mut size));
        read.is_ok() && size != [0; 4]
    };
    let entries = std::fs::read_dir(store.join("commitlog")).into_iter().flatten().flatten();
    let used = entries.filter(|entry| has_message(&entry.path()));
    let mut starts: Vec<i64> = used.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    starts.sort_unstable();
    starts
}

pub fn newest_log_file(store: &Path) -> i64 {
    *log_files(store).last().unwrap()
}

pub async fn until_log_starts_at(store: &Path, start: i64) {
    let what = format!("the log in {} starts at {start}", store.display());
    until(&what, || async { log_files(store).first().is_some_and(|first| *first >= start) }).await;
}

/// Returns the sum of the series of `mqcontainer_archive_<name>` in a scrape, if there is any.
pub fn metric(scrape: &str, name: &str) -> Option<f64> {
    let prefix = format!("mqcontainer_archive_{name}{{");
    let values = scrape.lines().filter(|line| line.starts_with(&prefix)).map(|line| line.rsplit(' ').next().unwrap());
    values.map(|value| value.parse::<f64>().unwrap()).reduce(|sum, value| sum + value)
}
