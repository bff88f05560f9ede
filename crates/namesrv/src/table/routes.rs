//! Topic routes (GET_ROUTEINFO_BY_TOPIC): the brokers that serve a topic, and their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::body::route::{BrokerData, QueueData, TopicRouteData};
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;

use super::{MASTER, Rules, Table};

/// How a route is shown to one requester. The default is the view of mqcontainer's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RouteView {
    /// The requester's network, for which brokers may have registered separate addresses.
    pub network: Option<Arc<str>>,
    /// Whether a group that is electing a master keeps its former one (`elections.rs`).
    pub keeps_former_masters: bool,
}

impl Table {
    /// Returns the route of a topic, or `None` if no broker serves it (Java: `pickupTopicRouteData`). `order_conf` is
    /// the route's `orderTopicConf`.
    #[must_use]
    pub(crate) fn route(
        &self,
        topic: &str,
        order_conf: Option<&str>,
        rules: &Rules,
        view: &RouteView,
    ) -> Option<TopicRouteData> {
        let entry = self.topics.get(topic)?;
        // Brokers with the same name discover each other through the route of `rmq_sys_SYNC_BROKER_MEMBER_<name>`. That
        // route must show their real ids and internal addresses, and neither an acting nor a former master.
        let lists_members = topic.starts_with(topic_name::SYNC_BROKER_MEMBER_PREFIX);
        let allows_acting_master = rules.support_acting_master && !lists_members;
        let view = if lists_members { &RouteView::default() } else { view };
        let network = view.network.as_deref();
        let mappings = entry.mappings.iter().map(|(name, info)| (name.to_string(), info.clone()));
        let mut route = TopicRouteData {
            order_topic_conf: order_conf.map(str::to_owned),
            topic_queue_mapping_by_broker: (!entry.mappings.is_empty()).then(|| mappings.collect()),
            ..TopicRouteData::default()
        };
        for (name, queues) in &entry.queues {
            let former_master = self.former_master(name).filter(|_| view.keeps_former_masters);
            let mut queues = *queues;
            if former_master.is_some() && queues.is_write_suspended {
                queues.perm |= perm::WRITE;
            }
            let permission = self.permission(name, &queues);
            route.queue_datas.push(QueueData {
                broker_name: name.to_string(),
                read_queue_nums: queues.read_queue_count,
                write_queue_nums: queues.write_queue_count,
                perm: permission,
                topic_sys_flag: queues.sys_flag,
            });
            // On a writable topic, producers would send to the acting master, which accepts no sends.
            let Some(mut broker) = self.broker_data(name, allows_acting_master && !perm::is_writable(permission))
            else {
                continue;
            };
            self.translate_addresses(&mut broker, network);
            if let Some(master) = former_master {
                broker.broker_addrs.entry(MASTER.0).or_insert_with(|| master.for_network(network).to_owned());
            }
            for member in self.groups[name].members.values().filter(|member| !member.filter_servers.is_empty()) {
                route.filter_server_table.insert(member.address.clone(), member.filter_servers.clone());
            }
            route.broker_datas.push(broker);
        }
        Some(route)
    }

    /// Returns a group (the brokers of one broker name) as clients see it. The member with the lowest id is listed as
    /// the master if `may_show_acting_master` is true, the group has no master, and the group has `enableActingMaster`.
    pub(super) fn broker_data(&self, name: &str, may_show_acting_master: bool) -> Option<BrokerData> {
        let group = self.groups.get(name)?;
        let mut broker_addrs: BTreeMap<_, _> =
            group.members.iter().map(|(id, member)| (id.0, member.address.clone())).collect();
        if may_show_acting_master
            && group.is_acting_master_enabled
            && !group.has_master()
            && let Some((_, address)) = broker_addrs.pop_first()
        {
            broker_addrs.insert(MASTER.0, address);
        }
        Some(BrokerData {
            cluster: group.cluster.clone(),
            broker_name: name.to_owned(),
            broker_addrs,
            zone_name: group.zone.clone(),
            enable_acting_master: group.is_acting_master_enabled,
        })
    }
}

/// Removes the brokers of other zones from a route (`ZoneRouteRPCHook`). Groups without a master are kept, so that
/// clients of any zone can still consume from them.
pub(crate) fn filter_by_zone(route: &mut TopicRouteData, zone: &str) {
    let is_kept = |broker: &BrokerData| {
        let is_in_zone = broker.zone_name.as_deref().is_some_and(|name| name.eq_ignore_ascii_case(zone));
        is_in_zone || !broker.broker_addrs.contains_key(&MASTER.0)
    };
    let (kept, dropped): (Vec<_>, Vec<_>) = std::mem::take(&mut route.broker_datas).into_iter().partition(is_kept);
    route.broker_datas = kept;
    let dropped_names: BTreeSet<&String> = dropped.iter().map(|broker| &broker.broker_name).collect();
    route.queue_datas.retain(|queues| !dropped_names.contains(&queues.broker_name));
    for address in dropped.iter().flat_map(|broker| broker.broker_addrs.values()) {
        route.filter_server_table.remove(address);
    }
}
