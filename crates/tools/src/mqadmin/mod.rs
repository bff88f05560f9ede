//! `mqcontainer mqadmin`: the commands of Java's `mqadmin` that scripts use, with Java's options and output layout.
//!
//! ```text
//! words --> command_line (Java's option syntax) --> Command --> one file per command --> AdminClient
//!                                                      ^
//!             environment (JAVA_OPT, NAMESRV_ADDR, conf/tools.yml)
//! ```
//!
//! Stdout has only what Java's tool would print there. Errors, warnings and notes go to stderr, and unlike in Java a
//! failure has a non-zero exit code.

mod broker_config;
mod brokers;
mod cluster_list;
mod command_line;
mod consumer_progress;
mod container;
mod controller;
mod delete_expired_commit_log;
mod delete_topic;
mod environment;
mod java_format;
mod send_message;
mod topic_list;
mod topic_route;
mod topic_status;
mod unsupported_commands;
mod update_sub_group;
mod update_topic;
mod values;
mod write_permission;

use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use mqcontainer_config::HostEnv;

use super::commands::{Error, Outcome, on_all_brokers, run_connected};
use super::durations::parse_duration;

/// Run a command of Java's mqadmin, such as updateTopic or clusterList
#[derive(Args)]
#[command(disable_help_flag = true)]
pub struct Arguments {
    /// The command and its options; "mqadmin help" lists the commands
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl Arguments {
    /// Parses the command-line arguments as Java's tool would.
    ///
    /// # Errors
    /// The arguments are invalid, name a command that only Java's tool has, or request help.
    pub fn parse(&self) -> Result<Invocation, clap::Error> {
        command_line::parse(&self.words)
    }
}

/// Run a command of Java's mqadmin, with the same options and output
///
/// Command names may be in any letter case. Requests are signed with the credentials in $ROCKETMQ_HOME/conf/tools.yml,
/// and the -Dtls.* options in JAVA_OPT and JAVA_OPT_EXT apply.
#[derive(Parser)]
#[command(name = "mqadmin", bin_name = "mqadmin")]
pub struct Invocation {
    #[command(subcommand)]
    command: Command,
    /// NameServer addresses, separated by ";" [env: NAMESRV_ADDR] [default: 127.0.0.1:9876]
    #[arg(short, long = "namesrvAddr", global = true, value_name = "HOST:PORT", display_order = 100)]
    namesrv: Option<String>,
    /// Time limit for each request; Java's tool does not have this option
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    #[arg(display_order = 101)]
    timeout: Duration,
}

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
enum Command {
    /// Create a topic, or replace its settings
    UpdateTopic(update_topic::Arguments),
    /// Delete a topic with its messages, without confirmation
    DeleteTopic(delete_topic::Arguments),
    /// Create a consumer group, or replace its settings
    UpdateSubGroup(update_sub_group::Arguments),
    /// List the brokers with their load
    ClusterList(cluster_list::Arguments),
    /// List all topics
    TopicList(topic_list::Arguments),
    /// Show the route of a topic
    TopicRoute(topic_route::Arguments),
    /// Show the offsets of a topic's queues
    TopicStatus(topic_status::Arguments),
    /// Show the lag of one consumer group by queue, or of all groups
    ConsumerProgress(consumer_progress::Arguments),
    /// Send one message
    SendMessage(send_message::Arguments),
    /// Show the configuration of brokers
    GetBrokerConfig(broker_config::GetArguments),
    /// Change one configuration key of running brokers
    UpdateBrokerConfig(broker_config::UpdateArguments),
    /// Delete the expired commit log files of masters and slaves now
    DeleteExpiredCommitLog(delete_expired_commit_log::Arguments),
    /// Remove the write permission of a broker name from the routes
    WipeWritePerm(write_permission::Arguments),
    /// Restore the write permission of a broker name in the routes
    AddWritePerm(write_permission::Arguments),
    /// Show the master and the SyncStateSet that the Controller knows
    GetSyncStateSet(controller::SyncStateSetArguments),
    /// Make a replica the master, in Controller mode
    ElectMaster(controller::ElectArguments),
    /// Remove replicas or a whole broker name from the Controller
    CleanBrokerMetadata(controller::CleanArguments),
    /// Start a broker in a running container
    AddBroker(container::AddArguments),
    /// Stop a broker of a running container, and keep its store
    RemoveBroker(container::RemoveArguments),
}

impl Invocation {
    /// Runs the command.
    ///
    /// # Errors
    /// The command failed. The caller prints the error, after escaping its control characters.
    pub fn run(self, host: &HostEnv) -> Result<Outcome, Error> {
        let (connection, warnings) = environment::connection(self.namesrv, self.timeout, host)?;
        let is_json = false;
        run_connected(&connection, is_json, async |admin, out| {
            for warning in warnings {
                out.note(format_args!("warning: {warning}"));
            }
            match self.command {
                Command::UpdateTopic(arguments) => on_all_brokers(update_topic::run, arguments, admin, out).await,
                Command::DeleteTopic(arguments) => on_all_brokers(delete_topic::run, arguments, admin, out).await,
                Command::UpdateSubGroup(arguments) => {
                    on_all_brokers(update_sub_group::run, arguments, admin, out).await
                }
                Command::ClusterList(arguments) => cluster_list::run(arguments, admin, out).await,
                Command::TopicList(arguments) => topic_list::run(arguments, admin, out).await,
                Command::TopicRoute(arguments) => topic_route::run(arguments, admin, out).await,
                Command::TopicStatus(arguments) => topic_status::run(arguments, admin, out).await,
                Command::ConsumerProgress(arguments) => consumer_progress::run(arguments, admin, out).await,
                Command::SendMessage(arguments) => send_message::run(arguments, admin, out).await,
                Command::GetBrokerConfig(arguments) => broker_config::get(arguments, admin, out).await,
                Command::UpdateBrokerConfig(arguments) => {
                    on_all_brokers(broker_config::update, arguments, admin, out).await
                }
                Command::DeleteExpiredCommitLog(arguments) => {
                    on_all_brokers(delete_expired_commit_log::run, arguments, admin, out).await
                }
                Command::WipeWritePerm(arguments) => write_permission::wipe(arguments, admin, out).await,
                Command::AddWritePerm(arguments) => write_permission::add(arguments, admin, out).await,
                Command::GetSyncStateSet(arguments) => controller::sync_state_set(arguments, admin, out).await,
                Command::ElectMaster(arguments) => controller::elect(arguments, admin, out).await,
                Command::CleanBrokerMetadata(arguments) => controller::clean(arguments, admin, out).await,
                Command::AddBroker(arguments) => container::add(arguments, admin, out).await,
                Command::RemoveBroker(arguments) => container::remove(arguments, admin, out).await,
            }
        })
    }
}
