//! Noisy-neighbour scenarios: a lightly loaded broker, alone and while another broker in its container is saturated.
//!
//! ```text
//! broker-0   500 messages/s, open loop       its p99 is the row's result
//! broker-1.. one per selected heavy load     idle at first, then saturated
//! ```
//!
//! The same scenario with one process per broker shows how much the machine itself slows the light load and its
//! generator, regardless of the server.

use std::collections::BTreeMap;

use crate::BenchRun;
use crate::harness::deployment::{Deployment, Kind};
use crate::harness::generator::{Generator, Load, warm_up_until_steady};
use crate::loads::LoadRunner;
use crate::results::{MetricValues, load_metrics};
use crate::rows::{HeavyLoad, Mode, Scenario};

const LIGHT_LOAD_OPTIONS: [&str; 6] = ["--mode", "async", "--inflight", "64", "--rate", "500"];
/// The heavy load starts before the light load is measured and ends after it. These are the margins in seconds.
const HEAVY_LEAD_SECONDS: f64 = 0.4;
const HEAVY_OVERRUN_SECONDS: f64 = 1.1;
/// Backlog for one run of the cold readers (consumers of messages that are not in the page cache), about as much as
/// they can read in that run. Java reads at less than a third of mqcontainer's rate.
const COLD_MESSAGES: u64 = 1 << 20;
const COLD_MESSAGES_JAVA: u64 = 384 << 10;
/// Recovery reads the last three commit log files. Small files, and `LAST_FILES_BYTES` written after the backlog, keep
/// it from loading the backlog into the page cache.
const SMALL_FILES_CONF: &str = "mappedFileSizeCommitLog=67108864\n";
const LAST_FILES_BYTES: u64 = 256 << 20;

/// A deployment with the lightly loaded broker and one more broker per heavy load.
struct NeighbourSetup<'s> {
    session: &'s BenchRun,
    deployment: Deployment,
    heavy_loads: &'s [HeavyLoad],
}

/// Measures the heavy loads one after another in the same deployment. Cold readers go first, because the full commit
/// log files, which hold their backlog, are discarded after each round of a send load.
pub fn measure(bench_run: &mut BenchRun, heavy_loads: &[HeavyLoad]) {
    let mut heavy_loads = heavy_loads.to_vec();
    heavy_loads.sort_by_key(|heavy_load| *heavy_load != HeavyLoad::ColdReaders);
    let mut samples: BTreeMap<HeavyLoad, BTreeMap<Kind, Vec<MetricValues>>> = BTreeMap::new();
    for kind in bench_run.kinds(&[Kind::OneContainer, Kind::Processes, Kind::JavaContainer]) {
        // Skip cold readers on Java by default, because they require a restart of the brokers.
        let skipped = |heavy_load: HeavyLoad| {
            kind == Kind::JavaContainer && heavy_load == HeavyLoad::ColdReaders && !bench_run.arguments.full
        };
        let heavy_loads: Vec<HeavyLoad> =
            heavy_loads.iter().copied().filter(|heavy_load| !skipped(*heavy_load)).collect();
        if heavy_loads.is_empty() {
            continue;
        }
        eprintln!("neighbours: {}", kind.name());
        let measured = bench_run.attempt(&format!("neighbours, {}", kind.name()), |bench_run| {
            let setup = NeighbourSetup::start(bench_run, kind, &heavy_loads);
            let rounds = |heavy_load| (0..bench_run.arguments.rounds).map(move |round| (heavy_load, round));
            let runs = heavy_loads.iter().flat_map(|heavy_load| rounds(*heavy_load));
            runs.map(|(heavy_load, round)| (heavy_load, setup.round(heavy_load, round))).collect::<Vec<_>>()
        });
        for (heavy_load, sample) in measured.unwrap_or_default() {
            samples.entry(heavy_load).or_default().entry(kind).or_default().push(sample);
        }
    }
    for (heavy_load, samples) in samples {
        bench_run.add(Scenario::Neighbour { heavy_load }, samples);
    }
}

