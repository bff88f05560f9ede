use std::time::Duration;

use mqcontainer_protocol::body::reload::{Action, Reload, State, Step};
use mqcontainer_protocol::body::restart::{HostState, Readiness, RestartCheck};

use super::plan::{HostPlan, Plan, PlannedRestart, laggard};

fn reload(action: Action, risks: &[&str]) -> Reload {
    let risks = risks.iter().map(|risk| (*risk).to_owned()).collect();
    let step = Step { action, target: "orders".into(), changes: Vec::new(), risks, state: State::Planned, note: None };
    Reload { steps: vec![step], ..Reload::default() }
}

fn host(name: &str, action: Action, state: HostState) -> HostPlan {
    HostPlan { name: name.to_owned(), state, reload: reload(action, &[]), restart: None }
}

fn state(readiness: Readiness) -> HostState {
    HostState { servers: [("orders".to_owned(), readiness)].into(), ..HostState::default() }
}

#[test]
fn impaired_hosts_come_first_and_removals_last() {
    let hosts = vec![
        host("leaving", Action::Remove, HostState::default()),
        host("joining", Action::Add, HostState::default()),
        host("master", Action::Update, HostState { masters: 1, ..HostState::default() }),
        host("slave", Action::Update, HostState::default()),
        host("maintained", Action::Update, HostState { is_in_maintenance: true, ..HostState::default() }),
        host("failed", Action::Restart, state(Readiness::Failed(String::new()))),
    ];
    let mut plan = Plan { hosts, ..Plan::default() };
    plan.sort();
    let order = Vec::from_iter(plan.hosts.iter().map(|host| host.name.as_str()));
    assert_eq!(order, ["failed", "maintained", "slave", "master", "joining", "leaving"]);
}

#[test]
fn a_confirmation_covers_fewer_steps_and_risks_but_no_others() {
    let mut shown = host("a", Action::Restart, HostState::default());
    shown.reload = reload(Action::Restart, &["seen"]);
    assert_eq!(shown.surprise_in(&Reload::default()), None);
    assert_eq!(shown.surprise_in(&reload(Action::Restart, &[])), None);
    assert_eq!(shown.surprise_in(&reload(Action::Restart, &["new"])).unwrap(), "restart orders [risk: new]");
    assert_eq!(shown.surprise_in(&reload(Action::Remove, &[])).unwrap(), "remove orders");
}

#[test]
fn the_first_restart_waits_for_clients_if_another_host_may_just_have_restarted() {
    let settled = |name| host(name, Action::Update, HostState::default());
    let restarting = |name| {
        let check = RestartCheck { rejoin_wait_millis: 35_000, ..RestartCheck::default() };
        let restart = PlannedRestart { check, risks: Vec::new(), obstacles: Vec::new(), is_done: false };
        HostPlan { restart: Some(restart), ..settled(name) }
    };
    let wait = |hosts| Plan { hosts, ..Plan::default() }.first_rejoin_wait();
    assert_eq!(wait(vec![restarting("a"), restarting("b")]), Duration::ZERO);
    assert_eq!(wait(vec![settled("a"), restarting("b")]), Duration::from_secs(35));
}

#[test]
fn a_waiting_replica_counts_only_if_its_group_works() {
    let waiting = state(Readiness::Waiting("catching up".to_owned()));
    assert_eq!(laggard(&waiting, &state(Readiness::Ready)), Some("catching up"));
    assert_eq!(laggard(&waiting, &waiting), None);
    assert_eq!(laggard(&waiting, &HostState::default()), None);
}
