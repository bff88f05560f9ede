//! Random reloads of a container with brokers in all HA modes, while stock Java clients send and consume.

use std::path::Path;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use crate::run::ClientProgram;
use crate::server::{Broker, Server, skip_with_java_peer};
use crate::support::raw_connection::RawConnection;
use crate::support::rng::SeededRng;
use crate::support::shell::run_with_config;
use crate::support::{TestResult, broker_table, configuration, free_port, get, member_tables};
use crate::toolchain;

const RELOADS: usize = 50;

/// In a debug build, a scrape takes longer than most reloads.
const RELOADS_PER_SCRAPE: usize = 5;

/// The broker that comes and goes.
const OPTIONAL: &str = "e";

/// One `[[broker]]` table, with the keys that the test changes.
#[derive(Clone)]
struct Table {
    name: &'static str,
    port: u16,
    fixed_lines: String,
    is_present: bool,
    /// Selects the values of a live key, a quota and the weights.
    live: u64,
    /// Selects the value of a key that needs a restart.
    restarting: u64,
}

impl Table {
    fn text(&self) -> String {
        let weight = 1 + self.live % 16;
        format!(
            "{}regionId = \"r{}\"\nlimits.cpu_weight = {weight}\nlimits.io_weight = {weight}\n\
             quota.topic.send_messages_per_second = {}\nsendThreadPoolQueueCapacity = {}\n",
            self.fixed_lines,
            self.live,
            self.live % 2 * 100_000,
            10_000 + self.restarting
        )
    }
}

fn tables(dir: &Path, controller: u16) -> Vec<Table> {
    let table = |name, port, fixed_lines| Table { name, port, fixed_lines, is_present: true, live: 0, restarting: 0 };
    let replica = |name, id: u32, lines: &str| {
        let port = free_port();
        let store = dir.join(format!("{name}-{id}"));
        table(name, port, format!("{}brokerId = {id}\nstorePathRootDir = {store:?}\n{lines}", broker_table(name, port)))
    };
    let controlled = format!(
        "enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:{controller}\"\nallAckInSyncStateSet = true\n"
    );
    let mut tables = vec![
        replica("a", 0, ""),
        replica("b", 0, ""),
        replica("b", 1, "brokerRole = \"SLAVE\"\n"),
        replica("c", 1, &controlled),
        replica("c", 2, &controlled),
        replica(OPTIONAL, 0, ""),
    ];
    let ports = [(); 3].map(|()| free_port());
    tables.extend(ports.into_iter().zip(member_tables("d", &ports, dir)).map(|(port, text)| table("d", port, text)));
    tables
}

/// Changes one or two things, and the order of the tables.
fn mutate(tables: &mut [Table], rng: &mut SeededRng) {
    for _ in 0..rng.within(1..=2) {
        let index = rng.index(tables.len());
        let name = tables[index].name;
        match rng.below(10) {
            0..5 => tables[index].live += 1,
            5..7 => tables[index].restarting += 1,
            7 => tables.iter_mut().filter(|table| table.name == name).for_each(|table| table.restarting += 1),
            _ => tables.iter_mut().filter(|table| table.name == OPTIONAL).for_each(|table| table.is_present ^= true),
        }
        tables.swap(index, rng.index(tables.len()));
    }
}

/// Asserts over `connection` that the broker runs with the values of `table`.
async fn assert_matches(connection: &mut RawConnection, table: &Table) -> TestResult<()> {
    let response = connection.call(&Command { code: request::GET_BROKER_CONFIG, ..Command::default() }).await;
    let response = response.map_err(|error| format!("the connection to {} at {}: {error}", table.name, table.port))?;
    let text = String::from_utf8(response.body.to_bytes().to_vec())?;
    for line in
        [format!("regionId=r{}", table.live), format!("sendThreadPoolQueueCapacity={}", 10_000 + table.restarting)]
    {
        assert!(text.lines().any(|it| it == line), "{} at {} lacks {line}", table.name, table.port);
    }
    Ok(())
}

