//! A replaced password that stays valid for a while. `tests/faults/site/changes.rs` covers replicas and failovers.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use mqcontainer::Credentials;
use mqcontainer_env::{Clock, Env};
use mqcontainer_protocol::codes::response::{NO_PERMISSION, SUCCESS};
use mqcontainer_protocol::codes::{own, request};
use mqcontainer_proxy::api::{Code, SendMessageRequest, TelemetryCommand};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::proxy_cluster::{ADMIN_CREDENTIALS_CONFIG, CLOSED, Cluster, Proxy, command};
use super::revocation::start_long_poll;
use super::setup::{ACL_V2, AccessFixture, CONTAINER, User, fixture_tables, password, request_with_fields};
use super::user_admin::{create_user, grant, update_user};
use crate::container::proxy::client::{Client, message, producer_settings};
use crate::support::{TestContainer, TestResult, clock, create_topic_command, free_port, until};

const HOUR_MILLIS: i64 = 3_600_000;

/// A clock whose wall time the test sets ahead.
struct AdjustableClock {
    base: Arc<dyn Clock>,
    hours_ahead: AtomicI64,
}

impl AdjustableClock {
    fn new(hours_ahead: i64) -> Arc<AdjustableClock> {
        Arc::new(AdjustableClock { base: clock::current(), hours_ahead: hours_ahead.into() })
    }
}

impl Clock for AdjustableClock {
    fn now_millis(&self) -> i64 {
        self.base.now_millis() + self.hours_ahead.load(Ordering::SeqCst) * HOUR_MILLIS
    }

    fn monotonic(&self) -> Duration {
        self.base.monotonic()
    }
}

/// Starts a container with the topic `T`, whose NameServer gives routes only to users.
async fn start(dir: TempDir, clock: Arc<AdjustableClock>) -> TestResult<AccessFixture> {
    let port = free_port();
    let tables =
        fixture_tables(dir.path(), port, ACL_V2, "namesrv.require_credentials = true\nnamesrv.close_routes = true");
    let running = TestContainer::start_in(dir, &tables, |env| Env { clock, ..env }).await?;
    running.container.ready().await?;
    let broker = format!("127.0.0.1:{port}");
    let fixture = AccessFixture { operator: User::new(CONTAINER, &broker), running, broker };
    fixture.operator.call(create_topic_command("T", "NORMAL", 1)).await?;
    Ok(fixture)
}

/// Gives the user `app` a new password and returns it.
#[track_caller]
fn change_password(fixture: &AccessFixture, option: &str) -> String {
    let printed = fixture.shell(CONTAINER, &format!("user update app --generate-password {option} --json")).ok();
    serde_json::from_str::<Value>(&printed).unwrap()["password"].as_str().unwrap().to_owned()
}

fn app(password: &str, server: &str) -> User {
    User::with(Some(Credentials::new("app", password)), server, None)
}

/// Returns whether the broker and the NameServer accept a password of `app`. They must agree.
async fn is_accepted(fixture: &AccessFixture, password: &str) -> bool {
    let query = request_with_fields(request::GET_BROKER_CLUSTER_INFO, &[]);
    let code = app(password, &fixture.running.namesrv).call_any_code(query).await.unwrap().code;
    assert_eq!(app(password, &fixture.broker).send("sent").await, code);
    code == SUCCESS
}

