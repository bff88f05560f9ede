//! The warnings about definitions that differ between brokers. Finding them reads all tables of all brokers, so it is
//! not part of [`AdminClient::health`], and callers that poll do it less often.

use mqcontainer_config::advice::Advice;

use super::{Finding, Health, Subject};
use crate::definitions::{Drift, Kind};
use crate::{AdminClient, Broker, Partial};

/// Maximum number of differing definitions that are named.
const DRIFT_WARNINGS_MAX: usize = 5;

impl Health {
    /// Returns the brokers that have reported their statistics, sorted by name and id.
    #[doc(hidden)]
    pub fn reachable_brokers(&self) -> Vec<&Broker> {
        self.brokers.iter().filter(|state| state.is_reachable).map(|state| &state.broker).collect()
    }
}

impl AdminClient {
    /// Compares all definitions of the brokers that `health` has reached.
    #[doc(hidden)]
    pub async fn drift_warnings(&self, health: &Health) -> Vec<Finding> {
        describe_drift(&self.definition_drift(&health.reachable_brokers(), &Kind::ALL.into()).await, |_| true)
    }
}

/// Returns the warnings for `drift`. The definitions that `may_name` rejects are only counted.
pub fn describe_drift(drift: &Partial<Vec<Drift>>, may_name: fn(Kind) -> bool) -> Vec<Finding> {
    let named = drift.value.iter().filter(|found| may_name(found.key.kind)).take(DRIFT_WARNINGS_MAX);
    let mut warnings: Vec<String> = named.map(ToString::to_string).collect();
    match drift.value.len() {
        count if count == warnings.len() => {}
        1 => warnings.push(format!("a definition differs between brokers; {} names it", Advice::doctor())),
        count => warnings.push(format!("{count} definitions differ in all; {} lists them", Advice::doctor())),
    }
    if let Some(error) = drift.errors.first() {
        warnings.push(format!("the definitions of the brokers were not compared: {error}"));
    }
    warnings.into_iter().map(|warning| Finding::warning(Subject::Cluster, warning)).collect()
}
