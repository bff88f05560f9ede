//! The table and the summary of the part `regression`, which are computed from its samples.

use crate::comparison::{Comparison, Interval, RESOLUTION, Regression, Verdict};
use crate::parts::regression::{self, PAIRS_PER_BLOCK};
use crate::results::Results;
use crate::suite::{MQCONTAINER, PREVIOUS};

pub struct Verdicts<'a> {
    /// The name and the comparison of each load.
    loads: Vec<(&'a str, Comparison)>,
}

impl<'a> Verdicts<'a> {
    pub fn new(results: &'a Results) -> Verdicts<'a> {
        let rows =
            |server| results.rows.iter().filter(move |row| row.question == regression::NAME && row.server == server);
        let loads = rows(MQCONTAINER).filter_map(|current| {
            let previous = rows(PREVIOUS).find(|row| row.workload == current.workload)?;
            Some((&*current.workload, Comparison::new(&current.samples, &previous.samples)))
        });
        Verdicts { loads: loads.collect() }
    }

    pub fn table(&self) -> String {
        let mut text =
            "| | CPU per message, relative to the previous release | 95% confidence interval | Pairs of rounds \
                        | Verdict |\n|---|---|---|---|---|\n"
                .to_owned();
        for (name, comparison) in &self.loads {
            let interval =
                comparison.interval.map_or("-".to_owned(), |Interval { low, high }| format!("{low:.3} to {high:.3}"));
            let pairs = comparison.blocks * PAIRS_PER_BLOCK as usize;
            let verdict = match comparison.verdict() {
                Verdict::Faster => "faster",
                Verdict::Level => "level",
                Verdict::Slower => "slower",
                Verdict::Unresolved => "unresolved",
            };
            text += &format!("| {name} | {:.3} | {interval} | {pairs} | {verdict} |\n", comparison.ratio);
        }
        text
    }

    pub fn has_regression(&self) -> bool {
        self.loads.iter().any(|(_, comparison)| comparison.regression() == Regression::Found)
    }

    /// Returns a line of the suite's summary for each load that has, or may have, a regression.
    pub fn summary(&self) -> String {
        let resolution = (RESOLUTION - 1.0) * 100.0;
        let line = |(name, comparison): &(&str, Comparison)| match comparison.regression() {
            Regression::Found => {
                Some(format!("    SLOWER: {name}: {:.1}% more CPU per message\n", (comparison.ratio - 1.0) * 100.0))
            }
            Regression::Possible => Some(format!(
                "    UNRESOLVED: {name}: it may be slower by {resolution:.0}% or more; repeat it with --loads and more \
                 --minutes\n"
            )),
            Regression::RuledOut => None,
        };
        self.loads.iter().filter_map(line).collect()
    }
}
