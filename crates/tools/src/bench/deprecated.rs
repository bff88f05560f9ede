//! Former names that a release offered. They keep compiling, and nothing in this crate uses them.

use super::Arguments;

impl Arguments {
    /// Former name of [`Self::set_default_namesrv`].
    #[deprecated(note = "renamed to `set_default_namesrv`")]
    pub fn ask(&mut self, namesrv: Option<String>) {
        self.set_default_namesrv(namesrv)
    }
}
