//! The request with which replicas copy an archive returns the messages of all topics.

use mqcontainer_protocol::codes::{own, response};
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, request_with_body};
use crate::support::TestResult;

#[apply(simulated_test!)]
async fn only_a_super_user_copies_an_archive() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let manager = fixture.add_user("manager", &[("Cluster:DefaultCluster", "All")]).await?;
    let request = || request_with_body(own::READ_ARCHIVE, &[], &json!({"summary": {"after": null, "below": 0}}));
    let refused = manager.call_any_code(request()).await?;
    assert_eq!(refused.code, response::NO_PERMISSION);
    assert_eq!(refused.remark.as_deref(), Some("this request must be signed by a super user"));
    fixture.operator.call(request()).await?;
    fixture.stop().await.map(drop)
}
