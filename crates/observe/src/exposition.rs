//! Rendering of a `/metrics` response, chunk by chunk while the client reads it.
//!
//! A *family* is all series with one metric name. A *source* is a callback that adds the samples of one component, such
//! as a broker. The *exporter* is the crate `metrics-exporter-prometheus`, which keeps series in a *recorder*.
//!
//! A recorder cannot remove a series, and rendering copies all its series. The series of brokers, ports, topics and
//! groups can be numerous and can disappear, so they go into short-lived recorders. Each such recorder takes a *slice*
//! (a limited number of series) of one family, is rendered, and is dropped.
//!
//! The series of a family stay contiguous, as both output formats require, and a response holds only one slice and one
//! chunk in memory at a time. A chunk may exceed its target size: the process-wide series all go into the first chunk,
//! and a source is never interrupted.

use std::collections::HashMap;
use std::fmt::{Display, Write};
use std::sync::Arc;

use bytes::Bytes;
use metrics::{Key, Label, Recorder, SharedString};
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};
use metrics_exporter_prometheus::{LabelSet, PrometheusBuilder, PrometheusRecorder};

use super::catalogue::{self, BASE_LABELS, Family, Kind};
use super::recorder::{self, METADATA, ProcessMetrics};

/// Target size of a response chunk. A chunk ends when a source's samples have made it at least this large. Other tasks
/// run between chunks.
const CHUNK_BYTES: usize = 32 * 1024;

/// Maximum number of series in one short-lived recorder. Rendering them does not yield, so this bounds the delay for
/// other tasks.
const SLICE_SERIES_MAX: usize = 128;

/// The format of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// The text format of Prometheus.
    #[default]
    Text,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

/// The base labels, which identify the broker or other server that a series belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerLabels(Arc<[Label]>);

impl OwnerLabels {
    /// Creates the labels from their values, given in the order of `BASE_LABELS`.
    #[must_use]
    pub fn new(values: [&str; BASE_LABELS.len()]) -> OwnerLabels {
        let label = |(name, value): (_, &str)| recorder::label(name, SharedString::from_shared(value.into()));
        OwnerLabels(BASE_LABELS.into_iter().zip(values).map(label).collect())
    }
}

/// Adds the samples of one component. A first call, in which no family is wanted, shows which families it offers. It
/// is then called once for each of those. It may add all its samples each time, because the `Exposition` keeps only
/// those of the current family.
pub type MetricsSource = Box<dyn Fn(&mut Exposition) + Send>;

/// The part of a response that is being built ("exposition" is Prometheus's term). It collects the samples of one
/// family at a time. Samples of any other family are ignored.
#[derive(Debug)]
pub struct Exposition {
    family: &'static Family,
    /// During the first call of the sources, the families that the current source has offered.
    offered: Option<Vec<&'static Family>>,
    /// Whether the family's `# HELP` and `# TYPE` lines are in the output.
    is_header_written: bool,
    /// The short-lived recorder with the series that are not rendered yet, and the number of those series.
    slice: Option<(PrometheusRecorder, usize)>,
    output: Output,
}

/// A histogram whose values are already counted into buckets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Buckets<'a, B> {
    /// Upper bounds, ascending.
    pub bounds: &'a [B],
    /// The count of each bucket, not cumulative, followed by the count of values above all bounds.
    pub counts: &'a [u64],
    /// Sum of all values.
    pub sum: f64,
}

