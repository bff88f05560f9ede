//! Tests with a scripted DNS and a manual clock. They open no socket.

use std::future::{pending, ready};
use std::io::ErrorKind;

use futures_util::FutureExt;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct ManualClock(Mutex<Duration>);

impl Clock for ManualClock {
    fn now_millis(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        *self.0.lock()
    }
}

/// A resolver whose lookups hang until the test answers them.
struct Fixture {
    resolver: Resolver,
    clock: Arc<ManualClock>,
    answers: crossbeam_channel::Sender<io::Result<Vec<SocketAddr>>>,
}

impl Fixture {
    fn new() -> Fixture {
        let (answers, receiver) = crossbeam_channel::bounded(1);
        let clock = Arc::new(ManualClock::default());
        let look_up = Arc::new(move |_: &str| receiver.recv().unwrap_or_else(|_| outage()));
        Fixture { resolver: Resolver { look_up, clock: clock.clone(), state: Arc::default() }, clock, answers }
    }

    /// Starts with `peer` at `address(1)`.
    async fn with_known_peer() -> Fixture {
        let fixture = Fixture::new();
        fixture.resolver.prefetch("peer:1");
        fixture.answer(Ok(vec![address(1)])).await;
        fixture.advance(SECOND);
        fixture
    }

    fn advance(&self, time: Duration) {
        *self.clock.0.lock() += time;
    }

    /// Completes the running lookup of `peer`.
    async fn answer(&self, answer: io::Result<Vec<SocketAddr>>) {
        let mut name = self.resolver.state.lock().names["peer"].subscribe();
        assert!(name.borrow().is_looking_up());
        self.answers.send(answer).unwrap();
        name.wait_for(|name| !name.is_looking_up()).await.unwrap();
    }

    async fn resolve(&self) -> Vec<SocketAddr> {
        self.resolver.resolve("peer:80").await.unwrap()
    }

    async fn refusal(&self) -> ErrorKind {
        let refuse = |_| ready(io::Result::<()>::Err(ErrorKind::ConnectionRefused.into()));
        self.resolver.connect("peer:80", refuse).await.unwrap_err().kind()
    }

    /// Lets a second pass, and completes a new lookup of `peer`.
    async fn look_up(&self, answer: io::Result<Vec<SocketAddr>>) {
        self.advance(SECOND);
        self.resolver.refresh("peer", Duration::ZERO).unwrap();
        self.answer(answer).await;
    }

    /// Returns whether a server that listens at `address` would get a connection.
    async fn reaches(&self, address: &str) -> bool {
        self.resolver.connect(address, |_| ready(Ok(()))).await.is_ok()
    }
}

fn address(host: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, host], 80))
}

fn outage() -> io::Result<Vec<SocketAddr>> {
    Err(io::Error::other("outage"))
}

fn denial() -> io::Result<Vec<SocketAddr>> {
    Err(io::Error::other("failed to lookup address information: Name or service not known"))
}

#[tokio::test]
async fn a_hanging_or_failing_lookup_leaves_the_last_addresses_and_is_counted() {
    let fixture = Fixture::with_known_peer().await;
    assert_eq!(fixture.resolve().await, [address(1)]);
    fixture.advance(SECOND);
    assert_eq!(fixture.resolve().now_or_never(), Some(vec![address(1)]));
    assert_eq!(fixture.resolver.stats(), ResolverStats { failed_lookups: 0, failing_names: 1 });
    fixture.answer(outage()).await;
    assert_eq!(fixture.resolve().await, [address(1)]);
    assert_eq!(fixture.resolver.stats(), ResolverStats { failed_lookups: 1, failing_names: 1 });
    fixture.advance(60 * SECOND);
    assert_eq!(fixture.resolver.stats().failing_names, 0, "the name is no longer in use");
}

#[tokio::test]
async fn the_first_connection_after_a_move_gets_the_new_address() {
    let fixture = Fixture::with_known_peer().await;
    let mut resolving = Box::pin(fixture.resolve());
    assert_eq!(resolving.as_mut().now_or_never(), None);
    fixture.answer(Ok(vec![address(2)])).await;
    assert_eq!(resolving.await, [address(2)]);
}

