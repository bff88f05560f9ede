//! Generation of the `UNIQ_KEY` property for messages whose producer did not set it (Java: `MessageClientIDSetter`).

use std::net::IpAddr;

use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::message_id::push_hex;

/// The period, 31 days, after which the time in a key wraps around, so that it fits in 32 bits. Java instead counts
/// milliseconds from the start of the calendar month.
const TIME_WRAP_MILLIS: i64 = 31 * 24 * 3_600_000;

/// Generates hexadecimal keys from the IP address, a seed (in place of Java's process id and class loader hash), the
/// time and a counter.
#[derive(Debug)]
pub(crate) struct UniqueKeyGenerator {
    /// The IP address and six bytes of the seed, in hexadecimal.
    prefix: String,
    counter: u16,
}

impl UniqueKeyGenerator {
    /// Creates a generator for the broker at `ip`.
    #[must_use]
    pub(crate) fn new(ip: IpAddr, seed: u64) -> UniqueKeyGenerator {
        let mut prefix = String::with_capacity(44);
        match ip {
            IpAddr::V4(ip) => push_hex(&ip.octets(), &mut prefix),
            IpAddr::V6(ip) => push_hex(&ip.octets(), &mut prefix),
        }
        push_hex(&seed.to_be_bytes()[..6], &mut prefix);
        UniqueKeyGenerator { prefix, counter: 0 }
    }

    /// Returns the next key. Keys are unique as long as fewer than 65,536 are generated per millisecond.
    pub(crate) fn next(&mut self, now: Millis) -> String {
        let millis_into_period = u32::try_from(now.0.rem_euclid(TIME_WRAP_MILLIS)).unwrap_or(0);
        self.counter = self.counter.wrapping_add(1);
        let mut key = self.prefix.clone();
        push_hex(&millis_into_period.to_be_bytes(), &mut key);
        push_hex(&self.counter.to_be_bytes(), &mut key);
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_the_java_format() {
        let mut ids = UniqueKeyGenerator::new(IpAddr::from([127, 0, 0, 1]), 0x0102_0304_0506_0708);
        let (first, second) = (ids.next(Millis(1)), ids.next(Millis(1)));
        assert_eq!(first, "7F000001010203040506000000010001");
        assert_eq!(second, "7F000001010203040506000000010002");
    }
}
