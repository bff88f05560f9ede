//! Objects in a bucket of an S3-compatible service.
//!
//! The HTTP client runs on a thread of its own, so that TLS and the hashing of uploads never delay a broker. The
//! calling thread waits for the result and enforces the time limit itself, so it returns even if that thread is stuck.

mod credentials;
mod http;
mod options;
mod probe;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, bounded, select};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path as Key;
use object_store::{Certificate, ClientOptions, GetOptions, ObjectStore as _, ObjectStoreExt, RetryConfig};
use tokio::runtime::{Builder, Handle, Runtime};

use self::http::{Connector, Failure};
use super::{Disk, ObjectEntry, ObjectStore, SystemDisk};

pub use options::{AccessKey, BucketCredentials, BucketOptions, InstanceCredentials};
pub use probe::probe_bucket;

/// The pauses before the retries of a request. They cover a stale connection or a brief overload, not an outage.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];
/// Maximum number of pages in one listing. A page has up to 1,000 objects.
const LIST_PAGES_MAX: usize = 10_000;
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Maximum number of threads that resolve host names. They exist only while needed.
const RESOLVER_THREADS_MAX: usize = 2;

/// A client of one bucket. Its clones share the connections and the thread.
#[derive(Clone)]
pub struct Bucket(Arc<Client>);

struct Client {
    s3: AmazonS3,
    options: BucketOptions,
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
            .with_endpoint(bucket_endpoint(options))
            .with_virtual_hosted_style_request(options.is_virtual_hosted)
            .with_disable_bulk_delete(true)
            .with_http_connector(Connector)
            // `Objects::request` retries instead, because object_store logs every retry.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_client_options(client_options);
        // Without a provider, object_store would turn to the instance metadata service.
        let provider = credentials::provider(&options.credentials, &builder)?;
        let s3 = builder.with_credentials(provider).build().map_err(|error| setup_error(&error))?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(RESOLVER_THREADS_MAX)
            .thread_name("bucket")
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        Ok(Bucket(Arc::new(Client { s3, options: options.clone(), handle, runtime: Some(runtime) })))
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
    let certificates = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(http::root_cause(&error)))?;
    Ok(certificates.into_iter().fold(client_options, ClientOptions::with_root_certificate))
}

/// Returns the endpoint as object_store expects it: for virtual-hosted requests, with the bucket in the host name.
fn bucket_endpoint(options: &BucketOptions) -> String {
    match options.is_virtual_hosted {
        true => options.endpoint.replacen("://", &format!("://{}.", options.name), 1),
        false => options.endpoint.clone(),
    }
}

fn setup_error(error: &object_store::Error) -> io::Error {
    io::Error::other(format!("cannot create the S3 client: {}", http::root_cause(error)))
}

