//! Timers and their recall, also while a store changes hands.

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mqcontainer::protocol::body::timer::TimerCheckpoint;

use crate::run::{self, Running};
use crate::server::{self, Broker, Peer, Server};
use crate::toolchain;

/// Java rolls every timer that waits for more than 2 s, and the timer log has several files.
const CONF: &str = "recallMessageEnable=true\ntimerRollWindowSlot=2\nmappedFileSizeTimerLog=1024\n";
/// Timers and recalls of one stage of TimerSwap, before any is rolled.
const RECORDS: i64 = 64;

#[test]
fn timers_come_at_their_time() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["timer"]);
}

/// Our slave of a Java master is made master; Java goes on with its store, and we with what Java leaves.
#[test]
fn timers_change_hands_with_their_store() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let folder = || tempfile::tempdir_in(&directory).unwrap().keep();
    let namesrv = Server::java_namesrv(java, &folder());
    let master = Broker::replica("broker-a", 0, CONF, directory.path());
    let slave = Broker::replica("broker-a", 1, &format!("{CONF}brokerRole=SLAVE\n"), directory.path());
    let promoted = Broker { store: slave.store.clone(), ..master.clone() };

    let mut server = Server::member(java, Peer::Java, &folder(), &master, &namesrv);
    let mut following = Some(Server::member(java, Peer::Ours, &folder(), &slave, &namesrv));
    let mut client = Running::java(java, &server, "TimerSwap", &[]);
    for (stage, next) in [Peer::Ours, Peer::Java, Peer::Ours].into_iter().enumerate() {
        client.wants(&format!("stop {stage}"), &[&server]);
        if next == Peer::Ours {
            await_checkpoint(&promoted, &server);
            // Its ordered stop would outlast the timers.
            server.kill();
        } else {
            server.stop();
        }
        following.take().into_iter().for_each(Server::stop);
        client.done();
        client.wants(&format!("start {}", stage + 1), &[]);
        server = Server::member(java, next, &folder(), &promoted, &namesrv);
        client.done();
    }
    println!("{}", client.succeeds(&[&server]));
}

/// Waits until a store says that all is delivered that was due by now.
fn await_checkpoint(broker: &Broker, server: &Server) {
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let bytes = fs::read(broker.store.join("config/timercheck")).unwrap_or_default();
        let (checkpoint, _) = TimerCheckpoint::decode(&bytes).unwrap_or_default();
        if checkpoint.last_read.0 >= now && checkpoint.queue_offset > RECORDS {
            return;
        }
        assert!(Instant::now() < deadline, "{checkpoint:?}\n{}", server.logs());
        std::thread::sleep(Duration::from_millis(100));
    }
}
