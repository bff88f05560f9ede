//! `mqshutdown`: sends SIGTERM to the servers of the given role, such as `broker`, that this user has started with one
//! of Java's start commands. As in Java, it does not wait for them to exit.

use std::fmt::Write;

use mqcontainer_env::ServerProcess;

use super::{Error, SERVERS, ServerNames, server_names};

/// Runs the command and returns its output.
pub(super) fn run(arguments: &[String]) -> Result<String, Error> {
    let all_roles = SERVERS.map(|server| server_names(server).role).join(" | ");
    let requested = arguments.first().map_or("", String::as_str);
    if matches!(requested, "-h" | "--help") {
        return Ok(format!("Usage: mqshutdown {all_roles}\n"));
    }
    let names = SERVERS.into_iter().map(server_names).find(|names| names.role == requested);
    let ServerNames { command, role, .. } = names.ok_or(Error::UnknownRole(all_roles))?;
    let mut output = String::new();
    for server in ServerProcess::find_all()?.iter().filter(|server| server.roles.iter().any(|name| name == role)) {
        server.terminate()?;
        let write_result = writeln!(output, "Send shutdown request to {command}({}) OK", server.pid);
        debug_assert!(write_result.is_ok(), "writing into a String does not fail");
    }
    if output.is_empty() { Err(Error::NotRunning(command)) } else { Ok(output) }
}
