//! Asks for the generations of the replicas that a cluster file lists, that a NameServer knows, or that have asked.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use mqcontainer_protocol::generation::ReplicaReport;
use mqcontainer_quorum::generation::{ASK_TIMEOUT, is_master_of};

use crate::container::founding::Surveyor;

/// The most replicas that one round queries.
const REPLICAS_MAX: usize = 256;

enum Reply {
    Addresses(Vec<String>),
    Replica(Option<ReplicaReport>),
}

/// Returns the reports that arrive within `ASK_TIMEOUT`, sorted by address. `others` are further addresses to ask. With
/// `ends_at_own_master`, the response of a master of the surveyor's generation is enough.
pub(in crate::container) async fn ask_replicas(
    surveyor: &Surveyor,
    others: Vec<String>,
    ends_at_own_master: bool,
) -> Vec<ReplicaReport> {
    // The first generation sends what earlier releases send, unless it has met another one.
    let names_caller = !surveyor.generation.is_first() || !others.is_empty();
    let reports = ask_once(surveyor, others, names_caller, ends_at_own_master).await;
    if names_caller || reports.iter().all(|report| report.generation.is_first()) {
        return reports;
    }
    let others = Vec::from_iter(reports.into_iter().map(|report| report.address));
    ask_once(surveyor, others, /* names_caller */ true, ends_at_own_master).await
}

async fn ask_once(
    surveyor: &Surveyor,
    others: Vec<String>,
    names_caller: bool,
    ends_at_own_master: bool,
) -> Vec<ReplicaReport> {
    let mut queries = FuturesUnordered::<BoxFuture<'_, Reply>>::new();
    let known = [surveyor.config.listed_replicas.clone(), others].concat();
    queries.push(Box::pin(std::future::ready(Reply::Addresses(known))));
    for address in surveyor.shared.registrar.name_servers()() {
        queries.push(Box::pin(async move {
            let record = surveyor.query_name_server(&address).await.unwrap_or_default();
            Reply::Addresses([record.replicas, record.refused].concat())
        }));
    }
    let mut asked = BTreeSet::from([surveyor.config.client_endpoint()]);
    let mut reports = Vec::new();
    let deadline = tokio::time::sleep(ASK_TIMEOUT);
    let mut deadline = std::pin::pin!(deadline);
    loop {
        let reply = tokio::select! {
            biased;
            reply = queries.next() => reply,
            () = &mut deadline => None,
        };
        match reply {
            Some(Reply::Addresses(addresses)) => {
                for address in addresses {
                    if asked.len() <= REPLICAS_MAX && asked.insert(address.clone()) {
                        queries.push(Box::pin(async move {
                            Reply::Replica(surveyor.query_replica(&address, names_caller).await.report)
                        }));
                    }
                }
            }
            Some(Reply::Replica(Some(report))) => {
                let is_settled = ends_at_own_master && is_master_of(surveyor.generation, &report);
                reports.push(report);
                if is_settled {
                    break;
                }
            }
            Some(Reply::Replica(None)) => {}
            None => break,
        }
    }
    reports.sort_by(|a, b| a.address.cmp(&b.address));
    reports
}
