//! What a reload does if the file is wrong, a broker fails, or requests overlap.

use std::net::TcpListener;

use mqcontainer::State;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::container::StartReloadRequest;
use serde_json::{Value, json};

use super::{FAILED, Probe, Site, address, plan_request};
use crate::support::pending_work::commit_offset;
use crate::support::raw_connection::RawConnection;
use crate::support::{TestClient, TestResult, broker_table, free_port, until};

/// Returns the request that starts the plan of the file as it is now.
pub(super) async fn start_request(site: &Site, is_confirmed: bool) -> TestResult<Command> {
    let plan = TestClient::new().call(&site.running.admin, plan_request()).await?;
    let plan: Value = serde_json::from_slice(&plan.body.to_bytes())?;
    let mut start = Command { code: own::START_RELOAD, ..Command::default() };
    StartReloadRequest { plan_id: plan["plan_id"].as_str().unwrap(), is_confirmed }.encode(&mut start.ext);
    Ok(start)
}

async fn refusal(site: &Site, request: Command) -> String {
    TestClient::new().call(&site.running.admin, request).await.unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_embedded_container_refuses_to_restart() -> TestResult<()> {
    let site = Site::start("").await?;
    let restart = Command { code: own::RESTART_CONTAINER, ..start_request(&site, true).await? };
    assert!(refusal(&site, restart).await.contains("cannot restart itself"));
    site.reload("", "--all --restart --yes").expect(FAILED, "--all needs a cluster file");
    site.reload("", "").ok();
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_file_or_store_changes_nothing() -> TestResult<()> {
    let port = free_port();
    let a = broker_table("a", port);
    let site = Site::start(&a).await?;
    let mut probe = Probe::open(port).await?;
    let changed = format!("traceOn = false\n{a}");
    site.reload(&format!("{changed}flushDiskType = \"SYNC\"\n"), "--yes").expect(1, "flushDiskType");
    site.shell.run(&format!("reload --yes --container {}", site.running.admin)).expect(FAILED, "flushDiskType");
    site.reload(&format!("{changed}storePathRootDir = \"DIR/new\"\n"), "--yes").expect(FAILED, "new does not exist");
    let demoted = format!("{a}brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = \"DIR/a-1\"\n");
    site.reload(&demoted, "--yes").expect(FAILED, "a-1 does not exist");
    let renamed = format!("{}storePathRootDir = \"DIR/a\"\n", broker_table("b", port));
    site.reload(&renamed, "--yes").expect(FAILED, "nothing was changed");
    assert_eq!(probe.setting("traceOn").await?, "true");
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmation_applies_only_to_the_plan_that_was_shown() -> TestResult<()> {
    let port = free_port();
    let a = broker_table("a", port);
    let site = Site::start(&a).await?;
    let mut probe = Probe::open(port).await?;
    let user = |password| format!("initAuthenticationUser = '{{\"username\":\"ann\",\"password\":\"{password}\"}}'\n");
    let hours = |hours| format!("fileReservedTime = {hours}\n");
    for (shown, edited) in [(hours(48), hours(1)), (user("sesame-1"), user("sesame-2"))] {
        site.write(&(a.clone() + &shown));
        assert!(refusal(&site, start_request(&site, false).await?).await.contains("not confirmed"));
        let confirmed = start_request(&site, true).await?;
        site.write(&(a.clone() + &edited));
        assert!(refusal(&site, confirmed).await.contains("changed since the plan was made"));
    }
    assert_eq!(probe.setting("fileReservedTime").await?, "72");
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_start_stops_the_restarts_until_the_file_is_corrected() -> TestResult<()> {
    let [port_a, port_b, taken] = [(); 3].map(|()| free_port());
    let _other_program = TcpListener::bind(address(taken))?;
    let tables = |defaults: &str, port| [defaults, &broker_table("a", port), &broker_table("b", port_b)].concat();
    let site = Site::start(&tables("", port_a)).await?;
    let mut probe = Probe::open(port_b).await?;
    for _attempt in 0..2 {
        let exited = site.reload(&tables("enableLmq = true\n", taken), "--yes");
        assert!(exited.stderr.contains("another process uses it"), "{exited:?}");
        exited.expect(FAILED, "skipped the remaining 2 changes");
        assert_eq!(probe.setting("enableLmq").await?, "false");
    }
    assert!(site.shell.run("status").stdout.contains("reload again to: restart "));

    site.reload(&tables("enableLmq = true\n", port_a), "--yes").ok();
    for port in [port_a, port_b] {
        assert_eq!(Probe::open(port).await?.setting("enableLmq").await?, "true");
    }
    assert_eq!(site.await_healthy(2)["warnings"], json!([]));
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_outlives_its_caller_excludes_others_and_ends_at_a_shutdown() -> TestResult<()> {
    let [controller, unused, port, later_port] = [(); 4].map(|()| free_port());
    let tables = |controller_port: u16, defaults: &str| {
        format!(
            "{defaults}{}enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{controller_port}\"\n{}\
             [controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{controller}\"\ncontrollerStorePath = \"DIR/c\"\n",
            broker_table("a", port),
            broker_table("b", later_port)
        )
    };
    let site = Site::start(&tables(controller, "")).await?;
    site.running.container.ready().await?;
    let mut later = Probe::open(later_port).await?;
    // Without its Controller, `a` never gets ready, so the reload keeps waiting for it.
    site.write(&tables(unused, "enableLmq = true\n"));
    let start = start_request(&site, true).await?;
    let mut caller = RawConnection::connect(&site.running.admin).await?;
    assert_eq!(caller.call(&start).await?.code, response::SUCCESS);
    drop(caller);
    until("a has restarted", || async {
        let setting = async { Probe::open(port).await?.setting("enableLmq").await };
        setting.await.is_ok_and(|value| value == "true")
    })
    .await;
    for request in [start, plan_request()] {
        assert!(refusal(&site, request).await.contains("another reload is running"));
    }
    let client = TestClient::new();
    let added = client.add_broker(&site.running.admin, &site.running.file("c.conf")).await?;
    for response in [added, client.remove_broker(&site.running.admin, "b").await?] {
        assert!(response.remark.unwrap().contains("a reload is running"));
    }
    assert_eq!(later.setting("enableLmq").await?, "false");

    assert_eq!(site.running.container.shutdown().await, [""; 0]);
    for port in [port, later_port] {
        drop(TcpListener::bind(address(port))?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_admin_port_needs_the_credentials_and_every_reload_is_audited() -> TestResult<()> {
    for is_closed in [true, false] {
        let a = broker_table("a", free_port());
        let security = format!(
            "[security]\naccess_key = \"ops\"\nsecret_key = \"sesame-1\"\nadmin.require_credentials = {is_closed}\n\
             audit.file = \"DIR/audit.log\"\n"
        );
        let site = Site::start(&(a.clone() + &security)).await?;
        let changed =
            format!("{a}initAuthenticationUser = '{{\"username\":\"u\",\"password\":\"sesame-2\"}}'\n{security}");
        if is_closed {
            site.write(&changed);
            let line = format!("reload --yes --container {}", site.running.admin);
            site.shell.run(&line).expect(FAILED, "container's credentials");
            site.shell.run(&format!("{line} --access-key ops --secret-key wrong")).expect(FAILED, "container's cred");
        }
        let printed = site.reload(&changed, "--yes").ok();
        assert!(printed.contains("initAuthenticationUser <hidden>") && !printed.contains("sesame"), "{printed}");

        let dir = site.running.stop().await;
        let audit = std::fs::read_to_string(dir.path().join("audit.log"))?;
        let step: Value = serde_json::from_str(audit.lines().find(|line| line.contains("Step:restart")).unwrap())?;
        assert_eq!(step["user"], json!(is_closed.then_some("ops")), "an unverified name is not recorded");
        assert_eq!(step["resources"][1], "Key:initAuthenticationUser");
        assert_eq!(audit.contains("\"refused\""), is_closed);
        assert!(audit.contains("Risks:confirmed") && !audit.contains("sesame"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_audit_log_has_refused_reloads_and_no_unverified_user() -> TestResult<()> {
    let tables = broker_table("a", free_port())
        + "[security]\naccess_key = \"ops\"\nsecret_key = \"sesame-1\"\nadmin.require_credentials = true\n\
           admin.unsigned_addresses = \"127.0.0.1\"\naudit.file = \"DIR/audit.log\"\n";
    let site = Site::start(&tables).await?;
    let line = format!("reload --container {} --access-key ops --secret-key wrong", site.running.admin);
    site.shell.ok(&line);
    site.write(&format!("flushDiskType = \"sesame-2\"\n{tables}"));
    site.shell.run(&line).expect(FAILED, "flushDiskType");

    let dir = site.running.stop().await;
    let audit = std::fs::read_to_string(dir.path().join("audit.log"))?;
    let records = audit.lines().filter(|line| line.contains("\"RELOAD\""));
    let records = Value::Array(records.map(serde_json::from_str).collect::<Result<_, _>>()?);
    assert_eq!(super::column(&records, "verdict"), json!(["allowed", "refused"]));
    assert_eq!(super::column(&records, "authenticated"), json!([false, false]));
    assert!(audit.contains("Risks:none") && !audit.contains("sesame"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_broker_is_compared_with_its_last_settings() -> TestResult<()> {
    let port = free_port();
    let a = broker_table("a", port);
    let site = Site::start(&a).await?;
    let body = b"fileReservedTime=100".to_vec().into();
    let update = Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() };
    TestClient::new().call(&address(port), update).await?;
    let status = || site.running.container.brokers().remove(0);
    let State::Serving(serving) = status().state else { panic!("the broker does not serve") };
    serving.handle.stop().await;
    until("a has failed", || async { status().restarts > 0 || matches!(status().state, State::Failed { .. }) }).await;
    site.reload(&a, "").expect(FAILED, "fileReservedTime 100 -> 72");
    site.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_fails_if_the_broker_cannot_save_its_data() -> TestResult<()> {
    let ports = [free_port(), free_port()];
    let site = Site::start(&(broker_table("a", ports[0]) + &broker_table("b", ports[1]))).await?;
    site.await_healthy(2);
    site.shell.ok("topic create t --queues 1");
    site.shell.ok("group create g");
    let client = TestClient::new();
    for (name, port) in ["a", "b"].into_iter().zip(ports) {
        client.send(&address(port), "t", "m").await?;
        // With a file in place of the directory, no table can be written.
        let tables = site.running.file(name).join("config");
        std::fs::rename(&tables, tables.with_extension("moved"))?;
        std::fs::write(&tables, "")?;
        commit_offset(&client, &address(port), 1).await?;
    }
    let remove = format!("broker remove a --yes --container {}", site.running.admin);
    site.shell.run(&remove).expect(FAILED, "could not save all its data");
    site.reload("", "--yes").expect(FAILED, "could not save all its data");
    site.reload("", "--yes").ok();
    assert_eq!(site.brokers(), [""; 0]);
    site.running.stop().await;
    Ok(())
}
