//! Decides which archive of a location is restored, and what a store needs to serve it. The result depends only on the
//! archive and the options, so replicas that are restored on different machines get the same files.

use std::collections::BTreeMap;

use mqcontainer_admin::Position;
use mqcontainer_config::advice::Advice;
use mqcontainer_config::{Broker, StoreOptions};
use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::body::topic::{TopicConfig, TopicConfigTable};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, millis};
use mqcontainer_protocol::retention::{RETENTION_BYTES, RETENTION_MILLIS, RetentionAttributes};
use mqcontainer_store::stored_archive::{StoredArchive, StoredTopic};

use super::arguments::RestoreOptions;
use super::location::Location;
use crate::backup::{Context, Error};
use crate::commands::Output;

pub(super) struct Plan<'a> {
    pub(super) location: Location<'a>,
    pub(super) archive: StoredArchive,
    pub(super) topics: Vec<StoredTopic>,
    /// The content of `topics.json`.
    pub(super) topic_table: TopicConfigTable,
    pub(super) unknown_objects: usize,
    /// Whether the location is the directory of a replica that lacked older uploads.
    pub(super) is_incomplete: bool,
}

/// An archive that has messages.
struct Candidate {
    archive: StoredArchive,
    topics: Vec<StoredTopic>,
}

impl<'a> Plan<'a> {
    /// Returns `None` if the location has no archive with messages.
    pub(super) fn new(
        location: Location<'a>,
        options: &RestoreOptions,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<Option<Plan<'a>>, Error> {
        let contents = location.read(context.disk.as_ref())?;
        let before = options.before.map(|before| match before.resolve(context.now) {
            Ok(Position::Time(time)) => Ok(time),
            _ => {
                Err(Error::Refused("--before needs a time, such as 2026-03-01T14:30, or an age, such as 2h".to_owned()))
            }
        });
        let before = before.transpose()?;
        let mut candidates = Vec::new();
        for mut archive in contents.archives {
            if let Some(successor) = archive.superseded_by.filter(|_| options.id.is_none()) {
                out.note(format_args!(
                    "note: archive {} in {} is left out, because the related archive {successor} was in use after it; \
                     to restore it instead, use --id",
                    archive.id, location.address
                ));
                continue;
            }
            if options.include_removed {
                archive.include_removed();
            }
            before.into_iter().for_each(|time| archive.end_before(time));
            let topics = archive.topics(&*location.objects).map_err(|error| location.unreadable(&error))?;
            if !topics.is_empty() || !archive.has_all_manifests() {
                candidates.push(Candidate { archive, topics });
            }
        }
        let Some(Candidate { archive, topics }) = choose(candidates, &location, options, context)? else {
            return Ok(None);
        };
        if !options.force {
            check_damage(&archive, &location)?;
        }
        let topic_table = topic_table(&archive, &topics, options);
        let unknown_objects = contents.unknown.len();
        Ok(Some(Plan {
            location,
            archive,
            topics,
            topic_table,
            unknown_objects,
            is_incomplete: contents.is_incomplete,
        }))
    }

    /// Returns the first start of a commit log file at which no archived message can lie.
    pub(super) fn log_start(&self, store: &StoreOptions) -> PhysicalOffset {
        PhysicalOffset(self.archive.end().0.unsigned_abs().next_multiple_of(store.commit_log_file_bytes).cast_signed())
    }

    /// Returns the ends of the restored topics' queues. Other topics get none, because they may have been deleted, and a
    /// DLedger leader creates a topic for any queue that it finds.
    pub(super) fn queue_ends(&self) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut ends = self.archive.queue_ends();
        ends.retain(|topic, _| self.topic_table.topic_config_table.contains_key(topic));
        ends
    }

    /// Returns the retention that a broker with these options will apply to a topic, in milliseconds.
    pub(super) fn retention_of(&self, topic: &StoredTopic, broker: &Broker) -> i64 {
        let config = self.topic_table.topic_config_table.get(&*topic.name);
        let own = config.and_then(|config| RetentionAttributes::of(&config.attributes)).unwrap_or_default();
        let settings = broker.retention_settings().for_topic(&topic.name);
        let former = own.former.filter(|_| own.limits.millis.is_none()).map(|former| former.millis);
        settings.age_limit(own).max(former).unwrap_or(topic.retention_millis.max(settings.log_millis))
    }
}

