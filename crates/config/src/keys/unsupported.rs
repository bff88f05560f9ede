//! Switches for Java features that mqcontainer does not support. They are accepted, but have no effect. A
//! configuration that enables one still starts, with a warning that describes what happens instead.

use super::{Key, Kind};

const fn unsupported_switch(name: &'static str, explanation: &'static str) -> Key {
    Key::without_effect(name, Kind::Bool, "false", explanation)
}

pub(super) const KEYS: &[Key] = &[
    unsupported_switch(
        "coldDataFlowControlEnable",
        "Cold-data control is not supported: io_weight bounds a broker's reads from the disk.",
    ),
    unsupported_switch(
        "enableConsumeQueueExt",
        "Extension files are neither read nor written: SQL92 filters are applied to the messages. Remove the key.",
    ),
    unsupported_switch(
        "timerRocksDBEnable",
        "RocksDB engines are not supported: timers are kept in files. Remove the key.",
    ),
    unsupported_switch(
        "transRocksDBEnable",
        "RocksDB engines are not supported: open transactions are found in the log. Remove the key.",
    ),
    unsupported_switch(
        "indexRocksDBEnable",
        "RocksDB engines are not supported: keys are indexed in files. Remove the key.",
    ),
    unsupported_switch(
        "rocksdbCQDoubleWriteEnable",
        "RocksDB engines are not supported: consume queues are written to files only. Remove the key.",
    ),
    unsupported_switch(
        "popConsumerKVServiceEnable",
        "RocksDB engines are not supported: POP state is recorded in the commit log. Remove the key.",
    ),
];
