//! The topics and other definitions that exist before the container reports ready.

use std::time::Duration;

use mqcontainer_admin::definitions::{Document, Plan, PlanOptions};
use mqcontainer_admin::{AdminClient, Scope};
use mqcontainer_observe::logs;
use mqcontainer_protocol::topic_name::AUTO_CREATE;
use mqcontainer_protocol::typed_text::split_list;
use mqcontainer_tools::commands::{escape, read_definitions};
use serde_json::json;

use super::{Arguments, Error};

/// The time limit for the broker's registration and for each request. It allows for a machine that is busy with tests.
const TIMEOUT: Duration = Duration::from_secs(60);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns the documents in the order in which they apply. The file is last, so that it can refine a `--topic`.
pub(super) fn read(arguments: &Arguments) -> Result<Vec<Document>, Error> {
    let mut documents = Vec::new();
    if !arguments.topics.is_empty() {
        let entries = arguments.topics.iter().flat_map(|list| split_list(list)).map(|topic| {
            let (name, kind) = topic.split_once([':', '=']).unwrap_or((topic, "normal"));
            json!({ "name": name.trim(), "type": kind.trim() })
        });
        let document = Document::parse(&json!({ "topic": Vec::from_iter(entries) }).to_string());
        documents.push(document.map_err(Error::Definitions)?);
    }
    if let Some(file) = &arguments.definitions {
        documents.push(read_definitions(file).map_err(|error| Error::Definitions(error.to_string()))?);
    }
    Ok(documents)
}

/// Waits until clients can find the broker, and creates the definitions on it.
pub(super) async fn create(documents: &[Document], namesrv: &str) -> Result<(), Error> {
    let admin = AdminClient::new(namesrv).with_timeout(TIMEOUT);
    let registration = async {
        while !matches!(admin.route(AUTO_CREATE).await, Ok(Some(_))) {
            tokio::time::sleep(REGISTRATION_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, registration).await.map_err(|_| Error::NotRegistered)?;
    for document in documents {
        apply(document, &admin).await?;
    }
    Ok(())
}

async fn apply(document: &Document, admin: &AdminClient) -> Result<(), Error> {
    let cluster = admin.cluster_definitions(&Scope::default(), &document.kinds_to_fetch()).await?;
    if let Some((_, error)) = cluster.failures.first() {
        return Err(error.clone().into());
    }
    let warn = |warning: String| logs::print_warning(&escape(&warning));
    for name in document.named_brokers().into_iter().filter(|name| !cluster.broker_names.contains(*name)) {
        warn(format!(
            "the definitions for {name} are skipped, because the only broker is broker-a; remove their key brokers"
        ));
    }
    let mut plan = Plan::new(&cluster.snapshots, document, PlanOptions { brokers: &[], prunes: false, caller: None });
    for step in &plan.steps {
        if let Some(obstacle) = &step.obstacle {
            warn(format!("{} is skipped: {obstacle}", step.difference.key));
        }
    }
    admin.apply_plan(&mut plan, &|| ()).await.into_iter().next().map_or(Ok(()), |error| Err(error.into()))
}
