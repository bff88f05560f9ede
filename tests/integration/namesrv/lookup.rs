//! How long lookups wait for a NameServer that does not respond.

use std::time::Duration;

use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::Limits;
use mqcontainer_remoting::lookup::{Answers, Cause, Failure, Lookup};

use super::harness::{DEADLINE, Harness, request};
use crate::support::remoting::{HOLD, Server, until};

async fn respond(server: &Server) {
    until("the query has arrived", || server.service.held() > 0).await;
    server.service.release(1);
}

#[tokio::test]
async fn only_the_first_quick_lookup_waits_for_a_hung_name_server() {
    let (harness, query) = (Harness::new(), request(HOLD, &[]));
    let [hung, healthy] = [(); 2].map(|()| Server::start(Limits::default()));
    let addresses = [&hung, &healthy].map(|server| server.address().to_string());
    let lookup = Lookup::new(&harness.client, &addresses, DEADLINE);
    let check = |answers: Answers<Command>| {
        assert!(answers.value.is_some());
        assert!(matches!(&answers.failures[..], [Failure { address, cause: Cause::Late }] if *address == addresses[0]));
    };
    check(tokio::join!(lookup.quick(&query), respond(&healthy)).0);

    // Paused time does not advance while a task is runnable, so no grace period can end the second lookup.
    let respond_and_stop_time = async {
        respond(&healthy).await;
        tokio::time::pause();
        let started = harness.env.clock.now_millis();
        while u128::from(harness.env.clock.now_millis().abs_diff(started)) < DEADLINE.as_millis() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        answers = lookup.quick(&query) => check(answers),
        () = respond_and_stop_time => panic!("the lookup waits for the hung NameServer again"),
    }
}

#[apply(simulated_test!)]
async fn a_complete_lookup_waits_for_a_slow_name_server() {
    let (harness, query) = (Harness::new(), request(HOLD, &[]));
    let [slow, healthy] = [(); 2].map(|()| Server::start(Limits::default()));
    let addresses = [&slow, &healthy].map(|server| server.address().to_string());
    let lookup = Lookup::new(&harness.client, &addresses, DEADLINE);
    let (answers, ()) = tokio::join!(lookup.complete::<Command>(&query), async {
        respond(&healthy).await;
        // This is twice the grace period of a quick lookup.
        tokio::time::sleep(Duration::from_millis(600)).await;
        respond(&slow).await;
    });
    assert_eq!(answers.answered, 2);
}
