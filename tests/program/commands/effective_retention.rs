//! Tests of how the commands show and guard a retention that comes from a broker's `[archive]` table.

use serde_json::{Value, json};

use super::diagnosis::SKIP_MACHINE_CHECKS;
use super::{FAILED, UNHEALTHY, one_master};
use crate::support::TestResult;

const DAY_MILLIS: i64 = 86_400_000;

fn retention(days: i64, source: &str, is_archived: bool) -> Value {
    json!({ "millis": days * DAY_MILLIS, "source": source, "max_bytes": null, "is_archived": is_archived })
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_show_names_the_retention_in_force_and_its_source() -> TestResult<()> {
    let (_running, shell, _) = one_master("[archive]\nretention = \"7d\"\nuse_reserve_time = true\n").await?;
    for (topic, options, expected, text) in [
        ("plain", "--queues 2", retention(7, "archive_default", true), "7d00h (archive default)"),
        ("reserved", "--attribute reserve.time=240", retention(10, "reserve_time", true), "10d00h (reserve.time)"),
        ("own", "--attribute reserve.time=240 --retention 1d", retention(1, "topic", false), "1d00h (retention.ms)"),
        ("%DLQ%g", "--queues 1", retention(3, "broker", false), "3d00h (fileReservedTime)"),
    ] {
        let created = shell.run(&format!("topic create {topic} {options}"));
        assert_eq!(created.stderr, "");
        let on_broker = &shell.json(&format!("topic show {topic}"))["brokers"][0];
        assert_eq!(on_broker["retention"], expected, "{topic}");
        assert!(on_broker["archived_bytes"] == 0 && on_broker["oldest_stored_at"].is_null(), "{on_broker}");
        let shown = shell.ok(&format!("topic show {topic}"));
        assert!(shown.contains(text), "{shown}");
    }
    shell.ok(&format!("doctor {SKIP_MACHINE_CHECKS}"));

    shell.ok("send plain x --count 4");
    shell.await_messages("plain", 4);
    let first = &shell.json_lines("read plain --count 1")[0];
    let topic = shell.json("topic show plain");
    assert_eq!(topic["oldest_stored_at"], first["stored_at"]);
    assert_eq!(topic["brokers"][0]["oldest_stored_at"], first["stored_at"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lowering_a_default_retention_or_reserve_time_asks() -> TestResult<()> {
    const QUESTION: &str = "lower the retention and remove 0 messages";
    const RISK: &str = "lowers the retention, which removes the older messages for good (0 now)";
    let (_running, shell, _) = one_master("[archive]\nretention = \"7d\"\nuse_reserve_time = true\n").await?;
    let apply = |attributes: &str| {
        let file = format!(r#"topic = [{{ name = "t", queues = 1, attributes = {{ {attributes} }} }}]"#);
        shell.run_with_input("definitions apply -", file.as_bytes())
    };
    shell.ok("topic create t --queues 1");
    shell.run("topic update t --retention 1d").expect(FAILED, QUESTION);
    apply(&format!(r#""retention.ms" = "{DAY_MILLIS}""#)).expect(FAILED, RISK);

    apply(r#""reserve.time" = "480""#).ok();
    shell.run("topic update t --attribute reserve.time=240").expect(FAILED, QUESTION);
    shell.run("topic update t --attribute reserve.time=").expect(FAILED, QUESTION);
    apply("").expect(FAILED, RISK);

    shell.ok("topic update t --retention 1d --yes");
    shell.ok("topic update t --retention none");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_reserve_time_is_reported_until_a_retention_overrides_it() -> TestResult<()> {
    const WARNING: &str = "reserve.time has no effect on a until you set archive.use_reserve_time";
    let (_running, shell, _) = one_master("").await?;
    let doctor = format!("doctor {SKIP_MACHINE_CHECKS}");
    shell.run("topic create t --queues 1 --attribute reserve.time=240").expect(0, WARNING);
    shell.run("topic update t --queues 2").expect(0, WARNING);
    assert_eq!(shell.json("topic show t")["brokers"][0]["retention"], retention(3, "broker", false));
    let report = shell.run(&doctor).expect(UNHEALTHY, "");
    assert!(report.contains("[retention] reserve.time has no effect") && report.contains("1 topic: t\n"), "{report}");

    assert_eq!(shell.run("topic update t --retention 3d").stderr, "");
    shell.ok(&doctor);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_long_retention_asks_with_and_without_a_default() -> TestResult<()> {
    let file = br#"topic = [{ name = "t", queues = 1 }]"#;
    let (_with_default, shell, _) = one_master("[archive]\nretention = \"7d\"\n").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("topic update t --retention 30d");
    shell.run("topic update t --retention none").expect(FAILED, "lower the retention and remove 0 messages");
    shell.run_with_input("definitions apply -", file).expect(FAILED, "older messages for good (0 now)");

    let (_without_default, shell, _) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    let raised = br#"topic = [{ name = "t", queues = 1, attributes = { "retention.ms" = "2592000000" } }]"#;
    shell.run_with_input("definitions apply -", raised).ok();
    shell.run("topic update t --retention none").expect(FAILED, "lower the retention and remove 0 messages");
    Ok(())
}
