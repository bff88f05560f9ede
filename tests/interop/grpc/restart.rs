//! Proxy restart under load. The Proxy is killed and restarted while all languages send and consume, and no client is
//! restarted.

use std::collections::HashSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use super::client::{Client, ClientProcess, DEADLINE, LONG_INVISIBLE_SECS};
use super::deployment::{Deployment, Layout, eventually};
use super::language::Language;
use super::scenarios::{ALL_EXCEPT_RUST, ScenarioContext};

/// Minimum number of acknowledged sends per language before the kill, and again after the restart.
const MIN_SENDS: usize = 30;

/// Delay between two sends, so that consumers keep up.
const SEND_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Progress {
    /// Number of scenarios whose clients have not started yet.
    scenarios_starting: AtomicUsize,
    /// Number of languages that have completed `MIN_SENDS` sends. The Proxy is killed once all have.
    languages_ready_for_kill: AtomicUsize,
    /// The time at which the Proxy was ready again.
    restarted_at: OnceLock<Instant>,
}

impl Progress {
    /// Marks the calling scenario as started and waits until all other scenarios have started too.
    fn wait_for_all_started(&self) {
        self.scenarios_starting.fetch_sub(1, SeqCst);
        eventually("the start of the other scenarios", || (self.scenarios_starting.load(SeqCst) == 0).then_some(()));
    }

    fn wait_for_restart(&self) -> Instant {
        *eventually("the restart", || self.restarted_at.get())
    }
}

type RestartScenario = fn(&ScenarioContext, &Progress);

/// The name of each scenario, the languages that run it, and its function.
const RESTART_SCENARIOS: [(&str, &[Language], RestartScenario); 3] = [
    ("restart", &Language::ALL, nothing_is_lost),
    // Only Java and Node run this scenario. Check-backs arrive on the telemetry stream, which the other client
    // libraries reopen only after minutes or never (see docs/messaging/grpc-clients.md).
    ("restart-check", &[Language::Java, Language::Node], a_producer_receives_check_backs),
    ("restart-lite", ALL_EXCEPT_RUST, a_lite_subscriber_continues),
];

/// Runs `RESTART_SCENARIOS` in each language concurrently, and kills and restarts the Proxy once while they run.
pub fn under_load(deployment: &Deployment, programs: &[ClientProcess]) {
    let runs = programs.iter().flat_map(|program| {
        let supported = RESTART_SCENARIOS.into_iter().filter(|(_, languages, _)| languages.contains(&program.language));
        supported.map(move |(name, _, scenario)| (ScenarioContext::new(deployment, program, name), scenario))
    });
    let runs: Vec<_> = runs.collect();
    let progress = &Progress { scenarios_starting: runs.len().into(), ..Progress::default() };
    thread::scope(|scope| {
        for (context, scenario) in runs {
            let thread = thread::Builder::new().name(context.name.clone());
            thread.spawn_scoped(scope, move || context.run(|context| scenario(context, progress))).unwrap();
        }
        eventually("enough sends from all languages", || {
            (progress.languages_ready_for_kill.load(SeqCst) == programs.len()).then_some(())
        });
        deployment.kill_and_start_proxy();
        progress.restarted_at.set(Instant::now()).unwrap();
    });
}

