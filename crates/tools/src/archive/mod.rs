//! `mqcontainer archive list`, `verify` and `restore`, which need no running broker.
//!
//! A *location* is a broker's directory in the bucket or, without a bucket, the directory `archive` of one store. It
//! holds one archive for each installation that has used it. `store::stored_archive` reads the format.
//!
//! `restore` decides what each store gets (`plan`) before it changes any, and then writes the stores under the marker
//! with which `backup` keeps brokers out of an incomplete store. No command changes anything in a bucket.

mod arguments;
mod list;
mod location;
mod plan;
mod restore;
mod verify;

pub use arguments::Arguments;

use super::backup::Context;
use super::commands::{Error, Outcome, Output};
use arguments::Action;

/// Runs `mqcontainer archive`.
pub fn run(arguments: &Arguments, context: &Context<'_>) -> Result<Outcome, Error> {
    Output::run_command(arguments.json, |out| match &arguments.action {
        Action::List => list::run(&arguments.broker, context, out),
        Action::Verify { id } => verify::run(&arguments.broker, *id, context, out),
        Action::Restore(options) => restore::run(&arguments.broker, options, context, out),
    })
}
