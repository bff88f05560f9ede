//! The periodic search for the NameServers, through an address server, DNS or both.

use std::time::Duration;

use mqcontainer_config::AddressServer;
use mqcontainer_remoting::address_server::fetch_name_servers;

use super::dns_lookup::NameServerNames;

/// Maximum interval between requests to an address server that has never listed a NameServer.
const UNANSWERED_INTERVAL: Duration = Duration::from_secs(1);

/// Turns the configured `namesrvAddr` into the current list of NameServers.
#[derive(Debug)]
pub(super) struct Discovery {
    listing: Option<Listing>,
    /// Present with `fetchNameSrvAddrByDnsLookup`.
    dns: Option<NameServerNames>,
    interval: Duration,
}

/// What an address server has last listed.
#[derive(Debug)]
struct Listing {
    url: String,
    name_servers: Vec<String>,
    is_failing: bool,
}

impl Discovery {
    /// Returns `None` if the container uses its `namesrvAddr` as it is.
    pub(super) fn for_container(config: &mqcontainer_config::Container) -> Option<Discovery> {
        let server = config.address_server.as_ref();
        let interval = config.namesrv_lookup_interval.or(server.map(|server| server.interval))?;
        let dns = config.namesrv_lookup_interval.map(|_| NameServerNames::default());
        Some(Discovery { listing: server.map(Listing::new), dns, interval })
    }

    /// Returns the `host:port` of every NameServer. `configured` is the current `namesrvAddr`, which takes precedence
    /// over the address server.
    pub(super) async fn look_up(&mut self, configured: &[String]) -> Vec<String> {
        if !configured.is_empty() {
            self.listing = None;
        }
        let names = match &mut self.listing {
            Some(listing) => listing.refresh().await,
            None => configured.to_vec(),
        };
        let Some(dns) = &mut self.dns else { return names };
        dns.resolve(&names).await;
        dns.addresses()
    }

    /// Returns the time until the next `look_up`.
    pub(super) fn next_delay(&self) -> Duration {
        if self.listing.as_ref().is_some_and(|listing| listing.name_servers.is_empty()) {
            return self.interval.min(UNANSWERED_INTERVAL);
        }
        self.dns.as_ref().map_or(self.interval, |dns| dns.next_lookup_delay(self.interval))
    }
}

impl Listing {
    fn new(server: &AddressServer) -> Listing {
        Listing { url: server.url.clone(), name_servers: Vec::new(), is_failing: false }
    }

    /// Asks the address server and returns its latest list, so that its outage disconnects no NameServer.
    ///
    /// Before the first list, the URL stands in for an unreachable NameServer. A broker would take an empty list to
    /// mean that it is not part of a cluster, and would not wait to learn of its replicas.
    async fn refresh(&mut self) -> Vec<String> {
        let result = fetch_name_servers(&self.url).await;
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        match result {
            Ok(listed) if was_failing || listed != self.name_servers => {
                tracing::info!(url = self.url, name_servers = ?listed, "the address server lists these NameServers");
                self.name_servers = listed;
            }
            Err(error) if !was_failing => {
                tracing::warn!(name_servers = ?self.name_servers, "{error}; keeping these NameServers and retrying");
            }
            Ok(_) | Err(_) => {}
        }
        if self.name_servers.is_empty() { vec![self.url.clone()] } else { self.name_servers.clone() }
    }
}
