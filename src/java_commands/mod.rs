//! Java's server commands as subcommands: `mqnamesrv`, `mqbroker`, `mqproxy`, `mqcontroller`, `mqbrokercontainer` and
//! `mqshutdown`. The scripts of the same names in `deploy/bin` are thin wrappers around these subcommands.
//!
//! ```text
//! arguments ----------+
//! system_properties --+--> plan --> config::JavaOptions --> start: print the configuration, or run the container
//! conf_dir, home_dir -+                                       '--> boot_lines, on stdout and in the log file
//! ```
//!
//! `plan` works out which configuration a command asks for, and `boot_lines` are the success messages that Java prints
//! at startup. Parsing and planning do no I/O: they see the host through `HostEnv` and `conf_dir::Directories`.

pub mod arguments;
mod boot_lines;
mod conf_dir;
mod home_dir;
mod plan;
mod shutdown;
mod start;
mod system_properties;

use std::ffi::OsString;
use std::io;

use mqcontainer_config::{HostEnv, JavaServer};
use mqcontainer_env::SystemDisk;
use mqcontainer_observe::logs;

use crate::container::{self, Outcome};

/// Java's server commands.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Start a NameServer, like Java's mqnamesrv
    Mqnamesrv(RawArguments),
    /// Start a broker, like Java's mqbroker
    Mqbroker(RawArguments),
    /// Start a Proxy, like Java's mqproxy
    Mqproxy(RawArguments),
    /// Start a Controller, like Java's mqcontroller
    Mqcontroller(RawArguments),
    /// Start a container of brokers, like Java's mqbrokercontainer
    Mqbrokercontainer(RawArguments),
    /// Stop the servers that one of these commands started, like Java's mqshutdown
    Mqshutdown(RawArguments),
}

// The arguments of a Java command. clap passes them on unparsed, because it cannot express Java's options, such as
// `-pc`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct RawArguments {
    /// The arguments of Java's command; -h lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
    words: Vec<OsString>,
}

/// How a command ended.
pub(crate) enum CommandOutcome {
    /// The command produced this text for stdout.
    TextToPrint(String),
    /// The command ran a server, which has now ended.
    ServerEnded(Outcome),
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}; -h lists the options")]
    Arguments(#[from] arguments::Error),
    #[error("the argument {0:?} is not UTF-8")]
    NotUtf8(OsString),
    #[error("{0}")]
    Config(mqcontainer_config::Errors),
    #[error(transparent)]
    ConfDir(#[from] conf_dir::AmbiguousMountError),
    #[error(transparent)]
    Log(#[from] logs::Error),
    #[error("name the server to stop: {0}")]
    UnknownRole(String),
    #[error("No {0} running.")]
    NotRunning(&'static str),
    #[error("the running servers cannot be found or signalled: {0}")]
    Processes(#[from] io::Error),
}

/// Runs `command`. `log_filter` is the value of `--log`.
pub(crate) fn run(command: Command, log_filter: Option<&str>) -> Result<CommandOutcome, Error> {
    let (server, RawArguments { words }) = match command {
        Command::Mqnamesrv(words) => (Some(JavaServer::NameServer), words),
        Command::Mqbroker(words) => (Some(JavaServer::Broker), words),
        Command::Mqproxy(words) => (Some(JavaServer::Proxy), words),
        Command::Mqcontroller(words) => (Some(JavaServer::Controller), words),
        Command::Mqbrokercontainer(words) => (Some(JavaServer::Container), words),
        Command::Mqshutdown(words) => (None, words),
    };
    let words: Vec<String> =
        words.into_iter().map(OsString::into_string).collect::<Result<_, _>>().map_err(Error::NotUtf8)?;
    match server {
        Some(server) => start::run(server, &words, log_filter),
        None => shutdown::run(&words).map(CommandOutcome::TextToPrint),
    }
}

/// Returns the host environment for `mqadmin`, with variables overridden by system properties.
///
/// A deployment written for the official Docker image may mount the credentials file outside ROCKETMQ_HOME, for example
/// as `rocketmq-5.3.1/conf/tools.yml` (see `conf_dir.rs`). ROCKETMQ_HOME is then set to that versioned directory.
pub(crate) fn mqadmin_host_env() -> Result<HostEnv, Error> {
    Ok(plan::with_mounted_tools_file(container::host_env().with_variables_from_properties(), &SystemDisk)?)
}

/// The names under which Java knows one kind of server.
struct ServerNames {
    command: &'static str,
    /// The argument with which `mqshutdown` stops this kind of server.
    role: &'static str,
    /// The file in `~/logs/rocketmqlogs`.
    log_file: &'static str,
}

const SERVERS: [JavaServer; 5] =
    [JavaServer::Broker, JavaServer::NameServer, JavaServer::Controller, JavaServer::Proxy, JavaServer::Container];

fn server_names(server: JavaServer) -> ServerNames {
    let (command, role, log_file) = match server {
        JavaServer::NameServer => ("mqnamesrv", "namesrv", "namesrv.log"),
        JavaServer::Broker => ("mqbroker", "broker", "broker.log"),
        JavaServer::Proxy => ("mqproxy", "proxy", "proxy.log"),
        JavaServer::Controller => ("mqcontroller", "controller", "controller.log"),
        JavaServer::Container => ("mqbrokercontainer", "brokerContainer", "broker.log"),
    };
    ServerNames { command, role, log_file }
}

#[cfg(test)]
mod tests;
