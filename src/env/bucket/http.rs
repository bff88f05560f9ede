//! Inspection of HTTP responses, and the errors that result.
//!
//! object_store reports every 404 as a missing object, and reads any XML or HTML document as an empty listing. The
//! archive would then take a missing bucket or a wrong endpoint for lost data, so responses are checked here first.

use std::error::Error;
use std::io::{self, ErrorKind};

use async_trait::async_trait;
use futures_util::StreamExt;
use http::StatusCode;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    ReqwestConnector,
};

use super::BucketOptions;

/// Maximum size of an error response or of one page of a listing.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
/// Maximum length of foreign text in an error message.
const QUOTED_CHARS_MAX: usize = 200;

/// The reason why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    /// An error response. Only its code is kept, because the rest may repeat the access key and the session token.
    #[error("status {}{}", status.as_u16(), code.as_ref().map(|code| format!(", {code}")).unwrap_or_default())]
    Rejected { status: StatusCode, code: Option<String> },
    #[error("{0}")]
    Certificate(String),
    #[error("{0}")]
    Connection(String),
    /// A response that an S3 service would not send.
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    NoTemporaryKey(String),
}

impl Failure {
    pub(super) fn of(error: &object_store::Error) -> Failure {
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

    /// Returns whether an immediate retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Failure::Rejected { status, code } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) || code.as_deref() == Some("RequestTimeout")
            }
            Failure::Connection(_) | Failure::NoTemporaryKey(_) => true,
            Failure::Certificate(_) | Failure::Malformed(_) => false,
        }
    }

    pub(super) fn into_io_error(self, options: &BucketOptions) -> io::Error {
        let endpoint = &options.endpoint;
        io::Error::other(match &self {
            Failure::Rejected { status, code } => return self.rejection_error(*status, code.as_deref(), options),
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
        })
    }

    fn rejection_error(&self, status: StatusCode, code: Option<&str>, options: &BucketOptions) -> io::Error {
        let BucketOptions { endpoint, name, region, .. } = options;
        let denied = |message: String| io::Error::new(ErrorKind::PermissionDenied, message);
        match (status.as_u16(), code.unwrap_or_default()) {
            (404, "NoSuchKey") => io::Error::new(ErrorKind::NotFound, "the object does not exist"),
            (416, "InvalidRange") => too_short(),
            (_, "NoSuchBucket") => {
                io::Error::other(format!("the bucket {name} does not exist at {endpoint}; create it, or correct url"))
            }
            (
                _,
                "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken" | "InvalidTokenId",
            ) => denied(format!("{endpoint} rejected the credentials ({self}); check the access key and its secret")),
            (_, "RequestTimeTooSkewed") => {
                denied(format!("{endpoint} rejected the time of the request ({self}); correct this host's clock"))
            }
            (301, _) | (_, "AuthorizationHeaderMalformed" | "InvalidRegion") => {
                io::Error::other(format!("the bucket {name} may not be in {region} ({self}); check region"))
            }
            (401 | 403, _) => {
                denied(format!("{endpoint} denied access to the bucket {name} ({self}); check the key's permissions"))
            }
            _ => io::Error::other(format!("{endpoint} refused a request ({self})")),
        }
    }
}

pub(super) fn too_short() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the object ends before the requested range does")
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
pub(super) fn root_cause(error: &object_store::Error) -> String {
    let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
    text.chars().filter(|c| !c.is_control()).take(QUOTED_CHARS_MAX).collect()
}

/// Creates HTTP clients that turn an unwanted response into a [`Failure`].
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(CheckedClient(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct CheckedClient(HttpClient);

#[async_trait]
impl HttpService for CheckedClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "list-type=2"));
        let response = self.0.execute(request).await?;
        let status = response.status();
        if status.is_success() && !is_listing {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let document = read_document(body).await?;
        let text = String::from_utf8_lossy(&document);
        if !status.is_success() {
            return Err(http_error(Failure::Rejected { status, code: error_code(&text) }));
        }
        if !text.contains("<ListBucketResult") {
            return Err(http_error(Failure::Malformed("it is not a listing of objects".to_owned())));
        }
        // A service that knows only the first version of the listing request would seem to have just one page.
        if text.contains("<IsTruncated>true") && !text.contains("<NextContinuationToken>") {
            return Err(http_error(Failure::Malformed("the service lacks ListObjectsV2".to_owned())));
        }
        Ok(HttpResponse::from_parts(head, document.into()))
    }
}

fn http_error(failure: Failure) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, failure)
}

async fn read_document(body: HttpResponseBody) -> Result<Vec<u8>, HttpError> {
    let mut chunks = body.bytes_stream();
    let mut document = Vec::new();
    while let Some(chunk) = chunks.next().await {
        document.extend_from_slice(&chunk?);
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err(http_error(Failure::Malformed(format!("it exceeds {DOCUMENT_BYTES_MAX} bytes"))));
        }
    }
    Ok(document)
}

/// Returns the `Code` of an S3 error document, such as `NoSuchKey`.
fn error_code(document: &str) -> Option<String> {
    let code = document.split_once("<Code>")?.1.split_once("</Code>")?.0.trim();
    let is_plausible = code.len() <= QUOTED_CHARS_MAX && code.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
    is_plausible.then(|| code.to_owned())
}
