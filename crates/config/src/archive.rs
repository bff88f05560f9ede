//! Construction of the [`ArchiveOptions`] from `[archive]`, or from the keys that begin with `archive.` in a Java
//! properties or JSON file. No error quotes a URL, because an operator may have put a password into it.

use std::path::Path;

use http::Uri;
use mqcontainer_env::{AccessKey, BucketCredentials, BucketOptions, InstanceCredentials, decode_pem};
use mqcontainer_protocol::host_port::HostPort;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::checked::{ArchiveOptions, ArchiveTable, ArchiveTimes, Broker};
use super::error::{Error, SourceLocation, Warnings};
use super::host_env::HostEnv;
use super::keys::Section;
use super::memory_limit::scale_default_cache;
use super::raw::{RawEntry, RawTable, RawValue};
use super::resolve::{Diagnostics, resolve};
use super::values::Values;

/// The prefix of the keys of `[archive]` in a file that has no tables.
pub(super) const PREFIX: &str = "archive.";

/// The keys that show that the operator wants a bucket. Without `url`, the archive would silently stay on local disk.
const BUCKET_KEYS: [&str; 5] = ["endpoint", "region", "addressing", "ca_file", "credentials_file"];

const DEFAULT_REGION: &str = "us-east-1";

/// Builds the options. Returns `None` after adding the errors to `diagnostics` if a value is invalid.
pub(super) fn build(
    table: Option<&RawTable>,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<ArchiveTable> {
    let default_cache_bytes = scale_default_cache(ArchiveOptions::default().cache_bytes, host_env);
    let Some(table) = table else {
        let options = ArchiveOptions { cache_bytes: default_cache_bytes, ..ArchiveOptions::default() };
        return Some(ArchiveTable { options, times: ArchiveTimes::default() });
    };
    let mut values = resolve(Section::Archive, &table.location, &table.entries, |_, _| None, diagnostics)?;
    values.expand_home("ca_file", host_env);
    values.expand_home("credentials_file", host_env);
    let bucket = if values.is_set("url") {
        Some(build_bucket(&values, host_env, diagnostics)?)
    } else {
        let opt_in = Some("instance_credentials").filter(|key| values.bool(key));
        for key in BUCKET_KEYS.into_iter().filter(|key| values.is_set(key)).chain(opt_in) {
            diagnostics.errors.push(invalid(&values, key, "needs a bucket: set url = \"s3://bucket/prefix\""));
        }
        if values.is_set("upload_within") {
            diagnostics.warnings.push(&values.location("upload_within"), "upload_within", "has no effect without url");
        }
        None
    };
    warn_delete_after_without_unit(table, &mut diagnostics.warnings);
    let times =
        ArchiveTimes { delete_after: values.duration("delete_after"), upload_within: values.duration("upload_within") };
    let options = ArchiveOptions {
        bucket,
        default_retention: values.is_set("retention").then(|| values.duration("retention")),
        uses_reserve_time: values.bool("use_reserve_time"),
        drops_on_full_disk: values.text("on_full_disk") == "drop",
        cache_bytes: if values.is_set("cache_size") { values.number("cache_size") } else { default_cache_bytes },
    };
    Some(ArchiveTable { options, times })
}

/// `fileReservedTime = 72` means hours, so an operator may expect the same here.
fn warn_delete_after_without_unit(table: &RawTable, warnings: &mut Warnings) {
    let seconds = |entry: &RawEntry| match &entry.value {
        RawValue::Int(number) => Some(*number),
        RawValue::Text(text) => text.trim().parse().ok(),
        _ => None,
    };
    let entry = table.entries.iter().rfind(|entry| entry.key == "delete_after");
    if let Some(entry) = entry.filter(|entry| seconds(entry) > Some(0)) {
        warnings.push(
            &entry.location,
            "delete_after",
            "a plain number means seconds; add a unit, as in \"72h\" or \"3d\"",
        );
    }
}

/// Warns if `retention` changes nothing, as when a number of hours was written without its unit.
pub(super) fn warn_short_retention(table: Option<&RawTable>, brokers: &[Broker], warnings: &mut Warnings) {
    const WARNING: &str = "has no effect, because fileReservedTime is at least as long; a plain number means seconds";
    let is_covered = |broker: &Broker| {
        broker.archive.default_retention.is_some_and(|time| time <= broker.store.retention.file_reserved)
    };
    let entry = table.and_then(|table| table.entries.iter().rfind(|entry| entry.key == "retention"));
    if let Some(entry) = entry.filter(|_| !brokers.is_empty() && brokers.iter().all(is_covered)) {
        warnings.push(&entry.location, "retention", WARNING);
    }
}

fn invalid(values: &Values, key: &str, problem: &str) -> Error {
    Error::Contradiction { place: values.location(key), what: format!("{key} of [archive] {problem}") }
}

fn build_bucket(values: &Values, host_env: &HostEnv, diagnostics: &mut Diagnostics) -> Option<BucketOptions> {
    let errors = &mut diagnostics.errors;
    let url = parse_url(values).map_err(|error| errors.push(error));
    let region = region(values, host_env).map_err(|error| errors.push(error));
    let endpoint = parse_endpoint(values).map_err(|error| errors.push(error));
    let credentials = credentials(values, host_env).map_err(|error| errors.push(error));
    check_ca_file(values, host_env).map_err(|error| errors.push(error)).ok()?;
    let BucketUrl { name, prefix } = url.ok()?;
    let region = region.ok()?;
    let endpoint = endpoint.ok()?;
    let is_virtual_hosted = match values.is_set("addressing") {
        true => values.text("addressing") == "virtual-hosted",
        // Amazon's wildcard certificate does not cover a bucket name with a dot.
        false => endpoint.is_none() && !name.contains('.'),
    };
    if is_virtual_hosted && endpoint.as_ref().is_some_and(|endpoint| endpoint.has_ip_address) {
        errors.push(invalid(values, "addressing", "must be \"path\" if endpoint has an IP address"));
        return None;
    }
    let endpoint = endpoint.map_or_else(|| amazon_endpoint(&region), |endpoint| endpoint.url);
    if endpoint.starts_with("http://") && values.is_set("ca_file") {
        diagnostics.warnings.push(&values.location("ca_file"), "ca_file", "has no effect: endpoint does not use TLS");
    }
    Some(BucketOptions {
        name,
        prefix,
        endpoint,
        region,
        is_virtual_hosted,
        ca_file: values.optional_path("ca_file"),
        credentials: credentials.ok()?,
        read_timeout: values.duration("read_timeout"),
        write_timeout: values.duration("write_timeout"),
    })
}

struct BucketUrl {
    name: String,
    prefix: String,
}

fn parse_url(values: &Values) -> Result<BucketUrl, Error> {
    let rest = values.text("url").strip_prefix("s3://");
    let rest = rest.ok_or_else(|| {
        invalid(values, "url", "must have the form s3://bucket/prefix; the server's address belongs in endpoint")
    })?;
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_name_char) {
        return Err(invalid(values, "url", "must name a bucket, which consists of letters, digits and -._"));
    }
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
    let is_bad_part = |part: &str| matches!(part, "" | "." | "..") || part.contains(char::is_control);
    if !prefix.is_empty() && prefix.split('/').any(is_bad_part) {
        return Err(invalid(values, "url", "has a prefix with //, a part . or .., or a control character"));
    }
    Ok(BucketUrl { name: name.to_owned(), prefix: prefix.to_owned() })
}

