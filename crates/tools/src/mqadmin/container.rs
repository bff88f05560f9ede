//! `mqadmin addBroker` and `mqadmin removeBroker`.

use clap::Args;
use mqcontainer_admin::AdminClient;

use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct AddArguments {
    /// The admin port of the container
    #[arg(short, long = "brokerContainerAddr", value_name = "HOST:PORT")]
    container: String,
    /// The broker's .conf file on the container's host
    #[arg(short = 'b', long = "brokerConfigPath", value_name = "FILE")]
    config_path: String,
}

#[derive(Args)]
pub(super) struct RemoveArguments {
    /// The admin port of the container
    #[arg(short, long = "brokerContainerAddr", value_name = "HOST:PORT")]
    container: String,
    /// The broker; the id of a DLedger member is the number in its name
    #[arg(short = 'b', long = "brokerIdentity", value_name = "CLUSTER:NAME:ID", value_parser = parse_identity)]
    identity: BrokerIdentity,
}

#[derive(Clone)]
struct BrokerIdentity {
    cluster: String,
    name: String,
    id: i64,
}

fn parse_identity(text: &str) -> Result<BrokerIdentity, &'static str> {
    const EXPECTED: &str = "expected CLUSTER:NAME:ID, such as DefaultCluster:broker-a:0";
    let parts: Vec<&str> = text.split(':').map(str::trim).collect();
    let [cluster, name, id] = parts[..] else { return Err(EXPECTED) };
    Ok(BrokerIdentity { cluster: cluster.to_owned(), name: name.to_owned(), id: id.parse().map_err(|_| EXPECTED)? })
}

pub(super) async fn add(arguments: AddArguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let AddArguments { container, config_path } = arguments;
    let remark = admin.add_broker(&container, &config_path).await?;
    out.note_remark(remark);
    out.line(format!("add broker to {container} success"))
}

pub(super) async fn remove(arguments: RemoveArguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let RemoveArguments { container, identity } = arguments;
    let remark = admin.remove_broker(&container, &identity.cluster, &identity.name, identity.id).await?;
    out.note_remark(remark);
    out.line(format!("remove broker from {container} success"))
}
