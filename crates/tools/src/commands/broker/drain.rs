//! `mqcontainer broker drain` and `mqcontainer broker resume`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, ValueEnum};
use mqcontainer_admin::{AdminClient, DrainEffects, Remaining, RemainingKind, ReplicaGroup};
use mqcontainer_env::{Clock, SystemClock};
use serde::Serialize;
use serde_json::json;

use super::Confirmation;
use crate::commands::output::Table;
use crate::commands::{Error, Output, format, key_moves};
use crate::durations::parse_duration;

/// The pause between the checks of `--wait`.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(super) struct Drain {
    /// The broker name
    pub(super) name: String,
    /// Wait until the broker can be removed without loss, for at most this long if a duration is given
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "dry_run")]
    wait: Option<Option<Duration>>,
    /// How long the broker must stay empty and receive nothing; producers fetch their routes every 30 seconds
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1m")]
    quiet_period: Duration,
    /// Do not wait for these kinds of messages, separated by commas
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    ignore: Vec<RemainingKind>,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Serialize)]
struct Drained<'a> {
    name: &'a str,
    /// Whether `--wait` has found that the broker can be removed.
    is_removable: bool,
    #[serde(flatten)]
    effects: DrainEffects,
    remaining: Remaining,
}

/// Measures for how long a broker has been empty and has received no message.
#[derive(Default)]
struct QuietTime {
    /// When the quiet time began, on the monotonic clock, and how many messages the broker had received then.
    start: Option<(Duration, i64)>,
}

impl QuietTime {
    /// Records a check and returns the quiet time. `received` is `None` if the check did not find the broker empty.
    fn record(&mut self, now: Duration, received: Option<i64>) -> Option<Duration> {
        if self.start.map(|(_, received)| received) != received {
            self.start = received.map(|received| (now, received));
        }
        self.start.map(|(since, _)| now.saturating_sub(since))
    }
}

pub(super) async fn drain(arguments: Drain, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let name = &arguments.name;
    let group = admin.replica_group(name).await?;
    let effects = admin.drain_effects(&group.primary).await?;
    let is_writable = false;
    let moves = admin.key_moves_of_broker(&group.primary, is_writable).await?;
    key_moves::announce(&moves, out);
    if !moves.is_empty() {
        out.note(format_args!(
            "warning: to keep their order, Proxies refuse gRPC sends to the message groups on {name} while it drains"
        ));
    }
    let mut action = format!("stop new sends to {name}");
    if !effects.sole_topics.is_empty() {
        action +=
            &format!(", and make all sends to {} fail, which no other broker accepts", effects.sole_topics.join(", "));
    }
    let reordering = key_moves::risky_action(&moves);
    action.extend(reordering.iter().map(|action| format!(", and {action}")));
    let is_harmless = effects.sole_topics.is_empty() && reordering.is_none()
        || !admin.write_permissions().await.value.is_writable(name);
    let confirmation = Confirmation { yes: arguments.confirmation.yes || is_harmless, ..arguments.confirmation };
    if confirmation.allows(&action, out)? {
        set_write_permission(&group, is_writable, admin, out).await?;
        if out.is_incomplete() && arguments.wait.is_some() {
            return Err(Error::Failed(format!("{name} is only partly drained, so waiting would prove nothing")));
        }
        out.note(format_args!("Producers stop sending to {name} when they next fetch their routes."));
    }
    let is_removable = arguments.wait.is_some() && wait_until_removable(&arguments, admin, out).await;
    if is_removable {
        let is_confirmed = arguments.confirmation.yes || reordering.is_some() && !is_harmless;
        release_keys(name, is_confirmed, admin, out).await?;
    }
    let remaining = admin.remaining_on(admin.replica_group(name).await?.master()?).await?;
    let drained = Drained { name, is_removable, effects, remaining };
    out.show(&drained, |out| {
        out.line(match is_removable {
            true => format!("{name} can be removed."),
            false => format!("{name} has {}.", summary(&drained.remaining)),
        })?;
        out.section(&table(&drained.remaining))
    })
}

/// Moves the keys of a drained broker. Unless that is confirmed, it checks again for unconsumed messages, because the
/// other brokers have accepted sends during the drain.
async fn release_keys(name: &str, is_confirmed: bool, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    if !is_confirmed
        && let Some(action) = key_moves::risky_action(&admin.key_moves_of_release(name).await?)
        && let Err(refusal) = out.confirm(is_confirmed, action)
    {
        out.warn_incomplete(format_args!("the Proxies still refuse sends to the message groups of {name}: {refusal}"));
    } else {
        key_moves::release(name, admin, out).await;
    }
    Ok(())
}

/// Changes the write permission, and warns about every server that has not received the change.
async fn set_write_permission(
    group: &ReplicaGroup,
    is_writable: bool,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    for error in admin.set_write_permission(group, is_writable).await?.errors {
        out.warn_incomplete(format_args!("the change is only partly made; repeat it when this has passed: {error}"));
    }
    // The broker may know the NameServers under other addresses, so only their numbers can be compared.
    let name = &group.primary.name;
    match admin.namesrv_count_of(&group.primary).await {
        Some(count) if count > admin.namesrvs().len() => out.warn_incomplete(format_args!(
            "{name} registers with {count} NameServers; repeat the command with all of them in --namesrv"
        )),
        Some(_) => {}
        None => out.warn_incomplete(format_args!(
            "{name} did not say with which NameServers it registers; check that --namesrv names all of them"
        )),
    }
    Ok(())
}

