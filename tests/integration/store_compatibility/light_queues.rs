//! The light message queues of the fixture stores, from format version 3 on. One message is in both queues, and a group
//! has consumed the first message of one.

use mqcontainer_protocol::ids::QueueOffset;

use crate::support::light_queues::{commit_offset, query_offset, send};
use crate::support::{TestClient, TestResult, create_topic_command};

const TOPIC: &str = "home";
const DOOR: &str = "%LMQ%home%door%";
const ALL: &str = "%LMQ%home%+%";
const GROUP: &str = "%LMQ%phone";

/// Fills both queues and commits a consumer offset.
pub async fn write(client: &TestClient, broker: &str) -> TestResult<()> {
    client.call(broker, create_topic_command(TOPIC, "NORMAL", 1)).await?;
    client.call(broker, send(TOPIC, ALL, "", "light on")).await?;
    client.call(broker, send(TOPIC, &format!("{DOOR},{ALL}"), "", "door open")).await?;
    client.call(broker, commit_offset(ALL, GROUP, 1)).await.map(drop)
}

/// Checks the messages and the consumer offset, and that a new message gets the next offset in each queue.
pub async fn check(client: &TestClient, broker: &str) -> TestResult<()> {
    assert_eq!(client.call(broker, query_offset(ALL, GROUP)).await?.ext.get("offset"), Some("1"));
    client.call(broker, send(TOPIC, &format!("{DOOR},{ALL}"), "", "door closed")).await?;
    assert_eq!(client.pull_all(broker, DOOR, 2).await?, ["door open", "door closed"]);
    assert_eq!(client.pull_all(broker, ALL, 3).await?, ["light on", "door open", "door closed"]);
    assert_eq!(client.pull(broker, ALL, QueueOffset(2)).await?, ["door closed"]);
    Ok(())
}