#[tokio::test]
async fn a_lookup_outlives_its_caller() {
    let fixture = Fixture::new();
    assert_eq!(fixture.resolve().now_or_never(), None);
    assert!(fixture.resolver.is_unresolved("peer:80"));
    fixture.answer(Ok(vec![address(1)])).await;
    assert_eq!(fixture.resolve().now_or_never(), Some(vec![address(1)]));
}

#[tokio::test]
async fn a_name_that_never_resolved_fails_with_the_cause() {
    let fixture = Fixture::new();
    fixture.answers.send(outage()).unwrap();
    assert_eq!(fixture.resolver.resolve("peer:80").await.unwrap_err().to_string(), "cannot resolve peer: outage");
}

#[tokio::test]
async fn ip_addresses_and_malformed_addresses_need_no_lookup() {
    let Fixture { resolver, .. } = Fixture::new();
    for (text, expected) in [("127.0.0.1:1", "127.0.0.1:1"), ("[::1]:1", "[::1]:1"), ("0:0:0:0:0:0:0:1:1", "[::1]:1")] {
        assert_eq!(resolver.resolve(text).await.unwrap(), [expected.parse().unwrap()]);
    }
    for text in ["", "peer", "peer:", "peer:65536"] {
        assert_eq!(resolver.resolve(text).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    assert!(resolver.state.lock().names.is_empty());
}

#[tokio::test]
async fn a_refusal_proves_nothing_once_the_peer_may_have_moved() {
    let fixture = Fixture::with_known_peer().await;
    assert_eq!(fixture.refusal().await, ErrorKind::ConnectionRefused);
    fixture.advance(SECOND);
    assert_eq!(fixture.refusal().await, ErrorKind::Other);
    fixture.resolver.connect("peer:80", |_| ready(Ok(()))).await.unwrap();
    assert_eq!(fixture.refusal().await, ErrorKind::ConnectionRefused);
    fixture.advance(SECOND);
    fixture.answer(Ok(vec![address(1)])).await;
    assert_eq!(fixture.refusal().await, ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn a_lost_port_of_a_deleted_name_is_left_alone_until_the_name_returns() {
    let fixture = Fixture::with_known_peer().await;
    fixture.look_up(denial()).await;
    assert!(fixture.reaches("peer:80").await, "a running server needs no name");
    for _ in 0..2 {
        assert_eq!(fixture.refusal().await, ErrorKind::ConnectionRefused);
    }
    for answer in [denial(), outage()] {
        fixture.look_up(answer).await;
        assert!(!fixture.reaches("peer:80").await);
        assert!(fixture.reaches("peer:81").await, "one broker's stop must not cut off its neighbors");
    }
    fixture.look_up(Ok(vec![address(1)])).await;
    assert!(fixture.reaches("peer:80").await);
}

#[tokio::test]
async fn all_addresses_of_a_name_stay_known_until_both_it_and_its_server_are_gone() {
    let fixture = Fixture::with_known_peer().await;
    fixture.look_up(Ok(vec![address(1), address(2)])).await;
    fixture.resolve().await;
    for answer in [outage(), denial()] {
        fixture.look_up(answer).await;
        assert_eq!(fixture.resolver.known_addresses("peer:80"), [1, 2].map(|host| address(host).ip()));
    }
    fixture.refusal().await;
    fixture.advance(SECOND);
    assert!(fixture.resolver.known_addresses("peer:80").is_empty());
}

#[tokio::test]
async fn a_host_without_a_port_is_known_until_its_name_and_its_last_server_are_gone() {
    let fixture = Fixture::with_known_peer().await;
    let is_known = || !fixture.resolver.known_addresses("peer:0").is_empty();
    fixture.look_up(outage()).await;
    assert!(is_known());
    fixture.look_up(denial()).await;
    assert!(!is_known(), "no server has ever been known there");
    assert!(fixture.reaches("peer:81").await);
    fixture.refusal().await;
    fixture.look_up(denial()).await;
    assert!(is_known(), "one broker's stop must not lock out its neighbors");
    assert_eq!(fixture.resolver.servers_of_deleted_name("peer:0"), ["peer:81"]);

    let refuse = |_| ready(io::Result::<()>::Err(ErrorKind::ConnectionRefused.into()));
    fixture.resolver.connect("peer:81", refuse).await.unwrap_err();
    fixture.look_up(denial()).await;
    assert!(!is_known());
    fixture.look_up(Ok(vec![address(1)])).await;
    assert!(is_known() && fixture.resolver.servers_of_deleted_name("peer:0").is_empty());
}

#[tokio::test]
async fn a_lost_port_is_still_tried_while_dns_does_not_answer() {
    let fixture = Fixture::with_known_peer().await;
    fixture.refusal().await;
    fixture.look_up(outage()).await;
    assert!(fixture.reaches("peer:80").await);
}

#[tokio::test]
async fn a_port_that_was_lost_long_before_its_name_is_tried() {
    for (pause, is_tried) in [(SECOND, false), (60 * SECOND, true)] {
        let fixture = Fixture::with_known_peer().await;
        fixture.refusal().await;
        fixture.advance(pause);
        fixture.look_up(Ok(vec![address(1)])).await;
        fixture.look_up(denial()).await;
        assert_eq!(fixture.reaches("peer:80").await, is_tried);
    }
}

#[tokio::test]
async fn a_host_that_has_returned_under_its_name_is_tried_on_all_ports() {
    let fixture = Fixture::with_known_peer().await;
    fixture.look_up(Ok(vec![address(1)])).await;
    fixture.refusal().await;
    assert!(fixture.reaches("peer:81").await);
    fixture.look_up(denial()).await;
    assert!(fixture.reaches("peer:80").await);
}

#[tokio::test]
async fn an_attempt_that_times_out_loses_its_port_and_a_cancelled_one_does_not() {
    for (wait, is_tried) in [(SECOND, false), (SECOND / 100, true)] {
        let fixture = Fixture::with_known_peer().await;
        fixture.look_up(denial()).await;
        let mut connecting = Box::pin(fixture.resolver.connect("peer:80", |_| pending::<io::Result<()>>()));
        assert!(connecting.as_mut().now_or_never().is_none());
        fixture.advance(wait);
        drop(connecting);
        fixture.look_up(denial()).await;
        assert_eq!(fixture.reaches("peer:80").await, is_tried);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_addresses_do_not_hide_the_last_one() {
    for count in [2, 3, 20] {
        let attempt = |to| async move { if to == address(count) { Ok(to) } else { pending().await } };
        let connecting = attempts::first_success((1..=count).map(address).collect(), attempt);
        assert_eq!(tokio::time::timeout(SECOND, connecting).await.unwrap().unwrap(), address(count));
    }
}

#[tokio::test]
async fn a_name_refuses_only_if_all_its_usable_addresses_do() {
    use ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    for (first, second, expected) in [
        (HostUnreachable, ConnectionRefused, HostUnreachable),
        (ConnectionRefused, HostUnreachable, HostUnreachable),
        (ConnectionRefused, NetworkUnreachable, ConnectionRefused),
    ] {
        let attempt = |to| ready(io::Result::<()>::Err(if to == address(1) { first } else { second }.into()));
        assert_eq!(attempts::first_success(vec![address(1), address(2)], attempt).await.unwrap_err().kind(), expected);
    }
}

#[test]
fn only_changes_are_logged() {
    let (mut name, mut now) = (Name::default(), Duration::ZERO);
    for (seconds, answer, expected) in [
        (0, Ok(vec![address(1)]), None),
        (0, outage(), Some(Transition::Failing("outage".to_owned()))),
        (0, outage(), None),
        (0, Ok(vec![address(1)]), Some(Transition::Recovered)),
        (0, Ok(vec![address(2)]), Some(Transition::Moved)),
        (2, Ok(vec![address(2)]), Some(Transition::Failing("the lookup took 2.0s".to_owned()))),
    ] {
        assert!(name.start_lookup_if_due(now, Duration::ZERO));
        now += seconds * SECOND;
        assert_eq!(name.on_answer(now, answer), expected);
    }
}

#[tokio::test]
async fn names_and_threads_are_limited() {
    let fixture = Fixture::with_known_peer().await;
    (0..=NAMES_MAX).for_each(|index| fixture.resolver.prefetch(&format!("host{index}:80")));
    let state = fixture.resolver.state.lock();
    assert_eq!((state.names.len(), state.threads), (NAMES_MAX, THREADS_MAX));
    assert!(!state.names.contains_key("peer"));
}
