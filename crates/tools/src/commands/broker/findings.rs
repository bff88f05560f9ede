//! `mqcontainer broker clear-findings`.

use mqcontainer_admin::{AdminClient, Broker, describe_store_findings};
use serde::Serialize;

use crate::commands::{Error, Output};

#[derive(Serialize)]
struct Cleared {
    #[serde(flatten)]
    replica: Broker,
    /// One sentence for each finding that the replica had.
    cleared: Vec<String>,
}

/// Clears the findings of all replicas. It prints them, because some may be newer than the operator's last `status`.
pub(super) async fn clear(name: &str, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let mut results = Vec::new();
    for replica in out.warn_and_take_value(admin.replicas_of(name).await?) {
        match admin.clear_findings(&replica).await {
            Ok(store) => {
                let findings = describe_store_findings(&store, &replica, name);
                let undone = store.restore.filter(|restore| restore.is_undone);
                let undone = undone.map(|_| format!("{replica} has received newer data after its restore"));
                let cleared = findings.into_iter().map(|finding| finding.description).chain(undone).collect();
                results.push(Cleared { replica, cleared });
            }
            Err(error) => out.warn_incomplete(format_args!("{replica} may keep its findings: {error}")),
        }
    }
    out.show(&results, |out| {
        for Cleared { replica, cleared } in &results {
            if cleared.is_empty() {
                out.line(format!("{replica} has no findings."))?;
            }
            cleared.iter().try_for_each(|finding| out.line(format!("Cleared: {finding}.")))?;
        }
        Ok(())
    })
}
