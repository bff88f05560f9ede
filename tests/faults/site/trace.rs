//! The procedure of `docs/operations/tracing.md` on three secured nodes under load.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendBackRequest;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::message_id;
use serde_json::Value;

use super::{BROKER_NAMES, Site};
use crate::support::{TestResult, pull_command, send_command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_is_found_in_every_ha_mode() -> TestResult<()> {
    let mut site = Site::new()?;
    site.start();
    site.change("topic create t --queues 1");
    site.change("group create billing");
    let load = site.start_load(0, "load");
    load.advance().await;
    let client = site.client();
    let masters = client.route(&site.namesrvs[0], "t").await?;
    assert_eq!(masters.len(), BROKER_NAMES.len());
    for (name, master) in masters {
        let keys = format!("KEYS\u{1}order-{name}\u{2}");
        let sent = client.call(&master, send_command("t", Some(&keys), "poison".into())).await?;
        let mut pull = pull_command("t", QueueOffset(0));
        pull.ext.set("consumerGroup", "billing");
        client.call(&master, pull).await?;
        let (_, offset) = sent.ext.get("msgId").and_then(message_id::decode).ok_or("no offset id")?;
        let mut give_up = Command { code: request::CONSUMER_SEND_MSG_BACK, ..Command::default() };
        SendBackRequest { offset, group: "billing", delay_level: -1, ..Default::default() }.encode(&mut give_up.ext);
        client.call(&master, give_up).await?;

        let trace: Value = serde_json::from_str(&site.shell(&format!("trace t --key order-{name} --json")).ok())?;
        let billing = &trace["groups"]["billing"];
        assert_eq!([&billing["state"], &billing["copies"][1]["broker"]], ["dead_letter", &name], "{trace:#}");
    }
    load.stop().await;
    Ok(())
}
