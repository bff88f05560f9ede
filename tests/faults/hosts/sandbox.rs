//! One container in a restricted environment: as PID 1, on a read-only root, under cgroup limits, with a volume that it
//! may not write, without IPv4 or a default route, and without time zone files.

use std::fs;
use std::path::Path;
use std::process::Command;

use mqcontainer_protocol::codes::request;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{DEFAULTS, PROGRAM};
use crate::support::namespaces::{mount_passwd, run_isolated, run_script};
use crate::support::network::Network;
use crate::support::process::Process;
use crate::support::shell::Exited;
use crate::support::{TRUSTED_NETWORKS, TestClient, TestResult, until};

const BROKER: &str = "[[broker]]\nbrokerName = \"b\"\nlistenPort = 10911\n";

/// Runs `body` in namespaces with a loopback interface. It gets a directory with a `container.toml` for a NameServer
/// and one broker.
fn in_sandbox(body: impl AsyncFnOnce(&Path) -> TestResult<()>) -> TestResult<()> {
    run_isolated(|| {
        let dir = TempDir::new()?;
        fs::write(dir.path().join("container.toml"), format!("[namesrv]\n{DEFAULTS}{BROKER}"))?;
        run_script("ip link set lo up")?;
        mount_passwd(dir.path(), dir.path())?;
        tokio::runtime::Runtime::new()?.block_on(body(dir.path()))
    })
}

/// Returns a command that runs `script` in `dir`. The script finds mqcontainer in `$MQ`.
fn shell(dir: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(dir).env("HOME", dir).env("MQ", PROGRAM).env("RUST_LOG", "error");
    command
}

/// Returns the ids of a process's children, including zombies.
fn children(parent: u32) -> Vec<u32> {
    let child = |entry: fs::DirEntry| {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        status.contains(&format!("\nPPid:\t{parent}\n")).then(|| entry.file_name().to_str()?.parse().ok())?
    };
    fs::read_dir("/proc").unwrap().flatten().filter_map(child).collect()
}

