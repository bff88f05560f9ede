//! Expiring groups with access control.

use mqcontainer_protocol::codes::{request, response};
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, CONTAINER, request_with_body, request_with_fields};
use crate::support::{TestResult, broker_table, free_port, until};

#[apply(simulated_test!)]
async fn the_right_to_consume_creates_a_group_and_the_brokers_expire_it() -> TestResult<()> {
    let settings = format!(
        "{ACL_V2}autoCreateSubscriptionGroup = false\ngroups.expiring_prefixes = 'live-'\ngroups.idle_timeout = '1s'\n"
    );
    let fixture = AccessFixture::start(&format!("{settings}{}{settings}", broker_table("b", free_port())), "").await?;
    fixture.shell(CONTAINER, "status --wait 60s --brokers 2").ok();
    let user = fixture.add_user("app", &[("Group:live-app-*", "Sub")]).await?;
    for (group, code) in [("live-app-1", response::SUCCESS), ("live-other-1", response::NO_PERMISSION)] {
        let heartbeat = json!({"clientID": "c", "consumerDataSet": [{"groupName": group}]});
        assert_eq!(user.call_any_code(request_with_body(request::HEART_BEAT, &[], &heartbeat)).await?.code, code);
    }
    let groups = async || {
        let response = fixture.operator.call(request_with_fields(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])).await;
        String::from_utf8_lossy(&response.unwrap().body.to_bytes()).into_owned()
    };
    let created = groups().await;
    assert!(created.contains("live-app-1") && !created.contains("live-other-1"), "{created}");
    user.connection().await.close("the instance has stopped");
    until("the group has expired", || async { !groups().await.contains("live-") }).await;
    fixture.stop().await.map(drop)
}
