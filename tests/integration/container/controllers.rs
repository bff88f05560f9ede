//! Controllers in containers: their configuration files, ports and HTTP endpoints.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mqcontainer::internal::{environment, host_env};
use mqcontainer_config::{Config, summary};
use mqcontainer_controller as controller;
use mqcontainer_env::{Clock, Env};
use mqcontainer_ports::{OpenPort, PortTable};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::ApplyBrokerIdRequest;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_remoting::{Limits, Transport};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;

use crate::container::replica_divergence::copy_dir;
use crate::support::{TestClient, TestContainer, TestResult, clock, free_port, until};

/// Starts a container that runs only Controller `number` of the group at `addresses`.
pub async fn start(dir: TempDir, addresses: &[String], number: usize) -> TestResult<TestContainer> {
    let peers: Vec<String> =
        addresses.iter().enumerate().map(|(number, address)| format!("n{number}-{address}")).collect();
    let (admin, http, store) = (free_port(), free_port(), dir.path());
    let text = format!(
        "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\n[http]\nlisten = \"127.0.0.1:{http}\"\n\
         [controller]\ncontrollerDLegerPeers = {peers:?}\ncontrollerDLegerSelfId = \"n{number}\"\ncontrollerStorePath = {store:?}"
    );
    TestContainer::from_text(dir, &text, (admin, 0), |env| env).await
}

/// Waits until an HTTP GET of `path` returns `status` and a body that contains `text`.
async fn until_endpoint_contains(running: &TestContainer, path: &str, status: u16, text: &str) {
    until(text, || async {
        running.http_get(path).await.is_ok_and(|response| response.0 == status && response.1.contains(text))
    })
    .await;
}

/// Applies for a broker id under the broker name `name`, trying each Controller until the leader accepts.
async fn apply_broker_id(addresses: &[String], name: &str) {
    let mut command = Command { code: request::CONTROLLER_APPLY_BROKER_ID, ..Command::default() };
    ApplyBrokerIdRequest { cluster_name: "c", broker_name: name, broker_id: BrokerId(1), check_code: "x" }
        .encode(&mut command.ext);
    let peer = TestClient::new();
    until("the leader grants the broker id", || async {
        for address in addresses {
            if peer.call(address, command.clone()).await.is_ok() {
                return true;
            }
        }
        false
    })
    .await;
}