impl Exposition {
    /// Returns whether one of these families is being collected. A source with many samples checks this before it
    /// iterates.
    #[must_use]
    pub fn wants(&mut self, families: &[&'static Family]) -> bool {
        if let Some(offered) = &mut self.offered {
            offered.extend_from_slice(families);
            return false;
        }
        families.iter().any(|family| std::ptr::eq(*family, self.family))
    }

    /// Adds a sample of a gauge, or of a counter with an integer value. `labels` are the values of the family's own
    /// labels, in the order in which the family lists them.
    pub fn add(&mut self, family: &'static Family, owner: Option<&OwnerLabels>, labels: &[&str], value: f64) {
        debug_assert!(family.kind != Kind::Histogram, "{} has buckets", family.name);
        if !self.wants(&[family]) {
            return;
        }
        let (recorder, series_count) = self.slice.get_or_insert_with(|| (PrometheusBuilder::new().build_recorder(), 0));
        let key = key(family, owner, labels);
        if family.kind == Kind::Counter {
            debug_assert!(value >= 0.0 && value.fract() == 0.0, "{} is {value}", family.name);
            recorder.register_counter(&key, &METADATA).absolute(value as u64);
        } else {
            recorder.register_gauge(&key, &METADATA).set(value);
        }
        *series_count += 1;
        if *series_count == SLICE_SERIES_MAX {
            self.render_slice();
        }
    }

    /// Adds a counter with a fractional value, which the integer counters of the `metrics` crate cannot hold.
    pub fn add_fractional_counter(&mut self, family: &'static Family, owner: Option<&OwnerLabels>, value: f64) {
        debug_assert!(family.kind == Kind::Counter, "{} is not a counter", family.name);
        if self.wants(&[family]) {
            let (mut text, labels) = (self.take_header(), label_set(&key(family, owner, &[])));
            write_metric_line::<&str, _>(&mut text, family.name, None, &labels, None, value, None);
            self.output.extend(text.lines());
        }
    }

    /// Adds a histogram whose values are already counted into buckets. A recorder accepts only individual values, so
    /// this calls the exporter's formatting functions directly.
    pub fn add_histogram<B: Display>(
        &mut self,
        family: &'static Family,
        owner: Option<&OwnerLabels>,
        labels: &[&str],
        buckets: Buckets<'_, B>,
    ) {
        debug_assert!(family.kind == Kind::Histogram, "{} has no buckets", family.name);
        debug_assert_eq!(buckets.counts.len(), buckets.bounds.len() + 1, "one bucket is above all bounds");
        if !self.wants(&[family]) {
            return;
        }
        let (mut text, name, labels) = (self.take_header(), family.name, label_set(&key(family, owner, labels)));
        let bounds = buckets.bounds.iter().map(|bound| bound as &dyn Display).chain([&"+Inf" as &dyn Display]);
        // The exporter escapes and formats all labels anew for each line, so the buckets share one rendering of them.
        let mut empty_bucket = String::new();
        write_metric_line(&mut empty_bucket, name, Some("bucket"), &labels, Some(("le", "")), "", None);
        let up_to_bound = empty_bucket.strip_suffix("\"} \n").unwrap_or(&empty_bucket);
        let mut total = 0;
        for (bound, count) in bounds.zip(buckets.counts) {
            total += count;
            let _write_result = writeln!(text, "{up_to_bound}{bound}\"}} {total}");
        }
        write_metric_line::<&str, _>(&mut text, name, Some("sum"), &labels, None, buckets.sum, None);
        write_metric_line::<&str, _>(&mut text, name, Some("count"), &labels, None, total, None);
        self.output.extend(text.lines());
    }

    /// Returns the indexes of the sources that offer each family, by the family's name. A source has samples for few
    /// families, so calling all sources for all of them would take a large part of a scrape.
    fn survey(&mut self, sources: &[MetricsSource]) -> HashMap<&'static str, Vec<usize>> {
        let mut sources_by_family: HashMap<&'static str, Vec<usize>> = HashMap::new();
        self.offered = Some(Vec::new());
        for (index, source) in sources.iter().enumerate() {
            source(self);
            for family in self.offered.iter_mut().flat_map(|offered| offered.drain(..)) {
                let indexes = sources_by_family.entry(family.name).or_default();
                if indexes.last() != Some(&index) {
                    indexes.push(index);
                }
            }
        }
        self.offered = None;
        sources_by_family
    }

    /// Returns the family's `# HELP` and `# TYPE` lines on the first call, and an empty string afterwards.
    fn take_header(&mut self) -> String {
        let mut text = String::new();
        if !std::mem::replace(&mut self.is_header_written, true) {
            write_help_line(&mut text, self.family.name, None, None, self.family.help);
            write_type_line(&mut text, self.family.name, None, None, self.family.kind.as_str());
        }
        text
    }

    /// Appends the series of the short-lived recorder to the output, and drops that recorder.
    fn render_slice(&mut self) {
        let Some((recorder, _)) = self.slice.take() else { return };
        recorder::describe(&recorder, self.family);
        let text = recorder.handle().render();
        let (header, mut samples): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with('#'));
        if !std::mem::replace(&mut self.is_header_written, true) {
            self.output.extend(header);
        }
        // The exporter renders in hash order. Sorted lines are easier to read and compress better.
        samples.sort_unstable();
        self.output.extend(samples);
    }
}

