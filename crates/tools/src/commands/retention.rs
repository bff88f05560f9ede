//! `mqcontainer topic purge`, and the retention options of `topic create` and `topic update`.

use std::collections::BTreeMap;

use clap::Args;
use mqcontainer_admin::internal::Named;
use mqcontainer_admin::{
    AdminClient, Partial, Position, Purged, Removal, Retention, Scope, TopicOnBroker, lite_retention_warning,
    parse_max_size, parse_retention,
};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::retention::{RESERVE_TIME, RETENTION_BYTES, RETENTION_MILLIS};

use super::position::{PositionOption, parse_position};
use super::values::ScopeOptions;
use super::{Error, Output, format};

/// The configuration key with which `reserve.time` takes effect.
pub(super) const USE_RESERVE_TIME_KEY: &str = "archive.use_reserve_time";

// Each value is that of the attribute, which is empty to remove it.
#[derive(Args)]
pub(super) struct RetentionOptions {
    /// The age at which messages expire, such as 12h or 30d; none removes the limit
    #[arg(long, value_name = "DURATION", value_parser = parse_retention)]
    retention: Option<String>,
    /// The size on each broker above which the oldest messages expire, such as 50GiB; none removes the limit
    #[arg(long, value_name = "SIZE", value_parser = parse_max_size)]
    max_size: Option<String>,
}

impl RetentionOptions {
    pub(super) fn into_attributes(self) -> impl Iterator<Item = (String, String)> {
        let attributes = [(RETENTION_MILLIS, self.retention), (RETENTION_BYTES, self.max_size)];
        attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }
}

/// Describes the age at which a topic's messages expire and the setting behind it, as in "3d00h (fileReservedTime)".
fn describe_age(retention: Retention) -> String {
    format!("{} ({})", format::duration(retention.millis), retention.source.setting())
}

/// Describes a topic's age limit on a broker, including a longer one that its archived messages still have.
pub(super) fn describe_ages(on_broker: &TopicOnBroker) -> Option<String> {
    let age = describe_age(on_broker.retention?);
    Some(match on_broker.former_retention_with(&on_broker.attributes) {
        Some(millis) => format!("{age}, {} for earlier archived messages", format::duration(millis)),
        None => age,
    })
}

/// Warns if the lite consumers of a topic cannot use the retention that it has on these brokers after `changes`.
pub(super) fn warn_about_lite_topics<'a>(
    topic: &str,
    parts: impl IntoIterator<Item = &'a TopicOnBroker>,
    changes: &BTreeMap<String, String>,
    out: &mut Output,
) {
    let is_affected = |part: &&TopicOnBroker| {
        part.outlasts_lite_topics(&part.attributes.clone().into_iter().chain(changes.clone()).collect())
    };
    let brokers: Vec<&str> = parts.into_iter().filter(is_affected).map(|part| part.broker.as_str()).collect();
    if !brokers.is_empty() {
        out.note(format_args!("warning: {}", lite_retention_warning(topic, &format!("on {}", brokers.join(", ")))));
    }
}

/// Warns that a topic's `reserve.time` has no effect on these brokers, if there are any.
pub(super) fn warn_about_reserve_time(brokers: &[&str], out: &mut Output) {
    if !brokers.is_empty() {
        out.note(format_args!(
            "warning: {RESERVE_TIME} has no effect on {} until you set {USE_RESERVE_TIME_KEY} there; --retention needs \
             no such setting",
            brokers.join(", ")
        ));
    }
}

#[derive(Args)]
pub(super) struct Purge {
    /// The topic
    topic: String,
    /// Only the messages stored before this time, such as 2026-03-01T14:30, or older than this age, such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_position)]
    before: Option<PositionOption>,
    #[command(flatten)]
    scope: ScopeOptions,
    /// Count the messages without removing them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn purge(arguments: Purge, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Purge { topic, before, scope, dry_run, yes } = arguments;
    let scope = Scope::from(scope);
    let before = match before.map(|option| option.resolve(admin.now())).transpose()? {
        None | Some(Position::Last) => None,
        Some(Position::Time(time)) if time > admin.now() => {
            return Err(Error::Failed(format!(
                "{} is in the future; check the time zone, or omit --before to remove all messages",
                format::time(time.0)
            )));
        }
        Some(Position::Time(time)) => Some(time),
        Some(_) => Some(Millis(0)),
    };
    let admin = &admin.in_cluster_of(Named::Topic(&topic), &scope).await?;
    if dry_run {
        return print("Would remove", &topic, admin.preview_purge(&topic, before, &scope).await?, out);
    }
    if !yes {
        let preview = admin.preview_purge(&topic, before, &scope).await?;
        let at_least = if preview.errors.is_empty() { "" } else { "at least " };
        let messages = format::count(preview.value.iter().map(|purged| purged.messages).sum::<i64>(), "message");
        let which =
            before.map_or("everything".to_owned(), |time| format!("what was stored before {}", format::time(time.0)));
        // Without this query, the question assumes the worst.
        let removal = admin.topic(&topic).await.map(|topic| Removal::of(&topic.value.brokers)).unwrap_or_default();
        let finality = removal.finality();
        let bytes = removal.when_bytes_leave();
        out.confirm(yes, format_args!("remove {which} from topic {topic}{finality}, now {at_least}{messages}{bytes}"))?;
    }
    print("Removed", &topic, admin.purge_topic(&topic, before, &scope).await?, out)
}

fn print(verb: &str, topic: &str, result: Partial<Vec<Purged>>, out: &mut Output) -> Result<(), Error> {
    let purged = out.warn_and_take_value(result);
    out.show(&purged, |out| {
        purged.iter().try_for_each(|Purged { broker, messages, .. }| {
            out.line(format!("{verb} {} of topic {topic} on {broker}.", format::count(*messages, "message")))
        })
    })
}
