//! Objects in a bucket of an S3-compatible service.
//!
//! The HTTP client runs on a thread of its own, so that TLS and the hashing of uploads never delay a broker. The
//! calling thread waits for the result and enforces the time limit itself, so it returns even if that thread is stuck.

mod credentials;
mod failure;
mod http;
mod listing;
mod options;
mod probe;
mod retry;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, bounded, select};
use object_store::aws::AmazonS3Builder;
use object_store::client::HttpConnector;
use object_store::{Certificate, ClientOptions, RetryConfig};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::runtime::{Builder, Handle, Runtime};

use self::failure::{Failure, root_cause};
use self::http::{Connector, Service};
use self::listing::{Cursor, Page};
use self::retry::Retries;
use super::{Disk, Entropy, ObjectEntry, ObjectPage, ObjectStore, SystemDisk, SystemEntropy, decode_pem};

pub use options::{AccessKey, BucketCredentials, BucketOptions, InstanceCredentials};
pub use probe::probe_bucket;

/// Maximum number of pages that one call lists. A page has up to 1,000 objects.
const LIST_PAGES_MAX: usize = 10_000;
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Maximum number of threads that resolve host names. They exist only while needed.
const RESOLVER_THREADS_MAX: usize = 2;

/// A client of one bucket. Its clones share the connections and the thread.
#[derive(Clone)]
pub struct Bucket(Arc<Client>);

struct Client {
    service: Arc<Service>,
    options: BucketOptions,
    /// Set once the service has shown that it needs the first version of the listing.
    lists_with_markers: AtomicBool,
    /// Set once the bucket has demanded a checksum. Other buckets get none, because the signature already covers the
    /// content, and MD5 is slow.
    needs_checksums: AtomicBool,
    handle: Handle,
    /// `None` only while the client is dropped.
    runtime: Option<Runtime>,
}

impl Drop for Client {
    fn drop(&mut self) {
        // A plain drop would wait for the threads, which panics in an async context.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Bucket {
    /// Creates a client. It reads the CA and credentials files, but makes no request.
    pub fn connect(options: &BucketOptions) -> io::Result<Bucket> {
        let client_options = client_options(options)?;
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&options.name)
            .with_region(&options.region)
            .with_http_connector(Connector)
            // `Objects::request` retries instead, because object_store logs every retry.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_client_options(client_options.clone());
        let service = Service {
            client: Connector.connect(&client_options).map_err(|error| setup_error(&error))?,
            credentials: credentials::provider(&options.credentials, &builder)?,
            bucket_url: bucket_url(options),
            region: options.region.clone(),
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(RESOLVER_THREADS_MAX)
            .thread_name("bucket")
            .enable_all()
            .build()?;
        Ok(Bucket(Arc::new(Client {
            service: Arc::new(service),
            options: options.clone(),
            lists_with_markers: AtomicBool::new(false),
            needs_checksums: AtomicBool::new(false),
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })))
    }

    /// Returns the objects below `<prefix>/<subdir>`. `subdir` may be empty. Cancelling the result affects no other.
    #[must_use]
    pub fn objects(&self, subdir: &str) -> Arc<dyn ObjectStore> {
        let (keep_running, cancelled) = bounded(0);
        Arc::new(Objects {
            client: Arc::clone(&self.0),
            root: as_prefix(&self.0.options.prefix) + &as_prefix(subdir),
            keep_running: Mutex::new(Some(keep_running)),
            cancelled,
        })
    }
}

fn client_options(options: &BucketOptions) -> io::Result<ClientOptions> {
    let is_plaintext = options.endpoint.starts_with("http://");
    let may_use_tls = !is_plaintext || matches!(options.credentials, BucketCredentials::Instance(_));
    let client_options = ClientOptions::new()
        .with_allow_http(is_plaintext)
        // Loading the system's certificates fails on a host that has none.
        .with_no_system_certificates(!may_use_tls)
        .with_timeout_disabled()
        .with_pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
    let Some(path) = &options.ca_file else { return Ok(client_options) };
    let unusable = |reason: String| io::Error::other(format!("cannot use ca_file {}: {reason}", path.display()));
    let pem = SystemDisk.read(path).map_err(|error| unusable(error.to_string()))?;
    let certificates =
        Certificate::from_pem_bundle(decode_pem(&pem).as_bytes()).map_err(|error| unusable(root_cause(&error)))?;
    Ok(certificates.into_iter().fold(client_options, ClientOptions::with_root_certificate))
}

fn bucket_url(options: &BucketOptions) -> String {
    if options.is_virtual_hosted {
        options.endpoint.replacen("://", &format!("://{}.", options.name), 1)
    } else {
        format!("{}/{}", options.endpoint, options.name)
    }
}

fn setup_error(error: &object_store::Error) -> io::Error {
    io::Error::other(format!("cannot create the S3 client: {}", root_cause(error)))
}

/// Returns what the keys below `dir` begin with.
fn as_prefix(dir: &str) -> String {
    if dir.is_empty() { String::new() } else { format!("{dir}/") }
}

/// Returns whether a name reaches every service unchanged. URLs lose the parts `.` and `..`, some services merge
/// slashes, and a listing shows bytes that are not UTF-8 as the replacement character.
pub fn is_plain_name(name: &str) -> bool {
    !name.split('/').any(|part| matches!(part, "" | "." | ".."))
        && !name.contains(|c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER)
}

/// Encodes text for a URL exactly as signatures do.
fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

struct Objects {
    client: Arc<Client>,
    /// What all keys begin with. It is empty or ends with `/`.
    root: String,
    /// Nothing is ever sent. Dropping the sender wakes all calls that wait on `cancelled`.
    keep_running: Mutex<Option<Sender<()>>>,
    cancelled: Receiver<()>,
}

impl Objects {
    fn key(&self, name: &str) -> io::Result<Arc<str>> {
        let key = format!("{}{name}", self.root);
        // The root comes from the configuration, whose names may contain the replacement character.
        if is_plain_name(&key.replace(char::REPLACEMENT_CHARACTER, "?")) {
            Ok(key.into())
        } else {
            Err(io::Error::new(ErrorKind::InvalidInput, format!("{key:?} is not a valid object name")))
        }
    }

