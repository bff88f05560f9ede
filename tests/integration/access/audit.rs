//! Tests of the content of the audit log.
//!
//! `fixture` is a container with one broker. `fixture.operator` is a client that signs as the user "container", which
//! has all rights. `call_any_code` returns any response, whereas `call` fails unless its code is `SUCCESS`.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::{Configuration, Container, StartError};
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, request_with_fields};
use crate::support::{TestResult, broker_table, configuration, create_topic_command, free_port};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_and_admin_requests_are_logged_without_secrets() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let ann = fixture.add_user("ann", &[("Topic:T", "Pub,Create")]).await?;
    ann.call(create_topic_command("T", "NORMAL", 1)).await?;
    ann.send("T").await;
    ann.send("Other").await;
    ann.call_any_code(request_with_fields(request::AUTH_DELETE_USER, &[("username", "bob")])).await?;
    let body = b"initAuthenticationUser=secret-of-eve".to_vec().into();
    fixture.operator.call_any_code(Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() }).await?;

    let mut lines = fixture.stop().await?;
    let common = json!({"server": "DefaultCluster_a_0", "authenticated": true, "source": "127.0.0.1"});
    for line in lines.iter_mut().filter_map(|line| line.as_object_mut()) {
        assert!(line.remove("time").is_some_and(|time| time.as_str().is_some_and(|time| time.ends_with('Z'))));
        common.as_object().unwrap().iter().for_each(|(key, value)| assert_eq!(line.remove(key).as_ref(), Some(value)));
    }
    let (cluster, no_entry) =
        ("Cluster:DefaultCluster", "no policy entry matches the resource, the action and the address");
    let allowed = |user, request, resources: &[&str], response| json!({"user": user, "request": request, "resources": resources, "verdict": "allowed", "response": response});
    let refused = |request, resources: &[&str], action| {
        let reason = format!("needs {action}: {no_entry}");
        json!({"user": "ann", "request": request, "resources": resources, "verdict": "refused", "reason": reason})
    };
    let expected = [
        allowed("container", "AUTH_CREATE_USER", &[cluster, "User:ann"], "SUCCESS"),
        allowed("container", "AUTH_UPDATE_ACL", &[cluster, "User:ann"], "SUCCESS"),
        allowed("ann", "UPDATE_AND_CREATE_TOPIC", &["Topic:T"], "SUCCESS"),
        refused("SEND_MESSAGE_V2", &["Topic:Other"], "Pub"),
        refused("AUTH_DELETE_USER", &[cluster, "User:bob"], "Update"),
        allowed("container", "UPDATE_BROKER_CONFIG", &[cluster, "Key:initAuthenticationUser"], "NO_PERMISSION"),
    ];
    assert_eq!(lines, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_audit_file_that_cannot_be_opened_prevents_the_start() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let not_a_directory = dir.path().join("file");
    std::fs::write(&not_a_directory, "")?;
    let file = not_a_directory.join("audit.log");
    let tables = format!("{}\n[security]\naudit.file = {file:?}\n", broker_table("a", free_port()));
    let text = configuration(dir.path(), free_port(), free_port(), &tables);
    let error = Container::launch(Configuration::from_text(&text)?).await.err().ok_or("the container started")?;
    // The match has no wildcard, like one in a user's program, so a new variant fails to compile here first.
    match &error {
        StartError::Port(_) => assert!(error.to_string().contains("check audit.file"), "{error}"),
        StartError::Threads(_)
        | StartError::Http { .. }
        | StartError::NameServer(_)
        | StartError::Proxy(_)
        | StartError::NoBroker(_)
        | StartError::Controller(_) => panic!("{error}"),
    }
    Ok(())
}
