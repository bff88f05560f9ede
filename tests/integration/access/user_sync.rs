//! What a master and a slave check before they exchange users with SYNC_USERS.

use std::sync::Arc;

use mqcontainer::Credentials;
use mqcontainer_env::mailbox::{self, Receiver, Sender};
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::access::SyncUsersResponse;
use mqcontainer_remoting::{self as remoting, Connection, Limits, Request, Service, Transport};

use super::setup::{ACL_V2, AccessFixture, CONTAINER, User, password, request_with_fields};
use crate::namesrv::harness::registration_body;
use crate::support::{DEADLINE, TestResult, broker_table, free_port};

/// Builds the request of a slave that has no users.
fn sync_request(cluster: &str, broker: &str) -> Command {
    let names = [("clusterName", cluster), ("brokerName", broker), ("brokerId", "1")];
    request_with_fields(own::SYNC_USERS, &[names, [("nonce", "1"), ("digest", "none"), ("revision", "0")]].concat())
}

/// A master that leaves the responses to SYNC_USERS to the test, and fails every other request.
struct FakeMaster(Sender<Request>);

impl Service for FakeMaster {
    fn request(&self, request: Request) {
        if request.command.code == own::SYNC_USERS {
            drop(self.0.try_send(request));
        } else {
            request.reply.respond(Command { code: response::SYSTEM_ERROR, ..Command::default() });
        }
    }

    fn closed(&self, _: &Connection) {}
}

/// Registers a fake master of the broker `g`, and returns the SYNC_USERS requests that it receives.
async fn start_fake_master(fixture: &AccessFixture, namesrv: &User) -> TestResult<Receiver<Request>> {
    let (sender, requests) = mailbox::bounded(16);
    let listener = remoting::bind(([127, 0, 0, 1], 0).into(), 16)?;
    let address = listener.local_addr().to_string();
    let transport = Transport::new(Limits::default());
    listener.serve(&"master".into(), Arc::new(FakeMaster(sender)), &transport, &fixture.running.env.tasks);
    let names = [("clusterName", "DefaultCluster"), ("brokerName", "g"), ("brokerId", "0")];
    let fields = [&names[..], &[("brokerAddr", &*address), ("haServerAddr", &*address)]].concat();
    let body = registration_body(1, &["T", "U"]).encode().into();
    namesrv.call(Command { body, ..request_with_fields(request::REGISTER_BROKER, &fields) }).await?;
    Ok(requests)
}

/// Returns the credentials with which a master signs its response to the request with this nonce.
fn response_credentials(nonce: &str) -> Credentials {
    Credentials::new(CONTAINER, format!("{}\0response {nonce}", password(CONTAINER)))
}

#[apply(simulated_test!)]
async fn a_master_gives_its_users_only_to_a_broker_of_its_own_group() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.add_user("ann", &[]).await?;
    for (cluster, broker) in [("DefaultCluster", "b"), ("OtherCluster", "a")] {
        let refusal = fixture.operator.call_any_code(sync_request(cluster, broker)).await?;
        assert!(refusal.code == response::SYSTEM_ERROR && refusal.body.is_empty(), "{refusal:?}");
    }
    let users = fixture.operator.call(sync_request("DefaultCluster", "a")).await?.body.to_bytes();
    assert!(String::from_utf8_lossy(&users).contains("\"ann\""), "{users:?}");
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_slave_takes_users_only_from_a_response_that_is_signed_for_its_request() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.add_user("ann", &[]).await?;
    let users = fixture.operator.call(sync_request("DefaultCluster", "a")).await?.body.to_bytes();
    let mut unsigned = Command { body: users.into(), ..Command::default() };
    SyncUsersResponse { session: 1, revision: 1, digest: "master" }.encode(&mut unsigned.ext);
    let signed_for = |nonce: &str| {
        let mut signed = unsigned.clone();
        response_credentials(nonce).sign(&mut signed);
        signed
    };

    // The NameServer keeps a registration only while its connection is open.
    let namesrv = User::new(CONTAINER, &fixture.running.namesrv);
    let mut requests = start_fake_master(&fixture, &namesrv).await?;
    let mut next_request = async || tokio::time::timeout(DEADLINE, requests.recv()).await.unwrap().unwrap();
    let tables = format!(
        "{}brokerId = 1\nbrokerRole = \"SLAVE\"\n{ACL_V2}[security]\naccess_key = \"{CONTAINER}\"\nsecret_key = \"{}\"\n",
        broker_table("g", free_port()),
        password(CONTAINER)
    );
    let slave = fixture.running.start_peer(&tables, |env| env).await?;

    // Each request has the digest of the users that the slave has saved.
    let digest_of = |request: &Request| request.command.ext.get("digest").unwrap().to_owned();
    let mut pending = next_request().await;
    let digest_without_users = digest_of(&pending);
    for invalid in [unsigned.clone(), signed_for("of another request")] {
        pending.reply.respond(invalid);
        pending = next_request().await;
        assert_eq!(digest_of(&pending), digest_without_users);
    }
    let valid = signed_for(pending.command.ext.get("nonce").unwrap());
    pending.reply.respond(valid);
    assert_ne!(digest_of(&next_request().await), digest_without_users);
    slave.stop().await;
    fixture.stop().await.map(drop)
}