    fn to_io_error(&self, failure: Failure) -> io::Error {
        failure.into_io_error(&self.client.options)
    }

    /// Makes a request on the client's thread, with retries, and waits for it. `attempt` must be idempotent.
    fn request<T, F>(&self, limit: Duration, attempt: impl Fn(Arc<Service>) -> F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        if self.keep_running.lock().is_none() {
            return Err(Failure::Cancelled);
        }
        let deadline = crossbeam_channel::after(limit);
        let mut retries = Retries::default();
        let mut pause = Duration::ZERO;
        let mut at_deadline = Failure::TimedOut(limit);
        loop {
            let (sender, receiver) = bounded(1);
            let response = attempt(Arc::clone(&self.client.service));
            let task = self.client.handle.spawn(async move {
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                let _caller_has_left = sender.send(response.await);
            });
            let outcome = select! {
                recv(receiver) -> result => Ok(result.unwrap_or(Err(Failure::Panicked))),
                recv(self.cancelled) -> _ => Err(Failure::Cancelled),
                recv(deadline) -> _ => Err(at_deadline.clone()),
            };
            task.abort();
            let failure = match outcome? {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let Some(next_pause) = retries.pause_after(&failure, SystemEntropy.next_u64()) else { return Err(failure) };
            pause = next_pause;
            if failure.is_throttling() {
                at_deadline = failure;
            }
        }
    }

    fn write(&self, key: &Arc<str>, content: &Bytes, with_checksum: bool) -> Result<(), Failure> {
        let md5 = with_checksum.then(|| STANDARD.encode(md5::compute(content).0));
        self.request(self.client.options.write_timeout, |service| {
            let key = Arc::clone(key);
            let content = content.clone();
            let md5 = md5.clone();
            async move { service.put(&key, content, md5.as_deref()).await }
        })
    }

    fn read_page(&self, prefix: &str, cursor: &Cursor) -> Result<Page, Failure> {
        let response = self.request(self.client.options.read_timeout, |service| {
            let query = cursor.query(prefix);
            async move { service.list(&query).await }
        });
        let page = match (response, cursor) {
            (Err(failure), Cursor::StartAfter(key)) if failure.may_be_unsupported() => {
                return self.read_page(prefix, &Cursor::Marker(key.clone()));
            }
            (response, _) => Page::parse(&response?, prefix, cursor)?,
        };
        if matches!(cursor, Cursor::Marker(_)) || matches!(page.next, Some(Cursor::Marker(_))) {
            self.client.lists_with_markers.store(true, Ordering::Relaxed);
        }
        Ok(page)
    }

    /// Lists `dir` from `after` to its end, or to the first page in which `find_end` finds the name to end with. The
    /// result may also have names up to `after`, because a service can ignore where a listing should start.
    fn list_until(
        &self,
        dir: &str,
        after: &str,
        find_end: impl Fn(&[ObjectEntry]) -> Option<usize>,
    ) -> io::Result<ObjectPage> {
        let prefix = format!("{}{}", self.root, as_prefix(dir));
        let start = if after.is_empty() { String::new() } else { format!("{}{after}", self.root) };
        let uses_markers = self.client.lists_with_markers.load(Ordering::Relaxed);
        let mut cursor = if uses_markers { Cursor::Marker(start) } else { Cursor::StartAfter(start) };
        let mut entries = Vec::new();
        for _ in 0..LIST_PAGES_MAX {
            let Page { mut objects, next } = self.read_page(&prefix, &cursor).map_err(|it| self.to_io_error(it))?;
            // A web console creates a directory as an empty object whose key ends with a slash.
            objects.retain(|object| object.len > 0 || !object.name.ends_with('/'));
            objects.iter_mut().for_each(|object| object.name.replace_range(..self.root.len(), ""));
            let end = next.as_ref().and_then(|_| find_end(&objects));
            let last_name = end.map(|index| objects[index].name.clone());
            objects.truncate(end.map_or(objects.len(), |index| index + 1));
            entries.append(&mut objects);
            match next.filter(|_| end.is_none()) {
                Some(next) => cursor = next,
                None => {
                    entries.sort();
                    entries.dedup_by(|a, b| a.name == b.name);
                    return Ok(ObjectPage { entries, next: last_name });
                }
            }
        }
        Err(io::Error::other(format!("the listing of {prefix:?} has more than {LIST_PAGES_MAX} pages")))
    }
}

impl ObjectStore for Objects {
    fn put(&self, name: &str, content: Bytes) -> io::Result<()> {
        let key = self.key(name)?;
        let needs_checksums = &self.client.needs_checksums;
        let has_checksum = needs_checksums.load(Ordering::Relaxed);
        let mut result = self.write(&key, &content, has_checksum);
        if !has_checksum && result.as_ref().is_err_and(Failure::may_need_checksum) {
            result = self.write(&key, &content, true);
            needs_checksums.fetch_or(result.is_ok(), Ordering::Relaxed);
        }
        result.map_err(|failure| self.to_io_error(failure))
    }

