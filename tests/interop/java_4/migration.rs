//! "Migrate without stopping" of the manual, from a DLedger group of RocketMQ 4.9 to one of mqcontainer.

use std::path::Path;

use crate::run::{self, ClientProgram};
use crate::server::{Broker, Server, free_ports};
use crate::support::shell::Shell;
use crate::toolchain;

/// Returns the three members of a DLedger group.
fn members(name: &'static str, settings: &str, directory: &Path) -> Vec<Broker> {
    let peers = [0, 1, 2].map(|id| format!("n{id}-127.0.0.1:{}", free_ports(&[0]))).join(";");
    let common = format!("enableDLegerCommitLog=true\ndLegerGroup={name}\ndLegerPeers={peers}\n{settings}");
    (0..3).map(|id| Broker::replica(name, id, &format!("{common}\ndLegerSelfId=n{id}"), directory)).collect()
}

fn await_every_kind(application: &mut ClientProgram, broker: &str, server: &Server) {
    for kind in ["plain", "delayed", "transactional", "retried"] {
        let line = format!("CONSUMED {kind} FROM {broker}");
        application.await_output(&line, &[server], |output| output.contains(&line));
    }
}

#[test]
fn slow_a_dledger_group_is_replaced_under_load() {
    let Some(release) = toolchain::java_release(super::VERSION) else { return };
    let [namesrv_dir, old_dir, new_dir] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let namesrv = Server::namesrv_of_release(&release, namesrv_dir.path());
    let mut old = Server::empty(old_dir.path(), namesrv.namesrv.clone(), Vec::new());
    old.add_brokers_of_release(&release, members("old", "transactionCheckInterval=2000", old_dir.path()));
    let shell = Shell::new(&namesrv.namesrv);
    shell.ok("status --wait 10m --brokers 3");
    shell.ok("mqadmin updateTopic -c DefaultCluster -t orders -r 2 -w 2");
    shell.ok("group create billing --max-retries 7");
    let command = run::command(&release, &old, "Migrating", &["orders", "billing"], &[run::FAST_REBALANCE]);
    let mut application = ClientProgram::start(command, &old);
    await_every_kind(&mut application, "old", &old);

    let new = Server::native(new_dir.path(), members("new", "", new_dir.path()), Some(&namesrv.namesrv));
    shell.ok("status --wait 10m --brokers 6");
    shell.ok("definitions copy --to new");
    assert_eq!(shell.ok("broker drain old --wait 5m --quiet-period 5s").trim(), "old can be removed.");
    old.kill();

    await_every_kind(&mut application, "new", &new);
    shell.json_when("broker list", |brokers| brokers.as_array().unwrap().len() == 3);
    shell.ok("status --wait 10m --brokers 3");
    assert_eq!(shell.json("group show billing")["max_retries"], 7);
    application.confirm_step();
    application.expect_pass(&[&old, &new]);
}
