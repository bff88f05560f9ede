//! Options for transaction check-backs (Java: `BrokerConfig`).

use crate::values::Values;

/// Timing and limit of transaction check-backs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transactions {
    /// `transactionTimeOut`: how long a transaction must be open before its first check-back.
    pub timeout_millis: i64,
    /// `transactionCheckInterval`: interval between the check-backs of an open transaction.
    pub check_interval_millis: i64,
    /// `transactionCheckMax`: number of check-backs that reach a producer, after which a transaction is abandoned.
    pub checks_max: i32,
}

impl Transactions {
    pub(super) fn from_values(values: &Values) -> Transactions {
        let millis = |key| i64::try_from(values.duration(key).as_millis()).unwrap_or(i64::MAX);
        Transactions {
            timeout_millis: millis("transactionTimeOut"),
            check_interval_millis: millis("transactionCheckInterval"),
            checks_max: values.number("transactionCheckMax"),
        }
    }
}
