//! The Proxy is killed and started again while all languages send and consume; no client is started again.

use std::collections::HashSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use super::client::{Client, DEADLINE, FOR_LONG, Program};
use super::deployment::{Deployment, Layout, eventually};
use super::language::Language;
use super::scenarios::{BUT_RUST, Scene};

/// Sends of each language that are answered before the kill, at least, and as many after it.
const SENDS: usize = 30;

/// Between two sends, so that consumers keep up.
const PACE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Progress {
    /// Scenes whose clients have not started yet.
    starting: AtomicUsize,
    /// Languages that have sent enough for the kill.
    loaded: AtomicUsize,
    restarted: OnceLock<Instant>,
}

impl Progress {
    /// Returns when the clients of all scenes have started.
    fn has_started(&self) {
        self.starting.fetch_sub(1, SeqCst);
        eventually("the other scenes", || (self.starting.load(SeqCst) == 0).then_some(()));
    }

    fn wait_for_restart(&self) -> Instant {
        *eventually("the restart", || self.restarted.get())
    }
}

type Play = fn(&Scene, &Progress);

const SCENES: [(&str, &[Language], Play); 3] = [
    ("restart", &Language::ALL, nothing_is_lost),
    // Checks come over the telemetry, which the other libraries open again after minutes or never (docs/messaging/grpc-clients.md).
    ("restart-check", &[Language::Java, Language::Node], a_producer_is_asked),
    ("restart-lite", BUT_RUST, a_subscriber_goes_on),
];

pub fn under_load(deployment: &Deployment, programs: &[Program]) {
    let scenes = programs.iter().flat_map(|program| {
        let offered = SCENES.into_iter().filter(|(_, languages, _)| languages.contains(&program.language));
        offered.map(move |(name, _, play)| (Scene::new(deployment, program, name), play))
    });
    let scenes: Vec<_> = scenes.collect();
    let progress = &Progress { starting: scenes.len().into(), ..Progress::default() };
    thread::scope(|scope| {
        for (scene, play) in scenes {
            let thread = thread::Builder::new().name(scene.name.clone());
            thread.spawn_scoped(scope, move || scene.play(|scene| play(scene, progress))).unwrap();
        }
        eventually("load of all languages", || (progress.loaded.load(SeqCst) == programs.len()).then_some(()));
        deployment.kill_and_start_proxy();
        progress.restarted.set(Instant::now()).unwrap();
    });
}

fn nothing_is_lost(scene: &Scene, progress: &Progress) {
    let producer = scene.wide_producer("NORMAL");
    // Java's broker keeps what was on its way to a push consumer for the group's consumeTimeoutMinute.
    let pushes = scene.program.language != Language::Rust && scene.deployment.layout != Layout::BeforeJava;
    let push = pushes.then(|| scene.consumer("push", "push", &[]));
    let (simple, holder) = (scene.consumer("simple", "simple", &[]), scene.consumer("simple", "holder", &[]));
    producer.send("held", &[]);
    let held = &holder.receive(1, FOR_LONG)[0];
    progress.has_started();
    let (received, is_over) = (&Mutex::new(HashSet::new()), &AtomicBool::new(false));
    let mut answered = thread::scope(|scope| {
        scope.spawn(move || consume(&simple, received, is_over));
        let answered = produce(scene, &producer, progress);
        eventually("all that was answered", || answered.is_subset(&received.lock().unwrap()).then_some(()));
        is_over.store(true, SeqCst);
        answered
    });
    eventually("an ack with a receipt from before", || holder.attempt("ack", &[("id", &held["id"])]).ok());
    while let Some(push) = push.as_ref().filter(|_| !answered.is_empty()) {
        answered.remove(&push.heard(1)[0]["id"]);
    }
}

/// It sends nothing after the restart, by which the new Proxy could learn of it.
fn a_producer_is_asked(scene: &Scene, progress: &Progress) {
    let (producer, consumer) = (scene.producer("TRANSACTION"), scene.consumer("simple", "simple", &[]));
    progress.has_started();
    // The kill may come first.
    eventually("a send", || producer.attempt("send", &[("body", "commit when asked"), ("transaction", "open")]).ok());
    let restarted = progress.wait_for_restart();
    let receive = || consumer.attempt("receive", &[("invisible", "10")]).ok()?.messages.try_recv().ok();
    assert_eq!(&eventually("the committed message", receive)["body"], "commit when asked");
    println!("{} is committed {:.1?} after the restart", scene.name, restarted.elapsed());
}

fn a_subscriber_goes_on(scene: &Scene, progress: &Progress) {
    let (producer, consumer) = (scene.wide_producer("LITE"), scene.subscriber("lite-push", "mine"));
    progress.has_started();
    let restarted = progress.wait_for_restart();
    eventually("a send", || producer.attempt("send", &[("body", "afterwards"), ("lite", "mine")]).ok());
    assert_eq!(&consumer.heard(1)[0]["body"], "afterwards");
    println!("{} goes on after {:.1?}", scene.name, restarted.elapsed());
}

/// Returns the ids of the sends that were answered.
fn produce(scene: &Scene, producer: &Client, progress: &Progress) -> HashSet<String> {
    let (mut answered, mut afterwards, began) = (HashSet::new(), 0, Instant::now());
    while afterwards < SENDS {
        thread::sleep(PACE);
        let restarted = progress.restarted.get();
        let sent = producer.attempt("send", &[("body", "load")]).map(|done| done.fields);
        assert!(began.elapsed() < DEADLINE, "{afterwards} sends after the restart, and last {sent:?}");
        let Ok(sent) = sent else { continue };
        answered.insert(sent["id"].to_owned());
        progress.loaded.fetch_add(usize::from(answered.len() == SENDS), SeqCst);
        if let Some(restarted) = restarted.filter(|_| afterwards == 0) {
            println!("{} sends again after {:.1?}", scene.name, restarted.elapsed());
        }
        afterwards += usize::from(restarted.is_some());
    }
    answered
}

fn consume(consumer: &Client, received: &Mutex<HashSet<String>>, is_over: &AtomicBool) {
    eventually("the end of the load", || {
        for message in consumer.attempt("receive", &[("invisible", "10")]).ok()?.messages.try_iter() {
            received.lock().unwrap().insert(message["id"].to_owned());
            // What is not acknowledged comes again.
            let _failed = consumer.attempt("ack", &[("id", &message["id"])]);
        }
        is_over.load(SeqCst).then_some(())
    });
}
