//! What a NameServer remembers of the brokers and topics that are gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqcontainer::admin::AdminClient;
use mqcontainer_env::Clock;
use mqcontainer_namesrv::Settings;
use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::command::Command;

use super::harness::{Harness, registration_body, request};
use crate::support::clock;
use crate::support::until;

/// A clock whose monotonic time can skip hours.
struct SkippingClock {
    clock: Arc<dyn Clock>,
    skipped_hours: AtomicU64,
}

impl Clock for SkippingClock {
    fn now_millis(&self) -> i64 {
        self.clock.now_millis()
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic() + Duration::from_secs(3600 * self.skipped_hours.load(Ordering::SeqCst))
    }
}

/// Builds the registration of broker `name`. `extra` holds further header fields.
fn registration(name: &str, id: &str, version: i64, topics: &[&str], extra: &[(&str, &str)]) -> Command {
    let address = format!("{name}:{id}");
    let fields = [
        ("clusterName", "c"),
        ("brokerName", name),
        ("brokerId", id),
        ("brokerAddr", &address),
        ("haServerAddr", "h:1"),
    ];
    let body = registration_body(version, topics).encode().into();
    Command { body, ..request(code::REGISTER_BROKER, &[&fields[..], extra].concat()) }
}

/// Returns the first word of the error of a query for all brokers, which is the name of the first missing broker.
async fn first_missing(admin: &AdminClient) -> Option<String> {
    let error = admin.brokers_to_query().await.err()?.to_string();
    error.split_once(" is missing").map(|(name, _)| name.to_owned())
}

#[apply(simulated_test!)]
async fn a_broker_that_times_out_is_missing_for_a_week_even_if_it_was_drained_or_another_name_server_is_new() {
    let clock = Arc::new(SkippingClock { clock: clock::current(), skipped_hours: AtomicU64::new(0) });
    let mut harness = Harness::new();
    harness.env.clock = clock.clone();
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let settings = Settings { scan_interval: Duration::from_millis(20), ..Settings::default() };
    let server = harness.start_name_server(homes[0].path(), 0, settings).await;
    let new_server = harness.start_name_server(homes[1].path(), 0, Settings::default()).await;
    let admin = AdminClient::new(&server.address.to_string());
    let until_first_missing = async |admin: &AdminClient, name: &str| {
        until(name, || async { first_missing(admin).await.as_deref() == Some(name) }).await;
    };

    harness.call(&server, registration("a", "0", 1, &["T", "U"], &[])).await;
    harness.call(&server, request(code::WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", "a")])).await;
    clock.skipped_hours.store(1, Ordering::SeqCst);
    until_first_missing(&admin, "a").await;
    until_first_missing(&AdminClient::new(&format!("{};{}", server.address, new_server.address)), "a").await;
    // Java's tools get the response that they know.
    let plain = harness.call_formatted(&server, request(code::GET_BROKER_CLUSTER_INFO, &[])).await;
    assert_eq!(plain, r#"0 | {"brokerAddrTable":{},"clusterAddrTable":{}}"#);

    harness.call(&server, registration("b", "0", 1, &["T", "U"], &[])).await;
    clock.skipped_hours.store(7 * 24 - 1, Ordering::SeqCst);
    until_first_missing(&admin, "a").await;
    clock.skipped_hours.store(7 * 24, Ordering::SeqCst);
    until_first_missing(&admin, "b").await;
}

#[apply(simulated_test!)]
async fn only_the_complete_registration_of_a_master_removes_routes() {
    const COMPLETE: [(&str, &str); 2] = [("listsAllTopics", "true"), ("enableActingMaster", "false")];
    let harness = Harness::new();
    let home = tempfile::tempdir().unwrap();
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let admin = AdminClient::new(&server.address.to_string());
    let topics_after = async |registration: Command| {
        assert_eq!(harness.call(&server, registration).await.code, 0);
        Vec::from_iter(admin.topic_names().await.unwrap()).concat()
    };
    assert_eq!(topics_after(registration("a", "1", 1, &["T", "U", "V"], &COMPLETE)).await, "TUV");
    assert_eq!(topics_after(registration("a", "1", 2, &["T", "U"], &COMPLETE)).await, "TUV");
    assert_eq!(topics_after(registration("a", "0", 3, &["T", "U"], &[])).await, "TUV");
    assert_eq!(topics_after(registration("b", "0", 1, &["U", "W"], &COMPLETE)).await, "TUVW");
    assert_eq!(topics_after(registration("a", "0", 4, &["T", "X"], &COMPLETE)).await, "TUWX");
}

#[apply(simulated_test!)]
async fn a_lack_of_brokers_is_retryable_but_an_invalid_name_is_not() {
    let harness = Harness::new();
    let home = tempfile::tempdir().unwrap();
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let admin = AdminClient::new(&server.address.to_string());

    let failure = admin.delete_group("billing").await.err().unwrap();
    assert!(failure.is_retryable(), "{failure}");
    let refusal = admin.producer("no spaces").await.err().unwrap();
    assert!(!refusal.is_retryable(), "{refusal}");
}
