//! Effects: the side effects that the state of one feature (such as POP or transactions) requests.
//!
//! A feature's state does not depend on the broker-wide `Action` type. The state pushes values of its own effect type
//! instead, and the feature's handler defines their conversion into actions. Effects are converted as they are pushed,
//! so they keep their order and need no buffer.

/// A destination for effects of type `E`.
pub(crate) trait Effects<E> {
    /// Adds an effect after all earlier ones.
    fn push(&mut self, effect: E);
}

impl<E> dyn Effects<E> + '_ {
    /// Adds several effects in order.
    pub(crate) fn extend(&mut self, effects: impl IntoIterator<Item = E>) {
        for effect in effects {
            self.push(effect);
        }
    }
}