fn choose(
    mut candidates: Vec<Candidate>,
    location: &Location<'_>,
    options: &RestoreOptions,
    context: &Context<'_>,
) -> Result<Option<Candidate>, Error> {
    let address = &location.address;
    let ids: Vec<String> = candidates.iter().map(|candidate| candidate.archive.id.to_string()).collect();
    let several = format!("{address} has several archives with messages ({})", ids.join(", "));
    if candidates.len() > 1 && context.bucket.is_none() {
        return Err(Error::Refused(format!(
            "{several}, but a broker serves everything in its directory; keep one, and move the files whose names \
             have another id elsewhere"
        )));
    }
    if candidates.len() > 1 && options.id.is_none() {
        return Err(Error::Refused(format!(
            "{several}; compare them with {}, and choose one with --broker and --id",
            Advice::list_archives()
        )));
    }
    candidates.retain(|candidate| options.id.is_none_or(|id| id == candidate.archive.id));
    Ok(candidates.pop())
}

fn check_damage(archive: &StoredArchive, location: &Location<'_>) -> Result<(), Error> {
    let name = format!("archive {} in {}", archive.id, location.address);
    let problem = if !archive.has_state() {
        format!("the state of {name} is missing or corrupt, so expired, purged and deleted messages would return")
    } else if !archive.has_all_manifests() {
        format!("a manifest of {name} is corrupt, so new messages could reuse the queue offsets of its messages")
    } else {
        return Ok(());
    };
    Err(Error::Refused(format!(
        "{problem}; put back a good copy of the object that {} shows, or add --force",
        Advice::list_archives()
    )))
}

fn topic_table(archive: &StoredArchive, topics: &[StoredTopic], options: &RestoreOptions) -> TopicConfigTable {
    let queue_ends = archive.queue_ends();
    let to_entry = |topic: &StoredTopic| {
        let last_queue = queue_ends.get(&*topic.name).and_then(|ends| ends.keys().next_back().copied());
        let mut config = saved_config(topic).unwrap_or_else(|| guess_config(topic, last_queue.unwrap_or(0)));
        let mut retention_min = options.retention.map(millis);
        if options.include_removed {
            // The saved settings may be the mistake that has removed the messages.
            config.attributes.remove(RETENTION_BYTES);
            config.read_queue_nums = config.read_queue_nums.max(last_queue.unwrap_or(0).saturating_add(1));
            retention_min = retention_min.max(Some(topic.longest_retention_millis));
        }
        if let Some(retention_min) = retention_min {
            let saved = RetentionAttributes::of(&config.attributes).unwrap_or_default();
            let former = saved.former.map_or(0, |former| former.millis);
            let own = saved.limits.millis.unwrap_or(topic.retention_millis.max(former));
            config.attributes.insert(RETENTION_MILLIS.to_owned(), own.max(retention_min).to_string());
        }
        (topic.name.to_string(), config)
    };
    TopicConfigTable {
        data_version: DataVersion { counter: 1, ..DataVersion::new(archive.newest_time().unwrap_or(Millis(0))) },
        topic_config_table: topics.iter().map(to_entry).collect(),
    }
}

pub(super) fn saved_config(topic: &StoredTopic) -> Option<TopicConfig> {
    serde_json::from_value(topic.definition.clone()?).ok()
}

/// Returns settings with which all archived messages of the topic can be read, and are kept as long as before.
fn guess_config(topic: &StoredTopic, last_queue: i32) -> TopicConfig {
    let queue_count = last_queue.saturating_add(1);
    TopicConfig {
        attributes: [(RETENTION_MILLIS.to_owned(), topic.retention_millis.to_string())].into(),
        topic_name: topic.name.to_string(),
        read_queue_nums: queue_count,
        write_queue_nums: queue_count,
        ..TopicConfig::default()
    }
}
