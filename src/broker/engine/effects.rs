//! The output of a feature's state.
//!
//! State reports what should happen as values of its own effect type. The feature's handler converts each one into an
//! action of the engine. Effects are converted as they are pushed, so they keep their order and need no buffer.

/// A destination for effects of type `E`.
pub trait Effects<E> {
    /// Adds an effect after all earlier ones.
    fn push(&mut self, effect: E);
}

impl<E> dyn Effects<E> + '_ {
    /// Adds several effects in order.
    pub fn extend(&mut self, effects: impl IntoIterator<Item = E>) {
        for effect in effects {
            self.push(effect);
        }
    }
}
