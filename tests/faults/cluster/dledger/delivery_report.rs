//! Delivery check of a history, the record of every send and delivery in a fault test. It finds messages that were
//! lost, duplicated, reordered, or received but never sent. A value identifies one message, and a send is accepted if
//! it got SEND_OK.

use std::collections::BTreeMap;
use std::collections::hash_map::{Entry, HashMap};

use super::history::{HistoryLine, SendOutcome};

/// Summary of a history. `lost`, `duplicated`, `out_of_order` and `never_sent` must be empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeliveryReport {
    pub accepted: usize,
    pub received: usize,
    /// Number of extra deliveries caused by a producer retrying after an unknown outcome. These are allowed, because
    /// delivery is at least once.
    pub redelivered: usize,
    /// Values that were accepted but never received.
    pub lost: Vec<String>,
    /// Values that were received more often than the number of send attempts that may have stored them.
    pub duplicated: Vec<String>,
    /// Values that were received before an earlier accepted value with the same key.
    pub out_of_order: Vec<String>,
    /// Values that were received but never sent.
    pub never_sent: Vec<String>,
}

/// The sends and deliveries of one value.
#[derive(Default)]
struct MessageHistory {
    key: String,
    /// Number of send attempts that may have stored the message.
    max_copies: usize,
    /// Position of the message in the sequence of accepted sends.
    accept_order: Option<usize>,
    /// Position of the message's first delivery in the sequence of all deliveries.
    receive_order: Option<usize>,
    deliveries: usize,
}

impl DeliveryReport {
    /// Builds the report from a complete history.
    pub fn from_history<'a>(lines: impl Iterator<Item = HistoryLine<'a>>) -> DeliveryReport {
        let mut report = DeliveryReport::default();
        let mut messages: HashMap<String, MessageHistory> = HashMap::new();
        for line in lines {
            match line {
                HistoryLine::SendRequested { value } => drop(messages.entry(value.to_owned()).or_default()),
                HistoryLine::SendCompleted { value, key, outcome, .. } => {
                    let message = messages.entry(value.to_owned()).or_default();
                    key.clone_into(&mut message.key);
                    message.max_copies += usize::from(outcome != SendOutcome::Failure);
                    if outcome == SendOutcome::Success {
                        report.accepted += 1;
                        message.accept_order.get_or_insert(report.accepted);
                    }
                }
                HistoryLine::Received { value, .. } => {
                    report.received += 1;
                    match messages.entry(value.to_owned()) {
                        Entry::Occupied(mut message) => {
                            message.get_mut().deliveries += 1;
                            message.get_mut().receive_order.get_or_insert(report.received);
                        }
                        Entry::Vacant(_) => report.never_sent.push(value.to_owned()),
                    }
                }
                HistoryLine::Fault { .. } => {}
            }
        }
        report.classify(messages);
        report
    }

    fn classify(&mut self, messages: HashMap<String, MessageHistory>) {
        let mut by_key_and_accept_order: BTreeMap<(&str, usize), (&String, Option<usize>)> = BTreeMap::new();
        for (value, message) in &messages {
            match message.deliveries {
                deliveries if deliveries > message.max_copies => self.duplicated.push(value.clone()),
                deliveries => self.redelivered += deliveries.saturating_sub(1),
            }
            if let Some(accepted) = message.accept_order {
                by_key_and_accept_order.insert((&message.key, accepted), (value, message.receive_order));
            }
        }
        let (mut last_key, mut last_receive_order) = ("", 0);
        for ((key, _), (value, received)) in by_key_and_accept_order {
            if last_key != key {
                (last_key, last_receive_order) = (key, 0);
            }
            match received {
                None => self.lost.push(value.clone()),
                Some(received) if received < last_receive_order => self.out_of_order.push(value.clone()),
                Some(received) => last_receive_order = received,
            }
        }
    }

    /// Panics if any delivery guarantee was violated.
    pub fn assert_clean(&self) {
        let violations = [&self.lost, &self.duplicated, &self.out_of_order, &self.never_sent];
        assert!(violations.iter().all(|values| values.is_empty()), "{self:#?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(value: &str, outcome: SendOutcome) -> [HistoryLine<'_>; 2] {
        [HistoryLine::SendRequested { value }, HistoryLine::SendCompleted { value, key: "k", outcome, at: 0 }]
    }

    fn received(value: &str) -> HistoryLine<'_> {
        HistoryLine::Received { value, key: "k" }
    }

    /// Returns the report for a history in which 1, 2 and 3 are accepted (2 on the second attempt) and then `values`
    /// are received.
    fn report(values: &[&str]) -> DeliveryReport {
        let attempts = [
            ("1", SendOutcome::Success),
            ("2", SendOutcome::Unknown),
            ("2", SendOutcome::Success),
            ("3", SendOutcome::Success),
        ];
        let sent = attempts.into_iter().flat_map(|(value, outcome)| sent(value, outcome));
        DeliveryReport::from_history(sent.chain(values.iter().map(|value| received(value))))
    }

    #[test]
    fn ordered_at_least_once_delivery_is_clean() {
        let clean = DeliveryReport { accepted: 3, received: 3, ..DeliveryReport::default() };
        assert_eq!(report(&["1", "2", "3"]), clean);
        let redelivered = DeliveryReport { received: 4, redelivered: 1, ..clean };
        assert_eq!(report(&["1", "2", "2", "3"]), redelivered);
        assert_eq!(report(&["1", "2", "3", "2"]), redelivered, "an earlier attempt may be stored late");
    }

    #[test]
    fn violations_are_detected() {
        let check = |values: &[&str], violations: fn(&DeliveryReport) -> &Vec<String>, expected: &str| {
            let report = report(values);
            assert_eq!(violations(&report), &[expected], "{values:?}: {report:?}");
        };
        check(&["1", "3"], |report| &report.lost, "2");
        check(&["1", "2", "3", "3"], |report| &report.duplicated, "3");
        check(&["1", "2", "2", "2", "3"], |report| &report.duplicated, "2");
        check(&["1", "3", "2"], |report| &report.out_of_order, "3");
        check(&["1", "2", "3", "4"], |report| &report.never_sent, "4");
    }

    #[test]
    fn failed_send_must_not_be_delivered() {
        let lines = sent("1", SendOutcome::Failure).into_iter().chain([received("1")]);
        assert_eq!(DeliveryReport::from_history(lines).duplicated, ["1"]);
        assert_eq!(
            DeliveryReport::from_history(sent("1", SendOutcome::Unknown).into_iter()),
            DeliveryReport::default(),
            "a send with an unknown outcome need not be delivered"
        );
    }
}
