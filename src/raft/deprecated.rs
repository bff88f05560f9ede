//! Former names that a release offered. They keep compiling, and nothing in this crate uses them.

use super::{ChangeRefused, MemberChange, Membership};

impl Membership {
    /// Former name of [`Self::with_change`].
    #[deprecated(note = "renamed to `with_change`")]
    pub fn changed(&self, change: MemberChange) -> Result<Membership, ChangeRefused> {
        self.with_change(change)
    }
}
