//! Moves a topic from a Java broker to an mqcontainer broker with `broker drain`, while it is being used.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::server::{Broker, Server};
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::support::until;
use crate::toolchain;

/// Makes the Java broker discard a half message without a producer within seconds, and save that soon.
const QUICK_TRANSACTIONS: &str = "transactionCheckInterval=1000\ntransactionTimeOut=15000\ntransactionCheckMax=1\n\
                                  messageDelayLevel=1s 15s";

/// Waits until messages of this kind remain on the Java broker.
#[track_caller]
fn await_remaining(shell: &Shell, kind: &str) {
    let has_kind =
        |shown: &Value| shown["remaining"]["items"].as_array().unwrap().iter().any(|item| item["kind"] == kind);
    shell.json_when("broker show old", has_kind);
}

/// Consumes what queue 0 of `t` holds on one broker, and returns the bodies.
async fn consume(shell: &Shell, broker: &str, consumer: &Consumer) -> Vec<String> {
    let messages = shell.json_lines("read t").into_iter().filter(|message| message["broker"] == broker);
    let bodies: Vec<String> = messages.map(|message| message["body"].as_str().unwrap().to_owned()).collect();
    consumer.commit("t", bodies.len().try_into().unwrap()).await;
    bodies
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_a_java_broker_is_drained_under_load_without_losing_a_message() {
    let Some(java) = toolchain::java() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut old = Server::java_namesrv(java, dir.path());
    old.add_java_brokers(java, vec![Broker::replica("old", 0, QUICK_TRANSACTIONS, dir.path())]);
    let shell = Shell::new(&old.namesrv);
    shell.ok("status --wait 10m --brokers 1");
    for line in ["topic create t --queues 1", "topic create popped --queues 1", "group create g", "group create popper"]
    {
        shell.ok(line);
    }
    let address = old.brokers[0].address();
    let consumer = Consumer::new(&address, "g");
    consumer.commit("t", 0).await;
    shell.ok("send popped x");
    shell.await_messages("popped", 1);
    Consumer::new(&address, "popper").pop("popped", 1, 15_000).await;
    await_remaining(&shell, "in-flight");
    shell.ok("send t timer --delay 15s");
    shell.json_when("topic show t", |topic| topic["brokers"][0]["pending"]["timers"] == 1);
    await_remaining(&shell, "timers");
    shell.ok("send t delayed -p DELAY=2");
    await_remaining(&shell, "delayed");
    shell.ok("send t half -p TRAN_MSG=true -p PGROUP=p");
    await_remaining(&shell, "transactions");

    let is_stopping = Arc::new(AtomicBool::new(false));
    let producer = std::thread::spawn({
        let shell = shell.clone();
        let is_stopping = Arc::clone(&is_stopping);
        move || {
            let bodies = (0..).take_while(|_| !is_stopping.load(Ordering::Relaxed)).map(|number| format!("m{number}"));
            bodies.inspect(|body| drop(shell.ok(&format!("send t {body}")))).collect::<Vec<_>>()
        }
    });
    let new = Server::native(dir.path(), vec![Broker::new("new", dir.path())], Some(&old.namesrv));
    shell.ok("status --wait 10m --brokers 2");
    shell.ok("topic create t --queues 1");
    shell.ok("broker drain old --yes");
    // A Java NameServer would restore the write permission at this change.
    shell.ok("topic create later --broker old");
    assert_eq!(shell.json("broker show old")["is_writable"], false);

    // The popped message returns as a retry, for which the drain waits too.
    await_remaining(&shell, "retries");
    shell.await_messages("%RETRY%popper_popped", 1);
    shell.ok("topic delete %RETRY%popper_popped --yes");
    shell.ok("topic delete popped --yes");
    let received = std::cell::RefCell::new(BTreeSet::new());
    until("the Java broker can be removed", || async {
        let bodies = consume(&shell, "old", &consumer).await;
        received.borrow_mut().extend(bodies);
        let drained = shell.run("broker drain old --wait 4s --quiet-period 2s");
        println!("{}", drained.stdout);
        drained.code == 0
    })
    .await;
    assert_eq!(shell.json("broker show old")["remaining"]["items"], json!([]));

    is_stopping.store(true, Ordering::Relaxed);
    let acknowledged = [producer.join().unwrap(), vec!["timer".to_owned(), "delayed".to_owned()]].concat();
    shell.await_messages("t", acknowledged.len());
    let on_new = consume(&shell, "new", &Consumer::new(&new.brokers[0].address(), "g")).await;
    assert!(!on_new.is_empty());
    assert_eq!(BTreeSet::from_iter(received.take().into_iter().chain(on_new)), BTreeSet::from_iter(acknowledged));
    shell.ok("broker resume old");
    shell.json_when("broker show old", |shown| shown["is_writable"] == true);
}
