//! The fields with which an mqcontainer broker offers a second address for replication.

use super::header;

header! {
    /// Added to the response to 1007 GET_BROKER_EPOCH_CACHE by a broker without `brokerIP2`.
    HaFallbackFields<'a> = "HaFallbackFields" {
        /// The IP address and HA port on the broker's own network.
        address: &'a str => "localHaAddr",
        /// The number with which that port identifies itself.
        listener_id: i64 => "haListenerId",
    }
}
