//! The command `archive restore`.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_config::advice::Advice;
use mqcontainer_config::{Broker, StoreOptions};
use mqcontainer_env::{Disk, ObjectDirectory, ObjectStore, OpenMode};
use mqcontainer_protocol::body::group::SubscriptionGroupTable;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::json::to_java;
use mqcontainer_protocol::record::RECORD_SIZE_MIN;
use mqcontainer_store::owner::StoreOwner;
use mqcontainer_store::stored_archive::FileKind;
use mqcontainer_store::{ARCHIVE_DIR, ArchiveId, durable_offset, encode_queue_ends, filler_record, layout, owner};
use serde::Serialize;
use serde_json::json;

use super::arguments::RestoreOptions;
use super::list::TopicRow;
use super::location;
use super::plan::{Plan, saved_config};
use crate::backup::{
    Context, Error, Target, label, warn_about_consumers, warn_about_controller_state, warn_about_file_owner,
};
use crate::commands::{self, Output, format};

const NOT_RESTORED: &str = "Not restored: messages that were not archived yet, topics without archived messages, \
    pending timers and transactions, consumer groups, consumer offsets and users.";

/// A store and what it gets.
struct Assignment<'a> {
    plan: &'a Plan<'a>,
    target: Target<'a>,
}

#[derive(Serialize)]
struct RestoredStore {
    broker: String,
    id: i64,
    dir: String,
    archive: ArchiveId,
    location: String,
    log_start: i64,
    topics: Vec<TopicRow>,
    /// The directory to which the metadata that the store had was moved.
    set_aside: Option<String>,
}

pub(super) fn run(
    names: &[String],
    options: &RestoreOptions,
    context: &Context<'_>,
    out: &mut Output,
) -> Result<(), commands::Error> {
    let plans = make_plans(names, options, context, out)?;
    let mut assignments = Vec::new();
    for plan in &plans {
        let targets = plan.location.replicas.iter().map(|broker| Target::new(&context.disk, broker));
        assignments.extend(targets.map(|target| Assignment { plan, target }));
    }
    assignments.iter().try_for_each(|assignment| check_empty(&assignment.target, context))?;
    plans.iter().for_each(|plan| warn_about_archive(plan, context, out));
    warn_about_consumers(context.now, out);
    let mut stores: Vec<RestoredStore> = assignments.iter().map(RestoredStore::new).collect();
    if !options.dry_run {
        let addresses: Vec<&str> = plans.iter().map(|plan| plan.location.address.as_str()).collect();
        let action = format!(
            "let the restored brokers begin an archive of their own in {}, beside the original's objects, which they \
             delete only once those have expired and no other broker has written there for a week",
            addresses.join(", ")
        );
        out.confirm(options.yes || context.bucket.is_none(), action)?;
        install(&mut assignments, &mut stores, context)?;
        assignments.iter().for_each(|assignment| warn_about_file_owner(assignment.target.broker, out));
    }
    let brokers = || assignments.iter().map(|assignment| assignment.target.broker);
    if brokers().any(Broker::uses_elections) {
        out.note(
            "Restore every replica of a group before you start any, because empty replicas could elect one of \
             themselves and begin a new log.",
        );
    }
    if brokers().any(|broker| broker.controller_mode.is_some()) {
        warn_about_controller_state(context, out);
    }
    out.show(&json!({ "dry_run": options.dry_run, "stores": stores }), |out| print(&stores, options.dry_run, out))
}

fn make_plans<'a>(
    names: &[String],
    options: &RestoreOptions,
    context: &Context<'a>,
    out: &mut Output,
) -> Result<Vec<Plan<'a>>, Error> {
    let which = options.id.map_or_else(String::new, |id| format!(" {id}"));
    let mut plans = Vec::new();
    for location in location::of_configured(names, context)? {
        let note = format!("note: {} has no archive{which} with messages, so it is skipped", location.address);
        match Plan::new(location, options, context, out)? {
            Some(plan) => plans.push(plan),
            None => out.note(note),
        }
    }
    if plans.is_empty() {
        return Err(Error::Refused(format!(
            "there is nothing to restore; check brokerClusterName, brokerName and the options against {}",
            Advice::list_archives()
        )));
    }
    Ok(plans)
}

