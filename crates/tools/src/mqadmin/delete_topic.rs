//! `mqadmin deleteTopic`.

use clap::Args;
use mqcontainer_admin::AdminClient;

use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The cluster
    #[arg(short, long = "clusterName")]
    cluster: String,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Arguments { topic, cluster } = arguments;
    let deletion = admin.delete_topic_in_cluster(&topic, &cluster).await?;
    // `deletion.value` lists the masters that have deleted the topic. If none has, `into_complete` fails the command
    // with the first error. If some have and there are also errors, the errors are printed as warnings instead.
    if deletion.value.is_empty() || deletion.errors.is_empty() {
        deletion.into_complete()?;
        out.line(format!("delete topic [{topic}] from cluster [{cluster}] success."))?;
        return out.line(format!("delete topic [{topic}] from NameServer success."));
    }
    out.warn_and_take_value(deletion);
    Ok(())
}
