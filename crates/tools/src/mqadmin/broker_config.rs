//! `mqadmin getBrokerConfig` and `mqadmin updateBrokerConfig`.

use clap::Args;
use mqcontainer_admin::{AdminClient, Broker};

use super::brokers::{self, BrokerSelection};
use super::values;
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct GetArguments {
    #[command(flatten)]
    brokers: BrokerSelection,
}

#[derive(Args)]
pub(super) struct UpdateArguments {
    #[command(flatten)]
    brokers: BrokerSelection,
    /// With -c, whether to change the slaves too [default: false]
    #[arg(short = 'a', long = "updateAllBroker", value_name = "BOOL", value_parser = values::boolean)]
    includes_slaves: Option<bool>,
    /// The configuration key
    #[arg(short, long)]
    key: String,
    /// The new value
    #[arg(short, long)]
    value: String,
}

pub(super) async fn get(arguments: GetArguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let brokers = arguments.brokers.masters_and_slaves(admin, out).await?;
    for (broker, config) in
        brokers::request_each(&brokers, out, async |broker| admin.broker_config(broker).await).await?
    {
        let title =
            if arguments.brokers.address.is_some() { broker.address.clone() } else { role_title(broker, &brokers) };
        out.line(format!("============{title}============"))?;
        config.iter().try_for_each(|(key, value)| out.line(format!("{key:50}=  {value}")))?;
        out.line("")?;
    }
    Ok(())
}

/// Returns the heading above the configuration of `broker`: its address and role and, for a slave, the address of its
/// master in `cluster`.
fn role_title(broker: &Broker, cluster: &[Broker]) -> String {
    if broker.is_master() {
        return format!("Master: {}", broker.address);
    }
    let master = cluster.iter().find(|other| other.is_master() && other.name == broker.name);
    format!("My Master: {}=====Slave: {}", master.map_or("NO_MASTER", |master| &master.address), broker.address)
}

pub(super) async fn update(arguments: UpdateArguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let brokers = match arguments.includes_slaves {
        Some(true) => arguments.brokers.masters_and_slaves(admin, out).await?,
        _ => arguments.brokers.masters(admin, out).await?,
    };
    let update = async |broker: &Broker| admin.update_broker_config(broker, &arguments.key, &arguments.value).await;
    for (broker, remark) in brokers::request_each(&brokers, out, update).await? {
        out.line(format!("update broker config success, {}", broker.address))?;
        if let Some(remark) = remark {
            out.note(format_args!("note: {broker}: {remark}"));
        }
    }
    Ok(())
}
