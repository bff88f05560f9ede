//! Tests that the published vulnerabilities (CVEs) of the Java servers do not apply to mqcontainer.
//!
//! `call_any_code` returns any response, whereas `call` fails unless its code is `SUCCESS`.

use std::fs;
use std::path::Path;

use mqcontainer_config::keys::{Kind, Section};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;

use crate::support::requests::{command, command_with_body};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, java_conf, send_command,
};

/// A container with every kind of server. Its broker is configured in `a.conf`, which updates are written to.
struct Servers {
    running: TestContainer,
    broker: String,
    controller: String,
}

impl Servers {
    async fn start(conf_lines: &str, tables: &str) -> TestResult<Servers> {
        let (dir, broker, controller) = (tempfile::tempdir()?, free_port(), free_port());
        let conf = java_conf("a", broker, &dir.path().join("one/two/three/store"));
        let conf = conf.replace("=16777216", "=1048576\nmaxMessageSize=65536") + conf_lines;
        fs::write(dir.path().join("a.conf"), conf)?;
        let tables = format!(
            "[[broker]]\ninclude = \"a.conf\"\n[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{controller}\"\n\
             controllerStorePath = \"{}/controller\"\n{tables}",
            dir.path().display()
        );
        let running = TestContainer::start_in(dir, &tables, |env| env).await?;
        running.container.ready().await?;
        Ok(Servers { running, broker: format!("127.0.0.1:{broker}"), controller: format!("127.0.0.1:{controller}") })
    }

    /// Returns each server's configuration section, its address, and the codes that update and read its configuration.
    fn ports(&self) -> [(Section, &str, i32, i32); 4] {
        [
            (Section::Broker, &self.broker, request::UPDATE_BROKER_CONFIG, request::GET_BROKER_CONFIG),
            (Section::Container, &self.running.admin, request::UPDATE_BROKER_CONFIG, request::GET_BROKER_CONFIG),
            (Section::Namesrv, &self.running.namesrv, request::UPDATE_NAMESRV_CONFIG, request::GET_NAMESRV_CONFIG),
            (Section::Controller, &self.controller, request::UPDATE_CONTROLLER_CONFIG, request::GET_CONTROLLER_CONFIG),
        ]
    }
}

/// Returns the remark, header fields and body of a response as one text.
fn text_of(response: &Command) -> String {
    format!("{:?} {:?} {}", response.remark, response.ext, String::from_utf8_lossy(&response.body.to_bytes()))
}

fn has_entry_named(dir: &Path, name: &str) -> bool {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| entry.file_name().to_string_lossy().contains(name) || has_entry_named(&entry.path(), name))
}

/// CVE-2019-17572.
#[apply(simulated_test!)]
async fn a_name_never_becomes_a_path() -> TestResult<()> {
    let (servers, peer) = (Servers::start("", "").await?, TestClient::new());
    let absolute = servers.running.file("escaped").display().to_string();
    for name in ["../escaped", "../../../escaped", "a/../../escaped", "%RETRY%../../escaped", &absolute] {
        let group = serde_json::json!({ "groupName": name }).to_string();
        for command in [
            create_topic_command(name, "NORMAL", 1),
            send_command(name, None, "text".into()),
            command_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &group),
        ] {
            let code = command.code;
            assert_ne!(
                peer.call_any_code(&servers.broker, command).await?.code,
                response::SUCCESS,
                "{name} in request {code}"
            );
        }
    }
    peer.send(&servers.broker, "ordinary", "text").await?;
    let dir = servers.running.stop().await;
    assert!(has_entry_named(dir.path(), "ordinary") && !has_entry_named(dir.path(), "escaped"));
    Ok(())
}

/// CVE-2023-33246.
#[apply(simulated_test!)]
async fn no_request_sets_a_path_or_a_security_key() -> TestResult<()> {
    let (servers, peer) = (Servers::start("", "").await?, TestClient::new());
    let (conf, target) = (fs::read(servers.running.file("a.conf"))?, servers.running.file("target"));
    let paths = Section::ALL.into_iter().flat_map(Section::keys).filter(|key| key.kind == Kind::Path);
    let paths = paths.map(|key| key.name).chain(["brokerConfigPaths", "authConfigPath"]);
    let mut lines: Vec<String> = paths.map(|key| format!("{key}={}", target.display())).collect();
    lines.extend(
        [
            "filterServerNums=1",
            "configBlackList=x",
            "aclEnable=true",
            "authenticationEnabled=true",
            "authenticationWhitelist=25",
            "authorizationWhitelist=25",
            r#"initAuthenticationUser={"username":"a","password":"b"}"#,
            r#"innerClientAuthenticationCredentials={"accessKey":"a","secretKey":"b"}"#,
            "security.access_key=a",
            "secret_key=b",
        ]
        .map(str::to_owned),
    );
    for (section, address, update_code, get_code) in servers.ports() {
        let before = peer.call(address, command(get_code, &[])).await?.body.to_bytes();
        for line in &lines {
            assert_ne!(
                peer.call_any_code(address, command_with_body(update_code, &[], line)).await?.code,
                response::SUCCESS,
                "{section:?} {line}"
            );
        }
        assert_eq!(peer.call(address, command(get_code, &[])).await?.body.to_bytes(), before, "{section:?}");
    }
    assert_eq!(fs::read(servers.running.file("a.conf"))?, conf);
    assert!(!target.exists());
    servers.running.stop().await;
    Ok(())
}

