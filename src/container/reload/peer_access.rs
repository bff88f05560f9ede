//! Checks that this host and the others would still accept each other if it restarted with new security settings.
//!
//! The host calls each peer as its next process would, and the peer says which of its credentials have signed the call.
//! Secrets are thus compared by ordinary signatures, which go only to the addresses in the host's own file.
//!
//! A digest in a response would instead let its reader guess a secret offline.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::{AdminClient, Error};
use mqcontainer_auth::{Credentials, Signature};
use mqcontainer_config::{Config, Security};
use mqcontainer_env::{TlsClient, TlsMode};
use mqcontainer_protocol::body::restart::{CredentialPair, PeerAccess, PeerPolicy, TlsPolicy};
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{Client, Limits, Transport, TransportSecurity};

use super::{Refusal, Reloader};
use crate::container::CONTAINER_OWNER;

/// How long a peer may take to respond, including the TLS handshake.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the next process may not work with a peer. Each text continues the peer's name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Conflict {
    #[error("does not accept this host's next credentials")]
    RefusesCredentials,
    #[error("does not sign with credentials that this host would accept")]
    LacksCredentials,
    #[error("and this host would not agree on the use of TLS")]
    Tls,
    #[error("cannot be checked with this host's next settings ({0})")]
    Unchecked(Error),
}

impl Reloader {
    /// Handles CHECK_PEER_ACCESS.
    pub(in crate::container) fn peer_access(&self, command: &Command) -> PeerAccess {
        let process = self.process_config();
        PeerAccess { signed_with: signing_pair(&process.security, command), policy: policy_of(&process) }
    }

    /// Asks the other hosts of a cluster file, unless `file` changes nothing that concerns them. A standby may be absent.
    pub(super) async fn check_peers(&self, process: &Config, file: &Config) -> Result<(), Refusal> {
        let is_unchanged = policy_of(process) == policy_of(file)
            && process.security.accepted_credentials().eq(file.security.accepted_credentials())
            && process.tls.client == file.tls.client;
        let Some(host) = file.cluster_host.as_ref().filter(|_| !is_unchanged) else { return Ok(()) };
        let env = &self.shared.env;
        let (disk, tls) = (Arc::clone(&env.disk), file.tls.clone());
        let read = self.read_pool.run(move || {
            let tls = tls.is_enabled.then(|| TlsClient::load(&tls.client, &*disk)).transpose();
            tls.map_err(|error| Refusal::Unstartable(error.to_string()))
        });
        let tls = read.await.map_err(|error| Refusal::Invalid(error.to_string()))??;
        let mut peers = file.admin_addresses.clone();
        peers.remove(&host.name);

        let tasks = env.tasks.child();
        let cluster_id = self.shared.port_table.transport().security.cluster_id().cloned();
        let transport =
            Transport::with_security(Limits::default(), TransportSecurity::new(None, tls).with_cluster_id(cluster_id));
        let client = Client::new(&CONTAINER_OWNER.into(), &transport, Arc::clone(&env.clock), &tasks, None);
        let admin = AdminClient::over(client, Vec::new(), Arc::clone(&env.clock)).with_timeout(PEER_TIMEOUT);
        let results = join_all(Vec::from_iter(peers.values().map(|address| check_peer(&admin, address, file)))).await;
        tasks.cancel();
        let is_standby = |name: &str| file.listed_hosts.iter().any(|host| host.is_standby && host.name == name);
        let mut results = Vec::from_iter(peers.keys().zip(results));
        results.retain(|(name, result)| {
            !(is_standby(name) && matches!(result, Err(Conflict::Unchecked(Error::Unreachable { .. }))))
        });
        results.into_iter().try_for_each(|(name, result)| {
            result.map_err(|conflict| {
                Refusal::Unstartable(format!(
                    "host {name} {conflict}; complete each stage of [security], and each step of a rotation, on all \
                     hosts before the next"
                ))
            })
        })
    }
}

