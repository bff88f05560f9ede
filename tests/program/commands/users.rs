//! Tests of `user` and `acl`.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout. `column` returns one field of each JSON row.

use serde_json::json;

use super::{FAILED, INCOMPLETE, UNHEALTHY, column};
use crate::support::shell::Shell;
use crate::support::{TestContainer, TestResult, broker_table, free_port};

const AS_ROOT: &str = "--access-key root --secret-key root-password";
const ACCESS_CONTROL: &str = "authenticationEnabled = true\nauthorizationEnabled = true\n\
                      initAuthenticationUser = '{\"username\":\"root\",\"password\":\"root-password\"}'\n";

/// Starts the masters `a` and `b` with access control.
async fn masters_with_access_control() -> TestResult<(TestContainer, Shell)> {
    let tables = ["a", "b"].map(|name| broker_table(name, free_port()) + ACCESS_CONTROL).concat();
    let running = TestContainer::start(&tables).await?;
    let shell = Shell::new(&running.namesrv);
    shell.ok(&format!("status --wait 60s --brokers 2 {AS_ROOT}"));
    shell.ok(&format!("topic create t {AS_ROOT}"));
    Ok((running, shell))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_gets_rights_and_loses_them_on_every_master() -> TestResult<()> {
    let (_running, shell) = masters_with_access_control().await?;
    let run_as_root = |line: &str| shell.run(&format!("{line} {AS_ROOT}"));
    let created = shell.json(&format!("user create app {AS_ROOT}"));
    assert_eq!(column(&created["brokers"], "broker"), json!(["a", "b"]));
    let password = created["password"].as_str().unwrap();
    let send = || shell.run(&format!("send t x --count 16 --access-key app --secret-key {password}"));
    send().expect(FAILED, "NO_PERMISSION");
    assert!(run_as_root("acl explain app Topic:t Pub").expect(UNHEALTHY, "").contains("refused"));

    assert_eq!(run_as_root("acl create app topic:t* sub,pub").ok(), "Created the entry of app for Topic:t* on a, b.\n");
    assert!(run_as_root("acl create app Topic:t* Pub,Sub").ok().starts_with("No change"));
    send().ok();
    assert!(run_as_root("acl explain app Topic:t Pub").ok().contains("Topic:t*"));
    for line in ["user list", "user show app", "user show app --json", "acl list", "acl show app --json"] {
        let printed = run_as_root(line).ok();
        assert!(printed.contains("app") && !printed.contains(password) && !printed.contains("root-password"));
    }

    run_as_root("acl create app Topic:t* Pub").expect(FAILED, "has another entry");
    run_as_root("acl update app Topic:typo Pub").expect(FAILED, "the entry for Topic:typo does not exist");
    run_as_root("acl create app Topic:a,b Pub --deny").expect(FAILED, "matches nothing");
    run_as_root("acl create app Topic:*2 Pub --deny").expect(FAILED, "matches nothing");
    run_as_root("acl update app Topic:t* Publish").expect(FAILED, "Publish");
    run_as_root("acl update app Topic:t* Pub --source-ip 10.0.0.0/8").ok();
    send().expect(FAILED, "NO_PERMISSION");
    run_as_root("acl explain app Topic:t Pub --source-ip 10.1.2.3").ok();

    run_as_root("acl create app Group:g Sub").ok();
    run_as_root("acl delete app --yes").expect(FAILED, "required");
    run_as_root("acl delete app Topic:t*").expect(FAILED, "add --yes");
    run_as_root("acl delete app Topic:t* --yes").ok();
    assert_eq!(column(&shell.json(&format!("acl show app {AS_ROOT}"))[0]["entries"], "resource"), json!(["Group:g"]));
    run_as_root("acl delete app --all --yes").ok();
    assert_eq!(shell.json(&format!("acl show app {AS_ROOT}"))[0]["entries"], json!([]));

    run_as_root("user update app --super true").ok();
    send().ok();
    run_as_root("user update app --enabled false").ok();
    send().expect(FAILED, "NO_PERMISSION");
    run_as_root("user delete app").expect(FAILED, "add --yes");
    assert_eq!(run_as_root("user delete app --yes").ok(), "Deleted user app on a, b.\n");
    run_as_root("user show app").expect(FAILED, "user app does not exist");
    shell.run("user list").expect(FAILED, "NO_PERMISSION");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_one_password_on_all_masters() -> TestResult<()> {
    let (running, shell) = masters_with_access_control().await?;
    let run_as_root = |line: &str, input: &str| shell.run_with_input(&format!("{line} {AS_ROOT}"), input.as_bytes());
    let send = |password: &str| shell.run(&format!("send t x --count 16 --access-key app --secret-key {password}"));
    let create = "user create app --super --password-file -";
    run_as_root(create, "\n").expect(FAILED, "it is empty");
    run_as_root(create, "one\ntwo\n").expect(FAILED, "expected one line");
    assert_eq!(run_as_root(&format!("{create} --broker a"), "first\n").ok(), "Created user app on a.\n");
    run_as_root("user create app --super", "").expect(FAILED, "user app exists on a");
    run_as_root("user update app --enabled true", "").expect(INCOMPLETE, "does not exist on b");
    assert_eq!(run_as_root(create, "first \n \n").ok(), "Created user app on b.\nNo change to user app on a.\n");
    send("first").ok();

    std::fs::write(running.file("password"), "second\r\n")?;
    let update = format!("user update app --password-file {}", running.file("password").display());
    run_as_root(&update, "").expect(FAILED, "add --yes");
    run_as_root(&format!("{update} --yes"), "").ok();
    send("first").expect(FAILED, "NO_PERMISSION");
    send("second").ok();
    let printed = run_as_root("user update app --generate-password --yes", "").ok();
    send(printed.split_once("Password: ").unwrap().1.trim()).ok();

    run_as_root("user update app --enabled false --broker b", "").ok();
    assert_eq!(column(&shell.json(&format!("user show app {AS_ROOT}")), "brokers"), json!([["b"], ["a"]]));
    Ok(())
}

#[test]
fn a_migration_is_previewed_without_a_cluster_or_secrets() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let (shell, file) = (Shell::new(&format!("127.0.0.1:{}", free_port())), dir.path().join("plain_acl.yml"));
    let line = format!("acl migrate {}", file.display());
    shell.run(&line).expect(FAILED, "cannot read");
    let accounts = "accounts:\n- accessKey: shipping\n  secretKey: hunter2hunter2\n  topicPerms:\n  - orders=PUB\n";
    std::fs::write(&file, format!("globalWhiteRemoteAddresses:\n- 10.10.103.*\n{accounts}"))?;
    for printed in [shell.ok(&line), shell.json(&line).to_string()] {
        assert!(printed.contains("Topic:orders") && printed.contains("10.10.103.*"), "{printed}");
        assert!(!printed.contains("hunter2"), "{printed}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_reaches_a_slave_whether_or_not_it_copies_its_master() -> TestResult<()> {
    let root = "'{\"accessKey\":\"root\",\"secretKey\":\"root-password\"}'";
    for slave_settings in [String::new(), format!("innerClientAuthenticationCredentials = {root}\n")] {
        let dir = tempfile::tempdir()?;
        let master = broker_table("a", free_port()) + ACCESS_CONTROL;
        let slave = format!(
            "{}{ACCESS_CONTROL}brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = \"{}/slave\"\n{slave_settings}",
            broker_table("a", free_port()),
            dir.path().display()
        );
        let running = TestContainer::start_in(dir, &(master + &slave), |env| env).await?;
        let shell = Shell::new(&running.namesrv);
        shell.json_when(&format!("user show root {AS_ROOT}"), |root| root[0]["brokers"] == json!(["a", "a/1"]));
        for change in ["user create app", "acl create app Topic:t Pub", "user update app --enabled false"] {
            shell.ok(&format!("{change} {AS_ROOT}"));
            assert_eq!(column(&shell.json(&format!("user show app {AS_ROOT}")), "brokers"), json!([["a", "a/1"]]));
        }
        shell.ok(&format!("user delete app --yes {AS_ROOT}"));
        shell.run(&format!("user show app {AS_ROOT}")).expect(FAILED, "user app does not exist");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_right_goes_from_both_policies_and_one_that_stays_is_named() -> TestResult<()> {
    let (_running, shell) = masters_with_access_control().await?;
    let run_as_root = |line: &str| shell.run(&format!("{line} {AS_ROOT}"));
    run_as_root("user create app").ok();
    for policies in [&["Default"][..], &["Custom", "Default"]] {
        for policy in policies {
            run_as_root(&format!("acl create app Topic:t Pub --policy {policy}")).ok();
        }
        run_as_root("acl explain app Topic:t Pub").ok();
        let deletion = run_as_root("acl delete app Topic:t --yes");
        assert!(deletion.stdout.ends_with("for Topic:t on a, b.\n") && deletion.stderr.is_empty(), "{deletion:?}");
        run_as_root("acl explain app Topic:t Pub").expect(UNHEALTHY, "");
    }

    run_as_root("acl create app Topic:t Sub --policy Default --deny").ok();
    run_as_root("acl delete app Topic:t --yes").expect(FAILED, "select it with --policy Default");
    run_as_root("acl delete app Topic:t --yes --policy Default").ok();

    run_as_root("acl create app Topic:* Pub,Sub").ok();
    run_as_root("acl create app Topic:t Pub,Sub").ok();
    run_as_root("acl update app Topic:t Sub").expect(0, "warning: app may still Pub Topic:t on a");
    run_as_root("acl delete app Topic:t --yes").expect(0, "warning: app may still Sub Topic:t on a");
    Ok(())
}