/// CVE-2023-37582.
#[apply(simulated_test!)]
async fn only_listed_keys_change_and_only_a_broker_file_adds_a_broker() -> TestResult<()> {
    let (servers, peer) = (Servers::start("", "").await?, TestClient::new());
    let target = servers.running.file("target");
    for (section, address, update_code, _) in servers.ports() {
        for key in ["configStorePathName", "ConfigStorePath", r"config\u0053torePath", "keyOfALaterRelease"] {
            let line = format!("{key}={}", target.display());
            assert_ne!(
                peer.call_any_code(address, command_with_body(update_code, &[], &line)).await?.code,
                response::SUCCESS,
                "{section:?} {key}"
            );
        }
    }

    // Neither the request's body nor a message in the commit log is read as a configuration.
    let conf = format!("\n{}", java_conf("b", free_port(), &target));
    let in_body =
        peer.call_any_code(&servers.running.admin, command_with_body(request::ADD_BROKER, &[], &conf)).await?;
    assert_ne!(in_body.code, response::SUCCESS);
    peer.send(&servers.broker, "ordinary", &conf).await?;
    fs::write(servers.running.file("password"), "s3cr3t\n")?;
    for file in ["one/two/three/store/commitlog/00000000000000000000", "password"] {
        let refusal = text_of(&peer.add_broker(&servers.running.admin, &servers.running.file(file)).await?);
        assert!(refusal.contains("not a broker's configuration file") && !refusal.contains("s3cr3t"), "{refusal}");
    }
    assert!(!target.exists());
    servers.running.stop().await;
    Ok(())
}

/// CVE-2024-23321, for ACL 2.0.
#[apply(simulated_test!)]
async fn only_a_super_user_reads_a_password() -> TestResult<()> {
    let conf = "authenticationEnabled=true\nauthorizationEnabled=true\nauthenticationWhitelist=3004\n\
                authorizationWhitelist=3004\ninitAuthenticationUser={\"username\":\"root\",\"password\":\"s3cr3t-root\"}\n";
    let servers = Servers::start(conf, "[security]\naccess_key = \"node\"\nsecret_key = \"s3cr3t-node\"\n").await?;
    let root = TestClient::new().signing_as("root", "s3cr3t-root");
    let user = r#"{"username":"reader","password":"reader-password"}"#;
    root.call(&servers.broker, command_with_body(request::AUTH_CREATE_USER, &[("username", "reader")], user)).await?;
    let acl =
        r#"{"subject":"User:reader","policies":[{"entries":[{"resource":"*","actions":["All"],"decision":"Allow"}]}]}"#;
    root.call(&servers.broker, command_with_body(request::AUTH_CREATE_ACL, &[("subject", "User:reader")], acl)).await?;

    let get_root = || command(request::AUTH_GET_USER, &[("username", "root")]);
    let list_users = || command(request::AUTH_LIST_USER, &[]);
    let reader = TestClient::new().signing_as("reader", "reader-password");
    assert!(text_of(&reader.call(&servers.broker, list_users()).await?).contains("root"));
    // The whitelists let AUTH_GET_USER (3004) pass without a check of its signature, so the broker must not trust the
    // user name that such a request claims.
    let impostor = TestClient::new().signing_as("root", "guess");
    for peer in [&reader, &impostor, &TestClient::new()] {
        for command in [get_root(), list_users()] {
            let text = text_of(&peer.call_any_code(&servers.broker, command).await?);
            assert!(!text.contains("s3cr3t"), "{text}");
        }
    }
    let listed = text_of(&root.call(&servers.broker, list_users()).await?);
    assert!(listed.contains("s3cr3t-root") && !listed.contains("s3cr3t-node"), "{listed}");
    for (section, address, _, get_code) in servers.ports() {
        assert!(!text_of(&root.call(address, command(get_code, &[])).await?).contains("s3cr3t"), "{section:?}");
    }
    servers.running.stop().await;
    Ok(())
}

/// CVE-2024-23321, for ACL 1.0.
#[apply(simulated_test!)]
async fn a_listed_address_cannot_read_the_acl_file() -> TestResult<()> {
    let (dir, port) = (tempfile::tempdir()?, free_port());
    let file = dir.path().join("plain_acl.yml");
    let accounts = "accounts:\n- accessKey: administrator\n  secretKey: s3cr3t-admin\n  admin: true\n";
    fs::write(&file, format!("globalWhiteRemoteAddresses:\n- 127.0.0.1\n{accounts}"))?;
    let (file, directory) = (file.display(), dir.path().join("acl"));
    let keys = format!("aclEnable = true\nacl.file = \"{file}\"\nacl.directory = \"{}\"\n", directory.display());
    let running = TestContainer::start_in(dir, &(broker_table("a", port) + &keys), |env| env).await?;
    let (peer, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    peer.send(&broker, "ordinary", "the listed address is admitted").await?;
    for code in [
        request::GET_BROKER_CLUSTER_ACL_INFO,
        request::GET_BROKER_CLUSTER_ACL_CONFIG,
        request::GET_BROKER_CONFIG,
        request::AUTH_LIST_USER,
    ] {
        let text = text_of(&peer.call_any_code(&broker, command(code, &[])).await?);
        assert!(!text.contains("s3cr3t"), "{code}: {text}");
    }
    running.stop().await;
    Ok(())
}
