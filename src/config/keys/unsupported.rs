//! Switches of what Java has and this program leaves out. A file that has them on still starts, and is told what happens instead.

use super::{Key, Kind};

const fn unsupported_switch(name: &'static str, explanation: &'static str) -> Key {
    Key::idle(name, Kind::Bool, "false", explanation)
}

pub(super) const KEYS: &[Key] = &[
    unsupported_switch(
        "coldDataFlowControlEnable",
        "Cold-data control is not supported: io_weight bounds a broker's reads from the disk.",
    ),
    unsupported_switch("timerRocksDBEnable", "RocksDB engines are not supported: timers are kept in files."),
    unsupported_switch(
        "transRocksDBEnable",
        "RocksDB engines are not supported: open transactions are found in the log.",
    ),
    unsupported_switch("indexRocksDBEnable", "RocksDB engines are not supported: keys are indexed in files."),
    unsupported_switch(
        "rocksdbCQDoubleWriteEnable",
        "RocksDB engines are not supported: consume queues are written to files only.",
    ),
    unsupported_switch(
        "popConsumerKVServiceEnable",
        "RocksDB engines are not supported: popped messages are noted in the log.",
    ),
];
