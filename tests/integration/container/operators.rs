//! What operators do to brokers and their files while an application works: it may wait, but nothing it was told is stored gets lost or out of sight.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::application::Application;
use crate::child::Child;
use crate::support::{Outcome, Peer, Running, broker_table, configuration, free_port, java_conf, member_tables, until};

/// A container whose file an operator edits. It registers at a NameServer elsewhere.
struct Host {
    /// None while it runs.
    folder: Option<TempDir>,
    own: (u16, u16),
}

impl Host {
    fn new(namesrv: &str, tables: &str) -> Outcome<Host> {
        let (folder, own) = (tempfile::tempdir()?, (free_port(), free_port()));
        let text = configuration(folder.path(), own.0, own.1, tables);
        let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{namesrv}\""), 1);
        fs::write(folder.path().join("container.toml"), text)?;
        Ok(Host { folder: Some(folder), own })
    }

    async fn start(&mut self) -> Outcome<Running> {
        let folder = self.folder.take().ok_or("it runs")?;
        let text = fs::read_to_string(folder.path().join("container.toml"))?;
        let running = Running::from_text(folder, &text, self.own, |env| env).await?;
        running.container.settled().await;
        Ok(running)
    }

    async fn stop(&mut self, running: Running) {
        self.folder = Some(running.stop().await);
    }

    /// Writes something else in the place of these words, which must be there.
    fn edit(&self, from: &str, to: &str) -> Outcome<()> {
        let file = self.folder.as_ref().ok_or("it runs")?.path().join("container.toml");
        let text = fs::read_to_string(&file)?;
        assert!(text.contains(from), "{text}");
        Ok(fs::write(file, text.replacen(from, to, 1))?)
    }
}

fn copy(from: &Path, to: &Path) -> Outcome<()> {
    assert!(Command::new("cp").arg("-a").args([from, to]).status()?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_come_go_and_move_and_their_containers_start_again() -> Outcome<()> {
    let (peer, names) = (Peer::new(), Running::start("").await?);
    let mut here = Host::new(&names.namesrv, &broker_table("moves", free_port()))?;
    let mut there = Host::new(&names.namesrv, "")?;
    let (first, second) = (here.start().await?, there.start().await?);
    let mut application = Application::start(&names.namesrv, &["moves"]);
    application.goes_on("moves", 50).await;

    // One is added. Its line goes into the file as the answer says.
    let conf = first.file("added.conf");
    fs::write(&conf, java_conf("added", free_port(), &first.file("store-of-added")))?;
    let told = peer.add_broker(&first.admin, &conf).await?.remark.unwrap_or_default();
    let (_, line) = told.split_once("with the line ").ok_or(told.clone())?;
    let (line, file) = line.split_once(" to ").ok_or("no file")?;
    let text = fs::read_to_string(file)?;
    fs::write(file, format!("{text}\n[[broker]]\n{line}\n"))?;
    application.uses("added");
    application.goes_on("added", 50).await;

    // The other one moves, and its folder and its table stay behind.
    assert_eq!(peer.remove_broker(&first.admin, "moves").await?.code, 0);
    copy(&first.file("moves"), &second.file("moves"))?;
    let (port, conf) = (free_port(), second.file("moves.conf"));
    fs::write(&conf, java_conf("moves", port, &second.file("moves")))?;
    assert_eq!(peer.add_broker(&second.admin, &conf).await?.code, 0);
    application.goes_on("moves", 50).await;

    here.stop(first).await;
    let first = here.start().await?;
    application.goes_on("added", 50).await;
    let (status, page) = first.page("/readyz").await?;
    let lives_there = format!("a master already, which lives at 127.0.0.1:{port}");
    assert!(status == 503 && page.contains("moves_0 failed") && page.contains(&lives_there), "{page}");
    application.goes_on("moves", 50).await;
    application.finish().await;
    first.stop().await;
    second.stop().await;
    names.stop().await;
    Ok(())
}

const MASTER: &str = "brokerRole = \"ASYNC_MASTER\"\nbrokerId = 0\n";
const SLAVE: &str = "brokerRole = \"SLAVE\"\nbrokerId = 1\nslaveReadEnable = true\n";

/// Back again, too: each has then followed the other one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_and_its_slave_change_places_in_their_files() -> Outcome<()> {
    let names = Running::start("").await?;
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let mut master = Host::new(&names.namesrv, &(broker_table("a", free_port()) + MASTER))?;
    // After two changes it is the slave again.
    let mut slave = Host::new(&names.namesrv, &(broker_table("a", port) + SLAVE))?;
    let (mut leads, mut follows) = (master.start().await?, slave.start().await?);
    let application = Application::start(&names.namesrv, &["a"]);
    for _ in 0..2 {
        application.goes_on("a", 100).await;
        until("the slave follows", || async { follows.page("/readyz").await.is_ok_and(|(status, _)| status == 200) })
            .await;
        master.stop(leads).await;
        slave.stop(follows).await;
        master.edit(MASTER, SLAVE)?;
        slave.edit(SLAVE, MASTER)?;
        std::mem::swap(&mut master, &mut slave);
        (leads, follows) = (master.start().await?, slave.start().await?);
    }
    application.goes_on("a", 100).await;
    application.finish().await.is_at("a", &address).await;
    follows.stop().await;
    leads.stop().await;
    names.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_stopped_does_not_warn_of_it() -> Outcome<()> {
    let (folder, port, peer) = (tempfile::tempdir()?, free_port(), Peer::new());
    let (log, leader) = (folder.path().join("log"), format!("127.0.0.1:{port}"));
    let member = member_tables("d", &[port], folder.path()).concat();
    let child = Child::start_with(&format!("{member}[container.log]\nfile = {log:?}\n"))?;
    until("it leads", || async { peer.send(&leader, "T", "m").await.is_ok() }).await;
    assert!(child.stop()?.success());
    let warnings = fs::read_to_string(log)?;
    assert!(!warnings.contains("leads no more"), "{warnings}");
    Ok(())
}
