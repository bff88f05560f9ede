//! `mqadmin wipeWritePerm` and `mqadmin addWritePerm`.

use clap::Args;
use mqcontainer_admin::AdminClient;

use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    /// The broker name
    #[arg(short = 'b', long = "brokerName")]
    name: String,
}

pub(super) async fn wipe(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let is_writable = false;
    set(&arguments.name, is_writable, admin, out).await
}

pub(super) async fn add(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let is_writable = true;
    set(&arguments.name, is_writable, admin, out).await
}

async fn set(name: &str, is_writable: bool, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let verb = if is_writable { "add" } else { "wipe" };
    let mut errors = Vec::new();
    for namesrv in admin.namesrvs() {
        let subject = format!("{verb} write perm of broker[{name}] in name server[{namesrv}]");
        match admin.set_write_permission_at(namesrv, name, is_writable).await {
            Ok(topics) => {
                out.line(format!("{subject} OK, {topics}"))?;
                if topics == 0 && !is_writable {
                    out.warn_incomplete(format_args!("NameServer {namesrv} knows no topic of a broker named {name}"));
                }
            }
            Err(error) => {
                out.line(format!("{subject} Failed"))?;
                errors.push(error);
            }
        }
    }
    let failure = if errors.len() == admin.namesrvs().len() { errors.pop() } else { None };
    errors.into_iter().for_each(|error| out.warn_incomplete(error));
    failure.map_or(Ok(()), |error| Err(error.into()))
}
