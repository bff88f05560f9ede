//! ACL 1.0 on a running broker: its files, their reloading, and its response code.
//!
//! `fixture` is a container with one broker, and `fixture.operator` is a client with all rights. `explain` asks the
//! broker whether a user has a right, and why.

use std::fs;
use std::path::Path;

use mqcontainer_protocol::codes::{own, request, response};

use super::explain::explain;
use super::revocation::start_long_poll;
use super::setup::{AccessFixture, User, password, request_with_fields};
use super::stored_messages::offset_of;
use crate::support::{TestResult, create_topic_command, send_command, until};

/// The code with which Java 4.9 refuses a request.
const REFUSED: i32 = response::SYSTEM_ERROR;

fn account(name: &str, topic_permission: &str) -> String {
    format!(
        "accounts:\n- accessKey: {name}\n  secretKey: {}\n  defaultGroupPerm: SUB\n  topicPerms:\n  - T={topic_permission}\n",
        password(name)
    )
}

pub(super) fn settings(dir: &Path) -> String {
    format!("aclEnable = true\nacl.file = {:?}\nacl.directory = {:?}", dir.join("plain_acl.yml"), dir.join("acl"))
}

#[apply(simulated_test!)]
async fn files_are_reloaded_and_an_invalid_one_keeps_the_old_rules() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let (main_file, nested_dir, broker_settings) =
        (dir.path().join("plain_acl.yml"), dir.path().join("acl/team"), settings(dir.path()));
    fs::create_dir_all(&nested_dir)?;
    fs::write(&main_file, account("producer", "PUB"))?;
    fs::write(nested_dir.join("consumer.yaml"), account("consumer", "SUB"))?;
    fs::write(nested_dir.join("ignored.txt"), account("ignored", "PUB"))?;
    let fixture = AccessFixture::start_in(dir, &broker_settings, "").await?;
    let [producer, consumer, ignored] =
        ["producer", "consumer", "ignored"].map(|name| User::new(name, &fixture.broker));
    let unsigned = User::unsigned(&fixture.broker);
    fixture.operator.call(create_topic_command("T", "NORMAL", 1)).await?;
    assert_eq!([consumer.send("T").await, ignored.send("T").await, unsigned.send("T").await], [REFUSED; 3]);
    assert_eq!(
        explain(&consumer, "consumer", ("Topic:T", "Pub"), "").await?.1,
        "the ACL 1.0 account lacks Pub on Topic:T"
    );

    let poll = start_long_poll(&fixture, consumer, request::PULL_MESSAGE, "G").await?;
    fs::write(nested_dir.join("consumer.yaml"), account("consumer", "DENY"))?;
    assert_eq!(poll.await?, None, "the poll's connection is closed");

    fs::write(&main_file, "accounts: [")?;
    fixture.until_metric_is("mqcontainer_acl_files_valid", &[], 0).await;
    assert_eq!([producer.send("T").await, unsigned.send("T").await], [response::SUCCESS, REFUSED]);

    fs::write(&main_file, "globalWhiteRemoteAddresses:\n- 127.0.0.*\n")?;
    until("the address list is loaded", || async { unsigned.send("T").await == response::SUCCESS }).await;
    fixture.until_metric_is("mqcontainer_acl_files_valid", &[], 1).await;
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_broker_without_usable_files_does_not_start() -> TestResult<()> {
    for (content, reason) in [(None, "there is neither"), (Some("accounts: ["), "malformed YAML")] {
        let dir = tempfile::tempdir()?;
        content.map(|content| fs::write(dir.path().join("plain_acl.yml"), content)).transpose()?;
        let broker_settings = settings(dir.path());
        let fixture = AccessFixture::start_in(dir, &broker_settings, "").await?;
        let (status, body) = fixture.running.http_get("/readyz").await?;
        assert!(status == 503 && body.contains(reason), "{body}");
        fixture.stop().await?;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn an_account_views_only_messages_of_its_topics_and_queries_only_its_own_rights() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let accounts = [
        ("consumer", "topicPerms: [T=SUB]"),
        ("stranger", "topicPerms: [Other=SUB]"),
        ("administrator", "admin: true"),
        ("trusted", "admin: true, whiteRemoteAddress: 127.0.0.1"),
    ]
    .map(|(name, keys)| format!("- {{accessKey: {name}, secretKey: {}, {keys}}}\n", password(name)));
    let file = format!("globalWhiteRemoteAddresses: [10.0.0.1]\naccounts:\n{}", accounts.concat());
    fs::write(dir.path().join("plain_acl.yml"), file)?;
    let broker_settings = settings(dir.path());
    let fixture = AccessFixture::start_in(dir, &broker_settings, "").await?;
    let [consumer, stranger, administrator, trusted] =
        ["consumer", "stranger", "administrator", "trusted"].map(|name| User::new(name, &fixture.broker));

    fixture.operator.call(create_topic_command("T", "NORMAL", 1)).await?;
    let offset = offset_of(&fixture.operator.call(send_command("T", None, "body".into())).await?).to_string();
    for (viewer, may_view) in [(&consumer, true), (&administrator, true), (&stranger, false)] {
        let view = request_with_fields(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset)]);
        let viewed = viewer.call_any_code(view).await?;
        assert_eq!([viewed.code == response::SUCCESS, !viewed.body.is_empty()], [may_view; 2], "{viewed:?}");
    }

    // The signature of `trusted` is not verified, so it does not count as an administrator here.
    for caller in [&stranger, &trusted] {
        let fields = [("username", "consumer"), ("resource", "Topic:T"), ("action", "Sub")];
        let refusal = caller.call_any_code(request_with_fields(own::EXPLAIN_ACCESS, &fields)).await?;
        assert_eq!(refusal.code, response::NO_PERMISSION);
    }
    for (user, source_ip, is_allowed, reason) in [
        ("consumer", "", true, "account has Sub"),
        ("stranger", "", false, "account lacks Sub"),
        ("stranger", "10.0.0.1", true, "globalWhiteRemoteAddresses"),
        ("trusted", "", true, "the account's whiteRemoteAddress"),
        ("unknown", "", false, "no such account"),
    ] {
        let answer = explain(&administrator, user, ("Topic:T", "Sub"), source_ip).await?;
        assert!(answer.0 == is_allowed && answer.1.contains(reason), "{user}: {answer:?}");
    }
    fixture.stop().await.map(drop)
}