/// Returns the key (metric name and labels) of a series. `values` are the values of the family's own labels.
fn key(family: &Family, owner: Option<&OwnerLabels>, values: &[&str]) -> Key {
    let values = values.iter().map(|value| SharedString::from_shared((*value).into()));
    recorder::key(family, owner.map_or(&[], |owner| &owner.0), values)
}

fn label_set(key: &Key) -> LabelSet {
    LabelSet::from_key_and_global(key, &Default::default())
}

/// The text of the current chunk. The exporter writes only the Prometheus text format, so its lines are converted here
/// if the response is in OpenMetrics.
#[derive(Debug)]
struct Output {
    format: Format,
    text: String,
}

impl Output {
    fn extend<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) {
        // OpenMetrics forbids the blank line that follows each family.
        for line in lines.into_iter().filter(|line| !line.is_empty()) {
            let converted = if self.format == Format::OpenMetrics { open_metrics_line(line) } else { None };
            self.text.push_str(converted.as_deref().unwrap_or(line));
            self.text.push('\n');
        }
    }
}

/// Returns the OpenMetrics form of a line, or `None` if it is the same. In OpenMetrics, a counter's header has no
/// `_total`, and a bucket's bound is a float.
fn open_metrics_line(line: &str) -> Option<String> {
    if let Some(header) = line.strip_prefix("# ") {
        let (keyword, rest) = header.split_once(' ')?;
        let (name, rest) = rest.split_once(' ')?;
        return Some(format!("# {keyword} {} {rest}", name.strip_suffix("_total")?));
    }
    line.split_once('{').filter(|(name, _)| name.ends_with("_bucket"))?;
    // The bucket's bound is the value of `le`, which is the last label.
    let (series, value) = line.rsplit_once("\"} ")?;
    let (_, bound) = series.rsplit_once('"')?;
    bound.bytes().all(|byte| byte.is_ascii_digit()).then(|| format!("{series}.0\"}} {value}"))
}

/// The body of a `/metrics` response, as an iterator of chunks.
pub struct ScrapeResponse {
    sources: Vec<MetricsSource>,
    families: std::slice::Iter<'static, &'static Family>,
    /// The indexes of the sources of each family that is still to come, by the family's name.
    sources_by_family: HashMap<&'static str, Vec<usize>>,
    /// The indexes of the sources that have yet to add the current family.
    next_sources: std::vec::IntoIter<usize>,
    /// The family being rendered, or `None` after the last chunk.
    current: Option<Exposition>,
}

impl ScrapeResponse {
    /// Creates a response with the process-wide series of `process`, followed by those of the sources.
    #[must_use]
    pub fn new(format: Format, process: &ProcessMetrics, sources: Vec<MetricsSource>) -> ScrapeResponse {
        let mut output = Output { format, text: String::new() };
        output.extend(process.render().lines());
        let mut families = catalogue::ALL.iter();
        let mut current = families.next().map(|family| Exposition {
            family,
            offered: None,
            is_header_written: false,
            slice: None,
            output,
        });
        let sources_by_family = current.as_mut().map(|current| current.survey(&sources)).unwrap_or_default();
        let mut response =
            ScrapeResponse { sources, families, sources_by_family, next_sources: Vec::new().into_iter(), current };
        if let Some(family) = catalogue::ALL.first() {
            response.select_sources(family);
        }
        response
    }

    fn select_sources(&mut self, family: &Family) {
        self.next_sources = self.sources_by_family.remove(family.name).unwrap_or_default().into_iter();
    }
}

impl Iterator for ScrapeResponse {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut current = self.current.take()?;
        while current.output.text.len() < CHUNK_BYTES {
            if let Some(index) = self.next_sources.next() {
                self.sources[index](&mut current);
                continue;
            }
            current.render_slice();
            let Some(family) = self.families.next() else {
                let Output { format, text } = current.output;
                return Some((if format == Format::OpenMetrics { text + "# EOF\n" } else { text }).into());
            };
            (current.family, current.is_header_written) = (family, false);
            self.select_sources(family);
        }
        let chunk = std::mem::take(&mut current.output.text);
        self.current = Some(current);
        Some(chunk.into())
    }
}

