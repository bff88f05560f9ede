//! Tests of the content of the audit log.
//!
//! `fixture` is a container with one broker. `fixture.operator` is a client that signs as the user "container", which
//! has all rights. `call_any_code` returns any response, whereas `call` fails unless its code is `SUCCESS`.

use std::fs;

use mqcontainer::{Configuration, Container, StartError};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use serde_json::{Value, json};

use super::setup::{ACL_V2, AccessFixture, request_with_fields};
use crate::support::process::{Process, isolated};
use crate::support::{TestClient, TestResult, broker_table, configuration, create_topic_command, free_port};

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
    fs::write(&not_a_directory, "")?;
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

/// Runs the program with these lines in `[security]`, has it refuse a request that names `topic`, and stops it. Its
/// log goes to the file `log`.
async fn refuse_one_request(dir: &std::path::Path, security: &str, topic: &str) -> TestResult<()> {
    let port = free_port();
    let root = "initAuthenticationUser = '{\"username\":\"root\",\"password\":\"secret\"}'";
    let tables = format!("{}{ACL_V2}\n{root}\n[security]\n{security}", broker_table("a", port));
    fs::write(dir.join("container.toml"), configuration(dir, free_port(), free_port(), &tables))?;
    let mut program = isolated(env!("CARGO_BIN_EXE_mqcontainer"));
    let process = Process::start(program.current_dir(dir).stderr(fs::File::create(dir.join("log"))?))?;
    let client = TestClient::new().signing_as("root", "secret");
    let response = client.call_any_code(&format!("127.0.0.1:{port}"), create_topic_command(topic, "NORMAL", 1)).await?;
    assert_ne!(response.code, 0);
    process.stop()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_line_is_json_and_a_users_text_cannot_control_a_terminal() -> TestResult<()> {
    const TOPIC: &str = "a\u{7f}\u{9b}2J\u{2028}\u{202e}\u{1b}\n";
    let check = |lines: Vec<&str>| {
        assert!(lines.iter().all(|line| line.chars().all(|it| it == ' ' || it.is_ascii_graphic())), "{lines:?}");
        let records: Vec<Value> = lines.iter().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(records.iter().any(|record| record["resources"][0] == format!("Topic:{TOPIC}")), "{lines:?}");
    };
    let dir = tempfile::tempdir()?;
    refuse_one_request(dir.path(), "", TOPIC).await?;
    let log = fs::read_to_string(dir.path().join("log"))?;
    check(log.lines().filter_map(|line| Some(line.split_once("mqcontainer::audit: ")?.1)).collect());

    // A power failure has cut off the last line of the file.
    fs::write(dir.path().join("audit.log"), "{\"repeats\":1}\n{\"time\":\"20")?;
    refuse_one_request(dir.path(), "audit.file = \"audit.log\"", TOPIC).await?;
    let file = fs::read_to_string(dir.path().join("audit.log"))?;
    assert!(file.starts_with("{\"repeats\":1}\n"));
    check(file.lines().collect());
    Ok(())
}