/// Returns what the keys below `dir` begin with.
fn as_prefix(dir: &str) -> String {
    if dir.is_empty() { String::new() } else { format!("{dir}/") }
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
    fn key(&self, name: &str) -> io::Result<Key> {
        // Unlike `Key::from`, `Key::parse` escapes nothing, so a listing returns the name as it was written.
        Key::parse(format!("{}{name}", self.root))
            .map_err(|_| io::Error::new(ErrorKind::InvalidInput, format!("{name:?} is not a valid object name")))
    }

    /// Makes a request on the client's thread, with retries, and waits for it. `attempt` must be idempotent.
    fn request<T, F>(&self, limit: Duration, attempt: impl Fn(AmazonS3) -> F + Send + 'static) -> io::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send,
    {
        // Not `Interrupted`, which the standard library's loops retry.
        let cancelled = || io::Error::other("the request to the bucket was cancelled");
        if self.keep_running.lock().unwrap_or_else(PoisonError::into_inner).is_none() {
            return Err(cancelled());
        }
        let (sender, receiver) = bounded(1);
        let s3 = self.client.s3.clone();
        let task = self.client.handle.spawn(async move {
            let mut delays = RETRY_DELAYS.into_iter();
            let result = loop {
                let result = attempt(s3.clone()).await.map_err(|error| Failure::of(&error));
                match delays.next().filter(|_| result.as_ref().is_err_and(Failure::is_transient)) {
                    Some(delay) => tokio::time::sleep(delay).await,
                    None => break result,
                }
            };
            let _caller_has_left = sender.send(result);
        });
        let options = &self.client.options;
        let result = select! {
            recv(receiver) -> result => match result {
                Ok(result) => result.map_err(|failure| failure.into_io_error(options)),
                Err(_) => Err(io::Error::other("the S3 client panicked; see the log")),
            },
            recv(self.cancelled) -> _ => Err(cancelled()),
            default(limit) => {
                let message = format!("{} did not complete a request within {limit:?}", options.endpoint);
                Err(io::Error::new(ErrorKind::TimedOut, message))
            }
        };
        task.abort();
        result
    }
}

impl ObjectStore for Objects {
    fn put(&self, name: &str, content: Bytes) -> io::Result<()> {
        let key = self.key(name)?;
        self.request(self.client.options.write_timeout, move |s3| {
            let key = key.clone();
            let content = content.clone();
            async move { s3.put(&key, content.into()).await.map(drop) }
        })
    }

    fn get(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let key = self.key(name)?;
        // HTTP has no empty range, and the response to HEAD cannot tell a missing object from a missing bucket.
        let requested = if range.is_empty() { 0..1 } else { range.clone() };
        let result = self.request(self.client.options.read_timeout, move |s3| {
            let key = key.clone();
            let options = GetOptions { range: Some(requested.clone().into()), ..GetOptions::default() };
            async move {
                let response = s3.get_opts(&key, options).await?;
                Ok(Part { object_len: response.meta.size, bytes: response.bytes().await? })
            }
        });
        match result {
            Ok(_) if range.is_empty() => Ok(Bytes::new()),
            Err(error) if range.is_empty() && error.kind() == ErrorKind::UnexpectedEof => Ok(Bytes::new()),
            Ok(part) if part.object_len < range.end => Err(http::too_short()),
            Ok(part) if part.bytes.len() as u64 != range.end - range.start => {
                Err(io::Error::other(format!("{} sent a response of the wrong length", self.client.options.endpoint)))
            }
            other => other.map(|part| part.bytes),
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<ObjectEntry>> {
        let prefix = format!("{}{}", self.root, as_prefix(dir));
        let mut objects = Vec::new();
        let mut page_token = None;
        for _ in 0..LIST_PAGES_MAX {
            let page_prefix = prefix.clone();
            let options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
            let page = self.request(self.client.options.read_timeout, move |s3| {
                let prefix = page_prefix.clone();
                let options = options.clone();
                async move { s3.list_paginated(Some(&prefix), options).await }
            })?;
            // A web console creates a directory as an object whose key is the prefix itself.
            let below_dir = page.result.objects.iter().filter(|object| object.location.as_ref().starts_with(&prefix));
            objects.extend(below_dir.map(|object| ObjectEntry {
                name: object.location.as_ref()[self.root.len()..].to_owned(),
                len: object.size,
            }));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                objects.sort();
                return Ok(objects);
            }
        }
        Err(io::Error::other(format!("the listing of {prefix:?} has more than {LIST_PAGES_MAX} pages")))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let key = self.key(name)?;
        let result = self.request(self.client.options.write_timeout, move |s3| {
            let key = key.clone();
            async move { s3.delete(&key).await }
        });
        match result {
            // Amazon S3 reports success for a missing object, but some other services do not.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn cancel(&self) {
        self.keep_running.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// The response to a read. It is shorter than requested if the object is.
struct Part {
    object_len: u64,
    bytes: Bytes,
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
        assert_eq!(bucket_endpoint(&path_style), "https://s3.example:9000");
        let virtual_hosted = BucketOptions { is_virtual_hosted: true, ..path_style };
        assert_eq!(bucket_endpoint(&virtual_hosted), "https://b.s3.example:9000");
    }
}
