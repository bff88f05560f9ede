//! Topics, groups and positions of a broker whose files were lost, cut or saved by an editor.

use std::fs;
use std::path::Path;

use mqcontainer::container::State;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use tempfile::TempDir;

use crate::support::{Outcome, Peer, Running, broker_table, free_port};

fn command(code: i32, fields: &[(&str, &str)], body: &str) -> Command {
    let mut command = Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
    for (name, value) in fields {
        command.ext.set(name, value);
    }
    command
}

/// Makes a topic with a message in its second queue, a group and a position, all with this number.
async fn fill(peer: &Peer, broker: &str, number: usize) -> Outcome<()> {
    let (topic, group) = (format!("t{number}"), format!("g{number}"));
    let queues = [("readQueueNums", "2"), ("writeQueueNums", "2"), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
    let fields = [&[("topic", topic.as_str()), ("defaultTopic", "TBW102"), ("order", "false")][..], &queues].concat();
    peer.call(broker, command(request::UPDATE_AND_CREATE_TOPIC, &fields, "")).await?;
    let body = format!(r#"{{"groupName":"{group}"}}"#);
    peer.call(broker, command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &body)).await?;
    let mut send = crate::support::send_command(&topic, None, "m".into());
    send.ext.set("e", "1");
    peer.call(broker, send).await?;
    let position = [("consumerGroup", group.as_str()), ("topic", &topic), ("queueId", "1"), ("commitOffset", "1")];
    peer.call(broker, command(request::UPDATE_CONSUMER_OFFSET, &position, "")).await?;
    Ok(())
}

/// Whether topic, group and position of that number are known.
async fn known(peer: &Peer, broker: &str, number: usize) -> [bool; 3] {
    let (topic, group) = (format!("t{number}"), format!("g{number}"));
    let position = [("consumerGroup", group.as_str()), ("topic", &topic), ("queueId", "1")];
    let questions = [
        command(request::GET_TOPIC_CONFIG, &[("topic", &topic)], ""),
        command(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", &group)], ""),
        command(request::QUERY_CONSUMER_OFFSET, &position, ""),
    ];
    let mut known = [false; 3];
    for (known, question) in known.iter_mut().zip(questions) {
        let is_position = question.code == request::QUERY_CONSUMER_OFFSET;
        // A group without a position is told to begin at 0.
        let is_right = |answer: Command| !is_position || answer.ext.get("offset") == Some("1");
        *known = peer.call(broker, question).await.is_ok_and(is_right);
    }
    known
}

const FILES: [&str; 3] = ["topics.json", "subscriptionGroup.json", "consumerOffset.json"];

struct Damaged {
    folder: Option<TempDir>,
    table: String,
    broker: String,
    peer: Peer,
    /// The files as they were, and as they were before the newest topic, group and position.
    whole: Vec<Vec<u8>>,
    older: Vec<Vec<u8>>,
}

impl Damaged {
    async fn new() -> Outcome<Damaged> {
        let (port, peer) = (free_port(), Peer::new());
        let (table, broker) = (broker_table("a", port), format!("127.0.0.1:{port}"));
        let (mut folder, mut states) = (tempfile::tempdir()?, Vec::new());
        for number in 1..=2 {
            let running = Running::start_in(folder, &table, |env| env).await?;
            fill(&peer, &broker, number).await?;
            folder = running.stop().await;
            let config = folder.path().join("a/config");
            states.push(FILES.iter().map(|file| fs::read(config.join(file))).collect::<Result<Vec<_>, _>>()?);
        }
        let (whole, older) = (states.remove(1), states.remove(0));
        Ok(Damaged { folder: Some(folder), table, broker, peer, whole, older })
    }

    /// Starts with one file changed, and with or without the version before it: what is known of the newest, or why it does not start.
    async fn check(
        &mut self,
        file: usize,
        damage: impl Fn(&[u8]) -> Option<Vec<u8>>,
        older: bool,
        expected: Result<[bool; 3], &str>,
    ) -> Outcome<()> {
        let folder = self.folder.take().unwrap();
        let write = |path: &Path, content: Option<&[u8]>| match content {
            Some(content) => fs::write(path, content),
            None => fs::remove_file(path).or(Ok(())),
        };
        for (number, name) in FILES.iter().enumerate() {
            let path = folder.path().join("a/config").join(name);
            let is_changed = number == file;
            let content = if is_changed { damage(&self.whole[number]) } else { Some(self.whole[number].clone()) };
            write(&path, content.as_deref())?;
            write(&path.with_extension("json.bak"), (older && is_changed).then_some(&*self.older[number]))?;
        }
        let running = Running::start_in(folder, &self.table, |env| env).await?;
        let found = match &running.container.supervisor().brokers()[0].state {
            State::Failed { reason, .. } => Err(reason.to_string()),
            _ => Ok(known(&self.peer, &self.broker, 2).await),
        };
        match (found, expected) {
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{}, older: {older}", FILES[file]),
        }
        self.folder = Some(running.stop().await);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_in_lost_tables_is_found_again_or_the_start_says_which_file() -> Outcome<()> {
    let mut store = Damaged::new().await?;
    let all = [true; 3];
    let marked = |text: &[u8]| Some([b"\xef\xbb\xbf", text].concat());
    let half = |text: &[u8]| Some(text[..text.len() / 2].to_vec());
    let empty = |_: &[u8]| Some(Vec::new());
    let others = |_: &[u8]| Some(br#"{"dataVersion":{"counter":1},"offsetTable":{"1":5}}"#.to_vec());
    for file in 0..FILES.len() {
        store.check(file, marked, true, Ok(all)).await?;
    }
    for (file, name) in FILES.into_iter().enumerate().take(2) {
        for older in [false, true] {
            store.check(file, |_| None, older, Ok(all)).await?;
            store.check(file, empty, older, Ok(all)).await?;
        }
        store.check(file, half, true, Ok(all)).await?;
        store.check(file, others, true, Ok(all)).await?;
        store.check(file, half, false, Err(name)).await?;
    }
    // Nothing but its file tells how far a group was.
    store.check(2, empty, false, Err("consumerOffset.json cannot be read (it is empty)")).await?;
    store.check(2, half, false, Err("consumerOffset.json cannot be read (it is no JSON")).await?;
    for damage in [half, |_: &[u8]| None] {
        store.check(2, damage, true, Ok([true, true, false])).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn positions_stand_where_java_keeps_them_with_light_queues() -> Outcome<()> {
    let (port, peer) = (free_port(), Peer::new());
    let (table, broker) = (broker_table("a", port) + "enableLmq = true\n", format!("127.0.0.1:{port}"));
    let running = Running::start(&table).await?;
    fill(&peer, &broker, 1).await?;
    let folder = running.stop().await;
    let config = folder.path().join("a/config");
    assert!(config.join("lmqConsumerOffset.json").exists() && !config.join("consumerOffset.json").exists());
    let running = Running::start_in(folder, &table, |env| env).await?;
    assert_eq!(known(&peer, &broker, 1).await, [true; 3]);
    // They are found after the key was taken away or is there again, whatever the other file held before.
    let mut folder = running.stop().await;
    for number in 1..4 {
        let lines = if number % 2 == 1 { &broker_table("a", port) } else { &table };
        let running = Running::start_in(folder, lines, |env| env).await?;
        assert_eq!(known(&peer, &broker, number).await, [true; 3]);
        fill(&peer, &broker, number + 1).await?;
        folder = running.stop().await;
    }
    Ok(())
}
