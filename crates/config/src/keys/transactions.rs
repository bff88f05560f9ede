//! Keys of transactions (Java: `BrokerConfig`).
//!
//! Each entry has a name, a type, a default and a description. `reloadable` keys can be changed at run time.

use super::{Key, int, millis};

const YEAR_MILLIS: i64 = 365 * 24 * 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "transactionTimeOut",
        millis(0, YEAR_MILLIS),
        "6000",
        "Minimum age of an open transaction before its first check-back.",
    )
    .reloadable(),
    Key::new(
        "transactionCheckInterval",
        millis(1, YEAR_MILLIS),
        "30000",
        "Interval between check-backs for open transactions.",
    )
    .reloadable(),
    Key::new(
        "transactionCheckMax",
        int(0, i32::MAX as i64),
        "15",
        "Number of check-backs that reach a producer, after which a transaction is abandoned and its message is moved to \
         TRANS_CHECK_MAX_TIME_TOPIC.",
    )
    .reloadable(),
];
