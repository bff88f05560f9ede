//! The request with which replicas repair their logs returns the messages of all topics.

use mqcontainer_protocol::codes::{own, response};
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, User, request_with_body};
use crate::support::TestResult;

#[apply(simulated_test!)]
async fn only_a_super_user_reads_the_log() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let body = json!({
        "clusterName": "DefaultCluster", "brokerName": "a", "range": {"start": 0, "end": 1},
        "epochNumber": 1, "epochStart": 0,
    });
    let request = || request_with_body(own::READ_LOG, &[], &body);
    for user in [
        User::unsigned(&fixture.broker),
        fixture.add_user("consumer", &[("Topic:*", "Sub"), ("Group:*", "Sub")]).await?,
        fixture.add_user("manager", &[("Cluster:DefaultCluster", "All")]).await?,
    ] {
        assert_eq!(user.call_any_code(request()).await?.code, response::NO_PERMISSION);
    }
    fixture.operator.call(request()).await?;
    fixture.stop().await.map(drop)
}
