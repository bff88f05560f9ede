//! Connections that ACL 1.0 admits only because of their address.

use std::fs;

use mqcontainer::Credentials;
use mqcontainer_protocol::codes::{request, response};
use serde_json::{Value, json};

use super::acl_v1::settings;
use super::revocation::start_long_poll;
use super::setup::{AccessFixture, User, password};
use crate::support::{TestResult, create_topic_command};

/// Returns the line of an account that has no rights except from `address`.
fn account(name: &str, address: &str) -> String {
    format!("- {{accessKey: {name}, secretKey: {}, whiteRemoteAddress: {address}}}\n", password(name))
}

async fn start(acl_file: &str) -> TestResult<AccessFixture> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("plain_acl.yml"), acl_file)?;
    let broker_settings = settings(dir.path());
    let fixture = AccessFixture::start_in(dir, &broker_settings, "").await?;
    fixture.operator.call(create_topic_command("T", "NORMAL", 1)).await?;
    Ok(fixture)
}

/// Stops the container, and returns the user, `authenticated` and the reason of each disconnection in its audit log.
async fn disconnections(fixture: AccessFixture) -> TestResult<Vec<Value>> {
    let audit = fixture.stop().await?;
    let lines = audit.iter().filter(|line| line["verdict"] == "disconnected");
    Ok(lines.map(|line| json!([line["user"], line["authenticated"], line["reason"]])).collect())
}

#[apply(simulated_test!)]
async fn a_connection_is_closed_when_its_account_no_longer_lists_its_address() -> TestResult<()> {
    let file = |address| format!("accounts:\n{}{}", account("staying", "127.0.0.1"), account("leaving", address));
    let fixture = start(&file("127.0.0.1")).await?;
    let claiming = |name: &str| User::with(Some(Credentials::new(name, "unverified")), &fixture.broker, None);
    let staying = start_long_poll(&fixture, claiming("staying"), request::PULL_MESSAGE, "G1").await?;
    let leaving = start_long_poll(&fixture, claiming("leaving"), request::PULL_MESSAGE, "G2").await?;

    fs::write(fixture.running.dir.path().join("plain_acl.yml"), file("10.0.0.1"))?;
    assert_eq!(leaving.await?, None, "the poll's connection is closed");
    assert_eq!(claiming("leaving").send("T").await, response::SYSTEM_ERROR);
    assert_eq!(claiming("staying").send("T").await, response::SUCCESS);
    assert_eq!(staying.await?, Some(response::SUCCESS));
    assert_eq!(disconnections(fixture).await?, [json!(["leaving", false, "the address is no longer listed"])]);
    Ok(())
}

#[apply(simulated_test!)]
async fn an_unsigned_connection_is_closed_when_its_address_leaves_the_global_list() -> TestResult<()> {
    let fixture = start("globalWhiteRemoteAddresses: [127.0.0.1]\n").await?;
    let poll = start_long_poll(&fixture, User::unsigned(&fixture.broker), request::PULL_MESSAGE, "G").await?;

    // The list of an account admits only the requests that name the account.
    let file = format!("accounts:\n{}", account("another", "127.0.0.1"));
    fs::write(fixture.running.dir.path().join("plain_acl.yml"), file)?;
    assert_eq!(poll.await?, None, "the poll's connection is closed");
    assert_eq!(disconnections(fixture).await?, [json!([null, false, "the address is no longer listed"])]);
    Ok(())
}
