//! Tests of `mqcontainer secure`, which generates credentials and certificates, and of the warning that recommends it.
//! A closed container requires credentials, and an open one does not.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command as Program, Output};

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::remoting::{Limits, TlsClient, TlsClientOptions, Transport};
use toml::{Table, Value};

use crate::support::process::Process;
use crate::support::{
    TestClient, TestResult, broker_table, configuration, create_topic_command, free_port, send_command,
};

fn program(dir: &Path, arguments: &[&str]) -> Program {
    let mut program = Program::new(env!("CARGO_BIN_EXE_mqcontainer"));
    program.args(arguments).current_dir(dir);
    program
}

/// Runs the program, which must succeed, and returns its stdout and stderr.
pub fn run(dir: &Path, arguments: &[&str]) -> TestResult<(String, String)> {
    let Output { status, stdout, stderr } = program(dir, arguments).output()?;
    let stderr = String::from_utf8(stderr)?;
    assert!(status.success(), "{stderr}");
    Ok((String::from_utf8(stdout)?, stderr))
}

/// Returns the content of each generated file by name, and asserts that only its owner can access it.
fn read_files(dir: &Path) -> TestResult<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir.join("secrets"))? {
        let entry = entry?;
        assert_eq!(entry.metadata()?.permissions().mode() & 0o777, 0o600, "{entry:?}");
        files.insert(entry.file_name().to_string_lossy().into_owned(), fs::read_to_string(entry.path())?);
    }
    Ok(files)
}

/// Adds the keys of each TOML table in `printed`, the output of `mqcontainer secure`, to the same table of `config`, as
/// that command instructs the operator to do.
pub fn merge(config: &str, printed: &str) -> TestResult<String> {
    let mut config: Table = config.parse()?;
    for (name, keys) in printed.parse::<Table>()? {
        let table = config.entry(name).or_insert(Table::new().into());
        if let (Value::Table(table), Value::Table(keys)) = (table, keys) {
            table.extend(keys);
        }
    }
    Ok(config.to_string())
}

