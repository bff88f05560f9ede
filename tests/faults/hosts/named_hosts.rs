//! Test of `--host` with real addresses. Each host listens on all its interfaces, so loopback leads to the wrong one.

use std::fs;

use super::{DEFAULTS, program_on};
use crate::support::TestResult;
use crate::support::namespaces::run_isolated;
use crate::support::network::{Host, Network};
use crate::support::process::Process;
use crate::support::shell::Exited;

const MACHINES: [&str; 3] = ["operator", "a", "b"];
const A: Host = Host(1);
const B: Host = Host(2);

const TABLES: &str = "[hosts]
a = { id = 0, address = '198.18.0.2' }
b = { id = 1, address = '198.18.0.3' }
[namesrv]
hosts = ['a']
[[broker]]
brokerName = 'on-a'
hosts = ['a']
[[broker]]
brokerName = 'on-b'
hosts = ['b']
";

#[test]
fn a_command_acts_on_the_host_that_it_names() -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(async { name_hosts(&Network::create(0, 2)?) }))
}

fn name_hosts(network: &Network) -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("cluster.toml");
    fs::write(&file, format!("{TABLES}{DEFAULTS}"))?;
    let command = |machine: Host, line: &str| {
        let mut command = program_on(network, machine);
        command.args(line.split(' ')).arg("-c").arg(&file).current_dir(dir.path());
        command.env("HOME", dir.path()).env("HOSTNAME", MACHINES[machine.0]);
        command.env_remove("MQCONTAINER_HOST").env_remove("NAMESRV_ADDR");
        command
    };
    let run = |machine: Host, line: &str| Exited::run(command(machine, line).arg("--timeout=60s"), b"");
    let in_maintenance = || ["on-a-0", "on-b-0"].map(|store| dir.path().join(store).join("maintenance").exists());
    let _a = Process::start(&mut command(A, "run --log error"))?;
    let _b = Process::start(&mut command(B, "run --log error"))?;
    Exited::run(&mut command(Host::TEST, "status --wait 180s --brokers 2"), b"").ok();

    let output = run(A, "maintenance on --yes --host b").expect(0, "Using host b at 198.18.0.3:10811");
    assert!(output.starts_with("Host b is in maintenance"), "{output}");
    assert_eq!(in_maintenance(), [false, true]);
    run(Host::TEST, "maintenance off --host b").expect(0, "Host b is in service");
    assert_eq!(in_maintenance(), [false, false]);

    run(A, "maintenance on --yes --host b --container 127.0.0.1:10811").expect(2, "is host a, not host b");
    Exited::run(command(A, "maintenance on --yes --timeout=60s").env("MQCONTAINER_HOST", "b"), b"")
        .expect(2, "is host a, not host b");
    run(Host::TEST, "maintenance on --yes").expect(1, "no host has this machine's name");
    assert_eq!(in_maintenance(), [false, false]);

    fs::write(&file, format!("{TABLES}traceOn = false\n{DEFAULTS}"))?;
    assert!(run(A, "reload --host b").ok().contains("traceOn true -> false"));
    assert!(!run(B, "reload").expect(0, "Using host b at 127.0.0.1").contains("traceOn"));
    Ok(())
}
