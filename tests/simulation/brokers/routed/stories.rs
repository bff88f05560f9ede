//! Lasting cuts of the links of clients and NameServers. `one_way_cuts.rs` has those between brokers and Controllers.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ids::millis;

use super::{AVAILABLE, Cluster, Held, Mode, Role, Run, registered_master};

/// Longer than a client's timeout and than the invisible time of a popped message.
const SETTLE_MILLIS: i64 = 8_000;
/// The time for which a NameServer keeps a silent broker that has not promised heartbeats.
const EXPIRY_MILLIS: i64 = 120_000;

impl<M: Mode> Run<M> {
    fn master(&self) -> usize {
        registered_master(&self.cluster).unwrap()
    }

    /// Returns the NameServer that the clients ask first.
    fn first_name_server(&self) -> usize {
        self.cluster.processes_with(Role::NameServer)[0]
    }

    /// Kills the master, and starts it again once the group has elected another, if it elects one.
    fn restart_master(&mut self) {
        let master = self.master();
        self.cluster.stop([master]);
        if self.cluster.members[master].config.uses_elections() {
            self.await_success(|run| registered_master(&run.cluster).map(drop).ok_or("there is no master".to_owned()));
        }
        self.cluster.advance(1_000);
        self.cluster.release(master);
    }

    /// Asserts that these requests, or none at all, have succeeded without a response since the last call.
    fn assert_unanswered(&mut self, codes: &[i32]) {
        let unanswered = std::mem::take(&mut self.cluster.network.unanswered_successes);
        let is_expected =
            codes.iter().all(|code| unanswered.contains(code)) && codes.is_empty() == unanswered.is_empty();
        assert!(is_expected, "the successful requests without a response are {unanswered:?} instead of {codes:?}");
    }
}

pub fn cut_clients_from_master<M: Mode>(new_cluster: impl Fn(u64) -> Cluster<M>) {
    let mut run = Run::start(new_cluster(0));
    let clients = run.cluster.processes_with(Role::Client);
    let finish = |run: &mut Run<M>, codes: &[i32], held| {
        run.cluster.advance(SETTLE_MILLIS);
        run.assert_unanswered(codes);
        let before = run.acknowledged();
        assert_ne!(run.verdict(), AVAILABLE);
        assert_eq!(run.acknowledged(), before);
        run.heal(held);
        run.await_recovery();
    };
    // The broker gets the requests long after the clients have given up and repeated them.
    run.cut(&clients, &[run.master()]);
    finish(&mut run, &[], Held::Late);

    // The producer is cut off last, so that the consumers' requests find messages.
    let (master, consumer) = (run.master(), run.clients.consumer);
    run.cut(&[master], &[consumer]);
    run.cluster.advance(SETTLE_MILLIS);
    run.cut(&[master], &clients);
    let codes = [
        request::SEND_MESSAGE_V2,
        request::PULL_MESSAGE,
        request::UPDATE_CONSUMER_OFFSET,
        request::POP_MESSAGE,
        request::ACK_MESSAGE,
    ];
    finish(&mut run, &codes, Held::Lost);
}

pub fn cut_clients_from_name_server<M: Mode>(new_cluster: impl Fn(u64) -> Cluster<M>) {
    for loses_responses in [false, true] {
        let mut run = Run::start(new_cluster(0));
        let (clients, name_server) = (run.cluster.processes_with(Role::Client), [run.first_name_server()]);
        match loses_responses {
            true => run.cut(&name_server, &clients),
            false => run.cut(&clients, &name_server),
        }
        run.cluster.advance(SETTLE_MILLIS);
        run.assert_unanswered(if loses_responses { &[request::GET_ROUTEINFO_BY_TOPIC] } else { &[] });
        run.restart_master();
        run.await_send();
        run.cluster.advance(SETTLE_MILLIS);
        assert_eq!(run.verdict(), AVAILABLE);
        run.heal(Held::Lost);
        run.await_recovery();
    }
}

pub fn cut_brokers_from_name_server<M: Mode>(new_cluster: impl Fn(u64) -> Cluster<M>) {
    let mut run = Run::start(new_cluster(0));
    let (brokers, name_server) = (run.cluster.processes_with(Role::Broker), run.first_name_server());

    // The registrations take effect, so the clients find the next master.
    run.cut(&[name_server], &brokers);
    run.restart_master();
    run.await_send();
    run.cluster.advance(SETTLE_MILLIS);
    assert_eq!(run.verdict(), AVAILABLE);
    run.assert_unanswered(&[request::REGISTER_BROKER]);
    run.heal(Held::Lost);
    run.await_recovery();

    // The NameServer forgets the brokers, and then gets what they have sent before and after the master's restart.
    let group = &run.cluster.members[0].config.group;
    let expiry = if group.acting_master { millis(group.not_active_timeout) } else { EXPIRY_MILLIS };
    run.cut(&brokers, &[name_server]);
    run.cluster.advance(expiry / 2);
    run.restart_master();
    run.cluster.advance(expiry / 2);
    run.await_success(|run| match run.route_at(name_server) {
        route if route.is_empty() => Ok(()),
        route => Err(format!("the NameServer keeps the route {route:?}")),
    });
    assert_eq!(run.verdict(), AVAILABLE);
    run.heal(Held::Late);
    run.await_recovery();
}
