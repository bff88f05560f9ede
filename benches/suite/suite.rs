//! The state that all parts (the individual benchmarks) share: the rounds in which the servers are measured in turn,
//! the samples, and the servers that are slow to warm up.

use std::cell::{OnceCell, RefCell};

use tempfile::TempDir;

use crate::Result;
use crate::harness::cluster::{Cluster, Plan, Program};
use crate::harness::peer::Peer;
use crate::harness::{Contender, Load, Measurement, Server, toolchain};
use crate::options::{Options, OtherServer};
use crate::results::{CPU, FAILED, P50, P99, Row, THROUGHPUT, format_number};

pub const MQCONTAINER: &str = "mqcontainer";
pub const PREVIOUS: &str = "Previous release";
pub const JAVA: &str = "Java 5.5.0";

/// With fewer messages, Java's JIT compiler does not reach all the code that handles a send.
pub const WARM_UP_MESSAGES: u32 = 1_000_000;
const WARM_UP_STEP_SECONDS: f64 = 4.0;
/// A warm-up ends when a step lowers the CPU per message by less than this fraction.
const WARM_UP_GAIN_MIN: f64 = 0.03;
/// `--smoke` divides all sizes by this.
const SMOKE_DIVISOR: u32 = 100;

pub struct Suite {
    pub options: Options,
    // Each of these is warmed up once and suspended between its measurements. It is `None` if left out or broken.
    java: OnceCell<Option<Cluster>>,
    kafka: OnceCell<Option<Peer>>,
    recorded: RefCell<Recorded>,
    /// Directories that are removed when the suite is dropped.
    retired_dirs: RefCell<Vec<TempDir>>,
}

/// What one run of a part has recorded.
#[derive(Default)]
pub struct Recorded {
    pub rows: Vec<Row>,
    pub failures: Vec<String>,
    pub notes: Vec<String>,
}

/// Records samples in one server's column.
pub struct Column<'a> {
    suite: &'a Suite,
    server: &'a str,
}

impl Column<'_> {
    pub fn record(&self, workload: &str, metric: &str, sample: f64) {
        if metric != FAILED || sample > 0.0 {
            eprintln!("   {}, {workload}: {metric}: {}", self.server, format_number(sample));
        }
        let rows = &mut self.suite.recorded.borrow_mut().rows;
        let key = (self.server, workload, metric);
        // Further digits are noise.
        let sample = (sample * 1e3).round() / 1e3;
        match rows.iter_mut().find(|row| (&*row.server, &*row.workload, &*row.metric) == key) {
            Some(row) => row.samples.push(sample),
            None => {
                let [server, workload, metric] = [self.server, workload, metric].map(str::to_owned);
                rows.push(Row { server, workload, metric, samples: vec![sample], ..Row::default() });
            }
        }
    }

    pub fn has_samples(&self, workload: &str) -> bool {
        self.suite.recorded.borrow().rows.iter().any(|row| row.server == self.server && row.workload == workload)
    }

    /// Records the `metrics` of a load, and the number of failed requests.
    pub fn record_load(&self, workload: &str, metrics: &[&str], measured: &Measurement) {
        let values = [
            (CPU, measured.cpu_micros()),
            (THROUGHPUT, measured.messages / measured.seconds),
            (P50, measured.p50_millis),
            (P99, measured.p99_millis),
            (FAILED, measured.failed),
        ];
        for (metric, value) in values.into_iter().filter(|(metric, _)| metrics.contains(metric) || *metric == FAILED) {
            self.record(workload, metric, value);
        }
    }
}

impl Suite {
    pub fn new(options: Options) -> Suite {
        Suite {
            options,
            java: OnceCell::new(),
            kafka: OnceCell::new(),
            recorded: RefCell::default(),
            retired_dirs: RefCell::default(),
        }
    }

    /// Returns the value of `result`. An error is reported as a failure of `subject`, and the part goes on without it.
    pub fn ok_or_report<T>(&self, subject: &str, result: Result<T>) -> Option<T> {
        let report = |error| {
            eprintln!("FAILED: {subject}: {error}");
            let first_line = format!("{subject}: {error}").lines().next().map(str::to_owned);
            self.recorded.borrow_mut().failures.extend(first_line);
        };
        result.map_err(report).ok()
    }

    /// Records a condition of the current part's measurement.
    pub fn note(&self, sentence: &str) {
        self.recorded.borrow_mut().notes.push(sentence.to_owned());
    }

    /// Returns what was recorded since the previous call.
    pub fn finish_part(&self, question: &str) -> Recorded {
        let mut recorded = self.recorded.take();
        recorded.rows.iter_mut().for_each(|row| row.question = question.to_owned());
        recorded
    }

    /// Makes the next part start the shared servers that failed to start. Their failure was recorded with results that
    /// are discarded, so they would otherwise be missing from the next results without an explanation.
    pub fn retry_broken_servers(&mut self) {
        if matches!(self.java.get(), Some(None)) {
            self.java.take();
        }
        if matches!(self.kafka.get(), Some(None)) {
            self.kafka.take();
        }
    }

    pub fn column<'a>(&'a self, server: &'a str) -> Column<'a> {
        Column { suite: self, server }
    }

