//! Startup and shutdown times with many stored messages, after a graceful shutdown and after a crash.

use std::collections::BTreeMap;

use crate::BenchRun;
use crate::harness::deployment::{Deployment, Kind};
use crate::loads::LoadRunner;
use crate::results::MetricValues;
use crate::rows::Scenario;

const TOPIC: &str = "many";
/// Body size. Small messages maximize the number of messages to recover for a given store size.
const BYTES: u32 = 100;

/// Measures each store size in `millions`. The sizes must ascend, because one store grows from each size to the next.
pub fn measure(session: &mut BenchRun, millions: &[u64]) {
    let mut samples: BTreeMap<u64, BTreeMap<Kind, Vec<MetricValues>>> = BTreeMap::new();
    let kinds =
        if millions.is_empty() { Vec::new() } else { session.kinds(&[Kind::OneContainer, Kind::JavaContainer]) };
    for kind in kinds {
        session.attempt(&format!("start and stop, {}", kind.name()), |session| {
            grow(session, kind, millions, |size, rounds| {
                samples.entry(size).or_default().insert(kind, rounds);
            });
        });
    }
    for (millions, samples) in samples {
        session.add(Scenario::Start { millions }, samples);
    }
}

fn grow(session: &BenchRun, kind: Kind, millions: &[u64], mut add: impl FnMut(u64, Vec<MetricValues>)) {
    let mut deployment = Deployment::start(&session.plan(kind, 1));
    let generator = session.arguments.generator();
    let (mut stored, mut missing) = (0, 0);
    for size in millions {
        eprintln!("start after {size} million messages: {}", kind.name());
        let client = LoadRunner { generator: &generator, deployment: &deployment, warmup: 0.0, seconds: 0.0 };
        missing += client.fill(TOPIC, BYTES, (size - stored) * 1_000_000, &[]);
        stored = *size;
        #[expect(clippy::cast_precision_loss, reason = "message counts fit in both types")]
        let missing = ("messages_missing".to_owned(), missing as f64);
        let rounds = (0..session.arguments.restart_rounds(kind)).map(|_| {
            let mut metrics = restarts(&mut deployment);
            metrics.extend([missing.clone()]);
            metrics
        });
        add(*size, rounds.collect());
    }
}

fn restarts(deployment: &mut Deployment) -> MetricValues {
    let stop = deployment.stop_brokers();
    deployment.start_brokers();
    let clean = deployment.ready;
    deployment.kill_brokers();
    deployment.start_brokers();
    let times = [("stop_s", stop), ("clean_s", clean), ("killed_s", deployment.ready)];
    times.map(|(name, time)| (name.to_owned(), time.as_secs_f64())).into()
}
