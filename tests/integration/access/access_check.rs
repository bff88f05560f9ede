//! Tests of which requests pass the access check of a port. They cover whitelists, addresses that need no signature,
//! callers in the same process, brokers that are starting or were added, and clients with wrong signatures.
//!
//! A closed port requires credentials, and an open one does not. `fixture` is a container with one broker, and
//! `fixture.operator` is a client with all rights. `CONTAINER` is that client's user name.
//! `call_any_code` returns any response, whereas `call` fails unless its code is `SUCCESS`.

use std::fs;
use std::sync::Arc;

use mqcontainer::Credentials;
use mqcontainer_env::Env;
use mqcontainer_ports::access::WRONG_SIGNATURES_MAX;
use mqcontainer_protocol::codes::{request, response};
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, CONTAINER, User, fixture_tables, request_with_body, request_with_fields};
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::{TestContainer, TestResult, broker_table, free_port, java_conf, send_command, until};

const REFUSED_METRIC: &str = "mqcontainer_access_refused_total";

#[apply(simulated_test!)]
async fn unknown_disabled_and_wrongly_signed_users_get_the_same_response() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let disabled = fixture.add_user("off", &[("Topic:T", "Pub")]).await?;
    let update = json!({"username": "off", "userStatus": "disable"});
    fixture.operator.call(request_with_body(request::AUTH_UPDATE_USER, &[("username", "off")], &update)).await?;
    fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    let with_wrong_password = |name| User::with(Some(Credentials::new(name, "guess")), &fixture.broker, None);
    let mut responses = Vec::new();
    for user in [disabled, with_wrong_password("ann"), with_wrong_password("unknown"), with_wrong_password(CONTAINER)] {
        let response = user.call_any_code(send_command("T", None, "body".into())).await?;
        responses.push((response.code, response.remark));
    }
    responses.dedup();
    assert!(matches!(responses[..], [(response::NO_PERMISSION, _)]), "{responses:?}");
    let audit = fixture.stop().await?;
    let reasons: Vec<_> = audit.iter().filter_map(|line| line.get("reason").cloned()).collect();
    assert_eq!(reasons, ["disabled user", "wrong signature", "unknown user", "wrong signature"]);
    // An unknown user name is not logged, because it may be a password that was typed in the wrong place.
    let users: Vec<_> =
        audit.iter().filter(|line| line.get("reason").is_some()).map(|line| line["user"].as_str()).collect();
    assert_eq!(users, [Some("off"), Some("ann"), None, Some(CONTAINER)]);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_whitelisted_request_cannot_claim_to_be_a_user() -> TestResult<()> {
    // The request codes are 26 GET_BROKER_CONFIG, 28 GET_BROKER_RUNTIME_INFO, 310 SEND_MESSAGE_V2 and 3004
    // AUTH_GET_USER.
    let whitelists = "authenticationWhitelist = \"28,310,3004\"\nauthorizationWhitelist = \"26,28,3004\"";
    let fixture = AccessFixture::start(&format!("{ACL_V2}{whitelists}"), "").await?;
    let (ann, unsigned) = (fixture.add_user("ann", &[("Topic:T", "Pub")]).await?, User::unsigned(&fixture.broker));
    unsigned.call(request_with_fields(request::GET_BROKER_RUNTIME_INFO, &[])).await?;
    ann.call(request_with_fields(request::GET_BROKER_CONFIG, &[])).await?;
    assert_eq!(
        unsigned.call_any_code(request_with_fields(request::GET_BROKER_CONFIG, &[])).await?.code,
        response::NO_PERMISSION
    );

    let mut send = send_command("T", None, "body".into());
    send.ext.set_text("AccessKey", "ann");
    assert_eq!(unsigned.call_any_code(send).await?.code, response::NO_PERMISSION);
    assert_eq!(ann.send("T").await, response::SUCCESS);

    let get_user = request_with_fields(request::AUTH_GET_USER, &[("username", "ann"), ("AccessKey", CONTAINER)]);
    for (user, gets_password) in [(&unsigned, false), (&fixture.operator, true)] {
        let body = user.call_any_code(get_user.clone()).await?.body.to_bytes();
        assert_eq!(String::from_utf8_lossy(&body).contains("secret-of-ann"), gets_password);
    }
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn users_of_local_brokers_may_only_query_routes_on_a_closed_name_server() -> TestResult<()> {
    let security = "namesrv.require_credentials = true\nnamesrv.close_routes = true\n\
                    admin.require_credentials = true\nadmin.unsigned_addresses = \"127.0.0.0/8\"";
    let fixture = AccessFixture::start(ACL_V2, security).await?;
    fixture.add_user("ann", &[]).await?;
    let (namesrv, route) =
        (&fixture.running.namesrv, request_with_fields(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", "TBW102")]));
    User::new("ann", namesrv).call(route.clone()).await?;
    let with_wrong_password = User::with(Some(Credentials::new("ann", "guess")), namesrv, None);
    for user in [User::unsigned(namesrv), User::new("unknown", namesrv), with_wrong_password] {
        assert_eq!(user.call_any_code(route.clone()).await?.code, response::NO_PERMISSION);
    }
    let config = User::new("ann", namesrv).call_any_code(request_with_fields(request::GET_NAMESRV_CONFIG, &[])).await?;
    assert_eq!(config.code, response::NO_PERMISSION);
    assert_eq!(fixture.metric(REFUSED_METRIC, &["node_type=\"namesrv\""]).await, 4);
    User::unsigned(&fixture.running.admin).call(request_with_fields(request::GET_BROKER_CONFIG, &[])).await?;
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn an_added_broker_is_closed_and_has_its_own_users() -> TestResult<()> {
    let (fixture, port) = (AccessFixture::start(ACL_V2, "").await?, free_port());
    fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    let (conf, added) = (fixture.running.file("b.conf"), format!("127.0.0.1:{port}"));
    fs::write(&conf, java_conf("b", port, &fixture.running.file("b")) + ACL_V2)?;
    let admin = User::unsigned(&fixture.running.admin);
    let remove = [("brokerName", "b"), ("brokerClusterName", "DefaultCluster"), ("brokerId", "0")];
    for _start in 0..2 {
        admin.call(request_with_fields(request::ADD_BROKER, &[("configPath", conf.to_str().unwrap())])).await?;
        assert_eq!(User::unsigned(&added).send("T").await, response::NO_PERMISSION);
        assert_eq!(User::new("ann", &added).send("T").await, response::NO_PERMISSION);
        assert_eq!(User::new(CONTAINER, &added).send("T").await, response::SUCCESS);
        assert_eq!(fixture.metric(REFUSED_METRIC, &["node_id=\"b\""]).await, 2);
        admin.call(request_with_fields(request::REMOVE_BROKER, &remove)).await?;
    }
    fixture.stop().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarting_broker_is_busy_until_it_has_loaded_its_users() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    let (dir, port, faults) = (fixture.running.stop().await, free_port(), Arc::new(Faults::default()));
    faults.set_stuck(true);
    let disk = Arc::new(FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) });
    let tables = fixture_tables(dir.path(), port, ACL_V2, "");
    let running = TestContainer::start_without_waiting(dir, &tables, |env| Env { disk, ..env }).await?;
    until("the broker waits for its disk", || async { faults.blocked_calls() > 0 }).await;
    let broker = format!("127.0.0.1:{port}");
    let (ann, unsigned) = (User::new("ann", &broker), User::unsigned(&broker));
    assert_eq!(ann.send("T").await, response::SYSTEM_BUSY);
    // A broker without access control handles this request even while it starts. This broker must reject it, because it
    // cannot check the request until it has loaded its users.
    let notification = request_with_fields(request::NOTIFY_MIN_BROKER_ID_CHANGE, &[]);
    assert_eq!(unsigned.call_any_code(notification).await?.code, response::SYSTEM_BUSY);

    faults.set_stuck(false);
    running.container.settled().await;
    assert_eq!([ann.send("T").await, unsigned.send("T").await], [response::SUCCESS, response::NO_PERMISSION]);
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_broker_in_the_same_process_gains_no_rights() -> TestResult<()> {
    let slave = format!(
        "{ACL_V2}{}{ACL_V2}brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = \"DIR\"\n\
         innerClientAuthenticationCredentials = '{{\"accessKey\":\"slave\",\"secretKey\":\"unknown to the master\"}}'",
        broker_table("a", free_port())
    );
    let dir = tempfile::tempdir()?;
    let tables = slave.replace("DIR", dir.path().join("slave").to_str().unwrap());
    let fixture = AccessFixture::start_in(dir, &tables, "").await?;
    until("the master refuses its slave", || async { fixture.metric(REFUSED_METRIC, &["broker_id=\"0\""]).await > 0 })
        .await;
    let audit = fixture.stop().await?;
    assert!(audit.iter().any(|line| line["user"].is_null() && line["reason"] == "unknown user"), "{audit:?}");
    Ok(())
}

#[apply(simulated_test!)]
async fn wrong_signatures_reach_no_broker_and_lock_nobody_out() -> TestResult<()> {
    const CONNECTIONS: u64 = 40;
    let neighbour_port = free_port();
    let fixture = AccessFixture::start(&format!("{ACL_V2}{}", broker_table("b", neighbour_port)), "").await?;
    let ann = fixture.add_user("ann", &[("Topic:T", "Pub")]).await?;
    let (neighbour, connection) = (User::unsigned(&format!("127.0.0.1:{neighbour_port}")), ann.connection().await);
    for _ in 0..CONNECTIONS {
        // This client has the same name and address as the legitimate one.
        let mistaken = User::with(Some(Credentials::new("ann", "old password")), &fixture.broker, None);
        let mistaken_connection = mistaken.connection().await;
        for _ in 0..WRONG_SIGNATURES_MAX {
            assert_eq!(mistaken.send("T").await, response::NO_PERMISSION);
        }
        assert_eq!([ann.send("T").await, neighbour.send("T").await], [response::SUCCESS; 2]);
        until("the connection is closed", || async { mistaken_connection.is_closed() }).await;
    }
    assert!(!connection.is_closed());
    assert_eq!(User::new("ann", &fixture.broker).send("T").await, response::SUCCESS);

    let wrong_signatures = CONNECTIONS * u64::from(WRONG_SIGNATURES_MAX);
    assert_eq!(fixture.metric(REFUSED_METRIC, &["unauthenticated"]).await, wrong_signatures);
    assert_eq!(fixture.metric("mqcontainer_sends_refused_total", &["not_permitted"]).await, wrong_signatures);
    assert_eq!(fixture.metric("mqcontainer_access_disconnected_total", &["wrong_signatures"]).await, CONNECTIONS);
    let queued = fixture.metric("mqcontainer_stage_seconds_count", &["node_id=\"a\"", "stage=\"queue\""]).await;
    assert!(queued < 2 * CONNECTIONS, "{queued} requests reached the broker's mailbox");

    let audit = fixture.stop().await?;
    for (verdict, count) in [("refused", wrong_signatures), ("disconnected", CONNECTIONS)] {
        let lines: Vec<_> = audit.iter().filter(|line| line["verdict"] == verdict).collect();
        assert_eq!(lines.iter().map(|line| line["repeats"].as_u64().unwrap_or(1)).sum::<u64>(), count);
        assert!(lines.len() < 10, "{} lines", lines.len());
    }
    Ok(())
}