#[tokio::test]
async fn the_printed_settings_close_a_container() -> TestResult<()> {
    let temporary = tempfile::tempdir()?;
    let (dir, [admin, namesrv, broker, grpc]) = (temporary.path(), [(); 4].map(|()| free_port()));
    let tables = format!("{}[proxy]\ngrpcServerPort = {grpc}\nremotingListenPort = 0\n", broker_table("a", broker));
    let open_config = configuration(dir, admin, namesrv, &tables);
    let (printed, mut output) = run(dir, &["secure"])?;
    assert!(printed.contains("http.mode = \"enforcing\""), "{printed}");
    let closed_config = merge(&open_config, &printed)?;
    // Only `check` sees the address 0.0.0.0; the container below listens on loopback.
    let warnings = |config: &str| {
        fs::write(
            dir.join("exposed.toml"),
            config.replace("bindAddress = \"127.0.0.1\"", "bindAddress = \"0.0.0.0\""),
        )?;
        run(dir, &["check", "-c", "exposed.toml"])
    };
    assert_eq!(warnings(&open_config)?.1.matches("run `mqcontainer secure`").count(), 2);
    let (summary, remaining_warnings) = warnings(&closed_config)?;
    assert_eq!(remaining_warnings, "");

    fs::write(dir.join("container.toml"), closed_config)?;
    let process = Process::start(program(dir, &["--log", "trace"]).stderr(File::create(dir.join("log"))?))?;
    let [admin, namesrv, broker] = [admin, namesrv, broker].map(|port| format!("127.0.0.1:{port}"));
    let files = read_files(dir)?;
    let user: BTreeMap<String, String> = serde_json::from_str(&files["admin.json"])?;
    let tools: BTreeMap<String, String> = serde_saphyr::from_str(&files["tools.yml"])?;
    let mut options = TlsClientOptions::default();
    options.trusted = Some(dir.join("secrets/ca.crt"));
    options.verifies_host_name = true;
    let anonymous = TestClient::over(&Transport::with_tls(Limits::default(), Some(TlsClient::new(&options)?)));
    let client = anonymous.signing_as(&user["username"], &user["password"]);
    let operator = anonymous.signing_as(&tools["accessKey"], &tools["secretKey"]);

    client.call(&broker, create_topic_command("orders", "NORMAL", 1)).await?;
    client.send(&broker, "orders", "text").await?;
    assert_eq!(client.pull_all(&broker, "orders", 1).await?, ["text"]);
    let plaintext = TestClient::new().signing_as(&user["username"], &user["password"]);
    assert!(plaintext.send(&broker, "orders", "text").await.is_err());
    assert_eq!(
        anonymous.call_any_code(&broker, send_command("orders", None, "text".into())).await?.code,
        response::NO_PERMISSION
    );
    for (address, code) in [(&admin, request::GET_BROKER_CONFIG), (&namesrv, request::GET_NAMESRV_CONFIG)] {
        let command = || Command { code, ..Command::default() };
        assert_eq!(anonymous.call_any_code(address, command()).await?.code, response::NO_PERMISSION);
        operator.call(address, command()).await?;
    }
    run(dir, &["status", "--connection", "secrets/tools.yml"])?;
    let fails_with = |line: &str, expected: &str| {
        let output = program(dir, &line.split(' ').collect::<Vec<_>>()).output().unwrap();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    };
    fails_with("status", "may require TLS");
    fails_with("status --connection secrets/tools.yml --access-key admin", "must be given together");
    run(dir, &["topic", "create", "kept", "--connection", "secrets/tools.yml"])?;
    let as_admin = format!("--tls --access-key admin --secret-key {}", user["password"]);
    fails_with(&format!("topic delete kept --yes {as_admin}"), "nothing was deleted");
    run(dir, &["topic", "delete", "kept", "--yes", "--connection", "secrets/tools.yml"])?;
    process.stop()?;

    output.extend([printed, summary, fs::read_to_string(dir.join("log"))?]);
    for secret in [&user["password"], files["container.secret"].trim(), files["monitor.password"].trim()] {
        assert!(secret.len() >= 32 && !output.contains(secret));
    }
    Ok(())
}

#[test]
fn existing_files_are_kept_and_a_deleted_certificate_is_renewed() -> TestResult<()> {
    let (temporary, other) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let dir = temporary.path();
    let fails_with = |arguments: &[&str], expected: &str| {
        let output = program(dir, arguments).output().unwrap();
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    };
    fails_with(&["secure", "--host", "mq.example.com:9876"], "without a port");
    assert!(!dir.join("secrets").exists());

    let (printed, _) = run(dir, &["secure"])?;
    let first = read_files(dir)?;
    run(other.path(), &["secure"])?;
    assert!(read_files(other.path())?.iter().all(|(name, content)| first[name] != *content), "no secret is built in");
    assert_eq!(run(dir, &["secure"])?.0, printed);
    assert_eq!(read_files(dir)?, first);

    fs::remove_file(dir.join("secrets/server.crt"))?;
    fails_with(&["secure"], "server.key exists but server.crt does not");
    fs::remove_file(dir.join("secrets/server.key"))?;
    fs::copy(other.path().join("secrets/ca.key"), dir.join("secrets/ca.key"))?;
    fails_with(&["secure"], "were not created together");
    fs::write(dir.join("secrets/ca.key"), &first["ca.key"])?;
    let (_, log) = run(dir, &["secure", "--host", "mq.example.com"])?;
    assert!(log.contains("localhost, mq.example.com"), "{log}");
    let renewed = read_files(dir)?;
    let changed: Vec<&String> = first.keys().filter(|name| first[*name] != renewed[*name]).collect();
    assert_eq!(changed, ["server.crt", "server.key"]);
    Ok(())
}
