//! The results of the part `curve` by number of brokers: a line chart, and a table of ratios.

use mqcontainer_tools::bench::chart::{BLUE, Chart, LIGHT_BLUE, LegendEntry, LinePanel};
use mqcontainer_tools::bench::stats::Spread;

use crate::parts::curve::{self, BROKER_COUNTS, DOWNTIME, ONE_PROCESS, PROCESS_EACH, STOPPED_BROKERS};
use crate::results::{CPU, MEMORY, P99, Results};

/// One panel of the chart, and one row of the ratios.
struct Quantity {
    metric: &'static str,
    title: &'static str,
    unit: &'static str,
}

const QUANTITIES: [Quantity; 5] = [
    Quantity { metric: CPU, title: "CPU per message", unit: "µs" },
    Quantity { metric: P99, title: "Latency (p99)", unit: "ms" },
    Quantity { metric: MEMORY, title: "Memory", unit: "MiB" },
    Quantity { metric: STOPPED_BROKERS, title: "Brokers that a crash stops", unit: "brokers" },
    Quantity { metric: DOWNTIME, title: "Time until they accept sends again", unit: "s" },
];

/// Returns the result of `server` at each broker count.
fn line(results: &Results, server: &str, metric: &str) -> Vec<Option<Spread>> {
    let point = |brokers| {
        let workload = curve::workload(brokers);
        let mut rows = results.rows.iter().filter(|row| row.question == curve::NAME && row.workload == workload);
        Spread::from_values(&rows.find(|row| row.server == server && row.metric == metric)?.samples)
    };
    BROKER_COUNTS.map(point).to_vec()
}

pub fn chart(results: &Results, title: &str, source: String) -> String {
    let legend = [(ONE_PROCESS, BLUE), (PROCESS_EACH, LIGHT_BLUE)]
        .map(|(name, colour)| LegendEntry { name: name.to_owned(), colour });
    let panels = QUANTITIES.map(|quantity| LinePanel {
        title: quantity.title.to_owned(),
        unit: quantity.unit,
        is_count: false,
        x_labels: BROKER_COUNTS.map(|brokers| brokers.to_string()).into(),
        lines: legend.iter().map(|entry| line(results, &entry.name, quantity.metric)).collect(),
    });
    let title = format!("{title} by number of brokers: medians and ranges; less is better");
    Chart { title, legend: legend.into(), panels: panels.into(), source }.svg()
}

/// Returns a table of the medians of one process, as multiples of those of a process each.
pub fn ratios(results: &Results) -> String {
    if !results.runs.contains_key(curve::NAME) {
        return "Not measured.\n".to_owned();
    }
    let mut text = format!(
        "| One process relative to a process each | {} |\n|---|{}\n",
        BROKER_COUNTS.map(curve::workload).join(" | "),
        "---|".repeat(BROKER_COUNTS.len())
    );
    for Quantity { metric, title, .. } in QUANTITIES {
        let pairs = line(results, ONE_PROCESS, metric).into_iter().zip(line(results, PROCESS_EACH, metric));
        let cells = pairs.map(|pair| match pair {
            (Some(one), Some(each)) => one.format_relative_to(each),
            _ => "-".to_owned(),
        });
        text += &format!("| {title} | {} |\n", cells.collect::<Vec<_>>().join(" | "));
    }
    text
}
