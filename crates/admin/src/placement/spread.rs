//! Plans an even spread of the elected masters over the containers. A configured preference takes precedence, and
//! nothing moves if the spread is as even as it can be.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mqcontainer_protocol::body::maintenance::MasterMove;

use super::{Group, Mode, Replica};

/// A handover from the master of a group to another replica.
#[derive(Clone, Copy, Debug)]
pub struct Move<'a> {
    pub group: &'a Group,
    pub from: &'a Replica,
    pub to: &'a Replica,
}

impl Move<'_> {
    pub fn describe(&self) -> MasterMove {
        MasterMove {
            name: self.group.name.clone(),
            from: self.from.broker.address.clone(),
            to: self.to.broker.address.clone(),
            error: self.to.failed_link.clone(),
        }
    }
}

/// The containers in which one group can have its master.
struct Choice<'a> {
    group: &'a Group,
    master: &'a Replica,
    /// The best replica in each of those containers.
    candidates: BTreeMap<i64, &'a Replica>,
    current: i64,
    planned: i64,
}

impl<'a> Choice<'a> {
    fn new(group: &'a Group) -> Option<Choice<'a>> {
        let master = group.master().filter(|_| group.mode != Mode::MasterSlave)?;
        let current = master.container?;
        let mut candidates = BTreeMap::new();
        if master.id.is_some() && !group.has_conflicting_preferences {
            let eligible = || group.replicas.iter().filter(|replica| group.may_lead(replica).is_ok());
            let best = eligible().map(|replica| replica.priority).min();
            // The master comes first, so it is kept if its container has several replicas.
            for replica in eligible().filter(|replica| Some(replica.priority) == best && replica.id.is_some()) {
                if let Some(container) = replica.container {
                    candidates.entry(container).or_insert(replica);
                }
            }
        }
        let other = candidates.keys().next().filter(|_| !candidates.contains_key(&current));
        let planned = other.copied().unwrap_or(current);
        Some(Choice { group, master, candidates, current, planned })
    }
}

/// Returns the moves that make the spread even.
pub fn plan(groups: &[Group]) -> Vec<Move<'_>> {
    let moves = balance(groups).into_iter().filter_map(|Choice { group, master, candidates, planned, .. }| {
        Some(Move { group, from: master, to: candidates.get(&planned).copied()? })
    });
    moves.filter(|it| it.from.broker != it.to.broker).collect()
}

/// Returns the number of masters in each container, the largest first, if [`plan`] would make them more even.
pub(crate) fn uneven_counts(groups: &[Group]) -> Option<Vec<usize>> {
    let choices = balance(groups);
    let sorted = |container: fn(&Choice<'_>) -> i64| {
        let mut counts = Vec::from_iter(count_masters(&choices, container).into_values());
        counts.sort_by_key(|count| Reverse(*count));
        counts
    };
    Some(sorted(|choice| choice.current)).filter(|current| *current > sorted(|choice| choice.planned))
}

fn count_masters(choices: &[Choice<'_>], container: fn(&Choice<'_>) -> i64) -> BTreeMap<i64, usize> {
    let containers = choices.iter().flat_map(|choice| choice.candidates.keys().chain([&choice.current]));
    let mut counts: BTreeMap<i64, usize> = containers.map(|container| (*container, 0)).collect();
    choices.iter().for_each(|choice| *counts.entry(container(choice)).or_default() += 1);
    counts
}

fn balance(groups: &[Group]) -> Vec<Choice<'_>> {
    let mut choices: Vec<Choice<'_>> = groups.iter().filter_map(Choice::new).collect();
    // Each round lowers the sum of the squared counts, so the loop ends.
    loop {
        let counts = count_masters(&choices, |choice| choice.planned);
        let mut busiest_first = Vec::from_iter(counts.keys().copied());
        busiest_first.sort_by_key(|container| Reverse(counts[container]));
        let Some(chain) = busiest_first.into_iter().find_map(|source| find_chain(&choices, &counts, source)) else {
            return choices;
        };
        chain.into_iter().for_each(|Link { choice, to }| choices[choice].planned = to);
    }
}

/// One move in a chain: the index of a [`Choice`], and its new container.
#[derive(Clone, Copy)]
struct Link {
    choice: usize,
    to: i64,
}

/// Finds the shortest chain of moves from `source` to the container with the fewest masters that it can reach, if that
/// has at least two fewer. A chain has several links if the two containers share no group.
fn find_chain(choices: &[Choice<'_>], counts: &BTreeMap<i64, usize>, source: i64) -> Option<Vec<Link>> {
    let mut best = None;
    let mut limit = counts[&source].checked_sub(1).filter(|limit| counts.values().any(|count| count < limit))?;
    let mut seen = BTreeSet::from([source]);
    let mut chains = VecDeque::from([Vec::<Link>::new()]);
    while let Some(chain) = chains.pop_front() {
        let end = chain.last().map_or(source, |link| link.to);
        let mut here = Vec::from_iter((0..choices.len()).filter(|index| choices[*index].planned == end));
        // A master that moves anyway can go elsewhere without a further handover.
        here.sort_by_key(|index| choices[*index].current == end);
        for choice in here {
            for &to in choices[choice].candidates.keys().filter(|to| seen.insert(**to)) {
                chains.push_back([&chain[..], &[Link { choice, to }]].concat());
            }
        }
        if counts[&end] < limit {
            limit = counts[&end];
            best = Some(chain);
        }
    }
    best
}
