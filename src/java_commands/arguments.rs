//! The options of Java's start commands, in the syntax of Apache Commons CLI.
//!
//! An option has a short name of one or two letters and a long name. The long name may be abbreviated, and may be
//! written with one dash or two. A value is the next word, follows `=`, or is attached to a one-letter name. Words that
//! belong to no option are positional. One argument may hold several options, because Java's scripts split their
//! arguments at whitespace.

use std::fmt::Write;

use mqcontainer_config::JavaServer;

/// An option of a start command, with or without a value. One without a value is called a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flag {
    short: Option<&'static str>,
    long: &'static str,
    /// The name of the option's value in the help, if it takes one.
    value_name: Option<&'static str>,
    help: &'static str,
}

const fn switch(short: &'static str, long: &'static str, help: &'static str) -> Flag {
    Flag { short: Some(short), long, value_name: None, help }
}

const fn option(short: &'static str, long: &'static str, value_name: &'static str, help: &'static str) -> Flag {
    Flag { short: Some(short), long, value_name: Some(value_name), help }
}

pub(super) const HELP: Flag = switch("h", "help", "Print help");
pub(super) const NAMESRV: Flag = option("n", "namesrvAddr", "LIST", "The NameServers, as host:port;host:port");
pub(super) const CONFIG: Flag = option("c", "configFile", "FILE", "The properties file");
pub(super) const PRINT_ALL: Flag = switch("p", "printConfigItem", "Print every key with its value, and exit");
pub(super) const PRINT_IMPORTANT: Flag =
    switch("m", "printImportantConfig", "Print the main keys with their values, and exit");
pub(super) const BROKER_FILES: Flag =
    option("b", "brokerConfigFiles", "FILES", "The brokers' properties files, separated by colons");
pub(super) const PROXY_CONFIG: Flag =
    option("pc", "proxyConfigPath", "FILE", "The Proxy's JSON file (default: conf/rmq-proxy.json)");
pub(super) const PROXY_MODE: Flag = option("pm", "proxyMode", "MODE", "cluster, or local to run a broker as well");
pub(super) const BROKER_CONFIG: Flag =
    option("bc", "brokerConfigPath", "FILE", "The broker's file in local mode (default: conf/broker.conf)");
pub(super) const ENABLE_PROXY: Flag = Flag {
    short: None,
    long: "enable-proxy",
    value_name: None,
    help: "Run a Proxy as well; this allows mqproxy's options, and -c defaults to conf/broker.conf",
};

/// The options of `mqbroker --enable-proxy`. They include every kind of option, so the fuzz target uses them too.
pub const BROKER_WITH_PROXY: &[Flag] =
    &[CONFIG, NAMESRV, PRINT_ALL, PRINT_IMPORTANT, ENABLE_PROXY, PROXY_CONFIG, PROXY_MODE, BROKER_CONFIG, HELP];

/// Returns the options that the start command of `server` accepts. `words` is its command line, in which
/// `--enable-proxy` makes a broker accept the Proxy's options too.
pub(super) fn flags(server: JavaServer, words: &[String]) -> &'static [Flag] {
    let mut words = words.iter().flat_map(|word| word.split_whitespace());
    match server {
        JavaServer::NameServer | JavaServer::Controller => &[CONFIG, NAMESRV, PRINT_ALL, HELP],
        JavaServer::Broker if words.any(|word| word == "--enable-proxy") => BROKER_WITH_PROXY,
        JavaServer::Broker => &[CONFIG, NAMESRV, PRINT_ALL, PRINT_IMPORTANT, ENABLE_PROXY, HELP],
        JavaServer::Proxy => &[PROXY_CONFIG, PROXY_MODE, BROKER_CONFIG, NAMESRV, HELP],
        JavaServer::Container => &[CONFIG, BROKER_FILES, NAMESRV, PRINT_ALL, PRINT_IMPORTANT, HELP],
    }
}

/// The reason why a command line is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The word matches no option, or abbreviates several.
    #[error("unknown option {0:?}")]
    Unknown(String),
    /// The option is the last word, or is followed by another option.
    #[error("the option {0:?} needs a value")]
    MissingValue(String),
}

