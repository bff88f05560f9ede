//! `mqcontainer group`: lists, shows, creates, updates, resets and deletes consumer groups.

use std::cmp::Reverse;

use clap::{ArgGroup, Args, Subcommand, value_parser};

use super::output::Table;
use super::position::{PositionOption, parse_position};
use super::topic::print_applied;
use super::values::ScopeOptions;
use super::{Error, Output, format};
use crate::admin::{AdminClient, Group, GroupSettings, OffsetChange, ResetPlan};
use crate::protocol::topic_name;

/// Maximum number of topics in a row of `group list`. `group show` and `--json` print all of them.
const LISTED_TOPICS_MAX: usize = 5;

#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the groups, those with the largest lag first
    List {
        /// Include system groups
        #[arg(short, long)]
        all: bool,
    },
    /// Show the consumers of a group and its lag in each queue
    Show {
        /// The group
        group: String,
    },
    /// Create a group on every master that does not have it
    Create {
        /// The group
        group: String,
        /// The number of retries before a message becomes a dead letter [default: 16]
        #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(0..))]
        max_retries: Option<i32>,
        /// Deliver the messages of a message group to gRPC consumers in order
        #[arg(long)]
        ordered: bool,
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Change the given settings of a group and keep the others
    #[command(group(ArgGroup::new("change").required(true).multiple(true)))]
    Update {
        /// The group
        group: String,
        /// The number of retries before a message becomes a dead letter
        #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(0..), group = "change")]
        max_retries: Option<i32>,
        /// Whether gRPC consumers receive the messages of a message group in order
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", group = "change")]
        ordered: Option<bool>,
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Move the consumer offsets of a group, to repeat or skip messages
    Reset(Reset),
    /// Delete a group with its consumer offsets and retries; its dead letters are kept
    Delete {
        /// The group
        group: String,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Args)]
struct Reset {
    /// The group
    group: String,
    /// Where to continue: first, last, an age such as 15m, or a time such as 2026-03-01T14:30
    #[arg(long, value_name = "POSITION", value_parser = parse_position)]
    to: PositionOption,
    /// Only this topic [default: every topic that the group consumes]
    #[arg(long)]
    topic: Option<String>,
    /// Print the new offsets without setting them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    match arguments.action {
        Action::List { all } => {
            let mut groups = out.warn_and_take_value(admin.groups(all).await?);
            groups.sort_by_key(|group| Reverse(group.lag));
            out.show(&groups, |out| out.table(&list_table(&groups)))
        }
        Action::Show { group } => {
            let group = out.warn_and_take_value(admin.group(&group).await?);
            if group.is_limited_by_rights {
                out.note("note: this view is limited to the topics on which you have Sub or Get");
            }
            out.show(&group, |out| print_group(&group, out))
        }
        Action::Create { group, max_retries, ordered, scope } => {
            let settings = GroupSettings { max_retries, is_ordered: ordered.then_some(true) };
            print_applied(&format!("group {group}"), admin.create_group(&group, &settings, &scope.into()).await?, out)
        }
        Action::Update { group, max_retries, ordered, scope } => {
            let settings = GroupSettings { max_retries, is_ordered: ordered };
            print_applied(&format!("group {group}"), admin.update_group(&group, &settings, &scope.into()).await?, out)
        }
        Action::Reset(arguments) => reset(arguments, admin, out).await,
        Action::Delete { group, yes } => {
            if !yes {
                let consumers = format::count(admin.group(&group).await?.value.consumers.len(), "connected consumer");
                out.confirm(yes, format_args!("delete group {group} ({consumers}) with its offsets and retries"))?;
            }
            print_applied(&format!("group {group}"), admin.delete_group(&group).await?, out)
        }
    }
}

async fn reset(arguments: Reset, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Reset { group, to, topic, dry_run, yes } = arguments;
    let plan = out.warn_and_take_value(admin.plan_reset(&group, topic.as_deref(), to.resolve(admin.now())?).await?);
    let mut changes: Vec<OffsetChange> = plan.changes().cloned().collect();
    if dry_run {
        out.note(format_args!("This would {}. Nothing was changed.", describe_reset(&group, &plan)));
    } else {
        out.confirm(yes, describe_reset(&group, &plan))?;
        changes = out.warn_and_take_value(admin.reset(&plan).await);
        if changes.is_empty() {
            return Err(Error::Failed("no broker has confirmed the reset".to_owned()));
        }
    }
    out.show(&changes, |out| {
        // A leading `>` aligns the column to the right.
        let mut table = Table::new(&["TOPIC", "BROKER", ">QUEUE", ">OLD OFFSET", ">NEW OFFSET"]);
        for change in &changes {
            let from = if plan.is_broadcasting() { "?".to_owned() } else { change.from.to_string() };
            table.row(&[&change.topic, &change.broker, &change.queue, &from, &change.to]);
        }
        out.table(&table)
    })
}

