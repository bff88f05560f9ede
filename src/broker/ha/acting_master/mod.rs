//! The part a broker plays in its group: joining, serving as master or slave, acting for a master that is gone (Java:
//! `BrokerController.isIsolated`, `BrokerPreOnlineService`, `changeSpecialServiceStatus`).
//!
//! ```text
//!                 enableSlaveActingMaster, totalReplicas > 1
//! start ----------------------------------------------------> joining --(joining/)----> online
//!    \-- any other broker ---------------------------------------------------------------^
//!
//! online slave:  plain <--- members without a smaller id / with one ---> acting
//! ```
//!
//! A joining broker is not registered and refuses what would make it differ from the others; it tells and answers where logs are.
//! An acting slave takes no messages either: it gives them out, locks queues, and has what comes due of the delay levels stored by
//! another master (`Action::Escape`). Who acts is no vote: each slave looks at the members its NameServers name, so for a moment there
//! may be two, which costs messages that come twice and loses none. A master that is back has its slaves step back first (stepping_back.rs).
//!
//! Invariants: a broker that has left joining does not go back; a master never acts; a joining broker delivers nothing; a master that
//! joins lets no follower in, and begins no epoch, before it has what its followers have.

use crate::broker::pull::handler::master_is_back;
use crate::protocol::ids::{BrokerId, Moment};

use super::Leadership;
use super::member_group::{Members, Presence};
use crate::broker::engine::action::Action;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::scheduled::Schedule;
use handler::step_down::SteppedBack;
use known_slaves::{Memory, Slaves};
use pre_online::{Awaited, Joining};

/// Whether a broker of this configuration takes part only after it has joined (Java: `BrokerController` isolates it then).
#[must_use]
pub fn joins(config: &crate::config::Broker) -> bool {
    config.dledger.is_none()
        && config.group.acting_master
        && !config.group.skip_pre_online
        && config.replication.total > 1
}

/// What a broker knows of its group and of its own part.
#[derive(Debug, Default)]
pub struct Part {
    joining: Option<Joining>,
    /// When joining goes on by itself.
    next_step: Option<Moment>,
    /// Where the member takes requests that was asked last.
    asked: String,
    members: Option<Members>,
    /// A master that joins has begun its epoch.
    has_epoch: bool,
    acting: bool,
    /// Its master is taking over.
    stepped_back: Option<SteppedBack>,
    pub(super) presence: Option<Presence>,
    /// The slaves of a master.
    pub(crate) slaves: Memory,
}

impl Part {
    /// Of a broker that has just started; a master with the slaves that it had, and those it waits for.
    pub(crate) fn new(config: &crate::config::Broker, (known, awaited): (&Slaves, Option<&Slaves>)) -> Part {
        let awaited = Awaited { slaves: awaited.cloned().unwrap_or_default(), unnamed: !joins(config) };
        let waits = joins(config) || awaited.slaves != Slaves::default();
        let joining = waits.then(|| Joining::new(config.identity.id, awaited));
        Part { joining, slaves: Memory::new(known.clone()), ..Part::default() }
    }

    /// Whether it takes part only after what [`joining`] does.
    pub(crate) fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Tells the container, if that is news.
    pub(crate) fn present(&mut self, presence: Presence, actions: &mut Vec<Action>) {
        if self.presence.as_ref() != Some(&presence) {
            self.presence = Some(presence.clone());
            actions.push(Action::Present(presence));
        }
    }

    /// Whether it acts for its master.
    pub(crate) fn is_acting(&self) -> bool {
        self.acting
    }

    /// Living members, this one counted; `None` as long as no NameServer has named them.
    fn alive(&self, own: BrokerId) -> Option<usize> {
        self.members.as_ref().map(|Members(members)| members.len() + usize::from(!members.contains_key(&own)))
    }

