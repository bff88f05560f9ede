//! The command `archive list`, and the rows that the other commands share with it.

use indicatif::HumanBytes;
use mqcontainer_store::ArchiveId;
use mqcontainer_store::stored_archive::{Damage, StoredArchive, StoredTopic};
use serde::Serialize;
use serde_json::json;

use super::location::{self, Location};
use crate::backup::Context;
use crate::commands::{Error, Output, Table, format};

/// The number of unknown objects whose names are shown for one location.
const UNKNOWN_NAMES_MAX: usize = 20;

#[derive(Serialize)]
struct BrokerRow {
    cluster: String,
    broker: String,
    location: String,
    archives: Vec<ArchiveRow>,
    /// The archives of lost sites and of copies that have ended.
    superseded_archives: Vec<ArchiveRow>,
    unknown_objects: usize,
    unknown_bytes: u64,
    /// The first few of the unknown objects.
    unknown_names: Vec<String>,
}

#[derive(Serialize)]
struct ArchiveRow {
    id: ArchiveId,
    /// When a master last reported that it uses the archive.
    last_alive: Option<i64>,
    superseded_by: Option<ArchiveId>,
    /// The archives that it was copied or restored from, directly or not.
    copy_of: Vec<ArchiveId>,
    /// The other archives that read objects with its id.
    needed_by: Vec<ArchiveId>,
    /// Whether it is a copy that its original has outlived, and no other archive needs it.
    is_removable: bool,
    objects: u64,
    bytes: u64,
    topics: Vec<TopicRow>,
    damaged: Vec<DamageRow>,
}

#[derive(Serialize)]
pub(super) struct TopicRow {
    topic: String,
    messages: u64,
    bytes: u64,
    oldest: i64,
    newest: i64,
}

#[derive(Serialize)]
pub(super) struct DamageRow {
    object: String,
    problem: &'static str,
    topics: Vec<String>,
}

impl TopicRow {
    pub(super) fn new(topic: &StoredTopic) -> TopicRow {
        let StoredTopic { name, messages, bytes, oldest, newest, .. } = topic;
        TopicRow { topic: name.to_string(), messages: *messages, bytes: *bytes, oldest: oldest.0, newest: newest.0 }
    }

    pub(super) fn table(rows: &[TopicRow]) -> Table {
        let mut table = Table::new(&["TOPIC", ">MESSAGES", ">SIZE", "OLDEST", "NEWEST"]);
        for TopicRow { topic, messages, bytes, oldest, newest } in rows {
            table.row(&[topic, messages, &HumanBytes(*bytes), &format::time(*oldest), &format::time(*newest)]);
        }
        table
    }
}

impl DamageRow {
    pub(super) fn new(damage: &Damage) -> DamageRow {
        DamageRow {
            object: damage.object.clone(),
            problem: if damage.is_missing { "missing" } else { "corrupt" },
            topics: damage.topics.iter().map(ToString::to_string).collect(),
        }
    }

    pub(super) fn table(rows: &[DamageRow]) -> Table {
        let mut table = Table::new(&["DAMAGED OBJECT", "PROBLEM", "TOPICS"]);
        for DamageRow { object, problem, topics } in rows {
            table.row(&[object, problem, &if topics.is_empty() { "-".to_owned() } else { topics.join(", ") }]);
        }
        table
    }
}

pub(super) fn run(names: &[String], context: &Context<'_>, out: &mut Output) -> Result<(), Error> {
    let locations = location::of_all(names, context)?;
    let rows: Vec<BrokerRow> = locations.iter().map(|location| read(location, context)).collect::<Result<_, _>>()?;
    out.show(&json!({ "brokers": rows }), |out| {
        if rows.is_empty() {
            return out.line("The bucket has no archive below the configured prefix.");
        }
        rows.iter().enumerate().try_for_each(|(index, row)| {
            if index > 0 {
                out.line("")?;
            }
            print(row, out)
        })
    })
}

