//! Minimal client for mqcontainer's `/metrics` endpoint.

use std::io::{Read, Write};
use std::net::TcpStream;

/// Returns the raw HTTP response including headers, or `None` if the server does not respond. With `is_gzip`, requests
/// a compressed body as Prometheus does.
pub fn fetch_metrics(address: &str, is_gzip: bool) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(address).ok()?;
    let encoding = if is_gzip { "Accept-Encoding: gzip\r\n" } else { "" };
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {address}\r\n{encoding}\r\n").ok()?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).ok()?;
    Some(response)
}

/// Returns the sum of all series of metric `name` that contain `label`, or `None` if the server does not respond.
pub fn sum(address: &str, name: &str, label: &str) -> Option<f64> {
    let text = String::from_utf8(fetch_metrics(address, false)?).ok()?;
    let series = text.lines().filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])));
    let values =
        series.filter(|line| line.contains(label)).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    Some(values.sum())
}
