//! Tests of `doctor` and `support-bundle`. A closed cluster is one that requires credentials.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use mqcontainer_env::{SystemClock, Tasks};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{Client, Connection, Limits, Request, Service, Transport};
use serde_json::{Value, json};

use super::failures::register_dead_broker;
use super::{FAILED, INCOMPLETE, UNHEALTHY, column, one_master};
use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::support::{DEADLINE, TestClient, TestContainer, TestResult, broker_table, configuration, free_port};

/// The option that skips the checks whose result depends on the machine that runs the test.
pub(super) const SKIP_MACHINE_CHECKS: &str = "--skip file-limit,disk,inodes";

/// A consumer of group `g` that reports one subscription.
struct Subscriber(Value);

impl Service for Subscriber {
    fn request(&self, request: Request) {
        let body = json!({ "subscriptionSet": [self.0] }).to_string().into_bytes();
        request.reply.respond(Command { body: body.into(), ..Command::default() });
    }

    fn closed(&self, _connection: &Connection) {}
}

async fn subscribe(broker: &str, client_id: &str, tags: &str) -> TestResult<Client> {
    let subscription = json!({ "topic": "t", "subString": tags });
    let group = json!({ "groupName": "g", "subscriptionDataSet": [subscription] });
    let body = json!({ "clientID": client_id, "consumerDataSet": [group] }).to_string().into_bytes();
    let (transport, clock) = (Transport::new(Limits::default()), Arc::new(SystemClock::new()));
    let service = Arc::new(Subscriber(subscription));
    let client = Client::new(&"consumer".into(), &transport, clock, &Tasks::new(), Some(service));
    let heartbeat = Command { code: request::HEART_BEAT, body: body.into(), ..Command::default() };
    assert_eq!(client.call(broker, heartbeat, DEADLINE).await?.code, 0);
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_without_credentials_are_problems_if_they_listen_on_all_addresses() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let [admin, namesrv] = [free_port(), free_port()];
    let text = configuration(dir.path(), admin, namesrv, &broker_table("a", free_port()));
    let text = text.replace("bindAddress = \"127.0.0.1\"", "bindAddress = \"0.0.0.0\"");
    let running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok("status --wait 60s --brokers 1");
    let report = shell.run(&format!("doctor {SKIP_MACHINE_CHECKS} --json")).expect(UNHEALTHY, "");
    let report: Value = serde_json::from_str(&report)?;
    assert_eq!(column(&report["findings"], "check"), json!(["authentication", "authentication"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_each_problem_and_its_next_step() -> TestResult<()> {
    let (running, shell, broker) = one_master("fileReservedTime = 0\n").await?;
    shell.ok("topic create t --queues 1");
    let _equal_subscribers = (subscribe(&broker, "one", "a||b").await?, subscribe(&broker, "two", "b || a").await?);
    assert_eq!(shell.ok(&format!("doctor {SKIP_MACHINE_CHECKS}")), "Found 0 problems on 1 broker.\n");
    let local: Value = serde_json::from_str(&shell.run("doctor --json").stdout)?;
    assert_eq!(local["not_checked"], json!([]), "the broker's process is on this machine");

    let _different_subscriber = subscribe(&broker, "three\u{1b}[2J", "c").await?;
    shell.ok("send t x --count 2");
    shell.await_messages("t", 2);
    Consumer::new(&broker, "g").commit("t", 1).await;
    let group = shell.ok("group show g");
    assert!(group.contains("t (a||b), only one, two\n") && group.contains("t (c), only three"), "{group}");
    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    let report: Value =
        serde_json::from_str(&shell.run(&format!("doctor {SKIP_MACHINE_CHECKS} --json")).expect(UNHEALTHY, ""))?;
    assert_eq!(
        column(&report["findings"], "check"),
        json!(["health", "address", "subscriptions", "retention"]),
        "{report:#}"
    );
    let text = shell.run(&format!("doctor {SKIP_MACHINE_CHECKS}")).expect(UNHEALTHY, "");
    assert!(text.contains(r"three\u{1b}[2J has") && text.contains("Next step: Set brokerIP1"), "{text}");

    let path = running.file("partial.tar.gz");
    shell.run(&format!("support-bundle -o {}", path.display())).expect(INCOMPLETE, "the archive is incomplete");
    assert!(path.exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_cluster_passes_and_its_bundle_has_no_secret_or_body() -> TestResult<()> {
    let closed = "authenticationEnabled = true\nauthorizationEnabled = true\n\
                  initAuthenticationUser = '{\"username\":\"root\",\"password\":\"hunter2-root\"}'\n\
                  [security]\naccess_key = \"container\"\nsecret_key = \"hunter2-of-the-container\"\n\
                  namesrv.require_credentials = true\n";
    let running = TestContainer::start(&format!("{}{closed}", broker_table("a", free_port()))).await?;
    let shell = Shell::new(&running.namesrv);
    let run_as_root = |line: &str| shell.run(&format!("{line} --access-key root --secret-key hunter2-root"));
    run_as_root("status --wait 60s --brokers 1").ok();
    let refused = shell.run("status").expect(INCOMPLETE, "has refused this user");
    assert!(refused.starts_with("Not checked:") && !refused.contains("ealthy"), "{refused}");
    run_as_root("send orders hunter2-body").ok();
    run_as_root(&format!("doctor {SKIP_MACHINE_CHECKS}")).ok();

    let path = running.file("bundle.tar.gz");
    let line = format!("support-bundle --output {}", path.display());
    assert_eq!(run_as_root(&line).ok(), format!("{}\n", path.display()));
    assert_eq!(path.metadata()?.permissions().mode() & 0o777, 0o600);
    run_as_root(&line).expect(FAILED, "cannot create");
    let mut all = String::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(&path)?)).entries()? {
        entry?.read_to_string(&mut all)?;
    }
    assert!(all.contains(r#""name": "orders""#) && all.contains(r#""brokerName": "a""#), "{all}");
    assert!(!all.contains("hunter2"), "{all}");
    Ok(())
}