    /// Measures each contender in each round while the others are suspended. A contender whose measurement fails is
    /// left out of the later rounds.
    pub fn measure_in_rounds<'a, C: Contender + ?Sized + 'a>(
        &self,
        contenders: impl IntoIterator<Item = &'a C>,
        measure: impl Fn(&C, &Column) -> Result,
    ) {
        let mut contenders: Vec<&C> = contenders.into_iter().collect();
        contenders.iter().for_each(|contender| contender.suspend());
        for round in 1..=self.options.rounds {
            eprintln!("-- round {round} of {}", self.options.rounds);
            contenders.retain(|contender| {
                let result = contender.while_running(&mut || measure(contender, &self.column(contender.name())));
                self.ok_or_report(contender.name(), result).is_some()
            });
        }
    }

    /// Kills a broker and removes its commit log. Its consume queue files stay until all parts have run, because
    /// removing 100,000 of them can take minutes.
    pub fn retire(&self, cluster: Cluster) -> Result {
        cluster.brokers.kill();
        std::fs::remove_dir_all(cluster.store(0).join("commitlog"))?;
        self.retired_dirs.borrow_mut().push(cluster.dir);
        Ok(())
    }

    /// Returns `size`, or a small fraction of it with `--smoke`.
    pub fn scaled(&self, size: u32) -> u32 {
        if self.options.smoke { size.div_ceil(SMOKE_DIVISOR).max(2) } else { size }
    }

    /// Repeats `load`, which takes a number of seconds, until it has handled `messages` and its CPU per message has
    /// stopped falling.
    pub fn warm_up(&self, name: &str, messages: u32, load: impl Fn(f64) -> Result<Measurement>) -> Result {
        if self.options.smoke {
            // A cold JVM may need a second for its first response.
            return load(2.0).map(drop);
        }
        let (mut total, mut previous_cpu) = (0.0, f64::INFINITY);
        loop {
            let step = load(WARM_UP_STEP_SECONDS)?;
            total += step.messages;
            eprintln!("   warming up {name}: {} messages, {:.1} µs each", format_number(total), step.cpu_micros());
            if total >= f64::from(messages) && step.cpu_micros() >= previous_cpu * (1.0 - WARM_UP_GAIN_MIN) {
                return Ok(());
            }
            previous_cpu = step.cpu_micros();
        }
    }

    /// Warms up a JVM with sends, and suspends it. A saturating load makes the JIT compiler start soonest.
    pub fn warm_up_with_sends<S: Server>(&self, server: S) -> Result<S> {
        let load = if server.supports(Load::Saturated) { Load::Saturated } else { Load::Batches };
        self.warm_up(server.name(), WARM_UP_MESSAGES, |seconds| server.send(load, seconds))?;
        self.warm_up(server.name(), 0, |seconds| server.send(Load::Synchronous, seconds))?;
        server.suspend();
        Ok(server)
    }

    /// Returns the plan of one mqcontainer broker.
    pub fn plan(&self, name: &str) -> Plan {
        let generator = self.options.generator.as_ref().unwrap_or(&self.options.server);
        let has_java_client = !self.options.without.contains(&OtherServer::Java);
        Plan { has_java_client, ..Plan::new(name, &self.options.server, generator) }
    }

    /// Returns the plan of one Java broker, unless Java is left out or cannot be built.
    pub fn java_plan(&self) -> Option<Plan> {
        let class_path = self.unless_left_out(OtherServer::Java, JAVA, || toolchain::class_path("rocketmq"))?;
        Some(Plan { program: Program::Java { class_path }, ..self.plan(JAVA) })
    }

    /// Returns the plan of a Java broker that can have a Proxy, unless that is left out or cannot be built.
    pub fn java_proxy_plan(&self) -> Option<Plan> {
        let class_path = self.unless_left_out(OtherServer::JavaProxy, JAVA, || toolchain::class_path("proxy"))?;
        Some(Plan { program: Program::Java { class_path }, ..self.plan(JAVA) })
    }

    /// Returns the plan of one broker of the previous release, if there is one.
    pub fn previous_plan(&self) -> Option<Plan> {
        let program = Program::Mqcontainer(self.options.previous.clone()?);
        Some(Plan { program, ..self.plan(PREVIOUS) })
    }

    /// Returns the shared Java broker, warm and suspended.
    pub fn java(&self) -> Option<&Cluster> {
        let start = |plan: Plan| self.ok_or_report(JAVA, plan.start().and_then(|java| self.warm_up_with_sends(java)));
        self.java.get_or_init(|| self.java_plan().and_then(start)).as_ref()
    }

    /// Calls `measure` with all the servers that are compared on the basic loads. They are suspended.
    pub fn with_all_servers(&self, measure: impl FnOnce(&[&dyn Server]) -> Result) -> Result {
        let mqcontainer = self.ok_or_report(MQCONTAINER, self.plan(MQCONTAINER).start()).inspect(Cluster::suspend);
        let java = self.java();
        let start_kafka = || self.warm_up_with_sends(Peer::kafka()?);
        let kafka = self.kafka.get_or_init(|| self.unless_left_out(OtherServer::Kafka, "Kafka", start_kafka));
        let nats = self.unless_left_out(OtherServer::Nats, "NATS", Peer::nats).inspect(Peer::suspend);
        let clusters = mqcontainer.iter().chain(java).map(|cluster| cluster as &dyn Server);
        measure(&clusters.chain(nats.iter().chain(kafka).map(|peer| peer as &dyn Server)).collect::<Vec<_>>())
    }

    fn unless_left_out<T>(&self, server: OtherServer, name: &str, start: impl FnOnce() -> Result<T>) -> Option<T> {
        if self.options.without.contains(&server) { None } else { self.ok_or_report(name, start()) }
    }
}
