//! QueryRoute and QueryAssignment. Every queue is said to be at this Proxy, as the client reaches it.

use std::net::IpAddr;
use std::time::Duration;

use super::{NAME_MAX, group_of, no_queue, topic_of};
use crate::proxy::api::{
    self, Address, AddressScheme, Assignment, Broker, Endpoints, MessageQueue, Permission, Resource,
};
use crate::proxy::error::require;
use crate::proxy::grpc::Caller;
use crate::proxy::routes::{AGE, Share};
use crate::proxy::{Error, catalogue};

/// Addresses of an access point.
const ADDRESSES_MAX: usize = 64;

/// Asks anew, so that a client that starts sees what an operator has just changed.
pub(in crate::proxy) async fn route(
    caller: &Caller,
    request: &api::QueryRouteRequest,
) -> Result<api::QueryRouteResponse, Error> {
    let (shared, topic) = (caller.shared(), topic_of(&request.topic)?);
    let endpoints = endpoints(caller, request.endpoints.as_ref())?;
    let route = match shared.routes.topic_within(topic, Duration::ZERO).await {
        Err(Error::NoRoute(_)) if shared.options.creates_topics => catalogue::create_topic(shared, topic).await?,
        known => known?,
    };
    if route.shares.is_empty() {
        return Err(no_queue(shared, topic, "readable or writable"));
    }
    let types = catalogue::types(shared, topic, &route, Duration::ZERO).await?;
    let queues = route.shares.iter().flat_map(|share| {
        (0..share.readable.max(share.writable).max(1)).map(|id| MessageQueue {
            accept_message_types: types.iter().map(|kind| i32::from(*kind)).collect(),
            ..queue(&request.topic, share, Some(id), &endpoints)
        })
    });
    Ok(api::QueryRouteResponse { status: None, message_queues: queues.collect() })
}

/// Every consumer gets everything, as brokers share out messages. An ordered group polls once for each queue, since a poll takes a queue for itself.
pub(in crate::proxy) async fn assignment(
    caller: &Caller,
    request: &api::QueryAssignmentRequest,
) -> Result<api::QueryAssignmentResponse, Error> {
    let (shared, topic, group) = (caller.shared(), topic_of(&request.topic)?, group_of(&request.group)?);
    let endpoints = endpoints(caller, request.endpoints.as_ref())?;
    let route = shared.routes.topic(topic).await?;
    if route.readable().next().is_none() {
        return Err(no_queue(shared, topic, "readable"));
    }
    let group = catalogue::group(shared, group, Some(&route), AGE).await?;
    let by_queue = group.0.consume_message_orderly && group.lite_parent().is_none();
    let assignments = route.readable().flat_map(|share| {
        let ids = 0..if by_queue { share.readable } else { 1 };
        ids.map(|id| Assignment {
            message_queue: Some(queue(&request.topic, share, by_queue.then_some(id), &endpoints)),
        })
    });
    Ok(api::QueryAssignmentResponse { status: None, assignments: assignments.collect() })
}

/// One queue of a broker, or without `id` all of them.
fn queue(topic: &Option<Resource>, share: &Share, id: Option<u16>, endpoints: &Endpoints) -> MessageQueue {
    let permission = match [share.readable, share.writable].map(|queues| id.unwrap_or(0) < queues) {
        [true, true] => Permission::ReadWrite,
        [true, false] => Permission::Read,
        [false, true] => Permission::Write,
        [false, false] => Permission::None,
    };
    MessageQueue {
        topic: topic.clone(),
        id: id.map_or(-1, i32::from),
        permission: permission.into(),
        broker: Some(Broker { name: share.master.name.to_string(), id: 0, endpoints: Some(endpoints.clone()) }),
        accept_message_types: Vec::new(),
    }
}

/// The advertised address, else the client's access point, else where its call arrived. A list stays whole: clients turn to its next address at
/// once, but ask for a new route only after 30 s, or never.
fn endpoints(caller: &Caller, used: Option<&Endpoints>) -> Result<Endpoints, Error> {
    let shared = caller.shared();
    if let Some(advertised) = endpoints_at(&shared.options.advertised) {
        return Ok(advertised);
    }
    let mut endpoints = used
        .filter(|used| !used.addresses.is_empty())
        .cloned()
        .or_else(|| endpoints_at(&caller.peer.local.to_string()))
        .unwrap_or_default();
    let fits = endpoints.addresses.len() <= ADDRESSES_MAX
        && endpoints.addresses.iter().all(|address| address.host.len() <= NAME_MAX);
    require!(fits, IllegalAccessPoint, "an access point has at most {ADDRESSES_MAX} hosts of {NAME_MAX} bytes");
    if !shared.options.repeats_port {
        endpoints.addresses.iter_mut().for_each(|address| address.port = shared.grpc_address.port().into());
    }
    Ok(endpoints)
}

fn endpoints_at(address: &str) -> Option<Endpoints> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let scheme = match host.parse() {
        Ok(IpAddr::V4(_)) => AddressScheme::IPv4,
        Ok(IpAddr::V6(_)) => AddressScheme::IPv6,
        Err(_) => AddressScheme::DomainName,
    };
    Some(Endpoints {
        scheme: scheme.into(),
        addresses: vec![Address { host: host.to_owned(), port: port.parse().ok()? }],
    })
}
