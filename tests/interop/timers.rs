//! Timer messages and their recall, including across a store swap, in which a Java broker and mqcontainer take over the
//! same store directory from each other.

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use mqcontainer_protocol::body::timer::TimerCheckpoint;

use crate::run::{self, ClientProgram};
use crate::server::{self, Broker, Implementation, Server};
use crate::toolchain;

/// Settings with which the timer log spans several files, and Java rolls every timer that is more than 2 s away. To
/// roll a timer is to write it to the commit log again for a later slot of the timer wheel.
const CONF: &str = "recallMessageEnable=true\ntimerRollWindowSlot=2\nmappedFileSizeTimerLog=1024\n";
/// Number of timer and recall messages that the Java test program `TimerSwap` writes between two store swaps, not
/// counting rolled timers.
const RECORDS_PER_STAGE: i64 = 64;

#[test]
fn timers_are_delivered_on_time() {
    let Some(java) = toolchain::java() else { return };
    run::scenarios(java, &server::shared(java), &["timer"]);
}

/// An mqcontainer slave of a Java master is promoted to master. Java then takes over its store, and finally mqcontainer
/// takes it back.
#[test]
fn slow_timers_survive_a_store_swap_with_java() {
    let Some(java) = toolchain::java() else { return };
    let directory = tempfile::tempdir().unwrap();
    let new_dir = || tempfile::tempdir_in(&directory).unwrap().keep();
    let namesrv = Server::java_namesrv(java, &new_dir());
    let master = Broker::replica("broker-a", 0, CONF, directory.path());
    let slave = Broker::replica("broker-a", 1, &format!("{CONF}brokerRole=SLAVE\n"), directory.path());
    let promoted = Broker { store: slave.store.clone(), ..master.clone() };

    let mut server = Server::single_broker(java, Implementation::Java, &new_dir(), &master, &namesrv);
    let mut slave_server = Some(Server::single_broker(java, Implementation::Native, &new_dir(), &slave, &namesrv));
    let mut client = ClientProgram::java(java, &server, "TimerSwap", &[]);
    for (stage, next_implementation) in
        [Implementation::Native, Implementation::Java, Implementation::Native].into_iter().enumerate()
    {
        // The Java program `TimerSwap` tells the test when to stop the broker and when to start the next one.
        client.await_step(&format!("stop {stage}"), &[&server]);
        if next_implementation == Implementation::Native {
            await_checkpoint(&promoted, &server);
            // Kill the Java broker, because the pending timers would become due during its slow graceful shutdown.
            server.kill();
        } else {
            server.stop();
        }
        slave_server.take().into_iter().for_each(Server::stop);
        client.confirm_step();
        client.await_step(&format!("start {}", stage + 1), &[]);
        server = Server::single_broker(java, next_implementation, &new_dir(), &promoted, &namesrv);
        client.confirm_step();
    }
    println!("{}", client.expect_success(&[&server]));
}

/// Waits until the broker's timer checkpoint shows that all timers due at the time of the call have been delivered, and
/// that more than `RECORDS_PER_STAGE` messages of the timer topic have been processed.
fn await_checkpoint(broker: &Broker, server: &Server) {
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let bytes = fs::read(broker.store.join("config/timercheck")).unwrap_or_default();
        let (checkpoint, _) = TimerCheckpoint::decode(&bytes).unwrap_or_default();
        if checkpoint.last_read.0 >= now && checkpoint.queue_offset > RECORDS_PER_STAGE {
            return;
        }
        assert!(Instant::now() < deadline, "{checkpoint:?}\n{}", server.logs());
        std::thread::sleep(Duration::from_millis(100));
    }
}
