//! Decides with which rights the HTTP endpoint may query the cluster.

use mqcontainer_auth::Credentials;
use mqcontainer_config::Security;

/// The cluster needs credentials, and the HTTP endpoint may not use the container's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "access control is on, so the cluster is queried only if [security] has access_key, http.require_credentials and \
     namesrv.require_credentials"
)]
pub(super) struct Withheld;

/// Returns the credentials that sign the queries, or `None` to send them unsigned.
///
/// Signing needs a closed HTTP port, or anybody could read here what other containers protect. It also needs closed
/// NameServers, because the queries go to every registered address. Where unsigned queries would only fill the audit
/// logs with refusals, none are sent.
pub(super) fn credentials(security: &Security, has_access_control: bool) -> Result<Option<Credentials>, Withheld> {
    match security.credentials_for_registered_brokers(&security.namesrv) {
        Some(credentials) if security.http.requires_credentials => Ok(Some(credentials)),
        _ if has_access_control || security.routes_require_credentials => Err(Withheld),
        _ => Ok(None),
    }
}
