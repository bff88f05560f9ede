//! `mqcontainer topic`: lists, shows, creates, updates, purges and deletes topics.
//!
//! A `Partial` result holds what some brokers returned and the errors of the others. `Output::warn_and_take_value`
//! warns about those errors and returns the value.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand, ValueEnum, value_parser};
use mqcontainer_admin::internal::Named;
use mqcontainer_admin::{
    AdminClient, Applied, Change, MESSAGE_TYPE, Partial, PendingWork, Removal, Scope, Topic, TopicOnBroker,
    TopicSettings,
};
use mqcontainer_protocol::retention::{
    FORMER_RETENTION, RESERVE_TIME, RETENTION_BYTES, RETENTION_MILLIS, TopicRetention,
};
use mqcontainer_protocol::sys_flag::perm;
use serde::Serialize;

use super::output::Table;
use super::retention::{self, RetentionOptions};
use super::values::{ScopeOptions, parse_pair};
use super::{Error, Output, format, key_moves};

#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the topics with their numbers of queues and messages
    List {
        /// Include system, retry and dead letter topics
        #[arg(short, long)]
        all: bool,
    },
    /// Show the settings, retention, queues and consumer groups of a topic
    Show {
        /// The topic
        topic: String,
    },
    /// Create a topic on every master that does not have it
    Create {
        /// The topic
        topic: String,
        #[command(flatten)]
        settings: SettingOptions,
        #[command(flatten)]
        scope: ScopeOptions,
        /// Do not ask before adding brokers to a topic that has unconsumed ordered messages
        #[arg(short, long)]
        yes: bool,
    },
    /// Change the given settings of a topic and keep the others
    Update {
        /// The topic
        topic: String,
        #[command(flatten)]
        settings: SettingOptions,
        #[command(flatten)]
        scope: ScopeOptions,
        /// Do not ask before lowering the retention, removing queues that hold messages, or moving the message groups of
        /// unconsumed messages
        #[arg(short, long)]
        yes: bool,
    },
    /// Remove a topic's messages, and keep the topic and its consumer offsets
    Purge(retention::Purge),
    /// Delete a topic with its messages and consumer offsets
    Delete {
        /// The topic
        topic: String,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Args)]
struct SettingOptions {
    /// The number of queues on each broker; a new topic has 8
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    queues: Option<i32>,
    /// The number of write queues on each broker, if fewer than --queues. To remove queues without losing messages,
    /// lower this first, and lower --queues once consumers have caught up
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    write_queues: Option<i32>,
    /// Whether clients may read and write; a new topic allows both
    #[arg(long)]
    permission: Option<Permission>,
    /// The topic's message type, by default normal for a new topic; a Proxy rejects messages of other types
    #[arg(long = "type", value_name = "TYPE", ignore_case = true,
          value_parser = ["normal", "fifo", "delay", "transaction", "priority", "lite", "mixed"])]
    message_type: Option<String>,
    #[command(flatten)]
    retention: RetentionOptions,
    /// Set an attribute, or remove it with an empty value; can be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_pair)]
    attributes: Vec<(String, String)>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Permission {
    ReadWrite,
    Read,
    Write,
    None,
}

impl From<SettingOptions> for TopicSettings {
    fn from(options: SettingOptions) -> TopicSettings {
        let message_type = options.message_type.map(|name| (MESSAGE_TYPE.to_owned(), name.to_uppercase()));
        TopicSettings {
            read_queues: options.queues,
            write_queues: options.write_queues.or(options.queues),
            permission: options.permission.map(|permission| match permission {
                Permission::ReadWrite => perm::READ | perm::WRITE,
                Permission::Read => perm::READ,
                Permission::Write => perm::WRITE,
                Permission::None => 0,
            }),
            attributes: options
                .attributes
                .into_iter()
                .chain(message_type)
                .chain(options.retention.into_attributes())
                .collect(),
        }
    }
}

#[derive(Serialize)]
struct TopicWithGroups {
    #[serde(flatten)]
    topic: Topic,
    groups: Vec<String>,
    /// The store time of the oldest message, in milliseconds since the Unix epoch.
    oldest_stored_at: Option<i64>,
}

