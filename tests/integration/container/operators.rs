//! Operator actions on brokers and their files while an application is running. The application may have to wait, but
//! no acknowledged message may be lost or become unreachable.
//!
//! `Application` sends to and consumes from the named brokers in the background, and checks for lost messages in
//! `finish`.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::application::Application;
use crate::support::child::Child;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, free_port, java_conf, member_tables, until,
};

/// A container whose configuration file an operator edits between runs. Its brokers register with an external
/// NameServer.
struct Host {
    /// The container's directory, or `None` while the container is running and owns it.
    dir: Option<TempDir>,
    admin_and_namesrv_ports: (u16, u16),
}

impl Host {
    fn new(namesrv: &str, tables: &str) -> TestResult<Host> {
        let (dir, admin_and_namesrv_ports) = (tempfile::tempdir()?, (free_port(), free_port()));
        let text = configuration(dir.path(), admin_and_namesrv_ports.0, admin_and_namesrv_ports.1, tables);
        let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{namesrv}\""), 1);
        fs::write(dir.path().join("container.toml"), text)?;
        Ok(Host { dir: Some(dir), admin_and_namesrv_ports })
    }

    async fn start(&mut self) -> TestResult<TestContainer> {
        let dir = self.dir.take().ok_or("the container is already running")?;
        let text = fs::read_to_string(dir.path().join("container.toml"))?;
        let running = TestContainer::from_text(dir, &text, self.admin_and_namesrv_ports, |env| env).await?;
        running.container.settled().await;
        Ok(running)
    }

    async fn stop(&mut self, running: TestContainer) {
        self.dir = Some(running.stop().await);
    }

    /// Replaces the first occurrence of `from` in the configuration file with `to`. Panics if there is none.
    fn edit(&self, from: &str, to: &str) -> TestResult<()> {
        let file = self.dir.as_ref().ok_or("the container must be stopped first")?.path().join("container.toml");
        let text = fs::read_to_string(&file)?;
        assert!(text.contains(from), "{text}");
        Ok(fs::write(file, text.replacen(from, to, 1))?)
    }
}

fn copy_dir(from: &Path, to: &Path) -> TestResult<()> {
    assert!(Command::new("cp").arg("-a").args([from, to]).status()?.success());
    Ok(())
}

#[apply(simulated_test!)]
async fn no_message_is_lost_when_brokers_are_added_moved_and_restarted() -> TestResult<()> {
    let (peer, namesrv) = (TestClient::new(), TestContainer::start("").await?);
    let mut source_host = Host::new(&namesrv.namesrv, &broker_table("moves", free_port()))?;
    let mut target_host = Host::new(&namesrv.namesrv, "")?;
    let (source, target) = (source_host.start().await?, target_host.start().await?);
    let mut application = Application::start(&namesrv.namesrv, &["moves"]);
    application.wait_for_acks("moves", 50).await;

    // Add a broker, then put its `include` line into the configuration file, as the response's remark advises.
    let conf = source.file("added.conf");
    fs::write(&conf, java_conf("added", free_port(), &source.file("store-of-added")))?;
    let remark = peer.add_broker(&source.admin, &conf).await?.remark.unwrap_or_default();
    let (_, line) = remark.split_once("with the line ").ok_or(remark.clone())?;
    let (line, file) = line.split_once(" to ").ok_or("the remark names no file")?;
    let text = fs::read_to_string(file)?;
    fs::write(file, format!("{text}\n[[broker]]\n{line}\n"))?;
    application.add_producers("added");
    application.wait_for_acks("added", 50).await;

    // Move the first broker to the other container. Its store directory and its `[[broker]]` table stay behind.
    assert_eq!(peer.remove_broker(&source.admin, "moves").await?.code, 0);
    copy_dir(&source.file("moves"), &target.file("moves"))?;
    let (port, conf) = (free_port(), target.file("moves.conf"));
    fs::write(&conf, java_conf("moves", port, &target.file("moves")))?;
    assert_eq!(peer.add_broker(&target.admin, &conf).await?.code, 0);
    application.wait_for_acks("moves", 50).await;

    source_host.stop(source).await;
    let source = source_host.start().await?;
    application.wait_for_acks("added", 50).await;
    let (status, body) = source.http_get("/readyz").await?;
    let duplicate_master_text = format!("already has a live master at 127.0.0.1:{port}");
    assert!(status == 503 && body.contains("moves_0 failed") && body.contains(&duplicate_master_text), "{body}");
    application.wait_for_acks("moves", 50).await;
    application.finish().await;
    source.stop().await;
    target.stop().await;
    namesrv.stop().await;
    Ok(())
}

const MASTER: &str = "brokerRole = \"ASYNC_MASTER\"\nbrokerId = 0\n";
const SLAVE: &str = "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n";

/// The roles are swapped twice, so that each broker has replicated from the other.
#[apply(simulated_test!)]
async fn a_master_and_its_slave_swap_roles_by_configuration() -> TestResult<()> {
    let namesrv = TestContainer::start("").await?;
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let mut master = Host::new(&namesrv.namesrv, &(broker_table("a", free_port()) + MASTER))?;
    // After the two swaps, this broker is the slave again.
    let mut slave = Host::new(&namesrv.namesrv, &(broker_table("a", port) + SLAVE))?;
    let (mut running_master, mut running_slave) = (master.start().await?, slave.start().await?);
    let application = Application::start(&namesrv.namesrv, &["a"]);
    for _ in 0..2 {
        application.wait_for_acks("a", 100).await;
        until("the slave has caught up", || async {
            running_slave.http_get("/readyz").await.is_ok_and(|(status, _)| status == 200)
        })
        .await;
        master.stop(running_master).await;
        slave.stop(running_slave).await;
        master.edit(MASTER, SLAVE)?;
        slave.edit(SLAVE, MASTER)?;
        std::mem::swap(&mut master, &mut slave);
        (running_master, running_slave) = (master.start().await?, slave.start().await?);
    }
    application.wait_for_acks("a", 100).await;
    application.finish().await.assert_stored_on("a", &address).await;
    running_slave.stop().await;
    running_master.stop().await;
    namesrv.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_broker_that_every_name_server_refuses_is_not_ready() -> TestResult<()> {
    let security = "[security]\naccess_key = \"node\"\nsecret_key = \"s3cr3t\"\nnamesrv.require_credentials = true\n";
    let namesrv = TestContainer::start(security).await?;
    let mut host = Host::new(&namesrv.namesrv, &broker_table("a", free_port()))?;
    let running = host.start().await?;
    until("the refusal is reported", || async {
        let page = running.http_get("/readyz").await;
        page.is_ok_and(|(status, text)| status == 503 && text.contains("every NameServer refuses the registration"))
    })
    .await;
    host.stop(running).await;
    namesrv.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_shutdown_does_not_warn_about_lost_leadership() -> TestResult<()> {
    let (dir, port, peer) = (tempfile::tempdir()?, free_port(), TestClient::new());
    let (log, leader) = (dir.path().join("log"), format!("127.0.0.1:{port}"));
    let member = member_tables("d", &[port], dir.path()).concat();
    let child = Child::start_with(&format!("{member}[container.log]\nfile = {log:?}\n"))?;
    until("the member is the leader", || async { peer.send(&leader, "T", "m").await.is_ok() }).await;
    assert!(child.stop()?.success());
    let warnings = fs::read_to_string(log)?;
    assert!(!warnings.contains("stepped down as leader"), "{warnings}");
    Ok(())
}
