//! The start commands, such as `mqbroker` and `mqnamesrv`. Each loads the configuration, then prints it or serves until
//! a signal arrives.

use std::collections::BTreeMap;

use mqcontainer_config::advice::Invocation;
use mqcontainer_config::{Config, HostEnv, JavaOptions, JavaServer, LogFile, Warnings};
use mqcontainer_env::{Clock, SystemClock, SystemDisk};
use mqcontainer_observe::{build_info, logs};
use mqcontainer_store::owner;

use crate::container::{self, ProcessOptions};

use super::arguments::{self, Arguments, HELP, PRINT_ALL, PRINT_IMPORTANT};
use super::boot_lines::BootLines;
use super::plan::{Machine, Plan};
use super::{CommandOutcome, Error, server_names};

/// Maximum size of one log file in `~/logs/rocketmqlogs`.
const LOG_FILE_BYTES: u64 = 128 << 20;
/// Number of such files that a server keeps, including the current one.
const LOG_FILES_KEPT: usize = 10;

/// The keys that `-m` prints.
const IMPORTANT_KEYS: &str = "
    aclEnable autoCreateSubscriptionGroup autoCreateTopicEnable brokerClusterName brokerConfigPaths brokerIP1 brokerId
    brokerName brokerRole deleteWhen fileReservedTime flushDiskType listenPort namesrvAddr storePathCommitLog
    storePathRootDir";

pub(super) fn run(
    server: JavaServer,
    raw_arguments: &[String],
    log_filter: Option<&str>,
) -> Result<CommandOutcome, Error> {
    let flags = arguments::flags(server, raw_arguments);
    let arguments = Arguments::parse(flags, raw_arguments)?;
    if arguments.has(HELP) {
        return Ok(CommandOutcome::TextToPrint(arguments::help(server_names(server).command, flags)));
    }
    let machine = Machine { host_name: mqcontainer_env::host_name(), passwd_home: mqcontainer_env::passwd_home() };
    let Plan { options, host_env, mut warnings } =
        Plan::new(server, &arguments, container::host_env(), machine, &SystemDisk)?;
    let (config, config_warnings) = load(&options, &host_env, &mut warnings)?;
    if arguments.has(PRINT_ALL) || arguments.has(PRINT_IMPORTANT) {
        let mut values = effective_values(server, &config);
        values.retain(|key, _| arguments.has(PRINT_ALL) || IMPORTANT_KEYS.split_whitespace().any(|it| it == key));
        return Ok(CommandOutcome::TextToPrint(mqcontainer_config::properties_text(&values)));
    }
    config.check_exposure().map_err(Error::Config)?;
    start_logging(options.server, &config, &host_env, log_filter)?;
    Invocation::of_server(&host_env.current_dir.join(config.main_file()), &SystemDisk).install();
    build_info::log_start();
    warnings.extend(config_warnings.0.iter().map(ToString::to_string));
    for warning in warnings {
        tracing::warn!("{warning}");
    }

    let mut roles = vec![server_names(options.server).role];
    if options.server == JavaServer::Proxy && !config.brokers.is_empty() {
        roles.push(server_names(JavaServer::Broker).role);
    }
    // Boot lines are the messages that Java's servers print once they have started. The container calls `announcer`
    // with the running brokers, and prints the returned lines to stdout.
    let (mut boot_lines, clock) = (BootLines::new(options.server, &config), SystemClock::new());
    let announcer: container::Announcer = Box::new(move |running| {
        let lines = boot_lines.take_due(running, clock.now_millis());
        logs::write_to_file(&lines);
        lines
    });
    let process = ProcessOptions { roles, announcer: Some(announcer), program: None };
    Ok(CommandOutcome::ServerEnded(container::run_with_options(config, host_env, process)))
}

/// Loads the configuration. `brokerName` defaults to the host name, but a Docker container gets a new host name
/// whenever it is recreated. A broker without `brokerName` therefore keeps the name that is recorded in its store, and
/// a warning is added to `warnings` if that name differs from the default.
fn load(options: &JavaOptions, host_env: &HostEnv, warnings: &mut Vec<String>) -> Result<(Config, Warnings), Error> {
    let loaded = Config::load_java(options, host_env).map_err(Error::Config)?;
    let [broker] = loaded.0.brokers.as_slice() else { return Ok(loaded) };
    // The ownership marker is a file in the store that names the broker to which the store belongs.
    let marker = owner::read_marker(&SystemDisk, &broker.store.root);
    let Some(marker) = marker.filter(|marker| marker.broker != broker.identity.name) else { return Ok(loaded) };
    // Load again with the stored broker name in place of the host name. This changes nothing if the configuration file
    // sets `brokerName`.
    let renamed = Config::load_java(&JavaOptions { host_name: marker.broker.clone(), ..options.clone() }, host_env);
    let matches_store = |renamed: &mqcontainer_config::Broker| {
        renamed.identity.name == marker.broker && renamed.store.root == broker.store.root
    };
    let Some(renamed) = renamed.ok().filter(|(config, _)| config.brokers.iter().all(matches_store)) else {
        return Ok(loaded);
    };
    warnings.push(format!(
        "brokerName is not set and the host name has changed, so the broker keeps the name {} from its store",
        marker.broker
    ));
    Ok(renamed)
}

/// Starts logging to the log file that the configuration names. If it names none, the log goes to stderr and also to
/// the file that Java's server would write.
fn start_logging(server: JavaServer, config: &Config, host_env: &HostEnv, filter: Option<&str>) -> Result<(), Error> {
    let env_filter = (host_env.var)("RUST_LOG");
    if let Some(file) = &config.container.log {
        return Ok(logs::start_with_optional_file(Some(file), filter, env_filter.as_deref())?);
    }
    let path = host_env.home().join("logs/rocketmqlogs").join(server_names(server).log_file);
    let java_log_file = LogFile { path, size: LOG_FILE_BYTES, files: LOG_FILES_KEPT };
    Ok(logs::start_with_copy(&java_log_file, filter, env_filter.as_deref())?)
}

/// Returns the configuration keys and values of the server that the command starts, without secrets.
fn effective_values(server: JavaServer, config: &Config) -> BTreeMap<String, String> {
    let values = match server {
        JavaServer::NameServer => config.namesrv.as_ref().map(mqcontainer_config::Namesrv::effective),
        JavaServer::Controller => config.controller.as_ref().map(mqcontainer_config::Controller::effective),
        JavaServer::Proxy => config.proxy.as_ref().map(mqcontainer_config::Proxy::effective),
        JavaServer::Container => Some(config.container.effective()),
        JavaServer::Broker => config.brokers.first().map(|broker| {
            let mut values = broker.effective();
            values.insert("namesrvAddr".to_owned(), config.container.namesrv_addrs.join(";"));
            values
        }),
    };
    values.unwrap_or_default()
}
