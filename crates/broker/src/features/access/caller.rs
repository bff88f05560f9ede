//! Identifies the sender of a request about users or policies. The signature is verified here even if authentication is
//! disabled for all other requests.

use mqcontainer_auth::{AccessTable, Credentials, Signature};
use mqcontainer_protocol::command::Command;

/// The verified sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A container (broker process) of the cluster or an enabled super user, with the credentials that it used.
    Super(Credentials),
    /// An enabled normal user.
    Normal,
    /// The request has no valid signature, which occurs only if the broker does not require authentication for it, or it
    /// is signed with an old password. An old password therefore never reveals the new one.
    Anonymous,
}

impl Caller {
    /// Verifies the request's signature against the credentials of the cluster's containers, and then against the
    /// users.
    pub(crate) fn identify(command: &Command, table: &AccessTable, container_credentials: &[Credentials]) -> Caller {
        let Ok(signature) = Signature::from_command(command) else { return Caller::Anonymous };
        let mut named = container_credentials.iter().filter(|it| it.access_key == signature.access_key());
        if let Some(credentials) = named.find(|it| signature.verify(Some(&it.secret_key)).is_ok()) {
            return Caller::Super(credentials.clone());
        }
        match table.authenticate(&signature) {
            Ok(user) if user.is_super => Caller::Super(Credentials::new(&*user.name, user.secret.clone())),
            Ok(_) => Caller::Normal,
            Err(_) => Caller::Anonymous,
        }
    }

    pub(crate) fn is_super(&self) -> bool {
        matches!(self, Caller::Super(_))
    }

    /// Returns whether the caller may create and change super users. An anonymous caller may create only the first
    /// super user, and only if the containers have no credentials. Without this restriction, anyone could become a
    /// super user and read all passwords.
    pub(super) fn may_manage_super_users(&self, table: &AccessTable, container_credentials: &[Credentials]) -> bool {
        match self {
            Caller::Super(_) => true,
            Caller::Normal => false,
            Caller::Anonymous => container_credentials.is_empty() && !table.users().any(|user| user.is_super),
        }
    }
}