#[apply(simulated_test!)]
async fn an_old_password_and_its_polls_end_at_the_stated_time() -> TestResult<()> {
    let clock = AdjustableClock::new(0);
    let fixture = start(TempDir::new()?, Arc::clone(&clock)).await?;
    let user = fixture.add_user("app", &[("Topic:*", "Pub,Sub"), ("Group:*", "Sub")]).await?;
    let old_poll = start_long_poll(&fixture, user, request::PULL_MESSAGE, "old").await?;
    let old = password("app");
    let new = change_password(&fixture, "--keep-old-password 1h");
    let new_poll = start_long_poll(&fixture, app(&new, &fixture.broker), request::PULL_MESSAGE, "new").await?;
    fixture.set_rights("app", &[("Topic:other", "Pub")]).await?;
    assert!(is_accepted(&fixture, &old).await && is_accepted(&fixture, &new).await);
    assert!(!old_poll.is_finished());

    clock.hours_ahead.store(2, Ordering::SeqCst);
    until("the old poll has ended", || async { old_poll.is_finished() }).await;
    assert_eq!(old_poll.await?, None);
    clock.hours_ahead.store(0, Ordering::SeqCst);
    assert!(!is_accepted(&fixture, &old).await && is_accepted(&fixture, &new).await);
    fixture.operator.send("T").await;
    assert_eq!(new_poll.await?, Some(SUCCESS));

    // The second old password expires while the broker is stopped.
    let newest = change_password(&fixture, "--keep-old-password 1h");
    let fixture = start(fixture.running.stop().await, clock).await?;
    assert!(is_accepted(&fixture, &new).await);
    let fixture = start(fixture.running.stop().await, AdjustableClock::new(2)).await?;
    assert!(!is_accepted(&fixture, &new).await && is_accepted(&fixture, &newest).await);
    assert!(!fs::read_to_string(fixture.running.file("a/config/users.json"))?.contains(&new));
    fixture
        .shell(CONTAINER, "user update app --generate-password --keep-old-password 1h")
        .expect(2, "check the clocks");
    assert!(is_accepted(&fixture, &newest).await);
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn the_old_password_of_a_super_user_is_never_listed_and_gives_no_access_to_passwords() -> TestResult<()> {
    let fixture = start(TempDir::new()?, AdjustableClock::new(0)).await?;
    let old = password("app");
    fixture.operator.call(create_user("app", &old, "Super")).await?;
    let update = |options: &str| fixture.shell(CONTAINER, &format!("user update app {options}"));
    update("--keep-old-password 1h").expect(2, "has no old password");
    update("--generate-password --keep-old-password 400d").expect(2, "366 days");
    let new = change_password(&fixture, "--keep-old-password 1h");
    update("--generate-password --keep-old-password 1h").expect(2, "already has an old password");

    let with_old = app(&old, &fixture.broker);
    let body = async |user: &User, code, with_old_password| {
        let query = request_with_fields(code, &[("username", "app"), ("withOldPassword", with_old_password)]);
        String::from_utf8_lossy(&user.call(query).await.unwrap().body.to_bytes()).into_owned()
    };
    for code in [request::AUTH_GET_USER, request::AUTH_LIST_USER] {
        let for_old = body(&with_old, code, "true").await;
        assert!(for_old.contains("app") && !for_old.contains(&new) && !for_old.contains(&old), "{for_old}");
        let for_operator = body(&fixture.operator, code, "false").await;
        assert!(for_operator.contains(&new) && !for_operator.contains(&old), "{for_operator}");
    }
    let sync = request_with_fields(own::SYNC_USERS, &[]);
    for change in [update_user("app", "password", "mine"), create_user("spare", "p", "Normal"), grant("app", "*"), sync]
    {
        let response = with_old.call_any_code(change).await?;
        assert!(response.code == NO_PERMISSION && response.remark.unwrap().contains("needs the new one"));
    }
    assert!(fixture.shell(CONTAINER, "user show app").ok().contains("old password until"));
    let exported = fixture.shell(CONTAINER, "definitions export --with-passwords").ok();
    assert!(exported.contains(&new) && !exported.contains(&old));

    update("--enabled false").ok();
    assert!(!is_accepted(&fixture, &old).await);
    update("--enabled true --keep-old-password 2h").ok();
    assert!(is_accepted(&fixture, &old).await);
    change_password(&fixture, "--yes");
    assert!(!is_accepted(&fixture, &old).await && !is_accepted(&fixture, &new).await);
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn proxies_accept_an_old_password_until_it_expires() -> TestResult<()> {
    let cluster = Cluster::with_users(CLOSED, CLOSED).await;
    let keep_until = |expiry: i64| {
        let body = json!({"password": "new", "oldPasswordExpiresAt": expiry});
        cluster.administer(0, command(request::AUTH_UPDATE_USER, &[("username", "sender")], &body))
    };
    let send = async |client: &Client| {
        client.call_for_code("SendMessage", &SendMessageRequest { messages: vec![message("m")] }).await
    };
    let new_credentials = || Some(Credentials::new("sender", "new"));
    keep_until(clock::current().now_millis() + HOUR_MILLIS).await;
    let remote_keys = format!("{CLOSED}{ADMIN_CREDENTIALS_CONFIG}");

    // A Proxy does not rely on the broker for the expiry: by this one's clock, the time is over.
    let (ahead, table) = Proxy::new(&format!("namesrvAddr = {:?}\n{remote_keys}", cluster.running.namesrv));
    let with_clock = |env| Env { clock: AdjustableClock::new(2), ..env };
    let running = TestContainer::from_text(TempDir::new()?, &table, (0, 0), with_clock).await?;
    assert_eq!(send(&ahead.client("sender").await).await, Code::Unauthorized);
    assert_eq!(send(&ahead.client_with(new_credentials()).await).await, Code::Ok);
    running.stop().await;

    let remote = cluster.remote_proxy(&remote_keys).await;
    let mut streams = Vec::new();
    for proxy in [&cluster.proxy, &remote] {
        let client = proxy.client("sender").await;
        assert_eq!(send(&client).await, Code::Ok);
        assert_eq!(send(&proxy.client_with(new_credentials()).await).await, Code::Ok);
        streams.push((client.open_telemetry(producer_settings()).await.0, client));
    }
    keep_until(clock::current().now_millis() + 300).await;
    for (mut stream, client) in streams {
        while stream.next::<TelemetryCommand>().await.is_some() {}
        assert_eq!(send(&client).await, Code::Unauthorized);
    }
    Ok(())
}