impl Arguments {
    pub(super) fn is_change(&self) -> bool {
        !matches!(self.action, Action::List { .. } | Action::Show { .. })
    }
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    match arguments.action {
        Action::List { all } => {
            let topics = out.warn_and_take_value(admin.topics(all).await?);
            out.show(&topics, |out| out.table(&list_table(&topics)))
        }
        Action::Show { topic } => {
            let (mut topic, groups) = tokio::try_join!(admin.topic(&topic), admin.groups_of_topic(&topic))?;
            if topic.value.brokers.is_empty()
                && let Some(error) = topic.errors.pop()
            {
                return Err(error.into());
            }
            // Warn about the errors of only one query, so that a broker that failed both is not reported twice.
            if topic.errors.is_empty() {
                topic.errors = groups.errors;
            }
            retention::warn_about_lite_topics(&topic.value.name, &topic.value.brokers, &BTreeMap::new(), out);
            let oldest_stored_at = admin.oldest_store_time(&topic.value).await.map(|time| time.0);
            let details =
                TopicWithGroups { topic: out.warn_and_take_value(topic), groups: groups.value, oldest_stored_at };
            out.show(&details, |out| print_topic(&details, out))
        }
        Action::Create { topic, settings, scope, yes } => {
            create(&topic, settings.into(), &scope.into(), yes, admin, out).await
        }
        Action::Update { topic, settings, scope, yes } => {
            update(&topic, &settings.into(), &scope.into(), yes, admin, out).await
        }
        Action::Purge(arguments) => retention::purge(arguments, admin, out).await,
        Action::Delete { topic, yes } => {
            let admin = admin.in_cluster_of(Named::Topic(&topic), &Scope::default()).await?;
            let Partial { value: current, errors } = admin.topic(&topic).await?;
            let at_least = if errors.is_empty() { "" } else { "at least " };
            let content = [vec![format::count(current.messages, "message")], pending_work(&current)].concat();
            let bytes = Removal::of(&current.brokers).when_bytes_leave();
            out.confirm(yes, format_args!("delete topic {topic} with {at_least}{}{bytes}", content.join(", ")))?;
            print_applied(&format!("topic {topic}"), admin.delete_topic(&topic).await?, out)
        }
    }
}

/// Rejects settings with which producers would write to queues that no consumer reads.
fn check_queues(settings: &TopicSettings, current_read_queues: i32) -> Result<(), Error> {
    let readable = settings.read_queues.unwrap_or(current_read_queues);
    match settings.write_queues {
        Some(writable) if writable > readable => {
            Err(Error::Failed(format!("--write-queues is larger than the {readable} queues that consumers read")))
        }
        _ => Ok(()),
    }
}

async fn create(
    topic: &str,
    mut settings: TopicSettings,
    scope: &Scope,
    yes: bool,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    settings.read_queues = settings.read_queues.or(settings.write_queues);
    let current_read_queues = 0;
    check_queues(&settings, current_read_queues)?;
    let moves = admin.key_moves_of_creation(topic, &settings, scope).await?;
    key_moves::announce(&moves, out);
    if let Some(action) = key_moves::risky_action(&moves) {
        out.confirm(yes, action)?;
    }
    let applied = admin.create_topic(topic, &settings, scope).await?;
    // A failure of this query costs only the warnings, so it does not fail a creation that has succeeded.
    let is_lite = settings.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "LITE");
    if (is_lite || settings.attributes.contains_key(RESERVE_TIME))
        && let Ok(created) = admin.topic(topic).await
    {
        let ignoring = created.value.brokers.iter().filter(|part| part.ignores_reserve_time(&part.attributes));
        retention::warn_about_reserve_time(&ignoring.map(|part| part.broker.as_str()).collect::<Vec<_>>(), out);
        retention::warn_about_lite_topics(topic, &created.value.brokers, &BTreeMap::new(), out);
    }
    print_applied(&format!("topic {topic}"), applied, out)
}

