//! Objects that are listed but cannot be read.

use mqcontainer_protocol::codes::response;

use super::*;
use crate::support::s3_mock::{S3Mock, error};

/// Starts a broker whose topic `t` has the messages 0 to 9 in one upload and 10 to 19 in another. Returns the key of
/// the data of the first.
async fn start_with_two_uploads(mock: &S3Mock) -> TestResult<(Broker, String)> {
    let broker = Broker::start(&mock.toml()).await?;
    broker.shell.ok("topic create t --queues 1 --retention 30d");
    for first in [0, 10] {
        broker.send("t", first..first + 10).await;
        broker.expire_log().await;
    }
    let key = mock.state().objects.keys().find(|key| key.contains("/data/")).cloned().ok_or("no data")?;
    Ok((broker, key))
}

fn move_to_cold_storage(mock: &S3Mock, key: &str) {
    let key = key.to_owned();
    mock.refuse(move |it| (it.method == "GET" && it.key == key).then(|| error(403, "InvalidObjectState")));
}

/// Waits until the broker itself has read the object a few times.
async fn until_read_is_repeated(mock: &S3Mock, key: &str) {
    mock.state().requests.clear();
    let count = || mock.state().requests.iter().filter(|request| request.key == key).count();
    until("the read is repeated", || async { count() >= 3 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_read_is_reported_until_it_would_succeed() -> TestResult<()> {
    let mock = S3Mock::start();
    let (broker, key) = start_with_two_uploads(&mock).await?;
    move_to_cold_storage(&mock, &key);
    let refused = broker.pull("t", 0, &[]).await;
    assert_eq!(refused.code, response::SYSTEM_BUSY, "{refused:?}");
    assert_eq!(numbers(&messages(&broker.pull("t", 10, &[]).await)), range(10..20));
    until_read_is_repeated(&mock, &key).await;
    assert_eq!(broker.metric("failing").await, Some(1.0));
    let status = broker.shell.run("status");
    assert!(status.code != 0 && status.stdout.contains("storage class"), "{}", status.stdout);

    mock.refuse(|_| None);
    broker.until_metric("failing", |is_failing| is_failing == 0.0).await;
    broker.shell.ok("status");
    assert_eq!(broker.numbers("t").await, range(0..20));
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_read_is_forgotten_when_its_messages_are_removed() -> TestResult<()> {
    let mock = S3Mock::start();
    let (broker, key) = start_with_two_uploads(&mock).await?;
    move_to_cold_storage(&mock, &key);
    assert_eq!(broker.pull("t", 0, &[]).await.code, response::SYSTEM_BUSY);
    broker.until_metric("failing", |is_failing| is_failing == 1.0).await;
    broker.shell.ok("topic delete t --yes");
    broker.until_metric("failing", |is_failing| is_failing == 0.0).await;
    broker.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_that_a_read_has_found_outlasts_an_audit() -> TestResult<()> {
    let mock = S3Mock::start();
    let (broker, key) = start_with_two_uploads(&mock).await?;
    let flip_bit = || *mock.state().objects.get_mut(&key).unwrap().last_mut().unwrap() ^= 1;
    flip_bit();
    assert_eq!(broker.pull("t", 9, &[]).await.code, response::SYSTEM_BUSY);
    // Only an audit finds this object.
    mock.state().objects.insert("p/DefaultCluster/a/notes".to_owned(), vec![0]);
    broker.until_metric("unknown_objects", |count| count == 1.0).await;
    until_read_is_repeated(&mock, &key).await;
    assert_eq!(broker.metric("damaged_objects").await, Some(1.0));
    flip_bit();
    broker.until_metric("damaged_objects", |count| count == 0.0).await;
    broker.running.stop().await;
    Ok(())
}
