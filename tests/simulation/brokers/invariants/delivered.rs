//! A number of a queue means one message, whoever is asked and whenever; and a consumer is never sent back.

use std::collections::BTreeMap;

/// Messages that somebody was told of: where each begins, by queue and number.
#[derive(Debug, Default)]
pub struct Delivered {
    pub places: BTreeMap<(i32, i64), i64>,
}

impl Delivered {
    /// A producer or consumer was told of a message.
    pub fn tell(&mut self, queue: i32, number: i64, physical: i64) -> Result<(), String> {
        match self.places.insert((queue, number), physical) {
            Some(other) if other != physical => {
                Err(format!("message {number} of queue {queue} lay at {other} and lies at {physical} now"))
            }
            _ => Ok(()),
        }
    }
}

/// A consumer that was at `from` is told to go on at `next`.
pub fn check_next(queue: i32, from: i64, next: i64) -> Result<(), String> {
    if next < from {
        return Err(format!("a consumer at {from} of queue {queue} is sent back to {next}"));
    }
    Ok(())
}

#[test]
fn another_message_under_a_number_is_noticed() {
    let mut delivered = Delivered::default();
    assert_eq!(delivered.tell(0, 1, 100), Ok(()));
    assert_eq!(delivered.tell(0, 1, 100), Ok(()));
    assert_eq!(delivered.tell(1, 1, 200), Ok(()));
    assert!(delivered.tell(0, 1, 200).is_err());
    assert_eq!(check_next(0, 5, 5), Ok(()));
    assert!(check_next(0, 5, 4).is_err());
}