fn nothing_is_lost(context: &ScenarioContext, progress: &Progress) {
    let producer = context.multi_broker_producer("NORMAL");
    // No push consumer is used with a Java broker. After the kill, that broker would keep the consumer's in-flight
    // messages invisible for the group's `consumeTimeoutMinute`, which is too long to wait for.
    let uses_push_consumer =
        context.program.language != Language::Rust && context.deployment.layout != Layout::StandaloneWithJava;
    let push = uses_push_consumer.then(|| context.consumer("push", "push", &[]));
    // `holder` receives one message before the restart and acknowledges it only afterwards.
    let (simple, holder) = (context.consumer("simple", "simple", &[]), context.consumer("simple", "holder", &[]));
    producer.send("held", &[]);
    let held = &holder.receive(1, LONG_INVISIBLE_SECS)[0];
    progress.wait_for_all_started();
    let (received, is_finished) = (&Mutex::new(HashSet::new()), &AtomicBool::new(false));
    let mut acknowledged = thread::scope(|scope| {
        scope.spawn(move || consume(&simple, received, is_finished));
        let acknowledged = produce(context, &producer, progress);
        eventually("delivery of all acknowledged messages", || {
            acknowledged.is_subset(&received.lock().unwrap()).then_some(())
        });
        is_finished.store(true, SeqCst);
        acknowledged
    });
    eventually("an ack with a receipt handle from before the restart", || {
        holder.try_run("ack", &[("id", &held["id"])]).ok()
    });
    // The push consumer, if there is one, must also receive every message whose send was acknowledged.
    while let Some(push) = push.as_ref().filter(|_| !acknowledged.is_empty()) {
        acknowledged.remove(&push.await_callbacks(1)[0]["id"]);
    }
}

/// The restarted Proxy must deliver transaction check-backs to the producer, even though the producer does not make
/// itself known with another send.
fn a_producer_receives_check_backs(context: &ScenarioContext, progress: &Progress) {
    let (producer, consumer) = (context.producer("TRANSACTION"), context.consumer("simple", "simple", &[]));
    progress.wait_for_all_started();
    // Retry, because the Proxy may be killed before this send completes.
    eventually("a send", || producer.try_run("send", &[("body", "commit when asked"), ("transaction", "open")]).ok());
    let restarted_at = progress.wait_for_restart();
    let receive = || consumer.try_run("receive", &[("invisible", "10")]).ok()?.messages.try_recv().ok();
    assert_eq!(&eventually("the committed message", receive)["body"], "commit when asked");
    println!("{} is committed {:.1?} after the restart", context.name, restarted_at.elapsed());
}

fn a_lite_subscriber_continues(context: &ScenarioContext, progress: &Progress) {
    let (producer, consumer) = (context.multi_broker_producer("LITE"), context.lite_subscriber("lite-push", "mine"));
    progress.wait_for_all_started();
    let restarted_at = progress.wait_for_restart();
    eventually("a send", || producer.try_run("send", &[("body", "afterwards"), ("lite", "mine")]).ok());
    assert_eq!(&consumer.await_callbacks(1)[0]["body"], "afterwards");
    println!("{} recovered after {:.1?}", context.name, restarted_at.elapsed());
}

/// Sends until `MIN_SENDS` sends have succeeded after the restart. Returns the ids of all acknowledged messages.
fn produce(context: &ScenarioContext, producer: &Client, progress: &Progress) -> HashSet<String> {
    let (mut acknowledged, mut sends_after_restart, started_at) = (HashSet::new(), 0, Instant::now());
    while sends_after_restart < MIN_SENDS {
        thread::sleep(SEND_INTERVAL);
        let restarted_at = progress.restarted_at.get();
        let sent = producer.try_run("send", &[("body", "load")]).map(|result| result.fields);
        assert!(
            started_at.elapsed() < DEADLINE,
            "only {sends_after_restart} sends succeeded after the restart; last result: {sent:?}"
        );
        let Ok(sent) = sent else { continue };
        acknowledged.insert(sent["id"].to_owned());
        progress.languages_ready_for_kill.fetch_add(usize::from(acknowledged.len() == MIN_SENDS), SeqCst);
        if let Some(restarted_at) = restarted_at.filter(|_| sends_after_restart == 0) {
            println!("{} sends again after {:.1?}", context.name, restarted_at.elapsed());
        }
        sends_after_restart += usize::from(restarted_at.is_some());
    }
    acknowledged
}

fn consume(consumer: &Client, received: &Mutex<HashSet<String>>, is_finished: &AtomicBool) {
    eventually("the end of the load", || {
        for message in consumer.try_run("receive", &[("invisible", "10")]).ok()?.messages.try_iter() {
            received.lock().unwrap().insert(message["id"].to_owned());
            // A failed ack is harmless, because the message is redelivered.
            let _failed = consumer.try_run("ack", &[("id", &message["id"])]);
        }
        is_finished.load(SeqCst).then_some(())
    });
}
