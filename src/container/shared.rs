//! What the brokers of one container share.

use std::net::IpAddr;
use std::time::Duration;

use crate::dispatch::Dispatch;
use crate::env::{Env, Tasks};
use crate::remoting::Client;

use crate::cluster::dledger_transport::DledgerTransport;
use crate::cluster::escape::EscapeContext;
use crate::cluster::local_masters::LocalMasters;
use crate::cluster::registration::Registrar;

/// Handed to every life; nothing in it belongs to one broker.
pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) dispatch: Dispatch,
    pub(crate) registrar: Registrar,
    /// When the only NameServer began, if it is the one inside.
    pub(crate) embedded_namesrv_since: Option<Duration>,
    /// Of this process, for the slaves in it.
    pub(crate) masters: LocalMasters,
    /// Between the members of DLedger groups.
    pub(crate) dledger_transport: DledgerTransport,
    /// Calls of brokers to other brokers.
    pub(crate) client: Client,
    /// Where all ports of brokers listen.
    pub(crate) bind: IpAddr,
    /// The lives, so that the container can wait for their end.
    pub(crate) lifecycles: Tasks,
}

/// Brokers elsewhere have found a NameServer that is back by then.
const NAMESRV_WARMUP_MILLIS: u64 = 10_000;

impl Shared {
    /// Whether what the NameServers say of other brokers is more than chance.
    pub(crate) fn is_namesrv_warm(&self) -> bool {
        let age = |started_at| self.env.clock.monotonic().saturating_sub(started_at);
        self.embedded_namesrv_since
            .is_none_or(|started_at| age(started_at) >= Duration::from_millis(NAMESRV_WARMUP_MILLIS))
    }

    /// How messages of one broker find another master.
    pub(crate) fn escape_context(&self) -> EscapeContext {
        let Shared { env, client, masters, registrar, .. } = self;
        EscapeContext {
            env: env.clone(),
            client: client.clone(),
            masters: masters.clone(),
            registrar: registrar.clone(),
        }
    }
}
