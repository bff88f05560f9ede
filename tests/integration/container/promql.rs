//! A minimal PromQL evaluator over a history of scrapes, for tests that need no Prometheus. It supports only the rules of
//! `examples/prometheus/alerts.yml` that fit on one line and read no other rule. `tests/interop` covers the rest.

use std::collections::{BTreeMap, BTreeSet};

/// Sample values, keyed by metric name and label text.
type Samples = BTreeMap<(String, String), f64>;

/// The scraped samples over time. Time is simulated and advances only through `advance_minutes`.
#[derive(Default)]
pub struct ScrapeHistory {
    /// The current simulated time, in minutes.
    current_minute: u64,
    /// The first and the last value of each series within each minute.
    samples_by_minute: BTreeMap<u64, [Samples; 2]>,
    latest: Samples,
}

impl ScrapeHistory {
    /// Records a scrape. `text` is `None` if the target did not respond.
    pub fn record_scrape(&mut self, text: Option<String>) {
        let text = text.unwrap_or_default();
        let samples = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            Some(((name.to_owned(), labels.trim_end_matches('}').to_owned()), value.parse().ok()?))
        });
        self.latest = samples.collect();
        let [first, last] = self.samples_by_minute.entry(self.current_minute).or_default();
        for (series, value) in &self.latest {
            first.entry(series.clone()).or_insert(*value);
            last.insert(series.clone(), *value);
        }
    }

    pub fn advance_minutes(&mut self, minutes: u64) {
        self.current_minute += minutes;
    }

    /// Returns the labels of all series for which the rule named `alert` fires, before it combines them with `count`.
    pub fn alerts(&self, alert: &str) -> BTreeSet<String> {
        let rules = include_str!("../../../examples/prometheus/alerts.yml");
        let (_, rule) = rules.split_once(&format!("alert: {alert}\n")).unwrap();
        let expression = rule.lines().next().unwrap().trim().strip_prefix("expr: ").unwrap();
        let counted =
            expression.strip_prefix("count by (").and_then(|rest| rest.split_once(") (")?.1.strip_suffix(')'));
        let expression = counted.unwrap_or(expression);
        if let Some((left, right)) = expression.split_once(" and ") {
            return &self.matching_series(left) & &self.matching_series(right);
        }
        if let Some((left, right)) = expression.split_once(" unless ") {
            return &self.matching_series(left) - &self.matching_series(right);
        }
        self.matching_series(expression)
    }

    /// Returns the label texts of the series that satisfy a comparison such as `metric > 0`. Without a comparison
    /// operator, returns those of all series of the expression.
    pub fn matching_series(&self, comparison: &str) -> BTreeSet<String> {
        type Compare = fn(f64, f64) -> bool;
        let operators: [(&str, Compare); 4] =
            [(" == ", |a, b| a == b), (" >= ", |a, b| a >= b), (" > ", |a, b| a > b), (" < ", |a, b| a < b)];
        let found = operators.into_iter().find_map(|(symbol, compare)| Some((comparison.split_once(symbol)?, compare)));
        let Some(((left, right), compare)) = found else { return self.evaluate(comparison).into_keys().collect() };
        let limit: Option<f64> = right.parse().ok();
        let right_values = if limit.is_some() { BTreeMap::new() } else { self.evaluate(right) };
        let holds = |labels: &String, value: f64| {
            limit.or_else(|| right_values.get(labels).copied()).is_some_and(|limit| compare(value, limit))
        };
        self.evaluate(left)
            .into_iter()
            .filter(|(labels, value)| holds(labels, *value))
            .map(|(labels, _)| labels)
            .collect()
    }

    /// Evaluates an expression and returns its values by label text. The supported forms are `name{label="value"}`, a
    /// function of `name[10m]`, and `min`, `max` or `sum by (label) (...)` of one of these.
    fn evaluate(&self, expression: &str) -> BTreeMap<String, f64> {
        let aggregate =
            expression.split_once(" by (").and_then(|(operator, rest)| Some((operator, rest.split_once(") (")?)));
        if let Some((operator, (grouping_labels, inner))) = aggregate {
            let mut values = BTreeMap::new();
            for (labels, value) in self.evaluate(inner.strip_suffix(')').unwrap()) {
                let is_wanted =
                    |label: &&str| grouping_labels.split(", ").any(|name| label.split('=').next() == Some(name));
                let labels: Vec<&str> = labels.split(',').filter(is_wanted).collect();
                let combine = |total: &mut f64| match operator {
                    "sum" => *total += value,
                    "min" => *total = total.min(value),
                    _ => *total = total.max(value),
                };
                values.entry(labels.join(",")).and_modify(combine).or_insert(value);
            }
            return values;
        }
        let call = expression.strip_suffix("])").and_then(|call| call.split_once('('));
        let Some((function, argument)) = call else { return select(&self.latest, expression) };
        let (selector, range) = argument.split_once('[').unwrap();
        let [first, last] = self.samples_in_range(range).map(|samples| select(&samples, selector));
        match function {
            "delta" | "increase" => {
                last.into_iter().map(|(labels, last_value)| (labels.clone(), last_value - first[&labels])).collect()
            }
            _ => panic!("the PromQL function {function} is not supported"),
        }
    }

    /// Returns the first and the last value of each series within a range, such as `10m` or `1d`, that ends now.
    fn samples_in_range(&self, range: &str) -> [Samples; 2] {
        let (number, unit) = range.split_at(range.len() - 1);
        let minutes = number.parse::<u64>().unwrap() * if unit == "d" { 24 * 60 } else { 1 };
        let [mut all_first, mut all_last] = [Samples::new(), Samples::new()];
        for [first, last] in
            self.samples_by_minute.range((self.current_minute + 1).saturating_sub(minutes)..).map(|(_, both)| both)
        {
            for (series, value) in first {
                all_first.entry(series.clone()).or_insert(*value);
            }
            all_last.extend(last.clone());
        }
        [all_first, all_last]
    }
}

/// Returns the values, by label text, of the series that match `name` or `name{label="value"}`.
fn select(samples: &Samples, selector: &str) -> BTreeMap<String, f64> {
    let (name, label) = selector.split_once('{').unwrap_or((selector, ""));
    let label = label.trim_end_matches('}');
    let found = samples.iter().filter(|((series, labels), _)| series == name && labels.contains(label));
    found.map(|((_, labels), value)| (labels.clone(), *value)).collect()
}

/// While a master is down, each of its slaves reports the same consumer lag.
#[test]
fn lag_reported_by_two_slaves_counts_once() {
    let lag_lines = ["a\",broker_id=\"1", "a\",broker_id=\"2", "b\",broker_id=\"0"].map(|broker| {
        format!(
            "rocketmq_consumer_lag_messages{{cluster=\"c\",node_id=\"{broker}\",consumer_group=\"g\",topic=\"T\"}} \
             2000\n"
        )
    });
    let mut history = ScrapeHistory::default();
    history.record_scrape(Some(lag_lines.concat()));
    let text = include_str!("../../../docs/operations/monitoring.md");
    let (_, query) = text.split_once("How far is a group behind, over all brokers? | `").unwrap();
    let (query, _) = query.split_once('`').unwrap();
    assert_eq!(history.evaluate(query), [(r#"consumer_group="g""#.to_owned(), 4_000.0)].into());
    assert_eq!(history.alerts("LagGrowing").len(), 2, "{:?}", history.alerts("LagGrowing"));
}
