//! The procedures of `docs/operations/brokers.md` and `docs/security` on three secured nodes under load.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::time::UNIX_EPOCH;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::ids::QueueOffset;

use super::{BROKER_NAMES, Load, Site, writable_master};
use crate::support::requests::command;
use crate::support::{TestClient, TestResult, broker_table, free_port, send_command, until};

/// Consumes the messages of `t` that follow those in `consumed`, as the group `examples`, and commits the offset.
async fn consume(client: &TestClient, broker: &str, consumed: &RefCell<Vec<String>>) -> TestResult<()> {
    loop {
        let offset = i64::try_from(consumed.borrow().len())?;
        let bodies = client.pull(broker, "t", QueueOffset(offset)).await?;
        if bodies.is_empty() {
            let offset = offset.to_string();
            let fields = [("consumerGroup", "examples"), ("topic", "t"), ("queueId", "0"), ("commitOffset", &offset)];
            return client.call(broker, command(request::UPDATE_CONSUMER_OFFSET, &fields)).await.map(drop);
        }
        consumed.borrow_mut().extend(bodies);
    }
}

/// Sends a timer message, and returns the handle that recalls it.
async fn send_timer(client: &TestClient, broker: &str, body: &'static str, delay_millis: u128) -> TestResult<String> {
    let due = UNIX_EPOCH.elapsed()?.as_millis() + delay_millis;
    let properties = format!("TIMER_DELIVER_MS\u{1}{due}\u{2}UNIQ_KEY\u{1}{body}\u{2}");
    let response = client.call(broker, send_command("t", Some(&properties), body.into())).await?;
    Ok(response.ext.get("recallHandle").ok_or("the response has no recall handle")?.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_steps_secure_three_nodes() -> TestResult<()> {
    let mut site = Site::with_tls()?;
    site.start();
    site.change("topic create t --queues 1");
    let password = site.create_application_user("app");
    let anonymous = site.anonymous_client();
    let load = Load::start_with(&site.namesrvs[0], "load", &BROKER_NAMES, || anonymous.signing_as("app", &password));
    load.advance().await;
    for name in BROKER_NAMES {
        let master = writable_master(&anonymous, &site.namesrvs[0], name).await.ok_or("no master")?;
        let unsigned = anonymous.call_any_code(&master, send_command("t", None, "unsigned".into())).await?;
        assert_eq!(unsigned.code, response::NO_PERMISSION, "{name}");
        assert!(TestClient::new().signing_as("app", &password).send(&master, "t", "plaintext").await.is_err());
    }
    site.assert_readable(&load.stop().await);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_four_steps_add_a_broker_that_has_the_definitions_and_survives_a_restart() -> TestResult<()> {
    let mut site = Site::new()?;
    site.start();
    site.change("topic create t --queues 1");
    site.change("group create examples --max-retries 3");
    let password = site.create_application_user("app");
    let definitions = site.shell("definitions export --with-passwords").ok();
    let load = Load::start_with(&site.namesrvs[0], "load", &["added"], || {
        site.anonymous_client().signing_as("app", &password)
    });

    let file = site.cluster.hosts[2].file.path();
    fs::write(file, fs::read_to_string(file)? + &broker_table("added", free_port()))?;
    // The second round shows that the steps can be repeated after an interruption.
    for _ in 0..2 {
        site.run(2, &format!("reload --timeout 60s {}", site.connection_options()));
        site.shell("status --wait 90s --brokers 9").ok();
        site.change("definitions copy --to added");
    }
    load.advance().await;

    site.restart(2);
    site.shell("status --wait 90s --brokers 9").ok();
    // The export would name the brokers of each definition that not all masters have.
    assert_eq!(site.shell("definitions export --with-passwords").ok(), definitions);
    load.advance().await;
    assert_eq!(load.refusals(), 0);
    site.assert_readable(&load.stop().await);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_broker_is_added_and_later_retired_with_its_timers() -> TestResult<()> {
    let mut site = Site::new()?;
    site.start();
    site.change("topic create t --queues 1");
    site.change("group create examples --max-retries 3");
    let password = site.create_application_user("app");
    site.change("acl create app Group:examples Sub");
    let new_client = || site.anonymous_client().signing_as("app", &password);
    let load = Load::start_with(&site.namesrvs[0], "load", &BROKER_NAMES, new_client);
    let load_on_added = Load::start_with(&site.namesrvs[0], "load", &["added"], new_client);
    load.advance().await;

    let port = free_port();
    let added = format!("{}:{port}", site.cluster.hosts[2].ip());
    let conf = site.disk(2).join("added.conf");
    fs::write(&conf, format!("brokerName=added\nlistenPort={port}\nrecallMessageEnable=true\n"))?;
    let container = format!("--container {}", site.cluster.hosts[2].container());
    site.shell(&format!("broker add {} {container}", conf.display())).ok();
    site.shell("definitions copy --to added").ok();
    load_on_added.advance().await;
    assert_eq!(load_on_added.refusals(), 0, "the broker must have the users before producers find it");
    let unsigned = site.anonymous_client().call_any_code(&added, send_command("t", None, "unsigned".into())).await?;
    assert_eq!(unsigned.code, response::NO_PERMISSION, "an added broker inherits the access control");

    let client = new_client();
    let consumed = RefCell::new(Vec::new());
    let recall_handle = send_timer(&client, &added, "distant", 3_600_000).await?;
    site.shell("broker drain added").ok();
    until("only the timer remains", || async {
        consume(&client, &added, &consumed).await.unwrap();
        site.shell("broker drain added --wait 20s --quiet-period 500ms --ignore timers").code == 0
    })
    .await;
    site.shell("broker drain added --wait 1s --quiet-period 100ms").expect(5, "timers");
    // A producer with an outdated route can still send.
    send_timer(&client, &added, "near", 4_000).await?;
    let fields = [("producerGroup", "examples"), ("topic", "t"), ("recallHandle", &recall_handle)];
    client.call(&added, command(request::RECALL_MESSAGE, &fields)).await?;
    until("the broker can be removed", || async {
        consume(&client, &added, &consumed).await.unwrap();
        site.shell("broker drain added --wait 10s --quiet-period 500ms").code == 0
    })
    .await;
    site.shell(&format!("broker remove added --id 0 {container} --yes")).ok();

    let mut acknowledged = load_on_added.stop().await;
    acknowledged.insert("near".to_owned());
    assert_eq!(BTreeSet::from_iter(consumed.take()), acknowledged);
    site.await_health();
    load.advance().await;
    site.assert_readable(&load.stop().await);
    Ok(())
}

/// Copies the secrets to one node at a time and restarts it.
async fn roll_out_secrets(site: &mut Site, load: &Load) -> TestResult<()> {
    for node in 0..3 {
        site.copy_secrets_to(node)?;
        site.restart(node);
        load.advance().await;
    }
    Ok(())
}

/// The nine restarts for the cluster's secret also show that a client's old password survives restarts and failovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_the_passwords_of_a_client_and_of_the_cluster_are_rotated_without_a_refusal() -> TestResult<()> {
    let mut site = Site::new()?;
    site.start();
    site.change("topic create t --queues 1");
    let start_load = |site: &Site, phase, password: &str| {
        Load::start_with(&site.namesrvs[0], phase, &BROKER_NAMES, || {
            site.anonymous_client().signing_as("app", password)
        })
    };
    let old_password = site.create_application_user("app");
    let old_load = start_load(&site, "old", &old_password);
    old_load.advance().await;
    let updated = site.json("user update app --generate-password --keep-old-password 24h");

    let old_operator = site.client();
    let [secret, alternate, spare] =
        ["container.secret", "container.alternate", "swap"].map(|name| site.secrets().join(name));
    fs::write(&alternate, "the-next-secret-of-the-cluster\n")?;
    roll_out_secrets(&mut site, &old_load).await?;
    fs::rename(&secret, &spare)?;
    fs::rename(&alternate, &secret)?;
    fs::rename(&spare, &alternate)?;
    roll_out_secrets(&mut site, &old_load).await?;
    fs::remove_file(&alternate)?;
    roll_out_secrets(&mut site, &old_load).await?;
    for namesrv in &site.namesrvs {
        let response = old_operator.call_any_code(namesrv, command(request::GET_NAMESRV_CONFIG, &[])).await?;
        assert_eq!(response.code, response::NO_PERMISSION);
    }

    let new_load = start_load(&site, "new", updated["password"].as_str().unwrap());
    new_load.advance().await;
    assert_eq!(old_load.refusals(), 0);
    let mut acknowledged = old_load.stop().await;
    site.shell("user update app --revoke-old-password --yes").ok();
    let old_client = site.anonymous_client().signing_as("app", &old_password);
    for name in BROKER_NAMES {
        let master = writable_master(&old_client, &site.namesrvs[0], name).await.ok_or("no master")?;
        for client in [&old_client, &old_operator] {
            let response = client.call_any_code(&master, send_command("t", None, "refused".into())).await?;
            assert_eq!(response.code, response::NO_PERMISSION, "{name}");
        }
    }
    new_load.advance().await;
    assert_eq!(new_load.refusals(), 0);
    acknowledged.extend(new_load.stop().await);
    site.assert_readable(&acknowledged);
    Ok(())
}
