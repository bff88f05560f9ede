//! Why a request has failed, whether to repeat it, and what to tell the operator.

use std::error::Error;
use std::io::{self, ErrorKind};

use http::{HeaderMap, StatusCode};
use object_store::client::HttpError;

use super::BucketOptions;
use super::listing::element;

/// Maximum length of foreign text in an error message.
const QUOTED_CHARS_MAX: usize = 200;

/// The reason why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Rejected(Rejection),
    #[error("{0}")]
    Certificate(String),
    #[error("{0}")]
    Connection(String),
    /// A response that an S3 service would not send.
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    NoTemporaryKey(String),
    #[error("the object ends before the requested range does")]
    TooShort,
    #[error("it sent a whole object instead of the requested range")]
    RangeIgnored,
    #[error("the request to the bucket was cancelled")]
    Cancelled,
    #[error("the time limit has passed")]
    TimedOut(std::time::Duration),
    #[error("the S3 client panicked; see the log")]
    Panicked,
}

/// An error response. Its message is dropped, because it may repeat the access key and the session token.
#[derive(Clone, Debug, thiserror::Error)]
#[error("status {}{}{code}", status.as_u16(), if code.is_empty() { "" } else { ", " })]
pub(super) struct Rejection {
    status: StatusCode,
    /// Such as `NoSuchKey`, or empty.
    code: String,
    /// The bucket's region, if the response names it.
    region: Option<String>,
}

impl Failure {
    pub(super) fn of(error: &(dyn Error + 'static)) -> Failure {
        if let Some(failure) = causes(error).find_map(|cause| cause.downcast_ref::<Failure>()) {
            return failure.clone();
        }
        let text = root_cause(error);
        if causes(error).any(|cause| matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))) {
            Failure::Certificate(text)
        } else if causes(error).any(|cause| cause.is::<HttpError>()) {
            Failure::Connection(text)
        } else {
            Failure::Malformed(text)
        }
    }

    pub(super) fn of_response(status: StatusCode, headers: &HeaderMap, document: &str) -> Failure {
        let word = |text: &str| {
            let text = text.trim();
            let is_word = text.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
            (is_word && (1..=QUOTED_CHARS_MAX).contains(&text.len())).then(|| text.to_owned())
        };
        let region = headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        Failure::Rejected(Rejection {
            status,
            code: element(document, "Code").and_then(word).unwrap_or_default(),
            region: region.or_else(|| element(document, "Region")).and_then(word),
        })
    }

    /// Returns whether an immediate retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Failure::Rejected(Rejection { status, code, .. }) => {
                matches!(status.as_u16(), 408 | 500 | 502..=504) || code == "RequestTimeout"
            }
            Failure::Connection(_) | Failure::NoTemporaryKey(_) => true,
            _ => false,
        }
    }

    /// Returns whether the service works but asks for fewer requests.
    pub(super) fn is_throttling(&self) -> bool {
        matches!(self, Failure::Rejected(rejection) if rejection.is_throttling())
    }

    /// Returns whether a write may succeed with a checksum, which a bucket with Object Lock demands.
    pub(super) fn may_need_checksum(&self) -> bool {
        matches!(self, Failure::Rejected(rejection) if matches!(&*rejection.code, "InvalidRequest" | "MissingContentMD5"))
    }

    /// Returns whether the service may not know this kind of request.
    pub(super) fn may_be_unsupported(&self) -> bool {
        matches!(self, Failure::Rejected(it) if it.status == StatusCode::NOT_IMPLEMENTED || it.code == "InvalidArgument")
    }

    pub(super) fn into_io_error(self, options: &BucketOptions) -> io::Error {
        let endpoint = &options.endpoint;
        let message = match &self {
            Failure::Rejected(rejection) => return rejection.to_io_error(options),
            Failure::Certificate(_) => {
                format!("the certificate of {endpoint} is not trusted ({self}); check endpoint and ca_file")
            }
            Failure::Connection(_) => format!("cannot reach {endpoint} ({self}); check endpoint and the network"),
            Failure::Malformed(_) => {
                format!("{endpoint} sent an unusable response ({self}); check endpoint and addressing")
            }
            Failure::NoTemporaryKey(_) => {
                format!("cannot get instance credentials ({self}); give this host a role, or set credentials_file")
            }
            Failure::RangeIgnored => {
                format!("{endpoint} does not support range requests ({self}); use another service or proxy")
            }
            Failure::TimedOut(limit) => format!("{endpoint} did not complete a request within {limit:?}"),
            Failure::TooShort | Failure::Cancelled | Failure::Panicked => self.to_string(),
        };
        let kind = match self {
            Failure::Connection(_) | Failure::NoTemporaryKey(_) => ErrorKind::NotConnected,
            Failure::TimedOut(_) => ErrorKind::TimedOut,
            Failure::TooShort => ErrorKind::UnexpectedEof,
            // A cancellation is not `Interrupted`, which the standard library's loops retry.
            _ => ErrorKind::Other,
        };
        io::Error::new(kind, message)
    }
}

