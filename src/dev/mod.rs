//! `mqcontainer dev`: a throw-away container for development and tests. It embeds an ordinary container, whose
//! configuration is `preset.toml`.
//!
//! All files are in one new temporary directory, which is the only thing that it ever removes. It catches the stop
//! signals before it creates that directory.

mod addresses;
mod child;
mod definitions;
mod preset;
mod signals;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use clap::Args;
use mqcontainer_admin::definitions::Document;
use mqcontainer_env::TemporaryDir;
use mqcontainer_observe::logs;

use self::addresses::Addresses;
pub(crate) use self::addresses::enclosing_config;
pub(crate) use self::child::exit_like;
use self::preset::Ports;
use self::signals::StopSignals;
use crate::container::{Container, NotReady, StartError};

/// Few threads suffice, and many instances may run at once.
const WORKER_THREADS: usize = 2;

const EXAMPLES: &str = "\
Examples:
  mqcontainer dev --namesrv-port 9876 --grpc-port 8081
  mqcontainer dev --topic orders --topic payments:fifo -- mvn test";

/// Run a throw-away broker for development and tests
///
/// Starts a broker, a NameServer, a Proxy and the status page on free loopback ports. Every message type and filter works
/// without setup. The store is a new directory in TMPDIR, which is removed at the end.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Create this topic first; can be repeated. TYPE is normal, fifo, delay, transaction, priority or lite
    #[arg(long = "topic", value_name = "NAME[:TYPE]", value_delimiter = ',')]
    topics: Vec<String>,
    /// Create the topics and groups of this file first; it has the format of "definitions export"
    #[arg(long, value_name = "FILE")]
    definitions: Option<PathBuf>,
    /// Start groups with this prefix at the end, and delete them when idle; can be repeated
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', value_parser = preset::group_prefix)]
    expiring_groups: Vec<String>,
    /// Print the addresses as one line of JSON when the broker is ready
    #[arg(long)]
    json: bool,
    /// The port of the NameServer, for remoting clients [default: a free one]
    #[arg(long, value_name = "PORT")]
    namesrv_port: Option<u16>,
    /// The port of the Proxy, for gRPC clients [default: a free one]
    #[arg(long, value_name = "PORT")]
    grpc_port: Option<u16>,
    /// The port of the status page and the metrics [default: a free one]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Run this command with NAMESRV_ADDR, ROCKETMQ_ENDPOINTS and MQCONTAINER_URL set, then stop and return its exit code
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The reason why `dev` itself failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot create the store: {0}; set TMPDIR to a writable directory")]
    Store(io::Error),
    #[error("cannot get a port: {0}")]
    Ports(io::Error),
    #[error("the ports or TMPDIR cannot be used: {0}")]
    Config(#[from] mqcontainer_config::Errors),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("the broker did not start: {0}")]
    NotReady(#[from] NotReady),
    #[error("the broker did not register with its NameServer; --log info shows why")]
    NotRegistered,
    #[error("{0}")]
    Definitions(String),
    #[error("cannot create the definitions: {0}")]
    Admin(#[from] mqcontainer_admin::Error),
    #[error("cannot print the addresses: {0}")]
    Output(io::Error),
    #[error("cannot stop or wait for the command: {0}")]
    Command(io::Error),
}

/// Runs the container until the user's command ends or a signal arrives, and returns the status for `exit_like`.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitStatus, Error> {
    let documents = definitions::read(arguments)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(WORKER_THREADS).enable_all().build();
    let runtime = runtime.map_err(StartError::Threads)?;
    let result = runtime.block_on(async {
        let mut signals = StopSignals::listen().map_err(StartError::Threads)?;
        let temporary = TemporaryDir::new("mqcontainer-dev").map_err(Error::Store)?;
        // The command may change its working directory.
        let dir = std::path::absolute(temporary.path().join("data")).map_err(Error::Store)?;
        let ports = Ports::reserve(arguments).map_err(Error::Ports)?;
        let addresses = Addresses::new(&ports, preset::write(&dir, &ports, arguments).map_err(Error::Store)?);
        let container = Container::launch(preset::load(&addresses.config)?).await?;
        let result = serve(&container, arguments, &documents, &addresses, &mut signals).await;
        // A running broker could create files while the directory is being removed.
        container.settled().await;
        container.stop().await;
        result
    });
    runtime.shutdown_background();
    result
}

async fn serve(
    container: &Container,
    arguments: &Arguments,
    documents: &[Document],
    addresses: &Addresses,
    signals: &mut StopSignals,
) -> Result<ExitStatus, Error> {
    let preparation = async {
        container.settled().await;
        container.ready().await?;
        definitions::create(documents, &addresses.namesrv).await
    };
    tokio::select! {
        biased;
        signal = signals.recv() => return Ok(child::interrupted_by(signal)),
        result = preparation => result?,
    }
    logs::flush();
    announce(arguments, addresses).map_err(Error::Output)?;
    let Some((program, program_arguments)) = arguments.command.split_first() else {
        signals.recv().await;
        return Ok(ExitStatus::default());
    };
    let mut command = Command::new(program);
    addresses.set_environment(command.args(program_arguments));
    child::run(&mut command, signals).await.map_err(Error::Command)
}

/// Reports that the container is ready. Without `--json`, a command has stdout to itself.
fn announce(arguments: &Arguments, addresses: &Addresses) -> io::Result<()> {
    let text = match arguments {
        Arguments { json: true, .. } => serde_json::to_string(addresses)?,
        Arguments { command, .. } if command.is_empty() => addresses.to_string(),
        _ => return Ok(()),
    };
    io::stdout().write_all(format!("{text}\n").as_bytes())
}
