//! Tests of EXPLAIN_ACCESS, mqcontainer's own request that reports whether a user has a right, and why.
//!
//! `fixture` is a container with one broker, and `fixture.operator` is a client with all rights.

use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::headers::access::ExplainResponse;
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, User, request_with_body, request_with_fields};
use crate::support::TestResult;

/// Queries as `caller` whether `user` may perform the action on the resource from `source_ip`, which may be empty.
/// Returns the decision with its reason.
pub(super) async fn explain(
    caller: &User,
    user: &str,
    (resource, action): (&str, &str),
    source_ip: &str,
) -> TestResult<(bool, String)> {
    let fields = [("username", user), ("resource", resource), ("action", action), ("sourceIp", source_ip)];
    let response = caller.call(request_with_fields(own::EXPLAIN_ACCESS, &fields)).await?;
    let ExplainResponse { is_allowed, reason, .. } = ExplainResponse::decode(&response.ext)?;
    Ok((is_allowed, reason.to_owned()))
}

#[apply(simulated_test!)]
async fn a_super_user_or_the_user_itself_learns_the_deciding_entry() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let ann = fixture.add_user("ann", &[("Topic:orders*", "Pub")]).await?;
    let bob = fixture.add_user("bob", &[("*", "All")]).await?;
    let deny = json!({"resource": "Topic:orders", "actions": ["Pub"], "decision": "Deny", "sourceIps": ["10.0.0.0/8"]});
    let acl = json!({"subject": "User:ann", "policies": [{"entries": [deny]}]});
    fixture.operator.call(request_with_body(request::AUTH_UPDATE_ACL, &[("subject", "User:ann")], &acl)).await?;
    let cases = [
        (("Topic:orders", "Pub"), "", true, "Topic:orders*"),
        (("Topic:orders", "Pub"), "10.1.2.3", false, "10.0.0.0/8"),
        (("Topic:orders", "Sub|Get"), "", false, "no policy entry matches"),
    ];
    for (right, source_ip, expected, text) in cases {
        for caller in [&ann, &fixture.operator] {
            let (is_allowed, reason) = explain(caller, "ann", right, source_ip).await?;
            assert!(is_allowed == expected && reason.contains(text), "{right:?} from {source_ip}: {reason}");
        }
    }
    let right = ("Topic:orders", "Pub");
    assert_eq!(explain(&fixture.operator, "eve", right, "").await?, (false, "the user does not exist".to_owned()));
    for (caller, user, right, error) in [
        (&bob, "ann", right, "only a super user"),
        (&bob, "eve", right, "only a super user"),
        (&ann, "ann", ("orders", "Pub"), "the resource is"),
        (&ann, "ann", ("Topic:orders", "Write"), "the action is"),
    ] {
        let refusal = explain(caller, user, right, "").await.unwrap_err().to_string();
        assert!(refusal.contains(error), "{refusal}");
    }
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_broker_without_access_control_reports_that_it_is_off() -> TestResult<()> {
    let fixture = AccessFixture::start("", "").await?;
    let decision = explain(&User::unsigned(&fixture.broker), "ann", ("Topic:T", "Pub"), "").await?;
    assert_eq!(decision, (true, "access control is off on this broker".to_owned()));
    fixture.stop().await.map(drop)
}
