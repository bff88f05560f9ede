//! Quotas on a running broker. Each request that uses up a quota exceeds it by many minutes' worth, so that the results
//! do not depend on the machine's speed.
//!
//! `fixture` is a container with one broker, and `fixture.operator` is a client with all rights.
//! `call_any_code` returns any response, whereas `call` fails unless its code is `SUCCESS`.

use bytes::{Bytes, BytesMut};
use mqcontainer::protocol::batch::{self, BatchMessage};
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueOffset;

use super::setup::{ACL_V2, AccessFixture, User};
use crate::support::{TestResult, pull_command, send_command, until};

fn batch_command(topic: &str, count: usize) -> Command {
    let mut body = BytesMut::new();
    (0..count).for_each(|_| batch::encode(&BatchMessage { flag: 0, body: b"x", properties: b"" }, &mut body).unwrap());
    let mut command = Command { code: request::SEND_BATCH_MESSAGE, ..send_command(topic, None, body.freeze()) };
    // The header field "m" marks a batch.
    command.ext.set_text("m", "true");
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_user_over_its_send_quota_gets_system_busy() -> TestResult<()> {
    // Each user may send one message per second. For "vip", 0 removes the limit.
    let fixture =
        AccessFixture::start(&format!("{ACL_V2}quota.user.send_messages_per_second = [\"1\", \"vip=0\"]"), "").await?;
    let rights = [("Topic:*", "Pub")];
    let (ann, bob) = (fixture.add_user("ann", &rights).await?, fixture.add_user("bob", &rights).await?);
    let vip = fixture.add_user("vip", &rights).await?;
    for user in [&ann, &vip, &fixture.operator] {
        user.call(batch_command("T", 1_000)).await?;
    }
    let refusal = ann.call_any_code(send_command("U", None, "body".into())).await?;
    let remark = "[QUOTA]start flow control for a while: the send quota of user ann is 1 messages per second";
    assert_eq!((refusal.code, refusal.remark.as_deref()), (response::SYSTEM_BUSY, Some(remark)));
    assert_eq!([bob.send("T").await, vip.send("T").await, fixture.operator.send("T").await], [response::SUCCESS; 3]);

    let labels = ["direction=\"send\"", "scope=\"user\"", "name=\"ann\""];
    assert_eq!(fixture.metric("mqcontainer_quota_messages_total", &labels).await, 1_000);
    assert_eq!(fixture.metric("mqcontainer_quota_refused_total", &labels).await, 1);
    assert_eq!(fixture.metric("mqcontainer_sends_refused_total", &["busy"]).await, 1);
    fixture.stop().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_quotas_work_without_access_control() -> TestResult<()> {
    let quotas = "quota.topic.send_bytes_per_second = \"T=100\"\nquota.topic.receive_bytes_per_second = 100";
    let fixture = AccessFixture::start(quotas, "").await?;
    let client = User::unsigned(&fixture.broker);
    for topic in ["T", "U"] {
        client.call(send_command(topic, None, Bytes::from(vec![0; 100_000]))).await?;
    }
    assert_eq!([client.send("T").await, client.send("U").await], [response::SYSTEM_BUSY, response::SUCCESS]);

    let pull = |topic| client.call_any_code(pull_command(topic, QueueOffset(0)));
    for topic in ["T", "U"] {
        until("the message is pulled", || async { pull(topic).await.unwrap().code == response::SUCCESS }).await;
        assert_eq!(pull(topic).await?.code, response::FLOW_CONTROL);
    }
    let pop = Command { code: request::POP_MESSAGE, ..pull_command("T", QueueOffset(0)) };
    assert_eq!(client.call_any_code(pop).await?.code, response::FLOW_CONTROL);
    let labels = ["direction=\"receive\"", "name=\"T\""];
    assert_eq!(fixture.metric("mqcontainer_quota_messages_total", &labels).await, 1);
    assert!(fixture.metric("mqcontainer_quota_bytes_total", &labels).await > 100_000);
    assert_eq!(fixture.metric("mqcontainer_quota_refused_total", &labels).await, 2);
    fixture.stop().await.map(drop)
}
