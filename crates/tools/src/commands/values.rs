//! Options and option values that several commands share.

use clap::Args;
use mqcontainer_admin::Scope;

#[derive(Args)]
pub(super) struct ScopeOptions {
    /// Only on this broker; can be repeated
    #[arg(long = "broker", value_name = "NAME")]
    brokers: Vec<String>,
}

impl From<ScopeOptions> for Scope {
    fn from(options: ScopeOptions) -> Scope {
        Scope { cluster: None, brokers: options.brokers }
    }
}

/// Parses `NAME=VALUE`. The value may be empty.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(|| "expected NAME=VALUE".to_owned())
}
