//! Several brokers: in one process, in a process each, in Java's container.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::BenchRun;
use crate::harness::deployment::{Deployment, Kind, Plan};
use crate::harness::generator::until_steady;
use crate::loads::LoadRunner;
use crate::results::{MetricValues, load_metrics};
use crate::rows::{Mode, Scenario};
use crate::single_broker::at_rate;

const TOPIC: &str = "fleet";
const CONNECTIONS: u32 = 8;
/// The same load for all: how far a latency is that of the rate can be told only then.
const RATE_PER_BROKER: u32 = 500;
/// Ticks of 10 ms are then 0.25 % of a core.
const IDLE_S: f64 = 4.0;

/// Start, idle, load, stop; each round with new stores.
pub fn brokers(session: &mut BenchRun, brokers: usize) {
    let all = [Kind::OneContainer, Kind::Processes, Kind::JavaContainer];
    let kinds = session.kinds(match brokers {
        // There is nothing to share.
        1 => &[Kind::OneContainer, Kind::JavaContainer],
        // Java's takes half a minute to stop four brokers, a minute for eight; one and eight show how it grows.
        4 => &all[..2],
        _ => &all,
    });
    let mut samples: BTreeMap<Kind, Vec<MetricValues>> = BTreeMap::new();
    for round in 0..session.arguments.rounds {
        for kind in &kinds {
            if round < session.arguments.restart_rounds(*kind) {
                let description = format!("{brokers} brokers: {}", kind.name());
                eprintln!("{description}");
                samples
                    .entry(*kind)
                    .or_default()
                    .extend(session.attempt(&description, |session| one_round(session, *kind, brokers)));
            }
        }
    }
    session.add(Scenario::Brokers { brokers }, samples);
}

fn one_round(session: &BenchRun, kind: Kind, brokers: usize) -> MetricValues {
    let arguments = &session.arguments;
    let generator = arguments.generator();
    let mut deployment = Deployment::start(&session.plan(kind, brokers));
    let idle = deployment.idle(Duration::from_secs_f64(if arguments.quick { 1.0 } else { IDLE_S }));
    // Idle figures come first, as an operator sees them.
    if kind == Kind::JavaContainer && !arguments.quick {
        until_steady(&generator, &deployment, TOPIC);
    }
    let mut sample = MetricValues::new();
    let broker_count = u32::try_from(brokers).unwrap();
    let rate = at_rate(RATE_PER_BROKER * broker_count);
    // What a saturated load has written goes to the disk in the seconds after it, and takes processors from whoever is measured then.
    let loads = [
        ("sync_", Mode::Sync.options(CONNECTIONS)),
        ("rated_", rate),
        ("async_", Mode::Async.options(CONNECTIONS * broker_count)),
    ];
    for (prefix, options) in loads {
        let (warmup, seconds) = (arguments.warmup, arguments.seconds * 3.0);
        let client = LoadRunner { generator: &generator, deployment: &deployment, warmup, seconds };
        let load = client.send(TOPIC, 1024, CONNECTIONS, &options);
        sample.extend(load_metrics(prefix, load.as_ref()));
    }
    #[expect(clippy::cast_precision_loss, reason = "a few hundred")]
    let threads = idle.threads as f64;
    let others = [
        ("ready_s", deployment.ready.as_secs_f64()),
        ("idle_memory_mib", idle.memory_mib),
        ("idle_threads", threads),
        ("idle_cpu_percent", idle.cpu_percent),
        ("loaded_memory_mib", deployment.memory_mib()),
        ("stop_s", deployment.stop().as_secs_f64()),
    ];
    sample.extend(others.map(|(name, value)| (name.to_owned(), value)));
    if kind != Kind::JavaContainer {
        sample.extend(measure_sync_flush(session, kind, brokers));
    }
    sample
}

/// With SYNC_FLUSH and several sends in flight for each broker, and how many syncs that took.
fn measure_sync_flush(session: &BenchRun, kind: Kind, brokers: usize) -> MetricValues {
    let arguments = &session.arguments;
    let generator = arguments.generator();
    let deployment = Deployment::start(&Plan { sync_flush: true, ..session.plan(kind, brokers) });
    let client = LoadRunner { generator: &generator, deployment: &deployment, warmup: 0.0, seconds: arguments.warmup };
    let options = Mode::Sync.options(CONNECTIONS);
    client.send(TOPIC, 1024, CONNECTIONS, &options);
    let before = deployment.syncs();
    let load = LoadRunner { seconds: arguments.seconds * 3.0, ..client }.send(TOPIC, 1024, CONNECTIONS, &options);
    let syncs = deployment.syncs().zip(before).map(|(after, before)| after - before);
    let mut sample = load_metrics("synced_", load.as_ref());
    let per_thousand = syncs.zip(load).map(|(syncs, load)| 1000.0 * syncs / load.messages);
    sample.extend(per_thousand.map(|syncs| ("syncs_per_1000".to_owned(), syncs)));
    sample
}
