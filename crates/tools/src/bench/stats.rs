//! Numeric helpers: median, range and number formatting.

/// The median and range of a metric over all rounds.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
    pub rounds: usize,
}

impl Spread {
    /// Summarizes one value per round. Returns `None` if there are no values.
    pub fn from_values(values: &[f64]) -> Option<Spread> {
        Some(Spread {
            median: median(values.to_vec())?,
            min: values.iter().copied().fold(f64::INFINITY, f64::min),
            max: values.iter().copied().fold(f64::NEG_INFINITY, f64::max),
            rounds: values.len(),
        })
    }

    /// Returns whether the two ranges have a value in common.
    pub fn overlaps(self, other: Spread) -> bool {
        self.min <= other.max && other.min <= self.max
    }

    /// Formats the median as a multiple of the median of `base`, and says so if the two are level.
    pub fn format_relative_to(self, base: Spread) -> String {
        self.format_ratio_to(base) + if self.overlaps(base) { " (level)" } else { "" }
    }

    /// Formats the median as a multiple of the median of `base`.
    pub(super) fn format_ratio_to(self, base: Spread) -> String {
        let ratio = self.median / base.median;
        let decimals = match ratio {
            ..1.0 => 2,
            1.0..10.0 => 1,
            _ => 0,
        };
        format!("{ratio:.decimals$}×")
    }
}

/// Returns the median, or `None` if there are no values.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        length if length % 2 == 1 => Some(values[middle]),
        _ => Some(f64::midpoint(values[middle - 1], values[middle])),
    }
}

/// Formats a number with two decimals below 10, one below 100, and none from 100 on.
pub fn format_number(value: f64) -> String {
    match value.abs() {
        magnitude if magnitude >= 100.0 => format!("{value:.0}"),
        magnitude if magnitude >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}
