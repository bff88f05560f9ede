//! Keeps a change within one cluster. Clusters can share their NameServers and still have topics, groups and users of the
//! same name.

use std::collections::BTreeSet;

use mqcontainer_protocol::body::route::TopicRouteData;

use super::client::concurrently;
use super::membership::Membership;
use super::users::lacks_provider;
use super::{AdminClient, Broker, Error, Scope};

/// The existing item that a change concerns.
#[derive(Clone, Copy, Debug)]
pub enum Named<'a> {
    /// A topic.
    Topic(&'a str),
    /// A consumer group.
    Group(&'a str),
    /// A user.
    User(&'a str),
}

impl<'a> Named<'a> {
    fn kind_and_name(self) -> (&'static str, &'a str) {
        match self {
            Named::Topic(name) => ("topic", name),
            Named::Group(name) => ("group", name),
            Named::User(name) => ("user", name),
        }
    }
}

/// Returns the one name in `clusters`, which may be repeated, or `None` if there is none.
///
/// # Errors
/// There are several. `subject`, such as "topic orders", says what they may have in common.
pub fn only_cluster<'a>(subject: &str, clusters: impl IntoIterator<Item = &'a str>) -> Result<Option<&'a str>, Error> {
    let clusters: BTreeSet<&str> = clusters.into_iter().collect();
    if clusters.len() > 1 {
        let names = Vec::from_iter(clusters).join(", ");
        return Err(Error::Invalid(format!(
            "{subject} could be in several clusters; select one of {names} with --cluster"
        )));
    }
    Ok(clusters.first().copied())
}

/// Returns the cluster of each broker name in a route.
pub(super) fn clusters_of_route(route: &TopicRouteData) -> Vec<&str> {
    route.broker_datas.iter().map(|data| data.cluster.as_str()).collect()
}

/// Returns the part of a route that lies in `cluster`, if there is one.
pub(super) fn route_within(mut route: TopicRouteData, cluster: &str) -> Option<TopicRouteData> {
    route.broker_datas.retain(|data| data.cluster == cluster);
    let brokers = &route.broker_datas;
    route.queue_datas.retain(|queues| brokers.iter().any(|data| data.broker_name == queues.broker_name));
    (!route.broker_datas.is_empty()).then_some(route)
}

impl AdminClient {
    /// Returns a client for the one cluster that has `item`, unless the caller has selected a cluster or brokers. A broker
    /// that cannot be asked may have the item, so that an outage never redirects a change to another cluster.
    ///
    /// # Errors
    /// Several clusters may have the item, none of several has it, or no NameServer responds.
    #[doc(hidden)]
    pub async fn in_cluster_of(&self, item: Named<'_>, scope: &Scope) -> Result<AdminClient, Error> {
        if self.cluster().is_some() || *scope != Scope::default() {
            return Ok(self.clone());
        }
        // Boxed, because it would enlarge the future of every change.
        Box::pin(self.find_cluster_of(item)).await
    }

    async fn find_cluster_of(&self, item: Named<'_>) -> Result<AdminClient, Error> {
        let (kind, name) = item.kind_and_name();
        let membership = self.membership(matches!(item, Named::Topic(_)).then_some(name)).await?;
        if membership.clusters().len() <= 1 {
            return Ok(self.clone());
        }
        let mut holders = self.registered_holders(item, &membership).await?;
        holders.extend(membership.missing_names().map(|broker| broker.cluster.clone()));
        let cluster = only_cluster(&format!("{kind} {name}"), holders.iter().map(String::as_str))?;
        Ok(self.clone().in_cluster(cluster.ok_or_else(|| Error::not_found(kind, name))?))
    }

    /// Returns the clusters of the registered brokers that may have `item`.
    async fn registered_holders(&self, item: Named<'_>, membership: &Membership) -> Result<Vec<String>, Error> {
        let brokers: Vec<&Broker> = membership.groups.iter().map(|group| &group.primary).collect();
        let answers: Vec<Result<bool, Error>> = match item {
            Named::Topic(topic) => {
                let route = self.route(topic).await?.unwrap_or_default();
                return Ok(clusters_of_route(&route).into_iter().map(str::to_owned).collect());
            }
            Named::Group(group) => concurrently(brokers.iter().map(|it| self.has_group(it, group)).collect()).await,
            Named::User(user) => concurrently(brokers.iter().map(|it| self.has_user(it, user)).collect()).await,
        };
        let holders = brokers.into_iter().zip(answers).filter(|(_, answer)| !matches!(answer, Ok(false)));
        Ok(holders.map(|(broker, _)| broker.cluster.clone()).collect())
    }

    async fn has_user(&self, broker: &Broker, name: &str) -> Result<bool, Error> {
        match self.fetch_broker_users(broker, Some(name)).await {
            Err(error) if lacks_provider(&error) => Ok(false),
            result => result.map(|found| !found.users.is_empty()),
        }
    }
}
