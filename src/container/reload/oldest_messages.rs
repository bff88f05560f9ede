//! Whether a replica that is to be removed has messages that the others lack. A replica counts as in sync once it has the
//! end of the log, even if a smaller disk or size limit has made it delete the start.

use mqcontainer_admin::placement::Replica;
use mqcontainer_config::Broker;

use super::Reloader;
use super::cluster::QUERY_TIMEOUT;

const ONLY_COPY: &str = "the other replicas lack its oldest messages, so those become unavailable";
const NOT_CHECKED: &str = "it could not be compared with the other replicas, which may lack its oldest messages";

impl Reloader {
    /// Returns the risk of removing `old`, if it is the last replica here. `remaining` are the brokers that the container
    /// will have. The plan has other risks for the case that no replica `elsewhere` is in sync.
    pub(super) async fn risk_to_oldest_messages(
        &self,
        old: &Broker,
        remaining: &[Broker],
        elsewhere: Option<&[Replica]>,
    ) -> Option<String> {
        if remaining.iter().any(|other| other.identity.name == old.identity.name) {
            return None;
        }
        let kept_from = earliest_log_start(elsewhere?).filter(|start| *start > 0)?;
        let client = self.shared.admin_client(old).with_timeout(QUERY_TIMEOUT);
        let runtime = client.runtime_info(&mqcontainer_admin::Broker::from_address(&old.client_endpoint())).await;
        let own_start: Option<i64> = runtime.ok().and_then(|runtime| runtime.get("commitLogMinOffset"));
        match own_start {
            Some(start) => (start < kept_from).then(|| ONLY_COPY.to_owned()),
            None => Some(NOT_CHECKED.to_owned()),
        }
    }
}

fn earliest_log_start(replicas: &[Replica]) -> Option<i64> {
    replicas.iter().filter_map(|replica| replica.condition).filter(|it| it.is_in_sync()).map(|it| it.log_start.0).min()
}