/// Asserts that no running broker has closed a connection. A restarted broker counts from zero.
async fn assert_brokers_closed_nothing(http: u16) -> TestResult<()> {
    let (_, metrics) = get(([127, 0, 0, 1], http).into(), "/metrics").await?;
    let is_counter = |line: &&str| {
        line.starts_with("mqcontainer_connections_closed_total{") && line.contains("node_type=\"broker\"")
    };
    let is_by_client = |line: &&str| line.contains("reason=\"peer\"") || line.contains("reason=\"io\"");
    let counters: Vec<&str> = metrics.lines().filter(is_counter).filter(|line| !is_by_client(line)).collect();
    assert!(!counters.is_empty() && counters.iter().all(|line| line.ends_with(" 0")), "{counters:#?}");
    Ok(())
}

#[tokio::test]
async fn slow_fifty_random_reloads_lose_no_message_and_no_connection_of_an_unchanged_broker() -> TestResult<()> {
    if skip_with_java_peer() {
        return Ok(());
    }
    let Some(java) = toolchain::java() else { return Ok(()) };
    let mut rng = SeededRng::from_environment();
    let directory = tempfile::tempdir()?;
    let dir = directory.path();
    let [admin, namesrv, http, controller] = [(); 4].map(|()| free_port());
    let text = |tables: &[Table]| {
        let brokers: String = tables.iter().filter(|table| table.is_present).map(Table::text).collect();
        let rest = format!(
            "{brokers}[controller]\ncontrollerDLegerPeers = \"n0-127.0.0.1:{controller}\"\n\
             controllerStorePath = {:?}\n",
            dir.join("controller")
        );
        configuration(dir, admin, namesrv, &rest)
            .replace("127.0.0.1:0", &format!("127.0.0.1:{http}"))
            .replace("[container]\n", "[container]\nmasters.route_wait = \"200ms\"\n")
    };
    let mut tables = tables(dir, controller);
    let masters = ["a", "b", "c", "d", OPTIONAL].map(|name| Broker::new(name, dir)).into();
    let program = Path::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let server = Server::container(program, dir, &text(&tables), http, (&format!("127.0.0.1:{namesrv}"), masters));
    let file = dir.join("container.toml");
    let mut application = ClientProgram::java(java, &server, "Reloads", &[&RELOADS.to_string()]);
    for number in 0..RELOADS {
        application.await_step(&format!("reload {number}"), &[&server]);
        let before = tables.clone();
        mutate(&mut tables, &mut rng);
        // The last reload brings every broker back, so that all messages can be read.
        tables.iter_mut().for_each(|table| table.is_present |= number == RELOADS - 1);
        let mut connections = Vec::new();
        for table in tables.iter().filter(|table| table.is_present) {
            let old = before.iter().find(|old| old.port == table.port).unwrap();
            let mut connection = None;
            if old.is_present && old.restarting == table.restarting {
                assert_matches(connection.insert(connect(old).await?), old).await?;
            }
            connections.push((table, connection));
        }
        std::fs::write(&file, text(&tables))?;
        let exited = run_with_config(&file, "reload --yes --timeout=60s");
        assert!(exited.code == 0, "reload {number}: {exited:#?}\n{}", server.logs());
        for (table, connection) in connections {
            let mut connection = if let Some(kept) = connection { kept } else { connect(table).await? };
            assert_matches(&mut connection, table).await?;
        }
        if number % RELOADS_PER_SCRAPE == RELOADS_PER_SCRAPE - 1 {
            assert_brokers_closed_nothing(http).await?;
        }
        application.confirm_step();
    }
    let output = application.expect_success(&[&server]);
    assert!(output.lines().any(|line| line == "PASS reloads"), "{output}");
    println!("{}", output.lines().find(|line| line.starts_with("FIGURES")).unwrap_or_default());
    Ok(())
}

async fn connect(table: &Table) -> TestResult<RawConnection> {
    RawConnection::connect(&format!("127.0.0.1:{}", table.port)).await
}
