//! The Proxy's access checks on a client request that has just arrived. Each broker has its own users, and the
//! request's destination is not known yet. The request is therefore admitted if any broker would allow it, and is
//! checked again for its destination later (`outbound.rs`).
//!
//! A `Right` is an action on a resource. A `RemoteUser` caches the accounts that brokers in other processes have for
//! one user name. The container's credentials are those with which mqcontainer processes sign their own requests.

use std::net::IpAddr;
use std::sync::Arc;

use mqcontainer_auth::{AuthenticationError, NAME_BYTES_MAX, Right, Secret, Signature};

use super::decision::{Denial, Identity, Users, decide};
use super::remote_users::RemoteUser;
use super::requester::ClientRequester;
use super::{Access, RequestName, Requester, users_of};
use crate::Error;

impl Access {
    /// Finds the user who signed a request. The returned `Requester` does not yet list the rights that the request
    /// needs; `authorize` adds them. If no user matches, a Proxy that requires credentials refuses the request, unless
    /// a whitelist exempts it.
    pub(crate) async fn authenticate(
        &self,
        signature: Result<Signature<'_>, AuthenticationError>,
        source: IpAddr,
        request: RequestName,
    ) -> Result<Requester, Error> {
        let signature = signature.and_then(|signature| match signature.access_key().len() {
            ..=NAME_BYTES_MAX => Ok(signature),
            _ => Err(AuthenticationError::UnknownUser),
        });
        let name_to_look_up =
            signature.ok().map(|signature| signature.access_key()).filter(|_| self.settings.authenticates);
        let remote_user = name_to_look_up.and_then(|name| self.remote_users.find(name));
        let identity = self.identify(signature, source, remote_user.as_deref());
        let mut client = ClientRequester { identity, remote_user, request, required_rights: Vec::new() };
        let mut lookup_result = Ok(());
        match (name_to_look_up, &client.identity.secret) {
            // No known secret verifies the signature, so ask the brokers of other processes for this user.
            (Some(name), Err(_)) => match Box::pin(self.look_up_remote_user(name, source)).await {
                Ok(None) => {}
                Ok(Some(remote_user)) => {
                    client.identity = self.identify(signature, source, Some(&remote_user));
                    client.remote_user = Some(remote_user);
                }
                Err(error) => lookup_result = Err(error),
            },
            // The signature is valid, but the user is not in the cache of remote users yet.
            (Some(name), Ok(_)) if client.remote_user.is_none() => {
                client.remote_user = Some(self.remote_users.add(name)?)
            }
            _ => {}
        }
        if let Err(denial) = self.decide_by_any_broker(&client) {
            // A failed lookup may be the cause of the denial, so report that failure instead.
            lookup_result?;
            return Err(self.refuse(&client, denial));
        }
        // The request may have been admitted without a valid signature. Its user name may then be invented, and must
        // not stay in the cache of remote users.
        client.remote_user.take_if(|_| client.identity.secret.is_err());
        Ok(Requester::Client(Arc::new(client)))
    }

