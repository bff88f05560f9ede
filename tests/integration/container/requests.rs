//! Request coverage: every port serves exactly the codes that the request table in `protocol/requests.rs` lists for it.

use mqcontainer_protocol::codes::{request_name, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::requests::Port;

use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

/// An upper bound for all request codes, including mqcontainer's own.
const CODE_MAX: i32 = 1_000_000;

#[apply(simulated_test!)]
async fn each_port_serves_exactly_the_codes_in_the_request_table() -> TestResult<()> {
    let port = free_port();
    let running = TestContainer::start(&broker_table("a", port)).await?;
    let address = [format!("127.0.0.1:{}", free_port())];
    let controller = crate::container::controllers::start(tempfile::tempdir()?, &address, 0).await?;
    let peer = TestClient::new();
    let ports = [
        (Port::Broker, format!("127.0.0.1:{port}")),
        // The broker's VIP channel.
        (Port::Broker, format!("127.0.0.1:{}", port - 2)),
        (Port::NameServer, running.namesrv.clone()),
        (Port::Container, running.admin.clone()),
        (Port::Controller, address[0].clone()),
    ];
    // `policy` returns the entry of the request table for a code, if this kind of port has one.
    let is_served = |code: i32| ports.iter().any(|(port, _)| port.policy(code).is_some());
    let codes: Vec<i32> = (0..=CODE_MAX).filter(|code| request_name(*code).is_some() || is_served(*code)).collect();
    let mut mismatches = Vec::new();
    for (port, address) in &ports {
        for code in &codes {
            // Most requests fail without a header and body. Any error other than `REQUEST_CODE_NOT_SUPPORTED` still
            // shows that the port has a handler for the code.
            let response = peer.call_any_code(address, Command { code: *code, ..Command::default() }).await?;
            let is_served = response.code != response::REQUEST_CODE_NOT_SUPPORTED;
            if is_served != port.policy(*code).is_some() {
                mismatches.push(format!("{port:?} {code}: {:?}", response.remark));
            }
        }
    }
    assert_eq!(
        mismatches, [""; 0],
        "these codes have a table entry without a handler, or a handler without a table entry"
    );
    running.stop().await;
    controller.stop().await;
    Ok(())
}
