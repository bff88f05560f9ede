//! Test of a NameServer whose host vanishes without closing its connections, and whose host name then resolves to
//! another host. This test is here rather than in `tests/faults` because waiting for TCP keepalive is slow.

use std::fs;
use std::process::Command;

use crate::support::namespaces::{HostsFile, run_isolated, run_script};
use crate::support::process::Process;
use crate::support::{TestClient, TestResult, java_conf, until};

#[test]
fn slow_a_broker_registers_with_the_replacement() -> TestResult<()> {
    run_isolated(|| {
        let dir = tempfile::tempdir()?;
        let hosts_file = HostsFile::mount(dir.path())?;
        let start = |name: &str, text: String| -> TestResult<Process> {
            let file = dir.path().join(name);
            fs::write(&file, text)?;
            let mut command = Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
            Ok(Process::start_until_output(command.args(["--log", "error", "-c"]).arg(file), "serve")?.0)
        };
        let start_namesrv = |ip: &str| {
            run_script(&format!("ip link set lo up; ip address add {ip}/32 dev lo"))?;
            hosts_file.set(&format!("{ip} namesrv\n"))?;
            start("namesrv.conf", format!("bindAddress={ip}\nkvConfigPath={}/kv.json\n", dir.path().display()))
        };
        let runtime = tokio::runtime::Runtime::new()?;
        let wait_for_route = |namesrv: &str| {
            runtime.block_on(async {
                let peer = TestClient::new();
                until("the broker is registered", async || peer.route(namesrv, "TBW102").await.is_ok()).await;
            });
        };
        let _first = start_namesrv("198.18.0.1")?;
        let conf = java_conf("b", 10_911, &dir.path().join("store")) + "namesrvAddr=namesrv:9876\n";
        let _broker = start("broker.conf", conf)?;
        wait_for_route("198.18.0.1:9876");

        // Removing the address makes the first NameServer unreachable without closing its connections.
        run_script("ip address del 198.18.0.1/32 dev lo")?;
        let _second = start_namesrv("198.18.0.2")?;
        wait_for_route("198.18.0.2:9876");
        Ok(())
    })
}