fn region(values: &Values, host_env: &HostEnv) -> Result<String, Error> {
    let variable = |name: &str| (host_env.var)(name).filter(|value| !value.is_empty());
    let region = values.is_set("region").then(|| values.text("region").to_owned());
    let region = region.or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION"));
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
    if region.is_empty() || !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
        return Err(invalid(values, "region", &format!("must be a name such as eu-west-1, not {region:?}")));
    }
    Ok(region)
}

fn amazon_endpoint(region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://s3.{region}.{domain}")
}

struct Endpoint {
    url: String,
    has_ip_address: bool,
}

fn parse_endpoint(values: &Values) -> Result<Option<Endpoint>, Error> {
    if !values.is_set("endpoint") {
        return Ok(None);
    }
    let malformed =
        || invalid(values, "endpoint", "must have the form https://host:port, without a bucket, a path or a password");
    let text = values.text("endpoint");
    let (scheme, authority) = text.split_once("://").unwrap_or(("https", text));
    let authority = authority.trim_end_matches('/');
    let url = format!("{scheme}://{authority}");
    let uri: Uri = url.parse().map_err(|_| malformed())?;
    let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(malformed)?;
    let host_and_port = uri.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    if !matches!(scheme, "http" | "https") || authority != host_and_port {
        return Err(malformed());
    }
    let has_ip_address = HostPort::without_port(host).ip().is_some();
    Ok(Some(Endpoint { url, has_ip_address }))
}

fn credentials(values: &Values, host_env: &HostEnv) -> Result<BucketCredentials, Error> {
    const FILE_KEY: &str = "credentials_file";
    if let Some(path) = values.optional_path(FILE_KEY) {
        let content = read(&path, values.location(FILE_KEY), host_env)?;
        AccessKey::parse(&content).map_err(|problem| invalid(values, FILE_KEY, &format!("is invalid: {problem}")))?;
        return Ok(BucketCredentials::File(path));
    }
    match AccessKey::from_variables(&host_env.var) {
        Ok(Some(key)) => Ok(BucketCredentials::Key(key)),
        Ok(None) if values.bool("instance_credentials") => {
            Ok(BucketCredentials::Instance(InstanceCredentials::from_variables(&host_env.var)))
        }
        Ok(None) => Err(invalid(
            values,
            "url",
            "needs credentials: set credentials_file, the environment variables AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY, or instance_credentials = true",
        )),
        Err(problem) => Err(invalid(values, "url", &format!("needs credentials, but in the environment {problem}"))),
    }
}

fn check_ca_file(values: &Values, host_env: &HostEnv) -> Result<(), Error> {
    let Some(path) = values.optional_path("ca_file") else { return Ok(()) };
    let text = decode_pem(&read(&path, values.location("ca_file"), host_env)?);
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(()),
        _ => Err(invalid(values, "ca_file", "must contain certificates in PEM format")),
    }
}

fn read(path: &Path, location: SourceLocation, host_env: &HostEnv) -> Result<Vec<u8>, Error> {
    let unreadable = |reason: String| Error::Unreadable { place: Some(location), path: path.to_owned(), reason };
    (host_env.read)(path).map_err(|error| unreadable(error.to_string()))
}