fn read(location: &Location<'_>, context: &Context<'_>) -> Result<BrokerRow, Error> {
    let contents = location.read(context.disk.as_ref())?;
    let to_row = |archive: &StoredArchive| {
        let topics = archive.topics(&*location.objects).map_err(|error| location.unreadable(&error))?;
        let users = contents.archives.iter().filter(|other| other.uses_objects_of(archive.id));
        let needed_by: Vec<ArchiveId> = users.map(|other| other.id).collect();
        let is_ended_copy = archive.superseded_by.is_some_and(|id| archive.ancestors().contains(&id));
        Ok(ArchiveRow {
            copy_of: archive.ancestors().iter().copied().collect(),
            is_removable: is_ended_copy && needed_by.is_empty(),
            needed_by,
            id: archive.id,
            last_alive: archive.last_sign_of_life().map(|time| time.0),
            superseded_by: archive.superseded_by,
            objects: archive.object_count(),
            bytes: archive.bytes(),
            topics: topics.iter().map(TopicRow::new).collect(),
            damaged: archive.damaged.iter().map(DamageRow::new).collect(),
        })
    };
    let mut archives = contents.archives.iter().map(to_row).collect::<Result<Vec<_>, Error>>()?;
    let superseded_archives = archives.extract_if(.., |archive| archive.superseded_by.is_some()).collect();
    Ok(BrokerRow {
        cluster: location.cluster.clone(),
        broker: location.broker.clone(),
        location: location.address.clone(),
        archives,
        superseded_archives,
        unknown_objects: contents.unknown.len(),
        unknown_bytes: contents.unknown.iter().map(|entry| entry.len).sum(),
        unknown_names: contents.unknown.into_iter().take(UNKNOWN_NAMES_MAX).map(|entry| entry.name).collect(),
    })
}

fn print(row: &BrokerRow, out: &mut Output) -> Result<(), Error> {
    let archives = format::count(row.archives.len(), "archive");
    out.line(format!("Broker {} (cluster {}) has {archives} in {}.", row.broker, row.cluster, row.location))?;
    for archive in row.archives.iter().chain(&row.superseded_archives) {
        let objects = format::count(archive.objects, "object");
        let alive = archive.last_alive.map(|time| format!(", last in use {}", format::time(time))).unwrap_or_default();
        let successor = archive.superseded_by.map(|id| format!(", superseded by {id}")).unwrap_or_default();
        out.line("")?;
        out.line(format!("Archive {}: {objects}, {}{alive}{successor}", archive.id, HumanBytes(archive.bytes)))?;
        describe_relations(archive).into_iter().try_for_each(|line| out.line(line))?;
        out.section(&TopicRow::table(&archive.topics))?;
        out.section(&DamageRow::table(&archive.damaged))?;
    }
    if row.unknown_objects > 0 {
        out.line("")?;
        out.line(format!(
            "{}, {}:",
            format::count(row.unknown_objects, "unknown object"),
            HumanBytes(row.unknown_bytes)
        ))?;
        row.unknown_names.iter().try_for_each(|name| out.line(format!("  {name}")))?;
    }
    match row.unknown_objects - row.unknown_names.len() {
        0 => Ok(()),
        rest => out.line(format!("  and {rest} more")),
    }
}

/// Says where an archive comes from, and whether its objects may be deleted.
fn describe_relations(archive: &ArchiveRow) -> Vec<String> {
    let join = |ids: &[ArchiveId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let mut lines = Vec::new();
    if !archive.copy_of.is_empty() {
        lines.push(format!("It began as a copy of {}.", join(&archive.copy_of)));
    }
    if !archive.needed_by.is_empty() {
        lines.push(format!("Do not delete its objects: {} also uses them.", join(&archive.needed_by)));
    }
    if archive.is_removable {
        lines.push("The copy has ended, and no other archive uses its objects. You can delete them.".to_owned());
    }
    lines
}
