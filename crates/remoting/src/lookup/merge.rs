//! How the answers of several NameServers become one: a broker, replica or topic exists if any of them lists it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::route::{
    BrokerData, BrokerMemberGroupBody, BrokerRecord, ExtendedClusterInfo, MissingBroker, TopicRouteData,
};
use mqcontainer_protocol::body::topic::TopicList;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::json::{self, JsonError};

/// The content of a NameServer's successful response.
pub trait Answer: Sized {
    /// Decodes a response.
    ///
    /// # Errors
    /// The body is malformed.
    fn decode(response: Command) -> Result<Self, JsonError>;

    /// Merges answers, which are in the order of their NameServers. Returns `None` if there are none.
    fn merge(answers: Vec<Self>) -> Option<Self>;
}

/// The addresses of a broker name's replicas, including those that compete for one id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaAddresses(pub BTreeSet<String>);

/// Returns the index of the most credible view of one broker name: the one whose master most views name, then the one
/// with most replicas, then the first.
fn best_view<Id: Ord>(views: &[&BTreeMap<Id, String>], master: &Id) -> Option<usize> {
    let votes = |address| views.iter().filter(|view| view.get(master) == Some(address)).count();
    (0..views.len()).max_by_key(|&index| (views[index].get(master).map(votes), views[index].len(), Reverse(index)))
}

/// Merges views of one broker name, each with its addresses by broker id. The most credible view gains the replicas that
/// do not contradict it. Returns `None` if there is no view.
#[must_use]
pub fn merge_replicas<Id: Ord + Copy>(views: &[&BTreeMap<Id, String>], master: Id) -> Option<BTreeMap<Id, String>> {
    let mut merged = views[best_view(views, &master)?].clone();
    for (id, address) in views.iter().copied().flatten() {
        if !merged.values().any(|known| known == address) {
            merged.entry(*id).or_insert_with(|| address.clone());
        }
    }
    Some(merged)
}

struct MergedBroker {
    data: BrokerData,
    /// The index of the answer with the most credible view.
    source: usize,
}

/// Merges the brokers of several answers, and returns them by name.
fn merge_brokers<'a>(
    answers: impl Iterator<Item = impl Iterator<Item = &'a BrokerData>>,
) -> BTreeMap<String, MergedBroker> {
    let mut views_by_name: BTreeMap<&str, BTreeMap<usize, &BrokerData>> = BTreeMap::new();
    for (source, brokers) in answers.enumerate() {
        for broker in brokers {
            views_by_name.entry(&broker.broker_name).or_default().insert(source, broker);
        }
    }
    let merged = views_by_name.into_iter().filter_map(|(name, views)| {
        let replicas: Vec<_> = views.values().map(|view| &view.broker_addrs).collect();
        let (source, best) = views.into_iter().nth(best_view(&replicas, &BrokerId::MASTER.0)?)?;
        let data = BrokerData { broker_addrs: merge_replicas(&replicas, BrokerId::MASTER.0)?, ..best.clone() };
        Some((name.to_owned(), MergedBroker { data, source }))
    });
    merged.collect()
}

impl Answer for TopicRouteData {
    fn decode(response: Command) -> Result<Self, JsonError> {
        json::from_java(&response.body.to_bytes())
    }

    fn merge(mut routes: Vec<Self>) -> Option<Self> {
        if routes.iter().all(|route| *route == routes[0]) {
            return routes.pop();
        }
        let brokers = merge_brokers(routes.iter().map(|route| route.broker_datas.iter()));
        let mut merged = TopicRouteData::default();
        for (index, route) in routes.into_iter().enumerate() {
            // Queues come from the same answer as the master, because those of a slave may be old or read-only.
            let is_source = |name: &str| brokers.get(name).is_some_and(|broker| broker.source == index);
            merged.queue_datas.extend(route.queue_datas.into_iter().filter(|queues| is_source(&queues.broker_name)));
            for (name, mapping) in route.topic_queue_mapping_by_broker.into_iter().flatten() {
                if is_source(&name) || !brokers.contains_key(&name) {
                    merged.topic_queue_mapping_by_broker.get_or_insert_default().insert(name, mapping);
                }
            }
            merged.filter_server_table.extend(route.filter_server_table);
            merged.order_topic_conf = merged.order_topic_conf.or(route.order_topic_conf);
        }
        merged.queue_datas.sort_by(|one, other| one.broker_name.cmp(&other.broker_name));
        merged.broker_datas = brokers.into_values().map(|broker| broker.data).collect();
        Some(merged)
    }
}

impl Answer for ExtendedClusterInfo {
    fn decode(response: Command) -> Result<Self, JsonError> {
        json::from_java(&response.body.to_bytes())
    }