/// Returns whether the broker has become removable within the time limit. Failed checks are repeated, because the wait
/// can last for days.
async fn wait_until_removable(arguments: &Drain, admin: &AdminClient, out: &mut Output) -> bool {
    let clock = SystemClock::new();
    let deadline = arguments.wait.flatten().map(|limit| clock.monotonic().saturating_add(limit));
    let mut quiet_time = QuietTime::default();
    let mut last_note = String::new();
    loop {
        let check = check(arguments, admin).await;
        let received = check.as_ref().ok().filter(|it| it.items.is_empty()).map(|it| it.received);
        let now = clock.monotonic();
        if quiet_time.record(now, received).is_some_and(|quiet| quiet >= arguments.quiet_period) {
            return true;
        }
        let note = match &check {
            Ok(remaining) if remaining.items.is_empty() => "for the quiet period to pass".to_owned(),
            Ok(remaining) => format!("for {}", Vec::from_iter(totals(remaining).into_keys().map(kind_name)).join(", ")),
            Err(error) => format!("for a complete check: {error}"),
        };
        if note != last_note {
            out.note(format_args!("waiting {note}"));
            last_note = note;
        }
        if deadline.is_some_and(|deadline| now >= deadline) {
            out.set_failure_exit_code();
            return false;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns what the wait still has to wait for.
async fn check(arguments: &Drain, admin: &AdminClient) -> Result<Remaining, mqcontainer_admin::Error> {
    let name = &arguments.name;
    let group = admin.replica_group(name).await?;
    if admin.write_permissions().await.into_complete()?.is_writable(name) {
        return Err(mqcontainer_admin::Error::Invalid(format!(
            "{name} is writable; drain it again if nobody has resumed it"
        )));
    }
    let mut remaining = admin.remaining_on(group.master()?).await?;
    remaining.items.retain(|item| !arguments.ignore.contains(&item.kind));
    Ok(remaining)
}

pub(super) async fn resume(name: &str, yes: bool, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let is_writable = true;
    let group = admin.replica_group(name).await?;
    let moves = admin.key_moves_of_broker(&group.primary, is_writable).await;
    key_moves::announce(moves.as_deref().unwrap_or_default(), out);
    let action = match &moves {
        Ok(moves) => key_moves::risky_action(moves),
        Err(error) => Some(format!("resume {name} without knowing whether that reorders messages ({error})")),
    };
    if let Some(action) = action {
        out.confirm(yes, action)?;
    }
    set_write_permission(&group, is_writable, admin, out).await?;
    out.show(&json!({ "name": name, "is_writable": true }), |out| {
        out.line(format!("Producers send to {name} again when they next fetch their routes."))
    })
}

fn kind_name(kind: RemainingKind) -> String {
    kind.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Adds up the remaining messages by kind. A sum is `None` if the broker cannot tell it.
fn totals(remaining: &Remaining) -> BTreeMap<RemainingKind, Option<i64>> {
    let mut totals = BTreeMap::new();
    for item in &remaining.items {
        let total = totals.entry(item.kind).or_insert(Some(0_i64));
        *total = total.zip(item.messages).map(|(total, messages)| total.saturating_add(messages));
    }
    totals
}

fn count_or_unknown(messages: Option<i64>) -> String {
    messages.map_or_else(|| "unknown".to_owned(), |messages| messages.to_string())
}

/// Describes what remains in a phrase such as "remaining messages (lag: 3, timers: 7)".
pub(super) fn summary(remaining: &Remaining) -> String {
    let parts =
        totals(remaining).into_iter().map(|(kind, total)| format!("{}: {}", kind_name(kind), count_or_unknown(total)));
    match parts.collect::<Vec<_>>().join(", ").as_str() {
        "" => "no remaining messages".to_owned(),
        parts => format!("remaining messages ({parts})"),
    }
}

pub(super) fn table(remaining: &Remaining) -> Table {
    let mut table = Table::new(&["REMAINING", ">MESSAGES", "TOPIC", "GROUP"]);
    for item in &remaining.items {
        let [topic, group] = [&item.topic, &item.group].map(|name| format::value_or_dash(name.as_ref()));
        let group = if item.is_group_paused { format!("{group} (paused)") } else { group };
        table.row(&[&kind_name(item.kind), &count_or_unknown(item.messages), &topic, &group]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_message_or_a_failed_check_restarts_the_quiet_time() {
        let mut quiet_time = QuietTime::default();
        let checks = [(1, Some(5)), (3, Some(5)), (4, Some(6)), (5, Some(6)), (6, None), (7, Some(6))];
        let seconds =
            checks.map(|(now, received)| quiet_time.record(Duration::from_secs(now), received).map(|it| it.as_secs()));
        assert_eq!(seconds, [Some(0), Some(2), Some(0), Some(1), None, Some(0)]);
    }
}