    /// Returns a copy of `requester` that lists `rights` as required. A Proxy that requires credentials refuses the
    /// request unless some broker gives the user all of them.
    pub(crate) async fn authorize<'a>(
        &self,
        requester: &Requester,
        rights: impl IntoIterator<Item = Right<'a>>,
    ) -> Result<Requester, Error> {
        let requester = requester.with_required_rights(rights);
        if let Requester::Client(client) = &requester
            && self.decide_by_any_broker(client).is_err()
        {
            if let Some(remote_user) = &client.remote_user {
                Box::pin(self.load_accounts_from_remote_masters(remote_user)).await;
            }
            self.decide_by_any_broker(client).map_err(|denial| self.refuse(client, denial))?;
        }
        Ok(requester)
    }

    /// Refuses a request for which the required rights cannot be determined, and returns the error for the client.
    pub(crate) fn refuse_for_unknown_rights(&self, requester: &Requester, reason: String) -> Error {
        let Requester::Client(client) = requester else { return Error::Refused(super::Code::Unauthorized, reason) };
        self.refuse(client, Denial::Unauthorized { remark: reason.clone(), reason, resource: None })
    }

    /// Decides on a request whose destination is not known yet. It is allowed if the user table of at least one broker
    /// allows it. A Proxy without `authenticationEnabled` checks only its own ACL 1.0 files, if it has any.
    pub(super) fn decide_by_any_broker(&self, client: &ClientRequester) -> Result<(), Denial> {
        let decide_with_users =
            |users: &Users| decide(&self.settings, users, &client.identity, client.request, &client.required_rights);
        if !self.settings.authenticates {
            return self.proxy_acl_v1_users().as_ref().map_or(Ok(()), decide_with_users);
        }
        let mut denial = None;
        for users in self.users_of_all_brokers(client.remote_user.as_deref()) {
            match (decide_with_users(&users), &denial) {
                (Ok(()), _) => return Ok(()),
                // Keep the most informative denial: a missing right first, then a failed authentication of a user that
                // the broker has, and an unknown user last.
                (Err(new_denial), None | Some(Denial::Unauthenticated(AuthenticationError::UnknownUser))) => {
                    denial = Some(new_denial);
                }
                (Err(new_denial @ Denial::Unauthorized { .. }), Some(Denial::Unauthenticated(_))) => {
                    denial = Some(new_denial)
                }
                _ => {}
            }
        }
        // If `denial` is `None`, no broker has provided its users. Decide with an empty user table, which still admits
        // the container's credentials and whitelisted requests.
        denial.map(Err).unwrap_or_else(|| match decide_with_users(&Users::AclV2(Arc::default())) {
            Err(_) if client.identity.name.is_some() => Err(Denial::UsersUnavailable),
            decision => decision,
        })
    }

    /// Returns the user tables of the brokers in this process, followed by the cached accounts of `remote_user` on
    /// other brokers.
    fn users_of_all_brokers(&self, remote_user: Option<&RemoteUser>) -> impl Iterator<Item = Users> {
        let brokers = self.local_brokers.all();
        let local = (0..brokers.len()).filter_map(move |index| users_of(&brokers[index]));
        // Skip empty tables, because they may not be loaded yet: a broker without access control starts with an empty
        // table and loads its users later.
        let local = local.filter(|users| !matches!(users, Users::AclV2(table) if table.is_empty()));
        local.chain(remote_user.into_iter().flat_map(|remote_user| remote_user.cached_accounts(self.clock.monotonic())))
    }

    /// Determines the sender by finding the secret that verifies the signature. If the request's access key belongs to
    /// the container's credentials, only their secrets are tried. Otherwise the secret of every user with that name is
    /// tried.
    fn identify(
        &self,
        signature: Result<Signature<'_>, AuthenticationError>,
        source: IpAddr,
        remote_user: Option<&RemoteUser>,
    ) -> Identity {
        let signature = match signature {
            Ok(signature) => signature,
            Err(error) => return Identity { source, name: None, secret: Err(error), has_container_credentials: false },
        };
        let name = signature.access_key();
        let names_container = self.security.accepted_secrets(name).next().is_some();
        let secret = if names_container {
            find_secret(&signature, self.security.accepted_secrets(name).cloned())
        } else {
            let all_users = self.proxy_acl_v1_users().into_iter().chain(self.users_of_all_brokers(remote_user));
            find_secret(&signature, all_users.flat_map(|users| users.secrets(name)))
        };
        Identity {
            source,
            name: Some(name.into()),
            has_container_credentials: names_container && secret.is_ok(),
            secret,
        }
    }

    /// Looks up a user name on the brokers of other processes. Returns `None` if there are no such brokers.
    async fn look_up_remote_user(&self, name: &str, source: IpAddr) -> Result<Option<Arc<RemoteUser>>, Error> {
        let Some(masters) = self.remote_masters().await.filter(|masters| !masters.is_empty()) else { return Ok(None) };
        self.remote_users.discover(name, source, &masters).await.map(Some)
    }

    /// Queries the masters in other processes for their accounts of `user`, except for accounts that are already
    /// cached.
    async fn load_accounts_from_remote_masters(&self, user: &RemoteUser) {
        self.remote_users.load(user, &self.remote_masters().await.unwrap_or_default()).await;
    }
}

/// Returns the secret with which the signature was made.
fn find_secret(
    signature: &Signature<'_>,
    secrets: impl Iterator<Item = Secret>,
) -> Result<Secret, AuthenticationError> {
    // Each distinct secret is tried only once, because most brokers have the same secret for a name and each attempt
    // hashes the whole request.
    let mut rejected = Vec::new();
    for secret in secrets {
        if !rejected.contains(&secret) {
            match signature.verify(Some(&secret)) {
                Ok(()) => return Ok(secret),
                Err(_) => rejected.push(secret),
            }
        }
    }
    if rejected.is_empty() {
        // No user has this name. Verifying without a secret returns the error for that case.
        signature.verify(None)?;
    }
    Err(AuthenticationError::WrongSignature)
}
