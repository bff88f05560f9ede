//! Checks of the alert rules and of the `/metrics` output. `promtool check metrics` must parse the output and report only
//! the findings in `promtool.txt`.
//!
//! That file is promtool's report on the series of revision ae101f9. Their names come from Java or are already in use,
//! so they cannot change. A new series must not add a finding.

use std::io::{Seek, Write};
use std::process::Command;

use mqcontainer_observe::catalogue::{self, Kind, Scope};
use mqcontainer_observe::exposition::{Buckets, Exposition, Format, OwnerLabels, ScrapeResponse};
use mqcontainer_observe::recorder::ProcessMetrics;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command as Request;

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, until};
use crate::toolchain;

/// Returns the lines of promtool's report that are not in `promtool.txt`, including parse errors.
fn new_findings(response: &[u8]) -> TestResult<Vec<String>> {
    let mut input = tempfile::tempfile()?;
    input.write_all(response)?;
    input.rewind()?;
    let output = Command::new("promtool").args(["check", "metrics"]).stdin(input).output()?;
    let report = String::from_utf8([output.stdout, output.stderr].concat())?;
    assert!(output.status.success() || !report.is_empty(), "promtool failed without a report: {}", output.status);
    let is_known = |line: &str| include_str!("promtool.txt").lines().any(|known| known == line);
    Ok(report.lines().filter(|line| !is_known(line)).map(str::to_owned).collect())
}

#[test]
fn alerts_fire_and_resolve_for_given_series() -> TestResult<()> {
    if !toolchain::is_installed("promtool", "--version") {
        return Ok(());
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/alert_rules.yml");
    let output = Command::new("promtool").args(["test", "rules", file]).output()?;
    assert!(output.status.success(), "{}", String::from_utf8([output.stdout, output.stderr].concat())?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promtool_reports_nothing_new_about_a_container() -> TestResult<()> {
    if !toolchain::is_installed("promtool", "--version") {
        return Ok(());
    }
    let (dir, [broker, controller, proxy]) = (tempfile::tempdir()?, [(); 3].map(|()| free_port()));
    let tables = format!(
        "{}[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{controller}\"\ncontrollerStorePath = \"{}\"\n\
         [proxy]\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {proxy}\nremotingListenPort = 0\n",
        broker_table("a", broker),
        dir.path().join("controller").display()
    );
    let (running, client) = (TestContainer::start_in(dir, &tables, |env| env).await?, TestClient::new());
    client.send(&format!("127.0.0.1:{broker}"), "T", "m").await?;
    let metadata = Request { code: request::CONTROLLER_GET_METADATA_INFO, ..Request::default() };
    client.call_any_code(&format!("127.0.0.1:{controller}"), metadata).await?;
    // Wait for one series from each source: a histogram from the process-wide metrics recorder, a histogram from a
    // broker, and a series from the Proxy.
    let expected =
        ["\nrequest_latency_microseconds_bucket{", "\nrocketmq_message_size_bucket{", "\nrocketmq_proxy_up{"];
    until("the response has every kind of series", || async {
        running
            .http_get("/metrics")
            .await
            .is_ok_and(|(_, response)| expected.iter().all(|name| response.contains(name)))
    })
    .await;
    let (_, response) = running.http_get("/metrics").await?;
    assert_eq!(new_findings(response.as_bytes())?, [""; 0]);
    running.stop().await;
    Ok(())
}

/// The catalogue lists every metric that mqcontainer can export. This test lints one made-up sample of each.
#[test]
fn promtool_reports_nothing_new_about_any_series_of_the_catalogue() -> TestResult<()> {
    if !toolchain::is_installed("promtool", "--version") {
        return Ok(());
    }
    let every_family = |exposition: &mut Exposition| {
        // These labels identify the broker that a series belongs to.
        let owner = OwnerLabels::new(["cluster", "broker", "a", "0", "ASYNC_MASTER"]);
        for family in catalogue::ALL {
            let (owner, labels) = ((family.scope != Scope::Process).then_some(&owner), family.labels);
            match family.kind {
                Kind::Histogram => {
                    exposition.add_histogram(
                        family,
                        owner,
                        labels,
                        Buckets { bounds: &[1], counts: &[1, 0], sum: 1.0 },
                    );
                }
                Kind::Counter | Kind::Gauge => exposition.add(family, owner, labels, 1.0),
            }
        }
    };
    let response = ScrapeResponse::new(Format::Text, &ProcessMetrics::default(), vec![Box::new(every_family)]);
    let response: Vec<u8> = response.flatten().collect();
    assert_eq!(new_findings(&response)?, [""; 0]);
    for invalid in
        ["# HELP new_milliseconds Wrong unit.\n# TYPE new_milliseconds gauge\nnew_milliseconds 1\n", "unclosed{ 1\n"]
    {
        assert!(!new_findings(&[&response, invalid.as_bytes()].concat())?.is_empty(), "{invalid}");
    }
    Ok(())
}