impl<'s> NeighbourSetup<'s> {
    fn start(session: &'s BenchRun, kind: Kind, heavy_loads: &'s [HeavyLoad]) -> NeighbourSetup<'s> {
        let lines = |broker: usize| match broker.checked_sub(1).map(|index| heavy_loads[index]) {
            Some(HeavyLoad::SyncFlush) => "flushDiskType=SYNC_FLUSH\n".to_owned(),
            Some(HeavyLoad::ColdReaders) => SMALL_FILES_CONF.to_owned(),
            Some(HeavyLoad::Producers) | None => String::new(),
        };
        let deployment = Deployment::start_with_broker_lines(&session.plan(kind, heavy_loads.len() + 1), lines);
        let mut setup = NeighbourSetup { session, deployment, heavy_loads };
        if heavy_loads.contains(&HeavyLoad::ColdReaders) {
            setup.fill_and_drop_page_cache();
        }
        let generator = session.arguments.generator();
        if kind == Kind::JavaContainer && !session.arguments.quick {
            warm_up_until_steady(&generator, &setup.deployment, "warm-up");
        } else {
            setup.load_runner(&generator, 1.0).send("warm-up", 1024, 16, &[]);
        }
        setup
    }

    /// Writes the backlog and evicts it from the page cache. This needs a restart, because Java's mapped pages cannot
    /// be evicted while it runs.
    fn fill_and_drop_page_cache(&mut self) {
        let generator = self.session.arguments.generator();
        let load_runner = self.load_runner(&generator, 0.0);
        for round in 0..self.session.arguments.rounds {
            load_runner.fill(
                &cold_topic(round),
                1024,
                self.backlog_messages(),
                &self.broker_option(HeavyLoad::ColdReaders),
            );
        }
        load_runner.fill(
            "last",
            16 * 1024,
            LAST_FILES_BYTES / (16 * 1024),
            &self.broker_option(HeavyLoad::ColdReaders),
        );
        self.deployment.stop_brokers();
        self.deployment.drop_page_cache();
        self.deployment.start_brokers();
    }

    fn backlog_messages(&self) -> u64 {
        let java = self.deployment.kind == Kind::JavaContainer;
        let messages = if java { COLD_MESSAGES_JAVA } else { COLD_MESSAGES };
        if self.session.arguments.quick { messages / 4 } else { messages }
    }

    /// Measures the light load alone, then beside the heavy load. The metric names start with "alone_" and "beside_"
    /// for the light load, and with "hog_" for the heavy load.
    fn round(&self, heavy_load: HeavyLoad, round: usize) -> MetricValues {
        let arguments = &self.session.arguments;
        let generator = arguments.generator();
        let light_options =
            [vec!["--broker".to_owned(), "broker-0".to_owned()], LIGHT_LOAD_OPTIONS.map(str::to_owned).into()].concat();
        let seconds = arguments.seconds * 3.0;
        let load_runner = LoadRunner { warmup: arguments.warmup, ..self.load_runner(&generator, seconds) };
        let alone = load_runner.send("light", 1024, 4, &light_options);
        let heavy = self.start_heavy_load(heavy_load, round, &load_runner);
        let beside = LoadRunner { warmup: arguments.warmup + HEAVY_LEAD_SECONDS, ..load_runner }.send(
            "light",
            1024,
            4,
            &light_options,
        );
        let heavy = heavy.load();
        if heavy_load != HeavyLoad::ColdReaders {
            self.deployment.discard_full_files();
        }
        let mut sample = load_metrics("alone_", alone.as_ref());
        sample.extend(load_metrics("beside_", beside.as_ref()));
        sample.extend(load_metrics("hog_", heavy.as_ref()));
        sample.extend(heavy.map(|heavy: Load| ("hog_s".to_owned(), heavy.messages / heavy.messages_per_s)));
        sample
    }

    fn start_heavy_load(&self, heavy_load: HeavyLoad, round: usize, light: &LoadRunner<'_>) -> Generator {
        let load_runner = LoadRunner { seconds: light.seconds + HEAVY_LEAD_SECONDS + HEAVY_OVERRUN_SECONDS, ..*light };
        let producers = || [self.broker_option(heavy_load), Mode::Async.options(16)].concat();
        match heavy_load {
            HeavyLoad::Producers | HeavyLoad::SyncFlush => {
                load_runner.start_send(&format!("heavy-{}", self.broker_index(heavy_load)), 1024, 16, &producers())
            }
            HeavyLoad::ColdReaders => {
                load_runner.start_drain(&cold_topic(round), "cold", &self.broker_option(heavy_load))
            }
        }
    }

    fn broker_option(&self, heavy_load: HeavyLoad) -> Vec<String> {
        vec!["--broker".to_owned(), format!("broker-{}", self.broker_index(heavy_load))]
    }

    fn broker_index(&self, heavy_load: HeavyLoad) -> usize {
        1 + self.heavy_loads.iter().position(|known| *known == heavy_load).unwrap()
    }

    fn load_runner<'c>(&'c self, generator: &'c std::path::Path, seconds: f64) -> LoadRunner<'c> {
        LoadRunner { generator, deployment: &self.deployment, warmup: 0.0, seconds }
    }
}

fn cold_topic(round: usize) -> String {
    format!("cold-{round}")
}
