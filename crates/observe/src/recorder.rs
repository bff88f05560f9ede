//! Recording of metrics through the `metrics` crate. This module builds series keys from the list of all metrics
//! (`catalogue.rs`), and holds a container's long-lived recorder.
//!
//! A family is all series with one metric name, and a recorder stores series. "The exporter" is the crate
//! `metrics-exporter-prometheus`, which provides the recorder used here.
//!
//! No recorder is installed globally, so several containers can share a process with each other and with an application
//! that has its own metrics.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder, SharedString};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusRecorder};
use mqcontainer_env::{Env, TaskKind};

use super::catalogue::{self, Family, Kind, Scope};

/// Interval between calls of the exporter's `run_upkeep`, which counts a histogram's raw samples into its buckets.
/// Until then, or until the next rendering, the exporter keeps the samples in memory.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Metadata that the `metrics` crate requires to register a series. The exporter ignores it.
pub(super) static METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

/// Creates a label, escaped so that the exporter renders its value correctly.
pub(super) fn label(name: &'static str, value: SharedString) -> Label {
    // The exporter takes two backslashes for a single backslash that is already escaped, so double every backslash.
    if value.contains('\\') { Label::new(name, value.replace('\\', "\\\\")) } else { Label::new(name, value) }
}

/// Returns the key of one series. Its labels are `base`, followed by the family's own labels with the given `values`.
/// The `base` labels identify a broker or port, and are empty for a process-wide metric.
pub(super) fn key(family: &Family, base: &[Label], values: impl ExactSizeIterator<Item = SharedString>) -> Key {
    debug_assert_eq!(family.labels.len(), values.len(), "labels of {}", family.name);
    debug_assert_eq!(family.scope == Scope::Process, base.is_empty(), "base labels of {}", family.name);
    let family_labels = family.labels.iter().zip(values).map(|(name, value)| label(name, value));
    Key::from_parts(family.name, base.iter().cloned().chain(family_labels).collect::<Vec<_>>())
}

/// Gives the recorder the family's help text.
pub(super) fn describe(recorder: &PrometheusRecorder, family: &Family) {
    let (name, help) = (family.name.into(), family.help.into());
    match family.kind {
        Kind::Counter => recorder.describe_counter(name, None, help),
        Kind::Gauge => recorder.describe_gauge(name, None, help),
        Kind::Histogram => recorder.describe_histogram(name, None, help),
    }
}

/// A recorder that is built on first use. Building the first recorder of a process calibrates a clock for up to 200 ms,
/// which must not delay startup.
type LazyRecorder = LazyLock<PrometheusRecorder, Box<dyn FnOnce() -> PrometheusRecorder + Send>>;

/// The series that live as long as the container. A series cannot be removed from a recorder, so label values must come
/// from a fixed set. A family that is recorded here must not also be added at scrape time (through `Exposition`),
/// because it would then appear twice.
///
/// The default value records nothing. It is for a container whose configuration has no `[http]` section.
#[derive(Clone, Default)]
pub struct ProcessMetrics(Option<Arc<LazyRecorder>>);

impl ProcessMetrics {
    /// Creates the recorder. `histograms` lists the upper bucket bounds of every histogram family that will be
    /// recorded.
    #[must_use]
    pub fn new(histograms: Vec<(&'static Family, Vec<f64>)>) -> ProcessMetrics {
        let build = move || {
            let builder = histograms.iter().try_fold(PrometheusBuilder::new(), |builder, (family, bounds)| {
                builder.set_buckets_for_metric(Matcher::Full(family.name.to_owned()), bounds)
            });
            debug_assert!(builder.is_ok(), "every histogram has bounds");
            let recorder = builder.unwrap_or_default().build_recorder();
            let families = catalogue::ALL.iter().filter(|family| family.scope == Scope::Process);
            families.for_each(|family| describe(&recorder, family));
            recorder
        };
        ProcessMetrics(Some(Arc::new(LazyLock::new(Box::new(build)))))
    }

    /// Starts the task that moves raw samples into their buckets, so that they do not accumulate between scrapes.
    pub fn start_histogram_maintenance(&self, env: &Env) {
        let Some(recorder) = self.0.clone() else { return };
        let (tasks, pool) = (env.tasks.clone(), env.pool.clone());
        let upkeep = async move {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            // The first use builds the recorder, whose clock calibration busy-waits, so it runs on the I/O pool. If the
            // pool is full, `recorder.handle()` below calibrates in this task instead.
            let recorder_to_build = Arc::clone(&recorder);
            let (weight, max_jobs) = (1, 1);
            let _pool_result = pool.create_share(weight, max_jobs).run(move || drop(recorder_to_build.handle())).await;
            let handle = recorder.handle();
            loop {
                handle.run_upkeep();
                tokio::time::sleep(UPKEEP_INTERVAL).await;
            }
        };
        drop(env.tasks.spawn(TaskKind::Http, &"metrics".into(), async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = upkeep => {}
            }
        }));
    }

    /// Returns the family's counter with these label values.
    pub fn counter(&self, family: &Family, labels: &[SharedString]) -> Counter {
        debug_assert_eq!(family.kind, Kind::Counter, "{}", family.name);
        self.register(family, labels, PrometheusRecorder::register_counter).unwrap_or_else(Counter::noop)
    }

    /// Returns the family's gauge with these label values.
    pub fn gauge(&self, family: &Family, labels: &[SharedString]) -> Gauge {
        debug_assert_eq!(family.kind, Kind::Gauge, "{}", family.name);
        self.register(family, labels, PrometheusRecorder::register_gauge).unwrap_or_else(Gauge::noop)
    }

    /// Returns the family's histogram with these label values.
    pub fn histogram(&self, family: &Family, labels: &[SharedString]) -> Histogram {
        debug_assert_eq!(family.kind, Kind::Histogram, "{}", family.name);
        self.register(family, labels, PrometheusRecorder::register_histogram).unwrap_or_else(Histogram::noop)
    }

    /// Returns the handle that `register` creates for the series, or `None` if metrics are not recorded.
    fn register<H>(
        &self,
        family: &Family,
        labels: &[SharedString],
        register: impl FnOnce(&PrometheusRecorder, &Key, &Metadata<'_>) -> H,
    ) -> Option<H> {
        let recorder: &PrometheusRecorder = self.0.as_deref()?;
        Some(register(recorder, &key(family, &[], labels.iter().cloned()), &METADATA))
    }

    /// Renders all series in the exporter's text format.
    pub(super) fn render(&self) -> String {
        self.0.as_ref().map(|recorder| recorder.handle().render()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_one_process_do_not_share_series() {
        let [one, other] = [(); 2].map(|()| ProcessMetrics::new(Vec::new()));
        one.counter(&catalogue::LOG_SYNCS, &[]).increment(2);
        one.counter(&catalogue::LOG_SYNCS, &[]).increment(3);
        other.counter(&catalogue::LOG_SYNCS, &[]).increment(1);
        assert!(one.render().contains("\nmqcontainer_log_syncs_total 5\n"));
        assert!(other.render().contains("\nmqcontainer_log_syncs_total 1\n"));
    }

    #[test]
    fn without_an_http_endpoint_nothing_is_recorded() {
        let metrics = ProcessMetrics::default();
        metrics.histogram(&catalogue::PROXY_CALL_SECONDS, &["SendMessage".into(), "OK".into()]).record(1.0);
        assert_eq!(metrics.render(), "");
    }
}