/// Describes what a reset would do, as a phrase such as "make group g skip 3 messages and repeat 0".
fn describe_reset(group: &str, plan: &ResetPlan) -> String {
    if plan.is_broadcasting() {
        return format!(
            "make the broadcasting consumers of group {group} skip or repeat an unknown number of messages"
        );
    }
    let skipped: i64 = plan.changes().map(|change| (change.to - change.from).max(0)).sum();
    let repeated: i64 = plan.changes().map(|change| (change.from - change.to).max(0)).sum();
    format!("make group {group} skip {} and repeat {}", format::count(skipped, "message"), repeated)
}

/// Formats the age of the oldest unconsumed message, or `?` if that message could not be read.
fn format_age(lag_millis: Option<i64>) -> String {
    lag_millis.map_or_else(|| "?".to_owned(), format::duration)
}

fn format_topics(topics: &[&str]) -> String {
    let (listed, omitted) = topics.split_at(topics.len().min(LISTED_TOPICS_MAX));
    let listed = listed.join(",");
    if omitted.is_empty() { listed } else { format!("{listed} and {} more", omitted.len()) }
}

pub(super) fn list_table(groups: &[Group]) -> Table {
    let mut table = Table::new(&["GROUP", ">CONSUMERS", ">LAG", ">OLDEST", ">OUT/S", "TOPICS"]);
    for group in groups {
        let mut topics: Vec<&String> =
            group.queues.iter().map(|queue| &queue.topic).chain(group.subscriptions.keys()).collect();
        topics.retain(|topic| !topic_name::is_retry(topic));
        topics.sort();
        topics.dedup();
        let topics = format_topics(&topics.into_iter().map(String::as_str).collect::<Vec<_>>());
        let (lag, oldest_age) = match group.is_broadcasting {
            true => ("broadcast".to_owned(), "-".to_owned()),
            false => (group.lag.to_string(), format_age(group.lag_millis)),
        };
        table.row(&[&group.name, &group.consumers.len(), &lag, &oldest_age, &format::rate(group.get_rate), &topics]);
    }
    table
}

fn print_group(group: &Group, out: &mut Output) -> Result<(), Error> {
    out.line(format!("Group:        {}", group.name))?;
    out.line(match group.lag {
        _ if group.is_broadcasting => {
            "Lag:          unknown, because broadcasting consumers keep their own offsets".into()
        }
        0 => "Lag:          0 messages".to_owned(),
        lag => {
            format!("Lag:          {}, the oldest for {}", format::count(lag, "message"), format_age(group.lag_millis))
        }
    })?;
    let expired: i64 = group.queues.iter().map(|queue| queue.expired).sum();
    if expired > 0 {
        out.line(format!("Expired:      {} deleted before being consumed", format::count(expired, "message")))?;
    }
    out.line(format!("Max retries:  {}", group.max_retries))?;
    for (topic, expression) in group.subscriptions.iter().filter(|(topic, _)| !topic_name::is_retry(topic)) {
        out.line(format!("Subscribes:   {topic} ({expression})"))?;
    }
    let mut consumers = Table::new(&["CONSUMER", "ADDRESS", "LANGUAGE", "VERSION"]);
    for consumer in &group.consumers {
        consumers.row(&[&consumer.client_id, &consumer.address, &consumer.language, &consumer.version]);
    }
    out.section(&consumers)?;
    let mut queues =
        Table::new(&["TOPIC", "BROKER", ">QUEUE", ">OFFSET", ">MAX OFFSET", ">LAG", ">OLDEST", "CONSUMER"]);
    for queue in &group.queues {
        let (oldest_age, client_id) = (format_age(queue.lag_millis), format::value_or_dash(queue.client_id.as_ref()));
        let (offset, max_offset) = (&queue.consumer_offset, &queue.max_offset);
        queues.row(&[
            &queue.topic,
            &queue.broker,
            &queue.queue,
            offset,
            max_offset,
            &queue.lag,
            &oldest_age,
            &client_id,
        ]);
    }
    out.section(&queues)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_topics_is_shortened() {
        assert_eq!(format_topics(&["t"; 5]), "t,t,t,t,t");
        assert_eq!(format_topics(&["t"; 30]), "t,t,t,t,t and 25 more");
    }
}
