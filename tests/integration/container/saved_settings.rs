//! What `UPDATE_BROKER_CONFIG` (25) writes to a broker's file, what it refuses to save, and what its response says.

use std::fs;
use std::path::Path;

use mqcontainer::internal;
use mqcontainer_config::Config;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;

use crate::support::process::Process;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, java_conf};

/// Sends `UPDATE_BROKER_CONFIG` with the properties in `text` to `port`. Asserts that the response has `code` and that
/// its remark contains `remark`.
async fn check(port: u16, text: &str, code: i32, remark: &str) {
    let update =
        Command { code: request::UPDATE_BROKER_CONFIG, body: text.as_bytes().to_vec().into(), ..Command::default() };
    let response = TestClient::new().call_any_code(&format!("127.0.0.1:{port}"), update).await.unwrap();
    let actual = response.remark.unwrap_or_default();
    assert!(response.code == code && actual.contains(remark), "{text}: {} {actual}", response.code);
}

/// Runs the subcommand `name`, which replaces one of Java's start scripts, with the configuration file `conf` and the
/// NameServer at `namesrv`.
fn start(name: &str, conf: &Path, namesrv: &str) -> TestResult<Process> {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
    command.args([name, "-n", namesrv, "-c"]).arg(conf);
    command.env("JAVA_OPT_EXT", format!("-Duser.home={}", conf.parent().unwrap().display()));
    command.stderr(std::process::Stdio::null());
    Ok(Process::start_until_output(&mut command, "boot success")?.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_saves_only_what_it_can_start_with() -> TestResult<()> {
    let (namesrv, port) = (TestContainer::start("").await?, free_port());
    let conf = namesrv.file("a.conf");
    let text = java_conf("a", port, &namesrv.file("a")) + "bindAddress=127.0.0.1\n";
    fs::write(&conf, &text)?;
    let process = start("mqbroker", &conf, &namesrv.namesrv)?;
    for taken in [port, port - 2] {
        check(port, &format!("haListenPort={taken}"), response::INVALID_PARAMETER, "could not start again").await;
    }
    for line in [
        "bindAddress=127.0.0.2",
        "metricsExporterType=PROM",
        "fetchNameSrvAddrByDnsLookup=true",
        "limits.connections=50",
    ] {
        check(port, line, response::INVALID_PARAMETER, "a.conf and restart the broker").await;
    }
    let twice = format!("namesrvAddr={0};{0}", namesrv.namesrv);
    check(port, &twice, response::SUCCESS, "not saved for the next start: namesrvAddr").await;
    assert_eq!(fs::read_to_string(&conf)?, text);

    fs::write(&conf, format!("{text}fileReservedTime=1\n"))?;
    check(port, "fileReservedTime=72", response::SUCCESS, "").await;
    check(port, "enableMultiDispatch=true", response::SUCCESS, "only after a restart").await;
    assert_eq!(fs::read_to_string(&conf)?, format!("{text}fileReservedTime=72\nenableMultiDispatch=true\n"));

    fs::remove_file(&conf)?;
    check(port, "traceTopicEnable=true", response::SYSTEM_ERROR, "not in effect, and the file was not written").await;
    process.stop()?;
    namesrv.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_port_says_that_it_does_not_write_its_properties_file() -> TestResult<()> {
    let (namesrv, port) = (TestContainer::start("").await?, free_port());
    let conf = namesrv.file("container.conf");
    fs::write(&conf, format!("listenPort={port}\nbindAddress=127.0.0.1\n"))?;
    let process = start("mqbrokercontainer", &conf, &namesrv.namesrv)?;
    let twice = format!("namesrvAddr={0};{0}", namesrv.namesrv);
    check(port, &twice, response::SUCCESS, "not saved for the next start: namesrvAddr").await;
    process.stop()?;
    namesrv.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_change_is_not_saved_where_it_could_affect_another_broker() -> TestResult<()> {
    let (dir, [a, b, c]) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    fs::write(dir.path().join("common.conf"), "regionId=x\n")?;
    fs::write(dir.path().join("c.conf"), format!("brokerName=c\nlistenPort={c}\n"))?;
    let tables = broker_table("a", a)
        + "include = \"common.conf\"\n"
        + &broker_table("b", b)
        + "include = \"./common.conf\"\n[[broker]]\ninclude = \"c.conf\"\n";
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    check(a, "brokerPermission=4", response::SUCCESS, "not saved for the next start: brokerPermission").await;
    check(a, "traceTopicEnable=true", response::INVALID_PARAMETER, "restart the broker").await;
    assert_eq!(fs::read_to_string(running.file("common.conf"))?, "regionId=x\n");
    check(c, &format!("haListenPort={a}"), response::INVALID_PARAMETER, "c.conf and restart the broker").await;
    running.stop().await;
    Ok(())
}

#[test]
fn a_broker_with_a_local_proxy_refuses_to_change_its_name_servers() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let conf = dir.path().join("a.conf");
    fs::write(&conf, java_conf("a", 10_911, &dir.path().join("a")))?;
    let json = serde_json::json!({ "proxyMode": "local", "namesrvAddr": "127.0.0.1:1", "brokerConfigPath": conf });
    let (config, _) = Config::load(Path::new("p.json"), json.to_string().as_bytes(), &internal::host_env()).unwrap();
    let errors = config.brokers[0].update("namesrvAddr=127.0.0.1:2").unwrap_err().to_string();
    assert!(errors.contains("the Proxy in this process would keep its NameServers"), "{errors}");
    Ok(())
}
