//! Builds remoting requests from the names and values of their header fields.

use std::fmt::Display;

use mqcontainer_protocol::command::Command;

pub fn command(code: i32, fields: &[(&str, &str)]) -> Command {
    with_fields(Command { code, ..Command::default() }, fields)
}

/// Builds a request whose body is a text or a JSON value.
pub fn command_with_body(code: i32, fields: &[(&str, &str)], body: &(impl Display + ?Sized)) -> Command {
    Command { body: body.to_string().into_bytes().into(), ..command(code, fields) }
}

/// Sets or replaces header fields.
pub fn with_fields(mut command: Command, fields: &[(&str, &str)]) -> Command {
    fields.iter().for_each(|(name, value)| command.ext.set_text(name, value));
    command
}
