//! A progress bar on stderr that appears only once the work has run for a while.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Work that ends sooner than this shows no bar.
const SHOW_AFTER: Duration = Duration::from_millis(500);

/// A progress bar. It is drawn only if stderr is a terminal, and is erased when it is dropped.
pub struct Progress {
    bar: ProgressBar,
    /// Whether stderr is a terminal on which the bar can be drawn.
    may_show: bool,
}

impl Progress {
    /// Creates a bar that counts items. `unit` is their name in the plural, such as "messages". Without a total, it
    /// shows only the count.
    #[must_use]
    pub fn items(unit: &str, total: Option<u64>) -> Progress {
        let template = match total {
            Some(_) => format!("{{wide_bar}} {{human_pos}}/{{human_len}} {unit}, {{eta}} left"),
            None => format!("{{spinner}} {{human_pos}} {unit}"),
        };
        Progress::new(&template, total)
    }

    /// Creates a bar that counts bytes, with the name of the work in front.
    #[must_use]
    pub fn bytes(label: &str, total: u64) -> Progress {
        Progress::new(&format!("{label} {{wide_bar}} {{bytes}}/{{total_bytes}}, {{eta}} left"), Some(total))
    }

    /// Creates a bar that is never drawn.
    #[must_use]
    pub fn hidden() -> Progress {
        Progress { bar: ProgressBar::hidden(), may_show: false }
    }

    fn new(template: &str, total: Option<u64>) -> Progress {
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden()).with_style(style);
        Progress { bar, may_show: !ProgressDrawTarget::stderr().is_hidden() }
    }

    /// Returns whether the bar can be drawn. If not, the caller may want to log its progress instead.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.may_show
    }

    /// Sets the amount of work that is done.
    pub fn set(&self, done: u64) {
        if self.may_show {
            if self.bar.is_hidden() && self.bar.elapsed() >= SHOW_AFTER {
                self.bar.set_draw_target(ProgressDrawTarget::stderr());
            }
            self.bar.set_position(done);
        }
    }

    /// Changes the total, for work whose size becomes known later.
    pub(crate) fn set_total(&self, total: u64) {
        self.bar.set_length(total);
    }

    /// Adds to the amount of work that is done.
    pub fn advance(&self, amount: u64) {
        self.set(self.bar.position().saturating_add(amount));
    }

    /// Removes the bar while `print` writes to the terminal.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
