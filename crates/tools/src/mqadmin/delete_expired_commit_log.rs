//! `mqadmin deleteExpiredCommitLog`.

use clap::Args;
use mqcontainer_admin::AdminClient;

use super::brokers::{self, BrokerSelection};
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    /// The address of one broker; it takes precedence over -c
    #[arg(short = 'b', long = "brokerAddr", value_name = "HOST:PORT")]
    address: Option<String>,
    /// The cluster [default: all]
    #[arg(short, long)]
    cluster: Option<String>,
}

pub(super) async fn run(
    Arguments { address, cluster }: Arguments,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let brokers = BrokerSelection { address, cluster }.masters_and_slaves(admin, out).await?;
    brokers::request_each(&brokers, out, async |broker| admin.delete_expired_commit_log(broker).await).await?;
    out.line("success")
}