/// A parsed command line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// The options in their order. A switch has an empty value.
    pub options: Vec<(Flag, String)>,
    /// The words that belong to no option.
    pub positional: Vec<String>,
}

impl Arguments {
    /// Parses `words` against the options in `flags`.
    ///
    /// # Errors
    /// Returns the first unknown or incomplete option.
    pub fn parse(flags: &[Flag], words: &[String]) -> Result<Arguments, Error> {
        let mut arguments = Arguments::default();
        let mut words = words.iter().flat_map(|word| split_options(flags, word)).peekable();
        while let Some(word) = words.next() {
            if word == "--" {
                arguments.positional.extend(words.by_ref().map(str::to_owned));
            } else if word == "-" || !word.starts_with('-') {
                arguments.positional.push(word.to_owned());
            } else {
                let (flag, attached_value) = find_flag(flags, word).ok_or_else(|| Error::Unknown(word.to_owned()))?;
                let value = match (flag.value_name, attached_value) {
                    (None, _) => "",
                    (Some(_), Some(value)) => value,
                    (Some(_), None) => words
                        .next_if(|next| find_flag(flags, next).is_none())
                        .ok_or_else(|| Error::MissingValue(word.to_owned()))?,
                };
                arguments.options.push((flag, without_quotes(value).to_owned()));
            }
        }
        Ok(arguments)
    }

    pub(super) fn has(&self, flag: Flag) -> bool {
        self.options.iter().any(|(given, _)| *given == flag)
    }

    /// Returns the option's value unless it is blank. As in Java, the first occurrence counts.
    pub(super) fn value(&self, flag: Flag) -> Option<&str> {
        let (_, value) = self.options.iter().find(|(given, _)| *given == flag)?;
        Some(value.trim()).filter(|value| !value.is_empty())
    }
}

/// Splits an argument at whitespace if it has an option in it. Java's scripts split every argument, but a path with a
/// space is kept whole here.
fn split_options<'w>(flags: &[Flag], argument: &'w str) -> Vec<&'w str> {
    let words: Vec<&str> = argument.split_whitespace().collect();
    let is_bare_option = |word: &&str| find_flag(flags, word).is_some_and(|(_, value)| value.is_none());
    let is_option = |word: &&str| find_flag(flags, word).is_some();
    if words.iter().any(is_bare_option) || words.iter().all(is_option) && !words.is_empty() {
        words
    } else {
        vec![argument]
    }
}

/// Returns the option that `word` names, and its value if that is part of the same word, as in `-c=FILE` or `-cFILE`.
fn find_flag<'w>(flags: &[Flag], word: &'w str) -> Option<(Flag, Option<&'w str>)> {
    let text = word.strip_prefix('-')?;
    let (is_long, text) = text.strip_prefix('-').map_or((false, text), |text| (true, text));
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    let by_short_name = |name: &str| flags.iter().find(|flag| !is_long && flag.short == Some(name));
    let by_long_name = || {
        let mut candidates = flags.iter().filter(|flag| !name.is_empty() && flag.long.starts_with(name));
        candidates.next().filter(|_| candidates.next().is_none())
    };
    let (flag, value) = match by_short_name(name).or_else(by_long_name) {
        Some(flag) => (flag, value),
        None => {
            let (letter, value) = text.split_at_checked(1)?;
            (by_short_name(letter)?, Some(value))
        }
    };
    (value.is_none() || flag.value_name.is_some()).then_some((*flag, value))
}

/// Removes double quotes around a value, as Java does. A value still has its quotes if the command was started without
/// a shell.
fn without_quotes(value: &str) -> &str {
    let inner = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('"')).unwrap_or(value)
}

/// Formats the output of `-h`.
pub(super) fn help(command: &str, flags: &[Flag]) -> String {
    let mut text = format!("Usage: {command} [OPTIONS]\n\nOptions:\n");
    for flag in flags {
        let short = flag.short.map(|short| format!("-{short},")).unwrap_or_default();
        let value_name = flag.value_name.map(|name| format!(" <{name}>")).unwrap_or_default();
        let write_result = writeln!(text, "  {short:<4} {:<28} {}", format!("--{}{value_name}", flag.long), flag.help);
        debug_assert!(write_result.is_ok(), "writing into a String does not fail");
    }
    text
}
