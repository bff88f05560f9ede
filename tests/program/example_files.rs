//! Starts each configuration file of `examples/`, and runs the commands that read a cluster file.

use crate::support::hosts::Hosts;
use crate::support::shell::Exited;

fn start_and_use(example: &str, names: &[&str], replicas: usize) -> Hosts {
    let mut hosts = Hosts::from_example(example);
    if example == "dledger" {
        // A stall of the machine must not cause an election between two commands.
        hosts.edit("defaults.raft.election_timeout_millis = '3000;4000'");
    }
    hosts.start(names);
    hosts.await_health(replicas);
    hosts.run("topic create orders").ok();
    hosts.run("send orders hello").ok();
    assert_eq!(hosts.run("read orders --follow --count 1").ok(), "hello\n");
    hosts
}

#[test]
fn one_broker() {
    start_and_use("single", &["a"], 1).run_on("a", "check").expect(1, "--host needs a cluster file");
}

#[test]
fn crossed_masters_and_slaves() {
    const DIFFERENCE: &str = "cluster files differ: one version runs on a, and another on b;";
    let mut hosts = start_and_use("crossed", &["a", "b"], 4);
    assert!(hosts.run("status").stdout.contains(" (b) "));
    hosts.run_on("b", "backup backups").ok();

    // The edit gives the second reload nothing to do.
    hosts.edit("defaults.on.a.traceOn = false");
    assert!(hosts.run_on("a", "reload").ok().contains("traceOn true -> false"));
    let report = hosts.run("doctor").stdout;
    assert!(report.contains(DIFFERENCE), "{report}");
    assert!(hosts.run_on("b", "reload").ok().contains("The container matches"));
    assert!(!hosts.run("doctor").stdout.contains(DIFFERENCE));
}

#[test]
fn three_hosts_in_controller_mode() {
    let mut hosts = start_and_use("controller", &["a", "b", "c"], 9);
    hosts.edit("hosts.d = { id = 3, address = '127.0.0.4' }\ncontroller.hosts = ['a', 'b', 'd']");
    hosts.run_on("a", "reload --yes").expect(2, "the Controllers must keep their ids n0, n1, n2");
}

#[test]
fn three_hosts_in_dledger_mode() {
    start_and_use("dledger", &["a", "b", "c"], 9).run_on("c", "maintenance on --dry-run").ok();
}

#[test]
fn check_covers_all_hosts() {
    let mut hosts = Hosts::from_example("dledger");
    let placement = Exited::run(hosts.command("operator").arg("check"), b"").ok();
    assert!(placement.contains("broker-c  elected (DLedger)  a, b, c\n"), "{placement}");
    Exited::run(hosts.command("operator").arg("reload"), b"").expect(1, "choose one of a, b, c with --host");
    assert!(hosts.run_on("b", "check --expand").ok().contains("dLegerSelfId = \"n1\"\n"));

    hosts.edit("security.on.b = { access_key = 'container', secret_key = 'file:only-on-b' }");
    hosts.run_on("a", "check").expect(0, "the host b was not fully checked");
    hosts.run_on("b", "check").expect(1, "only-on-b");
    hosts.edit("defaults.on.c.flushDiskType = 'NEVER'");
    hosts.run_on("a", "check").expect(1, "(on c)");
}
