//! Former names that a release offered. They keep compiling, and nothing in this crate uses them.

use super::{Handle, RouteCounts};

/// Former name of [`RouteCounts`].
#[deprecated(note = "renamed to `RouteCounts`")]
pub type Numbers = RouteCounts;

impl Handle {
    /// Former name of [`Self::route_counts`].
    #[deprecated(note = "renamed to `route_counts`")]
    #[must_use]
    pub fn numbers(&self) -> RouteCounts {
        self.route_counts()
    }
}
