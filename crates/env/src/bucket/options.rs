//! The settings of a bucket, and the format of its credentials file.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::decode_exact_text;

/// Where a bucket is and how to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketOptions {
    /// The name of the bucket.
    pub name: String,
    /// The directory of all objects, without a leading or trailing `/`. It may be empty.
    pub prefix: String,
    /// The URL of the service, without the bucket's name and without a trailing `/`.
    pub endpoint: String,
    /// The region for which requests are signed.
    pub region: String,
    /// Whether requests name the bucket in the host name instead of the path.
    pub is_virtual_hosted: bool,
    /// A PEM file with certificates to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The source of the keys that sign requests.
    pub credentials: BucketCredentials,
    /// The time limit of one read or one page of a listing, including retries.
    pub read_timeout: Duration,
    /// The time limit of one write or deletion, including retries.
    pub write_timeout: Duration,
}

impl BucketOptions {
    /// Returns `s3://bucket/prefix`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("s3://{}/{}", self.name, self.prefix).trim_end_matches('/').to_owned()
    }
}

/// The source of the keys that sign requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketCredentials {
    /// A file in the format of [`AccessKey::parse`], which may change at any time.
    File(PathBuf),
    /// A fixed key.
    Key(AccessKey),
    /// Temporary keys from the cloud: web identity, container credentials or instance metadata.
    Instance(InstanceCredentials),
}

/// An S3 access key. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) session_token: Option<String>,
}

impl AccessKey {
    /// Builds a key from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, whose values `lookup` returns.
    /// Returns `None` if neither of the first two is set.
    ///
    /// # Errors
    /// Describes a missing or invalid value, without quoting it.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Result<Option<AccessKey>, String> {
        const ID: &str = "AWS_ACCESS_KEY_ID";
        const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
        let value_of = |name: &str| match lookup(name).as_deref().map(str::trim) {
            None | Some("") => Ok(None),
            // The id and the token become part of an HTTP header.
            Some(value) if value.contains(char::is_control) => Err(format!("{name} contains a control character")),
            Some(value) => Ok(Some(value.to_owned())),
        };
        match (value_of(ID)?, value_of(SECRET)?) {
            (Some(id), Some(secret)) => {
                Ok(Some(AccessKey { id, secret, session_token: value_of("AWS_SESSION_TOKEN")? }))
            }
            (Some(_), None) => Err(format!("{ID} is set without {SECRET}")),
            (None, Some(_)) => Err(format!("{SECRET} is set without {ID}")),
            (None, None) => Ok(None),
        }
    }

    /// Parses `NAME=value` lines with the names of [`AccessKey::from_variables`], in upper or lower case. In a file
    /// with profiles, such as `~/.aws/credentials`, only the profile `default` counts.
    ///
    /// # Errors
    /// Describes what is wrong, without quoting the file.
    pub fn parse(content: &[u8]) -> Result<AccessKey, String> {
        let text = decode_exact_text(content).map_err(|error| error.to_string())?;
        let lookup = |wanted: &str| {
            let mut is_default_profile = true;
            let mut found = None;
            for line in text.lines().map(str::trim) {
                if line.starts_with('[') {
                    is_default_profile = line == "[default]";
                } else if let Some((name, value)) = line.split_once('=')
                    && is_default_profile
                    && name.trim().eq_ignore_ascii_case(wanted)
                {
                    found = Some(value.to_owned());
                }
            }
            found
        };
        let key = AccessKey::from_variables(lookup)?;
        key.ok_or_else(|| "it needs the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...".to_owned())
    }
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

/// The environment variables that select a provider of temporary keys. If none is set, the provider is the instance
/// metadata service at its standard address.
#[derive(Clone, PartialEq, Eq)]
pub struct InstanceCredentials {
    pub(super) web_identity_token_file: Option<String>,
    pub(super) role_arn: Option<String>,
    pub(super) role_session_name: Option<String>,
    pub(super) sts_endpoint: Option<String>,
    pub(super) container_relative_uri: Option<String>,
    pub(super) container_full_uri: Option<String>,
    pub(super) container_token_file: Option<String>,
    pub(super) metadata_endpoint: Option<String>,
}

impl InstanceCredentials {
    /// Reads the variables that AWS's own tools use, whose values `lookup` returns.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> InstanceCredentials {
        let value_of = |name: &str| lookup(name).filter(|value| !value.is_empty());
        InstanceCredentials {
            web_identity_token_file: value_of("AWS_WEB_IDENTITY_TOKEN_FILE"),
            role_arn: value_of("AWS_ROLE_ARN"),
            role_session_name: value_of("AWS_ROLE_SESSION_NAME"),
            sts_endpoint: value_of("AWS_ENDPOINT_URL_STS"),
            container_relative_uri: value_of("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
            container_full_uri: value_of("AWS_CONTAINER_CREDENTIALS_FULL_URI"),
            container_token_file: value_of("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
            metadata_endpoint: value_of("AWS_EC2_METADATA_SERVICE_ENDPOINT")
                .map(|endpoint| endpoint.trim_end_matches('/').to_owned()),
        }
    }
}

impl fmt::Debug for InstanceCredentials {
    /// Omits the values, because the URI of container credentials is enough to obtain keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstanceCredentials").finish_non_exhaustive()
    }
}