#[apply(simulated_test!)]
async fn a_controller_distrusts_a_copy_of_its_directory() -> TestResult<()> {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut controllers = Vec::new();
    for number in 0..3 {
        controllers.push(start(TempDir::new()?, &addresses, number).await?);
    }
    let mut dirs = Vec::new();
    for running in &controllers {
        until_endpoint_contains(running, "/readyz", 200, "in term").await;
    }
    for running in controllers {
        dirs.push(running.stop().await);
    }
    let copy = TempDir::new()?;
    copy_dir(dirs[0].path(), copy.path())?;
    for (dir, is_copy) in [(copy, true), (dirs.remove(0), false)] {
        let dir = start(dir, &addresses, 0).await?.stop().await;
        assert_eq!(
            std::fs::read_to_string(dir.path().join("controller-n0/state"))?.contains("doubt=anything"),
            is_copy
        );
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn three_controllers_stay_available_during_a_rolling_restart() -> TestResult<()> {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut controllers = vec![start(TempDir::new()?, &addresses, 0).await?];
    until_endpoint_contains(&controllers[0], "/readyz", 503, "Controller n0 of controller has no leader").await;
    for number in 1..3 {
        controllers.push(start(TempDir::new()?, &addresses, number).await?);
    }
    for running in &controllers {
        until_endpoint_contains(running, "/readyz", 200, "in term").await;
    }
    for number in 0..3 {
        let dir = controllers.remove(number).stop().await;
        apply_broker_id(&addresses, &format!("broker-{number}")).await;
        controllers.insert(number, start(dir, &addresses, number).await?);
        until_endpoint_contains(&controllers[number], "/brokers", 200, &format!("broker-{number}")).await;
    }
    let labels = format!(r#"address="{}",group="controller",peer_id="n0""#, addresses[0]);
    until_endpoint_contains(&controllers[0], "/metrics", 200, &format!("\nrole{{{labels}}} ")).await;
    until_endpoint_contains(
        &controllers[0],
        "/metrics",
        200,
        &format!(r#"active_broker_num{{{labels},cluster="c",broker_set="broker-0"}} 0"#),
    )
    .await;
    until_endpoint_contains(
        &controllers[0],
        "/metrics",
        200,
        &format!(r#"request_total{{{labels},request_type="CONTROLLER_APPLY_BROKER_ID""#),
    )
    .await;
    for running in controllers {
        running.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_refused_connection_marks_a_broker_dead_only_if_its_port_was_reachable_before() -> TestResult<()> {
    // The Controller can never connect to the first broker's address, as if it were mapped by NAT. The second broker's
    // port is open at first, and then closes as if its process had been killed.
    let [controller, never_reachable, killed] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let running = start(TempDir::new()?, std::slice::from_ref(&controller), 0).await?;
    until_endpoint_contains(&running, "/readyz", 200, "leads").await;
    // A newly elected leader may still reject requests, so wait until one succeeds.
    apply_broker_id(std::slice::from_ref(&controller), "first").await;
    let (peer, listener) = (TestClient::new(), tokio::net::TcpListener::bind(&killed).await?);
    for (name, address) in [("mapped", &never_reachable), ("killed", &killed)] {
        for code in [request::CONTROLLER_APPLY_BROKER_ID, request::BROKER_HEARTBEAT] {
            let mut command = Command { code, ..Command::default() };
            ApplyBrokerIdRequest { cluster_name: "c", broker_name: name, broker_id: BrokerId(1), check_code: address }
                .encode(&mut command.ext);
            for (field, value) in [("brokerId", "1"), ("brokerAddr", address), ("heartbeatTimeoutMills", "600000")] {
                command.ext.set(field, value);
            }
            peer.call(&controller, command).await?;
        }
    }
    // The Controller probes the port and closes the connection once it has recorded that the port is reachable.
    listener.accept().await?.0.read_to_end(&mut Vec::new()).await?;
    drop(listener);
    peer.disconnect(&controller);
    let active_brokers_line = |name: &str, count: u8| {
        format!(
            r#"active_broker_num{{address="{controller}",group="controller",peer_id="n0",cluster="c",broker_set="{name}"}} {count}"#
        )
    };
    until_endpoint_contains(&running, "/metrics", 200, &active_brokers_line("killed", 0)).await;
    until_endpoint_contains(&running, "/metrics", 200, &active_brokers_line("mapped", 1)).await;
    running.stop().await;
    Ok(())
}

/// A clock that panics on the next monotonic reading after its flag is set, and then clears the flag.
struct FaultyClock(Arc<dyn Clock>, Arc<AtomicBool>);

impl Clock for FaultyClock {
    fn now_millis(&self) -> i64 {
        self.0.now_millis()
    }

    fn monotonic(&self) -> Duration {
        assert!(!self.1.swap(false, Ordering::SeqCst), "injected panic");
        self.0.monotonic()
    }
}

/// Starts the Controller that `conf` configures. It runs without a container, so that no other component reads its
/// clock.
async fn start_without_container(
    conf: &Path,
    should_panic: &Arc<AtomicBool>,
) -> TestResult<(controller::Handle, OpenPort)> {
    // `host_env()` gives the configuration loader the host's files, environment variables and IP address.
    let (config, _) = Config::load(conf, &std::fs::read(conf)?, &host_env())?;
    let clock = Arc::new(FaultyClock(clock::current(), Arc::clone(should_panic)));
    let (env, transport) = (Env { clock, ..environment(&config.container)? }, Transport::new(Limits::default()));
    let config = config.controller.ok_or("no Controller")?;
    let handle = controller::start(&config, &mqcontainer_config::Security::default(), &env, &transport).await?;
    let (address, service) = (config.address_of(0).parse()?, Arc::new(handle.clone()));
    Ok((handle, PortTable::new(&transport, &env.tasks).open(&"controller".into(), address, None, service)?))
}

/// Writes a `controller.conf` whose `configStorePath` is the file itself. Returns the Controller's address.
fn write_conf(conf: &Path) -> TestResult<[String; 1]> {
    let (address, path) = (format!("127.0.0.1:{}", free_port()), conf.display());
    let text =
        format!("# mine\ncontrollerDLegerPeers=n0-{address}\ncontrollerStorePath={path}.d\nconfigStorePath={path}\n");
    std::fs::write(conf, text)?;
    Ok([address])
}

#[apply(simulated_test!)]
async fn a_controller_restarts_after_a_panic_with_its_acknowledged_state() -> TestResult<()> {
    let (dir, should_panic) = (TempDir::new()?, Arc::default());
    let conf = dir.path().join("controller.conf");
    let address = write_conf(&conf)?;
    let (handle, _port) = start_without_container(&conf, &should_panic).await?;
    apply_broker_id(&address, "a").await;
    let term = handle.status().raft.term;
    should_panic.store(true, Ordering::SeqCst);
    until("the Controller has panicked", || async { !should_panic.load(Ordering::SeqCst) }).await;
    apply_broker_id(&address, "b").await;
    let status = handle.status();
    assert!(handle.is_running() && status.raft.term > term, "{status:?}");
    assert_eq!(status.groups.iter().map(|group| &group.name).collect::<Vec<_>>(), ["a", "b"]);
    handle.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_changed_key_is_written_to_config_store_path() -> TestResult<()> {
    let dir = TempDir::new()?;
    let conf = dir.path().join("controller.conf");
    let ([address], before) = (write_conf(&conf)?, std::fs::read_to_string(&conf)?);
    let (handle, _port) = start_without_container(&conf, &Arc::default()).await?;
    let update = async |line: &str| {
        let (code, body) = (request::UPDATE_CONTROLLER_CONFIG, line.as_bytes().to_vec().into());
        TestClient::new().call(&address, Command { code, body, ..Command::default() }).await
    };
    update("scanNotActiveBrokerInterval=700").await?;
    update("scanNotActiveBrokerInterval=800").await?;
    assert_eq!(std::fs::read_to_string(&conf)?, before + "scanNotActiveBrokerInterval=800\n");

    std::fs::remove_file(&conf)?;
    std::fs::create_dir(&conf)?;
    let refusal = update("scanNotActiveBrokerInterval=900").await.unwrap_err().to_string();
    assert!(refusal.contains("configStorePath cannot be written"), "{refusal}");

    std::fs::remove_dir(&conf)?;
    update("scanNotActiveBrokerInterval=900").await?;
    assert_eq!(std::fs::read_to_string(&conf)?, "scanNotActiveBrokerInterval=900\n");
    handle.stop().await;
    Ok(())
}

#[test]
fn java_controller_config_files_load_unchanged() {
    // `expected` is the start of the configuration's summary or, if the file is invalid, of the error message.
    let check = |text: &str, expected: &str| {
        let output = match Config::load(Path::new("x.conf"), text.as_bytes(), &host_env()) {
            Ok((config, _)) => summary(&config),
            Err(errors) => errors.to_string(),
        };
        assert!(output.starts_with(expected), "{text}\n{output}");
    };
    let three_peers = "controllerDLegerGroup = group1\ncontrollerDLegerPeers = \
         n0-127.0.0.1:9878;n1-127.0.0.1:9868;n2-127.0.0.1:9858\n";
    let (second_member, standalone_summary) =
        (format!("{three_peers}controllerDLegerSelfId = n1\n"), "controller  0.0.0.0:9868, n1 of group1");
    check(&second_member, standalone_summary);
    check(&format!("{second_member}scanNotActiveBrokerInterval=500\nmetricsExporterType=PROM"), standalone_summary);
    let in_namesrv = format!("{second_member}enableControllerInNamesrv = true\nmetricsExporterType=PROM\n");
    check(&format!("{in_namesrv}listenPort = 9886"), &format!("namesrv     0.0.0.0:9886\n{standalone_summary}"));
    check(&format!("{second_member}enableControllerInNamesrv = false"), "namesrv     0.0.0.0:9876\nregisters");
    check("controllerType=jRaft\njRaftServerId=localhost:9882", "controller  0.0.0.0:9772, n2 of jRaft-Controller");
    check(&format!("{in_namesrv}listenPort = 9868"), "x.conf:2: port 9868");
    check(&format!("{second_member}configStorePath = c.toml"), "x.conf:4: configStorePath is written as properties");
    check(three_peers, "x.conf:1: controllerDLegerSelfId is missing");
    check(&format!("{three_peers}controllerDLegerSelfId = n7"), "x.conf:3: controllerDLegerSelfId = n7 is not among");
    check("controllerDLegerPeers = n0-a:1;n0-b:1", "x.conf:1: controllerDLegerPeers has the number 0");
}

#[apply(simulated_test!)]
async fn controllers_say_how_to_go_on_after_one_is_lost_and_another_is_moved() -> TestResult<()> {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut controllers = Vec::new();
    for number in 0..3 {
        controllers.push(start(TempDir::new()?, &addresses, number).await?);
    }
    apply_broker_id(&addresses, "kept").await;
    for running in &controllers {
        until_endpoint_contains(running, "/brokers", 200, "kept").await;
        until_endpoint_contains(running, "/readyz", 200, "in term").await;
    }
    let mut dirs = Vec::new();
    for running in controllers {
        dirs.push(running.stop().await);
    }
    let copy = TempDir::new()?;
    copy_dir(dirs[0].path(), copy.path())?;
    let moved = start(copy, &addresses, 0).await?;
    let intact = start(dirs.remove(1), &addresses, 1).await?;
    until_endpoint_contains(&moved, "/readyz", 503, "directory is new, copied or restored").await;
    until_endpoint_contains(&moved, "/readyz", 503, "if one will never return, start a replacement").await;
    let replacement = start(TempDir::new()?, &addresses, 2).await?;
    let controllers = [moved, intact, replacement];
    for running in &controllers {
        until_endpoint_contains(running, "/readyz", 200, "in term").await;
        until_endpoint_contains(running, "/brokers", 200, "kept").await;
    }
    for running in controllers {
        running.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn new_controllers_form_no_second_group_beside_a_running_one() -> TestResult<()> {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let old = start(TempDir::new()?, &addresses[..1], 0).await?;
    apply_broker_id(&addresses[..1], "kept").await;
    let new = start(TempDir::new()?, &addresses, 1).await?;
    until_endpoint_contains(&new, "/readyz", 503, "waits to copy the state of the Controller at").await;
    let dir = old.stop().await;
    until_endpoint_contains(&new, "/readyz", 503, "which has state").await;
    let controllers = [start(dir, &addresses, 0).await?, new, start(TempDir::new()?, &addresses, 2).await?];
    for running in &controllers {
        until_endpoint_contains(running, "/readyz", 200, "in term").await;
        until_endpoint_contains(running, "/brokers", 200, "kept").await;
    }
    for running in controllers {
        running.stop().await;
    }
    Ok(())
}
