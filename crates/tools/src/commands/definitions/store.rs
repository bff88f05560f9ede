//! `definitions export --store-files`: writes the files with which mqcontainer can take over a store whose tables are
//! in RocksDB.

use std::io;
use std::path::{Path, PathBuf};

use mqcontainer_admin::definitions::StoreTables;
use mqcontainer_admin::internal::NamedReplica;
use mqcontainer_admin::{AdminClient, ReplicaGroup, Scope};
use mqcontainer_auth::users_file::encode_users_file;
use mqcontainer_env::{Disk, SystemDisk, create_private_dir, create_private_file};
use mqcontainer_protocol::json;
use mqcontainer_store::encode_queue_ends;
use serde_json::json;

use crate::commands::{Error, Output};
use crate::progress::Progress;

pub(super) async fn export(
    dir: &Path,
    scope: &Scope,
    replica: Option<&str>,
    broker_id: i64,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let [name] = scope.brokers.as_slice() else {
        return Err(Error::Failed("--store-files needs exactly one --broker".to_owned()));
    };
    if SystemDisk.exists(dir) {
        return Err(Error::Failed(format!("{} exists; name a new directory, not the store", dir.display())));
    }
    let groups = admin.replica_groups_in(scope).await?;
    let broker_id = match replica {
        Some(wanted) => {
            let replicas = admin.name_replicas(groups.iter().flat_map(ReplicaGroup::members)).await;
            NamedReplica::select(&replicas, wanted, name, "registered replica")?.broker.id
        }
        None => broker_id,
    };
    let Some(broker) = groups.iter().flat_map(ReplicaGroup::members).find(|broker| broker.id == broker_id) else {
        return Err(Error::Failed(format!("{name} has no registered member with id {broker_id}")));
    };
    let config = admin.broker_config(broker).await?;
    let is_set = |key: &str, value: &str| config.get(key).is_some_and(|actual| actual == value);
    out.set_progress(Progress::items("topics", Some(0)));
    let on_progress = |done: usize, total: usize| {
        out.progress().set_total(total as u64);
        out.progress().set(done as u64);
    };
    let StoreTables { topics, groups, consumer_offsets, queue_ends, users } =
        admin.store_tables(broker, &on_progress).await?;
    out.set_progress(Progress::hidden());

    let has_lmq = is_set("enableLmq", "true");
    let mut files = vec![
        ("config/topics.json", json::to_java(&topics)),
        ("config/subscriptionGroup.json", json::to_java(&groups)),
        (if has_lmq { "config/lmqConsumerOffset.json" } else { "config/consumerOffset.json" }, consumer_offsets),
        ("queueEnds", encode_queue_ends(&queue_ends).into_bytes()),
    ];
    if users.users().len() > 0 {
        files.push(("config/users.json", encode_users_file(&users, admin.now())));
    }
    create_directory(dir, &files)
        .map_err(|error| Error::Failed(format!("cannot create {}: {error}", dir.display())))?;
    if has_lmq && is_set("configManagerVersion", "v2") {
        out.warn_incomplete(
            "with configManagerVersion=v2, Java does not report the consumer offsets of light message queues and lite \
             topics, so their consumers will start as new ones",
        );
    }
    out.note("Stop the Java broker, and copy the directory's contents into its store. Later changes are not included.");
    let paths: Vec<String> = files.iter().map(|(name, _)| dir.join(name).display().to_string()).collect();
    out.show(&json!({ "files": paths }), |out| paths.iter().try_for_each(|path| out.line(path)))
}

/// Creates `dir` with all the files or not at all. An interrupted run leaves only `DIR.partial`.
fn create_directory(dir: &Path, files: &[(&str, Vec<u8>)]) -> io::Result<()> {
    // Collecting the components removes a trailing slash.
    let dir: PathBuf = std::path::absolute(dir)?.components().collect();
    let partial = dir.with_added_extension("partial");
    if SystemDisk.exists(&partial) {
        return Err(io::Error::other(format!("{} is left from an interrupted run; remove it", partial.display())));
    }
    create_private_dir(&partial.join("config"))?;
    files.iter().try_for_each(|(name, content)| create_private_file(&partial.join(name), content))?;
    SystemDisk.sync_dir(&partial.join("config"))?;
    SystemDisk.sync_dir(&partial)?;
    SystemDisk.rename(&partial, &dir)?;
    dir.parent().map_or(Ok(()), |parent| SystemDisk.sync_dir(parent))
}
