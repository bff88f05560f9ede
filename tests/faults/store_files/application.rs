//! The producer and the consumer of one broker name.

use std::collections::BTreeSet;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pull::PullResponse;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};

use crate::support::pending_work::{commit_offset, committed_offset};
use crate::support::requests::{command, with_fields};
use crate::support::{TestClient, TestResult, create_topic_command, pull_command, send_command, until};

/// The messages that are sent before the damage. They fill several commit log files and consume queue files.
const MESSAGE_COUNT: i64 = 30;
const BODY_BYTES: usize = 5_000;
const COMMITTED_OFFSET: i64 = 3;

pub struct Application<'a> {
    pub client: &'a TestClient,
    pub namesrv: String,
    pub broker_name: &'a str,
}

/// Why a consumer has not received all messages.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("the consumer skips: {0}")]
    Skips(String),
    #[error("the consumer waits: {0}")]
    Waits(#[from] Box<dyn std::error::Error>),
}

impl Application<'_> {
    pub async fn master(&self) -> TestResult<String> {
        let masters = self.client.route(&self.namesrv, self.broker_name).await?;
        Ok(masters.into_iter().next().ok_or("the broker has no master")?.1)
    }

    async fn call(&self, request: Command) -> TestResult<Command> {
        self.client.call(&self.master().await?, request).await
    }

    async fn call_until_success(&self, request: impl Fn() -> Command) {
        let description = format!("the master accepts the request {}", request().code);
        until(&description, async || self.call(request()).await.is_ok()).await;
    }

    /// Leaves a backlog in the topic `t`, an offset of the group `g`, and a deleted topic.
    pub async fn fill(&self) {
        for topic in ["t", "deleted"] {
            self.call_until_success(|| create_topic_command(topic, "NORMAL", 1)).await;
        }
        self.call_until_success(|| send_command("deleted", None, "old".into())).await;
        self.call_until_success(|| command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "deleted")])).await;
        for number in 0..MESSAGE_COUNT {
            self.call_until_success(|| message(&number.to_string(), "")).await;
        }
        let commit = async || commit_offset(self.client, &self.master().await?, COMMITTED_OFFSET).await;
        until("the offset is committed", async || commit().await.is_ok()).await;
    }

    /// Waits until the replica at `address` has the group's offset.
    pub async fn await_commit(&self, address: &str) {
        let entry = format!(r#""t@g":{{"0":{COMMITTED_OFFSET}}}"#);
        until("the replica has the offset", async || {
            let table = self.client.call(address, command(request::GET_ALL_CONSUMER_OFFSET, &[])).await;
            table.is_ok_and(|table| String::from_utf8_lossy(&table.body.to_bytes()).contains(&entry))
        })
        .await;
    }

    /// Sends a message with a timer and one with a delay level, which are both due in ten seconds.
    pub async fn schedule(&self) {
        self.call_until_success(|| message("timer", "TIMER_DELAY_SEC\u{1}10\u{2}")).await;
        self.call_until_success(|| message("delayed", "DELAY\u{1}3\u{2}")).await;
    }

    /// Reads from the group's offset with a tag filter, as a consumer that has just started. Duplicates are allowed.
    pub async fn consume(&self) -> Result<(), Failure> {
        let master = self.master().await?;
        let mut offset = committed_offset(self.client, &master).await?;
        if offset > COMMITTED_OFFSET {
            return Err(Failure::Skips(format!("it starts at {offset}")));
        }
        // A group without an offset is told 0 only while its queue still has the first message.
        if offset == 0 {
            return Err(Failure::Skips(
                "it has lost its offset, and would start at the end of an older queue".to_owned(),
            ));
        }
        let mut missing = BTreeSet::from(["timer".to_owned(), "delayed".to_owned()]);
        missing.extend((COMMITTED_OFFSET..MESSAGE_COUNT).map(|number| number.to_string()));
        while !missing.is_empty() {
            let Batch { bodies, next_offset } = self.pull(&master, offset).await?;
            if next_offset != offset + i64::try_from(bodies.len()).unwrap() {
                return Err(Failure::Skips(format!("it is moved from {offset} to {next_offset} with {bodies:?}")));
            }
            if bodies.is_empty() {
                return Err(Failure::Waits(format!("at {offset} of {master}, for {missing:?}").into()));
            }
            missing.retain(|body| !bodies.contains(body));
            offset = next_offset;
        }
        Ok(())
    }

    async fn pull(&self, master: &str, offset: i64) -> TestResult<Batch> {
        let pull =
            with_fields(pull_command("t", QueueOffset(offset)), &[("consumerGroup", "g"), ("subscription", "A")]);
        let pulled = self.client.call_any_code(master, pull).await?;
        let has_next_offset = matches!(
            pulled.code,
            response::SUCCESS
                | response::PULL_NOT_FOUND
                | response::PULL_RETRY_IMMEDIATELY
                | response::PULL_OFFSET_MOVED
        );
        if !has_next_offset {
            return Err(format!("{master} responds with {}: {:?}", pulled.code, pulled.remark).into());
        }
        let bytes = pulled.body.to_bytes();
        let bodies =
            records(&bytes, BodyCrc::Check).map(|it| String::from_utf8_lossy(it.unwrap().body).trim().to_owned());
        Ok(Batch { bodies: bodies.collect(), next_offset: PullResponse::decode(&pulled.ext)?.next_begin_offset.0 })
    }
}

struct Batch {
    bodies: Vec<String>,
    next_offset: i64,
}

fn message(name: &str, properties: &str) -> Command {
    let properties = format!("TAGS\u{1}A\u{2}UNIQ_KEY\u{1}{name}\u{2}{properties}");
    send_command("t", Some(&properties), format!("{name:BODY_BYTES$}").into())
}