fn check_empty(target: &Target<'_>, context: &Context<'_>) -> Result<(), Error> {
    let store = &target.broker.store;
    let refuse = |problem: &str| Err(Error::Refused(format!("{} {problem}", store.root.display())));
    owner::check_owner(context.disk.as_ref(), store, &StoreOwner::of(target.broker))?;
    if target.has_partial_restore()? {
        return refuse("holds a part of a backup; repeat the restore of that backup, or empty the directory");
    }
    if target.has_messages()? {
        return refuse(&format!(
            "is not empty, because its commit log has records; to replace it with the archive, stop {} and move the \
             store elsewhere",
            label(target.broker)
        ));
    }
    let dir = store.root.join(ARCHIVE_DIR);
    let files =
        ObjectDirectory::new(Arc::clone(&context.disk), dir.clone()).list("").map_err(Error::io("list", &dir))?;
    if context.bucket.is_some() && files.iter().any(|file| FileKind::of(&file.name) == FileKind::Data) {
        return refuse(
            "has data in its directory archive, but the configuration names a bucket; restore that directory with a \
             configuration without a bucket, or move it elsewhere",
        );
    }
    Ok(())
}

fn warn_about_archive(plan: &Plan<'_>, context: &Context<'_>, out: &mut Output) {
    let address = &plan.location.address;
    if !plan.archive.damaged.is_empty() {
        let objects = format::count(plan.archive.damaged.len(), "damaged object");
        let verify = Advice::verify_archive(&plan.location.broker);
        out.warn_incomplete(format_args!("{address} has {objects}; see {verify}"));
    }
    if plan.is_incomplete {
        out.warn_incomplete(format_args!(
            "{address} comes from a replica that had not received all older messages; prefer that of another replica"
        ));
    }
    if plan.unknown_objects > 0 {
        let objects = format::count(plan.unknown_objects, "unknown object");
        out.note(format_args!("note: {address} has {objects}, which will not be served"));
    }
    for (topic, time) in plan.archive.recreated_topics() {
        out.note(format_args!(
            "warning: topic {topic} of {} was deleted and created again, and the messages of the deleted one are left out \
             where the new one has reused their queue; to get them, add --include-removed --before with a time between the \
             deletion and {}",
            plan.location.broker,
            format::time(time.0)
        ));
    }
    for topic in &plan.topics {
        let name = format!("topic {} of {}", topic.name, plan.location.broker);
        if saved_config(topic).is_none() {
            out.note(format_args!(
                "warning: the archive lacks the settings of {name}, so it gets default ones; check its queues, type and \
                 retention after the start"
            ));
        }
        let retention = plan.location.replicas.iter().map(|broker| plan.retention_of(topic, broker)).min();
        let is_expired = |millis: &i64| topic.oldest.0.saturating_add(*millis) <= context.now.0;
        if let Some(retention) = retention.filter(is_expired) {
            let share = if topic.newest.0.saturating_add(retention) <= context.now.0 { "all" } else { "some" };
            out.note(format_args!(
                "warning: {share} messages of {name} are older than its retention of {}, so the broker will expire them \
                 right after its start; to keep them, restore with a longer --retention",
                format::duration(retention)
            ));
        }
    }
}

