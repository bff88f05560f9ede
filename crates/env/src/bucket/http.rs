//! Single attempts at signed requests.
//!
//! object_store supplies the connections, the signatures and the credentials, but not the requests. Its S3 client
//! reports every 404 as a missing object, reads any XML or HTML document as an empty listing, knows only the second
//! version of the listing, and fails a whole listing for one key that it dislikes.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, RANGE};
use http::{HeaderMap, Method, Request, StatusCode};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    ReqwestConnector,
};

use super::failure::Failure;
use super::percent_encode;

/// Maximum size of an error response or of one page of a listing.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

/// The requests to one bucket.
pub(super) struct Service {
    /// Comes from [`Connector`].
    pub(super) client: HttpClient,
    pub(super) credentials: AwsCredentialProvider,
    pub(super) bucket_url: String,
    pub(super) region: String,
}

impl Service {
    /// `md5` is the digest of `content` in Base64.
    pub(super) async fn put(&self, key: &str, content: Bytes, md5: Option<&str>) -> Result<(), Failure> {
        let mut request = self.object_request(Method::PUT, key).header(CONTENT_LENGTH, content.len());
        if let Some(md5) = md5 {
            request = request.header("content-md5", md5);
        }
        self.send(request, content).await.map(drop)
    }

    /// `range` must not be empty.
    pub(super) async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        let request = self.object_request(Method::GET, key);
        let request = request.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1));
        let response = self.send(request, Bytes::new()).await?;
        check_range(response.status(), response.headers(), &range)?;
        let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let bytes = read_body(response.into_body(), Vec::with_capacity(len), len).await?;
        if bytes.len() < len {
            return Err(Failure::Malformed("it is shorter than it claims".to_owned()));
        }
        Ok(bytes.into())
    }

    pub(super) async fn delete(&self, key: &str) -> Result<(), Failure> {
        self.send(self.object_request(Method::DELETE, key), Bytes::new()).await.map(drop)
    }

    /// Returns the document that answers the query of a listing.
    pub(super) async fn list(&self, query: &str) -> Result<String, Failure> {
        let response = self.send(Request::get(format!("{}?{query}", self.bucket_url)), Bytes::new()).await?;
        read_document(response.into_body()).await
    }

    fn object_request(&self, method: Method, key: &str) -> http::request::Builder {
        let parts: Vec<_> = key.split('/').map(percent_encode).collect();
        Request::builder().method(method).uri(format!("{}/{}", self.bucket_url, parts.join("/")))
    }

    async fn send(&self, request: http::request::Builder, body: Bytes) -> Result<HttpResponse, Failure> {
        let mut request: HttpRequest = request.body(body.into()).map_err(|error| Failure::of(&error))?;
        let credential = self.credentials.get_credential().await.map_err(|error| Failure::of(&error))?;
        let signed = AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None);
        signed.map_err(|error| Failure::of(&error))?;
        self.client.execute(request).await.map_err(|error| Failure::of(&error))
    }
}

/// Checks that the body of a successful response is exactly `range`.
fn check_range(status: StatusCode, headers: &HeaderMap, range: &Range<u64>) -> Result<(), Failure> {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let malformed = || Failure::Malformed("it is not the requested range of an object".to_owned());
    if status == StatusCode::PARTIAL_CONTENT {
        let (sent, object_len) = header(CONTENT_RANGE).and_then(|text| text.split_once('/')).ok_or_else(malformed)?;
        if object_len.parse().is_ok_and(|len: u64| len < range.end) {
            return Err(Failure::TooShort);
        }
        let is_requested = sent.trim() == format!("bytes {}-{}", range.start, range.end - 1);
        return if is_requested { Ok(()) } else { Err(malformed()) };
    }
    // Alibaba Cloud OSS answers a range beyond the end with the whole object. The page of a proxy must not pass for one.
    let is_whole_object = headers.contains_key(ETAG) && !headers.contains_key(CONTENT_RANGE);
    match header(CONTENT_LENGTH).and_then(|text| text.parse::<u64>().ok()).filter(|_| is_whole_object) {
        None => Err(malformed()),
        Some(len) if len < range.end => Err(Failure::TooShort),
        Some(len) if *range == (0..len) => Ok(()),
        Some(_) => Err(Failure::RangeIgnored),
    }
}

/// Creates HTTP clients that turn an error response into a [`Failure`], so that no error quotes its body.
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
        let response = self.0.execute(request).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let failure = match read_document(body).await {
            Ok(document) => Failure::of_response(head.status, &head.headers, &document),
            Err(failure) => failure,
        };
        Err(HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

async fn read_document(body: HttpResponseBody) -> Result<String, Failure> {
    Ok(String::from_utf8_lossy(&read_body(body, Vec::new(), DOCUMENT_BYTES_MAX).await?).into_owned())
}

async fn read_body(body: HttpResponseBody, mut buffer: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let mut chunks = body.bytes_stream();
    while let Some(chunk) = chunks.next().await {
        buffer.extend_from_slice(&chunk.map_err(|error| Failure::of(&error))?);
        if buffer.len() > bytes_max {
            return Err(Failure::Malformed(format!("it exceeds {bytes_max} bytes")));
        }
    }
    Ok(buffer)
}
