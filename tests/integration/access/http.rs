//! Basic authentication on the HTTP endpoint. A closed port is one that requires credentials. `TestContainer::page`
//! sends a GET request without credentials and returns the status and body.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{DEADLINE, TestClient, TestContainer, TestResult, broker_table, free_port};

/// Starts a container that requires credentials. `lines` are added to its `[security]` table.
async fn start(lines: &str) -> TestResult<TestContainer> {
    let dir = tempfile::tempdir()?;
    let tables = format!(
        "{}[security]\naccess_key = \"node\"\nsecret_key = \"node-secret\"\nrequire_credentials = true\n\
         http.user = \"monitor\"\nhttp.password = \"pass:word\"\naudit.file = \"{}/audit.log\"\n{lines}",
        broker_table("hidden-name", free_port()),
        dir.path().display()
    );
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    running.container.ready().await?;
    Ok(running)
}

/// Returns the whole response to a GET request with this `Authorization` header.
async fn get(running: &TestContainer, path: &str, authorization: &str) -> TestResult<String> {
    get_with_headers(running, path, &format!("Authorization: {authorization}")).await
}

async fn get_with_headers(running: &TestContainer, path: &str, headers: &str) -> TestResult<String> {
    let mut stream = TcpStream::connect(running.container.http_address().ok_or("no HTTP port")?).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes()).await?;
    let mut text = String::new();
    tokio::time::timeout(DEADLINE, stream.read_to_string(&mut text)).await??;
    Ok(text)
}

fn basic(user_and_password: &str) -> String {
    format!("Basic {}", STANDARD.encode(user_and_password))
}

#[apply(simulated_test!)]
async fn a_closed_port_needs_a_password_except_for_the_probes() -> TestResult<()> {
    let running = start("http.unsigned_addresses = \"10.0.0.0/8\"").await?;
    let wrong = ["monitor:node-secret", "monitor:", "typed-password:pass:word", "monitor", ":"].map(basic);
    for path in ["/", "/metrics", "/brokers", "/unknown"] {
        assert_eq!(running.http_get(path).await?.0, 401, "{path}");
        for authorization in wrong.iter().map(String::as_str).chain(["Basic !", "Bearer pass:word"]) {
            let text = get(&running, path, authorization).await?;
            assert!(text.starts_with("HTTP/1.0 401") && text.contains("www-authenticate: Basic "), "{text}");
        }
    }
    for valid in ["monitor:pass:word", "node:node-secret"].map(basic) {
        for path in ["/metrics", "/brokers", "/readyz"] {
            let text = get(&running, path, &valid).await?;
            assert!(text.starts_with("HTTP/1.0 200") && text.contains("hidden-name"), "{path}: {text}");
            assert!(!text.contains("node-secret") && !text.contains("pass:word"), "{path}");
        }
    }
    assert_eq!(running.http_get("/livez").await?, (200, "alive\n".to_owned()));
    assert_eq!(running.http_get("/servingz").await?, (200, "serving\n".to_owned()));
    assert_eq!(running.http_get("/readyz").await?, (200, "ready\n".to_owned()));

    let monitor = TestClient::new().signing_as("monitor", "pass:word");
    let refusal = monitor
        .call_any_code(&running.admin, Command { code: request::GET_BROKER_CONFIG, ..Command::default() })
        .await?;
    assert_eq!(refusal.code, response::NO_PERMISSION, "the HTTP user has no rights on other ports");

    let audit = std::fs::read_to_string(running.stop().await.path().join("audit.log"))?;
    let is_refusal =
        |line: &str| ["\"http\"", "\"monitor\"", "/metrics", "refused"].iter().all(|part| line.contains(part));
    assert!(audit.lines().any(is_refusal), "{audit}");
    assert!(!["node-secret", "typed-password", "/readyz"].iter().any(|text| audit.contains(text)), "{audit}");
    Ok(())
}

#[apply(simulated_test!)]
async fn a_listed_address_needs_no_password() -> TestResult<()> {
    let running = start("http.unsigned_addresses = \"127.0.0.1\"").await?;
    assert_eq!(running.http_get("/brokers").await?.0, 200);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn both_passwords_work_during_a_rotation() -> TestResult<()> {
    let running =
        start("http.alternate_password = \"next\"\nalternate_access_key = \"node\"\nalternate_secret_key = \"other\"")
            .await?;
    for accepted in ["monitor:pass:word", "monitor:next", "node:node-secret", "node:other"] {
        assert!(get(&running, "/metrics", &basic(accepted)).await?.starts_with("HTTP/1.0 200"), "{accepted}");
    }
    assert!(get(&running, "/metrics", &basic("node:next")).await?.starts_with("HTTP/1.0 401"));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn without_a_password_the_page_and_its_api_refuse_a_foreign_host_name() -> TestResult<()> {
    const FOREIGN: &str = "Host: foreign.example:5557";
    const PATHS: [&str; 6] =
        ["/ui", "/ui/api.js", "/api/v1/topics", "/api/v1/config", "/api/v1/cluster/topics", "/api/messages/access"];
    let open = TestContainer::start_showing_messages(tempfile::tempdir()?, &broker_table("a", free_port())).await?;
    let (closed, exempt) = (start("").await?, start("http.unsigned_addresses = \"127.0.0.1\"").await?);
    let with_password = format!("{FOREIGN}\r\nAuthorization: {}", basic("monitor:pass:word"));
    let is_refused = |response: String| response.starts_with("HTTP/1.0 403") && response.contains("host_names");
    for path in PATHS {
        assert!(is_refused(get_with_headers(&open, path, FOREIGN).await?), "{path}");
        assert!(!is_refused(get_with_headers(&open, path, "Host: localhost:5557").await?), "{path}");
        assert!(!is_refused(get_with_headers(&closed, path, &with_password).await?), "{path}");
        // An exempt address has not had its password checked.
        assert!(is_refused(get_with_headers(&exempt, path, &with_password).await?), "{path}");
    }
    for path in ["/livez", "/readyz", "/metrics"] {
        assert!(get_with_headers(&open, path, FOREIGN).await?.starts_with("HTTP/1.0 200"), "{path}");
    }
    Ok(())
}