    fn get(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let key = self.key(name)?;
        // HTTP has no empty range, and the response to HEAD cannot tell a missing object from a missing bucket.
        let requested = if range.is_empty() { 0..1 } else { range.clone() };
        let result = self.request(self.client.options.read_timeout, |service| {
            let key = Arc::clone(&key);
            let requested = requested.clone();
            async move { service.get(&key, requested).await }
        });
        match result.map_err(|failure| self.to_io_error(failure)) {
            Ok(_) if range.is_empty() => Ok(Bytes::new()),
            Err(error) if range.is_empty() && error.kind() == ErrorKind::UnexpectedEof => Ok(Bytes::new()),
            other => other,
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<ObjectEntry>> {
        Ok(self.list_until(dir, "", |_| None)?.entries)
    }

    /// Makes one request, unless its page has no name from which a listing can safely resume.
    fn list_page(&self, dir: &str, after: &str) -> io::Result<ObjectPage> {
        let can_resume_from = |entry: &ObjectEntry| *entry.name > *after && is_plain_name(&entry.name);
        let mut page = self.list_until(dir, after, |entries| entries.iter().rposition(can_resume_from))?;
        page.entries.retain(|entry| after.is_empty() || *entry.name > *after);
        Ok(page)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let key = self.key(name)?;
        let result = self.request(self.client.options.write_timeout, |service| {
            let key = Arc::clone(&key);
            async move { service.delete(&key).await }
        });
        match result.map_err(|failure| self.to_io_error(failure)) {
            // Amazon S3 reports success for a missing object, but some other services do not.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn cancel(&self) {
        self.keep_running.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_hosted_requests_have_the_bucket_in_the_host_name() {
        let path_style = BucketOptions {
            name: "b".to_owned(),
            prefix: String::new(),
            endpoint: "https://s3.example:9000".to_owned(),
            region: "r".to_owned(),
            is_virtual_hosted: false,
            ca_file: None,
            credentials: BucketCredentials::File("keys".into()),
            read_timeout: Duration::ZERO,
            write_timeout: Duration::ZERO,
        };
        assert_eq!(bucket_url(&path_style), "https://s3.example:9000/b");
        let virtual_hosted = BucketOptions { is_virtual_hosted: true, ..path_style };
        assert_eq!(bucket_url(&virtual_hosted), "https://b.s3.example:9000");
    }
}