#[test]
fn as_pid_1_on_a_read_only_root_it_serves_reaps_and_stops() -> TestResult<()> {
    in_sandbox(async |dir| {
        // Only the working directory stays writable. `sleep` becomes a child that mqcontainer has not started.
        let script = r#"mount --bind "$PWD" "$PWD"; cd "$PWD"
            for target in $(findmnt -rno TARGET); do
                [ "$target" = "$PWD" ] || mount -o remount,bind,ro "$target" 2>/dev/null || true
            done
            if [ -w / ] || [ -w /tmp ]; then exit 1; fi
            exec unshare --pid --fork --kill-child sh -c 'sleep 1000 & exec "$MQ"'"#;
        let wrapper = Process::start(shell(dir, r#"exec unshare --mount sh -ec "$SCRIPT""#).env("SCRIPT", script))?;
        let peer = TestClient::new();
        peer.send("127.0.0.1:10911", "T", "kept").await?;
        assert_eq!(peer.pull_all("127.0.0.1:10911", "T", 1).await?, ["kept"]);

        let signal = |pid: u32, signal| kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal);
        let init = children(wrapper.pid())[0];
        signal(children(init)[0], Signal::KILL)?;
        until("the orphan is reaped", async || children(init).is_empty()).await;
        signal(init, Signal::TERM)?;
        assert!(wrapper.wait_for_exit()?.success());
        Ok(())
    })
}

#[test]
fn a_volume_is_reopened_under_a_new_host_name() -> TestResult<()> {
    in_sandbox(async |dir| {
        let mqbroker = |host_name: &str, keys: &str| {
            fs::write(dir.join("b.conf"), format!("mappedFileSizeCommitLog=16777216\n{keys}")).unwrap();
            let script = format!("hostname {host_name}; exec \"$MQ\" mqbroker -c b.conf");
            let mut command = shell(dir, r#"exec unshare --uts sh -ec "$SCRIPT""#);
            command.env("SCRIPT", script);
            command
        };
        let (first, _) = Process::start_until_output(&mut mqbroker("old-pod", ""), "The broker[old-pod, ")?;
        TestClient::new().send("127.0.0.1:10911", "T", "kept").await?;
        first.stop()?;

        let (second, output) = Process::start_until_output(&mut mqbroker("new-pod", ""), "boot success")?;
        assert!(output.contains("The broker[old-pod, "), "{output}");
        assert_eq!(TestClient::new().pull_all("127.0.0.1:10911", "T", 1).await?, ["kept"]);
        second.stop()?;

        Exited::run(&mut mqbroker("new-pod", "brokerName=new-pod"), b"").expect(2, "set brokerName=old-pod");
        Ok(())
    })
}

#[test]
fn threads_and_memory_budgets_follow_the_cgroup() -> TestResult<()> {
    in_sandbox(async |dir| {
        let text = "[container.limits]\noutbound_bytes = \"200MiB\"\n[namesrv]\n";
        fs::write(dir.join("container.toml"), text)?;
        // Each script writes the files of one setup: cgroup v2, cgroup v1, or no limit.
        let v2 = "echo 0::/pod/app >$HOME/cgroup; mkdir -p pod/app; touch pod/app/cgroup.controllers
            echo max >pod/app/memory.max; echo 1073741824 >pod/memory.max; echo 100000 100000 >pod/app/cpu.max";
        let v1 = "printf '4:memory:/docker/id\\n1:cpu,cpuacct:/\\n' >$HOME/cgroup; mkdir memory cpu
            echo 536870912 >memory/memory.limit_in_bytes
            echo 100000 >cpu/cpu.cfs_quota_us; echo 100000 >cpu/cpu.cfs_period_us";
        let unlimited = "echo 0::/ >$HOME/cgroup; touch cgroup.controllers; echo max >memory.max";
        for (files, threads, inbound_mib, partial_mib) in
            [(v2, Some(1), 128, 32), (v1, Some(1), 64, 32), (unlimited, None, 512, 128)]
        {
            // The cgroup files are faked, because a test may not be allowed to create cgroups.
            let script = format!(
                "mount -t tmpfs none /sys/fs/cgroup; (cd /sys/fs/cgroup; {files})
                 mount --bind cgroup /proc/$$/cgroup; exec \"$MQ\""
            );
            let (process, _) = Process::start_until_output(&mut shell(dir, &script), "serve")?;
            let query =
                mqcontainer_protocol::command::Command { code: request::GET_BROKER_CONFIG, ..Default::default() };
            let config =
                String::from_utf8(TestClient::new().call("127.0.0.1:10811", query).await?.body.to_bytes().to_vec())?;
            let budgets = [("inbound", inbound_mib), ("partial", partial_mib), ("outbound", 200)];
            let expected = budgets.map(|(name, mib)| format!("limits.{name}_bytes={}", mib << 20));
            for line in expected.into_iter().chain(threads.map(|count| format!("serverWorkerThreads={count}"))) {
                assert!(config.lines().any(|found| found == line), "{line} is not in:\n{config}");
            }
            process.stop()?;
        }
        Ok(())
    })
}

#[test]
fn an_unwritable_directory_is_reported_with_its_remedy() -> TestResult<()> {
    in_sandbox(async |dir| {
        let check = |text: &str, setup: &str, expected: &str| {
            fs::write(dir.join("container.toml"), text).unwrap();
            let script = format!("{setup}; exec unshare --user --map-user=3000 --map-group=3000 \"$MQ\"");
            let exited = Exited::run(&mut shell(dir, &script), b"");
            let expected = expected.replace("DIR", &dir.display().to_string());
            assert!(exited.code == 2 && exited.stderr.contains(&expected), "expected {expected}: {exited:#?}");
        };
        let broker = |root: &str| format!("{BROKER}storePathRootDir = \"{root}\"\n");
        check(&broker("store"), "mkdir -m 555 store", "as root, run: chown -R 3000:3000 DIR/store");
        check(&broker("store/a b"), "true", "run: mkdir -p 'DIR/store/a b' && chown -R 3000:3000 'DIR/store/a b'");
        check(&broker("old"), "mkdir old; touch old/lock; chmod 444 old/lock", "run: chown -R 3000:3000 DIR/old");
        let controller = "[controller]\ncontrollerDLegerGroup = \"c\"\ncontrollerDLegerPeers = \"n0-127.0.0.1:9878\"\n\
                          controllerDLegerSelfId = \"n0\"\ncontrollerStorePath = \"store\"\n";
        check(controller, "true", "run: chown -R 3000:3000 DIR/store");
        check(&broker("ro"), "mkdir ro; mount -t tmpfs -o ro none ro", "mount a writable volume at DIR/ro");
        run_script(&format!("umount {}/ro", dir.display()))
    })
}

#[test]
fn the_default_address_needs_neither_a_route_nor_ipv4() -> TestResult<()> {
    in_sandbox(async |dir| {
        const WARNING: &str = "no address other than loopback";
        let check = || Exited::run(&mut shell(dir, "\"$MQ\" check"), b"");
        assert!(check().expect(0, WARNING).contains("127.0.0.1:10911"));

        let _interface = Network::create(0, 0)?;
        let without_route = check();
        assert!(without_route.stdout.contains("198.18.0.1:10911") && !without_route.stderr.contains(WARNING));

        run_script("ip -4 address flush dev host0; ip address add fd00::7/64 dev host0 nodad")?;
        let (process, peer) = (Process::start(&mut shell(dir, "exec \"$MQ\""))?, TestClient::new());
        assert_eq!(peer.route("[fd00::7]:9876", "TBW102").await?, [("b".to_owned(), "[fd00::7]:10911".to_owned())]);
        peer.send("[fd00::7]:10911", "T", "over IPv6").await?;
        assert_eq!(peer.pull_all("[fd00::7]:10911", "T", 1).await?, ["over IPv6"]);
        process.stop()
    })
}

#[test]
fn a_time_zone_that_is_not_installed_is_reported() -> TestResult<()> {
    in_sandbox(async |dir| {
        let warns = |zone: &str| {
            let exited = Exited::run(shell(dir, "\"$MQ\" check").env("TZ", zone), b"");
            assert_eq!(exited.code, 0, "{exited:#?}");
            exited.stderr.contains("install the tzdata package")
        };
        run_script("mount -t tmpfs none /usr/share")?;
        assert!(warns("Asia/Shanghai") && warns(":Etc/GMT-8"));
        assert!(!warns("UTC") && !warns("CST-8") && !warns("CET-1CEST,M3.5.0,M10.5.0/3"));
        run_script("mkdir -p /usr/share/zoneinfo/Asia; touch /usr/share/zoneinfo/Asia/Shanghai")?;
        assert!(!warns("Asia/Shanghai"));
        Ok(())
    })
}

#[test]
fn a_java_command_for_other_machines_needs_trusted_networks() -> TestResult<()> {
    in_sandbox(async |dir| {
        let _interface = Network::create(0, 0)?;
        fs::write(dir.join("b.conf"), "brokerName=java\nbrokerIP1=198.18.0.1\nmappedFileSizeCommitLog=16777216\n")?;
        let mut mqbroker = shell(dir, "exec \"$MQ\" mqbroker -c b.conf");
        Exited::run(mqbroker.env_remove(TRUSTED_NETWORKS), b"").expect(1, TRUSTED_NETWORKS);
        let mut mqbroker = shell(dir, "exec \"$MQ\" mqbroker -c b.conf");
        Process::start_until_output(mqbroker.env(TRUSTED_NETWORKS, "198.18.0.0/24,fd00::/8"), "boot success")?.0.stop()
    })
}
