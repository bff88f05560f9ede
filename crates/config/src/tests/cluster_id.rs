//! Tests of `cluster.id`.

use std::path::Path;

use super::{diagnostic_lines, fake_host, load};
use crate::Config;

const WITHOUT_ID: &str = "[namesrv]\n";
const WITH_ID: &str = "[namesrv]\n[container]\ncluster.id = 'prod'\n";

fn config(text: &str, variable: &str) -> Config {
    load(text, &fake_host(&[], &[("MQCONTAINER_CLUSTER_ID", variable), ("MQCONTAINER_HOST", "a")])).unwrap().0
}

#[test]
fn the_id_comes_from_the_file_or_else_from_the_environment() {
    let cluster_file = "[hosts]\na = { id = 0, address = '10.0.0.1' }\n[namesrv]\nhosts = ['a']\n\
                        [container]\ncluster.id = 'prod'\n";
    for (text, variable, expected) in [
        (WITHOUT_ID, "", None),
        (WITHOUT_ID, "mq.staging", Some("mq.staging")),
        (WITH_ID, "mq.staging", Some("prod")),
        (cluster_file, "", Some("prod")),
    ] {
        assert_eq!(config(text, variable).container.cluster_id.as_deref(), expected, "{text}");
    }
    let java_file = b"brokerName=a\nnamesrvAddr=n:9876\ncluster.id=prod";
    let (standalone, _) = Config::load(Path::new("broker.conf"), java_file, &fake_host(&[], &[])).unwrap();
    assert_eq!(standalone.container.cluster_id.as_deref(), Some("prod"));
}

#[test]
fn an_invalid_id_is_an_error() {
    for id in ["two words".to_owned(), "x".repeat(mqcontainer_env::ClusterId::BYTES_MAX + 1)] {
        let in_file = diagnostic_lines(load(&WITH_ID.replace("prod", &id), &fake_host(&[], &[])));
        assert!(in_file[0].contains("cluster.id = ") && in_file[0].contains("expected"), "{in_file:?}");
        let in_variable = diagnostic_lines(load(WITHOUT_ID, &fake_host(&[], &[("MQCONTAINER_CLUSTER_ID", &id)])));
        assert!(in_variable[0].starts_with("MQCONTAINER_CLUSTER_ID = "), "{in_variable:?}");
    }
}

#[test]
fn adding_or_removing_the_id_waits_for_a_restart() {
    for (running, file) in [(WITHOUT_ID, WITH_ID), (WITH_ID, WITHOUT_ID)] {
        let changes = config(running, "").process_changes_to(&config(file, ""));
        assert!(changes.live.is_empty(), "{changes:?}");
        assert_eq!(changes.pending, ["cluster.id of [container]"]);
    }
}
