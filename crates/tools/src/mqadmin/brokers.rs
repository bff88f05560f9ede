//! Selection of the brokers for an mqadmin command with `-b` (address) and `-c` (cluster), and concurrent requests to
//! several brokers.

use clap::Args;
use futures_util::future::join_all;
use mqcontainer_admin::{AdminClient, Broker, Java5Feature, Partial, Scope};

use crate::commands::{Error, Output};

// The brokers on which a command acts.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub(super) struct BrokerSelection {
    /// The address of one broker; it takes precedence over -c
    #[arg(short = 'b', long = "brokerAddr", value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// The cluster
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    pub cluster: Option<String>,
}

impl BrokerSelection {
    fn scope(&self) -> Scope {
        Scope { cluster: self.cluster.clone(), brokers: Vec::new() }
    }

    /// Returns the broker of `-b`, or else the masters of the cluster. Warns about each broker name without a master,
    /// and fails if there is no master at all.
    pub async fn masters(&self, admin: &AdminClient, out: &mut Output) -> Result<Vec<Broker>, Error> {
        if let Some(address) = &self.address {
            return Ok(vec![Broker::from_address(address)]);
        }
        let masters = admin.masters(&self.scope()).await?;
        Ok(if masters.value.is_empty() { masters.into_complete()? } else { out.warn_and_take_value(masters) })
    }

    /// Returns the broker of `-b`, or else all brokers of the cluster, each master before its slaves. Warns about
    /// each missing broker name.
    pub async fn masters_and_slaves(&self, admin: &AdminClient, out: &mut Output) -> Result<Vec<Broker>, Error> {
        if let Some(address) = &self.address {
            return Ok(vec![Broker::from_address(address)]);
        }
        let membership = admin.membership_in(&self.scope(), None).await?;
        let value = membership.groups.iter().flat_map(|group| group.members().cloned()).collect();
        Ok(out.warn_and_take_value(Partial { value, errors: membership.errors() }))
    }
}

/// Returns a broker to query for each broker name in the route of `topic`.
pub(super) async fn hosting_topic(topic: &str, admin: &AdminClient, out: &mut Output) -> Result<Vec<Broker>, Error> {
    Ok(out.warn_and_take_value(admin.brokers_to_query_for(topic, &Scope::default()).await?))
}

/// Runs `request` for all `brokers` concurrently, returns the successful results and warns about the others.
///
/// # Errors
/// The request has failed on every broker.
pub(super) async fn request_each<'a, T>(
    brokers: &'a [Broker],
    out: &mut Output,
    request: impl AsyncFn(&Broker) -> Result<T, mqcontainer_admin::Error>,
) -> Result<Vec<(&'a Broker, T)>, Error> {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for (broker, result) in brokers.iter().zip(join_all(brokers.iter().map(|broker| request(broker))).await) {
        match result {
            Ok(value) => values.push((broker, value)),
            Err(error) => errors.push(error),
        }
    }
    let failure = if values.is_empty() { errors.pop() } else { None };
    errors.into_iter().for_each(|error| out.warn_incomplete(error));
    failure.map_or(Ok(values), |error| Err(error.into()))
}

/// Warns if a broker will ignore settings. The command still sends them, as Java's `mqadmin` does.
pub(super) async fn warn_if_lacking(
    brokers: &[Broker],
    feature: Option<Java5Feature>,
    admin: &AdminClient,
    out: &mut Output,
) {
    if let Err(error) = admin.require_of_all(Partial { value: brokers.to_vec(), errors: Vec::new() }, feature).await {
        out.note(format_args!("warning: {error}; it ignores those settings"));
    }
}
