//! What the brokers of a container share for their archives, and the requests that one replica's archive sends to another.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_config::{ArchiveOptions, Broker};
use mqcontainer_env::{Bucket, WaitingThreads};
use mqcontainer_protocol::codes::{own, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_store::stored_archive::bucket_dir;
use mqcontainer_store::{ArchiveAccess, ArchiveCache, ArchivePeer, ArchivePeers, PeerRequest};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::replicas::{ReplicaClient, registered_replicas};
use super::startup::NameServers;
use crate::features::ha::upstream::MasterAddresses;

/// The number of reads from archives that a container runs at a time.
const READ_THREADS_MAX: usize = 32;

/// The number of brokers of a container that archive at a time. Each needs up to 80 MiB.
const STEP_THREADS_MAX: usize = 4;

/// The time limit of a request to another replica.
const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// The bucket, the cache and the threads of a container's archives. None of them costs anything until it is used.
#[derive(Clone)]
pub struct ArchiveResources {
    bucket: Arc<Mutex<Option<Bucket>>>,
    cache: ArchiveCache,
    pub(super) read_threads: WaitingThreads,
    pub(super) step_threads: WaitingThreads,
}

impl ArchiveResources {
    /// Creates the resources of a container.
    #[must_use]
    pub fn new(options: &ArchiveOptions) -> ArchiveResources {
        ArchiveResources {
            bucket: Arc::default(),
            cache: ArchiveCache::new(options.cache_bytes),
            read_threads: WaitingThreads::new("archive-read", READ_THREADS_MAX),
            step_threads: WaitingThreads::new("archive-step", STEP_THREADS_MAX).in_background(),
        }
    }

    /// The first call creates the bucket's client, which reads files. It makes no request, so an outage of the bucket
    /// cannot prevent a start.
    pub(super) fn access_for(&self, config: &Broker) -> io::Result<ArchiveAccess> {
        let mut bucket = self.bucket.lock();
        if bucket.is_none() {
            *bucket = config.archive.bucket.as_ref().map(Bucket::connect).transpose()?;
        }
        let dir = bucket_dir(&config.identity.cluster, &config.identity.name);
        Ok(ArchiveAccess { bucket: bucket.as_ref().map(|bucket| bucket.objects(&dir)), cache: self.cache.clone() })
    }
}

/// Reaches the other brokers of this name through their request ports.
pub(super) struct RemotePeers {
    pub(super) brokers: Caller,
    pub(super) name_server_caller: Caller,
    pub(super) name_servers: NameServers,
    pub(super) upstream: watch::Receiver<MasterAddresses>,
    pub(super) identity: BrokerIdentity,
    pub(super) own_address: String,
}

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) client: ReplicaClient,
    pub(super) runtime: tokio::runtime::Handle,
    /// Cancelled when the broker stops.
    pub(super) stop: CancellationToken,
}

impl Caller {
    /// Blocks until the response arrives, and returns its body.
    fn call(&self, address: &str, command: Command) -> io::Result<Bytes> {
        let call = self.stop.run_until_cancelled(self.client.call(address, command, PEER_TIMEOUT));
        let reply = self.runtime.block_on(call).ok_or(io::ErrorKind::Interrupted)?.map_err(io::Error::other)?;
        match reply.code {
            response::SUCCESS => Ok(reply.body.to_bytes()),
            response::REQUEST_CODE_NOT_SUPPORTED => Err(io::ErrorKind::Unsupported.into()),
            code => {
                let remark = reply.remark.unwrap_or_default();
                Err(io::Error::other(format!("{address} responded with code {code}: {remark}")))
            }
        }
    }
}

struct RemotePeer {
    caller: Caller,
    address: String,
}

impl RemotePeers {
    fn peer(&self, address: &str) -> Arc<dyn ArchivePeer> {
        Arc::new(RemotePeer { caller: self.brokers.clone(), address: address.to_owned() })
    }
}

impl ArchivePeers for RemotePeers {
    fn upstream(&self) -> Option<Arc<dyn ArchivePeer>> {
        self.upstream.borrow().address.as_deref().map(|address| self.peer(address))
    }

    fn others(&self) -> Vec<Arc<dyn ArchivePeer>> {
        let name_servers = (self.name_servers)();
        let Caller { client, runtime, stop } = &self.name_server_caller;
        let lookup = registered_replicas(&client.client, &name_servers, &self.identity, &self.own_address);
        runtime.block_on(stop.run_until_cancelled(lookup)).iter().flatten().map(|address| self.peer(address)).collect()
    }

    fn cancel(&self) {
        self.brokers.stop.cancel();
    }
}

impl ArchivePeer for RemotePeer {
    fn call(&self, request: &PeerRequest) -> io::Result<Bytes> {
        let body = Bytes::from(serde_json::to_vec(request)?).into();
        self.caller.call(&self.address, Command { code: own::READ_ARCHIVE, body, ..Command::default() })
    }
}
