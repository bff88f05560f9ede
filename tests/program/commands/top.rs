//! Tests of `top`. tmux provides the pseudo-terminal and interprets what is written to it.

use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

use super::{FAILED, column, one_master};
use crate::support::consumer::Consumer;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestResult, free_port, skip, until};

/// Runs `top` twice, and reports after each run how it ended and whether the terminal's modes are as before.
const SCRIPT: &str = r#"modes=$(stty -g)
for run in 1 2; do
    sh -c 'echo $$ > pid; exec "$0" top --interval 100ms --timeout 60s' "$1"
    code=$?
    [ "$(stty -g)" = "$modes" ] && echo "run $run: code $code, modes restored"
    read line
done"#;

/// A tmux server of its own, with one window.
struct Terminal(TempDir);

impl Terminal {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("tmux");
        command.args(["-f", "/dev/null", "-S", "socket"]).args(arguments).current_dir(self.0.path());
        command
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        Exited::run(&mut self.command(arguments), b"").ok()
    }

    /// Sends a signal to the running `top`.
    fn signal(&self, signal: Signal) -> TestResult<()> {
        let pid = std::fs::read_to_string(self.0.path().join("pid"))?.trim().parse()?;
        Ok(kill_process(Pid::from_raw(pid).unwrap(), signal)?)
    }

    async fn wait_for_text(&self, text: &str) {
        until(text, || async { self.tmux(&["capture-pane", "-p"]).contains(text) }).await;
    }

    async fn assert_restored(&self, run: u8) {
        self.wait_for_text(&format!("run {run}: code 0, modes restored")).await;
        // The alternate screen is off and the cursor is visible.
        assert_eq!(self.tmux(&["display-message", "-p", "#{alternate_on} #{cursor_flag}"]), "0 1\n");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _has_exited = self.command(&["kill-server"]).output();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn top_reacts_to_cluster_changes_key_presses_and_resizes_and_restores_the_terminal() -> TestResult<()> {
    if Command::new("tmux").arg("-V").output().is_err() {
        skip("tmux is not installed");
        return Ok(());
    }
    let (running, shell, broker) = one_master("").await?;
    let (terminal, namesrv) = (Terminal(tempfile::tempdir()?), format!("NAMESRV_ADDR={}", running.namesrv));
    let program = ["env", "-i", &namesrv, "sh", "-c", SCRIPT, "sh", env!("CARGO_BIN_EXE_mqcontainer")];
    terminal.tmux(&[&["new-session", "-d", "-x", "120", "-y", "20"], &program[..]].concat());
    terminal.wait_for_text(&broker).await;

    terminal.tmux(&["send-keys", "Tab"]);
    terminal.wait_for_text("0 of 0").await;
    for topic in ["first", "second", "third"] {
        shell.ok(&format!("topic create {topic}"));
    }
    terminal.wait_for_text("3 of 3").await;
    terminal.tmux(&["resize-window", "-x", "60", "-y", "5"]);
    terminal.wait_for_text("2 of 3").await;
    terminal.tmux(&["send-keys", "End"]);
    terminal.wait_for_text("third").await;
    terminal.tmux(&["resize-window", "-x", "1", "-y", "1"]);
    terminal.tmux(&["resize-window", "-x", "120", "-y", "20"]);

    let consumer = Consumer::new(&broker, "billing");
    consumer.subscribe("id\u{1b}]2;x\u{7}\n", &["first"]).await;
    terminal.tmux(&["send-keys", "3"]);
    terminal.wait_for_text("billing").await;
    terminal.tmux(&["send-keys", "4"]);
    terminal.wait_for_text(r"id\u{1b}]2;x\u{7}\n").await;
    // The stopped process receives the resize and the key at once, and must not lose the key.
    terminal.signal(Signal::STOP)?;
    terminal.signal(Signal::WINCH)?;
    terminal.tmux(&["send-keys", "q"]);
    terminal.signal(Signal::CONT)?;
    terminal.assert_restored(1).await;

    terminal.tmux(&["send-keys", "Enter"]);
    terminal.wait_for_text(&broker).await;
    let _store = running.stop().await;
    terminal.wait_for_text("cannot update: no NameServer is reachable").await;
    terminal.signal(Signal::TERM)?;
    terminal.assert_restored(2).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_terminal_top_prints_one_view() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell.ok("topic create t");
    let printed = shell.ok("top");
    assert!(printed.contains(&broker) && !printed.contains('\u{1b}'), "{printed}");
    assert_eq!(column(&shell.json("top topics"), "name"), json!(["t"]));
    let unreachable = format!("127.0.0.1:{}", free_port());
    Shell::new(&unreachable).run("top").expect(FAILED, &unreachable);
    Ok(())
}
