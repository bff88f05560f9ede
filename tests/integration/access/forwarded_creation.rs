//! A creation that a slave forwards to its master has the caller's rights, and none of the slave's.

use std::fs;

use mqcontainer_protocol::codes::response;

use super::acl_v1::settings;
use super::setup::{ACL_V2, AccessFixture, User};
use crate::support::{TestResult, create_topic_command, free_port, slave_table};

/// The slave has no access control, so only the master can refuse. It replicates with the container's credentials.
#[apply(simulated_test!)]
async fn the_master_checks_the_rights_of_the_caller() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let port = free_port();
    let tables = format!("{ACL_V2}{}", slave_table("a", 1, port, dir.path()));
    let fixture = AccessFixture::start_in(dir, &tables, "").await?;
    fixture.add_user("ann", &[("Topic:own", "Create")]).await?;
    let slave = format!("127.0.0.1:{port}");
    let create = async |user: User, topic| {
        user.call_any_code(create_topic_command(topic, "NORMAL", 1)).await.map(|response| response.code)
    };
    assert_eq!(create(User::new("ann", &slave), "own").await?, response::SUCCESS);
    assert_eq!(create(User::new("ann", &slave), "other").await?, response::NO_PERMISSION);
    assert_eq!(create(User::unsigned(&slave), "other").await?, response::NO_PERMISSION);
    fixture.stop().await?;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_whitelisted_slave_does_not_lend_its_address_to_a_caller() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("plain_acl.yml"), "globalWhiteRemoteAddresses: [127.0.0.1, 10.0.0.1]\n")?;
    let broker_settings = settings(dir.path());
    let fixture = AccessFixture::start_in(dir, &broker_settings, "").await?;
    for (caller, is_allowed) in [("10.0.0.1", true), ("10.0.0.2", false)] {
        let mut creation = create_topic_command("T", "NORMAL", 1);
        creation.remark = Some(format!("forwarded for {caller}"));
        let response = User::unsigned(&fixture.broker).call_any_code(creation).await?;
        assert_eq!(response.code == response::SUCCESS, is_allowed, "{caller}: {response:?}");
    }
    fixture.stop().await?;
    Ok(())
}
