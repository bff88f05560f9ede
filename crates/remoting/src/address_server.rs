//! The client of an address server: an HTTP server that lists a cluster's NameServers (Java: `DefaultTopAddressing`).

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use http::header::HOST;
use http::{Request, StatusCode, Uri};
use hyper::body::Body;
use hyper_util::rt::TokioIo;
use mqcontainer_config::Value;
use mqcontainer_config::keys::Section;
use mqcontainer_env::Stream;

/// The time limit of one request, as in Java.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a response body.
const BODY_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of NameServers in a response.
const NAME_SERVERS_MAX: usize = 64;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns whether `text` is the URL of an address server, and not a list of NameServers.
pub fn is_url(text: &str) -> bool {
    text.starts_with("http://") && text.contains("/rocketmq/")
}

/// Returns the `host:port` of each NameServer that `url` lists. The list is never empty.
///
/// # Errors
/// Describes the failure, without quoting the response.
pub async fn fetch_name_servers(url: &str) -> Result<Vec<String>, String> {
    let body = tokio::time::timeout(TIMEOUT, get(url)).await.unwrap_or_else(|_| Err("it did not respond".into()));
    let name_servers = body.and_then(|body| parse(&body));
    name_servers.map_err(|cause| format!("cannot get the NameServers from the address server {url}: {cause}"))
}

async fn get(url: &str) -> Result<Vec<u8>, Failure> {
    let url: Uri = url.parse()?;
    let authority = url.authority().ok_or("the URL has no host")?;
    let stream = Stream::connect(format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(80))).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let target = url.path_and_query().map_or("/", |target| target.as_str());
    let request = Request::get(target).header(HOST, authority.as_str()).body(String::new())?;
    // The connection ends once this has dropped the sender and the response.
    let exchange = async move {
        let mut response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("it responded with {}", response.status()).into());
        }
        let mut body = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(response.body_mut()).poll_frame(context)).await {
            body.extend(frame?.into_data().unwrap_or_default());
            if body.len() > BODY_BYTES_MAX {
                return Err(format!("its response exceeds {BODY_BYTES_MAX} bytes").into());
            }
        }
        Ok(body)
    };
    // An error of the connection also fails the exchange.
    tokio::join!(exchange, connection).0
}

/// Reads the first line of a response, which has the form of `namesrvAddr`.
fn parse(body: &[u8]) -> Result<Vec<String>, Failure> {
    let text = String::from_utf8_lossy(body);
    let line = text.trim().lines().next().unwrap_or_default();
    match Section::Container.parse_value("namesrvAddr", line) {
        Some(Value::List(addresses, _)) if (1..=NAME_SERVERS_MAX).contains(&addresses.len()) => Ok(addresses),
        _ => Err(format!("its response is not a list of 1 to {NAME_SERVERS_MAX} host:port, separated by ;").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_list_of_addresses_is_accepted() {
        assert_eq!(parse(b"\n a:1;10.0.0.1:9876\r\nb:2").unwrap(), ["a:1", "10.0.0.1:9876"]);
        let too_many = (1..=NAME_SERVERS_MAX + 1).map(|port| format!("a:{port};")).collect::<String>();
        for body in ["", "\n", ";", "<html>not found</html>", "a:1;b", &too_many] {
            assert!(parse(body.as_bytes()).is_err(), "{body:?}");
        }
    }
}
