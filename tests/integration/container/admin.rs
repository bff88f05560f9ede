//! Requests to the container's admin port: `ADD_BROKER` (902), `REMOVE_BROKER` (903), `UPDATE_BROKER_CONFIG` (25),
//! `GET_BROKER_CONFIG` (26) and unsupported codes.
//!
//! The response codes are 0 SUCCESS, 1 SYSTEM_ERROR, 3 REQUEST_CODE_NOT_SUPPORTED, 16 NO_PERMISSION and 211
//! BROKER_NOT_EXIST. `call_any_code` returns any response, whereas `call` fails unless its code is `SUCCESS`. Every
//! broker has the topic TBW102, so its route lists all masters.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use mqcontainer_env::Env;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::container::AddBrokerRequest;

use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::ports::occupy;
use crate::support::requests::{command, command_with_body};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, java_conf, until};

fn code_and_remark(response: &Command) -> (i32, &str) {
    (response.code, response.remark.as_deref().unwrap_or(""))
}

fn write_conf(running: &TestContainer, name: &str, port: u16) -> TestResult<PathBuf> {
    let file = running.file(&format!("{name}.conf"));
    std::fs::write(&file, java_conf(name, port, &running.file(&format!("store-{name}"))))?;
    Ok(file)
}

#[apply(simulated_test!)]
async fn a_broker_is_added_used_removed_and_added_again() -> TestResult<()> {
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let peer = TestClient::new();
    let port = free_port();
    let conf = write_conf(&running, "b", port)?;
    let broker = format!("127.0.0.1:{port}");

    assert_eq!(peer.add_broker(&running.admin, &conf).await?.code, 0);
    let masters = peer.route(&running.namesrv, "TBW102").await?;
    assert_eq!(masters.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    peer.send(&broker, "T", "one").await?;

    let duplicate = peer.add_broker(&running.admin, &conf).await?;
    let expected = "DefaultCluster_b_0 has already been added to current broker container";
    assert_eq!(code_and_remark(&duplicate), (1, expected));

    assert_eq!(peer.remove_broker(&running.admin, "b").await?.code, 0);
    let masters = peer.route(&running.namesrv, "TBW102").await?;
    assert_eq!(masters.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a"]);
    // The broker's ports are released before the response is sent, so they can be bound again immediately.
    drop((occupy(port)?, occupy(port - 2)?));
    assert_eq!(code_and_remark(&peer.remove_broker(&running.admin, "b").await?), (211, "Broker not exist"));

    assert_eq!(peer.add_broker(&running.admin, &conf).await?.code, 0);
    assert_eq!(peer.pull_all(&broker, "T", 1).await?, ["one"]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_failed_add_broker_releases_its_resources() -> TestResult<()> {
    let neighbour = free_port();
    let running = TestContainer::start(&broker_table("a", neighbour)).await?;
    let peer = TestClient::new();
    let port = free_port();
    let conf = write_conf(&running, "b", port)?;

    // The broker's second (VIP) port is in use, so the failed start must release the first port.
    let occupied_port = occupy(port - 2)?;
    let response = peer.add_broker(&running.admin, &conf).await?;
    let remark = response.remark.unwrap_or_default();
    assert_eq!(response.code, 1);
    assert!(remark.starts_with("start broker failed: ") && remark.contains(&(port - 2).to_string()), "{remark}");
    drop((occupy(port)?, occupied_port));

    // The broker's store is already locked, so the failed start must release the ports and leave no registration.
    let store_dir = running.file("store-b");
    std::fs::create_dir_all(&store_dir)?;
    let held_lock = running.env.disk.lock(&store_dir.join("lock"))?;
    let response = peer.add_broker(&running.admin, &conf).await?;
    assert_eq!(response.code, 1);
    drop((occupy(port)?, occupy(port - 2)?, held_lock));
    let masters = peer.route(&running.namesrv, "TBW102").await?;
    assert_eq!(masters.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a"]);

    // The same request with the same ports now succeeds, and broker `a` was not affected.
    assert_eq!(peer.add_broker(&running.admin, &conf).await?.code, 0);
    peer.send(&format!("127.0.0.1:{port}"), "T", "b").await?;
    peer.send(&format!("127.0.0.1:{neighbour}"), "T", "a").await?;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn invalid_add_broker_requests_are_rejected_with_java_remarks() -> TestResult<()> {
    let port = free_port();
    let running = TestContainer::start(&broker_table("a", port)).await?;
    let peer = TestClient::new();

    let mut no_path = Command { code: request::ADD_BROKER, ..Command::default() };
    assert_eq!(
        code_and_remark(&peer.call_any_code(&running.admin, no_path.clone()).await?),
        (1, "addBroker config path is empty")
    );
    AddBrokerRequest { config_path: Some(" ") }.encode(&mut no_path.ext);
    assert_eq!(
        code_and_remark(&peer.call_any_code(&running.admin, no_path).await?),
        (1, "addBroker config path is empty")
    );

    let missing = peer.add_broker(&running.admin, &running.file("missing.conf")).await?;
    assert_eq!(missing.code, 1);
    assert!(missing.remark.unwrap_or_default().starts_with("addBroker properties empty: "));

    // A port conflict with broker `a` is rejected before anything is opened.
    let clash = write_conf(&running, "b", port + 2)?;
    let clash = peer.add_broker(&running.admin, &clash).await?;
    assert_eq!(clash.code, 1);
    assert!(clash.remark.unwrap_or_default().contains("port"));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn the_configuration_is_shown_and_changed() -> TestResult<()> {
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let peer = TestClient::new();
    let config_response = peer.call(&running.admin, command(request::GET_BROKER_CONFIG, &[])).await?;
    assert!(config_response.ext.get("version").is_some_and(|version| version.contains("\"counter\":0")));
    let text = String::from_utf8(config_response.body.to_bytes().to_vec())?;
    let port = running.admin.rsplit(':').next().unwrap_or_default();
    assert!(text.lines().any(|line| line == format!("listenPort={port}")), "{text}");

    let blacklisted = peer
        .call_any_code(&running.admin, command_with_body(request::UPDATE_BROKER_CONFIG, &[], "brokerConfigPaths=x"))
        .await?;
    assert_eq!(code_and_remark(&blacklisted), (16, "Can not update config in black list."));
    let immutable = peer
        .call_any_code(&running.admin, command_with_body(request::UPDATE_BROKER_CONFIG, &[], "listenPort=1"))
        .await?;
    assert_eq!(immutable.code, 1);

    let no_namesrv = peer
        .call_any_code(&running.admin, command_with_body(request::UPDATE_BROKER_CONFIG, &[], "namesrvAddr="))
        .await?;
    assert_eq!(no_namesrv.code, 1);
    assert!(no_namesrv.remark.unwrap_or_default().contains("name at least one"));

    let changed = peer
        .call(&running.admin, command_with_body(request::UPDATE_BROKER_CONFIG, &[], "namesrvAddr=127.0.0.1:1"))
        .await?;
    assert!(changed.ext.get("version").is_some_and(|version| version.contains("\"counter\":1")));
    until("/readyz lists the new NameServer", || async {
        running.http_get("/readyz").await.is_ok_and(|(_, ready)| ready.contains("NameServer 127.0.0.1:1 "))
    })
    .await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn config_updates_are_written_to_the_broker_file_or_report_an_error() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let faults = Arc::new(Faults::default());
    let disk = FaultyDisk { dir: dir.path().join("b.conf"), faults: Arc::clone(&faults) };
    let tables = broker_table("a", free_port());
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    let peer = TestClient::new();
    let port = free_port();
    let conf = write_conf(&running, "b", port)?;
    let broker = format!("127.0.0.1:{port}");
    assert_eq!(peer.add_broker(&running.admin, &conf).await?.code, 0);
    let before = std::fs::read_to_string(&conf)?;
    let update = |hours: u32| {
        peer.call_any_code(
            &broker,
            command_with_body(request::UPDATE_BROKER_CONFIG, &[], &format!("fileReservedTime={hours}")),
        )
    };
    let reserved_time_line = async || -> TestResult<String> {
        let config_response = peer.call(&broker, command(request::GET_BROKER_CONFIG, &[])).await?;
        let text = String::from_utf8(config_response.body.to_bytes().to_vec())?;
        Ok(text.lines().find(|line| line.starts_with("fileReservedTime=")).unwrap_or_default().to_owned())
    };

    assert_eq!(code_and_remark(&update(71).await?), (0, ""));
    assert_eq!(
        std::fs::read_to_string(&conf)?,
        format!("{before}fileReservedTime=71\n"),
        "all other lines must be preserved"
    );

    faults.replaces_fail.store(true, Ordering::SeqCst);
    let expected_remark =
        format!("changed in memory, but the file was not written: {}: injected by the test", conf.display());
    for _ in 0..2 {
        assert_eq!(
            code_and_remark(&update(70).await?),
            (1, expected_remark.as_str()),
            "a repeated update must report the error again"
        );
        assert_eq!(reserved_time_line().await?, "fileReservedTime=70");
        assert_eq!(std::fs::read_to_string(&conf)?, format!("{before}fileReservedTime=71\n"));
    }
    faults.replaces_fail.store(false, Ordering::SeqCst);
    assert_eq!(
        code_and_remark(&update(70).await?),
        (0, ""),
        "repeating the update must write the file once the disk works"
    );
    assert_eq!(std::fs::read_to_string(&conf)?, format!("{before}fileReservedTime=70\n"));

    std::fs::rename(&conf, running.file("moved.conf"))?;
    assert_eq!(update(69).await?.code, 1);
    assert!(
        !conf.exists(),
        "a missing file must not be recreated: a file with only the changed key could not start the broker"
    );
    std::fs::rename(running.file("moved.conf"), &conf)?;
    assert_eq!(code_and_remark(&update(69).await?), (0, ""));
    peer.remove_broker(&running.admin, "b").await?;
    assert_eq!(peer.add_broker(&running.admin, &conf).await?.code, 0);
    assert_eq!(reserved_time_line().await?, "fileReservedTime=69", "the change must survive a restart");
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn an_unsupported_request_code_is_rejected_on_both_ports() -> TestResult<()> {
    let running = TestContainer::start(&broker_table("a", free_port())).await?;
    let peer = TestClient::new();
    let (host, port) = running.admin.rsplit_once(':').unwrap_or_default();
    let vip_address = format!("{host}:{}", port.parse::<u16>()? - 2);
    for address in [running.admin.as_str(), &vip_address] {
        let response = peer.call_any_code(address, command(request::SEND_MESSAGE_V2, &[])).await?;
        assert_eq!(code_and_remark(&response), (3, " request type 310 not supported"));
    }
    running.stop().await;
    Ok(())
}
