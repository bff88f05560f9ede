//! What a history says of the messages: whether one is lost, there too often, out of its order, or from nowhere.

use std::collections::BTreeMap;
use std::collections::hash_map::{Entry, HashMap};

use super::history::{HistoryLine, SendOutcome};

/// The sum of a history. `lost`, `doubled`, `disordered` and `invented` must be empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeliveryReport {
    pub accepted: usize,
    pub received: usize,
    /// Received more than once, as often as its producer did not know and sent it again: at least once is what a send promises.
    pub redelivered: usize,
    /// Accepted, and no consumer ever had it.
    pub lost: Vec<String>,
    /// Received more often than it can have been stored.
    pub duplicated: Vec<String>,
    /// Accepted after another one of its key, and received before that.
    pub out_of_order: Vec<String>,
    /// Received, and never sent.
    pub never_sent: Vec<String>,
}

/// What is known of a value.
#[derive(Default)]
struct MessageHistory {
    key: String,
    /// Tries that may have stored it.
    max_copies: usize,
    /// Its place among all that were accepted.
    accept_order: Option<usize>,
    /// Its first place among all that were received.
    receive_order: Option<usize>,
    deliveries: usize,
}

impl DeliveryReport {
    /// Reads a history from its begin to its end.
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
        let mut order: BTreeMap<(&str, usize), (&String, Option<usize>)> = BTreeMap::new();
        for (value, message) in &messages {
            match message.deliveries {
                deliveries if deliveries > message.max_copies => self.duplicated.push(value.clone()),
                deliveries => self.redelivered += deliveries.saturating_sub(1),
            }
            if let Some(accepted) = message.accept_order {
                order.insert((&message.key, accepted), (value, message.receive_order));
            }
        }
        let (mut last_key, mut last) = ("", 0);
        for ((key, _), (value, received)) in order {
            if last_key != key {
                (last_key, last) = (key, 0);
            }
            match received {
                None => self.lost.push(value.clone()),
                Some(received) if received < last => self.out_of_order.push(value.clone()),
                Some(received) => last = received,
            }
        }
    }

    /// Panics unless every promise was kept.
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

    /// 1, 2 and 3 are accepted, 2 at the second try; then these are received.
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
        assert_eq!(report(&["1", "2", "3", "2"]), redelivered, "an old try that was stored late");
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
            "nobody knows"
        );
    }
}
