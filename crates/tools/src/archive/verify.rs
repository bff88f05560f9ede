//! The command `archive verify`.

use indicatif::HumanBytes;
use mqcontainer_config::advice::Advice;
use mqcontainer_store::ArchiveId;
use mqcontainer_store::stored_archive::{Damage, StoredArchive};
use serde::Serialize;
use serde_json::json;

use super::list::DamageRow;
use super::location::{self, Location};
use crate::backup::Context;
use crate::commands::{Error, Output, format};
use crate::progress::Progress;

#[derive(Serialize)]
struct VerifiedArchive {
    cluster: String,
    broker: String,
    location: String,
    id: ArchiveId,
    objects: u64,
    bytes: u64,
    damaged: Vec<DamageRow>,
}

pub(super) fn run(
    names: &[String],
    id: Option<ArchiveId>,
    context: &Context<'_>,
    out: &mut Output,
) -> Result<(), Error> {
    // The successor of an archive deletes the objects that they share, which is no damage.
    let is_selected = |archive: &StoredArchive| id.map_or(archive.superseded_by.is_none(), |id| id == archive.id);
    let mut verified = Vec::new();
    for location in location::of_all(names, context)? {
        let contents = location.read(context.disk.as_ref())?;
        for archive in contents.archives.iter().filter(|archive| is_selected(archive)) {
            verified.push(VerifiedArchive {
                cluster: location.cluster.clone(),
                broker: location.broker.clone(),
                location: location.address.clone(),
                id: archive.id,
                objects: archive.object_count(),
                bytes: archive.bytes(),
                damaged: find_damage(archive, &location, context)?.iter().map(DamageRow::new).collect(),
            });
        }
        if !contents.unknown.is_empty() {
            out.note(format_args!(
                "note: {} has {}, which no manifest describes and which cannot be verified; see {}",
                location.address,
                format::count(contents.unknown.len(), "unknown object"),
                Advice::list_archive(&location.broker)
            ));
        }
    }
    // A wrong prefix or working directory must not look like an intact archive.
    if verified.is_empty() {
        let which = id.map_or_else(String::new, |id| format!(" with the id {id}"));
        return Err(Error::Failed(format!("there is no archive{which} to verify; see {}", Advice::list_archives())));
    }
    if verified.iter().any(|archive| !archive.damaged.is_empty()) {
        out.set_failure_exit_code();
    }
    out.show(&json!({ "archives": verified }), |out| verified.iter().try_for_each(|archive| print(archive, out)))
}

fn find_damage(archive: &StoredArchive, location: &Location<'_>, context: &Context<'_>) -> Result<Vec<Damage>, Error> {
    let progress = Progress::bytes("verifying", archive.bytes());
    let result = archive.verify(&*location.objects, |bytes| progress.advance(bytes));
    let mut damaged = result.map_err(|error| location.unreadable(&error))?;
    // A running broker may have deleted objects that expired during the verification.
    if !damaged.is_empty() {
        let contents = location.read(context.disk.as_ref())?;
        if let Some(current) = contents.archives.iter().find(|current| current.id == archive.id) {
            let needed = current.needed_objects();
            damaged.retain(|damage| needed.contains(&damage.object));
        }
    }
    Ok(damaged)
}

fn print(archive: &VerifiedArchive, out: &mut Output) -> Result<(), Error> {
    let VerifiedArchive { id, location, damaged, .. } = archive;
    let size = format!("{}, {}", format::count(archive.objects, "object"), HumanBytes(archive.bytes));
    if damaged.is_empty() {
        return out.line(format!("Archive {id} in {location} ({size}) is intact."));
    }
    out.line(format!("Archive {id} in {location} ({size}) has {}.", format::count(damaged.len(), "damaged object")))?;
    out.section(&DamageRow::table(damaged))?;
    out.line("")
}