    fn merge(mut views: Vec<Self>) -> Option<Self> {
        if views.len() <= 1 {
            return views.pop();
        }
        let mut merged = ExtendedClusterInfo::default();
        for (name, broker) in merge_brokers(views.iter().map(|view| view.broker_addr_table.values())) {
            merged.cluster_addr_table.entry(broker.data.cluster.clone()).or_default().insert(name.clone());
            merged.broker_addr_table.insert(name, broker.data);
        }
        let is_registered = |replica: &MissingBroker| {
            let group = merged.broker_addr_table.get(&replica.broker_name);
            group.is_some_and(|group| group.broker_addrs.values().any(|address| *address == replica.broker_addr))
        };
        // NameServers may remember one replica under different addresses, so each name takes the longest list.
        let mut missing: BTreeMap<&str, Vec<&MissingBroker>> = BTreeMap::new();
        for view in &views {
            for replicas in view.missing_brokers.chunk_by(|one, other| one.broker_name == other.broker_name) {
                let longest = missing.entry(&replicas[0].broker_name).or_default();
                let replicas: Vec<_> = replicas.iter().filter(|replica| !is_registered(replica)).collect();
                if replicas.len() > longest.len() {
                    *longest = replicas;
                }
            }
        }
        merged.missing_brokers = missing.into_values().flatten().cloned().collect();
        Some(merged)
    }
}

impl Answer for TopicList {
    fn decode(response: Command) -> Result<Self, JsonError> {
        json::from_java(&response.body.to_bytes())
    }

    fn merge(lists: Vec<Self>) -> Option<Self> {
        lists.into_iter().reduce(|mut merged, list| {
            merged.topic_list.extend(list.topic_list);
            merged
        })
    }
}

impl Answer for ReplicaAddresses {
    fn decode(response: Command) -> Result<Self, JsonError> {
        let body: BrokerMemberGroupBody = json::from_java(&response.body.to_bytes())?;
        Ok(ReplicaAddresses(body.broker_member_group.broker_addrs.into_values().collect()))
    }

    fn merge(lists: Vec<Self>) -> Option<Self> {
        lists.into_iter().reduce(|merged, list| ReplicaAddresses(&merged.0 | &list.0))
    }
}

impl Answer for BrokerRecord {
    fn decode(response: Command) -> Result<Self, JsonError> {
        json::from_java(&response.body.to_bytes())
    }

    fn merge(records: Vec<Self>) -> Option<Self> {
        records.into_iter().reduce(|merged, record| {
            let replicas: BTreeSet<String> = merged.replicas.into_iter().chain(record.replicas).collect();
            BrokerRecord {
                data_holder: merged.data_holder.or(record.data_holder),
                replicas: Vec::from_iter(replicas),
                generation: merged.generation.max(record.generation),
                refused: [merged.refused, record.refused].concat(),
            }
        })
    }
}

/// A response that cannot be merged, such as the value of a key. The first one wins.
impl Answer for Command {
    fn decode(response: Command) -> Result<Self, JsonError> {
        Ok(response)
    }

    fn merge(responses: Vec<Self>) -> Option<Self> {
        responses.into_iter().next()
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::body::route::QueueData;

    use super::*;

    /// Each letter of `view` is an address, whose position is its broker id. A dash is an unused id.
    fn replicas(view: &str) -> BTreeMap<i64, String> {
        (0..).zip(view.chars().map(String::from)).filter(|(_, address)| address != "-").collect()
    }

    fn broker(name: &str, view: &str) -> BrokerData {
        BrokerData { broker_name: name.into(), broker_addrs: replicas(view), ..BrokerData::default() }
    }

    #[test]
    fn replicas_are_united_under_the_most_credible_master() {
        let check = |views: &[&str], expected: &str| {
            let views: Vec<_> = views.iter().map(|view| replicas(view)).collect();
            assert_eq!(merge_replicas(&Vec::from_iter(&views), 0), Some(replicas(expected)), "{views:?}");
        };
        check(&["-bc", "a"], "abc");
        // One NameServer has missed the election of b.
        check(&["abc", "b-c", "b-c"], "b-c");
        check(&["-bc", "b"], "b-c");
        // One NameServer knows only b, and shows it as acting master.
        check(&["b", "ab"], "ab");
        check(&["a", "b"], "a");
    }

    #[test]
    fn a_route_has_every_broker_with_the_queues_of_its_master() {
        let route = |brokers: &[(&str, &str, i32)]| TopicRouteData {
            broker_datas: brokers.iter().map(|(name, view, _)| broker(name, view)).collect(),
            queue_datas: Vec::from_iter(brokers.iter().map(|&(name, _, perm)| QueueData {
                broker_name: name.into(),
                perm,
                ..QueueData::default()
            })),
            ..TopicRouteData::default()
        };
        let routes = vec![route(&[("y", "-b", 4), ("z", "c", 6)]), route(&[("x", "d", 6), ("y", "a", 6)])];
        assert_eq!(Answer::merge(routes), Some(route(&[("x", "d", 6), ("y", "ab", 6), ("z", "c", 6)])));
    }

    #[test]
    fn a_replica_is_missing_only_if_no_name_server_lists_it() {
        let view = |registered: &str, missing: &str| ExtendedClusterInfo {
            broker_addr_table: [("x".into(), broker("x", registered))].into(),
            cluster_addr_table: [(String::new(), ["x".into()].into())].into(),
            missing_brokers: Vec::from_iter(missing.chars().map(|address| MissingBroker {
                broker_name: "x".into(),
                broker_addr: address.into(),
                ..MissingBroker::default()
            })),
        };
        assert_eq!(Answer::merge(vec![view("a", "b"), view("-b", "c")]), Some(view("ab", "c")));
    }
}