/// Updates the topic. Unless `yes` is set, asks for confirmation if the change can remove or reorder messages.
async fn update(
    topic: &str,
    settings: &TopicSettings,
    scope: &Scope,
    yes: bool,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    if *settings == TopicSettings::default() {
        return Err(Error::Failed("name a setting to change, such as --queues".to_owned()));
    }
    let admin = &admin.in_cluster_of(Named::Topic(topic), scope).await?;
    let (current, masters) = tokio::try_join!(admin.topic(topic), admin.masters(scope))?;
    // Count the messages in the read queues that the update removes. Consumers can no longer read those messages.
    let mut hidden_messages = 0;
    // This is `None` unless the retention becomes lower somewhere.
    let mut expiring_messages = None;
    let mut brokers_ignoring_reserve_time = Vec::new();
    let mut former_retention_millis = None;
    for on_broker in &current.value.brokers {
        let Some(master) = masters.value.iter().find(|master| master.name == on_broker.broker) else { continue };
        let mut attributes = on_broker.attributes.clone();
        attributes.extend(settings.attributes.clone());
        if !yes && let Some(messages) = admin.messages_lost_with(master, topic, on_broker, &attributes).await? {
            *expiring_messages.get_or_insert(0) += messages;
        }
        if on_broker.ignores_reserve_time(&attributes) {
            brokers_ignoring_reserve_time.push(on_broker.broker.as_str());
        }
        former_retention_millis = former_retention_millis.max(on_broker.former_retention_with(&attributes));
        check_queues(settings, on_broker.read_queues)?;
        let removed_queue_ids = settings.read_queues.unwrap_or(i32::MAX)..on_broker.read_queues;
        hidden_messages += on_broker
            .queues
            .iter()
            .filter(|queue| removed_queue_ids.contains(&queue.queue))
            .map(|queue| queue.messages())
            .sum::<i64>();
    }
    let mut effects = Vec::new();
    if hidden_messages > 0 {
        effects
            .push(format!("hide {} in the removed queues from consumers", format::count(hidden_messages, "message")));
    }
    if let Some(messages) = expiring_messages {
        let messages = format::count::<i64>(messages, "message");
        let removal = Removal::of(&current.value.brokers);
        let bytes = removal.when_bytes_leave();
        effects.push(format!("lower the retention and remove {messages}{}{bytes}", removal.finality()));
    }
    // Removing an age can lower the retention too, because a default may then apply.
    let may_lower_retention = TopicRetention::of(&settings.attributes).is_limited()
        || [RETENTION_MILLIS, RESERVE_TIME].into_iter().any(|name| settings.attributes.contains_key(name));
    if let Some(millis) = former_retention_millis.filter(|_| may_lower_retention) {
        out.note(format_args!(
            "note: the messages that are already archived keep their retention of {}; to remove them earlier, set \
             --retention or purge the topic",
            format::duration(millis)
        ));
    }
    if !current.errors.is_empty() && may_lower_retention {
        effects.push("set the retention on brokers whose messages could not be counted".to_owned());
    }
    let moves = admin.key_moves_of_update(topic, settings, scope).await?;
    key_moves::announce(&moves, out);
    effects.extend(key_moves::risky_action(&moves));
    if !effects.is_empty() {
        out.confirm(yes, effects.join(", and "))?;
    }
    retention::warn_about_reserve_time(&brokers_ignoring_reserve_time, out);
    let selected = current.value.brokers.iter().filter(|part| masters.value.iter().any(|it| it.name == part.broker));
    retention::warn_about_lite_topics(topic, selected, &settings.attributes, out);
    print_applied(&format!("topic {topic}"), admin.update_topic(topic, settings, scope).await?, out)
}

/// Prints on which brokers `subject`, such as "topic orders", was changed. Returns an error if the change failed on
/// every broker.
pub(super) fn print_applied(subject: &str, mut result: Partial<Vec<Applied>>, out: &mut Output) -> Result<(), Error> {
    let failure = if result.value.is_empty() { result.errors.pop() } else { None };
    if let Some(last_error) = failure {
        for error in result.errors {
            out.note(format_args!("error: {error}"));
        }
        return Err(last_error.into());
    }
    let applied = out.warn_and_take_value(result);
    out.show(&applied, |out| {
        let verbs = [
            (Change::Created, "Created"),
            (Change::Updated, "Updated"),
            (Change::Deleted, "Deleted"),
            (Change::Unchanged, "No change to"),
        ];
        for (change, verb) in verbs {
            let brokers: Vec<&str> = applied
                .iter()
                .filter(|on_broker| on_broker.change == change)
                .map(|on_broker| on_broker.broker.as_str())
                .collect();
            if !brokers.is_empty() {
                out.line(format!("{verb} {subject} on {}.", brokers.join(", ")))?;
            }
        }
        Ok(())
    })
}

/// Describes the pending work of a topic, including the kinds that its brokers do not report.
fn pending_work(topic: &Topic) -> Vec<String> {
    let pending = PendingWork::sum(topic.brokers.iter().map(|broker| broker.pending));
    // The brokers count the delayed messages of all topics together.
    let mut parts = format::pending_work(&pending, "up to ");
    let kinds = [
        (pending.timers, "timers"),
        (pending.delayed, "delayed messages"),
        (pending.transactions, "open transactions"),
        (pending.in_flight, "messages in flight"),
    ];
    let unknown: Vec<&str> = kinds.into_iter().filter(|(count, _)| count.is_none()).map(|(_, name)| name).collect();
    if !unknown.is_empty() {
        parts.push(format!("an unknown number of {}", unknown.join(" and ")));
    }
    parts
}

