//! What the brokers of a container share for their archives, and the requests that one replica's archive sends to another.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::broker::ha::member_group::Members;
use crate::broker::ha::upstream::MasterAddresses;
use crate::config::{ArchiveOptions, Broker};
use crate::env::{Bucket, WaitingThreads};
use crate::protocol::codes::{own, response};
use crate::protocol::command::Command;
use crate::remoting::Client;
use crate::store::stored_archive::bucket_dir;
use crate::store::{ArchiveAccess, ArchiveCache, ArchivePeer, ArchivePeers, PeerRequest};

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
        let mut bucket = self.bucket.lock().unwrap_or_else(PoisonError::into_inner);
        if bucket.is_none() {
            *bucket = config.archive.bucket.as_ref().map(Bucket::connect).transpose()?;
        }
        let dir = bucket_dir(&config.identity.cluster, &config.identity.name);
        Ok(ArchiveAccess { bucket: bucket.as_ref().map(|bucket| bucket.objects(&dir)), cache: self.cache.clone() })
    }
}

/// Reaches the other brokers of this name through their request ports.
pub(super) struct RemotePeers {
    pub(super) caller: Caller,
    pub(super) upstream: watch::Receiver<MasterAddresses>,
    pub(super) members: watch::Receiver<Option<Members>>,
    pub(super) own_address: String,
}

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) client: Client,
    pub(super) runtime: tokio::runtime::Handle,
    /// Cancelled when the broker stops.
    pub(super) stop: CancellationToken,
}

struct RemotePeer {
    caller: Caller,
    address: String,
}

impl RemotePeers {
    fn peer(&self, address: &str) -> Arc<dyn ArchivePeer> {
        Arc::new(RemotePeer { caller: self.caller.clone(), address: address.to_owned() })
    }
}

impl ArchivePeers for RemotePeers {
    fn upstream(&self) -> Option<Arc<dyn ArchivePeer>> {
        self.upstream.borrow().address.as_deref().map(|address| self.peer(address))
    }

    fn others(&self) -> Vec<Arc<dyn ArchivePeer>> {
        let members = self.members.borrow();
        let addresses = members.iter().flat_map(|members| members.0.values());
        addresses.filter(|address| **address != self.own_address).map(|address| self.peer(address)).collect()
    }

    fn cancel(&self) {
        self.caller.stop.cancel();
    }
}

impl ArchivePeer for RemotePeer {
    fn call(&self, request: &PeerRequest) -> io::Result<Bytes> {
        let Caller { client, runtime, stop } = &self.caller;
        let body = Bytes::from(serde_json::to_vec(request)?).into();
        let command = Command { code: own::READ_ARCHIVE, body, ..Command::default() };
        let call = stop.run_until_cancelled(client.call(&self.address, command, PEER_TIMEOUT));
        let reply = runtime.block_on(call).ok_or(io::ErrorKind::Interrupted)?.map_err(io::Error::other)?;
        match reply.code {
            response::SUCCESS => Ok(reply.body.to_bytes()),
            response::REQUEST_CODE_NOT_SUPPORTED => Err(io::ErrorKind::Unsupported.into()),
            code => {
                let remark = reply.remark.unwrap_or_default();
                Err(io::Error::other(format!("{} responded with code {code}: {remark}", self.address)))
            }
        }
    }
}