    /// Whether the NameServers know a master.
    fn has_master(&self) -> bool {
        self.members.as_ref().is_some_and(|Members(members)| members.contains_key(&BrokerId::MASTER))
    }
}

impl Leadership {
    /// The other members, as the NameServers know them.
    pub(crate) fn other_members(&self, turn: &Turn) -> Vec<String> {
        let others = self.part.members.iter().flat_map(|Members(members)| members);
        others.filter(|(id, _)| **id != turn.identity.id).map(|(_, address)| address.clone()).collect()
    }

    /// Whether it takes part.
    #[must_use]
    pub fn presence(&self) -> Presence {
        if let Some(waits_for) = self.replica().and_then(|replica| replica.waits_for()) {
            return Presence::Joining { waits_for };
        }
        match (&self.part.joining, &self.part.presence) {
            (None, _) => match &self.replicas.apart {
                Some(reason) => Presence::Apart { reason: reason.clone() },
                None => Presence::Online,
            },
            (Some(_), Some(presence)) => presence.clone(),
            (Some(_), None) => Presence::Joining { waits_for: "its start".to_owned() },
        }
    }

    /// Whether messages that come due leave their delay levels here: at the master, or at the slave that acts for it.
    pub(crate) fn delivers(&self, turn: &Turn) -> bool {
        !self.part.is_joining() && (!turn.is_slave() || self.part.is_acting()) && !self.is_fenced(turn)
    }

    /// Whether a consumer that finds nothing here can ask the master.
    pub(crate) fn master_is_there(&self, turn: &Turn) -> bool {
        match turn.config.group.acting_master {
            true => self.part.has_master(),
            false => self.replicas.following.is_some(),
        }
    }

    /// Living members, this one counted.
    pub(crate) fn alive(&self, turn: &Turn) -> usize {
        self.part.alive(turn.identity.id).unwrap_or(turn.config.replication.total as usize)
    }
}

/// The NameServers have said who is there.
pub(crate) fn members_named(
    consumption: &mut Consumption,
    schedule: &mut Schedule,
    leadership: &mut Leadership,
    turn: &Turn,
    members: Members,
    actions: &mut Vec<Action>,
) {
    leadership.others_named(turn, &members, actions);
    if !turn.config.group.acting_master {
        return;
    }
    let had_master = leadership.part.has_master();
    leadership.part.members = Some(members);
    review(schedule, leadership, turn);
    if turn.is_slave() && !had_master && leadership.part.has_master() {
        leadership.part.stepped_back = None;
        master_is_back(consumption, actions);
    }
}

/// Begins to act, or ends it.
fn review(schedule: &mut Schedule, leadership: &mut Leadership, turn: &Turn) {
    let own = turn.identity.id;
    let smaller = |Members(members): &Members| members.keys().any(|id| *id < own);
    let acts = turn.config.group.acting_master
        && turn.is_slave()
        && !leadership.part.is_joining()
        && leadership.part.members.as_ref().is_some_and(|members| !smaller(members));
    if acts == leadership.part.acting {
        return;
    }
    leadership.part.acting = acts;
    let broker = &turn.identity;
    if acts {
        tracing::warn!(%broker, "acts for its master, which the NameServers do not know any more");
        resume_delays(schedule, leadership, turn);
    } else {
        tracing::info!(%broker, "acts no more, a broker with a smaller id is there");
    }
}

/// The positions of the delay levels come from another broker, whose queues may be longer.
pub(crate) fn resume_delays(schedule: &mut Schedule, leadership: &Leadership, turn: &Turn) {
    let (view, acts) = (&turn.view, leadership.others_may_have_more(turn));
    schedule.delays.resume(turn.time, acts, |queue| {
        let range = view.queue_range(crate::protocol::topic_name::SCHEDULE, queue);
        (range.min, range.max)
    });
}

pub mod escape;
pub(crate) mod handler;
pub(crate) mod known_slaves;
pub(crate) mod pre_online;
#[cfg(test)]
mod tests;