fn message_type(on_broker: &TopicOnBroker) -> String {
    on_broker.attributes.get(MESSAGE_TYPE).map_or("normal", String::as_str).to_lowercase()
}

pub(super) fn list_table(topics: &[Topic]) -> Table {
    // A `>` before a column title aligns the column to the right.
    let mut table = Table::new(&["TOPIC", "TYPE", ">BROKERS", ">QUEUES", ">MESSAGES", ">IN/S", ">PENDING"]);
    for Topic { name, messages, brokers, is_incomplete, .. } in topics {
        let messages = format::sum(messages, *is_incomplete);
        let types = Vec::from_iter(brokers.iter().map(message_type).collect::<BTreeSet<_>>()).join(",");
        let queues: i64 = brokers.iter().map(|broker| i64::from(broker.read_queues)).sum();
        let rate = format::rate(brokers.iter().map(|broker| broker.put_rate).sum());
        let pending = brokers.iter().map(|broker| broker.pending);
        let pending = format::known_sum(pending.flat_map(|work| [work.timers, work.transactions, work.in_flight]));
        table.row(&[name, &types, &brokers.len(), &queues, &messages, &rate, &pending]);
    }
    table
}

fn retention_table(topic: &Topic) -> Table {
    let mut table = Table::new(&["BROKER", "RETENTION", ">MAX SIZE", ">ARCHIVED", "OLDEST MESSAGE"]);
    for on_broker @ TopicOnBroker { broker, retention, archived_bytes, oldest_stored_at, .. } in &topic.brokers {
        table.row(&[
            broker,
            &format::value_or_dash(retention::describe_ages(on_broker)),
            &format::value_or_dash(retention.and_then(|retention| retention.max_bytes).map(format::size)),
            &format::value_or_dash(archived_bytes.map(format::size)),
            &format::value_or_dash(oldest_stored_at.map(format::time)),
        ]);
    }
    table
}

fn print_topic(
    TopicWithGroups { topic, groups, oldest_stored_at }: &TopicWithGroups,
    out: &mut Output,
) -> Result<(), Error> {
    out.line(format!("Topic:     {}", topic.name))?;
    out.line(format!("Messages:  {}", format::sum(topic.messages, topic.is_incomplete)))?;
    if let Some(time) = oldest_stored_at {
        out.line(format!("Oldest:    {}", format::time(*time)))?;
    }
    let pending = pending_work(topic);
    if !pending.is_empty() {
        out.line(format!("Pending:   {}", pending.join(", ")))?;
    }
    out.line(format!("Groups:    {}", format::value_or_dash((!groups.is_empty()).then(|| groups.join(", ")))))?;
    let mut settings = Table::new(&["BROKER", "TYPE", ">QUEUES", ">WRITE QUEUES", "PERMISSION", "ATTRIBUTES"]);
    let mut queues = Table::new(&["BROKER", ">QUEUE", ">MIN OFFSET", ">MAX OFFSET", ">MESSAGES", "LAST MESSAGE"]);
    for on_broker in &topic.brokers {
        let is_broker_closed = on_broker.is_writable == Some(false);
        let permission = match (perm::is_readable(on_broker.permission), perm::is_writable(on_broker.permission)) {
            (true, true) if is_broker_closed => "read (broker not writable)",
            (false, true) if is_broker_closed => "none (broker not writable)",
            (true, true) => "read-write",
            (true, false) => "read",
            (false, true) => "write",
            (false, false) => "none",
        };
        let has_column = |name: &str| {
            name == MESSAGE_TYPE
                || on_broker.retention.is_some()
                    && [RETENTION_MILLIS, RETENTION_BYTES, FORMER_RETENTION].contains(&name)
        };
        let other_attributes = on_broker.attributes.iter().filter(|(name, _)| !has_column(name));
        let attributes = other_attributes.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ");
        settings.row(&[
            &on_broker.broker,
            &message_type(on_broker),
            &on_broker.read_queues,
            &on_broker.write_queues,
            &permission,
            &attributes,
        ]);
        for queue in &on_broker.queues {
            let last = format::value_or_dash(queue.last_stored_at.map(format::time));
            queues.row(&[
                &on_broker.broker,
                &queue.queue,
                &queue.min_offset,
                &queue.max_offset,
                &queue.messages(),
                &last,
            ]);
        }
    }
    out.section(&settings)?;
    if topic.brokers.iter().any(|on_broker| on_broker.retention.is_some()) {
        out.section(&retention_table(topic))?;
    }
    out.section(&queues)
}