impl Rejection {
    fn is_throttling(&self) -> bool {
        let code = &self.code;
        self.status == StatusCode::TOO_MANY_REQUESTS
            || code == "SlowDown"
            || code == "TooManyRequests"
            || code.contains("Throttl")
            // Alibaba Cloud OSS has one such code for each of its limits.
            || self.status == StatusCode::SERVICE_UNAVAILABLE && code.ends_with("LimitExceeded")
    }

    fn to_io_error(&self, options: &BucketOptions) -> io::Error {
        let kind = match (self.status.as_u16(), &*self.code) {
            (404, "NoSuchKey") => return io::Error::new(ErrorKind::NotFound, "the object does not exist"),
            (416, "InvalidRange") => return Failure::TooShort.into_io_error(options),
            _ if self.is_throttling() => ErrorKind::TimedOut,
            (401 | 403, _) => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        io::Error::new(kind, self.explain(options))
    }

    /// Services use status 403 for many causes besides permissions, so the code decides first.
    fn explain(&self, options: &BucketOptions) -> String {
        let BucketOptions { endpoint, name, region, .. } = options;
        let other_region = self.region.as_ref().filter(|named| *named != region);
        match (self.status.as_u16(), &*self.code) {
            _ if self.is_throttling() => {
                format!("{endpoint} throttled a request until its time limit ({self}); raise the bucket's rate limits")
            }
            (_, "NoSuchBucket") => format!("the bucket {name} does not exist at {endpoint}; create it, or correct url"),
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "InvalidTokenId") => {
                format!("{endpoint} rejected the credentials ({self}); check the access key and its secret")
            }
            (_, "ExpiredToken" | "SecurityTokenExpired") => {
                format!("{endpoint} rejected the credentials as expired ({self}); supply a new session token")
            }
            (_, "RequestTimeTooSkewed") => {
                format!("{endpoint} rejected the time of the request ({self}); correct this host's clock")
            }
            (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" | "VirtualHostDomainRequired") => {
                format!("{endpoint} refuses path-style requests ({self}); set addressing = \"virtual-hosted\"")
            }
            (301 | 307, _)
            | (_, "AuthorizationHeaderMalformed" | "InvalidRegion" | "IllegalLocationConstraintException") => {
                let advice = other_region.map_or("check region".to_owned(), |other| format!("set region = {other:?}"));
                format!("the bucket {name} may not be in {region} ({self}); {advice}, and check endpoint")
            }
            (_, "InvalidObjectState") => format!(
                "the object is in a storage class that needs a restore ({self}); restore it, and remove the \
                 lifecycle rule that has moved it"
            ),
            (_, "FileImmutable" | "ObjectLocked") => format!(
                "a retention policy of the bucket {name} forbids replacing or deleting objects ({self}); use a bucket \
                 without one"
            ),
            (507, _) | (_, "QuotaExceeded" | "InsufficientStorageSpace" | "XMinioAdminBucketQuotaExceeded") => {
                format!("the bucket {name} is full ({self}); raise its quota, or add space to the service")
            }
            (_, "AccountProblem" | "AllAccessDisabled" | "UserDisable" | "InsufficientBalance") => {
                format!("the account of the bucket {name} is disabled ({self}); check its state and its balance")
            }
            (_, code) if code.starts_with("KMS") => {
                format!("{endpoint} cannot use the encryption key of the bucket {name} ({self}); check that key in KMS")
            }
            (401 | 403, _) => {
                format!("{endpoint} denied access to the bucket {name} ({self}); check the key's permissions")
            }
            _ => format!("{endpoint} refused a request ({self})"),
        }
    }
}

/// Returns `error` and its causes, outermost first.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // `source` would skip the error that an `io::Error` wraps.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}

/// Returns the text of the innermost cause. The outer ones only add the names of libraries and the URL.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
    text.chars().filter(|c| !c.is_control()).take(QUOTED_CHARS_MAX).collect()
}
