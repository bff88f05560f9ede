//! Switches of what Java has and this program leaves out. A file that has them on still starts, and is told what happens instead.

use super::{Key, Kind};

const fn switch(name: &'static str, instead: &'static str) -> Key {
    Key::idle(name, Kind::Bool, "false", instead)
}

pub(super) const KEYS: &[Key] = &[
    switch(
        "coldDataFlowControlEnable",
        "Cold-data control is not supported: io_weight bounds a broker's reads from the disk.",
    ),
    switch("timerRocksDBEnable", "RocksDB engines are not supported: timers are kept in files."),
    switch("transRocksDBEnable", "RocksDB engines are not supported: open transactions are found in the log."),
    switch("indexRocksDBEnable", "RocksDB engines are not supported: keys are indexed in files."),
    switch(
        "rocksdbCQDoubleWriteEnable",
        "RocksDB engines are not supported: consume queues are written to files only.",
    ),
    switch("popConsumerKVServiceEnable", "RocksDB engines are not supported: popped messages are noted in the log."),
];
