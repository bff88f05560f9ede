//! `mqcontainer completions` and `mqcontainer man`, which are generated from the definition of the command line.

use std::path::PathBuf;

use clap::Args;
use clap_complete::Shell;
use mqcontainer_env::create_public_dir;

use super::{Error, Output};

#[derive(Args)]
pub struct CompletionArguments {
    /// The shell
    shell: Shell,
}

#[derive(Args)]
pub struct ManArguments {
    /// Write mqcontainer.1, mqcontainer-send.1 and so on to this directory, such as /usr/local/share/man/man1
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

pub(super) fn completions(
    arguments: &CompletionArguments,
    mut command_line: clap::Command,
    out: &mut Output,
) -> Result<(), Error> {
    // Generate the script into a buffer, because `clap_complete` panics if a write fails, as on a closed pipe.
    let (mut script, name) = (Vec::new(), command_line.get_name().to_owned());
    clap_complete::generate(arguments.shell, &mut command_line, name, &mut script);
    out.raw(&script)
}

pub(super) fn man(arguments: &ManArguments, command_line: clap::Command, out: &mut Output) -> Result<(), Error> {
    let Some(dir) = &arguments.output else {
        let mut page = Vec::new();
        clap_mangen::Man::new(command_line.disable_help_subcommand(true)).render(&mut page).map_err(Error::Output)?;
        return out.raw(&page);
    };
    let written = create_public_dir(dir).and_then(|()| clap_mangen::generate_to(command_line, dir));
    written.map_err(|error| Error::Failed(format!("cannot write to {}: {error}", dir.display())))
}
