//! `mqcontainer broker rebalance`, and `mqcontainer broker elect` in DLedger mode.

use mqcontainer_admin::internal::only_cluster;
use mqcontainer_admin::placement::Mode;
use mqcontainer_admin::placement::spread::{self, Move};
use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::condition::Impairment;
use mqcontainer_protocol::body::maintenance::MasterMove;
use serde_json::json;

use super::Confirmation;
use super::candidate::Candidate;
use crate::commands::{Error, Output};

const NOTHING_TO_MOVE: &str = "The masters are spread as evenly as the replicas and their preferences allow.";

pub(super) async fn rebalance(
    is_dry_run: bool,
    cluster: Option<&str>,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let groups = admin.survey(|_| true).await?;
    let is_selected = |broker: &Broker| cluster.is_none_or(|cluster| broker.cluster == cluster);
    let selected =
        Vec::from_iter(groups.iter().filter(|group| group.replicas.iter().any(|it| is_selected(&it.broker))));
    if let Some(cluster) = cluster.filter(|_| selected.is_empty()) {
        return Err(Error::Failed(format!("cluster {cluster} has no registered broker")));
    }
    // The plan counts the masters of all clusters, because they share the containers.
    let mut moves = spread::plan(&groups);
    moves.retain(|planned| is_selected(&planned.to.broker));
    for group in selected.into_iter().filter(|group| group.mode != Mode::MasterSlave) {
        let has_working_master = group.master().is_some_and(|master| master.is_in_sync());
        if !has_working_master && !moves.iter().any(|planned| planned.group.name == group.name) {
            out.warn_incomplete(format_args!("{} is left out, because it has no working master", group.name));
        }
    }
    if is_dry_run {
        return report_plan(&Vec::from_iter(moves.iter().map(Move::describe)), out);
    }
    only_cluster("the masters to move", moves.iter().map(|planned| planned.to.broker.cluster.as_str()))?;
    report_moves(&admin.move_masters(&moves).await, out)
}

pub(in crate::commands) fn report_plan(moves: &[MasterMove], out: &mut Output) -> Result<(), Error> {
    print_moves(moves, "Would move", out)
}

pub(in crate::commands) fn report_moves(moves: &[MasterMove], out: &mut Output) -> Result<(), Error> {
    print_moves(moves, "Moved", out)
}

fn print_moves(moves: &[MasterMove], verb: &str, out: &mut Output) -> Result<(), Error> {
    for attempt in moves {
        if let Some(error) = &attempt.error {
            out.warn_incomplete(format_args!("cannot move {attempt}: {error}"));
        }
    }
    out.show(moves, |out| match moves {
        [] => out.line(NOTHING_TO_MOVE),
        _ => moves.iter().filter(|it| it.error.is_none()).try_for_each(|it| out.line(format!("{verb} {it}."))),
    })
}

/// Says that an election may not last because of `key`, and that the key `preference` prevents that.
pub(super) fn note_automatic_rebalance(key: &str, preference: &str, out: &mut Output) {
    out.note(format_args!(
        "note: {key} is set, so an automatic rebalance may move the master again, unless {preference} prefers \
         this replica"
    ));
}

/// Makes `candidate` the leader of a broker name that has no Controller.
pub(super) async fn elect_member(
    name: &str,
    candidate: &Candidate,
    confirmation: &Confirmation,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let groups = admin.survey(|other| other == name).await?;
    let Some(group) = groups.first().filter(|group| group.mode == Mode::Dledger) else {
        return Err(Error::Failed(format!("{name} is not in Controller mode or DLedger mode")));
    };
    let Some(from) = group.master() else {
        return Err(Error::Failed(format!("{name} has no leader; it elects one when a majority of its members runs")));
    };
    if from.id.is_none() {
        return Err(Error::Failed(format!(
            "the leader of {name} does not respond, or runs Java; use preferredLeaderId"
        )));
    }
    let voters = group.replicas.iter().filter_map(|it| {
        Some(Broker::new(it.broker.cluster.clone(), name.to_owned(), it.id?, it.broker.address.clone()))
    });
    let id = candidate.id(name, &Vec::from_iter(voters), admin).await?;
    let Some(to) = group.replicas.iter().find(|replica| replica.id == Some(id)) else {
        let known = group.replicas.iter().filter_map(|it| Some(format!("n{} ({})", it.id?, it.broker.address)));
        let known = Vec::from_iter(known).join(", ");
        return Err(Error::Failed(format!("{name} has no running voter n{id}; choose one of {known}")));
    };
    let address = &to.broker.address;
    if !to.broker.is_master() {
        if let Err(impairment @ Impairment::Lacks(_)) = group.may_lead(to) {
            return Err(Error::Failed(format!("n{id} ({address}) {impairment}; see {}", Advice::status())));
        }
        if admin.container_rebalances(&to.broker).await {
            note_automatic_rebalance("masters.rebalance_delay", "preferredLeaderId", out);
        }
        if !confirmation.allows(&format!("make n{id} ({address}) the leader of {name}"), out)? {
            return Ok(());
        }
        admin.move_master(Move { group, from, to }).await?;
        admin.await_registrations(name, address).await;
    }
    let leader = json!({ "id": id, "address": address, "is_master": true, "is_in_sync": true, "is_alive": true });
    out.show(&leader, |out| out.line(format!("Member n{id} ({address}) is the leader of {name}.")))
}
