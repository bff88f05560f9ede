//! The QueryRoute and QueryAssignment calls. The responses list every queue under the address at which the client
//! reaches this Proxy.

use std::net::IpAddr;
use std::time::Duration;

use mqcontainer_protocol::codes::language;
use mqcontainer_protocol::host_port::HostPort;

use super::{NAME_BYTES_MAX, no_queue_error, required_group, required_topic};
use crate::api::{self, Address, AddressScheme, Assignment, Broker, Endpoints, MessageQueue, Permission, Resource};
use crate::error::require;
use crate::grpc::Caller;
use crate::routes::{BrokerQueues, CACHE_MAX_AGE};
use crate::{Error, metadata};

/// The maximum number of addresses in a client's access point, the list of Proxies that the client is configured with.
const ADDRESSES_MAX: usize = 64;

/// Handles QueryRoute. It refreshes the cache first, so that a starting client sees what an operator has just changed.
pub(crate) async fn route(caller: &Caller, request: &api::QueryRouteRequest) -> Result<api::QueryRouteResponse, Error> {
    let (shared, topic) = (caller.shared(), required_topic(&request.topic)?);
    let endpoints = endpoints(caller, request.endpoints.as_ref())?;
    let route = match shared.routes.topic_with_max_age(topic, Duration::ZERO).await {
        Err(Error::NoRoute(_)) if shared.options.creates_topics => {
            metadata::create_topic(shared, &caller.requester, topic).await?
        }
        result => result?,
    };
    if route.brokers.is_empty() {
        return Err(no_queue_error(shared, topic, "readable or writable"));
    }
    let types = advertised_types(caller, metadata::message_types(shared, topic, &route, Duration::ZERO).await?);
    let queues = route.brokers.iter().flat_map(|broker_queues| {
        (0..broker_queues.read_queues.max(broker_queues.write_queues).max(1)).map(|id| MessageQueue {
            accept_message_types: types.iter().map(|kind| i32::from(*kind)).collect(),
            ..to_message_queue(&request.topic, broker_queues, Some(id), &endpoints)
        })
    });
    Ok(api::QueryRouteResponse { status: None, message_queues: queues.collect() })
}

/// Returns the message types to list in the route of a topic that accepts `types`. A producer checks its messages against
/// this list until it has received its settings, which leave the check to the Proxy.
fn advertised_types(caller: &Caller, types: &'static [api::MessageType]) -> &'static [api::MessageType] {
    use api::MessageType::{Delay, Fifo, Lite, Normal, Priority, Transaction};
    if caller.language == language::PYTHON {
        // Python's producer does not wait for its settings.
        &[Normal, Fifo, Delay, Transaction, Lite, Priority]
    } else if !caller.shared().options.checks_message_type && types == [Normal] {
        // Older clients do not know the other two types.
        metadata::MIXED_TYPES
    } else {
        types
    }
}

/// Handles QueryAssignment. Every consumer is assigned all queues, because with POP the brokers distribute the
/// messages. Normally one assignment covers all queues of a broker. An ordered group gets one assignment per queue
/// instead, because each of its polls locks a queue. A group that consumes lite topics always gets one per broker.
pub(crate) async fn assignment(
    caller: &Caller,
    request: &api::QueryAssignmentRequest,
) -> Result<api::QueryAssignmentResponse, Error> {
    let (shared, topic, group) = (caller.shared(), required_topic(&request.topic)?, required_group(&request.group)?);
    let endpoints = endpoints(caller, request.endpoints.as_ref())?;
    let route = shared.routes.topic(topic).await?;
    if route.readable_brokers().next().is_none() {
        return Err(no_queue_error(shared, topic, "readable"));
    }
    let group = metadata::group(shared, &caller.requester, group, Some(&route), CACHE_MAX_AGE).await?;
    let assigns_per_queue = group.config.consume_message_orderly && group.lite_parent().is_none();
    let assignments = route.readable_brokers().flat_map(|broker_queues| {
        let ids = 0..if assigns_per_queue { broker_queues.read_queues } else { 1 };
        ids.map(|id| Assignment {
            message_queue: Some(to_message_queue(
                &request.topic,
                broker_queues,
                assigns_per_queue.then_some(id),
                &endpoints,
            )),
        })
    });
    Ok(api::QueryAssignmentResponse { status: None, assignments: assignments.collect() })
}

/// Describes the broker's queue `id`, or all of its queues (as id -1) if `id` is `None`.
fn to_message_queue(
    topic: &Option<Resource>,
    broker_queues: &BrokerQueues,
    id: Option<u16>,
    endpoints: &Endpoints,
) -> MessageQueue {
    let is_readable = id.unwrap_or(0) < broker_queues.read_queues;
    let is_writable = id.unwrap_or(0) < broker_queues.write_queues;
    let permission = match (is_readable, is_writable) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, true) => Permission::Write,
        (false, false) => Permission::None,
    };
    MessageQueue {
        topic: topic.clone(),
        id: id.map_or(-1, i32::from),
        permission: permission.into(),
        broker: Some(Broker { name: broker_queues.master.name.to_string(), id: 0, endpoints: Some(endpoints.clone()) }),
        accept_message_types: Vec::new(),
    }
}

/// Returns the endpoints to put in routes. In order of preference, these are the Proxy's configured advertised address,
/// the access point that the client was configured with, and the local address of its connection.
///
/// If the access point has several addresses, all are returned. A client fails over immediately between the addresses
/// in a route. Given only one, it would have to wait for a new route, which clients fetch only after 30 s, or never.
///
/// An advertised address keeps its port. The ports of the other addresses are replaced with the Proxy's gRPC port,
/// unless `useEndpointPortFromRequest` is set.
fn endpoints(caller: &Caller, client_endpoints: Option<&Endpoints>) -> Result<Endpoints, Error> {
    let shared = caller.shared();
    if let Some(advertised) = parse_endpoints(&shared.options.advertised) {
        return Ok(advertised);
    }
    let mut endpoints = client_endpoints
        .filter(|client_endpoints| !client_endpoints.addresses.is_empty())
        .cloned()
        .or_else(|| parse_endpoints(&caller.peer.local.to_string()))
        .unwrap_or_default();
    let is_within_limits = endpoints.addresses.len() <= ADDRESSES_MAX
        && endpoints.addresses.iter().all(|address| address.host.len() <= NAME_BYTES_MAX);
    require!(
        is_within_limits,
        IllegalAccessPoint,
        "an access point has at most {ADDRESSES_MAX} hosts of {NAME_BYTES_MAX} bytes"
    );
    let keeps_requested_ports = shared.options.repeats_port;
    if !keeps_requested_ports {
        endpoints.addresses.iter_mut().for_each(|address| address.port = shared.grpc_address.port().into());
    }
    Ok(endpoints)
}

fn parse_endpoints(address: &str) -> Option<Endpoints> {
    let address = HostPort::split(address);
    let scheme = match address.ip() {
        Some(IpAddr::V4(_)) => AddressScheme::IPv4,
        Some(IpAddr::V6(_)) => AddressScheme::IPv6,
        None => AddressScheme::DomainName,
    };
    Some(Endpoints {
        scheme: scheme.into(),
        addresses: vec![Address { host: address.host().to_owned(), port: address.port()?.into() }],
    })
}
