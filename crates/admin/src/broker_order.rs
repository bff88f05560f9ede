//! The order in which brokers are shown: problems first, then the highest load, then by name.

use std::cmp::{Ordering, Reverse};

use super::{BrokerHealth, FindingKind, Health, Subject};

/// CPU usage is compared in steps of this many cores, so that noise does not reorder idle brokers.
const CPU_STEP: f64 = 0.05;

/// How busy a broker is. The message rate also ranks the brokers that report no CPU usage, such as Java's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Load {
    cpu_steps: u64,
    messages_per_second: u64,
}

impl Load {
    /// Rounds the CPU usage down to a step and the rate up, so that small differences do not affect the order.
    pub fn new(cpu_cores: f64, messages_per_second: f64) -> Load {
        Load { cpu_steps: (cpu_cores / CPU_STEP) as u64, messages_per_second: messages_per_second.ceil() as u64 }
    }
}

impl BrokerHealth {
    #[doc(hidden)]
    pub fn load(&self) -> Load {
        Load::new(self.cpu_cores.unwrap_or(0.0), self.put_rate.unwrap_or(0.0) + self.get_rate.unwrap_or(0.0))
    }
}

impl Health {
    /// Returns the brokers, beginning with those that most deserve attention.
    #[doc(hidden)]
    pub fn ranked_brokers(&self) -> Vec<&BrokerHealth> {
        let mut brokers: Vec<&BrokerHealth> = self.brokers.iter().collect();
        brokers.sort_by(|a, b| natural_order(&a.broker.name, &b.broker.name));
        brokers.sort_by_cached_key(|state| {
            let subject = Subject::from(&state.broker);
            let kinds = self.findings().iter().filter(|finding| finding.subject == subject).map(|finding| finding.kind);
            Reverse((kinds.filter(|kind| *kind != FindingKind::NotChecked).max(), state.load()))
        });
        brokers
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum NamePart<'a> {
    /// Digits without leading zeros. The length is compared first, so a number may have any size.
    Number {
        length: usize,
        digits: &'a [u8],
    },
    Text(&'a [u8]),
}

/// Compares names by the value of their numbers, so that `broker-2` comes before `broker-10`.
pub fn natural_order(one: &str, other: &str) -> Ordering {
    name_parts(one).cmp(name_parts(other)).then_with(|| one.cmp(other))
}

fn name_parts(name: &str) -> impl Iterator<Item = NamePart<'_>> {
    name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()).map(|part| {
        if !part[0].is_ascii_digit() {
            return NamePart::Text(part);
        }
        let zeros = part.iter().take_while(|digit| **digit == b'0').count();
        NamePart::Number { length: part.len() - zeros, digits: &part[zeros..] }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_compared_by_value() {
        let names = ["", "7", "b", "b0", "b02", "b2", "b2-9", "b2-10", "b10", "b99999999999999999999999", "c1"];
        for pair in names.windows(2) {
            assert_eq!(natural_order(pair[0], pair[1]), Ordering::Less, "{pair:?}");
        }
    }

    #[test]
    fn cpu_usage_outranks_the_message_rate_unless_it_is_noise() {
        assert!(Load::new(0.5, 0.0) > Load::new(0.1, 1_000.0));
        assert!(Load::new(0.0, 0.1) > Load::new(0.01, 0.0));
        assert_eq!(Load::new(0.01, 0.0), Load::default());
    }
}
