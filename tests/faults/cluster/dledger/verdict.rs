//! What a history says of the messages: whether one is lost, there too often, out of its order, or from nowhere.

use std::collections::BTreeMap;
use std::collections::hash_map::{Entry, HashMap};

use super::history::{Answer, Line};

/// The sum of a history. `lost`, `doubled`, `disordered` and `invented` must be empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub accepted: usize,
    pub received: usize,
    /// Received more than once, as often as its producer did not know and sent it again: at least once is what a send promises.
    pub repeated: usize,
    /// Accepted, and no consumer ever had it.
    pub lost: Vec<String>,
    /// Received more often than it can have been stored.
    pub doubled: Vec<String>,
    /// Accepted after another one of its key, and received before that.
    pub disordered: Vec<String>,
    /// Received, and never sent.
    pub invented: Vec<String>,
}

/// What is known of a value.
#[derive(Default)]
struct Message {
    key: String,
    /// Tries that may have stored it.
    stored_max: usize,
    /// Its place among all that were accepted.
    accepted: Option<usize>,
    /// Its first place among all that were received.
    received: Option<usize>,
    copies: usize,
}

impl Verdict {
    /// Reads a history from its begin to its end.
    pub fn of<'a>(lines: impl Iterator<Item = Line<'a>>) -> Verdict {
        let mut verdict = Verdict::default();
        let mut messages: HashMap<String, Message> = HashMap::new();
        for line in lines {
            match line {
                Line::Asked { value } => drop(messages.entry(value.to_owned()).or_default()),
                Line::Sent { value, key, answer, .. } => {
                    let message = messages.entry(value.to_owned()).or_default();
                    key.clone_into(&mut message.key);
                    message.stored_max += usize::from(answer != Answer::Failure);
                    if answer == Answer::Success {
                        verdict.accepted += 1;
                        message.accepted.get_or_insert(verdict.accepted);
                    }
                }
                Line::Received { value, .. } => {
                    verdict.received += 1;
                    match messages.entry(value.to_owned()) {
                        Entry::Occupied(mut message) => {
                            message.get_mut().copies += 1;
                            message.get_mut().received.get_or_insert(verdict.received);
                        }
                        Entry::Vacant(_) => verdict.invented.push(value.to_owned()),
                    }
                }
                Line::Fault { .. } => {}
            }
        }
        verdict.judge(messages);
        verdict
    }

    fn judge(&mut self, messages: HashMap<String, Message>) {
        let mut order: BTreeMap<(&str, usize), (&String, Option<usize>)> = BTreeMap::new();
        for (value, message) in &messages {
            match message.copies {
                copies if copies > message.stored_max => self.doubled.push(value.clone()),
                copies => self.repeated += copies.saturating_sub(1),
            }
            if let Some(accepted) = message.accepted {
                order.insert((&message.key, accepted), (value, message.received));
            }
        }
        let (mut last_key, mut last) = ("", 0);
        for ((key, _), (value, received)) in order {
            if last_key != key {
                (last_key, last) = (key, 0);
            }
            match received {
                None => self.lost.push(value.clone()),
                Some(received) if received < last => self.disordered.push(value.clone()),
                Some(received) => last = received,
            }
        }
    }

    /// Panics unless every promise was kept.
    pub fn must_be_clean(&self) {
        let broken = [&self.lost, &self.doubled, &self.disordered, &self.invented];
        assert!(broken.iter().all(|values| values.is_empty()), "{self:#?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(value: &str, answer: Answer) -> [Line<'_>; 2] {
        [Line::Asked { value }, Line::Sent { value, key: "k", answer, at: 0 }]
    }

    fn received(value: &str) -> Line<'_> {
        Line::Received { value, key: "k" }
    }

    /// 1, 2 and 3 are accepted, 2 at the second try; then these are received.
    fn verdict(values: &[&str]) -> Verdict {
        let tries = [("1", Answer::Success), ("2", Answer::Unknown), ("2", Answer::Success), ("3", Answer::Success)];
        let sent = tries.into_iter().flat_map(|(value, answer)| sent(value, answer));
        Verdict::of(sent.chain(values.iter().map(|value| received(value))))
    }

    #[test]
    fn at_least_once_and_in_order_is_what_was_promised() {
        let clean = Verdict { accepted: 3, received: 3, ..Verdict::default() };
        assert_eq!(verdict(&["1", "2", "3"]), clean);
        let repeated = Verdict { received: 4, repeated: 1, ..clean };
        assert_eq!(verdict(&["1", "2", "2", "3"]), repeated);
        assert_eq!(verdict(&["1", "2", "3", "2"]), repeated, "an old try that was stored late");
    }

    #[test]
    fn broken_promises_are_found() {
        let check = |values: &[&str], broken: fn(&Verdict) -> &Vec<String>, expected: &str| {
            let verdict = verdict(values);
            assert_eq!(broken(&verdict), &[expected], "{values:?}: {verdict:?}");
        };
        check(&["1", "3"], |verdict| &verdict.lost, "2");
        check(&["1", "2", "3", "3"], |verdict| &verdict.doubled, "3");
        check(&["1", "2", "2", "2", "3"], |verdict| &verdict.doubled, "2");
        check(&["1", "3", "2"], |verdict| &verdict.disordered, "3");
        check(&["1", "2", "3", "4"], |verdict| &verdict.invented, "4");
    }

    #[test]
    fn what_never_left_its_client_must_not_arrive() {
        let lines = sent("1", Answer::Failure).into_iter().chain([received("1")]);
        assert_eq!(Verdict::of(lines).doubled, ["1"]);
        assert_eq!(Verdict::of(sent("1", Answer::Unknown).into_iter()), Verdict::default(), "nobody knows");
    }
}
