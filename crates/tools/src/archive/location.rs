//! Finds the locations that a command works on, and reads them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mqcontainer_config::Broker;
use mqcontainer_env::{Bucket, BucketOptions, Disk, ObjectDirectory, ObjectStore};
use mqcontainer_store::ARCHIVE_DIR;
use mqcontainer_store::stored_archive::{Contents, StoredArchive, bucket_dir, list_bucket_dirs, read_contents};

use crate::backup::{Context, Error, is_named, select};

/// How often a location is read before a state counts as damaged. A running broker may replace it during a read.
const READ_ATTEMPTS_MAX: usize = 3;

pub(super) struct Location<'a> {
    pub(super) cluster: String,
    pub(super) broker: String,
    /// The URL or the path.
    pub(super) address: String,
    pub(super) objects: Arc<dyn ObjectStore>,
    /// The selected brokers of the configuration that use the location.
    pub(super) replicas: Vec<&'a Broker>,
}

/// Returns the locations of the configured brokers that the values of `--broker` select.
pub(super) fn of_configured<'a>(names: &[String], context: &Context<'a>) -> Result<Vec<Location<'a>>, Error> {
    let brokers = select(context.brokers, names)?;
    Ok(match context.bucket {
        Some(options) => in_bucket(&connect(options)?, options, by_bucket_dir(brokers)),
        None => brokers.into_iter().map(|broker| in_store(&context.disk, broker)).collect(),
    })
}

/// Like [`of_configured`], but also finds the brokers that only the bucket knows.
pub(super) fn of_all<'a>(names: &[String], context: &Context<'a>) -> Result<Vec<Location<'a>>, Error> {
    let is_configured = |name: &String| context.brokers.iter().any(|broker| is_named(broker, name));
    let needs_search = names.is_empty() || !names.iter().all(is_configured);
    let Some(options) = context.bucket.filter(|_| needs_search) else { return of_configured(names, context) };

    let bucket = connect(options)?;
    let mut dirs = by_bucket_dir(context.brokers);
    for dir in list_bucket_dirs(&*bucket.objects("")).map_err(|error| unreadable(&options.url(), &error))? {
        dirs.entry(dir).or_default();
    }
    let mut locations = in_bucket(&bucket, options, dirs);
    let is_selected = |location: &Location<'_>, name: &String| {
        *name == location.broker || location.replicas.iter().any(|broker| is_named(broker, name))
    };
    if let Some(unknown) = names.iter().find(|name| !locations.iter().any(|location| is_selected(location, name))) {
        return Err(Error::Refused(format!(
            "neither the configuration nor {} has a broker {unknown}; omit --broker to see all",
            options.url()
        )));
    }
    locations.retain(|location| names.is_empty() || names.iter().any(|name| is_selected(location, name)));
    Ok(locations)
}

fn connect(options: &BucketOptions) -> Result<Bucket, Error> {
    Bucket::connect(options).map_err(|error| unreadable(&options.url(), &error))
}

fn by_bucket_dir<'a>(brokers: impl IntoIterator<Item = &'a Broker>) -> BTreeMap<String, Vec<&'a Broker>> {
    let mut dirs: BTreeMap<String, Vec<&Broker>> = BTreeMap::new();
    for broker in brokers {
        dirs.entry(bucket_dir(&broker.identity.cluster, &broker.identity.name)).or_default().push(broker);
    }
    dirs
}

fn in_bucket<'a>(
    bucket: &Bucket,
    options: &BucketOptions,
    dirs: BTreeMap<String, Vec<&'a Broker>>,
) -> Vec<Location<'a>> {
    let to_location = |(dir, replicas): (String, Vec<&'a Broker>)| {
        let (cluster, broker) = dir.split_once('/').unwrap_or_default();
        Location {
            cluster: cluster.to_owned(),
            broker: broker.to_owned(),
            address: format!("{}/{dir}", options.url()),
            objects: bucket.objects(&dir),
            replicas,
        }
    };
    dirs.into_iter().map(to_location).collect()
}

fn in_store<'a>(disk: &Arc<dyn Disk>, broker: &'a Broker) -> Location<'a> {
    let dir = broker.store.root.join(ARCHIVE_DIR);
    Location {
        cluster: broker.identity.cluster.clone(),
        broker: broker.identity.name.clone(),
        address: dir.display().to_string(),
        objects: Arc::new(ObjectDirectory::new(Arc::clone(disk), dir)),
        replicas: vec![broker],
    }
}

fn unreadable(address: &str, error: &io::Error) -> Error {
    Error::Refused(format!("cannot read {address}: {error}"))
}

impl Location<'_> {
    pub(super) fn read(&self, disk: &dyn Disk) -> Result<Contents, Error> {
        let read = || read_contents(disk, &*self.objects).map_err(|error| self.unreadable(&error));
        let mut contents = read()?;
        for _ in 1..READ_ATTEMPTS_MAX {
            if contents.archives.iter().all(StoredArchive::has_state) {
                break;
            }
            contents = read()?;
        }
        Ok(contents)
    }

    pub(super) fn unreadable(&self, error: &io::Error) -> Error {
        unreadable(&self.address, error)
    }
}