async fn check_peer(admin: &AdminClient, address: &str, file: &Config) -> Result<(), Conflict> {
    let Security { credentials, alternate_credentials, .. } = &file.security;
    let peer = ask(admin, address, credentials.clone()).await?.ok_or(Conflict::RefusesCredentials)?;
    let is_main = |access: PeerAccess| access.signed_with == Some(CredentialPair::Main);
    let knows_its_credentials = is_main(peer)
        || alternate_credentials.is_some()
            && ask(admin, address, alternate_credentials.clone()).await?.is_some_and(is_main);
    judge(policy_of(file), peer, knows_its_credentials)
}

/// Returns `None` if the peer's admin port refuses the credentials.
async fn ask(admin: &AdminClient, address: &str, signer: Option<Credentials>) -> Result<Option<PeerAccess>, Conflict> {
    match admin.clone().with_credentials(signer).peer_access(address).await {
        Err(error) if error.is_denial() => Ok(None),
        result => result.map(Some).map_err(Conflict::Unchecked),
    }
}

fn judge(next: PeerPolicy, peer: PeerAccess, knows_its_credentials: bool) -> Result<(), Conflict> {
    let admits = |server: TlsPolicy, client: TlsPolicy| {
        if client.connects_with_tls { server.accepts_tls } else { server.accepts_plaintext }
    };
    let agree = |one, other| admits(one, other) && admits(other, one);
    if peer.policy.requires_credentials && peer.signed_with.is_none() {
        Err(Conflict::RefusesCredentials)
    } else if next.requires_credentials && !knows_its_credentials {
        Err(Conflict::LacksCredentials)
    } else if !agree(next.remoting, peer.policy.remoting) || !agree(next.replication, peer.policy.replication) {
        Err(Conflict::Tls)
    } else {
        Ok(())
    }
}

fn signing_pair(security: &Security, command: &Command) -> Option<CredentialPair> {
    let signature = Signature::from_command(command).ok()?;
    let has_signed =
        |it: &Credentials| it.access_key == signature.access_key() && signature.verify(Some(&it.secret_key)).is_ok();
    if security.credentials.as_ref().is_some_and(has_signed) {
        return Some(CredentialPair::Main);
    }
    security.alternate_credentials.as_ref().is_some_and(has_signed).then_some(CredentialPair::Alternate)
}

fn policy_of(Config { security, tls, .. }: &Config) -> PeerPolicy {
    let tls_policy = |connects_with_tls, mode| TlsPolicy {
        connects_with_tls,
        accepts_tls: mode != TlsMode::Disabled,
        accepts_plaintext: mode != TlsMode::Enforcing,
    };
    let ports = [&security.namesrv, &security.controller, &security.ha, &security.raft];
    PeerPolicy {
        requires_credentials: ports.iter().any(|port| port.requires_credentials),
        remoting: tls_policy(tls.is_enabled, tls.mode),
        replication: tls_policy(tls.is_ha_enabled, tls.ha_mode),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stages are 0 for none, then `prepare`, `servers` and `complete`.
    fn policy(stage: u8) -> PeerPolicy {
        let tls = TlsPolicy { connects_with_tls: stage >= 2, accepts_tls: true, accepts_plaintext: stage < 3 };
        PeerPolicy { requires_credentials: stage >= 2, remoting: tls, replication: tls }
    }

    #[test]
    fn only_neighboring_stages_work_together() {
        for next in 0..4 {
            for other in 0..4 {
                let share_secret = next > 0 && other > 0;
                let signed_with = share_secret.then_some(CredentialPair::Main);
                let verdict = judge(policy(next), PeerAccess { signed_with, policy: policy(other) }, share_secret);
                assert_eq!(verdict.is_ok(), next.abs_diff(other) <= 1, "{next} next to {other}: {verdict:?}");
            }
        }
    }
}
