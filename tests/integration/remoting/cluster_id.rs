//! Tests of the comparison of cluster ids when a connection begins.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_env::{Clock, ClusterId, SystemClock, Tasks};
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{CallError, Client, Limits, Transport, TransportSecurity};

use crate::support::remoting::*;

fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock::new())
}

fn transport(id: Option<&str>) -> Arc<Transport> {
    let security = TransportSecurity::default().with_cluster_id(id.map(|id| ClusterId::new(id, &clock())));
    Transport::with_security(Limits::default(), security)
}

fn client(transport: &Arc<Transport>) -> Client {
    Client::new(&owner(), transport, clock(), &Tasks::new(), None)
}

fn refusals(transport: &Transport) -> u64 {
    transport.security.cluster_id().unwrap().refusals()
}

fn with_remark(remark: Option<&str>, command: Command) -> Command {
    Command { remark: remark.map(str::to_owned), ..command }
}

#[tokio::test]
async fn requests_arrive_unchanged_unless_both_sides_have_different_ids() {
    for (ours, theirs) in [(Some("prod"), Some("prod")), (Some("prod"), None), (None, Some("prod"))] {
        for remark in [None, Some("forwarded for 127.0.0.9")] {
            let server = Server::start_on(transport(theirs), None);
            let client = client(&transport(ours));
            let connection = client.connect(&server.address().to_string()).await.unwrap();
            connection.push(with_remark(remark, request(HOLD, 0, b""))).unwrap();
            connection.call(request(ECHO, 0, b""), DEADLINE).await.unwrap();
            assert_eq!(server.service.held.lock().unwrap()[0].command.remark.as_deref(), remark);
            assert_eq!(server.service.oneways.load(Ordering::SeqCst), 1);
        }
    }
}

#[tokio::test]
async fn another_cluster_executes_no_request_and_both_sides_learn_why() {
    for remark in [None, Some("forwarded for 127.0.0.9")] {
        let (server, ours) = (Server::start_on(transport(Some("staging")), None), transport(Some("prod")));
        let (client, address) = (client(&ours), server.address().to_string());
        let connection = client.connect(&address).await.unwrap();
        connection.push(with_remark(remark, request(HOLD, 0, b""))).unwrap();
        let refused = connection.call(request(HOLD, 0, b""), DEADLINE).await;
        assert!(matches!(refused, Err(CallError::Closed(_))), "{refused:?}");
        assert_eq!(server.service.held(), 0);
        assert_eq!((refusals(&ours), refusals(&server.transport)), (1, 1));

        let next = client.call(&address, request(ECHO, 0, b""), DEADLINE).await.unwrap_err().to_string();
        assert!(next.contains(r#"has cluster.id "staging", and this one has "prod""#), "{next}");
        server.assert_serves_new_client().await;
    }
}

/// Java and older releases execute whatever arrives, so an announcement must be no request of its own.
#[tokio::test]
async fn only_the_remark_of_the_first_request_differs_on_the_wire() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(&transport(Some("prod")));
    let connection = client.connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
    let mut server = Peer::from(listener.accept().await.unwrap().0);
    for expected in [Some("cluster.id=prod"), None] {
        connection.push(request(ECHO, 0, b"")).unwrap();
        let received = server.receive().await.unwrap();
        assert_eq!((received.code, received.remark.as_deref()), (ECHO, expected));
    }
}
