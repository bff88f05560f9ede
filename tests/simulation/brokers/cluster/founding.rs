//! The survey that a replica with an elected role runs until it has joined its group. The product's `Survey` decides
//! whether it may found the group. The replicas are listed, as in a cluster file, and no NameServer is asked.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::founding::FoundingFields;
use mqcontainer_quorum::founding::{Founder, QUERY_TIMEOUT, Report, Response, Survey, pause_after};

use super::{Bug, Cluster, Mode};

/// The pause between two rounds once the other replicas have responded, or are no longer awaited.
const SETTLED_PAUSE: Duration = Duration::from_secs(1);

/// Replicas are named by their index, because their addresses may change.
struct Surveyor {
    member: usize,
    replicas: Vec<usize>,
    survey: Survey,
    started_at: i64,
    unanswered_queries: usize,
}

fn query() -> Command {
    Command { code: request::GET_BROKER_EPOCH_CACHE, ..Command::default() }
}

fn report_in(response: &Command) -> Report {
    FoundingFields::decode(&response.ext).unwrap().into()
}

impl<M: Mode> Cluster<M> {
    pub(super) fn begin_survey(&mut self, member: usize) {
        if !self.members[member].config.uses_elections() || self.bug == Some(Bug::FoundWithoutSurvey) {
            return;
        }
        self.running_broker(member).machine.core.ha.set_may_found(false);
        let replicas = self.other_replicas(member);
        let founder = Founder { address: member.to_string(), expected_replicas: replicas.len(), is_restored: false };
        let survey = Survey::new(founder);
        let surveyor = Surveyor { member, replicas, survey, started_at: self.now, unanswered_queries: 0 };
        self.run_survey_round(Rc::new(RefCell::new(surveyor)));
    }

    fn run_survey_round(&mut self, surveyor: Rc<RefCell<Surveyor>>) {
        let (member, replicas) = (surveyor.borrow().member, surveyor.borrow().replicas.clone());
        self.request(member, query(), move |cluster, response| {
            let own = report_in(&response);
            if !own.is_candidate {
                return;
            }
            surveyor.borrow_mut().unanswered_queries = replicas.len();
            cluster.finish_survey_round(&surveyor, own);
            for replica in replicas {
                let (surveyor, address) = (Rc::clone(&surveyor), cluster.processes[replica].address.clone());
                cluster.call(
                    member,
                    (&address, query(), QUERY_TIMEOUT.as_millis() as i64),
                    move |cluster, response| {
                        let response = response.map_or(Response::Silent, |it| Response::Running(report_in(&it)));
                        surveyor.borrow_mut().survey.on_response(replica.to_string(), response);
                        surveyor.borrow_mut().unanswered_queries -= 1;
                        cluster.finish_survey_round(&surveyor, own);
                    },
                );
            }
        });
    }

    /// Passes the survey's decision to the broker, if all queries of the round have ended.
    fn finish_survey_round(&mut self, surveyor: &Rc<RefCell<Surveyor>>, own: Report) {
        let Surveyor { member, ref survey, started_at, unanswered_queries: 0, .. } = *surveyor.borrow() else { return };
        let elapsed = Duration::from_millis((self.now - started_at).unsigned_abs());
        let obstacle = survey.obstacle(own, elapsed);
        self.trace(|| format!("the survey of n{member} finds the obstacle {obstacle:?}"));
        self.running_broker(member).machine.core.ha.set_may_found(obstacle.is_none());
        self.wake(member, 0);
        let is_transient = obstacle.as_ref().is_some_and(|obstacle| obstacle.is_transient());
        self.coverage.record_times("foundings prevented", u64::from(obstacle.is_some() && !is_transient));
        let (pause, surveyor) = (if is_transient { pause_after(elapsed) } else { SETTLED_PAUSE }, Rc::clone(surveyor));
        self.schedule_in(member, pause.as_millis() as i64, move |cluster| cluster.run_survey_round(surveyor));
    }
}
