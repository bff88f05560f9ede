//! "Close a running cluster without downtime" in `docs/security/README.md`, while stock Java producers send. Each of
//! three containers runs a NameServer and two masters. `RollingClosure.java` describes the producers.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::run::{ClientProgram, jvm};
use crate::server::{Server, skip_with_java_peer};
use crate::support::process::Process;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestResult, broker_table, configuration, free_port};
use crate::toolchain;

fn program(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.current_dir(dir);
    command
}

#[test]
fn slow_no_send_fails_under_the_conditions_of_the_manual() -> TestResult<()> {
    if skip_with_java_peer() {
        return Ok(());
    }
    let Some(java) = toolchain::java() else { return Ok(()) };
    let temporary = tempfile::tempdir()?;
    let dir = temporary.path();
    let namesrv_ports = [(); 3].map(|()| free_port());
    let namesrvs = namesrv_ports.map(|port| format!("127.0.0.1:{port}")).join(";");
    let open_configs = [0, 1, 2].map(|node| {
        let brokers = ["a", "b"].map(|letter| broker_table(&format!("n{node}{letter}"), free_port())).concat();
        let text = configuration(&dir.join(node.to_string()), free_port(), namesrv_ports[node], &brokers);
        text.replacen("[container]", &format!("[container]\nnamesrvAddr = {namesrvs:?}"), 1)
    });
    let start = |node: usize, security: &str| {
        let file = format!("{node}.toml");
        fs::write(dir.join(&file), format!("{}{security}", open_configs[node]))?;
        Process::start(program(dir).args(["--log", "error", "-c", &file]))
    };
    let mut nodes = (0..3).map(|node| start(node, "")).collect::<TestResult<Vec<_>>>()?;
    let shell = Shell::new(&namesrvs);
    shell.ok("status --wait 90s --brokers 6");
    shell.ok("topic create spread --broker n0a --broker n1a --broker n2a");
    shell.ok("topic create dense");

    let secrets = dir.join("secrets");
    let printed = Exited::run(program(dir).args(["secure", "--ca-key", "ca.key"]), b"").ok();
    let mut command = jvm(&java.client_5_5_0);
    command.arg(format!("-Duser.home={}", dir.display()));
    command.args(["-Dtls.test.mode.enable=false", "-Dtls.client.authServer=true"]);
    command.arg("-Dcom.rocketmq.remoting.client.connect.timeout=60000");
    command.arg(format!("-Dtls.client.trustCertPath={}/ca.crt", secrets.display())).args(["RollingClosure", &namesrvs]);
    let mut producers = ClientProgram::start(command, &Server::empty(dir, namesrvs.clone(), Vec::new()));
    // The commands can verify the certificate only when every container has it.
    let mut connection = String::new();
    for stage in ["prepare", "servers", "complete"] {
        for node in 0..3 {
            producers.await_step(&format!("{stage} {node}"), &[]);
            nodes.remove(node).stop()?;
            nodes.insert(node, start(node, &format!("{printed}stage = {stage:?}"))?);
            shell.ok(&format!("status --wait 90s --brokers 6{connection}"));
            producers.confirm_step();
        }
        if stage == "prepare" {
            producers.await_step("user", &[]);
            connection = format!(" --connection {}", secrets.display());
            shell.run_with_input(&format!("user create app --password-file -{connection}"), b"app-secret").ok();
            shell.ok(&format!("acl create app Topic:* Pub{connection}"));
            producers.confirm_step();
        }
    }
    producers.await_step("new password", &[]);
    shell.ok(&format!("user update app --generate-password --keep-old-password 1h{connection}"));
    producers.confirm_step();
    producers.expect_pass(&[]);
    Ok(())
}
