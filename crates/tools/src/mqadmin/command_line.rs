//! Translation of the option syntax of Java's `mqadmin` (Apache Commons CLI) into the one that clap parses.

use std::collections::BTreeSet;

use clap::error::ErrorKind;
use clap::{Arg, CommandFactory, FromArgMatches};

use super::{Invocation, unsupported_commands};
use crate::commands::escape;

/// Parses the words after `mqadmin`.
pub(super) fn parse(words: &[String]) -> Result<Invocation, clap::Error> {
    // Java ignores words that belong to no option, and scripts rely on that. For example, `-c` takes no value in
    // `topicList -c DefaultCluster`, so the last word is ignored.
    let ignored = Arg::new("loose_words").num_args(0..).action(clap::ArgAction::Append).hide(true);
    let mut program = Invocation::command().infer_long_args(true).mut_subcommands(|command| command.arg(&ignored));
    program.build();
    let translated = match words {
        [] => vec!["--help".to_owned()],
        [help, name, ..] if help == "help" => {
            vec![find_command(&program, name)?.get_name().to_owned(), "-h".to_owned()]
        }
        [first, ..] if first == "help" || first == "-h" || first == "--help" => vec!["--help".to_owned()],
        [name, options @ ..] => translate(find_command(&program, name)?, options),
    };
    Invocation::from_arg_matches(&program.try_get_matches_from([&["mqadmin".to_owned()], &*translated].concat())?)
}

fn find_command<'a>(program: &'a clap::Command, name: &str) -> Result<&'a clap::Command, clap::Error> {
    program.get_subcommands().find(|command| command.get_name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        let reason = unsupported_commands::advice(name)
            .unwrap_or_else(|| format!("The sub command {} not exist. \"mqadmin help\" lists them.", escape(name)));
        clap::Error::raw(ErrorKind::InvalidSubcommand, reason + "\n")
    })
}

/// Returns the option that `word` names in any spelling, such as `-t`, `-topic` or `--topic`. If `word` contains a `=`,
/// also returns the value after it.
fn find_option<'a>(command: &'a clap::Command, word: &'a str) -> Option<(&'a Arg, Option<&'a str>)> {
    let word = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
    let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
    let has_name = |option: &&Arg| {
        option.get_long() == Some(name)
            || option.get_short().is_some_and(|short| name.chars().eq([short]))
            // Java's short options may have two letters, such as `-bn`.
            || option.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    };
    Some((command.get_arguments().find(has_name)?, value))
}

/// Returns the command's name, followed by its options as `--name=value`. As in Java, values are trimmed and a repeated
/// option keeps its first value. A value may start with `-` unless it names an option. Other words are left to clap.
fn translate(command: &clap::Command, words: &[String]) -> Vec<String> {
    let mut translated = vec![command.get_name().to_owned()];
    let (mut words, mut seen) = (words.iter().peekable(), BTreeSet::new());
    while let Some(word) = words.next() {
        let Some((option, mut value)) = find_option(command, word) else {
            translated.push(word.clone());
            continue;
        };
        if value.is_none() && option.get_action().takes_values() {
            value = words.next_if(|next| find_option(command, next).is_none()).map(|next| unquote(next));
        }
        let name = option.get_long().unwrap_or_default();
        if seen.insert(name) {
            translated.push(value.map_or_else(|| format!("--{name}"), |value| format!("--{name}={}", value.trim())));
        }
    }
    translated
}

/// Removes a pair of double quotes around the whole value, as Java does. Such quotes are still present if no shell has
/// parsed the command.
fn unquote(value: &str) -> &str {
    let inner = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('"')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn every_java_spelling_of_an_option_is_accepted() {
        for options in [
            "-n a:1",
            "-n=a:1",
            "-na:1",
            "--namesrvAddr a:1",
            "--namesrvAddr=a:1",
            "-namesrvAddr a:1",
            "--namesrv a:1",
            "-n \"a:1\"",
            "-n a:1 -n b:2",
            "-c DefaultCluster -n a:1 &",
        ] {
            let invocation = parse(&words(&format!("TOPICLIST {options}"))).unwrap();
            assert_eq!(invocation.namesrv.as_deref(), Some("a:1"), "{options}");
        }
    }

    #[test]
    fn a_value_may_start_with_a_dash_unless_it_names_an_option() {
        assert!(parse(&words("updateTopic -c C -t T -a -message.type")).is_ok());
        assert!(parse(&words("updateBrokerConfig -b a:1 -k key -v -1")).is_ok());
        // `-t` has no value here, as happens when a script passes an unset shell variable.
        let error = parse(&words("updateTopic -c C -t -r 4")).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::InvalidValue);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_options_never_cause_a_panic(options in prop::collection::vec("-{0,2}[abcnpt=\"é+,]{0,4}", 0..8)) {
            let _any_result = parse(&[vec!["updateTopic".to_owned()], options].concat());
        }
    }
}
