//! Decides whether the broker names of a container can do without it.

use mqcontainer_protocol::body::condition::{Condition, Stop, StopVerdict, can_stop};
use mqcontainer_protocol::body::maintenance::Assessment;

use super::{Group, Mode, Replica, conditions};

const NOT_ELECTED: &str = "it is in neither DLedger nor Controller mode";

/// The stop of a container's replicas of one broker name: of all in a maintenance, and of one in a reload.
pub struct Absence<'a> {
    /// The replicas that stop.
    pub leaving: &'a [Condition],
    /// The replicas that keep running in the same container.
    pub staying_here: &'a [Condition],
    /// The surveyed replicas in other containers, or `None` if the survey has failed.
    pub elsewhere: Option<Vec<&'a Replica>>,
    /// The fewest replicas with which a send is acknowledged.
    pub needed: usize,
    /// Whether the group elects its master.
    pub is_elected: bool,
}

impl Absence<'_> {
    /// Decides what the stop means for clients.
    pub fn verdict(&self) -> StopVerdict {
        let reported = conditions(self.elsewhere.iter().flatten().copied());
        let unknown = self.elsewhere.as_ref().map_or(usize::MAX, |replicas| replicas.len() - reported.len());
        // A container's own maintenance does not stop one of its replicas while it restarts another.
        let here = self.staying_here.iter().map(|report| Condition { is_in_maintenance: false, ..*report });
        let staying = &Vec::from_iter(here.chain(reported));
        can_stop(Stop { leaving: self.leaving, staying, unknown, needed: self.needed, is_elected: self.is_elected })
    }
}

/// Assesses the stop of the process with the incarnation `container`. `names` are those of its ready brokers.
pub fn assess<'a>(groups: &[Group], container: i64, names: impl IntoIterator<Item = &'a String>) -> Assessment {
    let mut assessment = Assessment::default();
    for name in names {
        let is_here = |replica: &Replica| replica.container == Some(container);
        match groups.iter().find(|group| group.name == *name && group.replicas.iter().any(is_here)) {
            Some(group) => assess_group(group, container, &mut assessment),
            None => assessment.obstacles.push(format!(
                "{name} cannot be checked, because this replica is not registered or does not respond at its address"
            )),
        }
    }
    assessment
}

/// Assesses the broker names whose elected replica in `container` is starting, joining or stalled. Such a replica may
/// be missing from `groups`, although its group waits for its vote or its log.
pub fn assess_unready<'a>(
    groups: &[Group],
    container: i64,
    names: impl IntoIterator<Item = &'a String>,
    assessment: &mut Assessment,
) {
    for name in names {
        match groups.iter().find(|group| group.name == *name && group.master().is_some_and(Replica::is_in_sync)) {
            Some(group) => assess_group(group, container, assessment),
            None => assessment.obstacles.push(format!("{name} has no working master, and may need this replica")),
        }
    }
}

/// Returns whether a configured master waits for all its slaves. No amount of waiting lets such a group spare one, so
/// the operator is asked, as for the stop of the master.
fn needs_every_slave(group: &Group) -> bool {
    group.mode == Mode::MasterSlave && group.replicas_needed >= group.size.max(2)
}

/// Applies [`needs_every_slave`] to the assessment of a container with release 0.1.5. That release refuses to stop such
/// a slave, which would end a rolling upgrade once its master has restarted and waits for it by default.
pub(crate) fn allow_stop_of_needed_slaves(groups: &[Group], assessment: &mut Assessment) {
    for Group { name, .. } in groups.iter().filter(|group| needs_every_slave(group)) {
        let prefix = format!("{name} needs ");
        if assessment.obstacles.extract_if(.., |obstacle| obstacle.starts_with(&prefix)).count() > 0 {
            assessment.immovable.insert(name.clone(), NOT_ELECTED.to_owned());
        }
    }
}

fn assess_group(group: &Group, container: i64, assessment: &mut Assessment) {
    let Group { name, replicas_needed, .. } = group;
    let (here, others): (Vec<&Replica>, Vec<&Replica>) =
        group.replicas.iter().partition(|replica| replica.container == Some(container));
    let Some(master) = group.master() else {
        if group.mode != Mode::MasterSlave {
            assessment.obstacles.push(format!("{name} has no master"));
        }
        return;
    };
    let is_master_here = master.container == Some(container);
    let absence = Absence {
        leaving: &conditions(here.iter().copied()),
        staying_here: &[],
        // A maintenance cannot be confirmed on the chance that a silent replica works, so it counts as down.
        elsewhere: Some(others.iter().copied().filter(|replica| replica.condition.is_some()).collect()),
        needed: *replicas_needed,
        is_elected: group.mode != Mode::MasterSlave,
    };
    let verdict = absence.verdict();
    let reason = if is_master_here && group.mode == Mode::MasterSlave || needs_every_slave(group) {
        NOT_ELECTED
    } else if here.len() >= group.size {
        "it has no replica in another container"
    } else if let StopVerdict::SendsFail { available } = verdict {
        if let Some(absent) = others.iter().find(|it| it.condition.is_some_and(|it| it.is_in_maintenance)) {
            // The cause is the same for all groups of that container, so it is reported once.
            let obstacle = format!(
                "sends need this container while the one on {} is in maintenance, so end that first",
                absent.broker.host()
            );
            if !assessment.obstacles.contains(&obstacle) {
                assessment.obstacles.push(obstacle);
            }
            return;
        }
        return assessment.obstacles.push(format!(
            "{name} needs {replicas_needed} of its replicas for sends, and has {available} elsewhere that are in sync \
             and have a healthy store"
        ));
    } else if verdict == StopVerdict::OnlyCompleteCopy {
        "the other replicas lack data that it has, which their consumers would skip"
    } else if !is_master_here {
        return;
    } else if master.id.is_none() {
        "a Java Controller replaces a master only when it stops"
    } else {
        return assessment.movable.push(name.clone());
    };
    assessment.immovable.insert(name.clone(), reason.to_owned());
}
