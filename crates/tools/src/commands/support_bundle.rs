//! `mqcontainer support-bundle`: writes the state of a cluster to one archive, without secrets or message bodies.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use mqcontainer_admin::AdminClient;
use mqcontainer_env::create_private_file;
use serde::Serialize;
use serde_json::json;

use super::doctor::{diagnose, facts};
use super::{Error, Output, top};

/// The text that replaces a value which may be a secret.
const HIDDEN: &str = "<hidden>";

/// If a configuration key contains one of these words or ends with "key", its value is hidden, unless the value is
/// empty or a boolean.
const SECRET_WORDS: [&str; 9] =
    ["password", "passwd", "secret", "credential", "token", "accesskey", "privatekey", "header", "user"];

/// A value that is neither a number nor a boolean is kept only if its key has one of these endings. An allow list is
/// needed because a Java broker reports its whole configuration, including secrets under keys that its plugins define.
const NON_SECRET_SUFFIXES: [&str; 17] = [
    "name",
    "addr",
    "address",
    "ip1",
    "ip2",
    "role",
    "type",
    "mode",
    "dir",
    "path",
    "commitlog",
    "peers",
    "selfid",
    "group",
    "level",
    "when",
    "provider",
];

#[derive(Args)]
pub struct Arguments {
    /// The archive to create; it must not exist [default: mqcontainer-support-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let now_millis = admin.now().0;
    let path = arguments.output.unwrap_or_else(|| format!("mqcontainer-support-{}.tar.gz", now_millis / 1_000).into());
    let facts = facts::collect(admin, &[], out).await?;
    let (mut topics, mut producers) = (Vec::new(), Vec::new());
    if !facts.brokers.is_empty() {
        let include_internal = true;
        topics = out.warn_and_take_or_empty(admin.topics(include_internal).await);
        producers = out.warn_and_take_value(top::producers(admin).await?);
    }
    let mut brokers = Vec::new();
    for broker_facts in &facts.brokers {
        let error = broker_facts.error.as_ref().map(ToString::to_string);
        if let Some(error) = &error {
            out.warn_incomplete(format_args!("the archive is incomplete: {error}"));
        }
        let config: BTreeMap<_, _> = broker_facts.config.iter().map(|(key, value)| (key, redact(key, value))).collect();
        let (broker, statistics) = (&broker_facts.broker, &broker_facts.runtime);
        brokers.push(json!({ "broker": broker, "error": error, "statistics": statistics, "config": config }));
    }
    let files = [
        ("about.json", to_pretty_json(&json!({ "version": env!("CARGO_PKG_VERSION"), "created_at": now_millis }))),
        ("status.json", to_pretty_json(&facts.health)),
        ("doctor.json", to_pretty_json(&diagnose(&facts))),
        ("brokers.json", to_pretty_json(&brokers)),
        ("topics.json", to_pretty_json(&topics)),
        ("groups.json", to_pretty_json(&facts.groups)),
        ("producers.json", to_pretty_json(&producers)),
    ];
    let write_result = build_archive(files, now_millis).and_then(|archive| create_private_file(&path, &archive));
    write_result.map_err(|error| Error::Failed(format!("cannot create {}: {error}", path.display())))?;
    out.note("The archive holds names, addresses and filter expressions. Review it before you share it.");
    let path = path.display().to_string();
    out.show(&json!({ "path": path }), |out| out.line(&path))
}

fn to_pretty_json(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(value)?)
}

/// Builds a `.tar.gz` archive in memory from file names and their contents.
fn build_archive(
    files: impl IntoIterator<Item = (&'static str, io::Result<Vec<u8>>)>,
    now_millis: i64,
) -> io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, content) in files {
        let (content, mut header) = (content?, tar::Header::new_gnu());
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now_millis.unsigned_abs() / 1_000);
        builder.append_data(&mut header, format!("mqcontainer-support/{name}"), content.as_slice())?;
    }
    builder.into_inner()?.finish()
}

/// Returns the value of a configuration key if it is known not to be a secret, and `HIDDEN` otherwise.
fn redact<'a>(key: &str, value: &'a str) -> &'a str {
    let key = key.to_lowercase().replace(['_', '.', '-'], "");
    if matches!(value, "" | "true" | "false") {
        return value;
    }
    let is_secret = key.ends_with("key") || SECRET_WORDS.iter().any(|word| key.contains(word));
    // A URL can carry credentials before an `@` or in its query.
    let is_non_secret_text =
        NON_SECRET_SUFFIXES.iter().any(|suffix| key.ends_with(suffix)) && !value.contains(['@', '?']);
    if !is_secret && (is_non_secret_text || value.parse::<f64>().is_ok()) { value } else { HIDDEN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_cannot_be_secrets_are_kept() {
        for (key, value) in [("brokerName", "a"), ("namesrvAddr", "n:9876"), ("listenPort", "1"), ("aclEnable", "true")]
        {
            assert_eq!(redact(key, value), value);
        }
        for (key, value) in [
            ("initAuthenticationUser", r#"{"username":"a","password":"b"}"#),
            ("innerClientAuthenticationCredentials", r#"{"accessKey":"a","secretKey":"b"}"#),
            ("metricsGrpcExporterHeader", "authorization:b"),
            ("tls.server.keyPassword", "123456"),
            ("objectStoreSecretKey", "123456"),
            ("pluginAddress", "https://a:b@host"),
            ("unknownSetting", "text"),
        ] {
            assert_eq!(redact(key, value), HIDDEN, "{key}");
        }
    }
}
