//! The limit on wrong signatures also holds for a client that does not wait for its responses.

use mqcontainer::Credentials;
use mqcontainer_ports::access::WRONG_SIGNATURES_MAX;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::frame;
use tokio::io::AsyncWriteExt;

use super::setup::{ACL_V2, AccessFixture, CONTAINER, password};
use crate::support::raw_connection::RawConnection;
use crate::support::{TestResult, create_topic_command};

#[apply(simulated_test!)]
async fn a_valid_signature_that_follows_too_many_wrong_ones_is_not_accepted() -> TestResult<()> {
    let fixture = AccessFixture::start(ACL_V2, "").await?;
    let signed_with = |secret: &str| {
        let mut command = create_topic_command("T", "NORMAL", 1);
        Credentials::new(CONTAINER, secret).sign(&mut command);
        frame::encode_to_bytes(&command)
    };
    let mut frames = signed_with("mistyped").repeat(WRONG_SIGNATURES_MAX.try_into()?);
    frames.extend_from_slice(&signed_with(&password(CONTAINER)));
    let mut connection = RawConnection::connect(&fixture.broker).await?;
    connection.stream.write_all(&frames).await?;
    // Whether the last request is refused or never read depends on how the bytes arrive.
    while let Ok(received) = connection.next_response().await {
        assert_eq!(received.code, response::NO_PERMISSION);
    }
    fixture.until_metric_is("mqcontainer_access_disconnected_total", &["wrong_signatures"], 1).await;
    fixture.stop().await.map(drop)
}