/// Converts a count to a sample value. Like all Prometheus values, it is exact up to 2^53.
#[must_use]
pub fn to_sample(value: u64) -> f64 {
    value as f64
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn owner(name: &str, id: &str) -> OwnerLabels {
        OwnerLabels::new(["c", "broker", name, id, "SLAVE"])
    }

    fn render_response(format: Format, sources: Vec<MetricsSource>) -> String {
        let chunks: Vec<u8> = ScrapeResponse::new(format, &ProcessMetrics::default(), sources).flatten().collect();
        String::from_utf8(chunks).unwrap()
    }

    /// Renders the samples that `fill` adds and compares the lines, ignoring comments.
    fn assert_sample_lines(fill: impl Fn(&mut Exposition) + Send + 'static, expected: &[&str]) {
        let out = render_response(Format::Text, vec![Box::new(fill)]);
        let lines: Vec<&str> = out.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(lines, expected);
    }

    #[test]
    fn brokers_with_the_same_name_get_separate_series() {
        assert_sample_lines(
            |out| {
                out.add(&catalogue::TOPIC_NUMBER, Some(&owner("a", "0")), &[], 3.0);
                out.add(&catalogue::TOPIC_NUMBER, Some(&owner("a", "1")), &[], 4.0);
            },
            &[
                r#"rocketmq_topic_number{cluster="c",node_type="broker",node_id="a",broker_id="0",broker_role="SLAVE"} 3"#,
                r#"rocketmq_topic_number{cluster="c",node_type="broker",node_id="a",broker_id="1",broker_role="SLAVE"} 4"#,
            ],
        );
    }

    #[test]
    fn quotes_and_newlines_in_a_label_value_are_escaped() {
        assert_sample_lines(
            |out| out.add(&catalogue::NAMESERVER_REACHABLE, None, &["a\"b\nc\\d"], 1.0),
            &[r#"mqcontainer_nameserver_reachable{nameserver="a\"b\nc\\d"} 1"#],
        );
    }

    #[test]
    fn every_backslash_of_a_label_value_is_escaped() {
        for (value, escaped) in [(r"a\\b", r"a\\\\b"), (r#"a\"b"#, r#"a\\\"b"#), ("a\\\nb\\", r"a\\\nb\\")] {
            let source: MetricsSource = Box::new(move |out| {
                out.add(&catalogue::REPLICA_LAG_BYTES, Some(&owner(value, "0")), &[value], 1.0);
                let buckets = Buckets { bounds: &[1], counts: &[0, 0], sum: 0.0 };
                out.add_histogram(&catalogue::STAGE_SECONDS, Some(&owner(value, "0")), &[value], buckets);
            });
            let out = render_response(Format::Text, vec![source]);
            assert_eq!(
                out.matches(&format!("=\"{escaped}\"")).count(),
                2 * 5,
                "two labels in each of five lines: {out}"
            );
        }
    }

    #[test]
    fn cpu_seconds_keep_their_fraction() {
        assert_sample_lines(
            |out| out.add_fractional_counter(&catalogue::PROCESS_CPU, None, 0.25),
            &["process_cpu_seconds_total 0.25"],
        );
    }

    #[test]
    fn histograms_from_single_values_and_from_bucket_counts_render_identically() {
        let family = &catalogue::PROXY_CALL_SECONDS;
        let process = ProcessMetrics::new(vec![(family, vec![0.25, 3.0])]);
        for seconds in [0.25, 0.125, 4.0] {
            process.histogram(family, &["7".into(), "OK".into()]).record(seconds);
        }
        for (format, bound) in [(Format::Text, "3"), (Format::OpenMetrics, "3.0")] {
            let from_single_values: Vec<u8> = ScrapeResponse::new(format, &process, Vec::new()).flatten().collect();
            let buckets = Buckets { bounds: &[0.25, 3.0], counts: &[2, 0, 1], sum: 4.375 };
            let from_bucket_counts = render_response(
                format,
                vec![Box::new(move |exposition| exposition.add_histogram(family, None, &["7", "OK"], buckets))],
            );
            assert_eq!(String::from_utf8(from_single_values).unwrap(), from_bucket_counts);
            for (bound, count) in [("0.25", 2), (bound, 2), ("+Inf", 3)] {
                let line = format!("_bucket{{method=\"7\",code=\"OK\",le=\"{bound}\"}} {count}\n");
                assert!(from_bucket_counts.contains(&line), "{from_bucket_counts}");
            }
        }
    }

    #[test]
    fn buckets_are_cumulative() {
        let base = r#"cluster="c",node_type="broker",node_id="a",broker_id="0",broker_role="SLAVE",topic="t",message_type="normal",is_system="false""#;
        assert_sample_lines(
            |out| {
                let buckets = Buckets { bounds: &[0.25, 3.0], counts: &[2, 0, 5], sum: 10.5 };
                out.add_histogram(&catalogue::MESSAGE_SIZE, Some(&owner("a", "0")), &["t", "normal", "false"], buckets);
            },
            &[
                &format!("rocketmq_message_size_bucket{{{base},le=\"0.25\"}} 2"),
                &format!("rocketmq_message_size_bucket{{{base},le=\"3\"}} 2"),
                &format!("rocketmq_message_size_bucket{{{base},le=\"+Inf\"}} 7"),
                &format!("rocketmq_message_size_sum{{{base}}} 10.5"),
                &format!("rocketmq_message_size_count{{{base}}} 7"),
            ],
        );
    }

    /// Each family stays contiguous even when many sources add to it, and the whole response is never in memory at
    /// once.
    #[test]
    fn large_response_is_rendered_in_chunks() {
        let source = |number: usize| -> MetricsSource {
            Box::new(move |out| {
                let owner = owner(&number.to_string(), "0");
                for topic in 0..100 {
                    let topic = topic.to_string();
                    let labels = [&*topic, "normal", "false"];
                    out.add(&catalogue::MESSAGES_IN, Some(&owner), &labels, 1.0);
                    out.add(&catalogue::THROUGHPUT_IN, Some(&owner), &labels, 2.0);
                }
            })
        };
        let chunks: Vec<Bytes> =
            ScrapeResponse::new(Format::Text, &ProcessMetrics::default(), (0..50).map(source).collect()).collect();
        assert!(chunks.len() > 30 && chunks.iter().all(|piece| piece.len() < 2 * CHUNK_BYTES), "{}", chunks.len());
        let out = String::from_utf8(chunks.concat()).unwrap();
        let type_lines: Vec<&str> = out.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
        assert_eq!(type_lines, ["rocketmq_messages_in_total counter", "rocketmq_throughput_in_total counter"]);
        let second_family_start = out.find("# HELP rocketmq_throughput").unwrap();
        assert!(!out[second_family_start..].contains("\nrocketmq_messages_in_total"));
        assert_eq!(out.lines().count(), 2 * (50 * 100 + 2));
    }

    #[test]
    fn a_source_is_called_only_for_the_families_that_it_offers() {
        let calls = Arc::new(AtomicUsize::new(0));
        let counted_calls = Arc::clone(&calls);
        let source: MetricsSource = Box::new(move |out| {
            counted_calls.fetch_add(1, Ordering::Relaxed);
            for processor in ["send", "pull"] {
                out.add(&catalogue::PROCESSOR_WATERMARK, Some(&owner("a", "0")), &[processor], 1.0);
            }
            if out.wants(&[&catalogue::LOG_SYNCS]) {
                out.add(&catalogue::LOG_SYNCS, None, &[], 7.0);
            }
        });
        let out = render_response(Format::Text, vec![source]);
        assert_eq!(out.lines().filter(|line| !line.starts_with('#')).count(), 3, "{out}");
        assert_eq!(calls.load(Ordering::Relaxed), 1 + 2);
    }

    #[test]
    fn openmetrics_strips_total_from_headers_and_ends_with_eof() {
        let source: MetricsSource = Box::new(|out| out.add(&catalogue::LOG_SYNCS, None, &[], 7.0));
        let out = render_response(Format::OpenMetrics, vec![source]);
        let help = catalogue::LOG_SYNCS.help;
        let expected = format!(
            "# HELP mqcontainer_log_syncs {help}\n# TYPE mqcontainer_log_syncs counter\nmqcontainer_log_syncs_total \
             7\n# EOF\n"
        );
        assert_eq!(out, expected);
    }
}
