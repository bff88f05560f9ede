//! The commands work with exactly the rights that docs/security/users.md lists for them.

use mqcontainer_protocol::codes::request;

use super::setup::{ACL_V2, AccessFixture, CONTAINER, request_with_fields};
use super::stored_messages::{offset_of, send_back};
use crate::support::{TestResult, paths, send_command, until};

/// Each command with its arguments, in an order in which every one has something to do.
const COMMANDS: [(&str, &str); 16] = [
    ("topic create", "T --queues 1"),
    ("group create", "G"),
    ("send", "T body"),
    ("read", "T"),
    ("topic list", "--json"),
    ("topic show", "T"),
    ("topic update", "T --queues 2 --yes"),
    ("group list", "--json"),
    ("group show", "G"),
    ("group update", "G --max-retries 3"),
    ("group pause", "G"),
    ("group resume", "G"),
    ("group reset", "G --to first --yes"),
    ("dlq resend", "G --mode pull --yes"),
    ("group delete", "G --yes"),
    ("topic delete", "T --yes"),
];

/// Parses a cell such as "Get and Create on `Topic:T`; List on `Group:*`" into resources with their actions.
fn parse_rights(cell: &str) -> Vec<(&str, String)> {
    let rights = cell.split("; ").map(|right| right.split_once(" on ").unwrap());
    let rights = rights.flat_map(|(actions, resources)| {
        let actions = actions.replace(" and ", ",").replace(' ', "");
        resources.split('`').skip(1).step_by(2).map(move |resource| (resource, actions.clone()))
    });
    rights.collect()
}

/// Lets group G consume one message of topic T and make it a dead letter.
async fn consume_one_message(fixture: &AccessFixture) -> TestResult<()> {
    let sent = fixture.operator.call(send_command("T", None, "body".into())).await?;
    let is_readable = async |topic: &str| fixture.shell(CONTAINER, &format!("read {topic}")).stdout.contains("body");
    until("the message is readable", || is_readable("T")).await;
    fixture.operator.call(send_back(offset_of(&sent), "G", "-1")).await?;
    until("the dead letter is readable", || is_readable("%DLQ%G")).await;
    let fields = [("consumerGroup", "G"), ("topic", "T"), ("queueId", "0"), ("commitOffset", "1")];
    fixture.operator.call(request_with_fields(request::UPDATE_CONSUMER_OFFSET, &fields)).await.map(drop)
}

#[apply(simulated_test!)]
async fn each_command_works_with_its_documented_rights() -> TestResult<()> {
    let page = std::fs::read_to_string(paths::repository().join("docs/security/users.md"))?;
    let table = page.lines().skip_while(|line| *line != "| Command | Rights |").skip(2);
    let rows: Vec<_> = table.map_while(|line| line.strip_suffix(" |")?.split_once(" | ")).collect();
    assert_eq!(rows.iter().map(|(commands, _)| commands.matches('`').count() / 2).sum::<usize>(), COMMANDS.len());

    let fixture = AccessFixture::start(ACL_V2, "").await?;
    fixture.shell(CONTAINER, "status --wait 60s --brokers 1").ok();
    let mut failures = Vec::new();
    for (command, arguments) in COMMANDS {
        if command == "send" {
            consume_one_message(&fixture).await?;
        }
        let (_, cell) = rows.iter().find(|(commands, _)| commands.contains(&format!("`{command}`"))).unwrap();
        let (user, rights) = (command.replace(' ', "-"), parse_rights(cell));
        let rights: Vec<_> = rights.iter().map(|(resource, actions)| (*resource, actions.as_str())).collect();
        fixture.add_user(&user, &rights).await?;
        let exited = fixture.shell(&user, &format!("{command} {arguments}"));
        if exited.code != 0 || exited.stderr.contains("no permission") {
            failures.push((command, exited.stderr));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    fixture.stop().await.map(drop)
}
