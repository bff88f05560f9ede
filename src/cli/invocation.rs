//! Finds the options of this process that its advice must repeat (`config/advice.rs`).

use std::path::Path;

use clap::ArgMatches;
use mqcontainer_config::Config;
use mqcontainer_config::advice::Invocation;

use super::config_file::cluster_of;

/// The NameServer that a command asks if nothing names one.
const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";

/// The clap ids of the options that select a cluster or say how to reach it. The password is never printed.
const CONNECTION_OPTIONS: [&str; 6] = ["namesrv", "connection", "access_key", "tls_ca", "tls_cert", "tls_key"];
const CONNECTION_FLAGS: [&str; 3] = ["tls", "tls_verify_host_name", "tls_accept_any_server"];

/// Returns the invocation of a command, which is followed by others in the same directory. `file` is the value of `-c`.
pub(super) fn of_command(matches: &ArgMatches, file: Option<&Path>) -> Invocation {
    let file = file.map(|file| file.to_string_lossy().into_owned());
    let mut cluster_options = Vec::from_iter(file.iter().flat_map(|file| ["-c".to_owned(), file.clone()]));
    // The options are global within a command, so its innermost subcommand has them all.
    let levels = std::iter::successors(Some(matches), |matches| Some(matches.subcommand()?.1));
    let matches = levels.last().unwrap_or(matches);
    let option = |id: &str| format!("--{}", id.replace('_', "-"));
    for id in CONNECTION_OPTIONS {
        if let Some(value) = matches.try_get_raw(id).ok().flatten().and_then(Iterator::last) {
            cluster_options.extend([option(id), value.to_string_lossy().into_owned()]);
        }
    }
    let is_set = |id: &&str| matches!(matches.try_get_one(id), Ok(Some(true)));
    cluster_options.extend(CONNECTION_FLAGS.into_iter().filter(is_set).map(option));
    let cluster_name = matches.try_get_one::<String>("cluster").ok().flatten().cloned();
    Invocation { cluster_options, cluster_name, file }
}

/// Returns the options with which a command finds the cluster of a server. They list all NameServers, because advice is
/// needed most while a host is down. Addresses work on any machine, but only the file supplies credentials and TLS.
pub(super) fn server_options(config: &Config, file: Option<String>) -> Vec<String> {
    let cluster = cluster_of(config);
    if let Some(file) = file.filter(|_| cluster.credentials.is_some() || cluster.tls.is_some()) {
        return vec!["-c".to_owned(), file];
    }
    let listed = &config.container.namesrv_addrs;
    let namesrv = if listed.len() > 1 { Some(listed.join(";")) } else { cluster.namesrv };
    namesrv.filter(|namesrv| namesrv != DEFAULT_NAMESRV).map_or_else(Vec::new, |it| vec!["--namesrv".to_owned(), it])
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use clap::error::ErrorKind;
    use mqcontainer_config::advice::Advice;

    use super::*;
    use crate::cli::Arguments;

    fn parse(arguments: &[String]) -> Result<ArgMatches, clap::Error> {
        Arguments::command().try_get_matches_from(["mqcontainer".to_owned()].iter().chain(arguments))
    }

    fn invocation(line: &str) -> Invocation {
        let matches = parse(&Vec::from_iter(line.split(' ').map(String::from))).unwrap();
        of_command(&matches, matches.get_one::<std::path::PathBuf>("config").map(AsRef::as_ref))
    }

    #[test]
    fn advice_repeats_the_connection_but_not_the_password() {
        let found = invocation("topic -n a:1 list --tls --access-key u --secret-key password -c my.toml --json");
        assert_eq!(found.cluster_options.join(" "), "-c my.toml --namesrv a:1 --access-key u --tls");
        assert_eq!(invocation("status"), Invocation::default());
    }

    #[test]
    fn advice_stays_in_the_selected_cluster() {
        let selected = invocation("group pause g --cluster shop");
        assert_eq!(Advice::resume_group("g").arguments(&selected, None).join(" "), "group resume g --cluster=shop");
        assert_eq!(Advice::status().arguments(&selected, None), ["status"]);
    }

    #[test]
    fn every_advised_command_parses() {
        let full = invocation(
            "topic list --cluster shop -c f -n a:1 --connection d --access-key u --tls --tls-ca a --tls-cert b --tls-key c",
        );
        for name in ["a", "-y"] {
            let sample = |parameter: &str| match parameter {
                "name" | "topic" | "group" | "user" => name.to_owned(),
                "id" => "1".to_owned(),
                "kind" => "fifo".to_owned(),
                "time" => "2026-03-01T14:30:00.000+08:00".to_owned(),
                "address" | "controller" => "10.0.0.1:9878".to_owned(),
                _ => "a".to_owned(),
            };
            for advice in Advice::all(sample) {
                for (invocation, host) in [(&Invocation::default(), None), (&full, Some("b"))] {
                    let choose = |word: String| match word.as_str() {
                        "ID" => "1".to_owned(),
                        "DURATION" => "1d".to_owned(),
                        _ => word,
                    };
                    let arguments = Vec::from_iter(advice.arguments(invocation, host).into_iter().map(choose));
                    if let Err(error) = parse(&arguments) {
                        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{arguments:?}: {error}");
                    }
                }
            }
        }
    }
}
