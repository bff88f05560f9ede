//! Keys of `[archive]`: where the brokers keep messages that outlive `fileReservedTime`.

use super::{Key, Kind, bytes, millis};
use crate::units::TimeUnit;

const HUNDRED_YEARS_IN_SECONDS: i64 = 100 * 365 * 86_400;

pub(super) const KEYS: &[Key] = &[
    Key::with_derived_default(
        "url",
        Kind::Text,
        "none, the archive is the directory `archive` in each store",
        "The bucket of all brokers in this process, as s3://bucket or s3://bucket/prefix.",
    ),
    Key::with_derived_default(
        "endpoint",
        Kind::Text,
        "Amazon S3 in region",
        "URL of the S3 service, without the bucket's name. It uses TLS unless it begins with http://.",
    ),
    Key::with_derived_default(
        "region",
        Kind::Text,
        "the AWS_REGION or AWS_DEFAULT_REGION environment variable, else us-east-1",
        "The bucket's region.",
    ),
    Key::with_derived_default(
        "addressing",
        Kind::Words(&["path", "virtual-hosted"]),
        "path if endpoint is set or the bucket's name has a dot, else virtual-hosted",
        "Whether requests name the bucket in the path or in the host name.",
    ),
    Key::with_derived_default(
        "ca_file",
        Kind::Path,
        "none",
        "PEM file with issuers of the endpoint's certificate, which are trusted in addition to the system's.",
    ),
    Key::with_derived_default(
        "credentials_file",
        Kind::Path,
        "none, the environment variables of the same names are used",
        "File with NAME=value lines for AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN. A \
         change takes effect without a restart.",
    ),
    Key::new(
        "instance_credentials",
        Kind::Bool,
        "false",
        "If neither the file nor the environment has a key, get temporary keys from the cloud: through web identity, \
         container credentials or the instance metadata service.",
    ),
    Key::new(
        "read_timeout",
        millis(10, 600_000),
        "5s",
        "Time limit of one read from the bucket or one page of a listing, including retries.",
    ),
    Key::new(
        "write_timeout",
        millis(10, 3_600_000),
        "60s",
        "Time limit of one upload to the bucket or one deletion, including retries.",
    ),
    Key::with_derived_default(
        "retention",
        Kind::Time { unit: TimeUnit::Seconds, min: 1, max: HUNDRED_YEARS_IN_SECONDS },
        "none, topics follow fileReservedTime",
        "Retention of ordinary topics that have none of their own, such as 30d. It never shortens fileReservedTime.",
    ),
    Key::new(
        "use_reserve_time",
        Kind::Bool,
        "false",
        "Let Java's topic attribute reserve.time lengthen a topic's retention. The attribute never shortens it.",
    ),
    Key::new(
        "delete_after",
        Kind::Time { unit: TimeUnit::Seconds, min: 0, max: HUNDRED_YEARS_IN_SECONDS },
        "72h",
        "How long the objects of purged, expired and deleted messages stay, so that archive restore can bring the \
         messages back. Only time during which the broker runs counts.",
    ),
    Key::new(
        "upload_within",
        Kind::Time { unit: TimeUnit::Seconds, min: 1, max: HUNDRED_YEARS_IN_SECONDS },
        "1h",
        "The time within which a message of an archived topic reaches the bucket, even if its commit log file is not \
         full.",
    ),
    Key::new(
        "on_full_disk",
        Kind::Words(&["refuse", "drop"]),
        "refuse",
        "What a broker does if its disk fills up with messages that are not archived yet: refuse sends, or drop those \
         messages.",
    ),
    Key::new(
        "cache_size",
        bytes(1 << 20, 1 << 40),
        "128MiB",
        "Memory for data read from the archive, shared by all brokers in this process. The default shrinks with a \
         cgroup memory limit below 4 GiB.",
    ),
];