/// All stores are marked first and released last, so that an interruption leaves no empty replica that could start.
fn install(
    assignments: &mut [Assignment<'_>],
    stores: &mut [RestoredStore],
    context: &Context<'_>,
) -> Result<(), Error> {
    for Assignment { target, .. } in assignments.iter_mut() {
        target.lock()?;
        // A broker may have run while the question was open.
        check_empty(target, context)?;
    }
    for (Assignment { target, .. }, store) in assignments.iter_mut().zip(stores) {
        store.set_aside = target.clear_for_archive(context.now)?.map(|dir| dir.display().to_string());
    }
    for Assignment { plan, target } in assignments.iter() {
        write_store(&context.disk, plan, &target.broker.store, context.bucket.is_some())?;
    }
    assignments.iter().try_for_each(|assignment| assignment.target.complete())
}

fn write_store(disk: &Arc<dyn Disk>, plan: &Plan<'_>, store: &StoreOptions, has_bucket: bool) -> Result<(), Error> {
    let archive_dir = store.root.join(ARCHIVE_DIR);
    let directory = ObjectDirectory::new(Arc::clone(disk), archive_dir.clone());
    plan.archive.attach(&directory).map_err(Error::io("write to", &archive_dir))?;
    plan.archive.mark_store(disk.as_ref(), &store.root, has_bucket)?;
    let write = |path: &Path, content: &[u8]| disk.replace(path, content, None).map_err(Error::io("write", path));
    let config_dir = store.config_dir();
    disk.create_dir(&config_dir).map_err(Error::io("create", &config_dir))?;
    write(&config_dir.join("topics.json"), &to_java(&plan.topic_table))?;
    // Without these files, the replica would report a lost table, and hand over to one that has yet to load the archive.
    write(&config_dir.join("subscriptionGroup.json"), &to_java(&SubscriptionGroupTable::default()))?;
    let offsets_file = if store.lmq { "lmqConsumerOffset.json" } else { "consumerOffset.json" };
    write(&config_dir.join(offsets_file), br#"{"offsetTable":{}}"#)?;
    write(&store.queue_ends(), encode_queue_ends(&plan.queue_ends()).as_bytes())?;
    begin_log(disk.as_ref(), store, plan.log_start(store))
}

/// Writes a log with one record that belongs to no topic. Replication and elections take a log without records for that
/// of a new replica, wherever it starts.
fn begin_log(disk: &dyn Disk, store: &StoreOptions, start: PhysicalOffset) -> Result<(), Error> {
    let record = filler_record(&[0; RECORD_SIZE_MIN], start);
    let path = store.commit_log.join(layout::file_name_for_offset(start.0));
    let mode = OpenMode::Create { len: store.commit_log_file_bytes };
    let file = disk.open(&path, mode).map_err(Error::io("create", &path))?;
    file.write_all_at(0, &record).and_then(|()| file.sync()).map_err(Error::io("write", &path))?;
    disk.sync_dir(&store.commit_log).map_err(Error::io("sync", &store.commit_log))?;
    let end = start + i64::try_from(record.len()).unwrap_or(0);
    Ok(durable_offset::save(disk, &durable_offset::path(store), end)?)
}

impl RestoredStore {
    fn new(Assignment { plan, target }: &Assignment<'_>) -> RestoredStore {
        let broker = target.broker;
        RestoredStore {
            broker: broker.identity.name.clone(),
            id: broker.identity.id.0,
            dir: broker.store.root.display().to_string(),
            archive: plan.archive.id,
            location: plan.location.address.clone(),
            log_start: plan.log_start(&broker.store).0,
            topics: plan.topics.iter().map(TopicRow::new).collect(),
            set_aside: None,
        }
    }
}

fn print(stores: &[RestoredStore], is_dry_run: bool, out: &mut Output) -> Result<(), commands::Error> {
    let verb = if is_dry_run { "Would restore" } else { "Restored" };
    for RestoredStore { broker, id, dir, archive, location, log_start, topics, set_aside } in stores {
        out.line(format!("{verb} {broker}/{id} in {dir} from archive {archive} in {location}."))?;
        out.line(format!("Its commit log starts at offset {log_start}."))?;
        if let Some(set_aside) = set_aside {
            out.line(format!("The topics, groups and users that the store had are now in {set_aside}."))?;
        }
        out.section(&TopicRow::table(topics))?;
        out.line("")?;
    }
    out.line(NOT_RESTORED)
}
