//! Recovery of topics, subscription groups and consumer offsets from metadata files that were lost, truncated or saved
//! by a text editor.

use std::fs;
use std::path::Path;

use mqcontainer::State;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use tempfile::TempDir;

use crate::support::requests::{command, command_with_body};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

/// Creates the topic `t<number>` with a message in its second queue, the group `g<number>`, and a consumer offset for
/// that queue.
async fn create_metadata(peer: &TestClient, broker: &str, number: usize) -> TestResult<()> {
    let (topic, group) = (format!("t{number}"), format!("g{number}"));
    let queues = [("readQueueNums", "2"), ("writeQueueNums", "2"), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
    let fields = [&[("topic", topic.as_str()), ("defaultTopic", "TBW102"), ("order", "false")][..], &queues].concat();
    peer.call(broker, command(request::UPDATE_AND_CREATE_TOPIC, &fields)).await?;
    let body = format!(r#"{{"groupName":"{group}"}}"#);
    peer.call(broker, command_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &body)).await?;
    let mut send = crate::support::send_command(&topic, None, "m".into());
    // `e` is the queue id in a `SEND_MESSAGE_V2` header.
    send.ext.set("e", "1");
    peer.call(broker, send).await?;
    let offset_fields = [("consumerGroup", group.as_str()), ("topic", &topic), ("queueId", "1"), ("commitOffset", "1")];
    peer.call(broker, command(request::UPDATE_CONSUMER_OFFSET, &offset_fields)).await?;
    Ok(())
}

/// Returns whether the broker has the topic, the group and the consumer offset that `create_metadata` made for
/// `number`.
async fn has_metadata(peer: &TestClient, broker: &str, number: usize) -> [bool; 3] {
    let (topic, group) = (format!("t{number}"), format!("g{number}"));
    let offset_fields = [("consumerGroup", group.as_str()), ("topic", &topic), ("queueId", "1")];
    let queries = [
        command(request::GET_TOPIC_CONFIG, &[("topic", &topic)]),
        command(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", &group), ("existingOnly", "true")]),
        command(request::QUERY_CONSUMER_OFFSET, &offset_fields),
    ];
    let mut present = [false; 3];
    for (present, query) in present.iter_mut().zip(queries) {
        let is_offset_query = query.code == request::QUERY_CONSUMER_OFFSET;
        // The query also succeeds, with offset 0, for a group without a stored offset, so the value must be checked.
        let is_expected = |response: Command| !is_offset_query || response.ext.get("offset") == Some("1");
        *present = peer.call(broker, query).await.is_ok_and(is_expected);
    }
    present
}

#[apply(simulated_test!)]
async fn after_java_a_consumer_offset_shows_that_a_missing_queue_was_lost() -> TestResult<()> {
    const JAVA_FIELDS_BYTES: usize = 48;
    let port = free_port();
    let (table, broker) = (broker_table("a", port), format!("127.0.0.1:{port}"));
    let (running, peer) = (TestContainer::start(&table).await?, TestClient::new());
    create_metadata(&peer, &broker, 1).await?;
    peer.send(&broker, "unread", "m").await?;
    peer.send(&broker, "intact", "m").await?;
    let dir = running.stop().await;
    let store = dir.path().join("a");
    let mut checkpoint = fs::read(store.join("checkpoint"))?;
    checkpoint[JAVA_FIELDS_BYTES..].fill(0);
    fs::write(store.join("checkpoint"), checkpoint)?;
    fs::remove_dir_all(store.join("consumequeue/t1"))?;
    fs::remove_dir_all(store.join("consumequeue/unread"))?;

    let (running, peer) = (TestContainer::start_in(dir, &table, |env| env).await?, TestClient::new());
    for (topic, queue, min) in [("t1", "1", "0"), ("unread", "0", "1")] {
        for (code, expected) in [(request::GET_MIN_OFFSET, min), (request::GET_MAX_OFFSET, "1")] {
            let response = peer.call(&broker, command(code, &[("topic", topic), ("queueId", queue)])).await?;
            assert_eq!(response.ext.get("offset"), Some(expected), "{topic} {code}");
        }
    }
    running.stop().await;
    Ok(())
}

const FILES: [&str; 3] = ["topics.json", "subscriptionGroup.json", "consumerOffset.json"];

/// The store of a stopped broker that has two topics, two groups and two consumer offsets.
struct CorruptionFixture {
    dir: Option<TempDir>,
    /// The broker's `[[broker]]` table.
    table: String,
    /// The broker's address.
    broker: String,
    peer: TestClient,
    /// The latest contents of `FILES`.
    intact: Vec<Vec<u8>>,
    /// The contents of `FILES` from before the second topic, group and consumer offset were created.
    previous: Vec<Vec<u8>>,
}

impl CorruptionFixture {
    async fn new() -> TestResult<CorruptionFixture> {
        let (port, peer) = (free_port(), TestClient::new());
        let (table, broker) = (broker_table("a", port), format!("127.0.0.1:{port}"));
        let (mut dir, mut file_versions) = (tempfile::tempdir()?, Vec::new());
        for number in 1..=2 {
            let running = TestContainer::start_in(dir, &table, |env| env).await?;
            create_metadata(&peer, &broker, number).await?;
            dir = running.stop().await;
            let config = dir.path().join("a/config");
            file_versions.push(FILES.iter().map(|file| fs::read(config.join(file))).collect::<Result<Vec<_>, _>>()?);
        }
        let (intact, previous) = (file_versions.remove(1), file_versions.remove(0));
        Ok(CorruptionFixture { dir: Some(dir), table, broker, peer, intact, previous })
    }

    /// Starts the broker after applying `corrupt` to the file `FILES[file_index]`. If `corrupt` returns `None`, the
    /// file is deleted. If `has_backup` is set, the file's previous version is present as its `.bak` file.
    ///
    /// `expected` is either the result of `has_metadata` for the newest entries or a part of the startup error.
    async fn check(
        &mut self,
        file_index: usize,
        corrupt: impl Fn(&[u8]) -> Option<Vec<u8>>,
        has_backup: bool,
        expected: Result<[bool; 3], &str>,
    ) -> TestResult<()> {
        let dir = self.dir.take().unwrap();
        let write = |path: &Path, content: Option<&[u8]>| match content {
            Some(content) => fs::write(path, content),
            None => fs::remove_file(path).or(Ok(())),
        };
        for (number, name) in FILES.iter().enumerate() {
            let path = dir.path().join("a/config").join(name);
            let is_changed = number == file_index;
            let content = if is_changed { corrupt(&self.intact[number]) } else { Some(self.intact[number].clone()) };
            write(&path, content.as_deref())?;
            write(&path.with_extension("json.bak"), (has_backup && is_changed).then_some(&*self.previous[number]))?;
        }
        let running = TestContainer::start_in(dir, &self.table, |env| env).await?;
        let actual = match &running.container.supervisor().brokers()[0].state {
            State::Failed { reason, .. } => Err(reason.to_string()),
            _ => Ok(has_metadata(&self.peer, &self.broker, 2).await),
        };
        match (actual, expected) {
            (Err(actual), Err(expected)) => assert!(actual.contains(expected), "{actual}"),
            (actual, expected) => {
                assert_eq!(actual, expected.map_err(str::to_owned), "{}, with backup: {has_backup}", FILES[file_index])
            }
        }
        self.dir = Some(running.stop().await);
        Ok(())
    }
}

#[apply(simulated_test!)]
async fn corrupt_metadata_is_recovered_or_startup_names_the_file() -> TestResult<()> {
    const WITH_BACKUP: bool = true;
    const WITHOUT_BACKUP: bool = false;
    const OFFSETS_FILE_INDEX: usize = 2;
    let mut fixture = CorruptionFixture::new().await?;
    let all_present = [true; 3];
    let with_bom = |text: &[u8]| Some([b"\xef\xbb\xbf", text].concat());
    let truncated = |text: &[u8]| Some(text[..text.len() / 2].to_vec());
    let empty = |_: &[u8]| Some(Vec::new());
    let wrong_schema = |_: &[u8]| Some(br#"{"dataVersion":{"counter":1},"offsetTable":{"1":5}}"#.to_vec());
    for file_index in 0..FILES.len() {
        fixture.check(file_index, with_bom, WITH_BACKUP, Ok(all_present)).await?;
    }
    // The first two files hold the topics and the groups.
    for (file_index, name) in FILES.into_iter().enumerate().take(2) {
        for has_backup in [false, true] {
            fixture.check(file_index, |_| None, has_backup, Ok(all_present)).await?;
            fixture.check(file_index, empty, has_backup, Ok(all_present)).await?;
        }
        fixture.check(file_index, truncated, WITH_BACKUP, Ok(all_present)).await?;
        fixture.check(file_index, wrong_schema, WITH_BACKUP, Ok(all_present)).await?;
        fixture.check(file_index, truncated, WITHOUT_BACKUP, Err(name)).await?;
    }
    // Lost topics and groups are rebuilt from the rest of the store, but consumer offsets can be recovered only from
    // their own file or its backup.
    fixture
        .check(OFFSETS_FILE_INDEX, empty, WITHOUT_BACKUP, Err("consumerOffset.json cannot be read (it is empty)"))
        .await?;
    fixture
        .check(
            OFFSETS_FILE_INDEX,
            truncated,
            WITHOUT_BACKUP,
            Err("consumerOffset.json cannot be read (it is not valid JSON"),
        )
        .await?;
    for corrupt in [truncated, |_: &[u8]| None] {
        fixture.check(OFFSETS_FILE_INDEX, corrupt, WITH_BACKUP, Ok([true, true, false])).await?;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn consumer_offsets_use_the_java_file_name_when_lmq_is_enabled() -> TestResult<()> {
    let (port, peer) = (free_port(), TestClient::new());
    let (table, broker) = (broker_table("a", port) + "enableLmq = true\n", format!("127.0.0.1:{port}"));
    let running = TestContainer::start(&table).await?;
    create_metadata(&peer, &broker, 1).await?;
    let dir = running.stop().await;
    let config = dir.path().join("a/config");
    assert!(config.join("lmqConsumerOffset.json").exists() && !config.join("consumerOffset.json").exists());
    let running = TestContainer::start_in(dir, &table, |env| env).await?;
    assert_eq!(has_metadata(&peer, &broker, 1).await, [true; 3]);
    // The offsets must be found each time `enableLmq` is switched off or on, whatever stale contents the other file
    // had.
    let mut dir = running.stop().await;
    for number in 1..4 {
        let current_table = if number % 2 == 1 { &broker_table("a", port) } else { &table };
        let running = TestContainer::start_in(dir, current_table, |env| env).await?;
        assert_eq!(has_metadata(&peer, &broker, number).await, [true; 3]);
        create_metadata(&peer, &broker, number + 1).await?;
        dir = running.stop().await;
    }
    Ok(())
}
