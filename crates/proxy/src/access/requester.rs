//! Records on whose behalf the Proxy sends a request to a broker, and which rights (actions on resources) the request
//! needs.

use std::sync::Arc;

use mqcontainer_auth::{Right, Secret};

use super::decision::{Identity, RequestName};
use super::remote_users::RemoteUser;

/// The party on whose behalf a request goes to a broker. It does not cache an access decision: every request to a
/// broker is checked against the current users and policies.
#[derive(Clone, Default)]
pub(crate) enum Requester {
    /// A client's request that arrived while neither the Proxy nor a broker in this process required credentials, or
    /// that has not been checked yet.
    #[default]
    Unchecked,
    /// The Proxy's own request, such as fetching a topic's configuration, or making an undelivered message visible
    /// again.
    Proxy,
    /// A client's request.
    Client(Arc<ClientRequester>),
}

/// The sender of a request, and the rights that the request needs.
pub(crate) struct ClientRequester {
    pub(super) identity: Identity,
    /// The accounts that brokers in other processes have under the sender's user name. They stay cached while a
    /// requester refers to them.
    pub(super) remote_user: Option<Arc<RemoteUser>>,
    pub(super) request: RequestName,
    pub(super) required_rights: Vec<Right<'static>>,
}

impl Requester {
    /// Returns a copy for the same sender and request, with `rights` as the required rights.
    pub fn with_required_rights<'a>(&self, rights: impl IntoIterator<Item = Right<'a>>) -> Requester {
        self.copy_with(None, rights)
    }

    /// Returns a copy for another request of the same sender.
    pub fn for_request<'a>(&self, request: RequestName, rights: impl IntoIterator<Item = Right<'a>>) -> Requester {
        self.copy_with(Some(request), rights)
    }

    /// Returns the name and secret of the sender, if its signature was verified.
    pub fn user(&self) -> Option<(&str, &Secret)> {
        let Requester::Client(client) = self else { return None };
        client.identity.name.as_deref().zip(client.identity.secret.as_ref().ok())
    }

    /// Returns the user name to which per-user quotas apply. There is none for an unverified sender, or for the
    /// credentials with which mqcontainer processes sign their own requests.
    pub(super) fn quota_user(&self) -> Option<&str> {
        let has_container_credentials =
            matches!(self, Requester::Client(client) if client.identity.has_container_credentials);
        self.user().filter(|_| !has_container_credentials).map(|(name, _)| name)
    }

    /// Copies a client requester with new rights and, if given, a new request name. Other requesters are returned
    /// unchanged.
    fn copy_with<'a>(&self, request: Option<RequestName>, rights: impl IntoIterator<Item = Right<'a>>) -> Requester {
        let Requester::Client(client) = self else { return self.clone() };
        Requester::Client(Arc::new(ClientRequester {
            identity: client.identity.clone(),
            remote_user: client.remote_user.clone(),
            request: request.unwrap_or(client.request),
            required_rights: rights.into_iter().map(Right::into_owned).collect(),
        }))
    }
}
