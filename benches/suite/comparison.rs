//! Decides whether one build needs more CPU per message than another. `tests/repo/benchmark_suite.rs` tests this file.
//!
//! The unit of the statistics is a block: a few pairs of rounds with newly started processes. The rounds of a block are
//! not independent, because a process can be lucky for all its life, so counting them singly would overstate the
//! confidence.

/// The ratio that a comparison must tell from 1.
pub const RESOLUTION: f64 = 1.05;
/// Fewer blocks say too little about their own spread for a confidence interval.
pub const BLOCKS_FOR_INTERVAL: usize = 4;
/// A comparison does not end earlier, because a few blocks can agree by chance.
const BLOCKS_TO_SETTLE: usize = 8;

/// This build's CPU per message, divided by that of the previous release.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    pub blocks: usize,
    /// The geometric mean of all pairs' ratios.
    pub ratio: f64,
    pub interval: Option<Interval>,
}

/// A 95% confidence interval of the ratio.
#[derive(Clone, Copy, Debug)]
pub struct Interval {
    pub low: f64,
    pub high: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Faster,
    /// No difference was found, and one as large as the resolution is ruled out.
    Level,
    Slower,
    /// No difference was found, but one as large as the resolution may exist.
    Unresolved,
}

/// Whether this build is slower by the resolution or more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Regression {
    Found,
    Possible,
    RuledOut,
}

impl Comparison {
    /// Compares two builds. Each has one value per block, which is the geometric mean of its rounds.
    pub fn new(current: &[f64], previous: &[f64]) -> Comparison {
        let logs: Vec<f64> = current.iter().zip(previous).map(|(new, old)| (new / old).ln()).collect();
        let count = logs.len() as f64;
        let mean = logs.iter().sum::<f64>() / count;
        let interval = (logs.len() >= BLOCKS_FOR_INTERVAL).then(|| {
            let variance = logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0);
            let margin = student_quantile(count - 1.0) * (variance / count).sqrt();
            Interval { low: (mean - margin).exp(), high: (mean + margin).exp() }
        });
        Comparison { blocks: logs.len(), ratio: mean.exp(), interval }
    }

    pub fn verdict(&self) -> Verdict {
        match self.interval {
            Some(Interval { low, .. }) if low > 1.0 => Verdict::Slower,
            Some(Interval { high, .. }) if high < 1.0 => Verdict::Faster,
            Some(Interval { low, high }) if low > 1.0 / RESOLUTION && high < RESOLUTION => Verdict::Level,
            _ => Verdict::Unresolved,
        }
    }

    pub fn regression(&self) -> Regression {
        if self.verdict() == Verdict::Slower && self.ratio >= RESOLUTION {
            Regression::Found
        } else if self.interval.is_some_and(|interval| interval.high < RESOLUTION) {
            Regression::RuledOut
        } else {
            Regression::Possible
        }
    }

    /// Returns whether further blocks are unnecessary: the interval is too narrow to hold both 1 and the resolution, or
    /// all of it lies beyond the resolution.
    pub fn is_settled(&self) -> bool {
        let is_clear = |Interval { low, high }| high / low < RESOLUTION || low > RESOLUTION || high < 1.0 / RESOLUTION;
        self.blocks >= BLOCKS_TO_SETTLE && self.interval.is_some_and(is_clear)
    }
}

pub fn geometric_mean(values: &[f64]) -> f64 {
    (values.iter().map(|value| value.ln()).sum::<f64>() / values.len() as f64).exp()
}

/// Returns the 97.5% quantile of Student's t-distribution, from its expansion in powers of `1 / degrees_of_freedom`. The
/// error is below 0.2% from three degrees of freedom on.
fn student_quantile(degrees_of_freedom: f64) -> f64 {
    const COEFFICIENTS: [f64; 5] = [1.960, 2.372, 2.823, 2.556, 1.590];
    COEFFICIENTS.iter().rev().fold(0.0, |sum, coefficient| sum / degrees_of_freedom + coefficient)
}
